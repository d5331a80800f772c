//! What a step of a scan makes of the rows that it goes through: it gives them out, or groups of them (`twofold_proto::operation::aggregate`).

mod compiled;

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::schema::Schema,
    ids::PartitionId,
    limits::ROW_BYTES_MAX,
    operation::{
        BodyRef, OperationKind, Projection,
        aggregate::Aggregate,
        evaluate::{CurrentRow, append_deferred, append_scanned, holds},
        result::{Refusal, ResultCode, ResultHead, ReturnedRow},
    },
    row::{
        RowRef,
        value::{ValueRef, wide_bytes, wide_number},
    },
    time::ClusterTime,
    wire::{Malformed, Writer, put_block_with},
};

use self::compiled::Compiled;
use crate::{
    arena::StoredRow,
    store::{ScanLimit, Store},
};

/// Bytes by which an answer may be longer than its limit: rows of one tag are given out together.
const BEYOND_LIMIT_MAX: usize = 16 << 20;
/// A program counts as looking at one row more for each so many bytes of it.
const PROGRAM_UNIT: usize = 64;
/// A row counts as one more for each so many bytes of it: conditions may look at all of them.
const ROW_UNIT: usize = 1024;
/// Bytes of a group's result beside its values, and of a number there, about.
const GROUP_BYTES: usize = 16;

/// What a step has taken in so far. `'a` is the life of the program.
pub struct Taken<'a, 'o> {
    body: BodyRef<'a>,
    schema_version: u32,
    limit: ScanLimit,
    effort: u32,
    visited: u32,
    /// How many results were given out.
    rows: u32,
    groups: Option<Groups<'a>>,
    out: &'o mut Vec<u8>,
    start: usize,
    /// Whether the program reads only what stubs have, once that matters.
    stubs_suffice: Option<bool>,
    /// Set at the second row, because a single row does not repay it.
    compiled: Option<Compiled<'a>>,
    has_looked: bool,
}

impl<'a, 'o> Taken<'a, 'o> {
    /// Nothing yet. Results are appended to `out`, each with its length.
    ///
    /// # Errors
    /// If the program is no Read's body.
    pub fn new(
        program: &'a [u8],
        schema_version: u32,
        limit: ScanLimit,
        out: &'o mut Vec<u8>,
    ) -> Result<Taken<'a, 'o>, Refusal> {
        let body = BodyRef::parse(OperationKind::Read, program)?;
        let aggregates = body.aggregates.map(|aggregates| aggregates.list()).transpose()?;
        let groups = aggregates.map(|aggregates| Groups::new(body.before, aggregates));
        let effort = 1 + (program.len() / PROGRAM_UNIT) as u32;
        let start = out.len();
        let mut taken = Taken {
            body,
            schema_version,
            limit,
            effort,
            visited: 0,
            rows: 0,
            groups,
            out,
            start,
            stubs_suffice: None,
            compiled: None,
            has_looked: false,
        };
        taken.end_if_full();
        Ok(taken)
    }

    fn bytes(&self) -> usize {
        self.out.len() - self.start + self.groups.as_ref().map_or(0, |groups| groups.bytes)
    }

    /// Whether the step ends before the next row.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.visited >= self.limit.visited
    }

    /// Must follow each change of the results.
    #[inline]
    fn end_if_full(&mut self) {
        let results = self.groups.as_ref().map_or(self.rows, |groups| groups.known.len() as u32);
        if results >= self.limit.rows || self.bytes() >= self.limit.bytes {
            self.limit.visited = 0;
        }
    }

    /// Does what [`Taken::look_stored`] would, if the program is compiled and the row is in memory and never expires. Returns false if
    /// it has done nothing. `entry` appends the row's index entry.
    #[inline(always)]
    pub(crate) fn look_quickly(
        &mut self,
        schema: &Schema,
        stored: StoredRow<'_>,
        entry: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let Some(compiled) = self.compiled.as_ref().filter(|_| self.groups.is_none()) else { return false };
        if stored.is_stub_or_idle() || stored.expiry().0 != 0 {
            return false;
        }
        let Ok(row) = RowRef::new(schema, stored.schema_version(), stored.key(), stored.body()) else {
            return false;
        };
        let Some(holds) = compiled.holds(&row) else { return false };
        if holds {
            let start = self.out.len();
            put_block_with(self.out, entry);
            if !put_block_with(self.out, |out| compiled.append(&row, out)) {
                self.out.truncate(start);
                return false;
            }
            self.rows += 1;
            if self.rows >= self.limit.rows || self.out.len() - self.start >= self.limit.bytes {
                self.limit.visited = 0;
            }
        }
        self.visited += self.effort * (1 + row.body().len() / ROW_UNIT) as u32;
        true
    }

    /// Looks at a stored row, unless it must be fetched first. Ends the step once it has met enough cold rows.
    pub(crate) fn look_stored(
        &mut self,
        (store, schema, partition): (&Store, &Schema, PartitionId),
        row: StoredRow<'_>,
        now: ClusterTime,
        before: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), Refusal> {
        let mut skeleton = Vec::new();
        let row = if !row.is_stub_or_idle() {
            Some(row)
        } else if *self.stubs_suffice.get_or_insert_with(|| store.stubs_answer(schema.id, &self.body)) {
            Some(row.indexed(&mut skeleton))
        } else {
            let whole = store.whole(schema.id, partition, row);
            if store.is_step_spent(self.limit.rows as usize) || store.accessed_bytes() >= self.limit.bytes {
                self.limit.visited = 0;
            }
            whole
        };
        row.map_or(Ok(()), |row| self.look(&CurrentRow::stored(schema, row), now, before))
    }

    /// Goes past what is not to be looked at.
    #[inline]
    pub fn pass(&mut self) {
        self.visited += 1;
    }

    /// Looks at a row. What `before` appends comes before its result, if it is given out by itself.
    ///
    /// # Errors
    /// If the program does not fit the table, or the results are too long for any answer.
    pub fn look(
        &mut self,
        current: &CurrentRow<'_>,
        now: ClusterTime,
        before: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), Refusal> {
        self.visited += self.effort * (1 + current.row.body().len() / ROW_UNIT) as u32;
        if self.bytes() > self.limit.bytes + BEYOND_LIMIT_MAX {
            return Err(ResultCode::RowTooBig.into());
        }
        if !current.is_live(now) {
            return Ok(());
        }
        if self.compiled.is_none() && std::mem::replace(&mut self.has_looked, true) {
            self.compiled = Some(Compiled::new(current.row.schema(), &self.body));
        }
        let compiled = self.compiled.as_ref();
        let holds = match compiled.and_then(|compiled| compiled.holds(&current.row)) {
            Some(holds) => Ok(holds),
            None => holds(&self.body.conditions, Some(current)),
        };
        if holds == Ok(false) {
            return Ok(());
        }
        if let Some(groups) = &mut self.groups {
            return holds.and_then(|_| groups.add(&current.row)).map(|()| self.end_if_full());
        }
        before(self.out);
        put_block_with(self.out, |out| {
            if holds.is_ok() && compiled.is_some_and(|compiled| compiled.append(&current.row, out)) {
                return Ok(());
            }
            match holds.and_then(|_| append_scanned(current, self.schema_version, &self.body, out)) {
                Err(refusal) if refusal.code == ResultCode::RowTooBig && current.row.has_references() => {
                    append_deferred(current, out);
                    Ok(())
                }
                appended => appended,
            }
        })?;
        self.rows += 1;
        self.end_if_full();
        Ok(())
    }

    /// Gives out the groups, if that is what was asked for; `by_index`: each behind an empty entry. Returns how many results there are.
    pub fn end(self, by_index: bool) -> u32 {
        let Some(groups) = self.groups else { return self.rows };
        let rows = groups.known.len() as u32;
        for (key, totals) in groups.known {
            if by_index {
                self.out.put_block(&[]);
            }
            put_block_with(self.out, |out| {
                ResultHead { existed: true, before: true, ..ResultHead::new(ResultCode::Ok) }.encode(out);
                let encoded: Result<(), Malformed> = ReturnedRow::encode_values(out, |out| {
                    out.put(&key);
                    totals.iter().for_each(|total| total.encode(out));
                    Ok(())
                });
                encoded.expect("what is known of a group can be written");
            });
        }
        rows
    }
}

/// Groups of rows, by the encoded values of some columns.
struct Groups<'a> {
    columns: Projection<'a>,
    aggregates: Vec<Aggregate>,
    known: BTreeMap<Vec<u8>, Vec<Total>>,
    /// Of their results, about.
    bytes: usize,
    /// Of the row that is looked at.
    key: Vec<u8>,
}

impl<'a> Groups<'a> {
    fn new(columns: Projection<'a>, aggregates: Vec<Aggregate>) -> Groups<'a> {
        Groups { columns, aggregates, known: BTreeMap::new(), bytes: 0, key: Vec::new() }
    }

    fn add(&mut self, row: &RowRef<'_>) -> Result<(), Refusal> {
        self.key.clear();
        for column in self.columns.columns() {
            value(row, column)?.encode(&mut self.key);
            check_length(self.key.len())?;
        }
        let totals = match self.known.get_mut(&self.key) {
            Some(totals) => totals,
            None => {
                self.bytes += self.key.len() + GROUP_BYTES * (1 + self.aggregates.len());
                let nothing = vec![Total::Nothing; self.aggregates.len()];
                self.known.entry(self.key.clone()).or_insert(nothing)
            }
        };
        let mut length = 0;
        for (aggregate, total) in self.aggregates.iter().zip(totals) {
            let before = total.length();
            total.add(*aggregate, row)?;
            length += total.length();
            check_length(length)?;
            self.bytes = self.bytes + total.length() - before;
        }
        Ok(())
    }
}

/// Named again and again, a column could fill any memory.
fn check_length(bytes: usize) -> Result<(), Refusal> {
    if bytes > 2 * ROW_BYTES_MAX { Err(ResultCode::RowTooBig.into()) } else { Ok(()) }
}

fn value<'a>(row: &RowRef<'a>, column: u16) -> Result<ValueRef<'a>, Refusal> {
    row.value(column)
}

/// What an aggregate has come to.
#[derive(Clone, Debug)]
enum Total {
    /// No value yet.
    Nothing,
    Count(u64),
    Whole(i128),
    Float(f64),
    /// The least or the largest.
    Best(ValueRef<'static>),
}

impl Total {
    fn add(&mut self, aggregate: Aggregate, row: &RowRef<'_>) -> Result<(), Refusal> {
        let column = match aggregate {
            Aggregate::Rows => {
                self.count(true);
                return Ok(());
            }
            Aggregate::Count(column) => {
                self.count(!value(row, column)?.is_null());
                return Ok(());
            }
            Aggregate::Sum(column) | Aggregate::Min(column) | Aggregate::Max(column) => column,
        };
        let value = value(row, column)?;
        if value.is_null() {
            return Ok(());
        }
        let refuse = Refusal::of_column(column);
        if let Aggregate::Sum(_) = aggregate {
            return self.sum(&value).map_err(refuse);
        }
        if let Total::Best(best) = self {
            let order = match (&value, &*best) {
                (ValueRef::Text(text), ValueRef::Text(best)) => {
                    row.schema().column(column).collation.compare(text, best)
                }
                (value, best) => value.compare(best).map_err(refuse)?.expect("neither is NULL"),
            };
            let better = if let Aggregate::Min(_) = aggregate { order.is_lt() } else { order.is_gt() };
            if !better {
                return Ok(());
            }
        }
        *self = Total::Best(value.into_owned());
        Ok(())
    }

    fn count(&mut self, counts: bool) {
        match self {
            Total::Count(count) => *count += u64::from(counts),
            _ => *self = Total::Count(counts.into()),
        }
    }

    fn sum(&mut self, value: &ValueRef<'_>) -> Result<(), ResultCode> {
        let whole = value.as_integer().or_else(|| match value {
            ValueRef::Binary(bytes) => wide_number(bytes),
            _ => None,
        });
        *self = match (&*self, whole, value) {
            (Total::Nothing, Some(number), _) => Total::Whole(number),
            (Total::Whole(sum), Some(number), _) => {
                Total::Whole(sum.checked_add(number).ok_or(ResultCode::OutOfRange)?)
            }
            (Total::Nothing, None, ValueRef::Float(number)) => Total::Float(*number),
            (Total::Float(sum), None, ValueRef::Float(number)) if (sum + number).is_finite() => {
                Total::Float(sum + number)
            }
            (Total::Float(_), None, ValueRef::Float(_)) => return Err(ResultCode::OutOfRange),
            _ => return Err(ResultCode::WrongType),
        };
        Ok(())
    }

    /// Bytes of a text or binary value.
    fn length(&self) -> usize {
        match self {
            Total::Best(value) => value.as_bytes().map_or(0, <[u8]>::len),
            _ => 0,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Total::Nothing => ValueRef::Null.encode(out),
            Total::Count(count) => ValueRef::UInt(*count).encode(out),
            Total::Whole(sum) => ValueRef::from(&wide_bytes(*sum)[..]).encode(out),
            Total::Float(sum) => ValueRef::Float(*sum).encode(out),
            Total::Best(value) => value.encode(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{
            Column, Table,
            schema::{ColumnType, Schema},
        },
        ids::{TableId, Version},
        operation::aggregate::Aggregates,
        row::{collation::Collation, encode_row, value::Value},
        wire::Reader,
    };

    use super::*;

    const NO_LIMIT: ScanLimit = ScanLimit { rows: u32::MAX, bytes: usize::MAX / 2, visited: u32::MAX };

    /// `id`, a text without regard to case, a large number, a float, and 16 bytes.
    fn schema() -> Schema {
        let optional = |name, column_type| Column { nullable: true, ..Column::new(name, column_type) };
        let columns = vec![
            Column::new("id", ColumnType::U32),
            Column { collation: Collation::AiCi, ..optional("text", ColumnType::Text { max_chars: 9 }) },
            optional("number", ColumnType::U64),
            optional("float", ColumnType::F64),
            optional("wide", ColumnType::Binary { max_bytes: 16 }),
        ];
        Schema::new(Table { id: TableId(1), ..Table::new("t", columns, vec![0]) }).unwrap()
    }

    fn program(columns: &[u16], aggregates: &[Aggregate]) -> Vec<u8> {
        let list: Vec<u8> = columns.iter().flat_map(|column| column.to_le_bytes()).collect();
        let (mut program, mut encoded) = (Vec::new(), Vec::new());
        aggregates.iter().for_each(|aggregate| aggregate.encode(&mut encoded));
        let (before, aggregates) = (Projection::Columns(&list), Some(Aggregates(&encoded)));
        BodyRef { before, aggregates, ..BodyRef::default() }.encode(&mut program);
        program
    }

    /// What a step makes of rows, each of which has the next number as its `id`, and how many it has looked at.
    fn step(
        rows: &[[Value; 4]],
        columns: &[u16],
        aggregates: &[Aggregate],
        limit: ScanLimit,
    ) -> Result<(Vec<Vec<Value>>, usize), Refusal> {
        let schema = schema();
        let encoded: Vec<_> = rows
            .iter()
            .enumerate()
            .map(|(id, row)| {
                let mut values = vec![Value::UInt(id as u64)];
                values.extend(row.iter().cloned());
                encode_row(&schema, &values).unwrap()
            })
            .collect();
        let (program, mut out) = (program(columns, aggregates), Vec::new());
        let mut taken = Taken::new(&program, 1, limit, &mut out)?;
        let mut looked = 0;
        for (key, body) in &encoded {
            if taken.is_full() {
                break;
            }
            let row = RowRef::new(&schema, 1, key, body).unwrap();
            let current =
                CurrentRow { row, schema_version: 1, version: Version::default(), expiry: ClusterTime(0) };
            taken.look(&current, ClusterTime(0), |_| panic!("no row is given out"))?;
            looked += 1;
        }
        let count = taken.end(false);
        let (mut reader, mut groups) = (Reader::new(&out, "groups"), Vec::new());
        while !reader.is_empty() {
            let result = twofold_proto::operation::result::ResultRef::parse(&mut Reader::new(
                reader.block().unwrap(),
                "group",
            ))
            .unwrap();
            groups.push(result.before.unwrap().values().map(|value| value.unwrap().into_owned()).collect());
        }
        assert_eq!(groups.len(), count as usize);
        Ok((groups, looked))
    }

    fn row(text: &str, number: u64) -> [Value; 4] {
        [text.to_owned().into(), number.into(), Value::Null, Value::Null]
    }

    fn wide(number: i128) -> Value {
        wide_bytes(number).to_vec().into()
    }

    #[test]
    fn rows_become_groups_with_aggregates() {
        const NULL: Value = Value::Null;
        let rows = [
            row("b", u64::MAX),
            [NULL, NULL, 0.5.into(), wide(-3)],
            row("B", 1),
            row("b", 2),
            [NULL, 7u64.into(), 0.25.into(), wide(1)],
        ];
        let all = [
            Aggregate::Rows,
            Aggregate::Count(2),
            Aggregate::Sum(2),
            Aggregate::Min(2),
            Aggregate::Max(2),
            Aggregate::Sum(3),
            Aggregate::Sum(4),
        ];
        let (groups, _) = step(&rows, &[1], &all, NO_LIMIT).unwrap();
        let count = |count: u64| Value::UInt(count);
        // Texts are told apart by their bytes: what is the same by the collation is for others to say.
        let expected = vec![
            vec![NULL, count(2), count(1), wide(7), count(7), count(7), 0.75.into(), wide(-2)],
            vec!["B".to_owned().into(), count(1), count(1), wide(1), count(1), count(1), NULL, NULL],
            vec![
                "b".to_owned().into(),
                count(2),
                count(2),
                wide(i128::from(u64::MAX) + 2),
                count(2),
                count(u64::MAX),
                NULL,
                NULL,
            ],
        ];
        assert_eq!(groups, expected);
    }

    #[test]
    fn the_least_text_is_so_by_its_collation() {
        let rows = [row("b", 0), row("A", 0), row("a", 0), row("C", 0)];
        let (groups, _) = step(&rows, &[], &[Aggregate::Min(1), Aggregate::Max(1)], NO_LIMIT).unwrap();
        assert_eq!(groups, [["A", "C"].map(|text| Value::from(text.to_owned()))]);
    }

    #[test]
    fn without_rows_there_is_no_group() {
        assert_eq!(step(&[], &[], &[Aggregate::Rows], NO_LIMIT), Ok((vec![], 0)));
    }

    #[test]
    fn steps_end_where_they_would_with_rows() {
        let rows: Vec<_> = (0..100).map(|number| row("x", number)).collect();
        let looked = |columns: &[u16], limit| step(&rows, columns, &[Aggregate::Rows], limit).unwrap().1;
        assert_eq!(looked(&[], ScanLimit { visited: 40, ..NO_LIMIT }), 40);
        assert_eq!(looked(&[2], ScanLimit { rows: 7, ..NO_LIMIT }), 7);
        assert_eq!(looked(&[1], ScanLimit { rows: 7, ..NO_LIMIT }), 100);
        assert!(looked(&[2], ScanLimit { bytes: 1000, ..NO_LIMIT }) < 40);
    }

    #[test]
    fn what_has_no_sum_is_refused() {
        let float = |float: f64| [Value::Null, Value::Null, float.into(), Value::Null];
        let sum = |rows: &[[Value; 4]], column| step(rows, &[], &[Aggregate::Sum(column)], NO_LIMIT);
        let refused = |code| Err(Refusal { code, column: Some(3) });
        assert_eq!(sum(&[float(f64::MAX), float(f64::MAX)], 3), refused(ResultCode::OutOfRange));
        let wide = |number| [Value::Null, Value::Null, Value::Null, wide(number)];
        let overflow = sum(&[wide(i128::MIN), wide(-1)], 4).unwrap_err();
        assert_eq!((overflow.code, overflow.column), (ResultCode::OutOfRange, Some(4)));
        assert_eq!(sum(&[row("x", 0)], 1).unwrap_err().code, ResultCode::WrongType);
        assert_eq!(sum(&[row("x", 0)], 9).unwrap_err().code, ResultCode::Malformed);
    }
}
