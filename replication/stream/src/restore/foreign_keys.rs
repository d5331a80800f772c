//! Checks the foreign keys between restored and other tables. Keys among restored tables held at the moment of the backup.

use std::collections::BTreeMap;

use twofold_cluster_client::request::{End, Operations};
use twofold_proto::{
    catalog::{
        Table,
        constraint::{ForeignKey, ParentKey, Relation},
        schema::Schema,
        unique::{encode_entry_key, entries_table},
    },
    error::{Error, ErrorCode},
    ids::Epoch,
    message::Catalog,
    operation::{Operation, OperationKind, change::row_changes, range_lock::LockedRange},
    placement::KeyHash,
    row::{
        key::{encode_key, key_text},
        value::ValueRef,
    },
};

use super::{Choice, Objects};
use crate::{
    copy::TableCopy,
    host::{Host, topology},
    rows::{self, Transaction},
};

/// The parent rows that one request reads.
const READS_AT_ONCE: usize = 512;

/// A foreign key of which only one table is restored, with the tables that it will connect.
#[derive(PartialEq)]
pub(super) struct Crossing {
    key: ForeignKey,
    child: Table,
    parent: Option<Table>,
    is_child_restored: bool,
}

impl Crossing {
    pub fn all(objects: &Objects, choice: &Choice, local: &Catalog) -> Vec<Crossing> {
        let (names, mut all) = (objects.names(), Vec::new());
        let mut add = |key: &ForeignKey, child: &Table, parent: Option<&Table>, is_child_restored| {
            all.push(Crossing {
                key: key.clone(),
                child: child.clone(),
                parent: parent.cloned(),
                is_child_restored,
            });
        };
        for entry in &objects.tables {
            for key in entry.constraints.foreign_keys.iter().filter(|key| !names.contains(&*key.parent)) {
                let parent = local.table(&key.parent);
                // If a full restore lacks the parent, then so did the cluster that was backed up.
                if parent.is_some() || !choice.is_everything() {
                    add(key, &entry.table, parent, true);
                }
            }
        }
        for child in
            local.tables.iter().filter(|table| !names.contains(&*table.name) && !table.purpose().is_hidden())
        {
            let keys = local.constraints.get(&child.id).into_iter().flat_map(|all| &all.foreign_keys);
            for key in keys.filter(|key| names.contains(&*key.parent)) {
                let mut restored = objects.tables.iter().map(|entry| &entry.table);
                add(key, child, restored.find(|table| table.name == key.parent), false);
            }
        }
        all
    }

    /// The table that clients can write meanwhile.
    fn live_table(&self) -> Option<&Table> {
        if self.is_child_restored { self.parent.as_ref() } else { Some(&self.child) }
    }

    fn orphan(&self, child: &Schema, row_key: &[u8]) -> Error {
        let ForeignKey { name, parent, .. } = &self.key;
        let text = format!(
            "row {} of `{}` would have no parent in `{parent}`, which violates foreign key `{name}`",
            key_text(child, row_key),
            child.name
        );
        Error::new(ErrorCode::NoParentRow, text)
    }

    /// Looks up the parent of every child row.
    async fn check<H: Host>(&self, host: &H, locks: &mut Locks<H>) -> Result<(), Error> {
        let child = rows::schema(self.child.clone())?;
        let Some(relation) = Relation::resolve(&self.key, &child, self.parent.as_ref()) else {
            return Ok(());
        };
        let parents = self.parent.as_ref().zip(relation.parent).map(Parents::new).transpose()?;
        let mut copy =
            TableCopy::new([child.id].into(), Epoch(u64::MAX), topology(host).await?.config.partitions);
        // The reads by their keys, each with the key of one child row that depends on it.
        let mut pending = BTreeMap::new();
        while !copy.is_done() {
            for (_, page) in copy.next(host).await? {
                for change in row_changes(&page) {
                    let change = change?;
                    let is_live =
                        change.image.row.is_some_and(|(expiry, _)| expiry.0 == 0 || expiry > host.time());
                    let Some(row) = change.row(&child)?.filter(|_| is_live) else { continue };
                    let values: Vec<_> =
                        relation.columns.iter().map(|&column| row.get(column)).collect::<Result<_, _>>()?;
                    if !values.iter().any(ValueRef::is_null) {
                        let read = parents.as_ref().and_then(|parents| parents.read(&values));
                        let read = read.ok_or_else(|| self.orphan(&child, row.key()))?;
                        pending.insert(read.key.clone(), (read, row.key().to_vec()));
                    }
                }
            }
            while !pending.is_empty() {
                let batch = std::iter::from_fn(|| pending.pop_first()).take(READS_AT_ONCE);
                let (reads, children): (Vec<_>, Vec<_>) = batch.map(|(_, read)| read).unzip();
                let (_, results) = rows::transact_in_memory(host, &reads).await?;
                for (at, row_key) in children.iter().enumerate() {
                    if !rows::result(&results, at)?.head.existed {
                        return Err(self.orphan(&child, row_key));
                    }
                }
            }
            locks.renew(host).await?;
        }
        Ok(())
    }
}

/// The referenced key of a parent table.
struct Parents {
    table: Schema,
    key: ParentKey,
    /// The table of that key's entries, unless it is the primary key.
    entries: Option<Schema>,
}

impl Parents {
    fn new((table, key): (&Table, ParentKey)) -> Result<Parents, Error> {
        let entries = key.index.as_ref().and_then(entries_table).map(rows::schema).transpose()?;
        Ok(Parents { table: rows::schema(table.clone())?, key, entries })
    }

    /// The read of the row or entry with these values; `None` if no parent can have them.
    fn read(&self, values: &[ValueRef<'_>]) -> Option<Operation> {
        let (mut table, mut key) = (&self.table, Vec::new());
        match self.key.index.as_ref().zip(self.entries.as_ref()) {
            None => encode_key(table, values, &mut key).ok()?,
            Some((index, entries)) => {
                let mut entry = Vec::new();
                encode_entry_key(table, index, values.iter().map(ValueRef::borrowed), &mut entry).ok()?;
                table = entries;
                encode_key(table, &[entry.into()], &mut key).ok()?;
            }
        }
        let mut read = Operation::new(OperationKind::Read, table, key).ok()?;
        read.version = true;
        Some(read)
    }
}

/// Shared locks on whole tables.
struct Locks<H: Host> {
    transaction: Transaction<H>,
    requests: Vec<Operation>,
}

impl<H: Host> Locks<H> {
    /// Takes the locks, or keeps their transaction from being idle. Fails if it has been rolled back.
    async fn renew(&mut self, host: &H) -> Result<(), Error> {
        if !self.requests.is_empty() {
            self.transaction.run(host, Operations::encode(&self.requests), End::Stay).await?;
        }
        Ok(())
    }
}

/// Foreign keys that hold, and the locks that keep it so until this is dropped.
pub(super) struct Hold<H: Host> {
    crossings: Vec<Crossing>,
    locks: Locks<H>,
}

impl<H: Host> Hold<H> {
    pub async fn check(host: &H, crossings: Vec<Crossing>) -> Result<Hold<H>, Error> {
        let all = LockedRange { everywhere: true, of_index: None };
        let lock = |table: &Table| {
            Ok(Operation::lock_range(&rows::schema(table.clone())?, KeyHash::of(table.name.as_bytes()), &all))
        };
        let tables: BTreeMap<_, _> =
            crossings.iter().filter_map(Crossing::live_table).map(|table| (table.id, table)).collect();
        let requests = tables.into_values().map(lock).collect::<Result<_, Error>>()?;
        let mut locks = Locks { transaction: Transaction::new(host, None), requests };
        locks.renew(host).await?;
        for crossing in &crossings {
            crossing.check(host, &mut locks).await?;
        }
        Ok(Hold { crossings, locks })
    }

    /// Whether these are the keys that were checked, and no write can have violated them since.
    pub async fn still_covers(&mut self, host: &H, crossings: &[Crossing]) -> bool {
        self.crossings == crossings && self.locks.renew(host).await.is_ok()
    }
}
