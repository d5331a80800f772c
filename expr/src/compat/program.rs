//! The released view of a scan program.

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

use twofold_proto::{
    format::ClusterVersion,
    ids::{IndexId, TableId},
    schema::Schema,
    wire::Malformed,
};

use super::{expression::Expr, group::Grouping, released::Released};
use crate::{
    batch::Batch,
    bloom::BloomFilter,
    delegated,
    program::{JoinKind, Prepared, RowCheck, cost, tree},
    released,
    sort::SortKey,
    types::SqlType,
};

released! {
    #[derive(Clone, PartialEq, Debug)]
    struct Program = tree::Program {
        columns: Vec<(u16, SqlType)>,
        filter => Vec<Expr>,
        key_filters => Vec<KeyFilter>,
        joins => Vec<Join>,
        output => Output,
        strict: bool,
    }

    #[derive(Clone, PartialEq, Debug)]
    struct KeyFilter = tree::KeyFilter { values => Vec<Expr>, filter: BloomFilter }

    #[derive(Clone, PartialEq, Debug)]
    struct Join = tree::Join { kind: JoinKind, keys => Vec<Expr>, inner => Inner, on => Vec<Expr>, filter => Vec<Expr> }

    #[derive(Clone, PartialEq, Debug)]
    enum Inner = tree::Inner {
        Rows { rows: Batch, keys => Vec<Expr> },
        Table { table: TableId, schema_version: u32, index: Option<IndexId>, columns: Vec<(u16, SqlType)> },
    }

    #[derive(Clone, PartialEq, Debug)]
    enum Output = tree::Output {
        Rows(values => Vec<Expr>),
        Top { values => Vec<Expr>, order: Vec<SortKey>, count: u32 },
        Groups(grouping => Grouping),
    }
}

delegated! {
    Program {
        fn check() -> Result<(), Malformed>;
        fn encode(out: &mut Vec<u8>);
        fn suits_any_row() -> bool;
        fn suits_any_row_at(version: ClusterVersion) -> bool;
    }
}

impl Program {
    pub fn can_return(types: impl Iterator<Item = SqlType> + Clone) -> bool {
        tree::Program::can_return(types)
    }

    pub fn decode(bytes: &[u8]) -> Result<Program, Malformed> {
        Ok(Program::of(&tree::Program::decode(bytes)?))
    }
}

impl Prepared {
    pub fn new<'s>(
        program: Program,
        schema: &Schema,
        partner_schema: impl Fn(TableId, u32) -> Option<&'s Schema>,
    ) -> Result<Prepared, Malformed> {
        let mut prepared = Prepared::compile(program.current(), schema, partner_schema)?;
        prepared.released = Some(Box::new(program));
        Ok(prepared)
    }

    /// The argument of [`Prepared::new`].
    pub fn program(&self) -> &Program {
        self.released.as_ref().and_then(|program| program.downcast_ref()).expect("`new` has stored it")
    }
}

impl RowCheck {
    pub fn encode(condition: &Expr) -> Option<Vec<u8>> {
        RowCheck::encode_shallow(&condition.current())
    }
}

pub fn is_pushable(expr: &Expr) -> bool {
    cost::is_pushable(&expr.current())
}

pub fn is_pushable_at(expr: &Expr, version: ClusterVersion) -> bool {
    cost::is_pushable_at(&expr.current(), version)
}
