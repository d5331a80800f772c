//! Catalog patches, and the schema changes that replication forbids. See `docs/operating/replication.md`.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{
        CatalogTable, Definitions, Table,
        delta::CatalogDelta,
        replication::{SITES_MAX, read_only},
        sql_profile::refused_as_read_only,
    },
    error::{Error, ErrorCode},
    ids::TableId,
};

use super::{
    Register, first_table,
    tables::{check, check_count},
};

impl Register {
    pub(super) fn patch(&mut self, delta: &[u8]) -> Result<u64, Error> {
        let delta = CatalogDelta::parse(delta)?;
        let (version, next_table) = (self.catalog.version, self.catalog.next_table);
        if delta.from != version {
            return Err(Error::new(ErrorCode::TableChanged, "the catalog was changed concurrently"));
        }
        self.catalog.apply(&delta)?;
        self.catalog.version = version;
        self.catalog.next_table =
            self.catalog.next_table.max(next_table).max(first_table(self.view().number));
        for entry in &delta.tables {
            check(&entry.table, self.applied_version())?;
            entry.constraints.check_for(&entry.table)?;
        }
        let catalog = &self.catalog;
        check_count(catalog.table_count())?;
        let mut ids = BTreeSet::new();
        let mut is_valid =
            |table: &Table| table.id.0 < catalog.next_table && table.check().is_ok() && ids.insert(table.id);
        if !catalog
            .tables()
            .all(|table| is_valid(&table.table) && catalog.internal_tables(table).iter().all(&mut is_valid))
            || catalog.replication.site > SITES_MAX
        {
            return Err(Error::new(
                ErrorCode::Malformed,
                "the catalog patch has an invalid ID or internal table",
            ));
        }
        let views = catalog.views().iter().map(|view| &view.name);
        if let Some(name) =
            catalog.tables().map(|table| &table.name).chain(views).find(|name| catalog.is_ambiguous(name))
        {
            return Err(Error::new(ErrorCode::TableExists, format!("table or view `{name}` already exists")));
        }
        self.check_size("the new definitions")?;
        Ok(self.changed())
    }
}

/// Refuses the schema changes of clients on a standby, and while `read_only` is set.
pub(super) fn check_writable(before: &Definitions, after: &Definitions) -> Result<(), Error> {
    let refusal = match before.replication.standby {
        Some(_) => read_only,
        None if before.sql_settings().is_read_only => refused_as_read_only,
        None => return Ok(()),
    };
    let closing = after.closed.keys().filter(|id| !before.closed.contains_key(id));
    let changed = after.changed_tables(before).into_iter().chain(closing.copied());
    let mut tables = changed.flat_map(|id| [before.table_by_id(id), after.table_by_id(id)]).flatten();
    // Even a read creates the empty tables of a Redis database.
    let is_new_for_redis =
        |table: &CatalogTable| table.purpose.is_redis() && before.table(&table.name).is_none();
    match tables
        .find(|table| before.is_read_only(table) || before.is_frozen(table) && !is_new_for_redis(table))
    {
        Some(table) => Err(refusal(&format!("table `{}`", table.name))),
        None if !before.has_objects_of(after) => Err(refusal("views or stored programs")),
        None => Ok(()),
    }
}

/// Sites match tables and columns by name, and a replaced table would lose its stamps.
pub(super) fn check_active(
    before: &Definitions,
    after: &Definitions,
    affected: &BTreeSet<TableId>,
) -> Result<(), Error> {
    let needs_check = |id: &&TableId| affected.contains(id) || !before.replication.active.contains_key(id);
    for id in after.replication.active.keys().filter(needs_check) {
        let old = before
            .table_by_id(*id)
            .ok_or_else(|| Error::new(ErrorCode::Malformed, "unknown active-active table"))?;
        let keeps_names = |new: &Table| {
            old.name == new.name
                && old.columns.iter().zip(&new.columns).all(|(old, new)| old.name == new.name)
        };
        // Each site would fill the existing rows from its own clock.
        let adds_time =
            |new: &CatalogTable| new.columns.iter().skip(old.columns.len()).any(|it| it.default_now);
        let obstacle = match after.table_by_id(*id).filter(|_| !after.closed.contains_key(id)) {
            Some(new) if adds_time(new) => Some("a column with DEFAULT CURRENT_TIMESTAMP is added"),
            Some(new) if keeps_names(new) => after.obstacle_to_convergence(new),
            Some(_) => Some("it or one of its columns is renamed"),
            None => Some("it is truncated, rebuilt or replaced, or loses a column"),
        };
        if let Some(obstacle) = obstacle {
            let text = format!("active-active table `{}` cannot converge if {obstacle}", old.name);
            return Err(Error::new(ErrorCode::Replication, text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use twofold_proto::catalog::TableComment;
    use twofold_proto::{
        catalog::{
            Column, Index,
            disk_table::Storage,
            eviction::EVICT_LRU,
            hidden::hidden_name,
            redefine::Redefinition,
            replication::{ActiveTable, Standby},
            schema::ColumnType,
        },
        format::ClusterVersion,
        ids::{Incarnation, NodeId, TableId},
        message::{Catalog, CatalogChange},
    };

    use super::*;
    use crate::{register::Origin, testing::table};

    fn change(register: &mut Register, change: CatalogChange) -> Result<u64, ErrorCode> {
        let origin = Origin { node: NodeId(1), incarnation: Incarnation(7), number: 1 };
        register.change_catalog(origin, change).map_err(|error| error.code)
    }

    /// A register with the table `t`, after a patch.
    fn patched(edit: impl Fn(&mut Catalog)) -> Register {
        let mut register = Register::default();
        change(&mut register, CatalogChange::CreateTable(table("t"))).unwrap();
        let mut wanted = register.catalog().clone();
        edit(&mut wanted);
        let patch = CatalogChange::Patch(CatalogDelta::between(register.catalog(), &wanted).to_bytes());
        assert_eq!(change(&mut register, patch.clone()), Ok(2));
        assert_eq!(change(&mut register, patch), Err(ErrorCode::TableChanged));
        register
    }

    #[test]
    fn the_history_survives_a_snapshot_and_is_bounded() {
        let mut register = patched(|_| ());
        let before = register.catalog().clone();
        change(&mut register, CatalogChange::TruncateTable("t".into())).unwrap();
        change(&mut register, CatalogChange::DropTable("t".into())).unwrap();
        assert_eq!(Register::decode(&register.encode()).unwrap().catalog_at(2), Ok(before));
        for _ in 0..6 {
            let large = Table { comment: TableComment::new("c".repeat(1 << 20)), ..table("t") };
            change(&mut register, CatalogChange::CreateTable(large)).unwrap();
            change(&mut register, CatalogChange::DropTable("t".into())).unwrap();
        }
        assert_eq!(register.catalog_at(2).unwrap_err().code, ErrorCode::StreamGap);
    }

    #[test]
    fn a_standby_accepts_only_temporary_tables() {
        let mut register = patched(|catalog| catalog.replication.standby = Some(Standby::default()));
        let before = register.clone();
        for refused in [CatalogChange::CreateTable(table("u")), CatalogChange::DropTable("t".into())] {
            assert_eq!(change(&mut register, refused), Err(ErrorCode::ReadOnly));
        }
        assert_eq!(register, before);
        assert_eq!(change(&mut register, CatalogChange::CreateTable(table(&hidden_name(5, 1)))), Ok(3));
    }

    #[test]
    fn no_change_invalidates_the_stubs_of_a_disk_table() {
        let mut register = Register::default();
        let columns = ["id", "indexed", "cold"].map(|name| Column::new(name, ColumnType::I64)).into();
        let table = Table { indexes: vec![Index::new("i", vec![1])], ..Table::new("t", columns, vec![0]) };
        change(&mut register, CatalogChange::CreateTable(table.on_disk())).unwrap();
        let (before, old) = (register.clone(), register.catalog().tables[0].clone());
        for new in [
            Table { storage: Storage::Memory, ..old.clone() },
            Table { indexes: vec![Index::new("cold", vec![1, 2])], ..old.clone() },
            Table { comment: TableComment::new(EVICT_LRU), ..old.clone() }.on_disk(),
        ] {
            let wanted = Catalog { tables: vec![new.clone()], ..before.catalog().clone() };
            let patch = CatalogChange::Patch(CatalogDelta::between(before.catalog(), &wanted).to_bytes());
            let tables = vec![Redefinition { old: old.clone(), new: new.clone(), constraints: None }];
            for refused in [patch, CatalogChange::Redefine { tables, views: Vec::new() }] {
                assert_eq!(change(&mut register, refused), Err(ErrorCode::NotSupported));
            }
        }
        assert_eq!(register, before);

        let create =
            || CatalogChange::CreateIndex { table: "t".into(), index: Index::unique("u", vec![1, 0]) };
        change(&mut register, create()).unwrap();
        for index in ["i", "u"] {
            change(&mut register, CatalogChange::DropIndex { table: "t".into(), index: index.into() })
                .unwrap();
        }
        assert_eq!(change(&mut register, create()), Err(ErrorCode::NotSupported));
    }

    #[test]
    fn no_change_gives_a_table_a_durability_before_version_25() {
        let before = patched(|_| {}).catalog().clone();
        let old = before.tables[0].clone();
        let new = Table { durability: Some(twofold_proto::Durability::Memory), ..old.clone() };
        let restored = Catalog { tables: vec![new.clone()], ..before.clone() };
        let tables = vec![Redefinition { old, new: new.clone(), constraints: None }];
        for change in [
            CatalogChange::CreateTable(new),
            CatalogChange::Redefine { tables, views: Vec::new() },
            CatalogChange::Patch(CatalogDelta::between(&before, &restored).to_bytes()),
        ] {
            let refused = ClusterVersion::V24.objection(&change).unwrap();
            assert!(refused.text.starts_with("a table's DURABILITY requires cluster version 25"));
            assert_eq!(ClusterVersion::V25.objection(&change), None);
        }
    }

    #[test]
    fn several_drops_make_one_version() {
        let mut register = patched(|_| {});
        let version = change(&mut register, CatalogChange::CreateTable(table("u"))).unwrap();
        let drops = ["t", "missing", "u"].map(|name| CatalogChange::DropTable(name.into()));
        let patch = CatalogDelta::dropping(drops.to_vec());
        assert_eq!(change(&mut register, patch), Ok(version + 1));
        assert_eq!(register.catalog().stored().count(), 0);
    }

    #[test]
    fn an_active_table_stays_able_to_converge() {
        let mut register = patched(|catalog| {
            let active = ActiveTable { stamps: TableId(catalog.next_table), is_ready: true };
            catalog.replication.active.insert(catalog.tables[0].id, active);
            catalog.next_table += 1;
        });
        let unique = CatalogChange::CreateIndex { table: "t".into(), index: Index::unique("u", vec![0]) };
        for refused in [unique, CatalogChange::TruncateTable("t".into())] {
            assert_eq!(change(&mut register, refused), Err(ErrorCode::Replication));
        }
        assert_eq!(change(&mut register, CatalogChange::DropTable("t".into())), Ok(3));
        assert_eq!(register.catalog().stored().count(), 0);
    }
}
