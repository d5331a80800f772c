//! Deaths at chosen moments.

use twofold_datanode::{
    disk::{Request, row_file_number},
    worker::Counters,
};
use twofold_proto::{link::links::LinkId, time::Duration};

use crate::world::{Event, MachineId, World, driver::Driver, machine::Actor};

/// At which moment a process is to die.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trigger {
    /// The next time that it writes to a connection.
    Write,
    /// When a worker has sent another write set.
    WriteSet,
    /// When a worker has taken over a partition.
    Takeover,
    /// When a worker has found a transaction in doubt.
    Doubt,
    /// When a worker has planted a refusal.
    Planted,
    /// When a worker has copied rows to another node.
    Copy,
    /// When a worker has adopted a view.
    View,
    /// When a worker has got a write set as a replica.
    Replicated,
    /// When a worker has adopted a catalog.
    Catalog,
    /// When a worker has built an index, or entered a row in a new unique one.
    Index,
    /// When a worker has left the rest of a large request to a later turn.
    Postponed,
    /// When a worker has committed a write set that it has not applied yet.
    Unapplied,
    /// While its disk makes, replaces, renames or removes a file.
    File,
    /// While its disk flushes redo.
    Flush,
    /// At a random turn of a worker that is compacting row files.
    Compaction,
    /// While its disk flushes or deletes a row file.
    RowFile,
}

impl Trigger {
    /// Those that come so seldom that they are waited for longer.
    pub const RARE: [Trigger; 4] = [Trigger::File, Trigger::Flush, Trigger::Catalog, Trigger::Index];

    /// Those between the slices of a large transaction.
    pub const SLICES: [Trigger; 2] = [Trigger::Postponed, Trigger::Unapplied];

    /// Whether it is waited for longer.
    pub fn is_rare(self) -> bool {
        Trigger::RARE.contains(&self) || matches!(self, Trigger::Compaction | Trigger::RowFile)
    }

    fn count(self, counters: &Counters) -> u64 {
        match self {
            Trigger::Write | Trigger::File | Trigger::Flush | Trigger::Compaction | Trigger::RowFile => 0,
            Trigger::WriteSet => counters.write_sets,
            Trigger::Takeover => counters.takeovers,
            Trigger::Doubt => counters.in_doubt,
            Trigger::Planted => counters.planted,
            Trigger::Copy => counters.rows_copied + counters.rows_moved,
            Trigger::View => counters.views,
            Trigger::Replicated => counters.replicated,
            Trigger::Postponed => counters.postponed,
            Trigger::Unapplied => counters.applied_later,
            Trigger::Catalog => counters.catalogs,
            Trigger::Index => counters.index_builds + counters.rows_entered,
        }
    }

    /// Whether the moment is while a disk does this.
    pub(super) fn is_in(self, request: &Request) -> bool {
        match request {
            Request::List
            | Request::Read(_)
            | Request::ReadAt(..)
            | Request::Write(..)
            | Request::FreeSpace => false,
            Request::Sync(name) if row_file_number(name).is_some() => self == Trigger::RowFile,
            Request::Remove(names) if self == Trigger::RowFile => {
                names.iter().any(|name| row_file_number(name).is_some())
            }
            Request::Sync(_) | Request::WriteThrough(..) => self == Trigger::Flush,
            Request::Create(..) | Request::Replace(..) | Request::Rename(..) | Request::Remove(_) => {
                self == Trigger::File
            }
        }
    }

    /// The rare path of a death at this moment.
    fn mark(self) -> &'static str {
        match self {
            Trigger::Write => "a process died as it wrote to a connection",
            Trigger::WriteSet => "a node died when it had sent a write set",
            Trigger::Takeover => "a node died when it had taken a partition over",
            Trigger::Doubt => "a node died when it had found a transaction in doubt",
            Trigger::Planted => "a node died when it had planted a refusal",
            Trigger::Copy => "a node died when it had copied rows",
            Trigger::View => "a node died when it had adopted a view",
            Trigger::Replicated => "a node died when it had got a write set",
            Trigger::Catalog => "a node died when it had adopted a catalog",
            Trigger::Index => "a node died when it had built an index, or entered a row",
            Trigger::Postponed => "a node died between two slices of a request",
            Trigger::Unapplied => "a node died before it had applied a committed write set",
            Trigger::File => "a node died while it made, replaced, renamed or removed a file",
            Trigger::Flush => "a node died while it flushed redo",
            Trigger::Compaction => "a node died in a turn of a compaction",
            Trigger::RowFile => "a node died while it flushed or deleted a row file",
        }
    }
}

/// How many times as long a rare moment is waited for.
const RARE_TIMES: u32 = 5;
/// By how much longer that is at most.
pub const RARE_LONGER: Duration = Duration::from_millis(300 * (RARE_TIMES as u64 - 1));

/// A death to come.
#[derive(Clone, Debug)]
pub(super) struct Armed {
    pub(super) trigger: Trigger,
    host: bool,
    /// What each machine had counted when this was decided.
    before: Vec<u64>,
    serial: u64,
}

impl World {
    /// The process is to die at such a moment; some time later in any case.
    pub fn arm(&mut self, place: usize, trigger: Trigger, host: bool) {
        self.serial += 1;
        let serial = self.serial;
        let process = &mut self.processes[place];
        let count = |driver: &Option<Box<Driver>>| match driver.as_ref().map(|driver| &driver.actor) {
            Some(Actor::Worker(worker)) => trigger.count(worker.counters()),
            _ => 0,
        };
        let before = process.machines.iter().map(count).collect();
        process.armed = Some(Armed { trigger, host, before, serial });
        let patience = Duration::from_millis(self.random.between(5, 300));
        let patience = if trigger.is_rare() { patience * RARE_TIMES } else { patience };
        self.schedule(self.now + patience, Event::Overdue(place, serial));
    }

    /// The moment has not come in time.
    pub(in crate::world) fn overdue(&mut self, place: usize, serial: u64) {
        let armed = self.processes[place].armed.as_ref().filter(|armed| armed.serial == serial);
        if let Some(host) = armed.map(|armed| armed.host) {
            self.kill(place, host);
        }
    }

    /// No process dies or stands still that has not done so yet.
    pub(in crate::world) fn call_off(&mut self) {
        for process in &mut self.processes {
            (process.armed, process.pause_in_turn) = (None, None);
        }
    }

    /// Whether a death is to come for the process.
    pub fn is_armed(&self, place: usize) -> bool {
        self.processes[place].armed.is_some()
    }

    /// Whether the process will not stay: a death is to come for it, or it was asked to end, which may take it long.
    pub fn is_to_end(&self, place: usize) -> bool {
        self.is_armed(place) || self.processes[place].stopping
    }

    /// Whether this is the moment at which the process is to die.
    pub(in crate::world) fn dies_here(
        &mut self,
        id: MachineId,
        driver: &mut Driver,
        dirty: &[LinkId],
    ) -> bool {
        let Some(armed) = &self.processes[id.process].armed else { return false };
        match (armed.trigger, &mut driver.actor) {
            (Trigger::Write, actor) => {
                let mut writes =
                    |&link: &_| actor.links().get(link).is_some_and(|link| link.unwritten().next().is_some());
                dirty.iter().any(&mut writes)
            }
            (Trigger::Compaction, Actor::Worker(worker)) => {
                worker.disk_table_report().is_compacting && self.random.one_in(3)
            }
            (trigger, Actor::Worker(worker)) => trigger.count(worker.counters()) > armed.before[id.index],
            _ => false,
        }
    }

    pub(in crate::world) fn died_here(&mut self, id: MachineId) {
        self.processes[id.process].dying = true;
    }

    /// The moment has come.
    pub(super) fn die(&mut self, place: usize) {
        let armed = self.processes[place].armed.take().expect("a death is to come");
        self.mark(armed.trigger.mark());
        self.kill(place, armed.host);
    }
}
