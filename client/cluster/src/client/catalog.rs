//! Changes of the catalog: management nodes are asked one after the other until one leads.
//!
//! A request is lost if its management node restarts, and may or may not be applied. Unless a repetition is harmless, the
//! client then commits a *barrier*, an empty change. Raft applies the lost request before the barrier or never, so the
//! request is sent again only if the barrier is the sole change since it was sent.

use twofold_proto::{
    catalog::Definitions,
    error::{Error, ErrorCode},
    format::ClusterVersion,
    hidden::is_hidden,
    links::LinkId,
    message::{Catalog, CatalogChange, CatalogConf, CatalogReq, Kind},
    redefine::ViewRename,
    schema::{Column, Index, Table},
    sql_view::SqlView,
    stored_program::ProgramChange,
    time::{Duration, Time},
};

use crate::request::{Answer, CatalogVersion};

use super::{Client, NEVER, cluster::Peer};

/// All data nodes have to learn of a change.
const DEADLINE: Duration = Duration::from_secs(30);
/// How soon another management node is asked.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Changes under way at once.
const CHANGES_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// A management node has it.
    Sent(LinkId),
    /// To be sent at this time.
    Waiting(Time),
    /// Done; this version of the catalog has yet to come.
    Known(u64),
}

/// A change under way.
#[derive(Debug)]
pub(super) struct Change {
    token: u64,
    change: CatalogChange,
    stage: Stage,
    deadline: Time,
    /// A request for it went away with its link: it may have been done.
    lost: bool,
    /// The catalog when it was last sent.
    before: Definitions,
    error: Option<Error>,
}

impl Change {
    /// Whether `stage` is that of a barrier.
    fn needs_barrier(&self) -> bool {
        self.lost && !is_repeatable(&self.change)
    }

    /// When something is to be done about it.
    pub fn due(&self) -> Time {
        match self.stage {
            Stage::Waiting(at) => at.min(self.deadline),
            _ => self.deadline,
        }
    }
}

/// Whether the two are the same but for what the catalog fills in.
fn same_table(one: &Table, other: &Table) -> bool {
    let blank = |table: &Table| {
        let copies = table.copies.map(|_| Default::default());
        let mut blank = Table { id: Default::default(), version: 0, copies, ..table.clone() };
        for index in &mut blank.indexes {
            index.id = Default::default();
            index.entries = index.entries.map(|_| Default::default());
        }
        blank
    };
    blank(one) == blank(other)
}

impl Client {
    pub(super) fn submit_change(&mut self, token: u64, change: CatalogChange) {
        if self.changes.len() >= CHANGES_MAX {
            let text = format!("{CHANGES_MAX} catalog changes are already in progress");
            return self.answer_error(token, Error::new(ErrorCode::Overloaded, text));
        }
        let number = self.next_change;
        self.next_change = number.wrapping_add(1);
        let (stage, deadline) = (Stage::Waiting(self.now), self.now + DEADLINE);
        let before = self.catalog.clone();
        let change = Change { token, change, stage, deadline, lost: false, before, error: None };
        let replaced = self.changes.insert(number, change);
        assert!(replaced.is_none(), "catalog change {number} is still in progress after 2^32 later changes");
        self.send_change(number, None);
    }

    /// Sends it to the first connected management node after `last`, round and round.
    fn send_change(&mut self, number: u32, last: Option<LinkId>) {
        let is_management = |id: &LinkId| matches!(self.peers[id], Peer::Management);
        let is_connected = |id: &LinkId| self.links.get(*id).is_some_and(|link| link.is_connected());
        let ids = || self.peers.keys().filter(|id| is_management(id) && is_connected(id)).copied();
        let next = ids().find(|id| last.is_some_and(|last| *id > last)).or_else(|| ids().next());
        let knows_version = self.is_ready();
        let change = self.changes.get_mut(&number).expect("it is under way");
        // The leader checks too, but it cannot see a field that the active version's encoding omits.
        let objection = self.cluster_version.objection(&change.change);
        let Some(id) = next.filter(|_| knows_version || objection.is_none()) else {
            change.stage = Stage::Waiting(self.now + RETRY_EVERY);
            return;
        };
        if let Some(error) = objection {
            return self.end_change(number, Err(error));
        }
        let sent = if !change.needs_barrier() {
            change.before = self.catalog.clone();
            change.change.clone()
        } else if self.cluster_version >= ClusterVersion::V8 {
            CatalogChange::Redefine { tables: Vec::new(), views: Vec::new() }
        } else {
            return self.end_change(number, Err(unknown_outcome()));
        };
        change.stage = Stage::Sent(id);
        let request = CatalogReq { request: number, change: sent };
        let link = self.links.get_mut(id).expect("just seen");
        link.send_versioned(Kind::CatalogReq, self.cluster_version, &request);
    }

    /// A management node has answered (`CatalogConf`).
    pub(super) fn on_catalog_conf(&mut self, link: LinkId, conf: CatalogConf) {
        // The answer to what was asked again elsewhere is not waited for.
        let Some(change) = self.changes.get_mut(&conf.request) else { return };
        if change.stage != Stage::Sent(link) {
            return;
        }
        let result = match conf.result {
            Err(error) if error.code == ErrorCode::NoLeader => {
                change.error = Some(error);
                change.stage = Stage::Waiting(self.now + RETRY_EVERY);
                return self.prefer_another(conf.request, link);
            }
            Ok(version) if change.needs_barrier() && version == change.before.version + 1 => {
                change.lost = false;
                return self.send_change(conf.request, None);
            }
            Err(_) if change.needs_barrier() => Err(unknown_outcome()),
            Err(error) if change.lost && was_done(self.catalog.catalog(), &change.change, error.code) => {
                Ok(self.catalog.version)
            }
            // The lost request may have made the change, in a catalog that has not arrived yet.
            Err(error) if change.lost && error.code == ErrorCode::TableChanged => Err(unknown_outcome()),
            result => result,
        };
        match result {
            Ok(version) => {
                change.stage = Stage::Known(version);
                self.changes_known();
            }
            Err(error) => self.end_change(conf.request, Err(error)),
        }
    }

    /// The one that was asked does not lead: the next is tried at once, all of them again only after a while.
    fn prefer_another(&mut self, number: u32, asked: LinkId) {
        let is_management = |(id, peer): (&LinkId, &Peer)| matches!(peer, Peer::Management).then_some(*id);
        let more = self
            .peers
            .iter()
            .filter_map(is_management)
            .any(|id| id > asked && self.links.get(id).is_some_and(|link| link.is_connected()));
        if more {
            self.send_change(number, Some(asked));
        }
    }

    /// A management node has restarted, so its requests are lost.
    pub(super) fn changes_lost(&mut self, link: LinkId) {
        for change in self.changes.values_mut() {
            if change.stage == Stage::Sent(link) {
                change.lost = true;
                change.stage = Stage::Waiting(self.now);
            }
        }
    }

    /// A catalog has come: answers the changes that are in it.
    pub(super) fn changes_known(&mut self) {
        let version = self.catalog.version;
        let known = |change: &Change| matches!(change.stage, Stage::Known(needed) if needed <= version);
        let done: Vec<u32> =
            self.changes.iter().filter(|(_, change)| known(change)).map(|(&n, _)| n).collect();
        for number in done {
            let change = &self.changes[&number];
            let is_done = !change.needs_barrier() || shows_effect(self.catalog(), change);
            self.end_change(number, if is_done { Ok(version) } else { Err(unknown_outcome()) });
        }
    }

    fn end_change(&mut self, number: u32, result: Result<u64, Error>) {
        let change = self.changes.remove(&number).expect("it is under way");
        match result {
            Ok(number) => {
                let version = CatalogVersion { begun: self.view.number.begun(), number };
                self.answer(change.token, Answer::Catalog(version));
            }
            Err(error) => self.answer_error(change.token, error),
        }
    }

    pub(super) fn tick_changes(&mut self) {
        let due: Vec<u32> =
            self.changes.iter().filter(|(_, c)| c.due() <= self.now).map(|(&n, _)| n).collect();
        for number in due {
            let change = self.changes.get_mut(&number).expect("listed");
            if change.deadline > self.now {
                self.send_change(number, None);
                continue;
            }
            let unsent = matches!(change.stage, Stage::Waiting(_)) && !change.lost;
            let error = change.error.take().filter(|_| unsent).unwrap_or_else(|| {
                let code = if unsent { ErrorCode::NoLeader } else { ErrorCode::OutcomePending };
                Error::new(
                    code,
                    "the management nodes did not respond; the outcome of the catalog change is unknown",
                )
            });
            self.end_change(number, Err(error));
        }
        debug_assert!(self.changes.values().all(|change| change.due() > self.now && change.due() < NEVER));
    }
}

fn unknown_outcome() -> Error {
    let text = "a management node restarted; the outcome of the catalog change is unknown";
    Error::new(ErrorCode::OutcomePending, text)
}

/// Whether applying a change twice cannot remove or replace what others have stored in between.
fn is_repeatable(change: &CatalogChange) -> bool {
    match change {
        CatalogChange::TruncateTable(_)
        | CatalogChange::TruncateReferenced(_)
        | CatalogChange::DropIndex { .. }
        | CatalogChange::DropView(_) => false,
        // Hidden names are never reused.
        CatalogChange::DropTable(name) | CatalogChange::DropReferenced(name) => is_hidden(name),
        // The expected definitions match again after another client has changed them back, as SWAPDB does.
        CatalogChange::Redefine { tables, views } => {
            views.is_empty() && tables.iter().all(|change| is_hidden(&change.old.name))
        }
        CatalogChange::CreateView { replace, .. } => !replace,
        CatalogChange::Program(change) => matches!(**change, ProgramChange::Create { .. }),
        // These only add something, or name IDs or versions that are never reused.
        CatalogChange::CreateTable(_)
        | CatalogChange::CreateConstrained { .. }
        | CatalogChange::CreateIndex { .. }
        | CatalogChange::AddColumns { .. }
        | CatalogChange::AddParts(_)
        | CatalogChange::ReplaceConstraints { .. }
        | CatalogChange::CloseTable { .. }
        | CatalogChange::SwapTable(_)
        | CatalogChange::Patch(_)
        | CatalogChange::EndBuild { .. }
        | CatalogChange::Advance { .. } => true,
    }
}

/// Whether a catalog from after the barrier has the result of a lost change.
fn shows_effect(catalog: &Catalog, Change { change, before, .. }: &Change) -> bool {
    let before = &**before.catalog();
    let refusal = match change {
        CatalogChange::TruncateTable(name) | CatalogChange::TruncateReferenced(name) => {
            // SQL has locked the table. FLUSHDB has not, so the new ID may be from an earlier flush that `before` lacks.
            let tables = before.table(name).zip(catalog.table(name));
            let first_id = |catalog: &Catalog, id| catalog.first_ids.get(&id).copied().unwrap_or(id);
            return !name.starts_with("redis.")
                && tables.is_some_and(|(old, new)| {
                    old.id != new.id && first_id(before, old.id) == first_id(catalog, new.id)
                });
        }
        CatalogChange::Redefine { tables, views } => {
            // The result of some changes, such as one of constraints alone, cannot be told from the old definition.
            if tables.iter().any(|change| change.has_made(&change.old)) {
                return false;
            }
            // Two concurrent swaps must both take effect, and this may be the result of the other.
            let tables = tables.iter().map(|change| (&change.old.name, &change.new.name));
            let names: Vec<_> = tables.chain(views.iter().map(|view| (&view.old.name, &view.name))).collect();
            if names.len() > 1 && names.iter().all(|(_, new)| names.iter().any(|(old, _)| old == new)) {
                return false;
            }
            ErrorCode::TableChanged
        }
        CatalogChange::CreateView { .. } => ErrorCode::TableExists,
        CatalogChange::DropIndex { .. } => ErrorCode::NoSuchIndex,
        _ => ErrorCode::NoSuchTable,
    };
    was_done(catalog, change, refusal)
}

/// Whether an error only says that a request that was lost had been done.
fn was_done(catalog: &Catalog, change: &CatalogChange, code: ErrorCode) -> bool {
    match change {
        CatalogChange::CreateTable(table) | CatalogChange::CreateConstrained { table, .. } => {
            code == ErrorCode::TableExists
                && catalog.table(&table.name).is_some_and(|found| same_table(found, table))
        }
        CatalogChange::DropTable(name) | CatalogChange::DropReferenced(name) => {
            code == ErrorCode::NoSuchTable && catalog.table(name).is_none()
        }
        CatalogChange::CreateIndex { table, index } => {
            let found =
                catalog.table(table).and_then(|table| Some(&table.indexes[table.index_named(&index.name)?]));
            let same =
                |found: &Index| (&found.columns, found.is_unique()) == (&index.columns, index.is_unique());
            code == ErrorCode::IndexExists && found.is_some_and(same)
        }
        CatalogChange::DropIndex { table, index } => {
            let found = catalog.table(table).and_then(|table| table.index_named(index));
            code == ErrorCode::NoSuchIndex && found.is_none()
        }
        CatalogChange::AddColumns { table, columns } => {
            let same =
                |column: &Column, found: &Column| Column { since: found.since, ..column.clone() } == *found;
            let is_there =
                |table: &Table| columns.iter().all(|new| table.columns.iter().any(|had| same(new, had)));
            code == ErrorCode::ColumnExists && catalog.table(table).is_some_and(is_there)
        }
        CatalogChange::CreateView { view, .. } => {
            code == ErrorCode::TableExists && catalog.view(&view.name) == Some(view)
        }
        CatalogChange::DropView(name) => code == ErrorCode::NoSuchTable && catalog.view(name).is_none(),
        CatalogChange::Program(change) => match &**change {
            ProgramChange::Create { program, .. } | ProgramChange::Replace { new: program, .. } => {
                catalog.programs.contains(program)
            }
            ProgramChange::Drop(key) => catalog.programs.iter().all(|program| program.key() != *key),
            ProgramChange::DropAll(database) => {
                catalog.programs.iter().all(|program| program.key().database != *database)
            }
        },
        CatalogChange::Redefine { tables, views } => {
            let is_renamed = |rename: &ViewRename| {
                catalog.view(&rename.name)
                    == Some(&SqlView { name: rename.name.clone(), ..rename.old.clone() })
            };
            code == ErrorCode::TableChanged
                && tables.iter().all(|change| catalog.tables.iter().any(|table| change.has_made(table)))
                && views.iter().all(is_renamed)
        }
        CatalogChange::TruncateTable(_)
        | CatalogChange::TruncateReferenced(_)
        | CatalogChange::ReplaceConstraints { .. }
        | CatalogChange::AddParts(_)
        | CatalogChange::CloseTable { .. }
        | CatalogChange::SwapTable(_)
        | CatalogChange::Patch(_)
        | CatalogChange::EndBuild { .. }
        | CatalogChange::Advance { .. } => false,
    }
}
