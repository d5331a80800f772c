//! The tables and requests of `twofold-bench execute`.

use std::collections::BTreeMap;

use clap::ValueEnum;
use prost::{Message, bytes::Bytes};
use serde::Serialize;
use twofold_grpc::v1::{self as pb, operation::Kind, value::Kind as ValueKind};
use twofold_proto::random::Random;

const VALUE_BYTES: usize = 100;
const WIDE_COLUMNS: i64 = 25;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Create the tables and write every row
    Fill,
    /// Read rows of a key and a 100-byte value
    Read,
    /// Read rows of a key and 25 INT columns
    ReadWide,
    /// Replace 100-byte values
    Update,
    /// Move an amount between two rows, in one transaction per call
    Transfer,
}

#[derive(Clone, Copy)]
pub enum Table {
    Values,
    Wide,
    Accounts,
}

fn int(value: i64) -> pb::Value {
    pb::Value { kind: Some(ValueKind::IntValue(value)) }
}

/// The column `value`, with bytes that depend on `seed`.
fn value(seed: u64) -> (String, pb::Value) {
    let bytes: Vec<u8> = seed.to_le_bytes().into_iter().cycle().take(VALUE_BYTES).collect();
    ("value".into(), pb::Value { kind: Some(ValueKind::BytesValue(bytes.into())) })
}

impl Table {
    pub const ALL: [Table; 3] = [Table::Values, Table::Wide, Table::Accounts];

    fn name(self) -> &'static str {
        match self {
            Table::Values => "bench_execute_values",
            Table::Wide => "bench_execute_wide",
            Table::Accounts => "bench_execute_accounts",
        }
    }

    /// The columns after the key, with their values in the row `key`.
    fn columns(self, key: u64) -> Vec<(String, pb::Value)> {
        match self {
            Table::Values => vec![value(key)],
            Table::Wide => (1..=WIDE_COLUMNS).map(|at| (format!("c{at}"), int(key as i64 + at))).collect(),
            Table::Accounts => vec![("balance".into(), int(0))],
        }
    }

    pub fn definition(self) -> pb::TableDefinition {
        let (kind, max_length) = match self {
            Table::Values => (pb::ColumnType::Binary, VALUE_BYTES as u32),
            Table::Wide => (pb::ColumnType::Int32, 0),
            Table::Accounts => (pb::ColumnType::Int64, 0),
        };
        let column = |name, kind: pb::ColumnType, max_length| pb::ColumnDefinition {
            name,
            r#type: kind.into(),
            max_length,
            ..Default::default()
        };
        let mut columns = vec![column("id".into(), pb::ColumnType::Int64, 0)];
        columns.extend(self.columns(0).into_iter().map(|(name, _)| column(name, kind, max_length)));
        pb::TableDefinition {
            name: self.name().into(),
            columns,
            primary_key: vec!["id".into()],
            ..Default::default()
        }
    }

    fn operation(self, kind: Kind) -> pb::Operation {
        pb::Operation { table: self.name().into(), kind: Some(kind) }
    }

    pub fn write(self, key: u64) -> pb::Operation {
        let row = self.columns(key).into_iter().chain([("id".into(), int(key as i64))]).collect();
        self.operation(Kind::Write(pb::Write { row, ..Default::default() }))
    }

    fn read(self, key: u64) -> pb::Operation {
        self.operation(Kind::Read(pb::Read { key: vec![int(key as i64)], ..Default::default() }))
    }

    fn update(self, key: u64, assignments: pb::Assignments) -> pb::Operation {
        let key = vec![int(key as i64)];
        self.operation(Kind::Update(pb::Update { key, assignments: Some(assignments), ..Default::default() }))
    }
}

pub fn encode(mode: pb::Mode, operations: impl IntoIterator<Item = pb::Operation>) -> Bytes {
    let operations = operations.into_iter().collect();
    pb::ExecuteRequest { operations, mode: mode.into(), options: None }.encode_to_vec().into()
}

impl Workload {
    /// Requests of `operations` rows each, on about `rows` random keys. They are sent in order, again and again.
    pub fn requests(self, rows: u64, operations: u16, random: &mut Random) -> Vec<Bytes> {
        let draw = |_| (0..operations).map(|_| random.below(rows)).collect();
        let keys: Vec<Vec<u64>> = (0..rows.div_ceil(operations.into())).map(draw).collect();
        let reads = |table: Table| {
            keys.iter()
                .map(|keys| encode(pb::Mode::Independent, keys.iter().map(|&key| table.read(key))))
                .collect()
        };
        match self {
            Workload::Fill => Vec::new(),
            Workload::Read => reads(Table::Values),
            Workload::ReadWide => reads(Table::Wide),
            Workload::Update => {
                let mut update = |&key: &u64| {
                    let set = BTreeMap::from([value(random.below(u64::MAX))]);
                    Table::Values.update(key, pb::Assignments { set, ..Default::default() })
                };
                // An update that changes nothing costs less, so each key alternates between two values.
                let twice = keys.iter().chain(&keys);
                twice.map(|keys| encode(pb::Mode::Independent, keys.iter().map(&mut update))).collect()
            }
            Workload::Transfer => {
                let add = |(&key, amount): (&u64, i64)| {
                    let add = BTreeMap::from([("balance".into(), int(amount))]);
                    Table::Accounts.update(key, pb::Assignments { add, ..Default::default() })
                };
                keys.iter()
                    .map(|keys| encode(pb::Mode::Transaction, keys.iter().zip([-1, 1]).map(add)))
                    .collect()
            }
        }
    }
}
