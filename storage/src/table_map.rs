//! A map by table ID for the path of every row access. A lookup takes constant time, however many tables there are.

use std::{mem, ops::Index};

use hashbrown::HashTable;
use twofold_proto::ids::TableId;

/// The metadata store assigns table IDs, so the hash needs no secret key.
#[inline]
fn hash(table: TableId) -> u64 {
    u64::from(table.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Its methods behave like those of a `BTreeMap`.
#[derive(Debug)]
pub struct TableMap<T>(HashTable<(TableId, T)>);

impl<T> Default for TableMap<T> {
    fn default() -> TableMap<T> {
        TableMap(HashTable::new())
    }
}

impl<T> TableMap<T> {
    /// The table's value.
    #[inline]
    pub fn get(&self, table: &TableId) -> Option<&T> {
        self.0.find(hash(*table), |(id, _)| id == table).map(|(_, value)| value)
    }

    /// The table's value, for changing it.
    #[inline]
    pub fn get_mut(&mut self, table: &TableId) -> Option<&mut T> {
        self.0.find_mut(hash(*table), |(id, _)| id == table).map(|(_, value)| value)
    }

    /// Returns the value that it replaces.
    pub fn insert(&mut self, table: TableId, value: T) -> Option<T> {
        if let Some(old) = self.get_mut(&table) {
            return Some(mem::replace(old, value));
        }
        self.0.insert_unique(hash(table), (table, value), |(id, _)| hash(*id));
        None
    }

    /// Returns the value that it removes.
    pub fn remove(&mut self, table: &TableId) -> Option<T> {
        let ((_, value), _) = self.0.find_entry(hash(*table), |(id, _)| id == table).ok()?.remove();
        Some(value)
    }

    /// The number of tables.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no tables.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sorts the entries by ID, so that their order is deterministic.
    pub fn iter(&self) -> impl Iterator<Item = (&TableId, &T)> {
        let mut entries: Vec<_> = self.0.iter().map(|(id, value)| (id, value)).collect();
        entries.sort_unstable_by_key(|(id, _)| **id);
        entries.into_iter()
    }
}

impl<T> Index<&TableId> for TableMap<T> {
    type Output = T;

    #[inline]
    fn index(&self, table: &TableId) -> &T {
        self.get(table).unwrap_or_else(|| panic!("there is no entry for table {}", table.0))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_tree(steps in proptest::collection::vec((0u32..40, any::<Option<u8>>()), 0..200)) {
            let (mut map, mut model) = (TableMap::default(), BTreeMap::new());
            for (id, value) in steps {
                let table = TableId(id << (id % 28));
                match value {
                    Some(value) => prop_assert_eq!(map.insert(table, value), model.insert(table, value)),
                    None => prop_assert_eq!(map.remove(&table), model.remove(&table)),
                }
                prop_assert_eq!((map.get(&table), map.len()), (model.get(&table), model.len()));
                prop_assert!(map.iter().eq(&model));
            }
        }
    }
}
