//! The catalog changes that replace a table by its rebuilt copy. See `docs/internals/schema-changes.md`.

use twofold_proto::{
    catalog::Table,
    error::{Error, ErrorCode},
    ids::TableId,
    message::Swap,
};

use super::{Register, tables::check};

fn changed_concurrently(what: &str) -> Error {
    Error::new(ErrorCode::TableChanged, format!("{what} during the rebuild"))
}

impl Register {
    pub(super) fn close_table(&mut self, table: TableId, shadow: TableId) -> Result<u64, Error> {
        if table == shadow || self.catalog.table_by_id(table).and(self.catalog.table_by_id(shadow)).is_none()
        {
            return Err(changed_concurrently("the table was dropped, truncated or replaced"));
        }
        if self.catalog.closed.get(&table).is_some_and(|other| *other != Some(shadow)) {
            return Err(changed_concurrently("another statement altered the table"));
        }
        self.catalog.closed.insert(table, Some(shadow));
        Ok(self.changed())
    }

    pub(super) fn swap_table(&mut self, Swap { old, shadow, name, constraints }: Swap) -> Result<u64, Error> {
        // A client repeats a change whose answer was lost.
        if self.catalog.table_by_id(old.id).is_none()
            && self.catalog.table(&name).is_some_and(|table| table.id == shadow)
        {
            return Ok(self.catalog.version);
        }
        let (Some(from), Some(to)) = (self.catalog.table_by_id(old.id), self.catalog.table_by_id(shadow))
        else {
            return Err(changed_concurrently("the table or its copy was dropped"));
        };
        if self.catalog.closed.get(&old.id) != Some(&Some(shadow)) {
            return Err(changed_concurrently("the table was reopened"));
        }
        if from.table != old {
            return Err(changed_concurrently("another statement altered the table"));
        }
        if name != old.name && (self.catalog.table(&name).is_some() || self.catalog.view(&name).is_some()) {
            return Err(Error::new(ErrorCode::TableExists, format!("table `{name}` already exists")));
        }
        let (before, renamed) = (from.table.clone(), Table { name, ..to.table.clone() });
        check(&renamed, self.applied_version())?;
        self.revise_constraints(&before, &renamed, constraints)?;
        self.follow_renames(&[(shadow, old.name, renamed.name.clone())]);
        self.catalog.edit(shadow, |entry| entry.table.name = renamed.name);
        self.catalog.remove(old.id);
        // A worker that has not heard of the swap still answers reads of the old table, so the rows must not change yet.
        self.catalog.closed.insert(shadow, None);
        Ok(self.changed())
    }

    /// Reopens the tables whose shadows are gone, and forgets those that are gone themselves.
    pub(super) fn reopen_abandoned(&mut self) {
        let mut closed = std::mem::take(&mut self.catalog.closed);
        let exists = |id: TableId| self.catalog.table_by_id(id).is_some();
        closed.retain(|&table, shadow| exists(table) && shadow.is_none_or(exists));
        self.catalog.closed = closed;
    }
}

#[cfg(test)]
mod tests {

    use twofold_proto::catalog::Index;

    use super::*;
    use crate::testing::table;

    /// A register with the closed table `t`, and the swap that replaces it.
    fn closed() -> (Register, Swap) {
        let mut register = Register::default();
        register.create(table("t")).unwrap();
        register.create(table("shadow")).unwrap();
        let (old, shadow) = (register.catalog().tables[0].clone(), register.catalog().tables[1].id);
        register.close_table(old.id, shadow).unwrap();
        (register, Swap { old, shadow, name: "t".into(), constraints: Default::default() })
    }

    #[test]
    fn the_new_table_opens_once_all_nodes_know_it() {
        let (mut register, swap) = closed();
        register.assert_snapshot_is_whole();
        let version = register.swap_table(swap.clone()).unwrap();
        assert_eq!(register.swap_table(swap.clone()), Ok(version));
        let tables: Vec<_> = register.catalog().tables.iter().map(|table| (table.id, &*table.name)).collect();
        assert_eq!(tables, [(swap.shadow, "t")]);
        assert_eq!(register.catalog().closed, [(swap.shadow, None)].into());
        register.advance(register.view().number, version).unwrap();
        assert!(register.catalog().closed.is_empty());
    }

    #[test]
    fn dropping_the_shadow_reopens_the_table_and_voids_the_swap() {
        let (mut register, swap) = closed();
        register.advance(register.view().number, register.catalog().version).unwrap();
        assert_eq!(register.catalog().closed.len(), 1);
        register.drop("shadow").unwrap();
        assert!(register.catalog().closed.is_empty());
        assert_eq!(register.swap_table(swap).unwrap_err().code, ErrorCode::TableChanged);
    }

    #[test]
    fn a_concurrent_schema_change_voids_the_swap() {
        let (mut register, swap) = closed();
        register.create_index("t", Index::new("new", vec![1])).unwrap();
        assert_eq!(register.swap_table(swap).unwrap_err().code, ErrorCode::TableChanged);
    }
}
