//! Compares both sides at one position of the source's log.
//!
//! The two sides order text differently, so rows are not merged in order. A first pass sums their hashes in buckets, by the hash of
//! their keys. Only if sums differ, a second pass keeps the rows of a few such buckets, to name them.

use std::{
    cell::{Cell as Counter, RefCell},
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::future::{Either, select as race, try_join_all};
use mysql_async::prelude::Queryable;
use twofold_binlog::{position::Position, table::Table};
use twofold_sql::{bind::TableName, types::SqlType};
use twofold_stream::replication::link as links;

use super::{
    Cell, Console, RowSink, Scope, Session, inventory,
    link::{self, Hold},
    snapshot::Snapshots,
    source::{Settings, Source, cells},
    values::{describe, put_literal, select},
};
use crate::{Error, Result};

const BUCKETS: usize = 1 << 16;
/// The most rows that are named for a table.
pub const NAMED_ROWS_MAX: usize = 100;
/// The characters of a key or of a row without one, as it is named.
const NAME_CHARS: usize = 200;
/// If this command dies, the link goes on after this time.
const HOLD_TIME: Duration = Duration::from_secs(180);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a comparison.
#[derive(Debug)]
pub struct Verified {
    /// Where the source was.
    pub position: String,
    /// The source's tables.
    pub tables: usize,
    /// Its rows.
    pub rows: u64,
    /// A line for each difference.
    pub differences: Vec<String>,
}

/// Compares all tables of a link, with so many connections on each side. The link pauses while they are opened.
pub async fn verify(console: &dyn Console, name: &str, settings: &Settings, jobs: usize) -> Result<Verified> {
    let handle = console.handle();
    let (state, applied) = link::following(handle, name).await?;
    let (mut source, scope) = (Source::open(settings).await?, state.origin.scope());
    state.origin.check_server(&mut source, &applied).await?;
    // The source's snapshots should not have to stay open through a backlog.
    link::await_position(handle, name, &source.position().await?, async || Ok(())).await?;
    let opened = open_snapshots(console, name, settings, &scope, jobs).await;
    link::set_hold(handle, name, &Hold::None, HOLD_TIME).await?;
    let (position, pairs, mut blocker) = opened?;
    let databases = inventory::databases(&mut blocker, &scope).await?;
    let tables = inventory::tables(&mut blocker, &databases).await?;
    twofold_stream::host::patch(handle, |_| Ok(())).await?;

    let (own, targets) = (handle.tables().newest(), link::State::read(handle, name).await?.origin.databases);
    let extra = own.names().map(TableName::from_catalog).filter(|name| targets.contains(&name.database));
    let extra = extra.filter(|name| tables.iter().all(|table| table.name != *name));
    let mut differences: Vec<String> =
        extra.map(|name| format!("{name}: the table exists only here")).collect();
    let (left, rows, estimate) =
        (RefCell::new(tables.iter()), Counter::new(0), tables.iter().map(|table| table.rows).sum::<u64>());
    let next_table = || left.borrow_mut().next();
    let count_row = || {
        rows.set(rows.get() + 1);
        if rows.get() % 10_000 == 0 {
            console.progress("comparing rows", rows.get(), estimate.max(rows.get() + 1));
        }
    };
    let compare_all = async |mut pair: Pair| {
        let mut found = Vec::new();
        while let Some(table) = next_table() {
            let lines = match describe(handle, &table.name) {
                Ok(own)
                    if own.columns.iter().map(|it| &it.name).eq(table.columns.iter().map(|it| &it.name)) =>
                {
                    pair.compare(&own, &count_row)
                        .await
                        .map_err(|error| error.within(format_args!("cannot compare table {own}")))?
                }
                Ok(_) => vec!["the table has other columns here".into()],
                Err(_) => vec!["the table exists only at the source".into()],
            };
            found.extend(lines.into_iter().map(|line| format!("{}: {line}", table.name)));
        }
        Ok::<_, Error>(found)
    };
    differences.extend(try_join_all(pairs.into_iter().map(&compare_all)).await?.concat());
    Ok(Verified { position: position.to_string(), tables: tables.len(), rows: rows.get(), differences })
}

async fn open_snapshots(
    console: &dyn Console,
    name: &str,
    settings: &Settings,
    scope: &Scope,
    count: usize,
) -> Result<(Position, Vec<Pair>, Source)> {
    let handle = console.handle();
    link::set_hold(handle, name, &Hold::Now, HOLD_TIME).await?;
    // This fences the running applier, and the next one sees the hold.
    links::set_paused(handle, name, false).await?;
    let Snapshots { readers, position, blocker } =
        Snapshots::open(console, settings, scope, count, true).await?;
    let position = position.expect("it was asked for");
    let (hold, mut renewed) = (Hold::At(position.clone()), Instant::now());
    link::set_hold(handle, name, &hold, HOLD_TIME).await?;
    let renew = async || {
        if renewed.elapsed() > HOLD_TIME / 4 {
            renewed = Instant::now();
            link::set_hold(handle, name, &hold, HOLD_TIME).await?;
        }
        Ok(())
    };
    link::await_position(handle, name, &position, renew).await?;
    let mut pairs = Vec::new();
    for source in readers {
        let mut session = console.session().await?;
        session.execute("SET time_zone = '+00:00', transaction_isolation = 'REPEATABLE-READ'").await?;
        session.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;
        pairs.push(Pair { source, session, hasher: RandomState::new() });
    }
    let (state, applied) = link::following(handle, name).await?;
    if state.hold != hold || !position.has_reached(&applied) {
        return Err(Error::new(format!(
            "link `{name}` did not stay at {position}; is another `twofold mysql verify` running?"
        )));
    }
    Ok((position, pairs, blocker))
}

/// A snapshot on each side.
struct Pair {
    source: Source,
    session: Box<dyn Session>,
    hasher: RandomState,
}

/// A row's literals.
#[derive(Default)]
struct Literals {
    text: String,
    ends: Vec<usize>,
}

impl Literals {
    fn read(&mut self, table: &Table, row: &[Cell<'_>]) {
        self.text.clear();
        self.ends.clear();
        for (column, cell) in table.columns.iter().zip(row) {
            let document = cell
                .as_deref()
                .filter(|_| column.sql_type == SqlType::Json)
                .map(serde_json::from_slice::<serde_json::Value>);
            match document {
                Some(Ok(document)) => self.text += &document.to_string(),
                _ => put_literal(column, cell, &mut self.text),
            }
            self.ends.push(self.text.len());
            self.text.push(',');
        }
    }

    fn get(&self, at: usize) -> &str {
        &self.text[at.checked_sub(1).map_or(0, |previous| self.ends[previous] + 1)..self.ends[at]]
    }

    /// The columns that identify the row, which are all if its table has no key.
    fn identity<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = (usize, &'a str)> {
        let all = 0..if table.key.is_empty() { self.ends.len() } else { 0 };
        table.key.iter().copied().chain(all).map(|at| (at, self.get(at)))
    }

    fn key_hash(&self, table: &Table, hasher: &RandomState) -> u64 {
        self.identity(table).fold(0, |all, (_, literal)| hasher.hash_one((all, literal)))
    }
}

/// The rows of one side that have one key.
#[derive(Default)]
struct Kept {
    name: String,
    count: u64,
    /// The hash of each column.
    columns: Vec<u64>,
}

impl Pair {
    /// Reads a table on both sides at once.
    async fn scan(&mut self, table: &Table, at_source: RowSink<'_>, here: RowSink<'_>) -> Result<()> {
        let (query, Pair { source, session, .. }) = (select(table, table.columns.iter()), self);
        let is_read = Counter::new(false);
        let of_source = pin!(async {
            let mut result = source.connection.query_iter(&*query).await?;
            while let Some(row) = result.next().await? {
                at_source(&cells(&row));
            }
            Ok::<_, Error>(())
        });
        let of_cluster = pin!(async {
            session.run(query.clone(), here).await?;
            // An idle transaction would lose its snapshot.
            let mut used = Instant::now();
            while !is_read.get() {
                tokio::time::sleep(Duration::from_millis(5)).await;
                if used.elapsed() > KEEPALIVE_INTERVAL {
                    session.execute(format!("SELECT 1 FROM {table} LIMIT 1")).await?;
                    used = Instant::now();
                }
            }
            Ok(())
        });
        match race(of_source, of_cluster).await {
            Either::Left((result, of_cluster)) => {
                result.map(|()| is_read.set(true))?;
                of_cluster.await
            }
            Either::Right((result, _)) => result,
        }
    }

    async fn compare(&mut self, table: &Table, count_row: &dyn Fn()) -> Result<Vec<String>> {
        let (hasher, sums) = (self.hasher.clone(), RefCell::new(vec![0u64; BUCKETS]));
        let literals = RefCell::new(Literals::default());
        let add = |row: &[Cell<'_>], sign: u64| {
            let (mut literals, mut sums) = (literals.borrow_mut(), sums.borrow_mut());
            literals.read(table, row);
            let sum = &mut sums[literals.key_hash(table, &hasher) as usize % BUCKETS];
            *sum = sum.wrapping_add(hasher.hash_one(&literals.text).wrapping_mul(sign));
        };
        let mut at_source = |row: &[Cell<'_>]| {
            count_row();
            add(row, 1);
        };
        self.scan(table, &mut at_source, &mut |row| add(row, 1u64.wrapping_neg())).await?;
        let differing: Vec<usize> =
            sums.take().iter().enumerate().filter(|(_, sum)| **sum != 0).map(|(at, _)| at).collect();
        if differing.is_empty() {
            return Ok(Vec::new());
        }

        let chosen: BTreeSet<usize> = differing.iter().copied().take(NAMED_ROWS_MAX).collect();
        let keep = |row: &[Cell<'_>], side: &mut BTreeMap<u64, Kept>| {
            let mut literals = literals.borrow_mut();
            literals.read(table, row);
            let key = literals.key_hash(table, &hasher);
            if chosen.contains(&(key as usize % BUCKETS)) {
                let parts = literals
                    .identity(table)
                    .map(|(at, literal)| format!("{} = {literal:.NAME_CHARS$}", table.columns[at].name));
                let kept = side.entry(key).or_default();
                kept.name = format!("{:.NAME_CHARS$}", parts.collect::<Vec<_>>().join(", "));
                kept.columns = (0..row.len()).map(|at| hasher.hash_one(literals.get(at))).collect();
                kept.count += 1;
            }
        };
        let (mut theirs, mut ours) = (BTreeMap::new(), BTreeMap::new());
        self.scan(table, &mut |row| keep(row, &mut theirs), &mut |row| keep(row, &mut ours)).await?;
        let keys: BTreeSet<&u64> = theirs.keys().chain(ours.keys()).collect();
        let mut lines: Vec<String> =
            keys.into_iter().filter_map(|key| difference(table, theirs.get(key), ours.get(key))).collect();
        lines.sort();
        if lines.len() > NAMED_ROWS_MAX || differing.len() > chosen.len() || lines.is_empty() {
            lines.truncate(NAMED_ROWS_MAX);
            lines.push(format!("at least {} rows differ in all", differing.len().max(lines.len())));
        }
        Ok(lines)
    }
}

fn difference(table: &Table, theirs: Option<&Kept>, ours: Option<&Kept>) -> Option<String> {
    let (name, problem) = match (theirs, ours) {
        (Some(theirs), Some(ours)) if theirs.count != ours.count => {
            (&ours.name, format!("occurs {} times at the source and {} here", theirs.count, ours.count))
        }
        (Some(theirs), Some(ours)) if theirs.columns != ours.columns => {
            let columns = table.columns.iter().zip(theirs.columns.iter().zip(&ours.columns));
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
