//! The limits of a script, and the signal that stops one.

use std::sync::OnceLock;
use std::time::Duration;

use twofold_apinode_common::memory::Refusal;
use twofold_proto::error::Error;
use twofold_redis::fault::Fault;

/// Scripts that run at once on threads of their own.
pub const INTERPRETERS: usize = 16;
/// Scripts that run at once on each thread that serves connections, beside those.
pub(super) const FIBERS: usize = 16;
/// What a script may use on such a thread: time in Lua, memory and source. Beyond that it runs on a thread of its own.
pub(super) const FIBER_TIME: Duration = Duration::from_millis(10);
pub(super) const FIBER_BYTES: usize = 2 << 20;
pub(super) const FIBER_SOURCE_BYTES: usize = 96 << 10;
/// Enough for Lua's 200 nested C calls and `NESTING` levels of ours, even without optimization.
pub(super) const STACK_BYTES: usize = 32 << 20;
/// Also bounds the time of compilation, which cannot be interrupted.
pub(super) const SOURCE_BYTES: usize = 512 << 10;
/// One interpreter's Lua heap, including garbage.
pub(super) const HEAP_BYTES: usize = 64 << 20;
/// This much of a script's memory is not charged, so that small scripts run when memory is short.
pub const HEAP_STEP: usize = 256 << 10;
/// Data outside the Lua heap: arguments, a reply, an encoded document or all published messages.
pub const BUFFER_BYTES: usize = 32 << 20;
/// Levels of recursion in replies, documents and patterns.
pub(super) const NESTING: usize = 1000;
/// Time in the interpreter. Waits for locks and failovers do not count.
pub const LUA_TIME: Duration = Duration::from_secs(5);
/// Time in the interpreter and in commands.
pub const TOTAL_TIME: Duration = Duration::from_secs(30);

/// Why a script was stopped. The script cannot catch this, and its transaction rolls back.
#[derive(Clone, Copy, Debug)]
pub enum Abort {
    /// It has spent too long in Lua.
    LuaTime,
    /// It has run too long, including its commands.
    TotalTime,
    /// Its heap is too large.
    Heap,
    /// An allocation exceeded the reservation. The transaction runs again, and its scripts reserve this many bytes ahead.
    Outgrown(usize),
    /// The script is too large for a fiber. The transaction runs again, without fibers.
    NeedsThread,
    /// Its commands or replies take too much memory.
    Buffer,
    /// The user's quota or the node's working memory is exhausted.
    Memory(Refusal),
    /// SCRIPT KILL has stopped it.
    Killed,
    /// The transaction or the interpreter went away.
    Abandoned,
    /// Its interpreter has panicked.
    Panicked,
}

/// Shared by a transaction and its interpreter. The first reason stays.
pub type Signal = OnceLock<Abort>;

impl Abort {
    /// The error that the client receives.
    pub fn fault(self) -> Fault {
        let cause = match self {
            Abort::LuaTime => format!("exceeded the time limit of {} s in Lua", LUA_TIME.as_secs()),
            Abort::TotalTime => format!("exceeded the time limit of {} s in total", TOTAL_TIME.as_secs()),
            Abort::Panicked => "hit an internal error, which the API node has logged".into(),
            Abort::Heap => format!("exceeded the memory limit of {} MiB", HEAP_BYTES >> 20),
            Abort::Outgrown(_) => "outgrew the memory that was reserved for it".into(),
            Abort::NeedsThread => "needs a thread of its own".into(),
            Abort::Buffer => {
                format!("exceeded the memory limit of {} MiB for arguments or a result", BUFFER_BYTES >> 20)
            }
            Abort::Memory(refusal) => {
                let cause = Error::from(refusal).text;
                return Fault::reply(format!(
                    "OOM Script ran out of memory: {cause}; the transaction was rolled back"
                ));
            }
            Abort::Killed => "killed by user with SCRIPT KILL".into(),
            Abort::Abandoned => "lost its interpreter".into(),
        };
        Fault::reply(format!("ERR Script {cause}; the transaction was rolled back"))
    }
}
