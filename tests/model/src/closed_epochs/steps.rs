//! The steps of the nodes and of the metadata store. Each returns `None` if it cannot be taken.

use super::{
    ClosedEpochs, Epoch, Frame, GROUPS, Marks, Message, NODES, Node, Outcome, Record, Role, Rule, State, Step,
};

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Raises `mark`, unless it has reached `epoch`.
fn advance(mark: &mut Epoch, epoch: Epoch) -> Option<()> {
    (epoch > *mark).then(|| *mark = epoch)
}

impl Node {
    /// The latest epoch that it has left, and that precedes all these stamps.
    fn left_before(&self, stamps: impl Iterator<Item = Epoch>) -> Epoch {
        stamps.fold(self.epoch, Epoch::min) - 1
    }

    /// The writer and the epoch of its row.
    fn row(&self) -> Option<(u8, Epoch)> {
        (0..self.records.len()).rev().find_map(|index| match self.records[index] {
            Record::Committed(epoch) => Some((index as u8, epoch)),
            _ => None,
        })
    }

    /// The transaction that has locked its row.
    fn writer(&self) -> Option<usize> {
        self.records.iter().position(|record| record.open_stamp().is_some())
    }

    fn store(&mut self, index: usize, record: Record) {
        if matches!(self.records[index], Record::Committed(_)) {
            return;
        }
        self.records[index] = record;
        self.is_late[index] = matches!(record, Record::Committed(epoch) if epoch <= self.closed);
    }
}

impl ClosedEpochs {
    pub(super) fn take(&self, state: &mut State, step: Step) -> Option<()> {
        match step {
            Step::NextView => self.next_view(state),
            Step::Adopt(node) => {
                // A node's learning of its own removal can be delayed past everything else.
                let view = state.nodes[node].view + 1;
                require(view <= state.view && self.view(view).roles[node] != Role::Absent)?;
                self.adopt(state, node, view);
                Some(())
            }
            Step::Leave(node) => {
                let epoch = &mut state.nodes[node].epoch;
                advance(epoch, self.scenario.last_epoch.min(*epoch + 1))
            }
            Step::Prepare(node) => self.prepare(state, node),
            Step::Decide(node) => self.decide(state, node),
            Step::Read(node) => {
                require(self.scenario.has_read && state.read.is_none() && self.serves(state, node))?;
                state.read = Some(state.nodes[node].row()?);
                Some(())
            }
            Step::TakeOver(node) => self.take_over(state, node),
            Step::Copy(node) => self.copy(state, node),
            Step::Include(node) => {
                let joining = self.joining(state, node)?;
                let own = &mut state.nodes[node];
                require(own.is_streaming && !std::mem::replace(&mut own.has_included, true))?;
                self.send(state, node, joining, Message::Include);
                Some(())
            }
            Step::Close(node) => self.close(state, node),
            Step::Flush(node) => Self::flush(state, node),
            Step::Complete => self.complete(state),
            Step::Deliver(from, to) => self.deliver(state, from, to),
        }
    }

    /// Whether a node is a primary in its own view.
    pub(super) fn is_primary(&self, state: &State, node: usize) -> bool {
        self.view(state.nodes[node].view).primaries.contains(&node)
    }

    /// Whether it also has a lease. A former primary loses that when its successor starts to serve.
    pub(super) fn serves(&self, state: &State, node: usize) -> bool {
        let has_taken_over = |node: usize| self.is_primary(state, node) && !state.nodes[node].is_taking_over;
        let is_successor = |other: usize| {
            self.group(other) == self.group(node) && state.nodes[other].view > state.nodes[node].view
        };
        has_taken_over(node) && !(0..NODES).any(|other| is_successor(other) && has_taken_over(other))
    }

    /// The `syncing` buddy in a node's view.
    fn joining(&self, state: &State, node: usize) -> Option<usize> {
        let view = state.nodes[node].view;
        self.buddies(view, Role::Syncing, node).find(|&buddy| self.view(view).roles[buddy] == Role::Syncing)
    }

    /// Whether the link between the incarnations that `view` names is open at the receiver.
    fn is_open(&self, state: &State, view: u8, from: usize, to: usize) -> bool {
        let receiver = &state.nodes[to];
        view >= receiver.joined_in
            && (view..=receiver.view).all(|later| self.view(later).roles[from] != Role::Absent)
    }

    fn send(&self, state: &mut State, from: usize, to: usize, message: Message) {
        let Node { view, epoch, .. } = state.nodes[from];
        if self.is_open(state, view, from, to) {
            let frame = Frame { from: from as u8, to: to as u8, view, epoch, message };
            let place =
                state.frames.partition_point(|other| (other.from, other.to) <= (frame.from, frame.to));
            state.frames.insert(place, frame);
        }
    }

    /// Sends a record to all replicas, except a joining one whose copy has not begun.
    fn replicate(&self, state: &mut State, node: usize, index: usize, record: Record) {
        let own = state.nodes[node];
        let role = if own.is_streaming { Role::Syncing } else { Role::Ready };
        for replica in self.buddies(own.view, role, node) {
            self.send(state, node, replica, Message::Replicate(index as u8, record));
        }
    }

    fn deliver(&self, state: &mut State, from: usize, to: usize) -> Option<()> {
        let place = state.frames.iter().position(|frame| (frame.from, frame.to) == (from as u8, to as u8))?;
        let frame = state.frames.remove(place);
        for view in state.nodes[to].view + 1..=frame.view {
            self.adopt(state, to, view);
        }
        let node = &mut state.nodes[to];
        node.epoch = node.epoch.max(frame.epoch);
        let is_current = frame.view == node.view;
        match frame.message {
            Message::Replicate(index, record) => {
                if (frame.view..=node.view).all(|view| self.view(view).primaries.contains(&from)) {
                    node.store(index.into(), record);
                }
            }
            Message::Close(epoch) if is_current || !self.obeys(Rule::SameView) => {
                node.heard[from] = node.heard[from].max(epoch);
            }
            Message::Include if is_current => node.copied = Some((node.view, node.epoch)),
            Message::Close(_) | Message::Include => {}
        }
        Some(())
    }

    fn prepare(&self, state: &mut State, node: usize) -> Option<()> {
        let (own, group) = (state.nodes[node], self.group(node));
        let index = state.transactions.iter().position(|progress| progress.outcome.is_none())?;
        let groups = self.scenario.transactions.get(index)?.groups;
        require(groups.contains(&group) && state.transactions[index].stamps[group].is_none())?;
        require(self.serves(state, node) && own.writer().is_none())?;
        let progress = &mut state.transactions[index];
        progress.stamps[group] = Some(own.epoch);
        progress.read_from[group] = own.row().map(|(writer, _)| writer);
        let count = |role| self.buddies(own.view, role, node).count();
        let (kept, sent) = if groups.len() == 1 && count(Role::Syncing) == 1 && count(Role::Ready) == 1 {
            (Record::Ordered(own.epoch), Record::Committed(own.epoch))
        } else {
            (Record::Open(own.epoch), Record::Open(own.epoch))
        };
        state.nodes[node].store(index, kept);
        self.replicate(state, node, index, sent);
        Some(())
    }

    /// The outcome comes from the TC, or from the resolution of an in-doubt transaction.
    fn decide(&self, state: &mut State, node: usize) -> Option<()> {
        let own = &mut state.nodes[node];
        let index = own.writer().filter(|_| !own.is_taking_over)?;
        let was_ordered = matches!(own.records[index], Record::Ordered(_));
        let record = match state.transactions[index].outcome? {
            Outcome::Committed(epoch) => {
                own.epoch = own.epoch.max(epoch);
                Record::Committed(epoch)
            }
            Outcome::Aborted => Record::Absent,
        };
        own.store(index, record);
        if !was_ordered {
            self.replicate(state, node, index, record);
        }
        Some(())
    }

    fn take_over(&self, state: &mut State, node: usize) -> Option<()> {
        let view = state.nodes[node].view;
        let replicas = self.buddies(view, Role::Ready, node);
        require(state.nodes[node].is_taking_over)?;
        require(replicas.clone().all(|replica| state.nodes[replica].view >= view))?;
        state.nodes[node].is_taking_over = false;
        for index in 0..self.scenario.transactions.len() {
            for replica in replicas.clone() {
                if let record @ Record::Committed(epoch) = state.nodes[replica].records[index] {
                    let own = &mut state.nodes[node];
                    own.epoch = own.epoch.max(epoch);
                    own.store(index, record);
                }
            }
            let record = state.nodes[node].records[index];
            for replica in replicas.clone() {
                if state.nodes[replica].records[index] != record {
                    self.send(state, node, replica, Message::Replicate(index as u8, record));
                }
            }
        }
        Some(())
    }

    /// Sends only what is newer than the loaded epoch. No fingerprint repairs a wrong row here.
    fn copy(&self, state: &mut State, node: usize) -> Option<()> {
        let (own, joining) = (state.nodes[node], self.joining(state, node)?);
        require(!own.is_streaming && !own.is_taking_over)?;
        state.nodes[node].is_streaming = true;
        for (index, record) in own.records.into_iter().enumerate() {
            match record {
                Record::Absent => {}
                Record::Committed(epoch) if epoch <= state.nodes[joining].loaded => {}
                _ => self.send(state, node, joining, Message::Replicate(index as u8, record)),
            }
        }
        Some(())
    }

    fn may_close(&self, state: &State, node: usize) -> bool {
        let own = &state.nodes[node];
        let roles = self.view(own.view).roles;
        roles[node] == Role::Up
            && !(own.is_taking_over && self.obeys(Rule::PauseInTakeover))
            && !(own.has_included && self.obeys(Rule::PauseAfterInclude))
            && !(roles.contains(&Role::Ready) && self.obeys(Rule::PauseWhileReady))
    }

    /// The records of the write sets that a node answers for. A new primary has them once it has taken over.
    fn own_records(&self, state: &State, node: usize) -> impl Iterator<Item = Record> + use<> {
        let is_own = self.is_primary(state, node) && !state.nodes[node].is_taking_over;
        state.nodes[node].records.into_iter().filter(move |_| is_own)
    }

    fn announce(&self, state: &mut State, node: usize) -> Option<()> {
        let mut peers = self.buddies(state.nodes[node].view, Role::Up, node).peekable();
        require(self.may_close(state, node) && peers.peek().is_some())?;
        let undecided = self.own_records(state, node).filter_map(|record| match record {
            Record::Open(stamp) if self.obeys(Rule::AwaitDecisions) => Some(stamp),
            _ => None,
        });
        let epoch = state.nodes[node].left_before(undecided);
        advance(&mut state.nodes[node].announced, epoch)?;
        peers.for_each(|peer| self.send(state, node, peer, Message::Close(epoch)));
        Some(())
    }

    fn close(&self, state: &mut State, node: usize) -> Option<()> {
        require(self.may_close(state, node))?;
        let own = &state.nodes[node];
        let unlogged = self.own_records(state, node).filter_map(Record::open_stamp);
        let left = own.left_before(unlogged.filter(|_| self.obeys(Rule::AwaitOwnCommits)));
        let peers = self.buddies(own.view, Role::Up, node).filter(|_| self.obeys(Rule::AwaitCloseOrd));
        let epoch = peers.map(|peer| own.heard[peer]).fold(left, Epoch::min);
        advance(&mut state.nodes[node].closed, epoch)?;
        if self.scenario.flushes_late { Some(()) } else { Self::flush(state, node) }
    }

    fn flush(state: &mut State, node: usize) -> Option<()> {
        let own = &mut state.nodes[node];
        let is_whole = own.joined_in == 0 || own.copied.is_some();
        let complete = if is_whole && own.view == state.view { state.complete } else { own.flushed.complete };
        let marks = Marks { closed: own.closed, complete };
        require(marks != own.flushed)?;
        if marks.closed > own.flushed.closed {
            own.reported_in = own.view;
        }
        own.flushed = marks;
        Some(())
    }

    /// The condition is stable, so the reports that establish it are left out.
    fn complete(&self, state: &mut State) -> Option<()> {
        let epoch = state.complete + 1;
        let is_done = |node: usize| {
            let own = &state.nodes[node];
            let is_open = |record: &Record| record.open_stamp().is_some_and(|stamp| stamp <= epoch);
            let is_awaited = |frame: &Frame| {
                usize::from(frame.to) == node
                    && matches!(frame.message, Message::Replicate(..))
                    && frame.epoch <= epoch
            };
            own.view == state.view
                && own.epoch > epoch
                && !own.is_taking_over
                && !own.records.iter().any(is_open)
                && !state.frames.iter().any(is_awaited)
        };
        let primary = |node: usize| &state.nodes[self.view(state.view).primaries[self.group(node)]];
        let is_counted = |node: &usize| {
            let is_included = primary(*node).has_included || state.nodes[*node].copied.is_some();
            state.nodes[*node].epoch > 0
                && (self.view(state.view).roles[*node] > Role::Syncing || is_included)
        };
        require(self.scenario.completes)?;
        require(self.members(state.view, Role::Syncing).filter(is_counted).all(is_done))?;
        state.complete = epoch;
        Some(())
    }

    fn durable(&self, state: &State) -> Epoch {
        let disks = self.members(state.view, Role::Ready).map(|node| state.nodes[node].flushed.complete);
        disks.min().expect("a view has members")
    }

    fn next_view(&self, state: &mut State) -> Option<()> {
        let (old, new) = (self.view(state.view), self.scenario.views.get(usize::from(state.view) + 1)?);
        for node in 0..NODES {
            let own = state.nodes[node];
            match (old.roles[node], new.roles[node]) {
                (Role::Absent, Role::Syncing) => self.rejoin(state, node),
                (Role::Syncing, Role::Ready) => {
                    let (view, _) = own.copied?;
                    require(view == state.view || !self.obeys(Rule::IncludeInLatestView))?;
                    require(own.flushed.complete > 0)?;
                }
                (Role::Ready, Role::Up) => {
                    // Its buddies count it, and it has acknowledged their earlier frames.
                    let mut group = self.buddies(state.view, Role::Up, node).chain([node]);
                    require(group.all(|member| state.nodes[member].view == state.view))?;
                    require(
                        state
                            .frames
                            .iter()
                            .all(|frame| usize::from(frame.to) != node || frame.view == state.view),
                    )?;
                    require(own.flushed.complete >= state.durable)?;
                    require(self.durable(state) >= own.copied?.1 || !self.obeys(Rule::AwaitCopiedEpoch))?;
                }
                _ => {}
            }
        }
        state.view += 1;
        Some(())
    }

    /// Starts a node's next incarnation, which joins in the next view.
    fn rejoin(&self, state: &mut State, node: usize) {
        let (old, view) = (state.nodes[node], state.view + 1);
        let closed = if self.obeys(Rule::RejoinFromComplete) { 0 } else { old.flushed.closed };
        let loaded = old.flushed.complete.max(closed);
        let records = old.records.map(|record| match record {
            Record::Committed(epoch) if epoch <= loaded => record,
            _ => Record::Absent,
        });
        state.nodes[node] = Node { view, joined_in: view, epoch: 1, records, loaded, ..Node::default() };
        state.frames.retain(|frame| ![frame.from, frame.to].contains(&(node as u8)));
    }

    fn adopt(&self, state: &mut State, node: usize, view: u8) {
        let (was_primary, new) = (self.is_primary(state, node), self.view(view));
        let is_primary = new.primaries.contains(&node);
        let own = &mut state.nodes[node];
        (own.view, own.announced, own.has_included) = (view, 0, false);
        own.is_taking_over = is_primary && (own.is_taking_over || !was_primary);
        own.is_streaming &=
            self.buddies(view, Role::Syncing, node).any(|buddy| new.roles[buddy] == Role::Syncing);
        if self.obeys(Rule::SameView) {
            own.heard = [0; NODES];
        }
        // Without its backup, or at a former primary, a `CommitOrd` is an ordinary open write set.
        if !is_primary || self.buddies(view, Role::Ready, node).next().is_none() {
            own.records = own.records.map(|record| record.open_stamp().map_or(record, Record::Open));
        }
        state.frames.retain(|frame| {
            usize::from(frame.to) != node || new.roles[usize::from(frame.from)] != Role::Absent
        });
    }

    /// Sends every `CloseOrd` and draws every conclusion at once. Doing either later would allow nothing more.
    pub(super) fn conclude(&self, state: &mut State) {
        for node in 0..NODES {
            if state.nodes[node].epoch > 0 {
                self.announce(state, node);
            }
        }
        self.find_outcome(state);
        state.durable = state.durable.max(self.durable(state));
        state.safe = (0..=state.view)
            .map(|view| self.closed_under(state, view))
            .fold(state.safe.max(state.durable), Epoch::max);
    }

    /// The epoch that a president with this view can find safe. It has no reports from later views, which it would have adopted.
    fn closed_under(&self, state: &State, view: u8) -> Epoch {
        let of_group = |group: usize| {
            let reports =
                self.members(view, Role::Up).filter(|&node| self.group(node) == group).map(|node| {
                    let node = &state.nodes[node];
                    if (node.joined_in..=state.view).contains(&view) && node.reported_in <= view {
                        node.flushed.closed
                    } else {
                        0
                    }
                });
            if self.obeys(Rule::AwaitAllDisks) { reports.min() } else { reports.max() }
        };
        (0..GROUPS).filter_map(of_group).min().expect("a view has members")
    }

    /// A transaction commits when all its write sets are confirmed, and aborts when a new primary lacks one.
    fn find_outcome(&self, state: &mut State) {
        let Some(index) = state.transactions.iter().position(|progress| progress.outcome.is_none()) else {
            return;
        };
        let Some(transaction) = self.scenario.transactions.get(index) else { return };
        let mut progress = state.transactions[index];
        let has = |node: usize| state.nodes[node].records[index] != Record::Absent;
        for node in (0..NODES).filter(|&node| self.serves(state, node)) {
            let group = self.group(node);
            if has(node) {
                progress.is_confirmed[group] |=
                    self.buddies(state.nodes[node].view, Role::Ready, node).all(has);
            } else if progress.stamps[group].is_some() {
                progress.outcome = Some(Outcome::Aborted);
            }
        }
        if transaction.groups.iter().all(|&group| progress.is_confirmed[group]) {
            progress.outcome = progress.stamps.into_iter().max().flatten().map(Outcome::Committed);
        }
        if progress.outcome.is_some() {
            (progress.stamps, progress.is_confirmed) = Default::default();
        }
        state.transactions[index] = progress;
    }
}
