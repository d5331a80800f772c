//! Changes of the catalog: management nodes are asked one after the other until one leads.
//!
//! A request is lost if its management node fails or stops leading, and may or may not be applied. The client then commits a
//! *barrier*, an empty change. Raft applies the lost request before the barrier or never, so the catalog after the barrier shows
//! the outcome.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::Definitions,
    error::{Error, ErrorCode},
    link::links::LinkId,
    message::{CatalogChange, CatalogConf, CatalogReq, Kind},
    time::{Duration, Time},
};

use crate::request::{Answer, CatalogVersion};

use super::{
    Client, NEVER,
    cluster::Peer,
    lost_change::{Fate, fate, is_repeatable, was_done},
};

/// All data nodes have to learn of a change.
const DEADLINE: Duration = Duration::from_secs(30);
/// How soon another management node is asked.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// How often an unanswered change checks that its management node is still connected.
const CHECK_EVERY: Duration = Duration::from_secs(1);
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
struct Change {
    token: u64,
    change: CatalogChange,
    stage: Stage,
    deadline: Time,
    /// When to check the connection of [`Stage::Sent`].
    check_at: Time,
    /// A request for it went away with its link: it may have been done.
    lost: bool,
    /// Whether `stage` is that of a barrier.
    is_barrier: bool,
    /// The catalog when it was last sent.
    before: Definitions,
    error: Option<Error>,
}

impl Change {
    /// When something is to be done about it.
    fn due(&self) -> Time {
        match self.stage {
            Stage::Waiting(at) => at.min(self.deadline),
            Stage::Sent(_) => self.check_at.min(self.deadline),
            Stage::Known(_) => self.deadline,
        }
    }
}

/// The changes in progress.
#[derive(Debug, Default)]
pub(super) struct Changes {
    by_number: BTreeMap<u32, Change>,
    next: u32,
    /// Changes that wait for the disks before they are sent.
    pub settling: usize,
}

impl Changes {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    pub fn due(&self) -> Time {
        self.by_number.values().map(Change::due).min().unwrap_or(NEVER)
    }
}

impl Client {
    pub(super) fn submit_change(&mut self, token: u64, change: CatalogChange) {
        if self.changes.by_number.len() + self.changes.settling >= CHANGES_MAX {
            let text = format!("{CHANGES_MAX} catalog changes are already in progress");
            return self.answer_error(token, Error::new(ErrorCode::Overloaded, text));
        }
        if self.must_settle(&change) {
            self.settle_and_change(token, change)
        } else {
            self.start_change(token, change)
        }
    }

    pub(super) fn start_change(&mut self, token: u64, change: CatalogChange) {
        let number = self.changes.next;
        self.changes.next = number.wrapping_add(1);
        let (stage, deadline) = (Stage::Waiting(self.now), self.now + DEADLINE);
        let before = self.catalog.clone();
        let change = Change {
            token,
            change,
            stage,
            deadline,
            check_at: NEVER,
            lost: false,
            is_barrier: false,
            before,
            error: None,
        };
        let replaced = self.changes.by_number.insert(number, change);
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
        let change = self.changes.by_number.get_mut(&number).expect("it is under way");
        // The leader checks too, but it cannot see a field that the active version's encoding omits.
        let objection = self.cluster.version.objection(&change.change);
        let Some(id) = next.filter(|_| knows_version || objection.is_none()) else {
            change.stage = Stage::Waiting(self.now + RETRY_EVERY);
            return;
        };
        if let Some(error) = objection {
            return self.end_change(number, Err(error));
        }
        let sent = if change.is_barrier {
            CatalogChange::Redefine { tables: Vec::new(), views: Vec::new() }
        } else if !change.lost || is_repeatable(&change.change) {
            change.before = self.catalog.clone();
            change.change.clone()
        } else {
            return self.end_change(number, Err(unknown_outcome()));
        };
        (change.stage, change.check_at) = (Stage::Sent(id), self.now + CHECK_EVERY);
        let request = CatalogReq { request: number, change: sent };
        let link = self.links.get_mut(id).expect("just seen");
        link.send_versioned(Kind::CatalogReq, self.cluster.version, &request);
    }

    /// A management node has answered (`CatalogConf`).
    pub(super) fn on_catalog_conf(&mut self, link: LinkId, conf: CatalogConf) {
        // The answer to what was asked again elsewhere is not waited for.
        let Some(change) = self.changes.by_number.get_mut(&conf.request) else { return };
        if change.stage != Stage::Sent(link) {
            return;
        }
        let result = match conf.result {
            Err(error) if error.code == ErrorCode::NoLeader => {
                change.error = Some(error);
                change.stage = Stage::Waiting(self.now + RETRY_EVERY);
                return self.prefer_another(conf.request, link);
            }
            Err(error) if error.code == ErrorCode::OutcomePending => {
                (change.lost, change.is_barrier, change.stage) =
                    (true, true, Stage::Waiting(self.now + RETRY_EVERY));
                return;
            }
            Ok(version) if change.is_barrier && version == change.before.version + 1 => {
                (change.lost, change.is_barrier) = (false, false);
                return self.send_change(conf.request, None);
            }
            Err(_) if change.is_barrier => Err(unknown_outcome()),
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

    /// The link to a management node was replaced, so its requests are lost.
    pub(super) fn changes_lost(&mut self, link: LinkId) {
        for change in self.changes.by_number.values_mut() {
            if change.stage == Stage::Sent(link) {
                (change.lost, change.is_barrier) = (true, true);
                change.stage = Stage::Waiting(self.now);
            }
        }
    }

    /// A catalog has come: answers the changes that are in it.
    pub(super) fn changes_known(&mut self) {
        let version = self.catalog.version;
        let known = |change: &Change| matches!(change.stage, Stage::Known(needed) if needed <= version);
        let done: Vec<u32> =
            self.changes.by_number.iter().filter(|(_, change)| known(change)).map(|(&n, _)| n).collect();
        for number in done {
            let change = self.changes.by_number.get_mut(&number).expect("listed");
            if !change.is_barrier {
                self.end_change(number, Ok(version));
                continue;
            }
            match fate(&change.change, &change.before, &self.catalog) {
                Fate::Applied => self.end_change(number, Ok(version)),
                Fate::Unknown => self.end_change(number, Err(unknown_outcome())),
                fate @ (Fate::NotApplied | Fate::Repeatable) => {
                    (change.lost, change.is_barrier) = (matches!(fate, Fate::Repeatable), false);
                    self.send_change(number, None);
                }
            }
        }
    }

    fn end_change(&mut self, number: u32, result: Result<u64, Error>) {
        let change = self.changes.by_number.remove(&number).expect("it is under way");
        match result {
            Ok(number) => {
                let version = CatalogVersion { begun: self.cluster.view.number.begun(), number };
                self.answer(change.token, Answer::Catalog(version));
            }
            Err(error) => self.answer_error(change.token, error),
        }
    }

    pub(super) fn tick_changes(&mut self) {
        let unanswered = self.changes.by_number.values().filter_map(|change| match change.stage {
            Stage::Sent(link) if change.check_at <= self.now => Some(link),
            _ => None,
        });
        let is_down = |link: &LinkId| self.links.get(*link).is_some_and(|link| !link.is_connected());
        let has_other =
            || self.peers.iter().any(|(link, peer)| matches!(peer, Peer::Management) && !is_down(link));
        if !self.changes.by_number.is_empty() && has_other() {
            for link in unanswered.filter(is_down).collect::<Vec<_>>() {
                self.replace_management_link(link);
            }
        }
        let due: Vec<u32> =
            self.changes.by_number.iter().filter(|(_, c)| c.due() <= self.now).map(|(&n, _)| n).collect();
        for number in due {
            let change = self.changes.by_number.get_mut(&number).expect("listed");
            if change.deadline > self.now {
                if let Stage::Sent(_) = change.stage {
                    change.check_at = self.now + CHECK_EVERY;
                } else {
                    self.send_change(number, None);
                }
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
        debug_assert!(
            self.changes.by_number.values().all(|change| change.due() > self.now && change.due() < NEVER)
        );
    }
}

fn unknown_outcome() -> Error {
    let text = "the management leader changed; the outcome of the catalog change is unknown";
    Error::new(ErrorCode::OutcomePending, text)
}
