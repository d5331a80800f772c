//! Valid steps of query scans, as seeds.

use twofold_expr::{
    aggregate::AggregateKind,
    expression::{Binary, tree::Expr},
    group::aggregate::{Aggregate, Grouping},
    key::Fold,
    program::{
        JoinKind,
        tree::{Inner, Join, Output, Program},
    },
    sort::SortKey,
    types::SqlType,
};
use twofold_proto::{
    catalog::schema::Schema,
    ids::PartitionId,
    message::*,
    row::{collation::Collation, key::distribution_hash},
    search::{
        Search, SearchTerm,
        words::{Parser, Tokenizer},
    },
};

use crate::{
    encoded,
    fixture::{self, SCHEMAS},
    requests::Request,
};

/// Programs with each kind of output. They join another table by its primary key and by an index.
fn programs(schema: &Schema) -> [Vec<u8>; 3] {
    let sql_type = |index: usize| SqlType::of(schema.column(index));
    let column = |index| Expr::Column(index, sql_type(index));
    let columns: Vec<_> = (0..schema.columns.len()).map(|index| (index as u16, sql_type(index))).collect();
    let join = |kind, key, table: &Schema| {
        let index = table.indexes.first().map(|index| index.id);
        let inner = Inner::Table { table: table.id, schema_version: 1, index, columns: columns.clone() };
        Join { kind, keys: vec![column(key)], inner, on: Vec::new(), filter: Vec::new() }
    };
    let sum = Aggregate {
        kind: AggregateKind::Sum,
        argument: Some(column(2)),
        distinct: false,
        collation: Collation::Binary,
        concat: None,
    };
    let outputs = [
        Output::Rows(vec![column(1), column(4)]),
        Output::Top {
            values: vec![column(3)],
            order: vec![SortKey { column: 0, descending: true }],
            count: 2,
        },
        Output::Groups(Grouping { keys: vec![(column(0), Fold::None)], aggregates: vec![sum] }),
    ];
    outputs.map(|output| {
        let program = Program {
            columns: columns.clone(),
            filter: vec![Expr::binary(Binary::LessOrEqual, column(0), column(2))],
            key_filters: Vec::new(),
            joins: vec![join(JoinKind::Anti, 0, &SCHEMAS[0]), join(JoinKind::Left, 2, &SCHEMAS[1])],
            output,
            strict: false,
        };
        encoded(|out| program.encode(out))
    })
}

/// A program with each kind of search.
fn searches(program: &[u8]) -> [Vec<u8>; 3] {
    let key = Tokenizer { parser: Parser::Default, collation: Collation::AiCi }.key("plu");
    let term = |is_required| SearchTerm { key: key.clone(), is_prefix: true, is_required, weight: 0.5 };
    [(false, None, false), (true, Some(1.0), false), (false, None, true)].map(
        |(is_required, base_score, counts)| {
            let search = Search {
                terms: vec![term(false), term(is_required)],
                base_score,
                counts,
                is_exact: is_required,
                nearest_to: Vec::new(),
            };
            encoded(|out| Program::decode(program).unwrap().encode_with_search(&search, out))
        },
    )
}

/// A step with each source.
pub fn all(schema: &Schema) -> Vec<Request> {
    let key = fixture::row(schema, 1).0;
    let keys = StepSource::Keys(vec![(distribution_hash(schema, &key).unwrap(), &key[..])]);
    let ranges = StepSource::Ranges(vec![StepRange { from: &[0], to: Some(&[9, 9]), partition: None }]);
    let mut sources = vec![(StepSource::Count, None), (StepSource::Fragments(ALL_TAGS), None), (keys, None)];
    sources.extend(schema.indexes.iter().map(|index| (ranges.clone(), Some(index.id))));
    let (programs, mut requests) = (programs(schema), Vec::new());
    let searches = searches(&programs[1]);
    let searched = schema
        .search_indexes()
        .iter()
        .flat_map(|index| searches.iter().map(|program| ((ranges.clone(), Some(index.id)), program)));
    for ((source, index), program) in sources.into_iter().zip(programs.iter().cycle()).chain(searched) {
        let step = QueryReq {
            request: 1,
            partitions: [PartitionId(0)].into_iter().collect(),
            target: QueryTarget { table: schema.id, schema_version: schema.version, index },
            source,
            cursor: &[],
            effort: 100,
            rows: 2,
            counted: false,
            program_id: 1,
            program,
        };
        requests.push((Kind::QueryReq, encoded(|out| step.encode(out))));
    }
    requests
}
