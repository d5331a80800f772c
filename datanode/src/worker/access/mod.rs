//! The sessions of restricted clients, whose messages are checked before the ordinary dispatch. See
//! `docs/internals/restricted-clients.md`.
//!
//! `messages` has the allow list, and `tables` the rules for tables and operations.

mod messages;
mod tables;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use twofold_proto::{
    access::Grant,
    error::Error,
    ids::{Epoch, Incarnation, TableId, ViewNumber},
    limits::CLIENT_LINK_BYTES_MAX,
    link::{Hello, Messages, links::LinkId},
    message::Kind,
    time::{Duration, Time},
    wire::Malformed,
};

use self::{messages::Verdict, tables::Permissions};
use super::{Worker, context::Context};

/// A session ends if a message has waited so long. An honest client then reconnects, and asks for its outcomes.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// The bytes of a client's held frames that are handled in one event-loop iteration.
const RELEASE_BYTES: usize = 1 << 20;
/// How long the last transaction number of an ended session is kept.
const NUMBER_MEMORY: Duration = Duration::from_secs(600);

/// Something that a client claims to have seen, and that the worker must first learn from a node.
#[derive(Clone, Copy, Debug)]
enum Awaited {
    Epoch(Epoch),
    View(ViewNumber),
    Schema(TableId, u32),
}

impl Awaited {
    fn has_arrived(self, cx: &Context) -> bool {
        match self {
            Awaited::Epoch(epoch) => epoch <= cx.epoch,
            Awaited::View(view) => view <= cx.membership.view().number,
            Awaited::Schema(table, version) => cx.tables.plan(table).is_none_or(|plan| plan.accepts(version)),
        }
    }
}

#[derive(Debug)]
struct Session {
    id: Incarnation,
    permissions: Permissions,
    /// The number of the last transaction that it has begun here.
    last_number: u64,
}

/// The unhandled messages of a frame.
#[derive(Debug)]
struct Frame {
    epoch: Epoch,
    arrived: Time,
    payload: Vec<u8>,
}

impl Frame {
    fn bytes(&self) -> usize {
        size_of::<Frame>() + self.payload.len()
    }
}

/// The frames of a client whose next message has to wait. There is at least one.
#[derive(Debug)]
struct Held {
    awaited: Awaited,
    frames: VecDeque<Frame>,
    bytes: usize,
}

impl Held {
    fn is_overdue(&self, now: Time) -> bool {
        self.frames.front().is_some_and(|frame| now.since(frame.arrived) >= HOLD_MAX)
    }

    fn is_due(&self, cx: &Context) -> bool {
        self.awaited.has_arrived(cx) || self.is_overdue(cx.now)
    }
}

/// The restricted clients of a worker.
#[derive(Debug, Default)]
pub(super) struct Access {
    sessions: BTreeMap<LinkId, Session>,
    held: BTreeMap<LinkId, Held>,
    /// The last transaction numbers of ended sessions, which may connect again, and when they ended.
    ended: BTreeMap<Incarnation, (u64, Time)>,
    /// When `ended` was last pruned.
    pruned: Time,
}

impl Access {
    #[inline]
    pub fn restricts(&self, link: LinkId) -> bool {
        self.sessions.contains_key(&link)
    }

    pub fn is_idle(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether [`Worker::release_held`] has something to do.
    #[inline]
    pub fn has_work(&self, cx: &Context) -> bool {
        !self.held.is_empty() && self.held.values().any(|held| held.is_due(cx))
    }

    /// A client's link has ended.
    pub fn forget(&mut self, link: LinkId, now: Time) {
        let Some(session) = self.sessions.remove(&link) else { return };
        self.held.remove(&link);
        if now.since(self.pruned) >= NUMBER_MEMORY {
            self.ended.retain(|_, (_, since)| now.since(*since) < NUMBER_MEMORY);
            self.pruned = now;
        }
        if session.last_number > 0 {
            self.ended.insert(session.id, (session.last_number, now));
        }
    }
}

impl Worker {
    pub(super) fn admit_restricted(
        &mut self,
        connection: u64,
        hello: &Hello,
        grant: Arc<Grant>,
    ) -> Result<(), Error> {
        grant.check_hello(hello)?;
        // Other IDs can have the certificate's prefix by chance. Nodes run transactions under their incarnations.
        let id = hello.incarnation;
        let resumed = self.cx.links.to(hello.from, id).filter(|link| {
            self.access.sessions.get(link).is_some_and(|session| session.permissions.grant.name == grant.name)
        });
        if self.cx.peers.clients().any(|(link, client)| client.session == id && Some(link) != resumed)
            || self.cx.membership.view().members.iter().any(|member| member.incarnation == id)
        {
            return Err(grant.foreign_session());
        }
        if let Some(link) = self.on_hello(connection, hello) {
            let last_number = match self.access.sessions.get(&link) {
                Some(session) => session.last_number,
                None => self.access.ended.remove(&id).map_or(0, |(number, _)| number),
            };
            self.access
                .sessions
                .insert(link, Session { id, permissions: Permissions::new(grant), last_number });
        }
        Ok(())
    }

    /// Handles a new frame, or holds it behind earlier ones.
    pub(super) fn on_restricted_frame(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        payload: &[u8],
    ) -> Result<(), Malformed> {
        let arrived = self.cx.now;
        if let Some(held) = self.access.held.get_mut(&link) {
            let frame = Frame { epoch, arrived, payload: payload.to_vec() };
            held.bytes += frame.bytes();
            held.frames.push_back(frame);
            if held.bytes > CLIENT_LINK_BYTES_MAX {
                return Err(Malformed("frame: too many are waiting"));
            }
        } else if let Some((awaited, handled)) = self.screen(link, epoch, payload)? {
            let frame = Frame { epoch, arrived, payload: payload[handled..].to_vec() };
            self.access.held.insert(link, Held { awaited, bytes: frame.bytes(), frames: [frame].into() });
        }
        Ok(())
    }

    /// Handles a slice of the frames that need not wait any longer.
    pub(super) fn release_held(&mut self) {
        let due: Vec<_> = self.access.held.extract_if(.., |_, held| held.is_due(&self.cx)).collect();
        for (link, held) in due {
            if held.is_overdue(self.cx.now) || self.release_frames(link, held).is_err() {
                self.cx.counters.clients_dropped += 1;
                self.drop_client(link);
            }
            self.run_tasks();
        }
    }

    fn release_frames(&mut self, link: LinkId, mut held: Held) -> Result<(), Malformed> {
        let goal = held.bytes.saturating_sub(RELEASE_BYTES);
        while held.bytes > goal
            && let Some(frame) = held.frames.front_mut()
        {
            if let Some((awaited, handled)) = self.screen(link, frame.epoch, &frame.payload)? {
                frame.payload.drain(..handled);
                (held.awaited, held.bytes) = (awaited, held.bytes - handled);
                break;
            }
            held.bytes -= frame.bytes();
            held.frames.pop_front();
        }
        if !held.frames.is_empty() && self.access.restricts(link) {
            self.access.held.insert(link, held);
        }
        Ok(())
    }

    /// Checks and handles messages in order. If one has to wait, returns for what, and the number of bytes before it.
    fn screen(
        &mut self,
        link: LinkId,
        epoch: Epoch,
        payload: &[u8],
    ) -> Result<Option<(Awaited, usize)>, Malformed> {
        // Permitted key requests are dispatched in runs, so that they are prefetched and batched like a trusted client's.
        let (mut messages, mut run) = (Messages::new(payload), 0..0);
        while let Some(message) = messages.next().transpose()? {
            let (kind, end) = (Kind::from_number(message.kind)?, payload.len() - messages.bytes_left());
            let is_key_request = matches!(kind, Kind::ReadReq | Kind::WriteReq);
            if !is_key_request {
                self.dispatch_messages(link, true, &payload[run.clone()])?;
                run.start = run.end;
            }
            let Some(session) = self.access.sessions.get_mut(&link) else { return Ok(None) };
            let verdict = session.check(&self.cx, &self.coordinator, epoch, kind, message.body)?;
            if is_key_request && matches!(verdict, Verdict::Pass) {
                run.end = end;
                continue;
            }
            self.dispatch_messages(link, true, &payload[run.clone()])?;
            match verdict {
                Verdict::Wait(awaited) => return Ok(Some((awaited, run.end))),
                Verdict::Pass => self.on_client_message(link, kind, message.body)?,
                Verdict::Replace(body) => self.on_client_message(link, kind, &body)?,
                Verdict::Ignore => {}
                Verdict::Refuse(error, operation) => {
                    self.refuse_restricted(link, (kind, message.body), operation, error)?
                }
            }
            self.run_tasks();
            run = end..end;
        }
        self.dispatch_messages(link, true, &payload[run]).map(|()| None)
    }
}
