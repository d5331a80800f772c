//! Infers the time zone in which a row was written. A MySQL replica computes STORED columns again, so it needs that zone.

use std::{collections::BTreeMap, sync::Arc};

use twofold_expr::{
    declared::Computed,
    error::SqlError,
    expression::{Context, tree::Expr},
    time_zone::TimeZone,
};
use twofold_proto::{catalog::schema::Schema, row::value::ValueRef};
use twofold_sql_accounts::{account::Identity, name::TableName};
use twofold_sql_syntax::parse;

use crate::{Binder, session::Session, table::rows, tree::BoundTable};

/// The offsets that time zones have, in quarters of an hour.
const QUARTERS: std::ops::RangeInclusive<i32> = -55..=56;

/// A table with STORED columns that depend on the time zone.
pub struct WriterZones {
    table: BoundTable,
    is_checked: Vec<bool>,
    /// The expressions of the generated columns, by offset.
    computed: BTreeMap<i32, Vec<(usize, Expr)>>,
    last_offset: i32,
}

fn bind_in<T>(zone: &TimeZone, bind: impl FnOnce(&Binder<'_>) -> Result<T, SqlError>) -> Option<T> {
    let session = Session::new(0, Identity::root()).with_defaults_in(zone);
    bind(&Binder::new(&|_| None, &session, 0, &parse("DO 0").ok()?)).ok()
}

impl WriterZones {
    /// `None` if the table has no such column.
    pub fn of(schema: &Schema) -> Option<WriterZones> {
        if !schema.has_stored_generated() {
            return None;
        }
        let table = BoundTable::new(TableName::from_catalog(&schema.name), None, Arc::new(schema.clone()));
        let is_zoned = bind_in(&TimeZone::default(), |binder| binder.zoned_columns(&table))?;
        let is_stored = table.columns.iter().map(|column| column.computed == Some(Computed::Stored));
        let is_checked: Vec<bool> =
            is_stored.zip(is_zoned).map(|(is_stored, is_zoned)| is_stored && is_zoned).collect();
        is_checked.contains(&true).then(|| WriterZones {
            table,
            is_checked,
            computed: BTreeMap::new(),
            last_offset: 0,
        })
    }

    /// An offset from UTC in which the row's expressions give its values, or else UTC. It changes as seldom as possible.
    pub fn zone_of(&mut self, row: &[ValueRef<'_>]) -> TimeZone {
        let mut offsets = [self.last_offset, 0].into_iter().chain(QUARTERS.map(|quarters| quarters * 900));
        self.last_offset = offsets.find(|&offset| self.reproduces(offset, row)).unwrap_or(0);
        TimeZone::fixed(self.last_offset)
    }

    fn reproduces(&mut self, offset: i32, row: &[ValueRef<'_>]) -> bool {
        let (table, mut context) = (&self.table, Context::default());
        context.time_zone = TimeZone::fixed(offset);
        context.ignore.set(true);
        let bind = || bind_in(&context.time_zone, |binder| binder.computed_columns(table, |_| false));
        let computed = self.computed.entry(offset).or_insert_with(|| bind().unwrap_or_default());
        let mut datums = rows::datums(table, row);
        computed.iter().filter(|(at, _)| self.is_checked[*at]).all(|computed| {
            rows::compute(table, computed, &mut datums, 1, &context)
                .is_ok_and(|value| value == row[computed.0])
        })
    }
}
