//! Lock options, ordered locking and deadlock detection. See `docs/internals/locking.md`.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Endpoint, TransactionId},
    wire::{Malformed, Reader, Writer},
};

/// What an operation does if another transaction has its lock.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[repr(u8)]
pub enum WhenLocked {
    /// It waits.
    #[default]
    Wait = 0,
    /// It fails at once with a lock wait timeout.
    Fail = 1,
    /// A read of a key reports that there is no row. Any other operation fails at once.
    Skip = 2,
}

/// How a statement or an independent write takes its locks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct LockOptions {
    /// What happens at a conflict.
    pub when_locked: WhenLocked,
    /// The longest wait for one lock, in milliseconds; 0 for the cluster's `lock_wait_timeout_ms`.
    pub timeout_ms: u32,
    /// Another transaction of the same session that holds table locks for this one, or 0. Its range locks do not block
    /// the operations, and the operations fail if it has lost them.
    pub table_locks: u64,
    /// Whether writes neither check foreign keys nor take their actions.
    pub skips_foreign_keys: bool,
    /// Whether the sender applies the [rules that only SQL can](crate::catalog::Definitions::has_sql_rules), or is exempt from them.
    pub applies_sql_rules: bool,
    /// Whether Insert, Write and Delete operations store exactly what they are given, even on a standby. They check no condition or
    /// constraint, and maintain no internal table but copies.
    ///
    /// This and `applies_sql_rules` together mark the link from MySQL instead. Its writes are ordinary
    /// ones, which the link's databases also accept.
    pub is_verbatim: bool,
    /// Whether a native client may write a table without firing its triggers. Requires cluster version 25.
    pub skips_triggers: bool,
}

impl LockOptions {
    /// The bit of the first byte that holds `skips_foreign_keys`.
    const SKIPS_FOREIGN_KEYS: u8 = 0x80;
    /// The bit of the first byte that holds `applies_sql_rules`.
    const APPLIES_SQL_RULES: u8 = 0x40;
    /// The bit of the first byte that holds `is_verbatim`.
    const IS_VERBATIM: u8 = 0x20;
    /// The bit of the first byte that holds `skips_triggers`.
    const SKIPS_TRIGGERS: u8 = 0x10;

    /// Whether they are those of the link from MySQL.
    #[inline]
    pub fn is_of_link(&self) -> bool {
        self.is_verbatim && self.applies_sql_rules
    }

    /// Appends the options.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        out.put_u8(
            self.when_locked as u8
                | flag(self.skips_foreign_keys, Self::SKIPS_FOREIGN_KEYS)
                | flag(self.applies_sql_rules, Self::APPLIES_SQL_RULES)
                | flag(self.is_verbatim, Self::IS_VERBATIM)
                | flag(self.skips_triggers, Self::SKIPS_TRIGGERS),
        );
        out.put_u32(self.timeout_ms);
        out.put_u64(self.table_locks);
    }

    /// Reads them.
    pub fn parse(reader: &mut Reader<'_>) -> Result<LockOptions, Malformed> {
        let all = [WhenLocked::Wait, WhenLocked::Fail, WhenLocked::Skip];
        let first = reader.u8()?;
        let when_locked = *all
            .get(usize::from(
                first
                    & !(Self::SKIPS_FOREIGN_KEYS
                        | Self::APPLIES_SQL_RULES
                        | Self::IS_VERBATIM
                        | Self::SKIPS_TRIGGERS),
            ))
            .ok_or(Malformed("lock options"))?;
        let skips_foreign_keys = first & Self::SKIPS_FOREIGN_KEYS != 0;
        Ok(LockOptions {
            when_locked,
            timeout_ms: reader.u32()?,
            table_locks: reader.u64()?,
            skips_foreign_keys,
            skips_triggers: first & Self::SKIPS_TRIGGERS != 0,
            applies_sql_rules: first & Self::APPLIES_SQL_RULES != 0,
            is_verbatim: first & Self::IS_VERBATIM != 0,
        })
    }
}

/// Undoes the end of the last tentative `ExecuteReq`, and releases the locks that it took.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct YieldOrd {
    /// The transaction.
    pub transaction: TransactionId,
    /// The index of the first operation to undo.
    pub from: u16,
    /// If set, the worker answers with an `ExecuteConf` without results for this statement.
    pub confirm: Option<u32>,
}

/// One lock wait of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockWait {
    /// The transaction.
    pub transaction: TransactionId,
    /// Its start timestamp.
    pub timestamp: u64,
    /// The worker where it waits.
    pub worker: Endpoint,
    /// Identifies the wait at that worker.
    pub number: u64,
}

/// Follows the wait-for graph from one wait, in search of a cycle.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProbeOrd {
    /// Identifies the search at the worker of the first wait.
    pub number: u64,
    /// Each of these waits for the next, and the last for `blocker`. It is never empty.
    pub path: Vec<LockWait>,
    /// The transaction to visit next.
    pub blocker: TransactionId,
    /// Whether the receiver is its TC, which forwards the probe to the workers that run its statement.
    pub to_coordinator: bool,
}

/// Visits the waits of a cycle to confirm that they still exist. The last one is the victim.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CycleOrd {
    /// Each waits for the next, and the last for the first.
    pub cycle: Vec<LockWait>,
    /// How many are confirmed.
    pub confirmed: usize,
}
