//! Joins on a worker, as nested loops that can pause between two partners.
//!
//! Only a join through an index has a loop. A paused row has a position in at most two of them: in the one join that multiplies
//! rows, and in the semijoin or antijoin that was running. Semijoins and antijoins before the innermost position have already
//! accepted the row. They are skipped when it resumes, because repeating them could fill every further step.

use std::mem::take;

use twofold_proto::{
    catalog::schema::ColumnType,
    limits::ENTRY_BYTES_MAX,
    row::{RowRef, value::ValueRef},
    wire::{Malformed, Reader, Writer},
};

use super::{Runner, Stop, WORK_UNIT, evaluate_key, key_of};
use crate::{
    codec::{put_bytes, read_bytes},
    program::{
        JoinKind, Prepared,
        check::require,
        expr_codec::read_flag,
        prepared::Lookup,
        source::{Source, stored_form},
        tree::Inner,
    },
    types::SqlType,
    value::Datum,
};

/// The length of the longest position in [`super::Pushed::Paused`].
pub const POSITION_BYTES_MAX: usize = 2 * (ENTRY_BYTES_MAX + 8);
/// The cost of finding a key, and of reading the next row of an index. Both are mostly cache misses.
const LOOKUP_COST: u64 = 16 * WORK_UNIT;
const ENTRY_COST: u64 = 6 * WORK_UNIT;

/// The tables of [`Inner::Table`], restricted to the partition of the scanned row.
///
/// `join` is a position in [`crate::program::tree::Program::joins`]. `keys` are in stored form and never NULL. A key that does not fit
/// its column has no partners.
pub trait Partners {
    /// The row with this primary key.
    ///
    /// # Errors
    /// If the stored row is malformed.
    fn find(&self, join: usize, keys: &[ValueRef<'_>]) -> Result<Option<RowRef<'_>>, Malformed>;

    /// Calls `visit` with each index entry that starts with `keys` and with its row, in order, until it returns false. If `from`
    /// is given, smaller entries are skipped. The row is `None` for an entry that has none in the partition.
    ///
    /// # Errors
    /// If a stored row is malformed.
    fn scan(
        &self,
        join: usize,
        keys: &[ValueRef<'_>],
        from: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Option<&RowRef<'_>>) -> bool,
    ) -> Result<(), Malformed>;

    /// Whether the step should end at the next opportunity, because the partners have been expensive to read.
    fn is_spent(&self) -> bool {
        false
    }
}

/// For programs that join no tables. Every lookup fails.
#[derive(Clone, Copy, Debug)]
pub struct NoPartners;

impl Partners for NoPartners {
    fn find(&self, _: usize, _: &[ValueRef<'_>]) -> Result<Option<RowRef<'_>>, Malformed> {
        Err(Malformed("program: no such table"))
    }

    fn scan(
        &self,
        _: usize,
        _: &[ValueRef<'_>],
        _: Option<&[u8]>,
        _: &mut dyn FnMut(&[u8], Option<&RowRef<'_>>) -> bool,
    ) -> Result<(), Malformed> {
        Err(Malformed("program: no such table"))
    }
}

/// The first partner that a join has not finished.
#[derive(Debug)]
pub(super) struct Position {
    level: usize,
    /// Whether an earlier partner matched.
    matched: bool,
    entry: Vec<u8>,
}

impl Position {
    pub fn encode(positions: &[Position]) -> Vec<u8> {
        let mut out = Vec::new();
        for position in positions {
            out.put(&[position.level as u8, position.matched.into()]);
            put_bytes(&position.entry, &mut out);
        }
        out
    }

    pub fn decode(bytes: &[u8], prepared: &Prepared) -> Result<Vec<Position>, Malformed> {
        const WHAT: &str = "position of a paused row";
        require((1..=POSITION_BYTES_MAX).contains(&bytes.len()), WHAT)?;
        let (mut reader, mut positions) = (Reader::new(bytes, WHAT), Vec::<Position>::new());
        while !reader.is_empty() {
            let level = usize::from(reader.u8()?);
            let lookup = prepared.joins.get(level).map(|join| &join.lookup);
            require(matches!(lookup, Some(Lookup::Table { by_index: true, .. })), WHAT)?;
            require(positions.last().is_none_or(|inner| level < inner.level), WHAT)?;
            positions.push(Position {
                level,
                matched: read_flag(&mut reader)?,
                entry: read_bytes(&mut reader)?.to_vec(),
            });
        }
        Ok(positions)
    }
}

/// A join's view of the row that is being scanned.
#[derive(Clone, Copy)]
struct Scope<'a> {
    level: usize,
    stored: &'a RowRef<'a>,
    partners: &'a dyn Partners,
}

impl Runner<'_> {
    /// Runs join number `level` and everything after it.
    pub(super) fn join(
        &mut self,
        level: usize,
        stored: &RowRef<'_>,
        partners: &dyn Partners,
    ) -> Result<(), Stop> {
        let (join, prepared) = (&self.prepared.program.joins[level], &self.prepared.joins[level]);
        let scope = Scope { level, stored, partners };
        self.load(&prepared.keys.loads, stored)?;
        self.usage.charge(prepared.keys.cost);
        let is_resumed_later = self.positions.last().is_some_and(|outermost| outermost.level > level);
        let matched = match &prepared.lookup {
            _ if is_resumed_later && !join.extends() => return self.emit(scope),
            // Without a position of its own, this left join was at its row of NULLs.
            Lookup::Table { by_index: true, .. } if is_resumed_later => false,
            Lookup::Table { key_types, sources, by_index } => {
                let mut key = take(&mut self.keys[level]);
                let matched = self.join_table(scope, &mut key, key_types, sources, *by_index);
                self.keys[level] = key;
                matched?
            }
            Lookup::Rows { table, rows } => {
                let key = key_of(&join.keys, &self.row, &self.context, &mut self.keys[level])?;
                match (key.and_then(|key| table.find(key)), &join.inner) {
                    (Some(number), Inner::Rows { rows: batch, .. }) => {
                        self.try_values(scope, batch.row(rows[number]))?
                    }
                    _ => false,
                }
            }
        };
        match (join.kind, matched) {
            (JoinKind::Semi, true) | (JoinKind::Anti, false) => self.emit(scope),
            (JoinKind::Left, false) => {
                self.row[prepared.columns.clone()].fill(Datum::Null);
                self.usage.cost += WORK_UNIT * prepared.columns.len() as u64;
                self.emit(scope)
            }
            _ => Ok(()),
        }
    }

    /// Passes on a row of the join's result.
    fn emit(&mut self, scope: Scope<'_>) -> Result<(), Stop> {
        if self.passes(&self.prepared.joins[scope.level].filter, scope.stored)? {
            self.continue_at(scope.level + 1, scope.stored, scope.partners)?;
        }
        Ok(())
    }

    /// Tests the partner in the row, and passes the row on if the join extends it. Returns whether the partner matches.
    fn try_loaded(&mut self, scope: Scope<'_>) -> Result<bool, Stop> {
        for condition in &self.prepared.joins[scope.level].on {
            if condition.truth(&self.row, &self.context, &mut self.usage)? != Some(true) {
                return Ok(false);
            }
        }
        if self.prepared.program.joins[scope.level].extends() {
            self.emit(scope)?;
        }
        Ok(true)
    }

    fn try_values(&mut self, scope: Scope<'_>, partner: &[Datum]) -> Result<bool, Stop> {
        for (column, value) in self.prepared.joins[scope.level].columns.clone().zip(partner) {
            self.row[column].assign(value);
            self.usage.cost += WORK_UNIT;
            self.note_string(value.as_bytes().map_or(0, <[u8]>::len))?;
        }
        self.try_loaded(scope)
    }

    fn try_stored(
        &mut self,
        scope: Scope<'_>,
        sources: &[Source],
        partner: Option<&RowRef<'_>>,
    ) -> Result<bool, Stop> {
        let Some(partner) = partner else { return Ok(false) };
        self.load(sources, partner)?;
        self.try_loaded(scope)
    }

    /// Returns whether a partner matches.
    fn join_table(
        &mut self,
        scope: Scope<'_>,
        key: &mut [Datum],
        key_types: &[(ColumnType, SqlType)],
        sources: &[Source],
        by_index: bool,
    ) -> Result<bool, Stop> {
        let position = self.positions.pop_if(|outermost| outermost.level == scope.level);
        let is_complete =
            evaluate_key(&self.prepared.program.joins[scope.level].keys, &self.row, &self.context, key)?;
        // Most keys are short enough to avoid an allocation.
        let (mut short, mut long) = ([const { ValueRef::Null }; 3], Vec::new());
        let values = short.get_mut(..key.len()).unwrap_or_else(|| {
            long.resize(key.len(), ValueRef::Null);
            &mut long
        });
        for ((stored, value), &(column_type, sql_type)) in values.iter_mut().zip(&*key).zip(key_types) {
            *stored = stored_form(value, column_type, sql_type).unwrap_or(ValueRef::Null);
        }
        self.usage.cost += LOOKUP_COST;
        let mut matched = position.as_ref().is_some_and(|position| position.matched);
        if is_complete && !values.iter().any(ValueRef::is_null) {
            matched = match by_index {
                true => self.scan_index(scope, values, sources, position.as_ref())?,
                false => {
                    self.try_stored(scope, sources, scope.partners.find(scope.level, values)?.as_ref())?
                }
            };
        }
        if position.is_some() {
            self.positions.clear();
        }
        Ok(matched)
    }

    fn scan_index(
        &mut self,
        scope: Scope<'_>,
        key: &[ValueRef<'_>],
        sources: &[Source],
        position: Option<&Position>,
    ) -> Result<bool, Stop> {
        let needs_all = self.prepared.program.joins[scope.level].extends();
        let from = position.map(|position| &position.entry[..]);
        let (mut matched, mut is_first, mut stop) =
            (position.is_some_and(|position| position.matched), true, None);
        scope.partners.scan(scope.level, key, from, &mut |entry, partner| {
            if !is_first || from != Some(entry) {
                // Inner positions belong to the partner at which the row was paused.
                self.positions.clear();
            }
            let outcome = match take(&mut is_first) || !(self.is_full() || scope.partners.is_spent()) {
                true => self.try_stored(scope, sources, partner),
                false => Err(Stop::Paused),
            };
            self.usage.cost += ENTRY_COST;
            match outcome {
                Ok(matches) => matched |= matches,
                Err(reason) => {
                    self.positions.push(Position { level: scope.level, matched, entry: entry.to_vec() });
                    stop = Some(reason);
                }
            }
            stop.is_none() && (needs_all || !matched)
        })?;
        stop.map_or(Ok(matched), Err)
    }
}
