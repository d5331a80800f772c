//! Opens snapshots, and routes their reads to workers that have their versions. See `docs/internals/snapshots.md`.
//!
//! The requests of one event-loop iteration share a snapshot, because its pins leave only when the iteration ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, TableSet, ViewNumber},
    link::links::LinkId,
    message::{Kind, Optimistic, PinConf, PinReq, Pinned, SealReq, TransactionState, put_control},
    placement::PartitionMap,
    time::{Duration, Time},
    view::{MemberState, View},
    wire::Writer,
};

use super::{
    Client, DEFAULT_DEADLINE, NEVER,
    calls::{Owner, Within},
    cluster::{Peer, Routes},
};
use crate::request::{Answer, SnapshotDescription};

/// The pause before a refused pin is requested again.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// A message that nobody waits for leaves with other traffic, or after this time.
const FLUSH_WITHIN: Duration = Duration::from_millis(5);
/// The low bits of a pin number count the attempts to open its snapshot.
const ATTEMPT_BITS: u32 = 16;

#[derive(Debug)]
enum Stage {
    /// The pins are requested at this time.
    Unsent(Time),
    Pinning(Vec<(LinkId, Pinned)>),
    Sealing(Epoch),
    Open,
    /// It is open, and has no pins.
    Optimistic(Optimistic),
    Failed(Error),
}

#[derive(Debug)]
struct Snapshot {
    stage: Stage,
    pin: u64,
    tables: TableSet,
    /// Whether it opens only once the seals are confirmed.
    is_exact: bool,
    deadline: Time,
    /// The requests that wait for it to open: their tokens and handles.
    waiting: Vec<(u64, u64)>,
    /// The tokens of the requests that wait for its seals, although it is open.
    confirming: Vec<u64>,
    /// Whether it has opened only after a seal was confirmed.
    has_awaited_seals: bool,
    /// The handles that refer to it.
    users: usize,
    /// The workers that were asked for the pin.
    links: BTreeSet<LinkId>,
    /// Those whose answer to the pin, or to the seal, is missing.
    missing: BTreeSet<LinkId>,
    /// The view of the pin, and its placement. A partition that moves later is still read in its former group.
    view: Arc<View>,
    map: Arc<PartitionMap>,
    /// Set if some primary lacks the pin.
    detour: Option<Arc<Routes>>,
    /// The catalog version of the pin.
    catalog: u64,
    /// The optimistic snapshot that shows the same moment, once that is known.
    moment: Option<Optimistic>,
}

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    by_number: BTreeMap<u64, Snapshot>,
    by_handle: BTreeMap<u64, u64>,
    /// The numbers of those for which requests wait.
    opening: BTreeSet<u64>,
    /// The one that was requested in this iteration.
    fresh: Option<u64>,
    next: u64,
}

fn too_old(reason: &str) -> Error {
    Error::new(ErrorCode::SnapshotTooOld, format!("the snapshot is lost: {reason}"))
}

/// Whether a backup may have taken over without the epoch of its primary. A handover between live nodes passes the epoch on.
fn may_have_failed_over(pinned: &View, view: &View) -> bool {
    let lost = pinned.up_members().filter(|member| !view.contains(member.node, member.incarnation));
    // The nodes of a removed group had no partitions, unlike a replica that was removed from its group.
    let is_kept = |node| match (&pinned.topology, &view.topology) {
        (Some(before), Some(now)) => {
            before.groups.iter().any(|group| group.nodes.contains(&node) && now.group(group.id).is_some())
        }
        (None, Some(now)) => now.has_node(node) || now.groups.len() == usize::from(now.next_group.0),
        (_, None) => true,
    };
    lost.map(|member| member.node).any(is_kept) || pinned.restart != view.restart
}

impl Snapshots {
    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    pub fn is_opening(&self) -> bool {
        !self.opening.is_empty()
    }

    /// Whether a snapshot waits for the end of the iteration to request its pins.
    pub fn has_fresh(&self) -> bool {
        self.fresh.is_some()
    }

    pub fn due(&self) -> Time {
        let due =
            |snapshot: &Snapshot| if let Stage::Unsent(at) = snapshot.stage { at } else { snapshot.deadline };
        self.opening
            .iter()
            .filter(|number| self.fresh != Some(**number))
            .map(|number| due(&self.by_number[number]))
            .min()
            .unwrap_or(NEVER)
    }

    /// The number of the snapshot that a handle refers to.
    pub fn number(&self, handle: u64) -> Result<u64, Error> {
        self.by_handle.get(&handle).copied().ok_or_else(|| too_old("it is not open"))
    }

    /// What identifies an open snapshot in a request, and its routes if they are not the usual ones.
    pub fn reading(&self, number: u64) -> Result<(u64, Option<Optimistic>, Option<&Routes>), Error> {
        match self.by_number.get(&number) {
            Some(Snapshot { stage: Stage::Open, pin, detour, .. }) => Ok((*pin, None, detour.as_deref())),
            Some(Snapshot { stage: Stage::Optimistic(snapshot), .. }) => {
                Ok((Optimistic::PIN, Some(*snapshot), None))
            }
            Some(Snapshot { stage: Stage::Failed(error), .. }) => Err(error.clone()),
            _ => Err(too_old("it is not open")),
        }
    }

    /// The error of a read for which no worker has the pin.
    pub fn unreachable(partition: PartitionId) -> Error {
        too_old(&format!("no node that had partition {partition} when it began is left"))
    }
}

impl Client {
    /// An optimistic snapshot that begins now, if the cluster has them.
    ///
    /// Every worker must have left its epoch. Otherwise one worker could add a commit to the snapshot after another had acknowledged
    /// a commit that the snapshot lacks.
    pub(super) fn optimistic_snapshot(&self) -> Option<Optimistic> {
        let epoch_of = |link| match self.peers.get(link) {
            Some(Peer::Worker { epoch, .. }) => *epoch,
            _ => Epoch::default(),
        };
        let epoch = Epoch(self.cluster.routes.used.iter().map(epoch_of).min()?.0.checked_sub(1)?);
        let (time, view, catalog) =
            (self.cluster.clock.read(self.now)?, self.cluster.view.number, self.catalog.version);
        Some(Optimistic { epoch, time, view, catalog })
    }

    pub(super) fn submit_snapshot(
        &mut self,
        token: u64,
        (handle, tables, is_exact): (u64, TableSet, bool),
        optimistic: Option<Optimistic>,
    ) {
        if let Err(error) = self.partitions() {
            return self.answer_error(token, error);
        }
        let snapshots = &mut self.snapshots;
        if let Some(&number) = snapshots.by_handle.get(&handle).filter(|_| is_exact) {
            return self.confirm_seals(token, number);
        }
        if snapshots.by_handle.len() >= self.setup.bounds.transactions
            || snapshots.by_handle.contains_key(&handle)
        {
            let text = format!("{} snapshots are already open on this client", snapshots.by_handle.len());
            return self.answer_error(token, Error::new(ErrorCode::TooMany, text));
        }
        let number = snapshots.fresh.filter(|_| optimistic.is_none()).unwrap_or_else(|| {
            snapshots.next += 1;
            snapshots.next
        });
        let snapshot = snapshots.by_number.entry(number).or_insert_with(|| Snapshot {
            stage: optimistic.map_or(Stage::Unsent(self.now), Stage::Optimistic),
            pin: number << ATTEMPT_BITS,
            tables,
            is_exact,
            deadline: self.now + DEFAULT_DEADLINE,
            waiting: Vec::new(),
            confirming: Vec::new(),
            has_awaited_seals: false,
            users: 0,
            links: BTreeSet::new(),
            missing: BTreeSet::new(),
            view: self.cluster.view.clone(),
            map: self.cluster.map.clone(),
            detour: None,
            catalog: self.catalog.version,
            moment: optimistic,
        });
        (snapshot.tables, snapshot.is_exact) = (snapshot.tables.union(tables), snapshot.is_exact || is_exact);
        snapshot.users += 1;
        snapshots.by_handle.insert(handle, number);
        if let Some(Optimistic { epoch, .. }) = optimistic {
            return self.answer(token, Answer::Snapshot(epoch));
        }
        snapshot.waiting.push((token, handle));
        snapshots.opening.insert(number);
        snapshots.fresh = Some(number);
    }

    /// Answers a request once an open snapshot is exact.
    fn confirm_seals(&mut self, token: u64, number: u64) {
        if let Err(error) = self.snapshots.reading(number) {
            return self.answer_error(token, error);
        }
        let snapshot = self.snapshots.by_number.get_mut(&number).expect("it is open");
        snapshot.confirming.push(token);
        snapshot.deadline = self.now + DEFAULT_DEADLINE;
        self.snapshots.opening.insert(number);
        self.try_open(number);
    }

    /// Answers the requests that wait for the seals of an open snapshot.
    fn end_confirming(&mut self, number: u64, result: Result<(), &Error>) {
        let Some(snapshot) = self.snapshots.by_number.get_mut(&number) else { return };
        let epoch = snapshot.moment.map(|moment| moment.epoch).unwrap_or_default();
        for token in std::mem::take(&mut snapshot.confirming) {
            self.snapshots.opening.remove(&number);
            match result {
                Ok(()) => self.answer(token, Answer::Snapshot(epoch)),
                Err(error) => self.answer_error(token, error.clone()),
            }
        }
    }

    /// Answers a [`DescribeSnapshot`](crate::request::Request::DescribeSnapshot).
    pub(super) fn describe_snapshot(&mut self, token: u64, handle: u64) {
        let number =
            self.snapshots.number(handle).and_then(|number| self.snapshots.reading(number).map(|_| number));
        match number {
            Ok(number) => {
                let snapshot = &self.snapshots.by_number[&number];
                let is_pinned = matches!(snapshot.stage, Stage::Open);
                let description = SnapshotDescription {
                    moment: snapshot.moment.expect("it is open"),
                    round_trips: u8::from(is_pinned) + u8::from(snapshot.has_awaited_seals),
                };
                self.answer(token, Answer::Described(description));
            }
            Err(error) => self.answer_error(token, error),
        }
    }

    pub(super) fn pin_fresh_snapshot(&mut self) {
        if let Some(number) = self.snapshots.fresh.take() {
            self.send_pins(number);
        }
    }

    fn send_pins(&mut self, number: u64) {
        let is_local = self.has_only_local_primaries();
        let Some(snapshot) = self.snapshots.by_number.get_mut(&number) else { return };
        let is_up =
            |peer: &Peer| matches!(peer, Peer::Worker { life, .. } if self.cluster.view.is_up(life.node));
        snapshot.links = match is_local {
            // Backups are pinned to outlast the primaries, which this client does not.
            true => self.cluster.routes.used.clone(),
            false => self.peers.iter().filter(|(_, peer)| is_up(peer)).map(|(link, _)| *link).collect(),
        };
        snapshot.missing.clone_from(&snapshot.links);
        (snapshot.view, snapshot.map) = (self.cluster.view.clone(), self.cluster.map.clone());
        snapshot.catalog = self.catalog.version;
        (snapshot.pin, snapshot.stage) = (snapshot.pin + 1, Stage::Pinning(Vec::new()));
        let request = PinReq {
            pin: snapshot.pin,
            view: self.cluster.view.number,
            catalog: self.catalog.version,
            tables: snapshot.tables,
        };
        self.fans_out = true;
        for &link in &snapshot.links {
            self.links.get_mut(link).expect("peers have links").send_control(Kind::PinReq, &request);
        }
    }

    /// Keeps a worker with an older catalog from letting an open snapshot read a table that was published after the pin.
    pub(super) fn announce_catalog(&mut self) {
        let pinned: BTreeSet<_> =
            self.snapshots.by_number.values().flat_map(|snapshot| &snapshot.links).collect();
        for &link in pinned {
            if let Some(link) = self.links.get_mut(link) {
                link.send(Kind::ClientCatalogOrd as u8, 0, |out| out.put_u64(self.catalog.version));
            }
        }
    }

    fn unpin(&mut self, number: u64) {
        let Some(snapshot) = self.snapshots.by_number.get_mut(&number) else { return };
        for link in std::mem::take(&mut snapshot.links) {
            if let Some(link) = self.links.get_mut(link) {
                link.send_later(Kind::UnpinOrd as u8, 0, |out| out.put_u64(snapshot.pin));
                self.flushes.flush_by(self.now + FLUSH_WITHIN);
            }
        }
        snapshot.missing.clear();
    }

    /// The snapshot that an answer of this worker is missing for. From now on it is not.
    fn answered_snapshot(&mut self, link: LinkId, pin: u64) -> Option<&mut Snapshot> {
        let snapshot = self.snapshots.by_number.get_mut(&(pin >> ATTEMPT_BITS))?;
        (snapshot.pin == pin && snapshot.missing.remove(&link)).then_some(snapshot)
    }

    pub(super) fn on_pin_conf(&mut self, link: LinkId, PinConf { pin, result }: PinConf) {
        let (number, now) = (pin >> ATTEMPT_BITS, self.now);
        let Some(snapshot) = self.answered_snapshot(link, pin) else { return };
        let Stage::Pinning(answers) = &mut snapshot.stage else { return };
        match result {
            Ok(pinned) => answers.push((link, pinned)),
            Err(error)
                if error.code == ErrorCode::NotServing && now + 2 * RETRY_AFTER < snapshot.deadline =>
            {
                snapshot.stage = Stage::Unsent(now + RETRY_AFTER);
                return self.unpin(number);
            }
            Err(error) => return self.fail_snapshot(number, error),
        }
        if snapshot.missing.is_empty() {
            let answers = std::mem::take(answers);
            self.seal(number, &answers);
        }
    }

    fn seal(&mut self, number: u64, answers: &[(LinkId, Pinned)]) {
        let snapshot = self.snapshots.by_number.get_mut(&number).expect("it was answered");
        let epoch = answers.iter().map(|(_, pinned)| pinned.newest).max().unwrap_or_default();
        let time = answers.iter().map(|(_, pinned)| pinned.time).max().unwrap_or_default();
        for &(id, pinned) in answers {
            let seal = SealReq { pin: snapshot.pin, epoch, time, confirm: pinned.epoch <= epoch };
            let Some(link) = self.links.get_mut(id) else { continue };
            if seal.confirm {
                snapshot.missing.insert(id);
                self.fans_out = true;
                link.send_control(Kind::SealReq, &seal);
            } else {
                link.send_later(Kind::SealReq as u8, 0, |out| put_control(out, &seal));
            }
        }
        self.flushes.flush_by(self.now + FLUSH_WITHIN);
        snapshot.stage = Stage::Sealing(epoch);
        snapshot.moment =
            Some(Optimistic { epoch, time, view: snapshot.view.number, catalog: snapshot.catalog });
        self.try_open(number);
    }

    pub(super) fn on_seal_conf(&mut self, link: LinkId, pin: u64) {
        if let Some(snapshot) = self.answered_snapshot(link, pin) {
            snapshot.has_awaited_seals |= matches!(snapshot.stage, Stage::Sealing(_));
            self.try_open(pin >> ATTEMPT_BITS);
        }
    }

    fn try_open(&mut self, number: u64) {
        let snapshot = self.snapshots.by_number.get_mut(&number).expect("it was answered");
        let Stage::Sealing(epoch) = snapshot.stage else {
            if snapshot.missing.is_empty() {
                self.end_confirming(number, Ok(()));
            }
            return;
        };
        if snapshot.is_exact && !snapshot.missing.is_empty() {
            return;
        }
        snapshot.stage = Stage::Open;
        self.snapshots.opening.remove(&number);
        self.counters.snapshots += 1;
        for (token, _) in std::mem::take(&mut snapshot.waiting) {
            self.answer(token, Answer::Snapshot(epoch));
        }
        self.forget_if_unused(number);
    }

    fn fail_snapshot(&mut self, number: u64, error: Error) {
        self.end_confirming(number, Err(&error));
        self.unpin(number);
        self.snapshots.opening.remove(&number);
        let snapshot = self.snapshots.by_number.get_mut(&number).expect("it fails");
        snapshot.stage = Stage::Failed(error.clone());
        for (token, handle) in std::mem::take(&mut snapshot.waiting) {
            self.close_snapshot(handle);
            self.answer_error(token, error.clone());
        }
        self.forget_if_unused(number);
        // Their answers may come from a moment that the snapshot does not show.
        let is_affected = |client: &Client, slot: u32| {
            let call = client.calls.get(slot);
            call.within == Within::Snapshot(number)
                && call.owner != Owner::Nobody
                && matches!(call.stage, super::calls::Stage::Sent(_))
        };
        for slot in 0..self.calls.slots.len() as u32 {
            if is_affected(self, slot) {
                self.tell_failure(slot, error.clone(), None, TransactionState::Aborted);
            }
        }
    }

    /// Ends a handle's use of its snapshot, if it has one.
    pub(super) fn close_snapshot(&mut self, handle: u64) {
        let Some(number) = self.snapshots.by_handle.remove(&handle) else { return };
        let snapshot = self.snapshots.by_number.get_mut(&number).expect("a handle keeps it");
        snapshot.users -= 1;
        if snapshot.users == 0 && !snapshot.confirming.is_empty() {
            self.end_confirming(number, Err(&too_old("it was closed")));
        }
        self.forget_if_unused(number);
    }

    fn forget_if_unused(&mut self, number: u64) {
        if self
            .snapshots
            .by_number
            .get(&number)
            .is_some_and(|snapshot| snapshot.users == 0 && snapshot.waiting.is_empty())
        {
            self.unpin(number);
            self.snapshots.by_number.remove(&number);
        }
    }

    pub(super) fn tick_snapshots(&mut self) {
        for number in self.snapshots.opening.clone() {
            let snapshot = &self.snapshots.by_number[&number];
            if snapshot.deadline <= self.now {
                let silent = snapshot.missing.first().and_then(|link| self.links.get(*link));
                let text = match silent {
                    Some(link) => {
                        format!("cannot open a snapshot: node {} did not respond in time", link.peer().node)
                    }
                    None => "cannot open a snapshot: no data node is serving".into(),
                };
                self.fail_snapshot(number, Error::new(ErrorCode::Timeout, text));
            } else if matches!(snapshot.stage, Stage::Unsent(at) if at <= self.now)
                && self.snapshots.fresh != Some(number)
            {
                self.send_pins(number);
            }
        }
    }

    /// The view has changed, or a worker has `dropped` this client's link together with its pins.
    pub(super) fn reroute_snapshots(&mut self, dropped: Option<LinkId>) {
        let mut last: Option<(ViewNumber, BTreeSet<LinkId>, Arc<Routes>)> = None;
        // A confirmation may never come.
        for number in self.snapshots.opening.clone() {
            self.end_confirming(number, Err(&too_old("the cluster changed while it was being opened")));
        }
        for number in self.snapshots.by_number.keys().copied().collect::<Vec<_>>() {
            let Some(snapshot) = self.snapshots.by_number.get_mut(&number) else { continue };
            match (&snapshot.stage, dropped) {
                (Stage::Unsent(_) | Stage::Optimistic(_) | Stage::Failed(_), _) => {}
                (Stage::Pinning(_) | Stage::Sealing(_), _) => {
                    self.unpin(number);
                    self.send_pins(number);
                }
                (Stage::Open, Some(link)) if snapshot.links.contains(&link) => {
                    self.fail_snapshot(
                        number,
                        too_old("the connection to a data node was interrupted for too long"),
                    );
                }
                (Stage::Open, Some(_)) => {}
                // An unsealed backup may have taken over, and added commits to the snapshot's epoch.
                (Stage::Open, None)
                    if !snapshot.missing.is_empty()
                        && may_have_failed_over(&snapshot.view, &self.cluster.view) =>
                {
                    self.fail_snapshot(
                        number,
                        too_old("the cluster's membership changed while it was being opened"),
                    );
                }
                (Stage::Open, None)
                    if self.cluster.routes.used.is_subset(&snapshot.links)
                        && snapshot.view.switches() == self.cluster.view.switches() =>
                {
                    snapshot.detour = None
                }
                (Stage::Open, None) => {
                    last.take_if(|(view, links, _)| {
                        *view != snapshot.view.number || *links != snapshot.links
                    });
                    let route = |partition| {
                        let owners = snapshot
                            .map
                            .replicas(partition)
                            .iter()
                            .filter(|replica| replica.state == MemberState::Up);
                        let links = owners.filter_map(|replica| {
                            self.links.to(
                                replica.endpoint,
                                self.cluster.view.member(replica.endpoint.node)?.incarnation,
                            )
                        });
                        links
                            .filter(|link| snapshot.links.contains(link))
                            .min_by_key(|&link| link != self.cluster.routes.link(partition))
                    };
                    let (.., routes) = last.get_or_insert_with(|| {
                        (
                            snapshot.view.number,
                            snapshot.links.clone(),
                            Arc::new(Routes::new(self.cluster.map.partitions(), route)),
                        )
                    });
                    snapshot.detour = Some(routes.clone());
                }
            }
        }
    }

    /// The routes for the requests of a scope.
    pub(super) fn routes_within(&self, within: Within) -> &Routes {
        let Within::Snapshot(number) = within else { return &self.cluster.routes };
        self.snapshots.reading(number).ok().and_then(|(.., detour)| detour).unwrap_or(&self.cluster.routes)
    }
}
