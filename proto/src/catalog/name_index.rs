//! An index of tables by some name.

use std::sync::Arc;

use imbl::OrdMap;

use crate::ids::TableId;

/// Maps a name to the ascending IDs of its tables.
#[derive(Clone, Default)]
pub(super) struct NameIndex(OrdMap<Arc<str>, Arc<Vec<TableId>>>);

impl NameIndex {
    pub fn get(&self, name: &str) -> &[TableId] {
        self.0.get(name).map_or(&[], |ids| ids)
    }

    pub fn insert(&mut self, name: &str, id: TableId) {
        let ids = Arc::make_mut(self.0.entry(name.into()).or_default());
        if let Err(at) = ids.binary_search(&id) {
            ids.insert(at, id);
        }
    }

    pub fn remove(&mut self, name: &str, id: TableId) {
        if self.get(name) == [id] {
            self.0.remove(name);
        } else if let Some(ids) = self.0.get_mut(name) {
            Arc::make_mut(ids).retain(|other| *other != id);
        }
    }
}
