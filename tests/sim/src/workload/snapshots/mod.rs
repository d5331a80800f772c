//! Snapshots, read by key, by partition, by index and by query scan in tiny steps, while rows, indexes and columns change.
//! Some are held for seconds, across failovers and rejoins, and others are optimistic. `check` compares them with the committed history.
//!
//! Every write of an account increments a counter in its value, which orders the writes. Each account may have a note under
//! the same key, which changes only together with the account.

mod check;
mod read;

use twofold_cluster_client::request::{Answer, Isolation, Request, Scope};
use twofold_proto::{
    catalog::{Column, Index, Table, schema::ColumnType},
    config::{ClusterConfig, DEFAULT_SNAPSHOT_MEMORY},
    error::{ErrorClass, ErrorCode},
    failure::Failure,
    ids::TableSet,
    message::CatalogChange,
    operation::{Change, Operation},
    row::value::ValueRef,
    time::{Duration, Time},
    view::Member,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work, within},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Outcome, SystemRestart},
};
use check::{Log, Seen, Write};
use read::Read;

/// The tables, by [`ACCOUNTS`] and [`NOTES`].
const TABLES: [&str; 2] = ["snapshot accounts", "snapshot notes"];
const ACCOUNTS: usize = 0;
const NOTES: usize = 1;
const ROWS: u64 = 12;
/// An account's value is its balance times this, plus the number of its writes.
const UNIT: i64 = 1 << 20;
const OPENING: i64 = 1_000_000 * UNIT;
const ADDED_INDEX: &str = "added";
const COLUMNS_MAX: usize = 4;

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// Writes of these accounts, begun at this time. With a note, the account's note becomes that.
    Write {
        /// The accounts, in the order of the first operations.
        rows: Vec<u64>,
        /// See `Write::note`.
        note: Option<Option<i64>>,
        /// When it began.
        invoked: Time,
    },
    /// A change of a table.
    Table,
    /// A snapshot to open.
    Open(Box<Snapshot>),
    /// The time for its next read.
    Hold(Box<Snapshot>),
    /// A step of a read.
    Read(Box<Snapshot>, Box<Read>),
}

/// A snapshot in use.
#[derive(Debug)]
pub struct Snapshot {
    handle: u64,
    seen: Seen,
    /// Nodes that certainly have the pin.
    pinned: Vec<Member>,
    /// How many links the client had lost before it asked.
    links_renewed: u64,
    /// The reads to come, and the longest pause before each.
    reads_left: u64,
    pause_max: Duration,
    next_read: Time,
}

impl Snapshot {
    /// The nodes with its pin that are still up.
    fn survivors<'a>(&'a self, user: &'a User<'_, Waits>) -> impl Iterator<Item = &'a Member> {
        let view = user.client().view();
        self.pinned
            .iter()
            .filter(|pinned| view.is_up(pinned.node) && view.contains(pinned.node, pinned.incarnation))
    }
}

/// The workload.
#[derive(Debug)]
pub struct Snapshots {
    config: ClusterConfig,
    log: Log,
    /// The first violation that was found before a restart of the cluster.
    wrong: Option<Violation>,
    /// Whether a mutation makes optimistic snapshots read the next epoch. Only the checks of real time can then find fault.
    reads_open_epoch: bool,
    /// Whether it aims at commits between the seals of a snapshot: writes have one row, and nothing pauses.
    races_seals: bool,
}

impl Snapshots {
    /// For this cluster.
    pub fn new(config: &ClusterConfig) -> Snapshots {
        Snapshots {
            config: config.clone(),
            log: Log::default(),
            wrong: None,
            reads_open_epoch: false,
            races_seals: false,
        }
    }

    pub(crate) fn reading_open_epoch(self, reads_open_epoch: bool) -> Snapshots {
        Snapshots { reads_open_epoch, ..self }
    }

    pub(crate) fn racing_seals(self, races_seals: bool) -> Snapshots {
        Snapshots { races_seals, ..self }
    }

    fn write(&self, user: &mut User<'_, Waits>) -> Step {
        let [accounts, notes] = TABLES.map(|name| user.schema(name));
        let add =
            |row, amount: i64| rows::update(&accounts, row, Change::Add(ValueRef::Int(amount * UNIT + 1)));
        let (row, invoked) = (user.random.below(ROWS), user.now);
        user.begin(Isolation::ReadCommitted);
        match user.random.below(if self.races_seals { 1 } else { 6 }) {
            0 => user.operate(Waits::Write { rows: vec![row], note: None, invoked }, &add(row, 0)),
            1..4 => {
                let value = user.fresh() as i64;
                let note = Some(value).filter(|_| !user.random.one_in(3));
                // Deleting a missing row would fail.
                let mut operations = vec![add(row, 0), rows::write(&notes, row, ValueRef::Int(value))];
                operations.extend(note.is_none().then(|| rows::delete(&notes, row)));
                user.ask_whole(Waits::Write { rows: vec![row], note: Some(note), invoked }, &operations)
            }
            _ => {
                let (other, amount) =
                    ((row + user.random.between(1, ROWS - 1)) % ROWS, user.random.below(50) as i64);
                let waits = Waits::Write { rows: vec![row, other], note: None, invoked };
                user.ask_whole(waits, &[add(row, -amount), add(other, amount)])
            }
        }
    }

    fn change_table(&self, user: &mut User<'_, Waits>) -> Step {
        let table = (*user.random.pick(&TABLES)).to_owned();
        let schema = user.schema(&table);
        let change = if schema.columns.len() < COLUMNS_MAX && user.random.one_in(4) {
            let column = Column::new(format!("later {}", schema.columns.len()), ColumnType::I64).nullable();
            CatalogChange::AddColumns { table, columns: vec![column] }
        } else if schema.table().index_named(ADDED_INDEX).is_some() {
            CatalogChange::DropIndex { table, index: ADDED_INDEX.to_owned() }
        } else {
            CatalogChange::CreateIndex { table, index: Index::new(ADDED_INDEX, vec![1]) }
        };
        user.ask(Waits::Table, Request::Change(change.into()))
    }

    fn open(&self, user: &mut User<'_, Waits>) -> Step {
        let (handle, is_exact) = (user.fresh(), user.random.one_in(2));
        let tables: TableSet = TABLES.iter().map(|name| user.schema(name).id).collect();
        let pause_max = Duration::from_millis(*user.random.pick(&[0, 0, 0, 0, 0, 0, 5, 5, 60, 500]));
        let pause_max = if self.races_seals { Duration::ZERO } else { pause_max };
        let is_optimistic = pause_max.is_zero() && !self.races_seals && handle % 2 == 0;
        let snapshot = Box::new(Snapshot {
            handle,
            seen: Seen::new(user.now, is_exact).optimistic(is_optimistic),
            pinned: user.client().view().up_members().cloned().collect(),
            links_renewed: user.client().counters().links_renewed,
            reads_left: user.random.between(2, 6),
            pause_max,
            next_read: user.now,
        });
        let request = match is_optimistic {
            true => Request::OpenOptimisticSnapshot { handle, tables, is_exact },
            false => Request::OpenSnapshot { handle, tables, is_exact },
        };
        user.ask(Waits::Open(snapshot), request)
    }

    /// Begins the next read of a snapshot, waits for its time, or closes it.
    fn proceed(&mut self, mut snapshot: Box<Snapshot>, user: &mut User<'_, Waits>) -> Step {
        if snapshot.reads_left == 0 || user.ending {
            user.record.mark("a snapshot was checked");
            return self.close(*snapshot);
        }
        if user.now < snapshot.next_read {
            return user.rest(Waits::Hold(snapshot));
        }
        snapshot.reads_left -= 1;
        let read = Box::new(Read::draw(self.config.partitions, snapshot.seen.is_optimistic, user));
        self.step(snapshot, read, user)
    }

    fn step(&mut self, mut snapshot: Box<Snapshot>, mut read: Box<Read>, user: &mut User<'_, Waits>) -> Step {
        if let Some(request) = read.next_request(user) {
            let scope = Scope::Snapshot(snapshot.handle);
            return within(scope, user.ask(Waits::Read(snapshot, read), request));
        }
        if let Err(problem) = read.finish(&mut snapshot.seen, user) {
            user.record
                .blame("wrong snapshot", format!("{problem} at {:?}: {read:?} in {snapshot:?}", user.now));
        }
        if snapshot.seen.is_optimistic {
            user.record.mark("an optimistic snapshot was read");
        } else if snapshot.survivors(user).count() < snapshot.pinned.len() {
            user.record.mark("a snapshot was read after a failover");
        }
        snapshot.next_read = user.now + snapshot.pause_max.mul_f64(user.random.unit());
        self.proceed(snapshot, user)
    }

    fn failed(&mut self, snapshot: Box<Snapshot>, failure: &Failure, user: &mut User<'_, Waits>) -> Step {
        assert_eq!(failure.error.code.class(), ErrorClass::Temporary, "{failure:?}");
        match failure.error.code {
            ErrorCode::TableChanged => user.record.mark("an index was newer than a snapshot"),
            ErrorCode::SnapshotTooOld if snapshot.seen.is_optimistic => {
                user.record.mark("an optimistic snapshot met a change")
            }
            ErrorCode::SnapshotTooOld if self.must_survive(&snapshot, user) => {
                user.record.blame("lost snapshot", format!("{failure:?} at {:?}: {snapshot:?}", user.now));
            }
            ErrorCode::SnapshotTooOld => user.record.mark("a snapshot was too old"),
            _ => {}
        }
        self.proceed(snapshot, user)
    }

    /// Whether a snapshot is sealed, has enough memory, and still has a connected replica in every node group.
    fn must_survive(&self, snapshot: &Snapshot, user: &User<'_, Waits>) -> bool {
        // The nodes of a removed group have no group now. Its removal must have waited for the snapshot.
        let group_of = |member: &Member| user.client().view().group_of(&self.config, member.node);
        let groups: std::collections::BTreeSet<_> = snapshot.survivors(user).filter_map(group_of).collect();
        snapshot.seen.is_exact
            && self.config.snapshot_memory == DEFAULT_SNAPSHOT_MEMORY
            && user.client().counters().links_renewed == snapshot.links_renewed
            && !snapshot.pinned.is_empty()
            && snapshot.pinned.iter().filter_map(group_of).all(|group| groups.contains(&group))
    }

    fn close(&mut self, snapshot: Snapshot) -> Step {
        self.log.snapshots.push(snapshot.seen);
        Step::CloseSnapshot
    }
}

impl Work for Snapshots {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        TABLES.map(|name| rows::table(name, ColumnType::I64)).into()
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let schema = user.schema(TABLES[ACCOUNTS]);
        (0..ROWS).map(|row| rows::insert(&schema, row, ValueRef::Int(OPENING))).collect()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        match user.random.below(100) {
            0 | 1 if !self.races_seals => self.change_table(user),
            2..10 => self.open(user),
            _ => self.write(user),
        }
    }

    fn rested(&mut self, waits: Waits, user: &mut User<'_, Waits>) -> Step {
        let Waits::Hold(snapshot) = waits else { panic!("{waits:?} is not a pause") };
        self.proceed(snapshot, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match (waits, answer) {
            (Waits::Write { rows, note, invoked }, _) => {
                let schema = user.schema(TABLES[ACCOUNTS]);
                let (outcome, results) = match answer {
                    Answer::Operations(results) => (None, results),
                    Answer::Statement { results, .. } => (Some(user.ended(answer, &[])), results),
                    _ => {
                        user.ended(answer, &[]);
                        return Step::Rest;
                    }
                };
                let outcome = outcome.unwrap_or_else(|| match results.get(0) {
                    Err(failure) if !failure.is_applied() => user.fail(failure, &[]),
                    _ => {
                        user.end(Outcome::Committed { epoch: None });
                        Outcome::Committed { epoch: None }
                    }
                });
                let Outcome::Committed { epoch } = outcome else { return Step::Rest };
                for (row, bytes) in rows.into_iter().zip(results.iter()) {
                    let Some(value) = bytes.ok().and_then(|bytes| rows::result(&schema, bytes).after) else {
                        continue;
                    };
                    let write =
                        Write { value: rows::signed(&value), note, epoch, invoked, answered: user.now };
                    if let Err(problem) = self.log.add(row, write) {
                        user.record.blame("lost write", problem);
                    }
                }
                // Some participants may not know the decision yet.
                if !user.ending && user.random.one_in(12) {
                    return self.open(user);
                }
                Step::Rest
            }
            (Waits::Table, _) => Step::Rest,
            (Waits::Open(mut snapshot), Answer::Snapshot(epoch)) => {
                let is_ahead = self.reads_open_epoch && snapshot.seen.is_optimistic;
                (snapshot.seen.epoch, snapshot.seen.opened) =
                    (if is_ahead { epoch.next() } else { *epoch }, user.now);
                snapshot.pinned = snapshot.survivors(user).cloned().collect();
                self.proceed(snapshot, user)
            }
            (Waits::Open(_), Answer::Failed(failure)) => {
                assert_eq!(failure.error.code.class(), ErrorClass::Temporary, "{failure:?}");
                Step::CloseSnapshot
            }
            (Waits::Read(snapshot, mut read), _) => match read.take(answer, snapshot.seen.epoch, user) {
                Ok(()) => self.step(snapshot, read, user),
                Err(failure) => self.failed(snapshot, &failure, user),
            },
            (waits, _) => panic!("{answer:?} does not answer {waits:?}"),
        }
    }

    fn restarted(&mut self, restart: SystemRestart) {
        self.wrong = self.wrong.take().or(self.log.restart(&restart).err());
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        self.wrong.take().map_or(Ok(()), Err)?;
        let value =
            |table: usize, row| evidence.rows[TABLES[table]].get(&row).map(|row| rows::signed(&row.value));
        if evidence.opened {
            self.log.snapshots.push(Seen::of_end(evidence.now, value));
        }
        self.log.check()
    }
}
