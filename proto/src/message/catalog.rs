//! Between clients and management nodes: the catalog and its changes.

use std::borrow::Cow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Column, Index, Table, internal_tables, sql_profile::SqlSettings, sql_view::SqlView},
    error::Error,
    format::{ClusterVersion, definition},
    ids::{IndexId, TableId, ViewNumber},
};

/// The schemas.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Catalog {
    /// Grows with every change.
    #[n(0)]
    pub version: u64,
    /// The tables, by id.
    #[cbor(n(1), with = "definition")]
    pub tables: Vec<Table>,
    /// The id of the next table or index.
    #[n(2)]
    pub next_table: u32,
    /// The last indexes that could not be built, for those who wait for them.
    #[n(3)]
    pub failed_builds: Vec<FailedBuild>,
    /// The SQL views. No view has the name of a table.
    #[cbor(n(4), default)]
    pub views: Vec<SqlView>,
    /// For each table that has been truncated, by its present ID: the ID with which it was created.
    #[cbor(n(5), default)]
    pub first_ids: std::collections::BTreeMap<TableId, TableId>,
    /// For each table that has needed one, the table of the parts of its [large values](crate::row::large).
    #[cbor(n(6), default)]
    pub parts: std::collections::BTreeMap<TableId, TableId>,
    /// The constraints of each table that has any.
    #[cbor(n(7), default)]
    pub constraints: std::collections::BTreeMap<TableId, crate::catalog::constraint::Constraints>,
    /// The tables that refuse locks and writes during the cutover of a rebuild. Each has the shadow that is to replace it, or
    /// `None` if it is such a replacement.
    #[cbor(n(9), default)]
    pub closed: std::collections::BTreeMap<TableId, Option<TableId>>,
    /// The stored procedures, functions, triggers and events. Triggers fire in this order.
    #[cbor(n(10), default, with = "definition")]
    pub programs: Vec<crate::catalog::stored_program::StoredProgram>,
    /// A random number that identifies the cluster in stream positions. It is 0 until the first change at cluster version 10.
    #[cbor(n(11), default)]
    pub identity: u64,
    /// The cluster's role in replication.
    #[cbor(n(12), default)]
    pub replication: crate::catalog::replication::Replication,
    /// The values of SET GLOBAL. Requires cluster version 25.
    #[cbor(
        n(13),
        default,
        encode_with = "Encode::encode",
        is_nil = "crate::catalog::globals::Globals::is_empty"
    )]
    pub globals: crate::catalog::globals::Globals,
    /// `sql_profile` and `read_only`, from cluster version 25. Read them with [`SqlSettings::of`].
    #[cbor(n(14), default, encode_with = "Encode::encode", is_nil = "SqlSettings::is_empty")]
    pub sql: SqlSettings,
}

/// An index that could not be built, and was dropped.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct FailedBuild {
    /// Its table.
    #[n(0)]
    pub table: TableId,
    /// Its name.
    #[n(1)]
    pub index: String,
    /// Why.
    #[n(2)]
    pub error: Error,
}

impl Catalog {
    /// All tables that have rows, including the internal ones for unique indexes, copies, large values and stamps.
    pub fn stored(&self) -> impl Iterator<Item = Cow<'_, Table>> {
        self.tables.iter().flat_map(|table| {
            let parts = self.parts.get(&table.id).copied();
            let internal = internal_tables(table, parts, &self.replication).into_iter();
            std::iter::once(Cow::Borrowed(table)).chain(internal.map(Cow::Owned))
        })
    }

    /// The table of this name.
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name == name)
    }

    /// The SQL view of this name.
    pub fn view(&self, name: &str) -> Option<&SqlView> {
        self.views.iter().find(|view| view.name == name)
    }
}

/// A change of the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct CatalogReq {
    /// Comes back in the answer.
    #[n(0)]
    pub request: u32,
    /// What to do.
    #[n(1)]
    pub change: CatalogChange,
}

/// A change of the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub enum CatalogChange {
    /// Create this table; id and version are filled in.
    #[n(0)]
    CreateTable(#[cbor(n(0), with = "definition")] Table),
    /// Drop the table of this name.
    #[n(1)]
    DropTable(#[n(0)] String),
    /// Give a table an index, which is built while reads and writes go on; id and state are filled in.
    #[n(2)]
    CreateIndex {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The index.
        #[cbor(n(1), with = "definition")]
        index: Index,
    },
    /// Drop an index, built or not.
    #[n(3)]
    DropIndex {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The index's name, whatever the case of its letters.
        #[n(1)]
        index: String,
    },
    /// From the management leader alone: the build of an index is over.
    #[n(4)]
    EndBuild {
        /// The index.
        #[n(0)]
        index: IndexId,
        /// The view; void under any other.
        #[n(1)]
        view: ViewNumber,
        /// Why it could not be built: then it is dropped. Else it can be asked now.
        #[cbor(n(2), decode_with = "crate::format::strict")]
        failure: Option<Error>,
    },
    /// Give a table columns; `since` is filled in. They come with its next version, once all data nodes know of it.
    #[n(5)]
    AddColumns {
        /// The table's name.
        #[n(0)]
        table: String,
        /// The columns.
        #[cbor(n(1), with = "definition")]
        columns: Vec<Column>,
    },
    /// From the management leader alone: all that are in this view know this catalog, so what comes in steps takes its next one: versions
    /// of tables, and unique indexes.
    #[n(6)]
    Advance {
        /// The view; void under any other.
        #[n(0)]
        view: ViewNumber,
        /// The version of the catalog; void under any other.
        #[n(1)]
        catalog: u64,
    },
    /// Create an SQL view.
    #[n(7)]
    CreateView {
        /// The view.
        #[n(0)]
        view: SqlView,
        /// Whether it replaces a view of the same name.
        #[n(1)]
        replace: bool,
    },
    /// Drop the SQL view of this name.
    #[n(8)]
    DropView(#[n(0)] String),
    /// Replace the table of this name by an empty one with the same definition and new IDs.
    #[n(9)]
    TruncateTable(#[n(0)] String),
    /// Give this table a table for the parts of large values, unless it has one.
    #[n(10)]
    AddParts(#[n(0)] TableId),
    /// Create a table together with its constraints.
    #[n(11)]
    CreateConstrained {
        /// The table, as for [`CatalogChange::CreateTable`].
        #[cbor(n(0), with = "definition")]
        table: Table,
        /// Its constraints.
        #[n(1)]
        constraints: Box<crate::catalog::constraint::Constraints>,
    },
    /// Replace a table's constraints. Existing rows are not validated.
    #[n(12)]
    ReplaceConstraints {
        /// The table.
        #[n(0)]
        table: TableId,
        /// The constraints that it must have now.
        #[n(1)]
        old: crate::catalog::constraint::Constraints,
        /// The new ones.
        #[n(2)]
        new: crate::catalog::constraint::Constraints,
    },
    /// Drop the table of this name, even if foreign keys reference it.
    #[n(13)]
    DropReferenced(#[n(0)] String),
    /// Truncate the table of this name, even if foreign keys reference it.
    #[n(14)]
    TruncateReferenced(#[n(0)] String),
    /// Change or rename tables and views, all at once and without touching rows. Fails with `TableChanged` if one of them
    /// no longer has the expected definition.
    #[n(15)]
    Redefine {
        /// The tables.
        #[n(0)]
        tables: Vec<crate::catalog::redefine::Redefinition>,
        /// The views.
        #[n(1)]
        views: Vec<crate::catalog::redefine::ViewRename>,
    },
    /// Close a table until it is swapped or its shadow is dropped.
    #[n(19)]
    CloseTable {
        /// The table.
        #[n(0)]
        table: TableId,
        /// Its rebuilt copy.
        #[n(1)]
        shadow: TableId,
    },
    /// Replace a closed table by its shadow.
    #[n(20)]
    SwapTable(#[n(0)] Box<Swap>),
    /// Create, alter or drop a stored procedure, function or trigger.
    #[n(21)]
    Program(#[n(0)] Box<crate::catalog::stored_program::ProgramChange>),
    /// Apply an encoded [`CatalogDelta`](crate::catalog::delta::CatalogDelta), or fail with `TableChanged` if the catalog has
    /// another version. The sender assigns IDs. The answer also waits for joining nodes.
    #[n(22)]
    Patch(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
}

/// See [`CatalogChange::SwapTable`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Swap {
    /// The table that is dropped. The change is refused unless it still has this definition.
    #[cbor(n(0), with = "definition")]
    pub old: Table,
    /// The table that replaces it.
    #[n(1)]
    pub shadow: TableId,
    /// The name that the shadow gets.
    #[n(2)]
    pub name: String,
    /// The change of the table's constraints. Those of the shadow are discarded.
    #[n(3)]
    pub constraints: crate::catalog::constraint::Revision,
}

/// Whether it was done. By then every `up` data node knows the new catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CatalogConf {
    /// The request's number.
    pub request: u32,
    /// The catalog's version with the change, or why not.
    pub result: Result<u64, Error>,
}
