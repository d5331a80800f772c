//! The catalog's views and stored programs. Their order is part of the stored format, so a change rebuilds the index of its list.

use std::{collections::BTreeMap, sync::Arc};

use super::{Definitions, stored::encoded_len};
use crate::{
    catalog::{
        sql_view::SqlView,
        stored_program::{ProgramKey, StoredProgram},
    },
    format::definition::encoded_len_max,
};

#[derive(PartialEq, Eq, Default)]
pub(super) struct Views {
    list: Vec<Arc<SqlView>>,
    by_name: Vec<Arc<SqlView>>,
    pub bytes: usize,
}

impl Views {
    fn named(&self, name: &str) -> impl Iterator<Item = &Arc<SqlView>> {
        let first = self.by_name.partition_point(|view| *view.name < *name);
        self.by_name[first..].iter().take_while(move |view| view.name == name)
    }

    pub fn count(&self, name: &str) -> usize {
        self.named(name).count()
    }
}

#[derive(PartialEq, Eq, Default)]
pub(super) struct Programs {
    list: Vec<Arc<StoredProgram>>,
    by_key: BTreeMap<ProgramKey, Arc<StoredProgram>>,
    /// By the name of their table, in the order in which they fire.
    pub triggers: BTreeMap<String, Vec<Arc<StoredProgram>>>,
    pub bytes: usize,
}

impl Definitions {
    /// All views, in their stored order.
    pub fn views(&self) -> &[Arc<SqlView>] {
        &self.views.list
    }

    /// All views, by ascending name.
    pub fn views_by_name(&self) -> &[Arc<SqlView>] {
        &self.views.by_name
    }

    /// The view with this name.
    pub fn view(&self, name: &str) -> Option<&Arc<SqlView>> {
        let by_name = self.views_by_name();
        by_name.get(by_name.partition_point(|view| *view.name < *name)).filter(|view| view.name == name)
    }

    /// Changes the list of views.
    pub fn edit_views(&mut self, change: impl FnOnce(&mut Vec<Arc<SqlView>>)) {
        let mut list = self.views.list.clone();
        change(&mut list);
        if list != self.views.list {
            let mut by_name = list.clone();
            by_name.sort_by(|a, b| a.name.cmp(&b.name));
            let bytes = list.iter().map(|view| encoded_len(&**view)).sum();
            self.views = Arc::new(Views { list, by_name, bytes });
            self.catalog.take();
        }
    }

    /// All stored programs, in their stored order.
    pub fn programs(&self) -> &[Arc<StoredProgram>] {
        &self.programs.list
    }

    /// All stored programs, by their keys.
    pub fn programs_by_key(&self) -> &BTreeMap<ProgramKey, Arc<StoredProgram>> {
        &self.programs.by_key
    }

    /// The triggers of the table with this name, in the order in which they fire.
    pub fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.programs.triggers.get(table).map_or(&[], Vec::as_slice)
    }

    /// Whether any table has a trigger.
    pub fn has_triggers(&self) -> bool {
        !self.programs.triggers.is_empty()
    }

    /// Changes the list of stored programs.
    pub fn edit_programs(&mut self, change: impl FnOnce(&mut Vec<Arc<StoredProgram>>)) {
        let mut list = self.programs.list.clone();
        change(&mut list);
        if list == self.programs.list {
            return;
        }
        let mut programs = Programs::default();
        for program in &list {
            if let Some(activation) = &program.activation {
                programs.triggers.entry(activation.table.clone()).or_default().push(program.clone());
            }
            programs.by_key.insert(program.key(), program.clone());
            programs.bytes += encoded_len_max(&**program);
        }
        self.programs = Arc::new(Programs { list, ..programs });
        self.catalog.take();
    }

    /// Whether both catalogs have the same views and stored programs.
    pub fn has_objects_of(&self, other: &Definitions) -> bool {
        self.views == other.views && self.programs == other.programs
    }
}
