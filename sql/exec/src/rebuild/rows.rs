//! Turns the rows of a table into writes to its shadow.

use twofold_expr::{
    defaults::clock_for,
    error::SqlError,
    expression::{
        Context,
        store::{stored_value, value_for_missing},
        tree::Expr,
    },
    value::Datum,
};
use twofold_proto::{
    error::Error,
    operation::{BodyRef, Columns, Operation, OperationKind, Projection, result::ResultRef},
    row::{
        key::encode_key,
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::Reader,
};
use twofold_sql_bind::{
    table::rows,
    tree::{ColumnSource, Conversion},
};

use super::convert::{Change, Side};
use crate::auto_increment::{exhausted, type_max};

/// A row of the old table.
pub(super) struct OldRow {
    expiry: ClusterTime,
    values: Vec<Value>,
}

impl OldRow {
    /// The row in the result of a scan or read that [`Converter`] has defined; `None` if there is none.
    pub fn parse(result: &[u8]) -> Result<Option<OldRow>, Error> {
        let ResultRef { head, before, .. } = ResultRef::parse(&mut Reader::new(result, "row"))?;
        let Some(row) = before else { return Ok(None) };
        let values = row.values().map(|value| value.map(ValueRef::into_owned)).collect::<Result<_, _>>()?;
        Ok(Some(OldRow { expiry: head.expiry, values }))
    }
}

fn program_for(columns: impl Iterator<Item = u16>) -> Vec<u8> {
    let (list, mut program): (Vec<u8>, _) = (columns.flat_map(u16::to_le_bytes).collect(), vec![]);
    BodyRef { before: Projection::Columns(&list), version: true, ..BodyRef::default() }.encode(&mut program);
    program
}

pub(super) struct Converter<'a> {
    pub conversion: &'a Conversion,
    pub context: &'a Context<'a>,
    /// The time for CURRENT_TIMESTAMP defaults, in microseconds since 1970.
    pub now: i64,
    /// The condition that each new row must satisfy to have a logical partition.
    pub coverage: Option<&'a Expr>,
    /// The rows converted so far.
    pub rows: usize,
    /// The largest AUTO_INCREMENT value so far.
    pub largest_id: u64,
    /// Whether a column becomes AUTO_INCREMENT. One that already was keeps its values, including 0.
    generates_ids: bool,
    /// For each converted column, the old column that it reads.
    origins: Vec<Option<usize>>,
}

impl<'a> Converter<'a> {
    pub fn new(
        conversion: &'a Conversion,
        context: &'a Context<'a>,
        now: i64,
        first_id: u64,
    ) -> Converter<'a> {
        let Conversion { old, new, sources } = conversion;
        let generates_ids = new.auto_increment().is_some_and(|column| match &sources[column] {
            ColumnSource::Unchanged(_) => false,
            ColumnSource::Converted(value) => {
                !rows::needed([value]).iter().all(|&source| old.columns[usize::from(source)].auto_increment)
            }
            ColumnSource::Added => true,
        });
        let origin = |source: &ColumnSource| match source {
            ColumnSource::Converted(value) => rows::needed([value]).first().map(|&column| column.into()),
            _ => None,
        };
        let (origins, largest_id) = (
            sources.iter().map(origin).collect(),
            if generates_ids { first_id.saturating_sub(1) } else { 0 },
        );
        Converter { conversion, context, now, coverage: None, rows: 0, largest_id, generates_ids, origins }
    }

    /// Whether the order of the rows decides their ids, or which value is reported as invalid. That alone is not worth
    /// reading a disk table out of the order of its files.
    pub fn needs_order(&self) -> bool {
        !self.is_repeatable()
            || self.origins.iter().any(Option::is_some) && !self.conversion.old.schema.is_on_disk()
    }

    /// Whether converting a row again gives the same key, so that its copy can be found later.
    pub fn is_repeatable(&self) -> bool {
        let Conversion { new, sources, .. } = self.conversion;
        let is_copied = |column: &u16| sources[usize::from(*column)] != ColumnSource::Added;
        !self.generates_ids && new.schema.primary_key.iter().all(is_copied)
    }

    fn keeps_key(&self) -> bool {
        let Conversion { old, new, sources } = self.conversion;
        let is_kept = |old: &u16| {
            let kept = ColumnSource::Unchanged(usize::from(*old));
            new.schema.primary_key.iter().any(|column| sources[usize::from(*column)] == kept)
        };
        old.schema.primary_key.iter().all(is_kept)
    }

    fn columns(&self) -> impl Iterator<Item = u16> {
        0..self.conversion.old.columns.len() as u16
    }

    /// The program of a scan for whole rows.
    pub fn program(&self) -> Vec<u8> {
        program_for(self.columns())
    }

    /// The program of a scan for the columns of the primary key.
    pub fn key_program(&self) -> Vec<u8> {
        program_for(self.conversion.old.schema.primary_key.iter().copied())
    }

    /// The encoded key of a row that such a scan has returned.
    pub fn key(&self, row: &OldRow) -> Result<Vec<u8>, Error> {
        let (schema, mut key) = (&self.conversion.old.schema, Vec::new());
        encode_key(schema, &row.values, &mut key).map_err(|refusal| refusal.error(schema, None))?;
        Ok(key)
    }

    /// The read of a whole row.
    pub fn read(&self, key: &[u8]) -> Result<Operation, Error> {
        let mut read = Operation::new(OperationKind::Read, &self.conversion.old.schema, key.to_vec())?;
        (read.before, read.version) = (Columns::List(self.columns().collect()), true);
        Ok(read)
    }

    /// The insert of a row's copy.
    pub fn insert(&mut self, row: &OldRow) -> Result<Operation, SqlError> {
        self.rows += 1;
        if row.expiry.0 != 0 && !self.keeps_key() {
            // Another row could take the key of an expired copy, and be deleted in its place.
            return Err(SqlError::not_supported("changing the primary key of a table whose rows expire"));
        }
        let (key, body) = rows::encode(&self.conversion.new, &self.values(row)?)?;
        let mut insert =
            Operation::new(OperationKind::Insert, &self.conversion.new.schema, key).map_err(Error::from)?;
        (insert.row, insert.expiry) = (Some(body), (row.expiry.0 != 0).then_some(row.expiry));
        Ok(insert)
    }

    /// The delete of the copy that [`Converter::insert`] has made. Requires [`Converter::is_repeatable`].
    pub fn delete(&mut self, row: &OldRow) -> Result<Operation, SqlError> {
        let warnings = self.context.warnings.take();
        let values = self.values(row);
        self.context.warnings.replace(warnings);
        let (key, _) = rows::encode(&self.conversion.new, &values?)?;
        Ok(Operation::new(OperationKind::Delete, &self.conversion.new.schema, key).map_err(Error::from)?)
    }

    fn values(&mut self, row: &OldRow) -> Result<Vec<Value>, SqlError> {
        let Conversion { old, new, sources } = self.conversion;
        let is_converted = |source: &ColumnSource| matches!(source, ColumnSource::Converted(_));
        let datums = if sources.iter().any(is_converted) { rows::datums(old, &row.values) } else { vec![] };
        let (context, keeps_zero) = (self.context, self.context.no_auto_value_on_zero || !self.generates_ids);
        let mut values = Vec::with_capacity(sources.len());
        for (column, source) in sources.iter().enumerate() {
            let (definition, sql_type) = (new.schema.column(column), new.sql_type(column));
            let is_id = new.columns[column].auto_increment;
            let stored = |datum: &Datum| stored_value(datum, definition, sql_type, self.rows, context);
            let value = match source {
                ColumnSource::Unchanged(source) => Some(row.values[*source].clone()),
                ColumnSource::Converted(value) => match value.evaluate(&datums, context)? {
                    Datum::Null if is_id => None,
                    datum => {
                        let to = Side::of(new, column);
                        let from = self.origins[column].map_or(to, |origin| Side::of(old, origin));
                        let (row, now, normalizes_json) = (self.rows, self.now, old.schema.has_normal_json());
                        Some(Change { from, to, row, now, normalizes_json, context }.apply(datum)?)
                    }
                },
                ColumnSource::Added if new.computed.iter().any(|(computed, _)| *computed == column) => {
                    Some(Value::Null)
                }
                // Keys from the counter are larger, so the rows keep their order.
                ColumnSource::Added if new.columns[column].is_hidden => Some(Value::UInt(self.rows as u64)),
                ColumnSource::Added => {
                    match rows::default(new, column, clock_for(sql_type, self.now, &context.time_zone)) {
                        Err(_) if definition.initial.is_some() => definition.initial.clone(),
                        Err(error) => Some(value_for_missing(error, definition, sql_type, context)?),
                        Ok(value) => value,
                    }
                }
            };
            let value = match value.filter(|value| !is_id || keeps_zero || value.as_integer() != Some(0)) {
                Some(value) => value,
                None if !is_id => return Err(rows::missing_default(definition)),
                None if self.largest_id >= type_max(sql_type) => return Err(exhausted()),
                None => stored(&Datum::UInt(self.largest_id + 1))?,
            };
            if is_id {
                let id = value.as_integer().and_then(|id| u64::try_from(id).ok());
                self.largest_id = self.largest_id.max(id.unwrap_or(0));
            }
            values.push(value);
        }
        let mut datums = if new.computed.is_empty() { Vec::new() } else { rows::datums(new, &values) };
        for computed in new.computed.iter().filter(|(column, _)| sources[*column] == ColumnSource::Added) {
            values[computed.0] = rows::compute(new, computed, &mut datums, self.rows, context)?;
        }
        if let Some(coverage) = self.coverage
            && !coverage.holds(&rows::datums(new, &values), context)?
        {
            return Err(super::uncovered_rows());
        }
        Ok(values)
    }
}
