//! One read in a snapshot, from its first step to its last.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
};

use twofold_cluster_client::{
    query::{Query, QuerySource, StepId, StepLimits, Streams},
    request::{Answer, Options, Request},
};
use twofold_expr::{
    expression::tree::Expr,
    program::{
        JoinKind, Reply,
        tree::{Inner, Join, Output, Program},
    },
    types::SqlType,
};
use twofold_proto::{
    catalog::schema::Schema,
    failure::Failure,
    ids::{Epoch, IndexId},
    operation::LockMode,
    random::Random,
    row::{index::EntryRange, key::encode_key, value::ValueRef},
};

use super::{NOTES, OPENING, ROWS, TABLES, UNIT, Waits, check::Seen};
use crate::workload::{
    cursor::Cursor,
    queries::integer,
    rows::{self, BY_KEY},
    users::User,
};

/// The rows that a read must return, if they exist.
#[derive(Debug)]
enum Selection {
    Rows(BTreeSet<u64>),
    Values(RangeInclusive<i64>),
}

impl Selection {
    fn keys(&self) -> impl Iterator<Item = u64> {
        (0..ROWS).filter(move |row| matches!(self, Selection::Rows(rows) if rows.contains(row)))
    }
}

#[derive(Debug)]
enum Method {
    /// Set once the keys have been read.
    Keys(bool),
    Scan(Cursor),
    /// With the step in flight, and whether the other table is joined.
    Query(Box<Streams>, Option<StepId>, bool),
}

/// A read of one table.
#[derive(Debug)]
pub struct Read {
    table: usize,
    selection: Selection,
    method: Method,
    /// The rows and their values, in the order of their arrival.
    found: Vec<(u64, i64)>,
    /// What a join has found in the other table.
    joined: Vec<(u64, Option<i64>)>,
}

/// Draws an index, which may be one that comes and goes, and a range of it.
fn draw_range(
    schema: &Schema,
    table: usize,
    newest: u64,
    random: &mut Random,
) -> (IndexId, EntryRange, Selection) {
    let index = random.pick(&schema.indexes);
    let (low, high, selection) = if index.columns.is_empty() {
        let (low, high) = (random.below(ROWS / 2), random.between(ROWS / 2, ROWS - 1));
        (ValueRef::UInt(low), ValueRef::UInt(high), Selection::Rows((low..=high).collect()))
    } else {
        let (middle, spread) =
            if table == NOTES { (newest as i64, newest / 2 + 1) } else { (OPENING, 300 * UNIT as u64) };
        let mut distance = || if random.one_in(2) { OPENING } else { random.below(spread) as i64 };
        let (low, high) = (middle - distance(), middle + distance());
        (ValueRef::Int(low), ValueRef::Int(high), Selection::Values(low..=high))
    };
    let range = EntryRange::new(schema, index, &[], Bound::Included(&low), Bound::Included(&high));
    (index.id, range.expect("the bounds are numbers"), selection)
}

/// A program that returns the ID, the value, and the value in the `other` table, if one is joined.
fn program(other: Option<&Schema>, random: &mut Random) -> Vec<u8> {
    let (id, value) = (Expr::Column(0, SqlType::UNSIGNED), |index| Expr::Column(index, SqlType::BIGINT));
    let join = |schema: &Schema| {
        let index = random.one_in(2).then(|| schema.indexes[BY_KEY].id);
        let columns = vec![(1, SqlType::BIGINT)];
        let inner = Inner::Table { table: schema.id, schema_version: schema.version, index, columns };
        Join { kind: JoinKind::Left, keys: vec![id.clone()], inner, on: Vec::new(), filter: Vec::new() }
    };
    let joins = other.map(join).into_iter().collect();
    let output = Output::Rows(vec![id, value(1), other.map_or(Expr::NULL, |_| value(2))]);
    let (columns, mut bytes) = (vec![(0, SqlType::UNSIGNED), (1, SqlType::BIGINT)], Vec::new());
    Program { columns, filter: Vec::new(), key_filters: Vec::new(), joins, output, strict: false }
        .encode(&mut bytes);
    bytes
}

impl Read {
    /// Draws a read. In an optimistic snapshot, one of many rows would seldom succeed.
    pub fn draw(partitions: u16, is_optimistic: bool, user: &mut User<'_, Waits>) -> Read {
        let (table, number) = (user.random.below(2) as usize, user.fresh());
        let (schema, other) = (user.schema(TABLES[table]), user.schema(TABLES[1 - table]));
        let random = &mut *user.random;
        let all = || Selection::Rows((0..ROWS).collect());
        let (index, range, in_range) = draw_range(&schema, table, number, random);
        let (selection, method) = match random.below(12) {
            0..3 if is_optimistic => (Selection::Rows([random.below(ROWS)].into()), Method::Keys(false)),
            0..4 => (all(), Method::Keys(false)),
            4 => (all(), Method::Scan(Cursor::rows(0..partitions))),
            5..8 => {
                let (range, descending) = (Some(range), random.one_in(2));
                (in_range, Method::Scan(Cursor::Entries { index, partition: None, range, descending }))
            }
            _ => {
                let key = |row| {
                    let mut key = Vec::new();
                    encode_key(&schema, &[ValueRef::UInt(row)], &mut key).expect("the key is a number");
                    key
                };
                let (selection, source) = match random.below(4) {
                    0 => (all(), QuerySource::Table),
                    1 => (all(), QuerySource::Keys((0..ROWS).map(key).collect())),
                    _ => (in_range, QuerySource::Ranges { index, ranges: vec![(range, None)] }),
                };
                let other = Some(&*other).filter(|_| !random.one_in(3));
                let query = Query { schema, source, program: program(other, random), limit: 0 };
                let limits = StepLimits {
                    effort: *random.pick(&[1, 100, 1000]),
                    items: random.between(1, 12) as usize,
                };
                let streams = Streams::new(number, query, partitions, limits).expect("the query is valid");
                (selection, Method::Query(Box::new(streams), None, other.is_some()))
            }
        };
        Read { table, selection, method, found: Vec::new(), joined: Vec::new() }
    }

    /// The request for the next step, unless the read is complete.
    pub fn next_request(&mut self, user: &mut User<'_, Waits>) -> Option<Request> {
        let schema = user.schema(TABLES[self.table]);
        match &mut self.method {
            Method::Keys(is_done) => (!*is_done).then(|| {
                let reads: Vec<_> =
                    self.selection.keys().map(|row| rows::read(&schema, row, LockMode::None)).collect();
                Request::Independent { operations: rows::operations(&reads), options: Options::default() }
            }),
            Method::Scan(cursor) => {
                (!cursor.is_through()).then(|| cursor.step(&schema, user.random.below(5) as u32))
            }
            Method::Query(streams, step, _) => streams.next_request().map(|(id, request)| {
                *step = Some(id);
                request
            }),
        }
    }

    /// Takes the answer to a step in a snapshot of this epoch.
    pub fn take(
        &mut self,
        answer: &Answer,
        epoch: Epoch,
        user: &mut User<'_, Waits>,
    ) -> Result<(), Box<Failure>> {
        let (schema, mut found) = (user.schema(TABLES[self.table]), Vec::new());
        match (&mut self.method, answer) {
            (Method::Query(streams, step, _), _) => {
                let reply = streams.on_answer(step.take().expect("a step is in flight"), answer.clone())?;
                let reply = reply.map(|bytes| Reply::decode(&bytes).expect("the program cannot fail"));
                for row in reply.iter().flat_map(|reply| reply.rows.rows()) {
                    let [id, value] = [0, 1].map(|column| integer(&row[column]).expect("it is not NULL"));
                    self.found.push((id, value as i64));
                    self.joined.push((id, integer(&row[2]).map(|value| value as i64)));
                }
            }
            (_, Answer::Failed(failure)) => return Err(Box::new(Failure::clone(failure))),
            (Method::Keys(is_done), Answer::Operations(results)) => {
                *is_done = true;
                for (row, bytes) in self.selection.keys().zip(results.iter()) {
                    let read = rows::result(&schema, bytes.map_err(Failure::clone)?);
                    found.extend(read.before.map(|value| (row, value, read.version)));
                }
            }
            (Method::Scan(cursor), _) => {
                for bytes in cursor.take(answer).expect("it has not failed").iter() {
                    let (row, read) = rows::found(&schema, bytes.expect("rows are whole"));
                    found.push((row, read.value, read.version));
                }
            }
            (method, _) => panic!("{answer:?} does not answer {method:?}"),
        }
        for (row, value, version) in found {
            if version.epoch > epoch {
                user.record
                    .blame("wrong snapshot", format!("row {row} has {version:?} in a snapshot of {epoch:?}"));
            }
            self.found.push((row, rows::signed(&value)));
        }
        Ok(())
    }

    /// Checks a complete read, and adds its rows to those that the snapshot has shown.
    pub fn finish(&self, seen: &mut Seen, user: &mut User<'_, Waits>) -> Result<(), String> {
        let found: BTreeMap<u64, i64> = self.found.iter().copied().collect();
        if found.len() < self.found.len() {
            return Err("a row came twice".into());
        }
        if let Method::Scan(Cursor::Entries { descending, .. }) = self.method {
            let by_value = matches!(self.selection, Selection::Values(_));
            let places = self.found.iter().map(|&(row, value)| (by_value.then_some(value), row));
            if !places.is_sorted_by(|a, b| (a < b) != descending) {
                return Err("the rows are out of order".into());
            }
        }
        if let Method::Query(_, _, true) = self.method {
            user.record.mark("a snapshot ran a join");
            self.joined.iter().try_for_each(|&(row, value)| seen.observe(1 - self.table, row, value))?;
        }
        found.iter().try_for_each(|(&row, &value)| seen.observe(self.table, row, Some(value)))?;
        match &self.selection {
            Selection::Rows(rows) if !found.keys().all(|row| rows.contains(row)) => {
                Err("a row is out of range".into())
            }
            Selection::Rows(rows) => {
                rows.iter().try_for_each(|&row| seen.observe(self.table, row, found.get(&row).copied()))
            }
            Selection::Values(bounds) => {
                seen.ranges.push((self.table, bounds.clone(), found.into_keys().collect()));
                Ok(())
            }
        }
    }
}
