//! Compares rows by digests that each server computes from its own stored values. No value passes through the copy's conversions.
//!
//! The two sides order text differently, so rows are not merged in order. A first query counts a range's rows and sums their digests.
//! Only if those differ, a second one does so in buckets, by the digests of the keys, and a third fetches a few buckets to name rows.

use std::{
    cell::{Cell as Counter, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    pin::pin,
    time::Duration,
};

use futures_util::future::{Either, select as race, try_join_all};
use twofold_binlog::table::{literal, qualified};
use twofold_sql_accounts::name::{TableName, quoted};

use super::{Verified, Writer, snapshots::Pair};
use crate::{
    Error, Result,
    inbound::{
        Cell, Console, RowSink, Session,
        copy::conditions,
        inventory::{SourceColumn, SourceTable},
        text_of,
        values::describe,
    },
};

/// The most rows that are named for a table.
pub const NAMED_ROWS_MAX: usize = 100;
/// The characters of a key or of a row without one, as it is named.
const NAME_CHARS: usize = 200;
/// The hexadecimal digits that select one of 65,536 buckets.
const BUCKET_DIGITS: usize = 4;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// What the two servers need to print equal values equally.
#[derive(Clone, Copy)]
struct Dialects {
    /// MariaDB prints no sign for a negative zero.
    is_mariadb: bool,
    /// Whether JSON columns here can have another text than MySQL's normal form.
    has_raw_json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Number,
    Time,
    Text,
    Bytes,
}

fn class(column: &SourceColumn) -> Class {
    match &*column.data_type {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "float" | "double" | "bit"
        | "year" => Class::Number,
        "date" | "time" | "datetime" | "timestamp" => Class::Time,
        "json" => Class::Text,
        _ if column.collation.is_empty() => Class::Bytes,
        _ => Class::Text,
    }
}

/// An expression that is equal on both sides exactly if a column's values are. Its result has no comma.
fn fingerprint(columns: [&SourceColumn; 2], side: usize, is_key: bool, dialects: Dialects) -> String {
    let (column, other) = (columns[side], columns[1 - side]);
    let (name, charset) =
        (quoted(&column.name), |column: &SourceColumn| column.collation.split('_').next().map(String::from));
    let value = match (&*column.data_type, class(column)) {
        ("float" | "double", _) => {
            // A key here stores a negative zero as zero. Of the conversions to text, only JSON's has all digits in MySQL.
            let number = if is_key || dialects.is_mariadb { "+ 0e0" } else { "* 1e0" };
            format!("REPLACE(JSON_ARRAY({name} {number}), '.0]', ']')")
        }
        // This removes ZEROFILL's padding, and turns bits into a number.
        (_, Class::Number) => format!("CONCAT({name} + 0)"),
        (_, Class::Time) => format!("CONCAT({name})"),
        ("json", _) if dialects.has_raw_json && other.data_type == "json" => {
            format!("MD5(JSON_EXTRACT({name}, '$'))")
        }
        (_, Class::Text)
            if class(other) == Class::Text
                && charset(column) != charset(other)
                && column.data_type != "json" =>
        {
            format!("MD5(CONVERT({name} USING utf8mb4))")
        }
        _ => format!("MD5({name})"),
    };
    // A function that fails also returns NULL, and two failures must not agree.
    format!("IF({name} IS NULL, 'null', COALESCE({value}, 'failed on side {side}'))")
}

/// An expression for the start of a value, as a message shows it.
fn shown(column: &SourceColumn) -> String {
    let name = quoted(&column.name);
    match class(column) {
        Class::Number => format!("CONCAT({name} + 0)"),
        Class::Bytes => format!("HEX(LEFT({name}, {NAME_CHARS}))"),
        Class::Time | Class::Text => format!("LEFT(CONCAT({name}), {NAME_CHARS})"),
    }
}

/// The expressions of a table on one side.
struct Side {
    fingerprints: Vec<String>,
    /// The digest of the columns that identify a row, which are all if the table has no key.
    key: String,
    /// A number of 60 bits for the whole row.
    summand: String,
    shown_key: String,
}

/// A table that both sides have with the same columns.
struct Compared<'a> {
    table: &'a SourceTable,
    key: Vec<usize>,
    /// The source's, then ours.
    sides: [Side; 2],
    /// The names of the rows that differ, and at least how many do.
    found: RefCell<(Vec<String>, usize)>,
}

impl<'a> Compared<'a> {
    fn new(tables: [&'a SourceTable; 2], key: Vec<usize>, dialects: Dialects) -> Compared<'a> {
        let identity = if key.is_empty() { (0..tables[0].columns.len()).collect() } else { key.clone() };
        let digest = |parts: Vec<&str>| format!("MD5(CONCAT_WS(',', {}))", parts.join(", "));
        let sides = [0, 1].map(|side| {
            let (own, columns) = (tables[side], tables[0].columns.iter().zip(&tables[1].columns).enumerate());
            let fingerprints: Vec<String> = columns
                .map(|(at, (theirs, ours))| fingerprint([theirs, ours], side, key.contains(&at), dialects))
                .collect();
            Side {
                key: digest(identity.iter().map(|&at| &*fingerprints[at]).collect()),
                summand: format!(
                    "CAST(CONV(LEFT({}, 15), 16, 10) AS UNSIGNED)",
                    digest(fingerprints.iter().map(|it| &**it).collect())
                ),
                shown_key: identity.iter().map(|&at| shown(&own.columns[at])).collect::<Vec<_>>().join(", "),
                fingerprints,
            }
        });
        Compared { table: tables[0], key: identity, sides, found: RefCell::default() }
    }

    fn name_row(&self, values: &[Cell<'_>]) -> String {
        let part = |(&at, cell): (&usize, &Cell<'_>)| {
            let column = &self.table.columns[at];
            let value = match class(column) {
                _ if cell.is_none() => "NULL".into(),
                Class::Number => text_of(cell),
                Class::Bytes => format!("x'{}'", text_of(cell).to_lowercase()),
                Class::Time | Class::Text => {
                    literal(&text_of(cell)).replace('\n', "\\n").replace('\r', "\\r")
                }
            };
            format!("{} = {value}", column.name)
        };
        format!("{:.NAME_CHARS$}", self.key.iter().zip(values).map(part).collect::<Vec<_>>().join(", "))
    }
}

/// The rows of one side that have one key.
#[derive(Default)]
struct Kept {
    name: String,
    count: u64,
    fingerprints: Vec<String>,
}

impl Pair {
    /// Runs a query on both sides at once. `select` gives a side's select list, and its clauses after the range's condition.
    async fn query(
        &mut self,
        (of, range): (&Compared<'_>, &str),
        select: impl Fn(&Side) -> (String, String),
        [at_source, here]: [RowSink<'_>; 2],
    ) -> Result<()> {
        let table = qualified(&of.table.name);
        let [theirs, ours] = of
            .sides
            .each_ref()
            .map(select)
            .map(|(list, rest)| format!("SELECT {list} FROM {table}{range}{rest}"));
        let (Pair { source, session }, is_read) = (self, tokio::sync::Notify::new());
        let of_cluster = pin!(async {
            session.run(ours, here).await?;
            // An idle transaction would lose its snapshot.
            while tokio::time::timeout(KEEPALIVE_INTERVAL, is_read.notified()).await.is_err() {
                session.execute(format!("SELECT 1 FROM {table} LIMIT 1")).await?;
            }
            Ok(())
        });
        match race(source.run(theirs, at_source), of_cluster).await {
            Either::Left((result, of_cluster)) => {
                result.map(|_| is_read.notify_one())?;
                of_cluster.await
            }
            Either::Right((result, _)) => result,
        }
    }

    /// The count and the sum of each group of rows on both sides. `group` gives the expression of a side.
    async fn sums(
        &mut self,
        range: (&Compared<'_>, &str),
        group: Option<&dyn Fn(&Side) -> String>,
    ) -> Result<[BTreeMap<String, [String; 2]>; 2]> {
        let select = |side: &Side| match group {
            Some(group) => {
                (format!("{}, COUNT(*), SUM({})", group(side), side.summand), " GROUP BY 1".into())
            }
            None => (format!("'', COUNT(*), SUM({})", side.summand), String::new()),
        };
        let [mut theirs, mut ours] = [BTreeMap::new(), BTreeMap::new()];
        let keep = |side: &mut BTreeMap<_, _>, row: &[Cell<'_>]| {
            side.insert(text_of(&row[0]), [text_of(&row[1]), text_of(&row[2])]);
        };
        self.query(range, select, [&mut |row| keep(&mut theirs, row), &mut |row| keep(&mut ours, row)])
            .await?;
        Ok([theirs, ours])
    }

    /// Compares a range of a table, and returns the number of the source's rows in it.
    async fn compare(&mut self, of: &Compared<'_>, range: &str) -> Result<u64> {
        let [theirs, ours] = self.sums((of, range), None).await?;
        let rows = theirs.values().next().and_then(|[count, _]| count.parse().ok());
        let rows = rows.ok_or_else(|| Error::new("the source has not counted its rows"))?;
        if theirs == ours {
            return Ok(rows);
        }
        let bucket = |side: &Side| format!("LEFT({}, {BUCKET_DIGITS})", side.key);
        let [theirs, ours] = self.sums((of, range), Some(&bucket)).await?;
        let differing: BTreeSet<&String> =
            theirs.keys().chain(ours.keys()).filter(|key| theirs.get(*key) != ours.get(*key)).collect();
        let room = NAMED_ROWS_MAX.saturating_sub(of.found.borrow().0.len());
        let chosen: Vec<String> = differing.iter().take(room).map(|bucket| literal(bucket)).collect();
        let mut lines = Vec::new();
        if !chosen.is_empty() {
            let select = |side: &Side| {
                let list = format!("{}, {}, {}", side.key, side.fingerprints.join(", "), side.shown_key);
                (list, format!(" AND {} IN ({})", bucket(side), chosen.join(",")))
            };
            let keep = |side: &mut BTreeMap<String, Kept>, row: &[Cell<'_>]| {
                let (kept, (fingerprints, key)) =
                    (side.entry(text_of(&row[0])).or_default(), row[1..].split_at(of.table.columns.len()));
                *kept = Kept {
                    name: of.name_row(key),
                    count: kept.count + 1,
                    fingerprints: fingerprints.iter().map(text_of).collect(),
                };
            };
            let (mut theirs, mut ours) = (BTreeMap::new(), BTreeMap::new());
            self.query(
                (of, range),
                select,
                [&mut |row| keep(&mut theirs, row), &mut |row| keep(&mut ours, row)],
            )
            .await?;
            let keys: BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
            lines.extend(
                keys.into_iter().filter_map(|key| difference(of.table, theirs.get(key), ours.get(key))),
            );
        }
        let (named, count) = &mut *of.found.borrow_mut();
        *count += differing.len().max(lines.len()).max(1);
        named.extend(lines);
        Ok(rows)
    }
}

fn difference(table: &SourceTable, theirs: Option<&Kept>, ours: Option<&Kept>) -> Option<String> {
    let (name, problem) = match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs.count != ours.count => {
            (&ours.name, format!("occurs {} times at the source and {} here", theirs.count, ours.count))
        }
        (Some(theirs), Some(ours)) if theirs.fingerprints != ours.fingerprints => {
            let columns = table.columns.iter().zip(theirs.fingerprints.iter().zip(&ours.fingerprints));
            let names: Vec<&str> =
                columns.filter(|(_, (a, b))| a != b).map(|(column, _)| &*column.name).collect();
            (&ours.name, format!("differs in {}", names.join(", ")))
        }
        (Some(theirs), None) => (&theirs.name, "exists only at the source".into()),
        (None, Some(ours)) => (&ours.name, "exists only here".into()),
        _ => return None,
    };
    Some(format!("the row with {name} {problem}"))
}

/// Compares the rows of the source's tables with those of ours, and reports the tables that cannot have equal ones.
pub(super) async fn compare(
    console: &dyn Console,
    mut pairs: Vec<Pair>,
    [theirs, ours]: &[Vec<SourceTable>; 2],
    writer: Writer,
    verified: &mut Verified,
) -> Result<()> {
    let is_normal = console.handle().tables().newest().sql_settings().has_mysql_rules();
    let dialects = Dialects {
        is_mariadb: pairs[0].source.is_mariadb,
        has_raw_json: writer == Writer::Cluster && !is_normal,
    };
    let mut ours: BTreeMap<&TableName, &SourceTable> =
        ours.iter().map(|table| (&table.name, table)).collect();
    let (mut tables, mut ranges) = (Vec::new(), VecDeque::new());
    for table in theirs {
        let names = |table: &SourceTable| {
            table.columns.iter().map(|column| column.name.to_lowercase()).collect::<Vec<_>>()
        };
        match ours.remove(&table.name) {
            Some(own) if names(own) == names(table) => {
                let described = describe(console.handle(), &table.name)?;
                ranges.extend(
                    conditions(&mut pairs[0].source, &described, table.rows)
                        .await?
                        .into_iter()
                        .map(|range| (tables.len(), range)),
                );
                tables.push(Compared::new([table, own], described.key, dialects));
            }
            Some(_) => verified.wrong_rows.push(format!("{}: the table has other columns here", table.name)),
            None => verified.wrong_rows.push(format!("{}: the table exists only at the source", table.name)),
        }
    }
    let extra =
        if writer == Writer::Source { &mut verified.wrong_definitions } else { &mut verified.wrong_rows };
    extra.extend(ours.keys().map(|name| format!("{name}: the table exists only here")));

    let (ranges, rows, estimate) =
        (RefCell::new(ranges), Counter::new(0), theirs.iter().map(|table| table.rows).sum::<u64>());
    let next_range = || ranges.borrow_mut().pop_front();
    let compare_all = async |mut pair: Pair| {
        while let Some((at, range)) = next_range() {
            let of = &tables[at];
            let count = pair
                .compare(of, &range)
                .await
                .map_err(|error| error.within(format_args!("cannot compare table `{}`", of.table.name)))?;
            rows.set(rows.get() + count);
            console.progress("comparing rows", rows.get(), estimate.max(rows.get() + 1));
        }
        Ok::<_, Error>(())
    };
    try_join_all(pairs.into_iter().map(&compare_all)).await?;
    verified.rows = rows.get();
    for Compared { table, found, .. } in tables {
        let (mut lines, count) = found.into_inner();
        lines.sort();
        lines.truncate(NAMED_ROWS_MAX);
        if count > lines.len() {
            lines.push(format!("at least {count} rows differ in all"));
        }
        verified.wrong_rows.extend(lines.into_iter().map(|line| format!("{}: {line}", table.name)));
    }
    Ok(())
}
