//! Translates a relation of Redis data: for each database, an ordinary scan finds the keys and another node decodes them.

use twofold_expr::{
    error::SqlError,
    expression::{Binary, tree::Expr},
    value::Datum,
};
use twofold_redis::value::KeyType;
use twofold_sql_bind::{
    IndexHints,
    redis::{Database, Decoding, Field, RedisSource},
    rewrite::conditions::integer,
};

use super::{
    lower::{Lowered, Lowering},
    operators::{ColumnId, Node, Plan},
};

impl Lowering<'_> {
    /// The plan, and its columns in the order of the relation's.
    pub(super) fn redis(&mut self, source: &RedisSource) -> Result<(Plan, Vec<ColumnId>), SqlError> {
        if source.databases.is_empty() {
            let nulls = source
                .relation
                .columns()
                .into_iter()
                .map(|(_, sql_type)| Expr::Constant(Datum::Null, sql_type));
            return self.project(Plan::from(Node::Single).filtered(vec![integer(0)]), nulls.collect());
        }
        if let [only] = &source.databases[..] {
            return self.redis_database(source, only);
        }
        let inputs = source.databases.iter().map(|database| self.redis_database(source, database));
        let node = Node::Union { inputs: inputs.collect::<Result<_, _>>()? };
        let columns = self.new_columns(source.relation.columns().len())?;
        Ok((Plan { columns: columns.clone(), ..node.into() }, columns))
    }

    fn redis_database(
        &mut self,
        source: &RedisSource,
        database: &Database,
    ) -> Result<(Plan, Vec<ColumnId>), SqlError> {
        let RedisSource { relation, locking: (lock, when_locked), .. } = *source;
        let Lowered { plan, output, .. } =
            self.table(&database.heads, lock, when_locked, IndexHints::default())?;
        if source.whole_table().is_some() {
            let (expiry, stored) = (self.new_column()?, plan.columns[..output.len()].to_vec());
            let fields = vec![(expiry, Field::Expiry)];
            let decoding = Box::new(Decoding {
                relation,
                pages: database.pages.clone(),
                key: database.pages.primary_key.iter().map(|&at| output[usize::from(at)].clone()).collect(),
                fields,
            });
            return Ok((
                Node::Redis { input: Box::new(plan), decoding }.into(),
                [stored, vec![expiry]].concat(),
            ));
        }
        let (db, key, ids) = (self.new_column()?, plan.columns[0], self.new_columns(relation.fields.len())?);
        let input =
            Box::new(plan.filtered(Vec::from_iter(relation.kind.map(|kind| has_type(&output[1], kind)))));
        let fields = ids.iter().zip(relation.fields).map(|(id, (_, field))| (*id, *field)).collect();
        let decoding = Box::new(Decoding {
            relation,
            pages: database.pages.clone(),
            key: vec![output[0].clone()],
            fields,
        });
        let plan = Plan::from(Node::Redis { input, decoding })
            .projected(vec![(db, integer(database.number.into()))]);
        Ok((plan, [db, key].into_iter().chain(ids).collect()))
    }
}

/// The condition that the `kind` column stands for a type.
fn has_type(column: &Expr, kind: KeyType) -> Expr {
    let codes = (0..=u8::MAX).filter(|code| KeyType::of_kind(*code) == Some(kind));
    let mut tests: Vec<_> =
        codes.map(|code| Expr::binary(Binary::Equal, column.clone(), integer(code.into()))).collect();
    if tests.len() == 1 { tests.remove(0) } else { Expr::any(tests) }
}
