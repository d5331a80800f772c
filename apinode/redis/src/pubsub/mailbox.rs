//! Published messages, invalidations and monitored commands on their way to one connection.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use twofold_apinode_common::{
    auth::limits::Share,
    lock,
    memory::{Purpose, Reservation, own_account},
};
use twofold_redis::resp::Output;
use twofold_sql_accounts::privilege::Privilege;

use crate::{memory::SMALL_BUFFER, user::User};

/// Redis's default hard limit on a subscriber's output buffer.
pub(crate) const MAILBOX_BYTES_MAX: usize = 32 << 20;
/// The bytes that a message takes besides its content.
const OVERHEAD: usize = 64;

/// The privileges for receiving a message. They are checked on delivery, because they can be revoked.
#[derive(Clone, Copy)]
pub(crate) enum Requires {
    Nothing,
    Channels,
    /// It names a key of this database.
    Database(u8),
    /// It is another user's command in this database, or on a channel.
    Monitoring(Option<u8>),
}

impl Requires {
    pub fn is_met(self, user: &User) -> bool {
        match self {
            Requires::Nothing => true,
            Requires::Channels => user.may_subscribe(),
            Requires::Database(db) => user.may_read(db),
            Requires::Monitoring(db) => {
                user.has(Privilege::Process) && db.map_or(Requires::Channels, Requires::Database).is_met(user)
            }
        }
    }
}

/// An encoded message, shared by its receivers.
pub(crate) struct Message {
    /// In RESP3, an array is sent as a push message.
    bytes: Box<[u8]>,
    requires: Requires,
    /// `None` if memory is short. Then only subscribers that keep up may receive it.
    memory: Option<Reservation>,
}

impl Message {
    pub fn new(words: &[&[u8]], requires: Requires, receivers: usize) -> Arc<Message> {
        let mut output = Output::default();
        output.bulks(words);
        Message::encoded(output, requires, receivers)
    }

    pub fn encoded(output: Output, requires: Requires, receivers: usize) -> Arc<Message> {
        let mut memory = Reservation::new(own_account(), Purpose::RedisBuffers);
        let size = output.bytes.len() + OVERHEAD + receivers * size_of::<Arc<Message>>();
        let memory = memory.grow(size).is_ok().then_some(memory);
        Arc::new(Message { bytes: output.bytes.into(), requires, memory })
    }
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Arc<Message>>,
    bytes: usize,
    /// Records `bytes` in the subscriber's account, so that a stalled subscriber can be evicted for them.
    backlog: Option<Reservation>,
}

impl Queue {
    fn set_bytes(&mut self, bytes: usize) {
        self.bytes = bytes;
        if let Some(backlog) = &mut self.backlog {
            // A backlog has no budget that could refuse it.
            let _ = backlog.resize(bytes);
        }
    }
}

#[derive(Default)]
pub(crate) struct Mailbox(Mutex<Queue>);

impl Mailbox {
    pub fn charge_to(&self, share: &Share) {
        lock(&self.0).backlog = Some(Reservation::new(share.account(), Purpose::RedisBacklog));
    }

    /// Returns false if the subscriber is too far behind.
    pub fn push(&self, message: &Arc<Message>) -> bool {
        let mut queue = lock(&self.0);
        let bytes = queue.bytes + message.bytes.len() + OVERHEAD;
        let fits = bytes <= if message.memory.is_some() { MAILBOX_BYTES_MAX } else { SMALL_BUFFER };
        if fits {
            queue.messages.push_back(message.clone());
            queue.set_bytes(bytes);
        }
        fits
    }

    /// Moves messages to `out` until it is worth a write, and drops those that the user may not see. Returns their number.
    pub(super) fn pop_into(&self, user: Option<&User>, out: &mut Output) -> usize {
        let (mut queue, mut moved) = (lock(&self.0), 0);
        while out.bytes.len() < SMALL_BUFFER
            && let Some(message) = queue.messages.pop_front()
        {
            let left = queue.bytes - message.bytes.len() - OVERHEAD;
            queue.set_bytes(left);
            if user
                .map_or(matches!(message.requires, Requires::Nothing), |user| message.requires.is_met(user))
            {
                out.bytes.push(if out.is_resp3() && message.bytes[0] == b'*' {
                    b'>'
                } else {
                    message.bytes[0]
                });
                out.bytes.extend_from_slice(&message.bytes[1..]);
            }
            moved += 1;
        }
        if queue.messages.is_empty() {
            queue.messages.shrink_to(16);
        }
        moved
    }

    pub(super) fn waiting(&self) -> usize {
        lock(&self.0).messages.len()
    }

    pub fn clear(&self) {
        *lock(&self.0) = Queue::default();
    }
}
