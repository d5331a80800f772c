//! Tells the node whether this worker needs epochs at their usual pace. See `docs/internals/transactions.md`.

use twofold_proto::{
    ids::Epoch,
    link::Messages,
    message::Kind,
    time::{ClusterTime, Duration, Time},
    view::MemberState,
};

use crate::{
    local::{IDLE_EPOCH, Word},
    worker::{Worker, context::Context},
};

/// How long a worker must have had nothing to do.
const IDLE_AFTER: Duration = Duration::from_millis(500);
/// So many reads between two ticks leave it idle, because API nodes poll some system tables.
const READS_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(in crate::worker) struct Idleness {
    /// What the node was last told.
    is_idle: bool,
    active_at: Time,
    /// Counts the reads since the last tick, and exceeds [`READS_MAX`] after any other request.
    requests: u32,
    /// The president's latest epoch and cluster time, and when they arrived.
    ordered: (Epoch, ClusterTime, Time),
    /// How often it has become idle.
    pub periods: u64,
}

impl Idleness {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.is_idle
    }

    #[inline]
    pub fn note_frame(&mut self, payload: &[u8]) {
        let mut messages = Messages::new(payload);
        while self.requests <= READS_MAX
            && let Some(Ok(message)) = messages.next()
        {
            self.requests += match Kind::from_number(message.kind) {
                Ok(Kind::HeartbeatReq) => 0,
                Ok(Kind::ReadReq | Kind::RangeReq | Kind::ScanReq | Kind::QueryReq) => 1,
                _ => READS_MAX + 1,
            };
        }
    }

    /// Counts a read that has come in no frame.
    #[inline]
    pub fn note_read(&mut self) {
        self.requests = self.requests.saturating_add(1);
    }

    pub(super) fn note_epoch(&mut self, epoch: Epoch, time: ClusterTime, now: Time) {
        self.ordered = (epoch, time, now);
    }

    /// Keeps cluster time running between two long epochs, so that rows expire on time. The president's clock is never this slow.
    #[inline]
    pub fn advance_time(&self, cx: &mut Context) {
        if self.is_idle {
            let (_, time, at) = self.ordered;
            cx.time = cx
                .time
                .max(ClusterTime(time.0 + cx.now.since(at).min(IDLE_EPOCH).as_millis() as u64 * 9 / 10));
        }
    }
}

impl Worker {
    /// Whether anything here advances with epochs or ticks.
    fn needs_epochs(&self) -> bool {
        let (cx, view) = (&self.cx, self.cx.membership.view());
        self.idleness.requests > READS_MAX
            // The president's order for an adopted epoch is on its way, or else the worker that began it is not idle.
            || cx.epoch > self.idleness.ordered.0.max(cx.commit_order.adopted)
            || self.open_requests() > 0
            || !self.write_sets.is_empty()
            || !self.redo.is_settled(cx)
            || self.has_backlog()
            || self.reclaim.is_active()
            || self.measuring.is_active()
            || cx.store.has_disk_tables()
            || cx.tables.catalog().changing_tables().next().is_some()
            || view.members.iter().any(|member| member.state != MemberState::Up)
            || view.topology.as_ref().is_some_and(|topology| !topology.is_settled())
    }

    /// Called at each tick, and after each step of an idle worker.
    pub(in crate::worker) fn update_idleness(&mut self, is_tick: bool) {
        if self.needs_epochs() {
            self.idleness.active_at = self.cx.now;
        }
        if is_tick {
            self.idleness.requests = 0;
        }
        let is_idle = self.cx.now.since(self.idleness.active_at) >= IDLE_AFTER;
        if std::mem::replace(&mut self.idleness.is_idle, is_idle) != is_idle {
            self.idleness.periods += u64::from(is_idle);
            self.cx.tell_node(Word::Idle(is_idle));
        }
    }
}
