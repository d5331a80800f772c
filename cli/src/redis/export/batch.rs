//! Sends the net effect of the changes between two checkpoints to Redis, as one transaction.

use std::collections::BTreeSet;

use twofold_proto::error::counted;
use twofold_redis::{layout::DATABASES, resp::Reply};

use super::{
    START_OVER, difference,
    store::{Change, HeadRow, Name, Side, Store},
    value::{Value, Writer},
};
use crate::redis::{
    connection::Connection,
    decimal,
    report::{Progress, key_name},
    stop::{Result, Stop, fail},
};

/// A key that is about to be edited must live at least this much longer. The edit then sets its real expiry time.
const PIN_MS: i64 = 600_000;
/// The index of the temporary name through which tables swap names.
pub const SPARE: usize = DATABASES as usize;

/// The slot in the store of each database, and of the temporary name.
type Slots = [u8; SPARE + 1];

pub struct Batch {
    pub store: Store,
    /// The number of databases in Redis.
    pub databases: usize,
    /// The initial copy is too large for a transaction.
    pub is_initial: bool,
    /// The slots at the last checkpoint.
    pub old_slots: Slots,
    pub slots: Slots,
    pub flushed_slots: BTreeSet<u8>,
}

fn database(slots: &Slots, slot: u8) -> usize {
    slots.iter().position(|other| *other == slot).unwrap_or(SPARE)
}

fn select(connection: &mut Connection, db: usize) -> Result<()> {
    connection.send(&["SELECT", &db.to_string()])
}

impl Batch {
    /// Returns the number of keys sent. If an earlier attempt `is_in_doubt`, whole values are sent, which is safe to repeat.
    pub fn send(
        &self,
        connection: &mut Connection,
        time: u64,
        is_in_doubt: &mut bool,
        progress: &mut Progress,
    ) -> Result<usize> {
        if *is_in_doubt && self.slots != self.old_slots {
            return fail(format!("the connection to Redis failed during SWAPDB; {START_OVER}"));
        }
        let editable = if self.is_initial || *is_in_doubt { BTreeSet::new() } else { self.pin(connection)? };
        if !self.is_initial {
            connection.call(&["MULTI"])?;
        }
        self.send_databases(connection)?;
        let (mut keys, mut selected) = (0, None);
        for change in self.store.changes() {
            let change = change?;
            let db = database(&self.slots, change.name.slot());
            if selected.replace(db) != Some(db) {
                self.check_database(db)?;
                select(connection, db)?;
            }
            self.send_key(connection, &change, editable.contains(&change.name), time).map_err(|stop| {
                match stop {
                    Stop::Permanent(_) => stop.about(&key_name(db, change.name.key())),
                    _ => stop,
                }
            })?;
            keys += usize::from(change.new.is_some() || !self.is_initial);
            if self.is_initial {
                progress.show(|| format!("copying to Redis: {}", counted(keys, "key")));
            }
        }
        connection.drain()?;
        if !self.is_initial {
            *is_in_doubt = true;
            for reply in connection.call(&["EXEC"])?.into_items() {
                if let Reply::Error(text) = reply {
                    return fail(format!("{}; {START_OVER}", connection.refusal(&text)));
                }
            }
        }
        Ok(keys)
    }

    /// Returns the changed keys with pages that Redis still has, and keeps them from expiring before the transaction.
    /// Otherwise an edit could recreate a key with only its new elements.
    fn pin(&self, connection: &mut Connection) -> Result<BTreeSet<Name>> {
        let mut candidates = Vec::new();
        for change in self.store.changes() {
            if let Change { name, old: Some(_), new: Some(_) } = change?
                && !self.flushed_slots.contains(&name.slot())
            {
                candidates.push(name);
            }
        }
        let mut present = BTreeSet::new();
        for names in candidates.chunk_by(|a, b| a.slot() == b.slot()).flat_map(|names| names.chunks(1000)) {
            select(connection, database(&self.old_slots, names[0].slot()))?;
            names.iter().for_each(|name| connection.write(&[b"PTTL", name.key()]));
            connection.drain()?;
            let mut expiring = Vec::new();
            for name in names {
                match connection.reply()?.as_integer() {
                    Some(0..PIN_MS) => expiring.push(name),
                    Some(-1 | PIN_MS..) => _ = present.insert(name.clone()),
                    _ => {}
                }
            }
            expiring.iter().for_each(|name| connection.write(&[b"PEXPIRE", name.key(), &decimal(PIN_MS)]));
            connection.flush()?;
            for name in expiring {
                present.extend((connection.reply()?.as_integer() == Some(1)).then(|| name.clone()));
            }
        }
        Ok(present)
    }

    fn send_databases(&self, connection: &mut Connection) -> Result<()> {
        let mut slots = self.old_slots;
        for db in 0..SPARE {
            let former = database(&slots, self.slots[db]);
            if former != db {
                self.check_database(former)?;
                connection.send(&["SWAPDB", &db.to_string(), &former.to_string()])?;
                slots.swap(db, former);
            }
            if self.flushed_slots.contains(&slots[db]) && db < self.databases {
                select(connection, db)?;
                connection.send(&["FLUSHDB", "ASYNC"])?;
            }
        }
        Ok(())
    }

    /// After a failed SELECT, the following commands would change the wrong database.
    fn check_database(&self, db: usize) -> Result<()> {
        if db < self.databases {
            Ok(())
        } else {
            fail(format!("Redis has no database {db}; raise its setting `databases`"))
        }
    }

    fn send_key(
        &self,
        connection: &mut Connection,
        change: &Change,
        is_editable: bool,
        time: u64,
    ) -> Result<()> {
        let (store, name) = (&self.store, &change.name);
        let out = &mut Writer { connection, key: name.key() };
        // The pages of an expired key may be deleted before its head.
        let Some(row) = change.new.as_ref().filter(|row| row.expiry().is_none_or(|expiry| expiry > time))
        else {
            return out.send("UNLINK", &[]);
        };
        let (old, (head, state)) = (change.old.as_ref().filter(|_| is_editable), row.head()?);
        let new = Value { store, side: Side::New, name, head, state };
        match old.map(HeadRow::head).transpose()? {
            Some((head, state)) => {
                difference::update(&Value { side: Side::Old, head, state, ..new }, &new, out)?
            }
            None => new.copy(out)?,
        }
        match row.key_expiry() {
            Some(expiry) => out.send("PEXPIREAT", &[&decimal(expiry.min(i64::MAX as u64))]),
            None if old.and_then(HeadRow::key_expiry).is_some() => out.send("PERSIST", &[]),
            None => Ok(()),
        }
    }
}
