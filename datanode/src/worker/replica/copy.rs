//! Copying partitions to a joining node or to the destination of a move: it pulls them, a few at a time, each from its primary.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    ids::{Endpoint, Epoch, PartitionId, TableId, Version, ViewNumber},
    limits::MESSAGE_BYTES_MAX,
    link::links::LinkId,
    message::{CopyBeginOrd, CopyRow, Image, Kind, Life, control_with_tail, put_control},
    time::{Duration, Time},
    view::MemberState,
    wire::{Malformed, Reader, Writer, put_block_with},
};
use twofold_storage::store::{CopyCursor, Stray, fingerprint};

use super::{
    outcomes::OUTCOMES_IN_MESSAGE,
    partition::{Parked, Part},
    redo::Redo,
    write_sets::WriteSets,
};
use crate::worker::{
    Worker,
    cold::{Cold, Waiter},
    context::{Context, Said},
};

/// Bytes of the replies in one `CopyBeginOrd`.
const REPLY_BYTES_IN_MESSAGE: usize = 4 << 20;
/// Partitions that are pulled at once.
const PULLED_AT_ONCE: usize = 4;
/// Bytes of rows in one message.
const CHUNK_BYTES: usize = 64 << 10;
/// Unacknowledged bytes on the link past which copying pauses.
const WINDOW_BYTES: usize = 1 << 20;
/// The same for a move at a busy worker. Its link also carries transactions, which wait behind the rows.
const MOVE_WINDOW_BYTES: usize = 256 << 10;

/// The pause before a copy tries again to read a row that is lost.
const LOST_ROW_PAUSE: Duration = Duration::from_secs(1);

/// A partition on its way to a joining node.
#[derive(Debug)]
struct CopyOut {
    link: LinkId,
    partition: PartitionId,
    /// Older rows the other has.
    since: Epoch,
    /// What is before is copied.
    cursor: CopyCursor,
    /// It waits for cold rows until this time, or until they are fetched.
    paused_until: Time,
}

/// What a joining node has asked for and not got whole.
#[derive(Debug, Default)]
struct CopyIn {
    pulling: BTreeMap<PartitionId, Pull>,
    /// Partitions that hold rows which did not come from their primary's stream: some may be gone there.
    mixed: BTreeSet<PartitionId>,
    /// Partitions that lack rows which they were taken to have: all their rows are asked for.
    holed: BTreeSet<PartitionId>,
    /// Primaries that have sent all their copies and wait for this worker, and under which view they said so.
    included: BTreeMap<Endpoint, ViewNumber>,
}

/// How far the copy of a partition is.
#[derive(Debug)]
struct Pull {
    /// Whether it may hold rows that its primary has not.
    mixed: bool,
    /// What its primary has before this is known, and is all that is here.
    from: CopyCursor,
    /// Fingerprints of rows that its primary has, behind that.
    told: BTreeSet<u64>,
}

/// The partitions that this worker is sending, and those that it is receiving.
#[derive(Debug, Default)]
pub(in crate::worker) struct Copies {
    /// The view under which it has last sent an `IncludeOrd`.
    included_under: ViewNumber,
    /// Only of partitions that it serves, to their other replicas.
    outgoing: Vec<CopyOut>,
    incoming: CopyIn,
}

impl Copies {
    pub fn is_idle(&self) -> bool {
        self.outgoing.is_empty() && self.pulled() == 0
    }

    /// The number of partitions that are being received.
    pub fn pulled(&self) -> usize {
        self.incoming.pulling.len()
    }

    pub fn stop_pulling(&mut self, partition: PartitionId) {
        self.incoming.pulling.remove(&partition);
    }

    /// The links over which partitions are being sent.
    pub fn links(&self) -> BTreeSet<LinkId> {
        self.outgoing.iter().map(|copy| copy.link).collect()
    }

    /// Stops sending all other partitions.
    pub fn retain(&mut self, goes_on: impl Fn(LinkId, PartitionId) -> bool) {
        self.outgoing.retain(|copy| goes_on(copy.link, copy.partition));
    }

    /// Tells a joining node that it has been sent all copies that it needs from this worker, if so, and waits for it from
    /// here on.
    fn include(&mut self, cx: &mut Context, link: LinkId) {
        if self.outgoing.iter().any(|copy| copy.link == link) {
            return;
        }
        let own = Some(cx.own);
        let led = || cx.partitions.iter().filter(|partition| partition.primary == own);
        let mut parts = led().flat_map(|partition| &partition.replicas).filter(|(other, _)| *other == link);
        if !parts.all(|(_, part)| *part > Part::None) {
            return;
        }
        for partition in cx.partitions.iter_mut().filter(|partition| partition.primary == own) {
            for (_, part) in partition.replicas.iter_mut().filter(|(other, _)| *other == link) {
                *part = (*part).max(Part::Included);
            }
        }
        if let Some(link) = cx.links.get_mut(link) {
            link.send(Kind::IncludeOrd as u8, 0, |_| ());
            self.included_under = cx.membership.view().number;
        }
    }

    /// Whether it has sent an `IncludeOrd` under the adopted view.
    pub fn has_included(&self, cx: &Context) -> bool {
        self.included_under == cx.membership.view().number
    }

    /// Under a new view: the joining nodes want to hear it again.
    pub(super) fn include_joining(&mut self, cx: &mut Context) {
        for link in cx.joining().collect::<Vec<_>>() {
            self.include(cx, link);
        }
    }

    /// The size of a copy's next chunk, or `None` if its cold rows must be fetched first. The chunk is built only in the step
    /// that sends it, so a deletion cannot overtake it.
    fn prepare_chunk(&mut self, cx: &mut Context, cold: &mut Cold, place: usize) -> Option<usize> {
        let CopyOut { link, partition, since, cursor, paused_until } = self.outgoing[place];
        if cx.store.cold_usage().stubs == 0 {
            return Some(CHUNK_BYTES);
        }
        // The rest of the tag was fetched with its first rows.
        if cursor.skip > 0 {
            return Some(1);
        }
        if cx.now < paused_until {
            return None;
        }
        let bytes = cx.spill_limits.step_bytes;
        cx.store.require_rows(
            partition,
            (cursor.table, cursor.tag),
            bytes,
            |_| true,
            |version| version.epoch > since,
        );
        self.outgoing[place].paused_until = match cold.await_rows(cx, false, || Waiter::Copy(link)) {
            Ok(None) => return Some(bytes),
            Ok(Some(_)) => Time(u64::MAX),
            Err(_) => cx.now + LOST_ROW_PAUSE,
        };
        None
    }

    /// Syncing: what this node has of the partition may lack the end of the old primary's stream. It is compared with
    /// what the new one has.
    pub(super) fn renew_copy(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        partition: PartitionId,
    ) {
        let state = cx.partitions.get_mut(partition);
        state.handover.copied_from = None;
        for slot in std::mem::take(&mut state.open) {
            write_sets.slab.remove(slot);
        }
        self.incoming.pulling.remove(&partition);
        if !cx.store.is_empty(partition) {
            self.incoming.mixed.insert(partition);
        }
    }

    /// Asks a partition's primary for the rows that are newer than `since`. `mixed` says whether other rows may be here.
    pub fn request_copy(&mut self, cx: &mut Context, partition: PartitionId, since: Epoch, mixed: bool) {
        let link =
            cx.membership.map().primary(partition).and_then(|primary| cx.peers.data_links().get(&primary));
        let Some(link) = link.and_then(|&link| cx.links.get_mut(link)) else { return };
        link.send(Kind::CopyReq as u8, 0, |out| {
            out.put_u16(partition.0);
            out.put_u64(since.0);
        });
        self.incoming
            .pulling
            .insert(partition, Pull { mixed, from: CopyCursor::default(), told: BTreeSet::new() });
    }
}

impl Worker {
    /// A joining node wants a partition (`CopyReq`).
    pub(in crate::worker) fn on_copy_req(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "CopyReq");
        let partition = partition_of(&mut reader, self.cx.partitions.len())?;
        let since = Epoch(reader.u64()?);
        let own = self.cx.own;
        let state = self.cx.partitions.get_mut(partition);
        if state.serving {
            self.begin_copy(link, partition, since);
        } else if state.primary == Some(own) {
            state.handover.parked.push(Parked::Copy(link, since));
        }
        // Else a view that it has yet to learn of names another primary, which it will ask.
        Ok(())
    }

    pub(super) fn begin_copy(&mut self, link: LinkId, partition: PartitionId, since: Epoch) {
        let outcomes = self.cx.outcomes.kept(partition);
        let state = &self.cx.partitions[partition];
        // The request may belong to a move that was cancelled.
        let Some(out) = self.cx.links.get_mut(link).filter(|_| state.has_replica(link)) else { return };
        let (number, forgotten) = (state.number, self.cx.outcomes.forgotten());
        let mut marks = self.cx.outcomes.marks();
        let mut left = &outcomes[..];
        loop {
            let mut bytes = 0;
            let fitting = left.iter().take(OUTCOMES_IN_MESSAGE).take_while(|(_, reply)| {
                bytes += reply.len();
                bytes <= REPLY_BYTES_IN_MESSAGE
            });
            let (sent, later) = left.split_at(fitting.count());
            let outcomes = sent.iter().map(|(outcome, _)| *outcome).collect();
            let marks = std::mem::take(&mut marks);
            let begin = CopyBeginOrd { partition, number, outcomes, marks, forgotten };
            out.send(Kind::CopyBeginOrd as u8, 0, |out| {
                put_control(out, &begin);
                sent.iter().for_each(|(_, reply)| out.put_block(reply));
            });
            left = later;
            if left.is_empty() {
                break;
            }
        }
        for &slot in &state.open {
            let write_set = self.write_sets.get(slot).expect("open");
            out.send(Kind::WriteSetReq as u8, 0, |out| write_set.encode(out));
        }
        self.copies.outgoing.push(CopyOut {
            link,
            partition,
            since,
            cursor: CopyCursor::default(),
            paused_until: Time(0),
        });
        for (other, part) in &mut self.cx.partitions.get_mut(partition).replicas {
            if *other == link {
                *part = (*part).max(Part::Gets);
            }
        }
        self.continue_copies(link, 0);
    }

    /// Sends more of what is copied over the link, as long as its peer keeps up; so many messages in any case.
    pub(in crate::worker) fn continue_copies(&mut self, link: LinkId, least: usize) {
        let mut sent = 0;
        while let Some(place) = self.copies.outgoing.iter().position(|copy| copy.link == link) {
            let is_move = self.moves.is_copying(self.copies.outgoing[place].partition);
            let disks_lag = is_move && self.redo.disks_lag(&self.cx);
            let Some(out) = self.cx.links.get_mut(link) else { return };
            let copy = &mut self.copies.outgoing[place];
            let is_full = disks_lag
                || out.kept_bytes()
                    > if is_move && self.moves.is_busy(self.cx.now) {
                        MOVE_WINDOW_BYTES
                    } else {
                        WINDOW_BYTES
                    };
            let is_throttled = is_move && self.moves.is_throttled();
            // Within a tag it goes on at once: the tag's rows may have changed when it comes back.
            if (is_throttled || sent >= least && is_full) && copy.cursor.skip == 0 {
                // A move has asked with each message, and would otherwise poll while it is throttled.
                if !is_move {
                    out.want_acknowledgement();
                }
                return;
            }
            sent += 1;
            let partition = copy.partition;
            // Its rows lack commits that the joining node will not get otherwise. The next tick tries again.
            let is_behind = self.write_sets.unapplied().has(partition);
            #[cfg(feature = "mutations")]
            let is_behind = is_behind && self.cx.mutation != Some(crate::mutation::Mutation::CopyUnapplied);
            if is_behind {
                return;
            }
            let Some(chunk_bytes) = self.copies.prepare_chunk(&mut self.cx, &mut self.cold, place) else {
                return;
            };
            let (Some(out), copy) = (self.cx.links.get_mut(link), &mut self.copies.outgoing[place]) else {
                return;
            };
            let (store, mut kept) = (&self.cx.store, Vec::new());
            let limits = (chunk_bytes, MESSAGE_BYTES_MAX / 2);
            let (mut next, mut copied, mut bytes) = (None, 0, 0);
            out.send(Kind::CopyRowsOrd as u8, 0, |out| {
                out.put_u16(partition.0);
                let start = out.len();
                (next, copied) = put_block_with(out, |out| {
                    store.copy_out(partition, copy.cursor, copy.since, limits, out, &mut kept)
                });
                bytes = out.len() - start;
                let to = next.unwrap_or(CopyCursor::END);
                out.put_u32(to.table.0);
                out.put_u64(to.tag);
                kept.iter().for_each(|fingerprint| out.put_u64(*fingerprint));
            });
            out.want_acknowledgement();
            if is_move {
                self.cx.counters.rows_moved += copied;
                self.moves.note_sent(bytes);
            } else {
                self.cx.counters.rows_copied += copied;
            }
            self.cx.counters.rows_kept += kept.len() as u64;
            match next {
                Some(cursor) => copy.cursor = cursor,
                None => {
                    out.send(Kind::CopyEndOrd as u8, 0, |out| out.put_u16(partition.0));
                    self.copies.outgoing.remove(place);
                    if !is_move {
                        self.copies.include(&mut self.cx, link);
                    }
                }
            }
        }
    }

    /// The cold rows of a link's next chunk have been fetched.
    pub(in crate::worker) fn resume_copies(&mut self, link: LinkId) {
        self.copies
            .outgoing
            .iter_mut()
            .filter(|copy| copy.link == link)
            .for_each(|copy| copy.paused_until = Time(0));
        self.continue_copies(link, 1);
    }

    /// Asks for more partitions, or reports that all are there.
    pub(in crate::worker) fn continue_copy_in(&mut self) {
        if self.cx.membership.state() != Some(MemberState::Syncing) || !self.redo.is_loaded() {
            return self.pull_arriving();
        }
        let (mut left, mut primaries) = (false, BTreeSet::new());
        for number in 0..self.cx.membership.map().partitions() {
            let partition = PartitionId(number);
            if !self.cx.is_replica(partition) {
                continue;
            }
            let state = &self.cx.partitions[partition];
            let Some(primary) = state.primary else { continue };
            primaries.insert(primary);
            if state.handover.copied_from.is_some() {
                continue;
            }
            left = true;
            if self.copies.incoming.pulling.len() >= PULLED_AT_ONCE
                || !self.redo.disk_keeps_up(&self.cx, &self.cold)
            {
                return;
            }
            if !self.copies.incoming.pulling.contains_key(&partition) {
                let restored = self.redo.restored();
                let since = if self.copies.incoming.holed.contains(&partition) { Epoch(0) } else { restored };
                self.copies.request_copy(
                    &mut self.cx,
                    partition,
                    since,
                    restored > Epoch(0) || self.copies.incoming.mixed.contains(&partition),
                );
            }
        }
        let view = Some(&self.cx.membership.view().number);
        if !left && primaries.iter().all(|primary| self.copies.incoming.included.get(primary) == view) {
            self.redo.all_copied(&mut self.cx);
        }
    }

    /// A primary has sent all its copies, and waits for this worker from here on (`IncludeOrd`).
    pub(in crate::worker) fn on_include(&mut self, said: Said) {
        self.copies.incoming.included.insert(said.sender, said.under);
        self.continue_copy_in();
    }

    /// Rows of a partition (`CopyRowsOrd`).
    pub(in crate::worker) fn on_copy_rows(&mut self, said: Said, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "CopyRowsOrd");
        let partition = partition_of(&mut reader, self.cx.partitions.len())?;
        if !self.cx.is_word_of_primary(partition, said) {
            return Ok(());
        }
        self.apply_all(partition);
        let rows = reader.block()?;
        let to = CopyCursor { table: TableId(reader.u32()?), tag: reader.u64()?, skip: 0 };
        let Some(mut pull) = self.copies.incoming.pulling.remove(&partition) else { return Ok(()) };
        while !reader.is_empty() {
            pull.told.insert(reader.u64()?);
        }
        let mut copied = Reader::new(rows, "CopyRowsOrd");
        while !copied.is_empty() {
            let row = CopyRow::parse(&mut copied)?;
            let version = Version { epoch: row.epoch, number: u64::from(row.number) };
            if self.cx.keeps(row.table, row.schema_version) {
                self.cx.store.apply(partition, version, &row.image());
                if pull.mixed {
                    pull.told.insert(fingerprint(row.table, row.key, version));
                }
            }
        }
        self.redo.log_rows(&mut self.cx, &self.moves, partition, rows);
        if pull.mixed {
            remove_strays(&mut self.cx, &mut self.redo, partition, &mut pull, to);
        }
        self.copies.incoming.pulling.insert(partition, pull);
        Ok(())
    }

    /// The partition is whole (`CopyEndOrd`).
    pub(in crate::worker) fn on_copy_end(&mut self, said: Said, body: &[u8]) -> Result<(), Malformed> {
        let partition = partition_of(&mut Reader::new(body, "CopyEndOrd"), self.cx.partitions.len())?;
        if !self.cx.is_word_of_primary(partition, said) {
            return Ok(());
        }
        let Some(pull) = self.copies.incoming.pulling.remove(&partition) else { return Ok(()) };
        if !pull.told.is_empty() {
            self.cx.counters.holes += 1;
            self.copies.incoming.holed.insert(partition);
            self.continue_copy_in();
            return Ok(());
        }
        self.copies.incoming.mixed.remove(&partition);
        self.copies.incoming.holed.remove(&partition);
        let incarnation = self
            .cx
            .membership
            .view()
            .member(said.sender.node)
            .map(|member| member.incarnation)
            .unwrap_or_default();
        self.cx.partitions.get_mut(partition).handover.copied_from =
            Some(Life { node: said.sender.node, incarnation });
        self.continue_copy_in();
        self.report_step();
        Ok(())
    }
}

fn partition_of(reader: &mut Reader<'_>, partitions: usize) -> Result<PartitionId, Malformed> {
    let partition = PartitionId(reader.u16()?);
    if usize::from(partition.0) < partitions { Ok(partition) } else { Err(Malformed("partition")) }
}

/// The primary begins to send a partition (`CopyBeginOrd`).
pub(in crate::worker) fn on_copy_begin(cx: &mut Context, said: Said, body: &[u8]) -> Result<(), Malformed> {
    let (begin, replies) = control_with_tail::<CopyBeginOrd>(body)?;
    let mut replies = Reader::new(replies, "CopyBeginOrd");
    if cx.is_word_of_primary(begin.partition, said) {
        cx.partitions.raise_number(begin.partition, begin.number);
        cx.outcomes.forget_to(begin.forgotten);
        for (session, mark) in begin.marks {
            cx.outcomes.learn_mark(session, mark, cx.now);
        }
        for outcome in &begin.outcomes {
            cx.outcomes.keep(begin.partition, outcome, replies.block()?);
        }
    }
    Ok(())
}

/// All rows before this are told. What else is here is gone at the primary; it was deleted while this node was away.
fn remove_strays(cx: &mut Context, redo: &mut Redo, partition: PartitionId, pull: &mut Pull, to: CopyCursor) {
    let from = std::mem::replace(&mut pull.from, to);
    let strays = cx.store.strays(partition, from, to, &mut pull.told);
    #[cfg(feature = "mutations")]
    let strays = match cx.mutated(crate::mutation::Mutation::KeepStrays) {
        true => Vec::new(),
        false => strays,
    };
    cx.counters.strays += strays.len() as u64;
    for stray in strays {
        // Newer than the row, and not newer than what deleted it.
        let version = Version { epoch: stray.version.epoch, number: stray.version.number + 1 };
        let Stray { table, tag, key, .. } = &stray;
        let image = Image { table: *table, schema_version: 0, tag: *tag, key, row: None };
        cx.store.apply(partition, version, &image);
        redo.log_image(cx, partition, version, &image);
    }
}
