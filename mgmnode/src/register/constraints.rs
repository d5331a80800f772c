//! Stores [constraints](twofold_proto::catalog::constraint), and refuses schema changes that would break a foreign key.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{
        CatalogTable, Index, Table,
        constraint::{Constraints, Revision, rename_columns},
    },
    error::{Error, ErrorCode},
    ids::TableId,
};

use super::Register;

fn changed_concurrently(table: &str) -> Error {
    Error::new(
        ErrorCode::TableChanged,
        format!("the constraints of table `{table}` were changed concurrently"),
    )
}

impl Register {
    pub(super) fn create_constrained(
        &mut self,
        table: Table,
        constraints: Constraints,
    ) -> Result<u64, Error> {
        constraints.check_for(&table)?;
        let name = table.name.clone();
        let changed = self.create(table)?;
        self.store_constraints(self.named(&name)?.id, constraints)?;
        Ok(changed)
    }

    /// Succeeds without a change if the table has the new constraints already: a client may repeat its request.
    pub(super) fn replace_constraints(
        &mut self,
        id: TableId,
        old: &Constraints,
        new: Constraints,
    ) -> Result<u64, Error> {
        let Some(table) = self.catalog.table_by_id(id) else {
            let text = format!("table number {id} was dropped or replaced concurrently");
            return Err(Error::new(ErrorCode::TableChanged, text));
        };
        if table.constraints == new {
            return Ok(self.catalog.version);
        }
        if table.constraints != *old {
            return Err(changed_concurrently(&table.name));
        }
        new.check_for(table)?;
        self.store_constraints(id, new)?;
        Ok(self.changed())
    }

    /// Gives `new`, which replaces `old`, its constraints.
    pub(super) fn revise_constraints(
        &mut self,
        old: &Table,
        new: &Table,
        revision: Revision,
    ) -> Result<(), Error> {
        if self.catalog.table_by_id(old.id).is_none_or(|table| table.constraints != revision.old) {
            return Err(changed_concurrently(&old.name));
        }
        revision.new.check_for(new)?;
        self.store_constraints(new.id, revision.new)?;
        let others: Vec<TableId> = self.catalog.children_of(&old.name).map(|child| child.id).collect();
        for id in others.into_iter().filter(|id| *id != new.id) {
            self.catalog.edit(id, |child| {
                for key in child.constraints.foreign_keys.iter_mut().filter(|key| key.parent == old.name) {
                    rename_columns(&mut key.parent_columns, &revision.renamed_columns);
                }
            });
        }
        Ok(())
    }

    /// Makes all constraints follow simultaneous renames of tables, each given with its ID, old name and new name.
    pub(super) fn follow_renames(&mut self, renames: &[(TableId, String, String)]) {
        self.rename_trigger_tables(renames);
        let children = renames.iter().flat_map(|(_, old, _)| self.catalog.children_of(old));
        let ids: BTreeSet<TableId> =
            children.map(|child| child.id).chain(renames.iter().map(|(id, ..)| *id)).collect();
        for id in ids {
            self.catalog.edit(id, |entry| {
                for key in &mut entry.constraints.foreign_keys {
                    if let Some((.., new)) = renames.iter().find(|(_, old, _)| *old == key.parent) {
                        key.parent.clone_from(new);
                    }
                }
                if let Some((_, old, new)) = renames.iter().find(|(renamed, ..)| *renamed == id) {
                    entry.constraints.rename_table(old, new);
                }
            });
        }
    }

    fn store_constraints(&mut self, id: TableId, constraints: Constraints) -> Result<(), Error> {
        let is_empty = constraints.is_empty();
        self.catalog.edit(id, |entry| entry.constraints = constraints);
        if is_empty { Ok(()) } else { self.check_size("the constraints") }
    }

    /// Fails if a foreign key of another table references this one.
    pub(super) fn check_unreferenced(&self, name: &str) -> Result<(), Error> {
        let table = self.named(name)?;
        let resolved = self.catalog.resolved_constraints(table);
        let mut children = resolved.iter().flat_map(|constraints| &constraints.from_children);
        let Some(relation) = children.find(|relation| relation.child != table.id) else { return Ok(()) };
        let text = format!(
            "table `{name}` is referenced by foreign key `{}` of table `{}`",
            relation.key.name, relation.child_name
        );
        Err(Error::new(ErrorCode::NeededByConstraint, text))
    }

    /// Fails if a foreign key needs this index.
    pub(super) fn check_index_unneeded(&self, table: &CatalogTable, index: &Index) -> Result<(), Error> {
        if self
            .catalog
            .resolved_constraints(table)
            .is_some_and(|constraints| constraints.depend_on(table, index))
        {
            let text = format!("index `{}` of table `{}` is needed by a foreign key", index.name, table.name);
            return Err(Error::new(ErrorCode::NeededByConstraint, text));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use twofold_proto::catalog::{
        Column, Index,
        constraint::{ForeignKey, ReferentialAction},
        schema::ColumnType,
    };

    use super::*;

    fn table(name: &str) -> Table {
        let columns = ["id", "other"].map(|name| Column::new(name, ColumnType::I32)).to_vec();
        Table { indexes: vec![Index::unique("other", vec![1])], ..Table::new(name, columns, vec![0]) }
    }

    fn referencing(column: &str) -> Constraints {
        let key = ForeignKey {
            name: "fk".into(),
            columns: vec![column.into()],
            parent: "parent".into(),
            parent_columns: vec!["other".into()],
            on_delete: ReferentialAction::Cascade,
            on_update: ReferentialAction::NoAction,
            is_pending: false,
        };
        Constraints { foreign_keys: vec![key], ..Constraints::default() }
    }

    fn register() -> Register {
        let mut register = Register::default();
        register.create(table("parent")).unwrap();
        register.create_constrained(table("child"), referencing("other")).unwrap();
        register
    }

    #[test]
    fn a_foreign_key_keeps_its_parent_and_its_indexes() {
        let mut register = register();
        let before = register.clone();
        let refusals = [
            register.check_unreferenced("parent").unwrap_err(),
            register.drop_index("parent", "other").unwrap_err(),
            register.drop_index("child", "other").unwrap_err(),
        ];
        assert_eq!(refusals.map(|error| error.code), [ErrorCode::NeededByConstraint; 3]);
        let unindexed = register.create_constrained(table("third"), referencing("id"));
        assert_eq!(unindexed.unwrap_err().code, ErrorCode::BadTable);
        assert_eq!(register, before);

        register.truncate("child").unwrap();
        register.check_unreferenced("parent").unwrap_err();
        register.assert_snapshot_is_whole();
        register.drop("child").unwrap();
        assert!(register.check_unreferenced("parent").is_ok() && register.catalog().constraints.is_empty());
    }

    #[test]
    fn constraints_are_replaced_only_if_they_are_as_expected() {
        let (mut register, none) = (register(), Constraints::default());
        let id = register.catalog().table("child").unwrap().id;
        let stale = register.replace_constraints(id, &referencing("id"), none.clone());
        assert_eq!(stale.unwrap_err().code, ErrorCode::TableChanged);
        for _ in 0..2 {
            assert_eq!(register.replace_constraints(id, &referencing("other"), none.clone()), Ok(3));
        }
        assert!(register.catalog().constraints.is_empty());
    }
}
