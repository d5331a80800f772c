//! Commands that a script does not wait for, because their reply is nearly certain.
//!
//! They run at the start of the transaction's next request, so every later command sees their effect. If a reply differs, that request
//! fails, and the transaction runs again without assumptions.

use twofold_cluster_client::request::{End, Operations, Results};
use twofold_proto::operation::LockMode;
use twofold_redis::{
    operation::{Assumed, Options, Outcome, Program, Task, put_command},
    resp::Protocol,
    spec::Command,
};

use super::{Name, Transaction};
use crate::Stop;

/// The keys that can have deferred commands, and the bytes of those of one key. Their pages are counted only once they have run.
const KEYS_MAX: usize = 16;
const COMMAND_BYTES_MAX: usize = 8 << 10;

/// The encoded options and commands of each key.
pub(super) type Deferred = Vec<(Name, Vec<u8>)>;

impl Transaction<'_> {
    /// Defers a write of a locked key, on the assumption that it returns 1. Returns false if it has to run now.
    pub(crate) fn defer(&mut self, db: u8, command: &Command<'_>) -> bool {
        let Some((name, locked)) = self.find(db, command.args[1]) else { return false };
        let place = self.deferred.iter().position(|(own, _)| own == name);
        let bytes = place.map_or(0, |place| self.deferred[place].1.len())
            + command.args.iter().map(|argument| argument.len()).sum::<usize>();
        let can_defer = self.may_assume
            && locked.is_exclusive
            && self.is_remote(name)
            && locked.partial.as_ref().is_none_or(|partial| !partial.is_changed)
            && place.unwrap_or(self.deferred.len()) < KEYS_MAX
            && bytes <= COMMAND_BYTES_MAX;
        if !can_defer {
            return false;
        }
        let name = name.clone();
        let locked = self.locked(&name);
        (locked.partial, locked.written) = (None, locked.written.max(1));
        let place = place.unwrap_or_else(|| {
            let mut commands = Vec::new();
            Options { assumed: Some(Assumed::One), ..self.engine.options(db) }.encode(&mut commands);
            self.deferred.push((name, commands));
            self.deferred.len() - 1
        });
        put_command(command.spec.name, &command.args[2..], Protocol::Resp2, &mut self.deferred[place].1);
        true
    }

    /// Sends the deferred commands and these operations. Returns the results of the latter.
    pub(super) async fn submit_with_deferred(
        &mut self,
        mut operations: Operations,
        end: End,
    ) -> Result<Results, Stop> {
        let (deferred, mut all) = (std::mem::take(&mut self.deferred), Operations::default());
        for (name, commands) in &deferred {
            let program = Program { commands, must_fit: true, ..self.program(Task::Run) };
            self.encode(program, name, LockMode::Exclusive, &mut all);
        }
        all.bytes.append(&mut operations.bytes);
        all.count += operations.count;
        let found = self.submit_statement(all, end).await.map_err(|stop| {
            let stop = if stop.is_about_size() { self.misjudged() } else { stop };
            self.failure.insert(stop).clone()
        })?;
        for ((name, _), result) in deferred.iter().zip(found.iter()) {
            if let Ok(Ok(Outcome::Written { bytes, .. })) = result.map(Outcome::parse) {
                self.locked(name).written += bytes as usize;
            }
        }
        Ok(found.without_first(deferred.len()))
    }
}
