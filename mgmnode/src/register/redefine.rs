//! In-place changes and renames of tables and views, several at once.

use std::sync::Arc;

use twofold_proto::{
    catalog::{
        Index, Table,
        redefine::{Redefinition, ViewRename},
    },
    error::{Error, ErrorCode},
};

use super::{
    Register,
    tables::{check, withdraw},
};

impl Register {
    /// The changes are simultaneous, so names can be swapped.
    pub(super) fn redefine(
        &mut self,
        tables: Vec<Redefinition>,
        views: Vec<ViewRename>,
    ) -> Result<u64, Error> {
        let changed =
            |name: &str| Error::new(ErrorCode::TableChanged, format!("`{name}` was changed concurrently"));
        let renames: Vec<_> = tables
            .iter()
            .map(|change| (change.old.id, change.old.name.clone(), change.new.name.clone()))
            .collect();
        for change in tables {
            if self.catalog.table_by_id(change.old.id).is_none_or(|table| table.table != change.old) {
                return Err(changed(&change.old.name));
            }
            self.redefine_table(change)?;
        }
        self.follow_renames(&renames);
        let place = |rename: &ViewRename| {
            self.catalog
                .views()
                .iter()
                .position(|view| **view == rename.old)
                .ok_or_else(|| changed(&rename.old.name))
        };
        let places = views.iter().map(place).collect::<Result<Vec<_>, _>>()?;
        for (place, rename) in places.into_iter().zip(&views) {
            self.catalog.edit_views(|list| Arc::make_mut(&mut list[place]).name.clone_from(&rename.name));
        }
        let mut names = renames.iter().map(|(.., new)| new).chain(views.iter().map(|rename| &rename.name));
        if let Some(name) = names.find(|name| self.catalog.is_ambiguous(name)) {
            return Err(Error::new(ErrorCode::TableExists, format!("table or view `{name}` already exists")));
        }
        self.check_size("the new definitions")?;
        Ok(self.changed())
    }

    fn redefine_table(&mut self, change: Redefinition) -> Result<(), Error> {
        let Redefinition { old: before, mut new, constraints } = change;
        let Some(mut old) = before.narrowed_for(&new).filter(|_| before.keeps_rows_in(&new)) else {
            let text = format!("table `{}`: the new definition does not fit the stored rows", before.name);
            return Err(Error::new(ErrorCode::BadTable, text));
        };
        if old.version > before.version {
            self.close_for_drop(&before, &new, constraints.is_some())?;
        }
        let wanted = std::mem::take(&mut new.indexes);
        let kept = |id| wanted.iter().find(|index| index.id == id);
        for at in (0..old.indexes.len()).rev() {
            if kept(old.indexes[at].id).is_none() {
                withdraw(&mut old, at);
            }
        }
        let mut table = new;
        for index in &old.indexes {
            match kept(index.id) {
                Some(kept) => {
                    table
                        .indexes
                        .push(Index { name: kept.name.clone(), ..index.clone() }.with_options_of(kept));
                }
                // A withdrawn index keeps its options until it is gone.
                None => table.indexes.push(index.clone()),
            }
        }
        if !self.replays_before(23) && table.indexes.iter().all(|index| kept(index.id).is_some()) {
            table.indexes.sort_by_key(|index| wanted.iter().position(|own| own.id == index.id));
        }
        for mut index in wanted.into_iter().filter(|index| index.id.0 == 0) {
            self.catalog.next_table = self.begin_index(&mut index);
            self.catalog
                .failed_builds
                .retain(|failed| (failed.table, &failed.index) != (table.id, &index.name));
            table.indexes.push(index);
        }
        check(&table, self.applied_version())?;
        constraints.map_or(Ok(()), |revision| self.revise_constraints(&old, &table, revision))?;
        self.catalog.edit(table.id, |entry| {
            // Clients find the successor of a truncated table by its name.
            entry.first_id = entry.first_id.filter(|_| table.name == old.name);
            entry.table = table;
        });
        Ok(())
    }

    /// Closes a table that drops columns, so that no row lacks them before all data nodes know that.
    fn close_for_drop(&mut self, old: &Table, new: &Table, revises_constraints: bool) -> Result<(), Error> {
        if !revises_constraints {
            let text = format!("table `{}`: dropping a column must revise its constraints", old.name);
            return Err(Error::new(ErrorCode::BadTable, text));
        }
        // The parts of a large value would lose their owner.
        let has_parts = self.catalog.table_by_id(old.id).is_some_and(|table| table.parts.is_some());
        let is_large = |at: &u16| old.columns[usize::from(*at)].column_type.is_large();
        if has_parts && old.columns_dropped_by(new).iter().any(is_large)
            || self.catalog.closed.insert(old.id, None).flatten().is_some()
        {
            return Err(Error::new(
                ErrorCode::TableChanged,
                format!("`{}` was changed concurrently", old.name),
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{
            Column, Table,
            schema::{ColumnType, IndexState},
            sql_view::SqlView,
        },
        message::CatalogChange,
        row::value::Value,
    };

    use super::*;

    fn register() -> Register {
        let mut register = Register::default();
        for name in ["a", "b"] {
            let columns = vec![
                Column::new("id", ColumnType::I64),
                Column::new("text", ColumnType::Text { max_chars: 10 }).nullable(),
            ];
            let indexes = vec![Index::new("ordered", vec![1]), Index::unique("unique", vec![1])];
            register.create(Table { indexes, ..Table::new(name, columns, vec![0]) }).unwrap();
        }
        register
    }

    fn edit(register: &Register, name: &str, change: impl Fn(&mut Table)) -> Redefinition {
        let old = register.catalog().table(name).unwrap().clone();
        let mut new = old.clone();
        change(&mut new);
        Redefinition { old, new, constraints: None }
    }

    #[test]
    fn names_are_swapped_once_and_stay_unique() {
        let mut register = register();
        let view = SqlView { name: "v".into(), ..SqlView::default() };
        register.create_view(view.clone(), false).unwrap();
        let rename = |from, to: &str| edit(&register, from, |table| table.name = to.into());
        let (swap, clash) =
            (vec![rename("a", "b"), rename("b", "v")], vec![rename("a", "c"), rename("b", "v")]);
        let before = register.clone();
        assert_eq!(
            register.try_change(CatalogChange::Redefine { tables: clash, views: vec![] }).unwrap_err().code,
            ErrorCode::TableExists
        );
        assert_eq!(register, before);
        let views = vec![ViewRename { old: view, name: "a".into() }];
        register.redefine(swap.clone(), views.clone()).unwrap();
        assert_eq!(register.catalog().table("b").unwrap().id, before.catalog().table("a").unwrap().id);
        assert!(
            register.catalog().view("a").is_some()
                && swap[1].has_made(register.catalog().table("v").unwrap())
        );
        assert_eq!(register.redefine(swap, views).unwrap_err().code, ErrorCode::TableChanged);
    }

    #[test]
    fn columns_and_indexes_change_together() {
        let mut register = register();
        let change = edit(&register, "a", |table| {
            table.columns[1].column_type = ColumnType::Text { max_chars: 20 };
            table.columns.push(Column { since: 2, ..Column::new("added", ColumnType::I8).nullable() });
            table.indexes[0].name = "renamed".into();
            table.indexes[1] = Index::new("unique", vec![0]);
        });
        assert_eq!(register.redefine(vec![change.clone()], vec![]), Ok(3));
        let table = register.catalog().table("a").unwrap();
        assert!(change.has_made(table));
        assert_eq!((table.version, table.newest_version()), (1, 2));
        let indexes: Vec<_> = table.indexes.iter().map(|index| (&*index.name, index.state)).collect();
        let expected = [
            ("renamed", IndexState::Public),
            ("dropped 3", IndexState::Withdrawn),
            ("unique", IndexState::Building { since: 3 }),
        ];
        assert_eq!(indexes, expected);
    }

    #[test]
    fn changes_that_invalidate_rows_are_refused() {
        let mut register = register();
        register.add_columns("a", vec![Column::new("added", ColumnType::I8).nullable()]).unwrap();
        register.advance(register.view().number, register.catalog().version).unwrap();
        let changes: [fn(&mut Table); 9] = [
            |table| table.columns[0].column_type = ColumnType::I32,
            |table| table.columns[1].column_type = ColumnType::Text { max_chars: 9 },
            |table| table.columns[1].nullable = false,
            |table| table.columns[2].default = Some(Value::Int(1)),
            |table| drop(table.columns.pop()),
            |table| table.columns.push(Column { since: 2, ..Column::new("new", ColumnType::I8).nullable() }),
            |table| table.indexes[0].columns = vec![0],
            |table| table.primary_key = vec![0, 1],
            |table| table.version = 3,
        ];
        let before = register.clone();
        for (number, change) in changes.into_iter().enumerate() {
            let refused = register.redefine(vec![edit(&before, "a", change)], vec![]);
            assert_eq!(refused.unwrap_err().code, ErrorCode::BadTable, "change {number}");
        }
        assert_eq!(register, before);
    }

    #[test]
    fn a_table_that_drops_a_column_opens_once_all_nodes_know_that() {
        let mut register = Register::default();
        let large = Column::new("large", ColumnType::Binary { max_bytes: 1 << 24 });
        let columns = vec![large, Column::new("small", ColumnType::I8), Column::new("id", ColumnType::I64)];
        register.create(Table::new("t", columns, vec![2])).unwrap();
        let id = register.catalog().tables[0].id;
        register.add_parts(id).unwrap();
        let without = |at| {
            let change = edit(&register, "t", |table| *table = table.without_columns(&[at]).unwrap());
            let tables = vec![Redefinition { constraints: Some(Default::default()), ..change }];
            CatalogChange::Redefine { tables, views: Vec::new() }
        };
        let (large, small) = (without(0), without(1));
        assert_eq!(register.try_change(large).unwrap_err().code, ErrorCode::TableChanged);
        let version = register.try_change(small).unwrap();
        assert_eq!(register.catalog().closed, [(id, None)].into());
        register.advance(register.view().number, version).unwrap();
        assert!(register.catalog().closed.is_empty());
        assert_eq!(
            (register.catalog().tables[0].version, &register.catalog().tables[0].primary_key),
            (2, &vec![1])
        );
    }
}
