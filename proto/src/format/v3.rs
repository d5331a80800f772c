//! The frozen metadata layout of release 0.1.0. Never change or reorder anything here.
//!
//! That release wrote bincode, which has no field tags. This module spells the layout out, so that it does not follow
//! the Rust types when they change. A field added to one of them fails to compile until it is listed under `later`.

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use super::definition::Definition;
use crate::{
    catalog::{
        Column, Index, Table,
        constraint::{Check, CheckState, Constraints, ForeignKey, ReferentialAction, Revision},
        redefine::{Redefinition, ViewRename},
        schema::{ColumnType, IndexState},
        sql_view::SqlView,
        stored_program::{Activation, ProgramChange, ProgramKey, ProgramKind, StoredProgram, TriggerEvent},
    },
    config::{
        Address, ApiNodeConfig, CertificateId, ClusterConfig, DEFAULT_CHANGE_RETENTION,
        DEFAULT_SNAPSHOT_MEMORY, DEFAULT_TRANSACTION_MEMORY, DataNodeConfig, ManagementNodeConfig,
        MemcachedPrefix,
    },
    error::{Error, ErrorCode},
    ids::{Epoch, GroupId, Incarnation, IndexId, NodeId, TableId, ViewNumber, WorkerId},
    message::{Catalog, CatalogChange, CatalogReq, FailedBuild, RegisterConf, Swap},
    row::{collation::Collation, value::Value},
    view::{Cut, Leases, Member, MemberState, PastView, View},
    wire::{Malformed, Reader, Writer},
};

/// A type's encoding at cluster version 3. Every value takes at least one byte, which bounds decoding.
pub trait Layout: Sized {
    /// Appends the value.
    fn write_v3(&self, out: &mut Vec<u8>);

    /// Reads one value.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed>;
}

/// Implements [`Layout`] for structs, from their fields in stored order. `later` fields are not written, and are read
/// as the value after `=`, or as the default of their type.
#[macro_export]
macro_rules! v3_structs {
    (@default) => { Default::default() };
    (@default $value:expr) => { $value };
    ($($type:ty { $($field:tt),* } $(later { $($later:ident $(= $value:expr)?),* })?;)*) => {$(
        impl $crate::format::v3::Layout for $type {
            fn write_v3(&self, out: &mut Vec<u8>) {
                $($crate::format::v3::Layout::write_v3(&self.$field, out);)*
            }

            fn read_v3(reader: &mut $crate::wire::Reader<'_>) -> Result<Self, $crate::wire::Malformed> {
                Ok(Self {
                    $($field: $crate::format::v3::Layout::read_v3(reader)?,)*
                    $($($later: $crate::v3_structs!(@default $($value)?),)*)?
                })
            }
        }
    )*};
}

/// Implements [`Layout`] for enums, from the stored number and the fields of each variant.
#[macro_export]
macro_rules! v3_enums {
    ($($type:ty { $($tag:literal $variant:ident $(($inner:ident))? $({ $($field:ident),* })?),* };)*) => {$(
        impl $crate::format::v3::Layout for $type {
            fn write_v3(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($inner))? $({ $($field),* })? => {
                        out.push($tag);
                        $($crate::format::v3::Layout::write_v3($inner, out);)?
                        $($($crate::format::v3::Layout::write_v3($field, out);)*)?
                    }
                )*}
            }

            fn read_v3(reader: &mut $crate::wire::Reader<'_>) -> Result<Self, $crate::wire::Malformed> {
                match reader.u8()? {
                    $($tag => {
                        $(let $inner = $crate::format::v3::Layout::read_v3(reader)?;)?
                        $($(let $field = $crate::format::v3::Layout::read_v3(reader)?;)*)?
                        Ok(Self::$variant $(($inner))? $({ $($field),* })?)
                    })*
                    _ => Err($crate::wire::Malformed(stringify!($type))),
                }
            }
        }
    )*};
}

v3_structs! {
    NodeId { 0 };
    WorkerId { 0 };
    GroupId { 0 };
    TableId { 0 };
    IndexId { 0 };
    Incarnation { 0 };
    ViewNumber { 0 };
    Epoch { 0 };
    Range<u64> { start, end };
    Error { code, text };
    Redefinition { old, new, constraints };
    ViewRename { old, name };
    CertificateId { issuer, serial };

    Address { host, port };
    ManagementNodeConfig { id, address, web_port };
    DataNodeConfig { id, address, workers };
    ApiNodeConfig { id, host, grpc_port, memcached_port, sql_port, metrics_port, threads } later {
        redis_port, http_port
    };
    MemcachedPrefix { prefix, table, key, values, flags };
    ClusterConfig {
        name, replicas, partitions, data_memory, redo_bytes, flush_ms, heartbeat_ms, lease_ms, failure_ms,
        epoch_ms, lock_wait_timeout_ms, idle_transaction_ms, version, management_nodes, data_nodes, api_nodes,
        memcached
    } later {
        transaction_memory = DEFAULT_TRANSACTION_MEMORY, snapshot_memory = DEFAULT_SNAPSHOT_MEMORY,
        snapshot_repeatable_read, change_retention = DEFAULT_CHANGE_RETENTION, roster, durability, certificates
    };

    Member { node, incarnation, state, workers, restored };
    Leases { held_ms, feared_ms };
    Cut { restart, epoch };
    PastView { number, restart, members } later { topology };
    View { number, restart, members, history, cuts, rebuilt_from, leases } later { topology };

    FailedBuild { table, index, error };
    Catalog { version, tables, next_table, failed_builds } later {
        views, first_ids, parts, constraints, closed, programs, identity, replication, globals, sql
    };
    // Never stored at version 3. A client that has not learned the cluster version yet may send it so.
    SqlView { name, query, columns, lists_columns, collation, algorithm, definer_user, definer_host, invoker };
    StoredProgram {
        kind, database, name, parameters, returns, body, activation, definer_user, definer_host, invoker, deterministic,
        data_access, comment, sql_mode, client_charset, collation, database_collation, created, altered
    } later { schedule };
    Activation { table, event, after };
    ProgramKey { database, kind, name };
    Swap { old, shadow, name, constraints };
    Revision { old, new, renamed_columns };
    Constraints { checks, foreign_keys, implicit_indexes };
    Check { name, text, program, state };
    ForeignKey { name, columns, parent, parent_columns, on_delete, on_update, is_pending };
    CatalogReq { request, change };
    RegisterConf { view, catalog, took_part, config };
}

v3_enums! {
    MemberState { 0 Syncing, 1 Ready, 2 Up };
    Value { 0 Null, 1 Bool(value), 2 Int(value), 3 UInt(value), 4 Float(value), 5 Text(value), 6 Binary(value) };
    ColumnType {
        0 Bool, 1 I8, 2 I16, 3 I32, 4 I64, 5 U8, 6 U16, 7 U32, 8 U64, 9 F32, 10 F64, 11 Date, 12 DateTime,
        13 Timestamp, 14 Text { max_chars }, 15 Binary { max_bytes }
    };
    // Release 0.1.0 has only the first three. Development builds stored the next three before there was a version 4.
    Collation {
        0 Binary, 1 ContractingAiCi, 2 GeneralCi, 3 PaddedBinary, 4 Mb3Binary, 5 Mb3GeneralCi,
        6 UnicodeCi, 7 Unicode520Ci, 8 Mb3UnicodeCi, 9 Mb3Unicode520Ci, 10 Latin1SwedishCi, 11 Latin1GeneralCi,
        12 Latin1Binary, 13 AsciiGeneralCi, 14 AsciiBinary, 15 Latin1GeneralCs, 16 AsCi, 17 AsCs, 18 AiCi
    };
    IndexState { 0 Announced, 1 DeleteOnly, 2 Building { since }, 3 Public, 4 Withdrawn, 5 Leaving };
    CheckState { 0 NotEnforced, 1 Adding, 2 Enabling, 3 Enforced };
    ReferentialAction { 0 NoAction, 1 Restrict, 2 Cascade, 3 SetNull, 4 SetDefault };
    ProgramKind { 0 Procedure, 1 Function, 2 Trigger, 3 Event };
    TriggerEvent { 0 Insert, 1 Update, 2 Delete };
    ProgramChange { 0 Create { program, precedes }, 1 Replace { old, new }, 2 Drop(key), 3 DropAll(database) };
    CatalogChange {
        0 CreateTable(table), 1 DropTable(name), 2 CreateIndex { table, index }, 3 DropIndex { table, index },
        4 EndBuild { index, view, failure }, 5 AddColumns { table, columns }, 6 Advance { view, catalog },
        7 CreateView { view, replace }, 8 DropView(name), 9 TruncateTable(name), 10 AddParts(table),
        11 CreateConstrained { table, constraints }, 12 ReplaceConstraints { table, old, new },
        13 DropReferenced(name), 14 TruncateReferenced(name),
        15 Redefine { tables, views },
        19 CloseTable { table, shadow }, 20 SwapTable(swap), 21 Program(change), 22 Patch(delta)
    };
    ErrorCode {
        0 Malformed, 1 NoSuchTable, 2 StaleSchema, 3 TooLarge, 4 RowTooLarge, 5 KeyTooLarge, 6 BadColumn,
        7 BadValue, 8 TableExists, 9 BadTable, 10 DuplicateKey, 11 NoSuchRow, 12 ConditionFalse, 13 NotSupported,
        14 IndexExists, 15 NoSuchIndex, 16 DuplicateEntry, 17 ColumnExists, 18 NotKnown, 19 AccessDenied,
        20 Deadlock, 21 LockWaitTimeout, 22 PrimaryChanged, 23 NoSuchTransaction, 24 TransactionFailed,
        25 NotServing, 26 Stopping, 27 Overloaded, 28 OutcomePending, 29 Timeout, 30 TableFull, 31 TooMany,
        32 BadConfig, 33 JoinRefused, 34 NoLeader, 35 LastOfGroup, 36 NoSuchNode, 37 RegisterLost, 38 NotRunning,
        39 NotRebuilt, 40 BadSetting, 41 Internal, 42 SnapshotTooOld, 43 TableChanged, 44 NoParentRow,
        45 RowIsReferenced, 46 CheckViolated, 47 CascadeTooDeep, 48 NeededByConstraint, 49 StreamGap, 50 ReadOnly,
        51 Replication, 52 TopologyRefused, 53 DiskFull, 54 RowDamaged, 55 HasTrigger
    };
}

/// Definitions have the layout of their old form.
macro_rules! definitions {
    ($($type:ty),*) => {$(
        impl Layout for $type {
            fn write_v3(&self, out: &mut Vec<u8>) {
                self.to_old().write_v3(out);
            }

            fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                Layout::read_v3(reader).map(Self::from_old)
            }
        }
    )*};
}

definitions!(Table, Column, Index);

/// Scalars are delegated to the pinned bincode.
macro_rules! scalars {
    ($($type:ty),*) => {$(
        impl Layout for $type {
            fn write_v3(&self, out: &mut Vec<u8>) {
                bincode::encode_into_std_write(self, out, bincode::config::standard())
                    .expect("writing to a vector cannot fail");
            }

            fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let (value, length) = bincode::decode_from_slice(reader.rest(), bincode::config::standard())
                    .map_err(|_| Malformed("metadata"))?;
                reader.bytes(length)?;
                Ok(value)
            }
        }
    )*};
}

scalars!(bool, u8, u16, u32, u64, usize, i64, f64);

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    bytes.len().write_v3(out);
    out.put(bytes);
}

impl Layout for Cow<'_, [u8]> {
    fn write_v3(&self, out: &mut Vec<u8>) {
        write_bytes(self, out);
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let length = usize::read_v3(reader)?;
        Ok(reader.bytes(length)?.to_vec().into())
    }
}

macro_rules! strings {
    ($($type:ty),*) => {$(
        impl Layout for $type {
            fn write_v3(&self, out: &mut Vec<u8>) {
                write_bytes(self.as_bytes(), out);
            }

            fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let bytes = Cow::<[u8]>::read_v3(reader)?.into_owned();
                String::from_utf8(bytes).map(Into::into).map_err(|_| Malformed("text"))
            }
        }
    )*};
}

strings!(String, Cow<'_, str>);

macro_rules! sequences {
    ($($type:ident),*) => {$(
        impl<T: Layout> Layout for $type<T> {
            fn write_v3(&self, out: &mut Vec<u8>) {
                self.len().write_v3(out);
                self.iter().for_each(|item| item.write_v3(out));
            }

            fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                (0..usize::read_v3(reader)?).map(|_| T::read_v3(reader)).collect()
            }
        }
    )*};
}

sequences!(Vec, VecDeque);

impl<K: Layout + Ord, V: Layout> Layout for BTreeMap<K, V> {
    fn write_v3(&self, out: &mut Vec<u8>) {
        self.len().write_v3(out);
        for (key, value) in self {
            key.write_v3(out);
            value.write_v3(out);
        }
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..usize::read_v3(reader)?).map(|_| Ok((K::read_v3(reader)?, V::read_v3(reader)?))).collect()
    }
}

impl<A: Layout, B: Layout> Layout for (A, B) {
    fn write_v3(&self, out: &mut Vec<u8>) {
        self.0.write_v3(out);
        self.1.write_v3(out);
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::read_v3(reader)?, B::read_v3(reader)?))
    }
}

impl<T: Layout> Layout for Option<T> {
    fn write_v3(&self, out: &mut Vec<u8>) {
        self.is_some().write_v3(out);
        if let Some(value) = self {
            value.write_v3(out);
        }
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::read_v3(reader)?.then(|| T::read_v3(reader)).transpose()
    }
}

impl<T: Layout> Layout for Box<T> {
    fn write_v3(&self, out: &mut Vec<u8>) {
        T::write_v3(self, out);
    }

    fn read_v3(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        T::read_v3(reader).map(Box::new)
    }
}
