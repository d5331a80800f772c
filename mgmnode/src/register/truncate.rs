//! TRUNCATE TABLE. Data nodes see one table dropped and another created, in the same version of the catalog.

use twofold_proto::{
    catalog::{Table, delta::TableEntry, schema::IndexState},
    error::Error,
    ids::TableId,
};

use super::{Register, tables::number_parts};

impl Register {
    pub(super) fn truncate(&mut self, name: &str) -> Result<u64, Error> {
        let old = self.named(name)?.clone();
        let id = TableId(self.catalog.next_table);
        let mut table = Table { id, ..old.table.clone() };
        // No row predates the new table's indexes, so unfinished builds and drops need no further steps.
        table.indexes.retain(|index| !index.state.is_going());
        table.indexes.iter_mut().for_each(|index| index.state = IndexState::Public);
        let next = number_parts(&mut table);

        let first_id = Some(old.first_id.unwrap_or(old.id));
        self.catalog.remove(old.id);
        self.catalog.insert(TableEntry { first_id, parts: None, ..old.entry_with(table) });
        self.check_size(&format!("the new IDs of table `{name}`"))?;
        for failed in self.catalog.failed_builds.iter_mut().filter(|failed| failed.table == old.id) {
            failed.table = id;
        }
        // FLUSHDB must take effect at one instant, and no page may be swept while a node still serves its old head.
        if !self.replays_before(12) && old.purpose.is_redis() {
            self.catalog.closed.insert(id, None);
        }
        self.catalog.next_table = next;
        Ok(self.changed())
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{Column, Index, Table, schema::ColumnType},
        error::ErrorCode,
    };

    use super::*;
    use crate::testing::table;

    fn register() -> Register {
        let mut register = Register::default();
        let indexes = vec![Index::new("ordered", vec![]), Index::unique("unique", vec![1])];
        register.create(Table { indexes, ..table("t") }.fully_replicated()).unwrap();
        register.create(table("other")).unwrap();
        register
    }

    #[test]
    fn every_id_is_replaced_in_one_change() {
        let mut register = register();
        let stored =
            |register: &Register| register.catalog().stored().map(|table| table.id.0).collect::<Vec<_>>();
        assert_eq!(stored(&register), [1, 4, 5, 6]);
        assert_eq!(register.truncate("t"), Ok(3));
        assert_eq!(stored(&register), [6, 7, 10, 11]);
        let indexes = register.catalog().table("t").unwrap().indexes.iter();
        assert_eq!(
            indexes.map(|index| (index.id.0, &*index.name)).collect::<Vec<_>>(),
            [(8, "ordered"), (9, "unique")]
        );
        assert_eq!(register.truncate("missing").unwrap_err().code, ErrorCode::NoSuchTable);
    }

    #[test]
    fn the_first_id_is_kept_until_the_table_is_dropped() {
        let mut register = register();
        register.truncate("t").unwrap();
        register.truncate("t").unwrap();
        assert_eq!(register.catalog().first_ids, [(TableId(12), TableId(1))].into());
        register.assert_snapshot_is_whole();
        register.drop("t").unwrap();
        assert!(register.catalog().first_ids.is_empty());
    }

    #[test]
    fn unfinished_schema_changes_are_not_lost() {
        let mut register = register();
        register.drop_index("t", "unique").unwrap();
        register.create_index("t", Index::unique("new", vec![1])).unwrap();
        register.add_columns("t", vec![Column::new("added", ColumnType::I64).nullable()]).unwrap();
        register.truncate("t").unwrap();
        let table = register.catalog().table("t").unwrap();
        let indexes: Vec<_> = table.indexes.iter().map(|index| (&*index.name, index.state)).collect();
        assert_eq!(indexes, [("ordered", IndexState::Public), ("new", IndexState::Public)]);
        assert_eq!((table.version, table.newest_version()), (1, 2));
    }
}
