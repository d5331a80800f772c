//! The outcomes of transactions, kept until nobody can ask for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, Incarnation, PartitionId, TransactionId},
    message::{KeptOutcome, Outcome, WriteSetHeader},
    operation::reply::REPLY_BYTES_MAX,
    time::{Duration, Time},
};

use crate::worker::{ahead::prefetch_end, context::Context};

/// How long the outcomes of a session without a connection are kept.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// Commits of transactions that wrote nothing that are kept for a client that confirms none.
const READ_MAX: usize = 1 << 16;

/// Outcomes past which writes get a temporary error: epochs do not become complete, or sessions confirm nothing.
const OUTCOMES_MAX: usize = 1 << 22;

/// Outcomes in one message.
pub(in crate::worker) const OUTCOMES_IN_MESSAGE: usize = 1 << 16;

/// Bytes of replies past which outcomes are kept without theirs.
const REPLIES_BYTES_MAX: usize = 64 << 20;
/// A reply of up to this many bytes, such as a counter's new value, is always kept. [`OUTCOMES_MAX`] bounds these.
const SHORT_REPLY_BYTES: usize = 40;
/// Capacity that the reply buffer of a complete epoch retains for reuse.
const SPARE_REPLIES_BYTES: usize = 1 << 20;

/// An outcome in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Record {
    partition: PartitionId,
    number: u64,
    transaction: TransactionId,
    commit_number: u64,
    outcome: Outcome,
    /// The position of its reply in [`EpochRecords::replies`].
    reply_start: u32,
    reply_length: u16,
}

/// The outcomes of one epoch. Their replies share a buffer, so recording one does not allocate.
#[derive(Debug, Default)]
struct EpochRecords {
    records: Vec<Record>,
    replies: Vec<u8>,
}

impl EpochRecords {
    fn reply(&self, record: &Record) -> &[u8] {
        &self.replies[record.reply_start as usize..][..record.reply_length.into()]
    }
}

/// An outcome of a complete epoch that its session has not confirmed.
#[derive(Debug)]
struct Unconfirmed {
    prepared: Epoch,
    record: Record,
    reply: SmallVec<[u8; 16]>,
}

#[derive(Debug, Default)]
struct Session {
    /// The commit number up to which it has all answers, once it has said so, here or where a partition was copied from:
    /// what is above is kept.
    mark: Option<u64>,
    /// Since when it has no connection here.
    gone: Option<Time>,
    /// By commit number: its transactions that wrote nothing, of which this worker is the TC, and their epochs.
    read: BTreeMap<u64, (TransactionId, Epoch)>,
    /// Up to this commit number some of them were forgotten, as there were too many.
    read_forgotten: u64,
}

/// The outcomes that somebody may yet ask for.
///
/// Each is kept until its epoch is complete (no participant is in doubt any more) and its session has confirmed the
/// answer. Nearly all have by the time that the epoch is complete, so the first list is a mere append by epoch.
#[derive(Debug, Default)]
pub(in crate::worker) struct Outcomes {
    by_epoch: BTreeMap<Epoch, EpochRecords>,
    /// In `by_epoch`.
    recent: usize,
    /// Bytes of the replies in `by_epoch` and `unconfirmed`.
    reply_bytes: usize,
    spare: Vec<EpochRecords>,
    /// Of complete epochs, but not confirmed by the session.
    unconfirmed: BTreeMap<(TransactionId, PartitionId), Unconfirmed>,
    /// Its keys by partition, so that copying a partition need not scan it.
    unconfirmed_keys: BTreeSet<(PartitionId, TransactionId)>,
    sessions: BTreeMap<Incarnation, Session>,
    /// Sessions that ended, in order, until what they left is forgotten.
    gone: VecDeque<(Time, Incarnation)>,
    /// The newest epoch of which an unconfirmed outcome was forgotten.
    forgotten: Epoch,
}

impl Outcomes {
    pub fn record(&mut self, header: &WriteSetHeader, outcome: Outcome, reply: &[u8]) {
        let &WriteSetHeader { partition, prepared, number, transaction, commit_number, .. } = header;
        self.keep(partition, &KeptOutcome { prepared, number, transaction, commit_number, outcome }, reply);
    }

    /// The outcomes and replies of a partition, for a joining node.
    pub fn kept(&self, partition: PartitionId) -> Vec<(KeptOutcome, &[u8])> {
        let recent = self.by_epoch.iter().flat_map(|(prepared, epoch)| {
            let records = epoch.records.iter().filter(|record| record.partition == partition);
            records.map(|record| (*prepared, *record, epoch.reply(record)))
        });
        let keys =
            self.unconfirmed_keys.range((partition, TransactionId { session: Incarnation(0), number: 0 })..);
        let older = keys
            .take_while(|(of, _)| *of == partition)
            .map(|&(_, transaction)| &self.unconfirmed[&(transaction, partition)]);
        recent
            .chain(older.map(|kept| (kept.prepared, kept.record, &kept.reply[..])))
            .map(|(prepared, Record { number, transaction, commit_number, outcome, .. }, reply)| {
                (KeptOutcome { prepared, number, transaction, commit_number, outcome }, reply)
            })
            .collect()
    }

    /// Keeps an outcome, and the reply of a commit if there is memory for it.
    #[inline]
    pub fn keep(&mut self, partition: PartitionId, kept: &KeptOutcome, reply: &[u8]) {
        let &KeptOutcome { prepared, number, transaction, commit_number, outcome } = kept;
        let fits = reply.len() <= SHORT_REPLY_BYTES
            || (reply.len() <= REPLY_BYTES_MAX && self.reply_bytes + reply.len() <= REPLIES_BYTES_MAX);
        let reply = if fits && outcome != Outcome::Aborted { reply } else { &[] };
        let epoch = self.by_epoch.entry(prepared).or_insert_with(|| self.spare.pop().unwrap_or_default());
        let (reply_start, reply_length) = (epoch.replies.len() as u32, reply.len() as u16);
        let record =
            Record { partition, number, transaction, commit_number, outcome, reply_start, reply_length };
        epoch.records.push(record);
        prefetch_end(&epoch.records, 1);
        epoch.replies.extend_from_slice(reply);
        self.recent += 1;
        self.reply_bytes += reply.len();
    }

    /// Bytes of the replies that are kept.
    pub fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// How many are kept.
    pub fn len(&self) -> usize {
        self.recent + self.unconfirmed.len()
    }

    /// The work of [`Outcomes::find`], in the units of [`Pace`](crate::worker::context::Pace).
    pub fn search_work(&self) -> u64 {
        self.recent as u64 / 8
    }

    /// What became of a transaction in a partition, if that is still known.
    pub fn find(&self, partition: PartitionId, transaction: TransactionId) -> Option<Outcome> {
        self.find_with_reply(partition, transaction).map(|(outcome, _)| outcome)
    }

    /// The outcome and its reply, which is empty if none was kept.
    pub fn find_with_reply(
        &self,
        partition: PartitionId,
        transaction: TransactionId,
    ) -> Option<(Outcome, &[u8])> {
        let is = |record: &&Record| record.transaction == transaction && record.partition == partition;
        let recent = self.by_epoch.values().rev().find_map(|epoch| {
            epoch.records.iter().find(is).map(|record| (record.outcome, epoch.reply(record)))
        });
        recent.or_else(|| {
            let kept = self.unconfirmed.get(&(transaction, partition))?;
            Some((kept.record.outcome, &kept.reply[..]))
        })
    }

    /// What was decided in epochs that are not complete, by partition: others may have it open still.
    pub fn recent(&self) -> BTreeMap<PartitionId, Vec<(u64, TransactionId, Outcome)>> {
        let mut recent: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for record in self.by_epoch.values().flat_map(|epoch| &epoch.records) {
            let decided = (record.number, record.transaction, record.outcome);
            recent.entry(record.partition).or_default().push(decided);
        }
        recent
    }

    /// The session has all answers up to this commit number.
    pub fn mark(&mut self, session: Incarnation, mark: u64) {
        let state = self.sessions.entry(session).or_default();
        let mark = state.mark.map_or(mark, |known| known.max(mark));
        state.mark = Some(mark);
        state.read = state.read.split_off(&mark.saturating_add(1));
        self.forget(session, |record| record.commit_number <= mark);
    }

    /// The marks that are known here, for a joining node: it gets no outcomes that were forgotten for them.
    pub fn marks(&self) -> Vec<(Incarnation, u64)> {
        let marks = self.sessions.iter().filter_map(|(session, state)| Some((*session, state.mark?)));
        marks.collect()
    }

    /// Another replica has heard this mark.
    pub fn learn_mark(&mut self, session: Incarnation, mark: u64, now: Time) {
        self.session(session, now);
        self.mark(session, mark);
    }

    /// A session that has written here. It may have yet to connect, or never will.
    fn session(&mut self, session: Incarnation, now: Time) -> &Session {
        let gone = &mut self.gone;
        self.sessions.entry(session).or_insert_with(|| {
            gone.push_back((now, session));
            Session { gone: Some(now), ..Session::default() }
        })
    }

    fn forget(&mut self, session: Incarnation, done: impl Fn(&Record) -> bool) {
        let first = (TransactionId { session, number: 0 }, PartitionId(0));
        let last = (TransactionId { session, number: u64::MAX }, PartitionId(u16::MAX));
        for (_, kept) in self.unconfirmed.extract_if(first..=last, |_, kept| done(&kept.record)) {
            self.reply_bytes -= kept.reply.len();
            self.unconfirmed_keys.remove(&(kept.record.partition, kept.record.transaction));
        }
    }

    pub fn has_confirmed(&self, session: Incarnation, commit_number: u64) -> bool {
        self.sessions.get(&session).is_some_and(|session| Some(commit_number) <= session.mark)
    }

    /// Whether the outcome of a commit that was asked for in this epoch may have been forgotten.
    pub fn may_have_forgotten(&self, epoch: Epoch) -> bool {
        self.forgotten > Epoch::default() && epoch <= self.forgotten
    }

    /// Whether the session has told its mark and has not ended for long: then all outcomes above that are kept.
    pub fn knows(&self, session: Incarnation) -> bool {
        self.sessions.get(&session).is_some_and(|session| session.mark.is_some())
    }

    /// The newest epoch of which an unconfirmed outcome was forgotten.
    pub fn forgotten(&self) -> Epoch {
        self.forgotten
    }

    /// Another replica has forgotten some of these epochs.
    pub fn forget_to(&mut self, forgotten: Epoch) {
        self.forgotten = self.forgotten.max(forgotten);
    }

    /// A session has a link here.
    pub fn session_known(&mut self, session: Incarnation) {
        self.sessions.entry(session).or_default().gone = None;
    }

    /// The session is told that a transaction is committed that has written nothing. Only its TC knows.
    pub fn keep_read(&mut self, id: TransactionId, commit_number: u64, epoch: Epoch) {
        let session = self.sessions.entry(id.session).or_default();
        session.read.insert(commit_number, (id, epoch));
        if session.read.len() > READ_MAX
            && let Some((oldest, _)) = session.read.pop_first()
        {
            session.read_forgotten = session.read_forgotten.max(oldest);
        }
    }

    /// Whether this may have been a transaction that wrote nothing, and was forgotten.
    pub fn may_have_read(&self, session: Incarnation, commit_number: u64) -> bool {
        self.sessions.get(&session).is_some_and(|session| commit_number <= session.read_forgotten)
    }

    /// The epoch of a transaction that has written nothing, if it is kept.
    pub fn find_read(&self, id: TransactionId, commit_number: u64) -> Option<Epoch> {
        let &(of, epoch) = self.sessions.get(&id.session)?.read.get(&commit_number)?;
        (of == id).then_some(epoch)
    }

    /// A session has none any more.
    pub fn session_gone(&mut self, session: Incarnation, now: Time) {
        let state = self.sessions.entry(session).or_default();
        state.gone = Some(now);
        self.gone.push_back((now, session));
    }

    /// These epochs are complete: outcomes that their sessions have confirmed go.
    pub fn complete(&mut self, complete: Epoch, now: Time) {
        while let Some(entry) = self.by_epoch.first_entry()
            && *entry.key() <= complete
        {
            let (prepared, mut epoch) = entry.remove_entry();
            self.recent -= epoch.records.len();
            self.reply_bytes -= epoch.replies.len();
            // Consecutive records usually belong to one session.
            let mut latest: Option<(Incarnation, u64)> = None;
            for &record in &epoch.records {
                let session = record.transaction.session;
                latest = latest.filter(|(known, _)| *known == session);
                let (_, mark) =
                    *latest.get_or_insert_with(|| (session, self.session(session, now).mark.unwrap_or(0)));
                if record.commit_number > mark {
                    let kept =
                        Unconfirmed { prepared, record, reply: SmallVec::from_slice(epoch.reply(&record)) };
                    self.reply_bytes += kept.reply.len();
                    self.unconfirmed_keys.insert((record.partition, record.transaction));
                    // A partition that was copied twice has its outcomes twice.
                    let replaced = self.unconfirmed.insert((record.transaction, record.partition), kept);
                    self.reply_bytes -= replaced.map_or(0, |kept| kept.reply.len());
                }
            }
            if self.spare.len() < 8 {
                epoch.records.clear();
                epoch.replies.clear();
                epoch.replies.shrink_to(SPARE_REPLIES_BYTES);
                self.spare.push(epoch);
            }
        }
        while let Some(&(since, session)) = self.gone.front()
            && now.since(since) >= SESSION_TIMEOUT
        {
            self.gone.pop_front();
            if self.sessions.get(&session).is_some_and(|state| state.gone == Some(since)) {
                let read = self.sessions.remove(&session).map(|state| state.read).unwrap_or_default();
                let of_session =
                    self.unconfirmed.values().filter(|kept| kept.record.transaction.session == session);
                let written = of_session.map(|kept| kept.prepared);
                let unconfirmed = written.chain(read.into_values().map(|(_, epoch)| epoch)).max();
                self.forgotten = unconfirmed.unwrap_or_default().max(self.forgotten);
                self.forget(session, |_| true);
            }
        }
    }
}

impl Context {
    /// Whether the outcomes of more commits can be kept.
    pub(super) fn check_outcomes(&self) -> Result<(), Error> {
        let kept = self.outcomes.len();
        if kept < OUTCOMES_MAX {
            return Ok(());
        }
        let text = format!(
            "node {} is retaining {kept} transaction outcomes: epoch {} is not complete, or sessions are \
             not acknowledging them",
            self.own.node,
            self.complete.next()
        );
        Err(Error::new(ErrorCode::Overloaded, text))
    }
}
