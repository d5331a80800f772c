//! The table, and the operations on its rows.

use twofold_client::{Error, Operation, Outcome};
use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    ids::TableId,
    operation::{
        Assignment, Assignments, BodyRef, Change, LockMode, OperationKind, OperationRef, Projection,
        result::{ResultCode, ResultRef, ReturnedRow},
    },
    placement::KeyHash,
    row::{encode_body, value::ValueRef},
    wire::Reader,
};

use super::definers::name;

/// Bytes of a column of a row.
pub const COLUMN_BYTES: usize = 4;

/// A table of an 8-byte key and `columns` columns of four bytes.
pub fn table(name: &str, columns: usize) -> Table {
    let number = |index: usize| Column::new(format!("c{index}"), ColumnType::U32);
    Table {
        id: TableId::default(),
        ..Table::new(
            name,
            std::iter::once(Column::new("id", ColumnType::U64)).chain((1..=columns).map(number)).collect(),
            vec![0],
        )
    }
}

/// What is done with rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum, serde::Serialize, serde::Deserialize)]
pub enum Phase {
    /// Inserts each row
    Insert,
    /// Updates rows
    Update,
    /// Reads whole rows
    Read,
    /// Deletes each row
    Delete,
}

impl Phase {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Insert => "insert",
            Phase::Update => "update",
            Phase::Read => "read",
            Phase::Delete => "delete",
        }
    }

    /// Whether it has to do with each row once.
    pub fn is_pass(self) -> bool {
        matches!(self, Phase::Insert | Phase::Delete)
    }
}

/// Makes the operations of one phase. A row's first column holds the lower half of its key, so that whose row was
/// read shows.
#[derive(Clone, Debug)]
pub struct Operations {
    kind: OperationKind,
    table: TableId,
    schema_version: u32,
    key: [u8; 8],
    /// Of each operation, but for what depends on its key.
    body: Vec<u8>,
    /// Where in the body the first column is, and one that changes with each operation.
    first: Option<usize>,
    changing: Option<usize>,
    counter: u32,
    columns: usize,
    assigned: usize,
}

impl Operations {
    /// Those of this phase on a table of [`table`]. An update puts a new row in the place of the old, or, with
    /// `assigned`, assigns the last so many columns.
    ///
    /// # Panics
    /// Panics if all columns are to be assigned, or more: the first one stays.
    pub fn new(phase: Phase, schema: &Schema, assigned: usize) -> Operations {
        let columns = schema.columns.len() - 1;
        assert!(assigned < columns, "{assigned} of {columns} columns");
        let kind = match phase {
            Phase::Insert => OperationKind::Insert,
            Phase::Update if assigned > 0 => OperationKind::Update,
            Phase::Update => OperationKind::Write,
            Phase::Read => OperationKind::Read,
            Phase::Delete => OperationKind::Delete,
        };
        let (mut body, mut first, mut changing) = (Vec::new(), None, None);
        match kind {
            OperationKind::Read => {
                BodyRef { before: Projection::All, ..BodyRef::default() }.encode(&mut body)
            }
            OperationKind::Delete | OperationKind::LockRange => {}
            OperationKind::Insert | OperationKind::Write => {
                let row = row(schema, columns);
                BodyRef { row: Some(&row), ..BodyRef::default() }.encode(&mut body);
                // Fixed-width columns end the row, one after the other.
                first = Some(body.len() - columns * COLUMN_BYTES);
                changing = (columns > 1).then(|| body.len() - COLUMN_BYTES);
            }
            OperationKind::Update => {
                let mut assignments = Vec::new();
                for column in columns + 1 - assigned..=columns {
                    let change = Change::Set(ValueRef::UInt(column as u64));
                    Assignment { column: column as u16, change }.encode(&mut assignments);
                }
                BodyRef { assignments: Some(Assignments(&assignments)), ..BodyRef::default() }
                    .encode(&mut body);
                // The last value ends it, in eight bytes.
                changing = Some(body.len() - 8);
            }
        }
        let (table, schema_version) = (schema.id, schema.version);
        Operations {
            kind,
            table,
            schema_version,
            key: [0; 8],
            body,
            first,
            changing,
            counter: 0,
            columns,
            assigned,
        }
    }

    #[cfg(test)]
    fn on(&mut self, key: u64) -> OperationRef<'_> {
        self.with_hash(key, KeyHash::of(&key.to_be_bytes()))
    }

    /// The operation on the row with this key, whose big-endian bytes have this hash.
    #[inline]
    pub fn with_hash(&mut self, key: u64, hash: KeyHash) -> OperationRef<'_> {
        self.key = key.to_be_bytes();
        if let Some(first) = self.first {
            self.body[first..first + COLUMN_BYTES].copy_from_slice(&(key as u32).to_le_bytes());
        }
        if let Some(changing) = self.changing {
            self.counter = self.counter.wrapping_add(1);
            self.body[changing..changing + COLUMN_BYTES].copy_from_slice(&self.counter.to_le_bytes());
        }
        OperationRef {
            kind: self.kind,
            lock: if self.kind == OperationKind::Read { LockMode::None } else { LockMode::Exclusive },
            table: self.table,
            schema_version: self.schema_version,
            hash,
            key: &self.key,
            body: &self.body,
        }
    }

    /// What the operations do.
    pub fn kind(&self) -> OperationKind {
        self.kind
    }

    /// Whether this is the table that the operations were made for.
    pub fn is_for(&self, table: &twofold_client::Table) -> bool {
        table.definition().id == self.table
    }

    /// The operation of [`Operations::with_hash`], as a program builds it with the ordinary client.
    pub fn by_names(&mut self, table: &twofold_client::Table, key: u64) -> Operation {
        self.counter = self.counter.wrapping_add(1);
        let value = |index: usize| match index {
            0 => key,
            1 => u64::from(key as u32),
            _ if index == self.columns => self.counter.into(),
            _ => index as u64,
        };
        let row = table.definition().columns.iter().enumerate();
        let row = row.map(|(index, column)| (column.name.as_str(), ValueRef::UInt(value(index))));
        match self.kind {
            OperationKind::Read => table.read([key]),
            OperationKind::Insert => table.insert(row),
            OperationKind::Write => table.write(row),
            OperationKind::Update => row
                .skip(self.columns + 1 - self.assigned)
                .fold(table.update([key]), |update, (column, value)| update.set(column, value)),
            OperationKind::Delete | OperationKind::LockRange => table.delete([key]),
        }
    }

    /// Like [`Operations::check`], for a result of the ordinary client.
    ///
    /// # Errors
    /// Describes a failure or a wrong result.
    pub fn check_outcome(&self, key: u64, result: &Result<Outcome, Error>) -> Result<(), String> {
        let outcome = result.as_ref().map_err(|error| name(error.code()))?;
        match (self.kind, &outcome.row) {
            (OperationKind::Read, Some(row)) if row["c1"] == ValueRef::UInt(u64::from(key as u32)) => Ok(()),
            (OperationKind::Read, Some(_)) => Err("wrong row returned".into()),
            (OperationKind::Read | OperationKind::Write, _) if !outcome.existed => {
                Err("row did not exist".into())
            }
            (OperationKind::Read, None) => Err("no row in the response".into()),
            _ => Ok(()),
        }
    }

    /// Whether the operation on this key was done, and a row that was read is its own.
    ///
    /// # Errors
    /// What was answered instead.
    #[inline]
    pub fn check(&self, key: u64, result: &[u8]) -> Result<(), String> {
        let result = ResultRef::parse(&mut Reader::new(result, "result"))
            .map_err(|malformed| malformed.to_string())?;
        if result.head.code != ResultCode::Ok {
            return Err(result.head.code.to_string());
        }
        match (self.kind, result.before) {
            (OperationKind::Read, Some(ReturnedRow::Whole { body, .. })) => {
                let first = body.len().checked_sub(self.columns * COLUMN_BYTES);
                let first = first.and_then(|first| body.get(first..first + COLUMN_BYTES));
                if first == Some(&(key as u32).to_le_bytes()[..]) {
                    Ok(())
                } else {
                    Err("wrong row returned".into())
                }
            }
            (OperationKind::Read, _) => Err("no row in the response".into()),
            (OperationKind::Write, _) if !result.head.existed => Err("row did not exist".into()),
            _ => Ok(()),
        }
    }
}

fn row(schema: &Schema, columns: usize) -> Vec<u8> {
    let mut values = vec![ValueRef::UInt(0)];
    values.extend((1..=columns as u64).map(ValueRef::UInt));
    let mut body = Vec::new();
    encode_body(schema, &values, &mut body).expect("the values fit");
    body
}

#[cfg(test)]
mod tests {
    use twofold_proto::{operation::result::ResultHead, row::check_row};

    use super::*;

    fn schema() -> Schema {
        Schema::new(table("t", 25)).unwrap()
    }

    #[test]
    fn a_row_is_its_key_and_100_bytes() {
        let schema = schema();
        let mut insert = Operations::new(Phase::Insert, &schema, 0);
        let operation = insert.on(0x1_0000_0007);
        let row = operation.parse_body().unwrap().row.unwrap();
        check_row(&schema, 1, operation.key, row).unwrap();
        let bitmap = 4;
        assert_eq!((operation.key, row.len()), (&[0, 0, 0, 1, 0, 0, 0, 7][..], bitmap + 100));
        let read = twofold_proto::row::RowRef::new(&schema, 1, operation.key, row).unwrap();
        assert_eq!(read.get(1), Ok(ValueRef::UInt(7)));
        assert_eq!(read.get(24), Ok(ValueRef::UInt(24)));
        assert_eq!(read.get(25), Ok(ValueRef::UInt(1)), "the last column counts");
    }

    #[test]
    fn an_update_puts_a_row_or_assigns_the_last_columns() {
        let schema = schema();
        let mut write = Operations::new(Phase::Update, &schema, 0);
        let operation = write.on(5);
        assert_eq!(operation.kind, OperationKind::Write);
        check_row(&schema, 1, operation.key, operation.parse_body().unwrap().row.unwrap()).unwrap();
        let mut update = Operations::new(Phase::Update, &schema, 2);
        update.on(5);
        let operation = update.on(6);
        let assignments = operation.parse_body().unwrap().assignments.unwrap();
        let assignments: Vec<_> = assignments.iter().map(|assignment| assignment.unwrap()).collect();
        let set = |column, value| Assignment { column, change: Change::Set(ValueRef::UInt(value)) };
        assert_eq!(assignments, [set(24, 24), set(25, 2)]);
    }

    #[test]
    fn answers_are_checked() {
        let schema = schema();
        let mut insert = Operations::new(Phase::Insert, &schema, 0);
        let operation = insert.on(9);
        let row = operation.parse_body().unwrap().row.unwrap();
        let mut answer = Vec::new();
        let head = ResultHead { existed: true, ..ResultHead::new(ResultCode::Ok) };
        ResultHead { before: true, ..head }.encode(&mut answer);
        ReturnedRow::encode_whole(1, row, &mut answer);
        let read = Operations::new(Phase::Read, &schema, 0);
        assert_eq!(read.check(9, &answer), Ok(()));
        assert_eq!(read.check(10, &answer), Err("wrong row returned".into()));
        let mut short = Vec::new();
        head.encode(&mut short);
        assert_eq!(read.check(9, &short), Err("no row in the response".into()));
        assert!(read.check(9, &answer[..answer.len() - 1]).is_err());
        let mut missing = Vec::new();
        ResultHead::new(ResultCode::NotFound).encode(&mut missing);
        assert_eq!(read.check(9, &missing), Err(ResultCode::NotFound.to_string()));
        let write = Operations::new(Phase::Update, &schema, 0);
        assert_eq!(write.check(9, &short), Ok(()));
        let mut created = Vec::new();
        ResultHead::new(ResultCode::Ok).encode(&mut created);
        assert_eq!(write.check(9, &created), Err("row did not exist".into()));
    }
}
