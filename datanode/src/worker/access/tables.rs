//! The tables that a restricted client may use, and its operations on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    access::{Grant, Right},
    catalog::{CatalogTable, Definitions, Purpose, schema::Schema},
    error::{Error, ErrorCode},
    ids::{Incarnation, TableId},
    operation::{
        BodyRef, LockMode, OperationKind, OperationRef, metadata_lock::Binding, range_lock::LockedRange,
    },
    row::key::distribution_hash,
};

use super::{Awaited, messages::Verdict};
use crate::worker::context::Context;

/// What a client may do with a table besides reading it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Usage {
    ReadOnly,
    /// The entries of an index can be locked. Only coordinators write them.
    Entries,
    /// The parts of large values can be inserted. Only coordinators delete them.
    Parts,
    /// Other writes could cascade to a table that the client cannot write.
    InsertOnly,
    Writable,
}

/// A grant, applied to the worker's catalog.
#[derive(Debug)]
pub(super) struct Permissions {
    pub grant: Arc<Grant>,
    /// The tables that the client has used under the catalog of this version.
    tables: BTreeMap<TableId, Usage>,
    catalog: u64,
}

impl Permissions {
    pub fn new(grant: Arc<Grant>) -> Permissions {
        Permissions { grant, tables: BTreeMap::new(), catalog: 0 }
    }

    pub fn check_scan(
        &mut self,
        cx: &Context,
        table: TableId,
        version: u32,
        program: &[u8],
    ) -> Result<(), Verdict> {
        self.table(cx, table, version)?;
        self.plain_body(OperationKind::Read, program).map(drop)
    }

    /// Keys and rows need no check here, because evaluation checks all that it stores.
    pub fn check_operation(
        &mut self,
        cx: &Context,
        session: Incarnation,
        operation: &OperationRef<'_>,
        locks_reads: bool,
    ) -> Result<(), Verdict> {
        let (schema, usage) = self.table(cx, operation.table, operation.schema_version)?;
        let body = self.plain_body(operation.kind, operation.body)?;
        let deny = |action: &str, reason: &str| {
            Err(self.grant.denial(format_args!("{action} table `{}`: {reason}", schema.name)).into())
        };
        match (usage, operation.kind) {
            (Usage::ReadOnly, kind) if kind.writes() => return deny("write to", "its access is read-only"),
            (Usage::ReadOnly, _) if locks_reads || operation.lock != LockMode::None => {
                return deny("lock rows of", "its access is read-only");
            }
            (Usage::Writable | Usage::InsertOnly, OperationKind::LockRange) => {
                return if LockedRange::is_plain(operation) { Ok(()) } else { Err(self.internal()) };
            }
            // This promises foreign keys that an insert of the same row follows.
            (_, OperationKind::Delete) if body.assignments.is_some() => return Err(self.internal()),
            (_, OperationKind::Read) | (Usage::Writable, _) | (Usage::InsertOnly, OperationKind::Insert) => {}
            (Usage::InsertOnly, _) => {
                return deny("change rows of", "a foreign key cascades to a database that it cannot write");
            }
            (Usage::Parts, OperationKind::Insert)
                if operation.key.starts_with(&session.0.to_be_bytes()) && body.expiry.is_none() => {}
            _ => return Err(self.internal()),
        }
        if distribution_hash(schema, operation.key) != Ok(operation.hash) {
            return deny("choose the place of a row in", "the hash does not match the key");
        }
        Ok(())
    }

    fn internal(&self) -> Verdict {
        self.grant.denial("use internal operations").into()
    }

    /// Redis commands, locking scans and scans for changes are all encoded as bodies that do not parse.
    fn plain_body<'a>(&self, kind: OperationKind, body: &'a [u8]) -> Result<BodyRef<'a>, Verdict> {
        BodyRef::parse(kind, body)
            .ok()
            .filter(|_| Binding::split(body).0.is_none())
            .ok_or_else(|| self.internal())
    }

    /// A table that the client may read, in a version that is installed here.
    fn table<'c>(
        &mut self,
        cx: &'c Context,
        id: TableId,
        version: u32,
    ) -> Result<(&'c Schema, Usage), Verdict> {
        let catalog = cx.tables.catalog();
        if std::mem::replace(&mut self.catalog, catalog.version) != catalog.version {
            self.tables.clear();
        }
        // Another worker may know the table already, so the request must not be forwarded unchecked.
        let plan = cx.tables.plan(id).ok_or_else(|| cx.tables.mismatch(id, version))?;
        let usage = match self.tables.get(&id) {
            Some(&usage) => usage,
            None => self.usage(catalog, id).inspect(|&usage| _ = self.tables.insert(id, usage))?,
        };
        if plan.accepts(version) {
            return Ok((&plan.schema, usage));
        }
        // A worker takes a request for the next version as proof that all data nodes know that version.
        Err(match plan.schema.next() {
            Some(next) if next.version == version => Verdict::Wait(Awaited::Schema(id, version)),
            _ => cx.tables.mismatch(id, version).into(),
        })
    }

    fn usage(&self, catalog: &Definitions, id: TableId) -> Result<Usage, Error> {
        let denial = || self.grant.denial(format_args!("access table number {id}"));
        let owner = catalog
            .owner_of(id)
            .filter(|owner| self.grant.permits(Right::Read, &owner.name))
            .ok_or_else(denial)?;
        let usage = match owner.purpose {
            // The client's catalog may have published it already.
            Purpose::Hidden { .. } => {
                return Err(Error::new(
                    ErrorCode::StaleSchema,
                    format!("table number {id} is not yet published on this node"),
                ));
            }
            Purpose::User if owner.id == id && self.cascades_outside(catalog, owner) => Usage::InsertOnly,
            Purpose::User if owner.id == id => Usage::Writable,
            Purpose::User if owner.parts == Some(id) => Usage::Parts,
            Purpose::User if owner.entry_table_ids().any(|entries| entries == id) => Usage::Entries,
            _ => return Err(denial()),
        };
        Ok(if self.grant.permits(Right::Write, &owner.name) { usage } else { Usage::ReadOnly })
    }

    /// Whether referential actions lead from a table to one that the client cannot write.
    fn cascades_outside(&self, catalog: &Definitions, table: &CatalogTable) -> bool {
        let (mut seen, mut parents) = (BTreeSet::from([table.id]), vec![table]);
        while let Some(parent) = parents.pop() {
            for child in catalog.children_of(&parent.name) {
                let mut keys = child.constraints.foreign_keys.iter().filter(|key| key.parent == parent.name);
                if keys.any(|key| key.on_delete.writes() || key.on_update.writes()) && seen.insert(child.id) {
                    if !self.grant.permits(Right::Write, &child.name) {
                        return true;
                    }
                    parents.push(child);
                }
            }
        }
        false
    }
}
