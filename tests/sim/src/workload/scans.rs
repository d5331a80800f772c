//! Scans of a table in which rows come and go and change, by partition and by index. A row that is there throughout is seen once, and
//! none twice where it was; by index they come in order, from within the range that was asked for. Where data nodes count rows and add
//! their numbers up instead, none of those is missing or counted twice either. Indexes are made and dropped meanwhile, and
//! columns come: whoever knows one puts the value of the row there, too, and some go on by the table as it was at first.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use twofold_cluster_client::request::{Answer, Isolation, Options, Request};
use twofold_proto::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, Schema},
    },
    message::CatalogChange,
    row::{
        index::EntryRange,
        value::{Value, ValueRef},
    },
};

use super::{
    Step,
    cursor::Cursor,
    rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{self, Verdict, Violation},
    history::{Condition, FinalContent, Handle, Operation, SystemRestart},
};

const TABLE: &str = "scanned";
/// Indexes that come and go.
const ADDED: [&str; 2] = ["added", "added too"];
/// How many columns the table has in the end, at most.
const COLUMNS_MAX: usize = 5;
/// What some columns that come later hold in rows from before; the others hold NULL.
const BEFORE: u64 = u64::MAX;

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A row to come, go or change.
    Change(Handle),
    /// The next rows.
    Scan(Scan),
    /// How many more rows there are.
    Count(Count),
    /// An index to come or go, or a column to come.
    Table,
}

/// A scan of the whole table, or of a range of an index.
#[derive(Debug)]
pub struct Scan {
    cursor: Cursor,
    /// The rows that were there before it began and belong to it.
    before: BTreeSet<u64>,
    seen: BTreeSet<u64>,
    order: Option<Order>,
}

/// A scan that counts the rows that are never deleted.
#[derive(Debug)]
pub struct Count {
    cursor: Cursor,
    /// How many were there before it began, and the sum of their numbers.
    least: (u64, i128),
    /// Likewise of those that it has found.
    found: (u64, i128),
}

/// In which order rows come by index.
#[derive(Debug)]
struct Order {
    /// Whether that of keys and not of values.
    by_key: bool,
    /// The bounds of what is ordered.
    bounds: (u64, u64),
    descending: bool,
    /// What is ordered, and the number of the row.
    last: Option<(u64, u64)>,
}

/// The workload.
#[derive(Debug)]
pub struct Scans {
    partitions: u16,
    /// Rows below this number are never deleted.
    stable: u64,
    /// The stable rows that are there for sure, and their values where it is known which insert made them.
    present: BTreeMap<u64, Option<u64>>,
}

impl Scans {
    /// Of a table with so many rows that stay.
    pub fn new(stable: u64, partitions: u16) -> Scans {
        Scans { partitions, stable, present: BTreeMap::new() }
    }

    fn change(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let value = user.fresh();
        let table = Table { version: 1, columns: schema.columns[..2].to_vec(), ..schema.table().clone() };
        let first = Schema::new(table).expect("it was so");
        let schema = if value.is_multiple_of(4) { &first } else { schema };
        let missing = (self.present.len() as u64) < self.stable && user.random.one_in(2);
        let row = match missing {
            true => user.random.below(self.stable),
            false => self.stable + user.random.below(12),
        };
        let key = rows::key(schema, row);
        let (wire, operation) = if !missing && user.random.one_in(3) {
            (rows::write(schema, row, ValueRef::UInt(value)), Operation::write(key, value))
        } else if missing || user.random.one_in(2) {
            let operation = Operation::write_if(key, Condition::Absent, Some(value));
            (rows::insert(schema, row, ValueRef::UInt(value)), operation)
        } else {
            (rows::delete(schema, row), Operation::delete(key))
        };
        let handle = user.begin(Isolation::ReadCommitted);
        user.record.history.push(handle, operation);
        let (operations, options) = (rows::operations(&[wire]), Options::default());
        user.ask(Waits::Change(handle), Request::Independent { operations, options })
    }

    /// Makes or drops an index, or adds a column.
    fn change_table(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let (table, columns) = (TABLE.to_owned(), schema.columns.len());
        let choice = user.random.below(4 * ADDED.len() as u64) as usize;
        let name = ADDED[choice / 4];
        let change = match schema.table().index_named(name) {
            _ if choice.is_multiple_of(4) && columns < COLUMNS_MAX => {
                let column = Column::new(format!("later {columns}"), ColumnType::U64);
                let column =
                    if columns.is_multiple_of(2) { column.with_default(BEFORE) } else { column.nullable() };
                CatalogChange::AddColumns { table, columns: vec![column] }
            }
            Some(_) => CatalogChange::DropIndex { table, index: name.to_owned() },
            None => {
                let columns = schema.table().indexes[rows::BY_VALUE].columns.clone();
                CatalogChange::CreateIndex { table, index: Index::new(name, columns) }
            }
        };
        user.ask(Waits::Table, Request::Change(change.into()))
    }

    fn begin_range(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        // Also those that are being built: nobody is to answer by them.
        let definition = user.random.pick(&schema.table().indexes);
        let by_key = definition.columns.is_empty();
        let end = if by_key { self.stable + 12 } else { user.fresh() };
        let (a, b) = (user.random.below(end), user.random.below(end));
        let bounds = if user.random.one_in(2) { (0, u64::MAX) } else { (a.min(b), a.max(b)) };
        let (low, high) = (ValueRef::UInt(bounds.0), ValueRef::UInt(bounds.1));
        let range = EntryRange::new(schema, definition, &[], Bound::Included(&low), Bound::Included(&high));
        let within = |ordered: &u64| (bounds.0..=bounds.1).contains(ordered);
        let before = self.present.iter().filter(|(row, value)| match by_key {
            true => within(row),
            false => value.as_ref().is_some_and(within) || bounds == (0, u64::MAX),
        });
        let before = before.map(|(row, _)| *row).collect();
        let descending = user.random.one_in(2);
        let range = Some(range.expect("the bounds are numbers"));
        let cursor = Cursor::Entries { index: definition.id, partition: None, range, descending };
        let order = Some(Order { by_key, bounds, descending, last: None });
        self.scan(Scan { cursor, before, seen: BTreeSet::new(), order }, schema, user)
    }

    /// The next step of a scan, or its end.
    fn scan(&mut self, scan: Scan, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        if !scan.cursor.is_through() {
            let rows = user.random.below(if scan.order.is_some() { 9 } else { 4 });
            let step = scan.cursor.step(schema, rows as u32);
            return user.ask(Waits::Scan(scan), step);
        }
        if let Some(row) = scan.before.difference(&scan.seen).next() {
            let explanation = format!("it ended at {:?} and did not see row {row}: {scan:?}", user.now);
            user.record.blame("missing row", explanation);
        }
        Step::Rest
    }

    fn scanned(&mut self, mut scan: Scan, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        // Whoever scans begins anew if it takes too long.
        let Some(found) = scan.cursor.take(answer) else { return Step::Rest };
        for bytes in found.iter() {
            let (row, read) = rows::found(&schema, bytes.expect("rows are whole"));
            // Rows that stay are written once.
            let known = read.later.iter().take_while(|later| **later == read.value).count();
            if row < self.stable && !read.later[known..].iter().all(is_from_before) {
                user.record.blame("wrong column", format!("row {row} is {read:?} in {scan:?}"));
            }
            let again = !scan.seen.insert(row);
            // One whose value changes may come where it was and where it is.
            if again && (scan.order.is_none() || row < self.stable) {
                user.record.blame("double row", format!("row {row} came twice in {scan:?}"));
            }
            let Some(order) = &mut scan.order else { continue };
            let ordered = if order.by_key { row } else { rows::number(&read.value) };
            let place = (ordered, row);
            let behind = order.last.is_none_or(|last| last != place && (last < place) != order.descending);
            if !behind || !(order.bounds.0..=order.bounds.1).contains(&ordered) {
                user.record.blame("row out of place", format!("{place:?} came behind {order:?}"));
            }
            order.last = Some(place);
        }
        self.scan(scan, &schema, user)
    }

    fn begin_count(&mut self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let cursor = match user.random.one_in(2) {
            true => Cursor::rows(0..self.partitions),
            false => Cursor::entries(user.random.pick(&schema.table().indexes).id, EntryRange::default()),
        };
        let least = (self.present.len() as u64, self.present.keys().map(|&row| i128::from(row)).sum());
        self.count(Count { cursor, least, found: (0, 0) }, schema, user)
    }

    /// The next step of a count, or its end.
    fn count(&mut self, count: Count, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        if !count.cursor.is_through() {
            // A step that is to give one group ends with the first row.
            let step = count.cursor.run(schema, user.random.below(2) as u32, rows::counting(self.stable));
            return user.ask(Waits::Count(count), step);
        }
        let most = (self.stable, (0..self.stable).map(i128::from).sum());
        let within = |of: fn((u64, i128)) -> i128| (of(count.least)..=of(most)).contains(&of(count.found));
        if !within(|(rows, _)| rows.into()) || !within(|(_, sum)| sum) {
            let explanation = format!("it ended at {:?}; at most {most:?} can be there: {count:?}", user.now);
            user.record.blame("wrong count", explanation);
        }
        Step::Rest
    }

    fn counted(&mut self, mut count: Count, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let Some(groups) = count.cursor.take(answer) else { return Step::Rest };
        for bytes in groups.iter() {
            let (rows, sum) = rows::counted(bytes.expect("groups are whole"));
            count.found = (count.found.0 + rows, count.found.1 + sum);
        }
        let schema = user.schema(TABLE);
        self.count(count, &schema, user)
    }
}

/// Whether a column that came later holds what it does in rows from before.
fn is_from_before(later: &Value) -> bool {
    matches!(later, Value::Null | Value::UInt(BEFORE))
}

impl Work for Scans {
    type Waits = Waits;
    const ASKS_AT_ONCE: bool = true;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::U64)]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        if user.random.one_in(6) {
            if user.random.one_in(3) {
                return self.begin_count(&schema, user);
            }
            if user.random.one_in(2) {
                return self.begin_range(&schema, user);
            }
            let (before, cursor) = (self.present.keys().copied().collect(), Cursor::rows(0..self.partitions));
            return self.scan(Scan { cursor, before, seen: BTreeSet::new(), order: None }, &schema, user);
        }
        if user.random.one_in(40) {
            return self.change_table(&schema, user);
        }
        self.change(&schema, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match waits {
            // Another one may have been faster, or there may be no leader.
            Waits::Table => assert!(matches!(answer, Answer::Catalog(_) | Answer::Failed(_)), "{answer:?}"),
            Waits::Scan(scan) => return self.scanned(scan, answer, user),
            Waits::Count(count) => return self.counted(count, answer, user),
            Waits::Change(handle) => {
                user.ended_alone(answer, &[], &user.schema(TABLE));
                let transaction = user.record.history.transaction(handle);
                let operation = &transaction.operations[0];
                // Inserted now, or found there.
                if transaction.is_committed() && operation.key.row < self.stable {
                    let inserted = operation.written().filter(|_| operation.changes());
                    let known = self.present.entry(operation.key.row).or_default();
                    *known = known.or(inserted);
                }
            }
        }
        Step::Rest
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.present.clear();
    }

    fn content(&self) -> Option<fn(&Value) -> FinalContent> {
        Some(|value| FinalContent::Value(rows::number(value)))
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let found = &evidence.rows[TABLE];
        if let Some(row) = self.present.keys().find(|row| !found.contains_key(row)) {
            let explanation = format!("row {row}, which was never deleted, is not there in the end");
            return Err(Violation { anomaly: "lost row", explanation });
        }
        let mut written = BTreeSet::new();
        for operation in evidence.seen.transactions().iter().flat_map(|transaction| &transaction.operations) {
            written.extend(operation.written().map(|value| (operation.key.row, value)));
        }
        for (&row, read) in found {
            let is_right =
                |later: &Value| is_from_before(later) || written.contains(&(row, rows::number(later)));
            if !read.later.iter().all(is_right) {
                let explanation = format!("nobody has put into row {row} what it holds in the end: {read:?}");
                return Err(Violation { anomaly: "wrong column", explanation });
            }
        }
        checkers::registers::check(&evidence.history)
    }
}
