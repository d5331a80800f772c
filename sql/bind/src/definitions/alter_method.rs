//! Chooses the cheapest way to carry out an ALTER TABLE atomically.

use twofold_expr::{
    declared::{Computed, Declared},
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::catalog::{Column, GeometryType, Index, Table};
use twofold_sql_syntax::alter::{Algorithm, Lock};

use super::alter_columns::is_derived;
use crate::TableAlteration;

/// How a table is altered.
#[derive(Clone, PartialEq, Debug)]
pub enum AlterMethod {
    /// The catalog gets this definition, as a [`Redefinition`](twofold_proto::catalog::redefine::Redefinition).
    InPlace(Box<Table>),
    /// The rows are copied to a new table.
    Rebuild {
        /// Columns of the new table, each with the old column that has its values.
        copied: Vec<(u16, u16)>,
        /// Whether writers must wait throughout.
        blocks_writes: bool,
    },
}

/// The spatial type and the SRID that a column's values must have.
pub(crate) fn geometry(column: &Column) -> (Option<GeometryType>, Option<u32>) {
    (column.geometry_type(), column.srid)
}

/// Whether each stored value of one column is valid in the other, and means the same there.
pub fn keeps_meaning(old: &Column, new: &Column) -> bool {
    use SqlType::*;
    let (from, to) = (Declared::of(old), Declared::of(new));
    let is_wider = match (from.sql_type, to.sql_type) {
        (Enum(_), Enum(_)) => new.members().starts_with(old.members()),
        (Char(a), Char(b) | Varchar(b)) | (Varchar(a), Varchar(b)) | (Varbinary(a), Varbinary(b)) => a <= b,
        (Text(a), Text(b)) | (Blob(a), Blob(b)) => a <= b,
        (Time(a), Time(b)) | (DateTime(a), DateTime(b)) | (Timestamp(a), Timestamp(b)) => a <= b,
        (Decimal { precision: a, scale }, Decimal { precision: b, scale: same }) => a <= b && scale == same,
        (a @ (Bool | Integer { .. }), b @ (Bool | Integer { .. })) => {
            a.integer_range().zip(b.integer_range()).is_some_and(|(a, b)| b.0 <= a.0 && a.1 <= b.1)
        }
        (a, b) => a == b,
    };
    // A column that starts to count replaces its zeros, and needs a counter.
    is_wider
        && (from.auto_increment || !to.auto_increment)
        && geometry(old) == geometry(new)
        && (from.is_set, from.format) == (to.is_set, to.format)
        && (!to.is_generated() || old.generated == new.generated)
}

impl TableAlteration {
    /// The new definition with the old table's IDs and versions; `None` if stored rows would not fit it.
    pub(super) fn in_place(&self) -> Option<Table> {
        self.appending(|column| !is_derived(column))
    }

    /// Like [`TableAlteration::in_place`], if these columns can be appended.
    fn appending(&self, is_allowed: fn(&Column) -> bool) -> Option<Table> {
        let TableAlteration { new, origins, .. } = self;
        let (kept, dropped): (Vec<u16>, Vec<u16>) =
            (0..self.old.columns.len() as u16).partition(|&at| origins.contains(&Some(at)));
        // The parts of a large value can be found only through its column.
        let has_parts = |at: &u16| {
            self.old.parts().is_some() && self.old.columns[usize::from(*at)].column_type.is_large()
        };
        if dropped.iter().any(has_parts) {
            return None;
        }
        let (old, count) = (&self.old.without_columns(&dropped)?, kept.len());
        let keeps_layout = origins.iter().take(count).copied().eq(kept.into_iter().map(Some))
            && (&old.primary_key, &old.distribution_key) == (&new.primary_key, &new.distribution_key)
            && old.copies.is_some() == new.copies.is_some();
        if !keeps_layout || self.unless_empty.is_some() {
            return None;
        }
        let mut table = Table { id: old.id, version: old.version, copies: old.copies, ..new.clone() };
        table.dropped_columns.clone_from(&old.dropped_columns);
        for (old, new) in old.columns.iter().zip(&mut table.columns) {
            // Rows that predate a column read its default, unless it has an initial value.
            let pinned =
                (old.since > 1 && old.default != new.default).then(|| old.default_value().into_owned());
            (new.since, new.initial) = (old.since, old.initial.clone().or(pinned));
            keeps_meaning(old, new).then_some(())?;
        }
        for column in &mut table.columns[count..] {
            column.since = self.old.version + 1;
            is_allowed(column).then_some(())?;
        }
        let stays = |index: &Index| {
            let name = match self.kept_indexes.get(&index.name) {
                Some(name) => name,
                // An index that is being dropped keeps its options.
                None if index.state.is_going() => return Some(index.clone()),
                None => Some(&index.name).filter(|_| index.columns.is_empty())?,
            };
            let index = Index { name: name.clone(), ..index.clone() };
            let declared = new.indexes.iter().find(|declared| declared.name == *name);
            Some(index.with_options_of(declared.unwrap_or(&Index::new("", Vec::new()))))
        };
        let is_added = |index: &&Index| {
            !index.columns.is_empty() && self.kept_indexes.values().all(|kept| *kept != index.name)
        };
        table.indexes = old.indexes.iter().filter_map(stays).collect();
        table.indexes.extend(new.indexes.iter().filter(is_added).cloned());
        super::search_index::inherit_centroids(&mut table, old);
        // Of a cold row, only the key and the indexed columns are in memory.
        if old.is_on_disk() && (!table.is_on_disk() || old.nonresident_indexed(&table).is_some()) {
            return None;
        }
        self.old.keeps_rows_in(&table).then_some(table)
    }

    /// Decides how the table is altered.
    ///
    /// # Errors
    /// 1221, 1845 or 1846 if ALGORITHM and LOCK forbid that.
    pub fn choose_method(&self) -> Result<AlterMethod, SqlError> {
        self.check_options()?;
        let in_place = self.in_place().filter(|_| !self.must_rebuild());
        let added = in_place.as_ref().map_or(0, |table| table.added_indexes().count());
        // MySQL appends a VIRTUAL column instantly. Here the rows hold its values, so that takes an online rebuild.
        let is_virtual =
            |column: &Column| !is_derived(column) || Declared::of(column).computed == Some(Computed::Virtual);
        let must_be_instant = self.algorithm == Algorithm::Instant
            && (in_place.is_some()
                || self.must_rebuild()
                || self.appending(is_virtual).is_none_or(|table| table.added_indexes().count() > 0));
        if must_be_instant && (in_place.is_none() || added > 0) {
            return Err(not_instant(in_place.is_none()));
        }
        // An index build can fail. The statement is still atomic if that is all it does.
        let is_atomic = added == 0 || added == 1 && self.only_adds_keys && self.lock != Lock::Writes;
        // The table may have used up its versions, or its room for initial values.
        if let Some(table) = in_place.filter(|table| is_atomic && table.check().is_ok()) {
            return Ok(AlterMethod::InPlace(Box::new(table)));
        }
        if must_be_instant {
            return Err(not_instant(true));
        }
        let is_copied =
            |(at, _): &(u16, u16)| !Declared::of(&self.new.columns[usize::from(*at)]).is_generated();
        let copied: Vec<(u16, u16)> = (0..)
            .zip(&self.origins)
            .filter_map(|(new, old)| Some((new, (*old)?)))
            .filter(is_copied)
            .collect();
        let is_id = |column: &Column| Declared::of(column).auto_increment;
        let source = |at: u16| copied.iter().find(|pair| pair.0 == at).map(|pair| usize::from(pair.1));
        let is_numbered = (0..)
            .zip(&self.new.columns)
            .any(|(at, column)| is_id(column) && !source(at).is_some_and(|old| is_id(self.old.column(old))));
        if self.lock == Lock::None
            && (is_numbered || self.new.primary_key.iter().any(|&at| source(at).is_none()))
        {
            let text =
                "LOCK=NONE is not supported. Reason: Generating key values requires a lock. Try LOCK=SHARED.";
            return Err(SqlError::new(codes::ALGORITHM_REFUSED_BECAUSE, text));
        }
        Ok(AlterMethod::Rebuild { copied, blocks_writes: self.lock == Lock::Writes })
    }

    /// The same change by a rebuild.
    pub fn rebuilding(&self) -> TableAlteration {
        TableAlteration { forces_rebuild: true, ..self.clone() }
    }

    /// Whether it adds a constraint that existing rows must satisfy.
    pub fn adds_constraints(&self) -> bool {
        !self.declarations.is_empty()
    }

    fn must_rebuild(&self) -> bool {
        self.forces_rebuild || self.algorithm == Algorithm::Copy
    }

    fn check_options(&self) -> Result<(), SqlError> {
        match (self.algorithm, self.lock) {
            (Algorithm::Instant, Lock::None | Lock::Writes) => {
                let text = "Incorrect usage of ALGORITHM=INSTANT and LOCK=NONE/SHARED/EXCLUSIVE";
                Err(SqlError::new(codes::WRONG_USAGE, text))
            }
            (Algorithm::Copy, Lock::None) => {
                let text =
                    "LOCK=NONE is not supported. Reason: COPY algorithm requires a lock. Try LOCK=SHARED.";
                Err(SqlError::new(codes::ALGORITHM_REFUSED_BECAUSE, text))
            }
            _ => Ok(()),
        }
    }
}

fn not_instant(needs_rebuild: bool) -> SqlError {
    let (code, reason) = match needs_rebuild {
        true => (codes::ALGORITHM_REFUSED_BECAUSE, ". Reason: Need to rebuild the table"),
        false => (codes::ALGORITHM_REFUSED, " for this operation"),
    };
    SqlError::new(code, format!("ALGORITHM=INSTANT is not supported{reason}. Try ALGORITHM=COPY/INPLACE."))
}
