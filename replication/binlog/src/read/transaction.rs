//! Holds the rows of the source's open transaction until it commits, because the log can still roll them back.

use std::{collections::BTreeSet, rc::Rc};

use twofold_sql_accounts::name::TableName;

use super::{
    changes::{Changes, Target},
    rows::{Change, Row},
};

/// The changes of one rows event.
struct Held {
    target: Rc<Target>,
    changes: Vec<Change>,
    checks_foreign_keys: bool,
}

#[derive(Default)]
pub(super) struct Rows {
    held: Vec<Held>,
    bytes: usize,
    /// The events that have been released, which precede `held`.
    released: usize,
    /// Their tables.
    released_tables: BTreeSet<TableName>,
    /// Each with the number of events before it.
    savepoints: Vec<(String, usize)>,
}

impl Rows {
    /// About the memory of the held rows.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn add(&mut self, target: Rc<Target>, changes: Vec<Change>, checks_foreign_keys: bool) {
        self.bytes += changes
            .iter()
            .flat_map(|(before, after)| [before, after])
            .flatten()
            .map(Row::bytes)
            .sum::<usize>();
        self.held.push(Held { target, changes, checks_foreign_keys });
    }

    /// Passes the held rows on, at the commit or because they are too many.
    pub fn release(&mut self, to: &mut Changes) {
        (self.released, self.bytes) = (self.released + self.held.len(), 0);
        for Held { target, changes, checks_foreign_keys } in self.held.drain(..) {
            if !self.released_tables.contains(&target.table.name) {
                self.released_tables.insert(target.table.name.clone());
            }
            to.add(&target, changes, checks_foreign_keys);
        }
    }

    pub fn savepoint(&mut self, name: String) {
        self.bytes += name.len() + size_of::<(String, usize)>();
        self.savepoints.push((name, self.released + self.held.len()));
    }

    /// Discards the rows after a savepoint, or all rows. The log omits a savepoint that precedes all rows.
    ///
    /// # Errors
    /// With the tables of the released rows, if it would have to discard some of those.
    pub fn roll_back(&mut self, savepoint: Option<&str>) -> Result<(), BTreeSet<TableName>> {
        let found = self.savepoints.iter().rposition(|(name, _)| Some(&**name) == savepoint);
        let kept = found.map_or(0, |at| self.savepoints[at].1);
        self.savepoints.truncate(found.map_or(0, |at| at + 1));
        let held = kept.checked_sub(self.released).ok_or_else(|| self.released_tables.clone())?;
        self.held.truncate(held);
        Ok(())
    }
}
