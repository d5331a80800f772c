//! The path of every catalog change: apply it, check the tables that it affects, and record it in the history.

use twofold_proto::{
    catalog::{Definitions, delta::CatalogDelta, sql_profile::SQL_SETTINGS_TABLE},
    error::{Error, ErrorCode},
    format,
    message::{Catalog, CatalogChange},
};

use super::{
    CATALOG_BYTES_MAX, Origin, Register,
    replication::{check_active, check_writable},
};

impl Register {
    /// Applies a change. A failure changes nothing.
    pub(super) fn change_catalog(&mut self, origin: Origin, change: CatalogChange) -> Result<u64, Error> {
        use CatalogChange::{Advance, EndBuild, Patch};
        let before = self.catalog.clone();
        let drops = CatalogDelta::drops_of(&change);
        let is_by_user = drops.is_some() || !matches!(change, Patch(_) | Advance { .. } | EndBuild { .. });
        let applied = match drops {
            Some(drops) => self.drop_all(drops),
            None => self.apply_change(change),
        };
        if let Err(error) = applied.and_then(|_| self.check_change(&before, is_by_user)) {
            self.catalog = before;
            return Err(error);
        }
        if self.replays_before(25) {
            // A later change names the definition that it replaces as its sender has decoded it.
            for id in self.catalog.changed_tables(&before) {
                self.catalog.edit(id, |entry| entry.table = entry.table.as_stored_at_version_24());
            }
        }
        if !self.replays_before(10) && self.catalog.version != before.version {
            self.history.record(&self.catalog.delta_to(&before));
            if self.catalog.identity == 0 {
                // Incarnations are random, and the same on all replicas of the entry.
                self.catalog.identity = origin.incarnation.0;
            }
        }
        Ok(self.catalog.version)
    }

    /// Makes several drops in one version of the catalog.
    fn drop_all(&mut self, drops: Vec<CatalogChange>) -> Result<u64, Error> {
        let version = self.catalog.version;
        for change in drops {
            match self.apply_change(change) {
                Err(error) if error.code != ErrorCode::NoSuchTable => return Err(error),
                _ => self.catalog.version = version,
            }
        }
        Ok(self.changed())
    }

    /// A failure can leave the catalog half changed.
    fn apply_change(&mut self, change: CatalogChange) -> Result<u64, Error> {
        match change {
            CatalogChange::CreateTable(table) => self.create(table),
            CatalogChange::DropTable(name) => self.check_unreferenced(&name).and_then(|()| self.drop(&name)),
            CatalogChange::CreateIndex { table, index } => self.create_index(&table, index),
            CatalogChange::DropIndex { table, index } => self.drop_index(&table, &index),
            CatalogChange::EndBuild { index, view, failure } => self.end_build(index, view, failure),
            CatalogChange::AddColumns { table, columns } => self.add_columns(&table, columns),
            CatalogChange::Advance { view, catalog } => self.advance(view, catalog),
            CatalogChange::CreateView { view, replace } => self.create_view(view, replace),
            CatalogChange::DropView(name) => self.drop_view(&name),
            CatalogChange::TruncateTable(name) => {
                self.check_unreferenced(&name).and_then(|()| self.truncate(&name))
            }
            CatalogChange::CreateConstrained { table, constraints } => {
                self.create_constrained(table, *constraints)
            }
            CatalogChange::ReplaceConstraints { table, old, new } => {
                self.replace_constraints(table, &old, new)
            }
            CatalogChange::DropReferenced(name) => self.drop(&name),
            CatalogChange::TruncateReferenced(name) => self.truncate(&name),
            CatalogChange::AddParts(table) => self.add_parts(table),
            CatalogChange::Redefine { tables, views } => self.redefine(tables, views),
            CatalogChange::CloseTable { table, shadow } => self.close_table(table, shadow),
            CatalogChange::SwapTable(swap) => self.swap_table(*swap),
            CatalogChange::Program(change) => self.change_program(*change),
            CatalogChange::Patch(delta) => self.patch(&delta),
        }
    }

    /// The catalog passed these checks before the change, so only the affected tables can fail them.
    fn check_change(&self, before: &Definitions, is_by_user: bool) -> Result<(), Error> {
        if self.replays_before(10) {
            return Ok(());
        }
        let after = &self.catalog;
        if is_by_user {
            check_writable(before, after)?;
            let settings = |catalog| Definitions::table(catalog, SQL_SETTINGS_TABLE).map(|it| &it.table);
            if !self.replays_before(14) && settings(before) != settings(after) {
                let text = format!("table `{SQL_SETTINGS_TABLE}` is reserved for the setting `sql_profile`");
                return Err(Error::new(ErrorCode::NotSupported, text));
            }
        }
        let affected = after.affected_tables(before);
        let tables = || affected.iter().filter_map(|&id| after.table_by_id(id));
        if !self.replays_before(12) {
            tables().try_for_each(|table| after.check_cache(table))?;
        }
        tables().try_for_each(|new| before.table_by_id(new.id).map_or(Ok(()), |old| new.check_stubs(old)))?;
        if !self.replays_before(24) {
            tables().try_for_each(|table| after.check_way_back(before.table_by_id(table.id), table))?;
        }
        check_active(before, after, &affected)
    }

    /// Whether the catalog may have what was put into it.
    pub(super) fn check_size(&self, what: &str) -> Result<(), Error> {
        // Replicas of older releases decide by the exact size, so only that may refuse a change.
        if !self.replays_before(4) && self.catalog.encoded_bytes_max() <= CATALOG_BYTES_MAX {
            return Ok(());
        }
        let bytes = format::encode(self.applied_version(), &self.catalog).len();
        if bytes <= CATALOG_BYTES_MAX {
            return Ok(());
        }
        let text =
            format!("with {what} the catalog would be {bytes} bytes; the limit is {CATALOG_BYTES_MAX}");
        Err(Error::new(ErrorCode::TooMany, text))
    }

    /// Ends a change, and returns the catalog's new version.
    pub(super) fn changed(&mut self) -> u64 {
        self.reopen_abandoned();
        self.catalog.version += 1;
        self.catalog.version
    }

    /// Continues the catalog's versions from the time of a system restart. Two restarts from the same physical backup repeat the
    /// same epochs, so only this tells their stream positions apart.
    pub(super) fn branch_catalog(&mut self, at_ms: u64) {
        // The upper bits count the rebuilds of the store.
        let version = self.catalog.version >> 48 << 48 | at_ms;
        if !self.replays_before(25) && version > self.catalog.version {
            let before = self.catalog.clone();
            self.catalog.version = version;
            self.history.record(&self.catalog.delta_to(&before));
        }
    }

    /// The catalog as it was at a version.
    ///
    /// # Errors
    /// If the history does not reach back that far, or the version is not known here yet. `Replication` if the history skips it.
    pub(crate) fn catalog_at(&self, version: u64) -> Result<Catalog, Error> {
        Ok(self.history.catalog_at(&self.catalog, version)?.to_catalog())
    }
}

#[cfg(test)]
impl Register {
    pub(super) fn try_change(&mut self, change: CatalogChange) -> Result<u64, Error> {
        let origin =
            Origin { node: twofold_proto::ids::NodeId(1), incarnation: Default::default(), number: 1 };
        self.change_catalog(origin, change)
    }
}
