//! Random query scans over three tables, and the rows that they must return.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use twofold_cluster_client::query::{Query, QuerySource};
use twofold_expr::{
    aggregate::AggregateKind,
    batch::Batch,
    expression::{Binary, tree::Expr},
    group::aggregate::{Aggregate, Grouping},
    key::Fold,
    program::{
        JoinKind,
        tree::{Inner, Join, Output, Program},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::Schema,
    random::Random,
    row::{
        collation::Collation,
        index::EntryRange,
        key::{encode_key, hash_distribution_key},
        value::ValueRef,
    },
};

use super::{ALL_ROWS, STABLE_ROWS, Tables, children_of, value_of};
use crate::workload::rows::{BY_KEY, BY_VALUE};

/// Rows of a join that travels with the program. They make it large enough for workers to cache.
const BROADCAST_ROWS: u64 = 1200;

/// A row's ID, and the number of a joined child.
pub type Pair = (u64, Option<u64>);

/// A query scan, and what is known about its result.
#[derive(Debug)]
pub struct Plan {
    /// The result rows that exist throughout.
    pub expected: BTreeSet<Pair>,
    /// The IDs that the source can return.
    pub selected: BTreeSet<u64>,
    /// Whether the source may omit any row.
    pub is_partial: bool,
    /// Whether the examined rows add up to the table's size.
    pub examines_all: bool,
    /// With a grouping, the result is the count and the sum of IDs by ID modulo [`GROUPS`]. Without, it is the ID, the
    /// child's number and the counter.
    pub grouping: Option<Grouping>,
}

/// The number of groups.
pub const GROUPS: u64 = 3;

fn column(index: usize) -> Expr {
    Expr::Column(index, SqlType::UNSIGNED)
}

fn number(number: u64) -> Expr {
    Expr::Constant(Datum::UInt(number), SqlType::UNSIGNED)
}

fn columns(indexes: &[u16]) -> Vec<(u16, SqlType)> {
    indexes.iter().map(|&index| (index, SqlType::UNSIGNED)).collect()
}

fn join(kind: JoinKind, inner: Inner, on: Vec<Expr>) -> Join {
    Join { kind, keys: vec![column(0)], inner, on, filter: Vec::new() }
}

fn table(schema: &Schema, by_index: bool, indexes: &[u16]) -> Inner {
    let index = by_index.then(|| schema.indexes[BY_KEY].id);
    Inner::Table { table: schema.id, schema_version: schema.version, index, columns: columns(indexes) }
}

/// Draws a source, and returns the IDs that it selects.
fn source(schema: &Schema, partitions: u16, random: &mut Random) -> (QuerySource, BTreeSet<u64>) {
    let all = || (0..ALL_ROWS).collect();
    let range = |index: usize, low: u64, high: u64| {
        let (low, high) = (ValueRef::UInt(low), ValueRef::UInt(high));
        EntryRange::new(schema, &schema.indexes[index], &[], Bound::Included(&low), Bound::Included(&high))
            .expect("the bounds are numbers")
    };
    match random.below(if schema.indexes.is_empty() { 4 } else { 7 }) {
        0 | 1 => (QuerySource::Table, all()),
        2 => (QuerySource::Sample { rows: *random.pick(&[0, 5, ALL_ROWS as u32]) }, all()),
        3 => {
            let ids: BTreeSet<u64> = (0..ALL_ROWS).filter(|_| !random.one_in(3)).collect();
            let key = |&id: &u64| {
                let mut key = Vec::new();
                encode_key(schema, &[ValueRef::UInt(id)], &mut key).expect("the key is a number");
                key
            };
            (QuerySource::Keys(ids.iter().map(key).collect()), ids)
        }
        4 => {
            let values: Vec<u64> = (0..ALL_ROWS).filter(|_| random.one_in(2)).collect();
            let ranges = values.iter().map(|&value| (range(BY_VALUE, value, value), None)).collect();
            let ids = (0..ALL_ROWS).filter(|&id| values.contains(&value_of(id))).collect();
            (QuerySource::Ranges { index: schema.indexes[BY_VALUE].id, ranges }, ids)
        }
        _ => {
            let (mut ranges, mut ids, mut low) = (Vec::new(), BTreeSet::new(), 0);
            while low < ALL_ROWS {
                let high = low + random.below(3) * random.below(6);
                let hash =
                    hash_distribution_key(schema, &[ValueRef::UInt(low)]).expect("the key is a number");
                ranges.push((range(BY_KEY, low, high), (low == high).then(|| hash.partition(partitions))));
                ids.extend(low..=high);
                low = high + random.between(1, 3);
            }
            (QuerySource::Ranges { index: schema.indexes[BY_KEY].id, ranges }, ids)
        }
    }
}

fn grouping() -> Grouping {
    let aggregate = |kind, argument| Aggregate {
        kind,
        argument,
        distinct: false,
        collation: Collation::Binary,
        concat: None,
    };
    Grouping {
        keys: vec![(Expr::binary(Binary::Remainder, column(0), number(GROUPS)), Fold::None)],
        aggregates: vec![
            aggregate(AggregateKind::Count, None),
            aggregate(AggregateKind::Sum, Some(column(0))),
        ],
    }
}

/// The result rows of a stable row under a join with its stable children.
fn pairs(id: u64, kind: Option<JoinKind>) -> Vec<Pair> {
    let children: Vec<Pair> = children_of(id).map(|child| (id, Some(child))).collect();
    match (kind, children.is_empty()) {
        (Some(JoinKind::Inner | JoinKind::Left), false) => children,
        (Some(JoinKind::Inner | JoinKind::Semi), true) | (Some(JoinKind::Anti), false) => Vec::new(),
        _ => vec![(id, None)],
    }
}

/// Draws a query scan.
pub fn draw(tables: &Tables, partitions: u16, random: &mut Random) -> (Query, Plan) {
    let of_counters = random.one_in(3);
    let schema = if of_counters { &tables.counters } else { &tables.parents };
    let (source, selected) = source(schema, partitions, random);

    // The row begins with the ID and the counter, or with the ID and the parent's value.
    let (mut joins, mut width) = (Vec::new(), 2);
    let mut counter = if of_counters { column(1) } else { Expr::NULL };
    if !of_counters && random.one_in(2) {
        joins.push(join(JoinKind::Inner, table(&tables.counters, false, &[1]), Vec::new()));
        (counter, width) = (column(width), width + 1);
    }
    if random.one_in(12) {
        let rows =
            Batch::from_values(1, BROADCAST_ROWS as usize, (0..BROADCAST_ROWS).map(Datum::UInt).collect());
        joins.push(join(JoinKind::Semi, Inner::Rows { rows, keys: vec![column(0)] }, Vec::new()));
    }
    let kinds = [JoinKind::Inner, JoinKind::Left, JoinKind::Semi, JoinKind::Anti];
    let kind = random.one_in(2).then(|| *random.pick(&kinds));
    if let Some(kind) = kind {
        let is_stable = Expr::binary(Binary::Equal, column(width + 1), number(0));
        joins.push(join(kind, table(&tables.children, true, &[1, 2]), vec![is_stable]));
    }
    let child =
        if matches!(kind, Some(JoinKind::Inner | JoinKind::Left)) { column(width) } else { Expr::NULL };

    let is_partial = matches!(source, QuerySource::Sample { rows } if u64::from(rows) < ALL_ROWS);
    let grouping = (!is_partial && random.one_in(3)).then(grouping);
    let (filter, output) = match grouping.clone() {
        Some(grouping) => {
            (vec![Expr::binary(Binary::Less, column(0), number(STABLE_ROWS))], Output::Groups(grouping))
        }
        None => (Vec::new(), Output::Rows(vec![column(0), child, counter])),
    };
    let mut program = Vec::new();
    Program { columns: columns(&[0, 1]), filter, key_filters: Vec::new(), joins, output, strict: false }
        .encode(&mut program);

    let expected = selected.range(..STABLE_ROWS).flat_map(|&id| pairs(id, kind)).collect();
    let examines_all = matches!(source, QuerySource::Table | QuerySource::Sample { .. });
    let limit = if random.one_in(4) { random.between(1, 3) as u32 } else { 0 };
    let query = Query { schema: Arc::new(schema.clone()), source, program, limit };
    (query, Plan { expected, selected, is_partial, examines_all, grouping })
}
