//! Completes row writes as SQL would: defaults, AUTO_INCREMENT and ON UPDATE CURRENT_TIMESTAMP.

use std::{collections::BTreeMap, mem::take, sync::Arc};

use twofold_apinode_mysql::host;
use twofold_client_driver::{
    assemble::{self, Assembly},
    handle::Handle,
};
use twofold_expr::time_zone::TimeZone;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::TableId,
    operation::{Columns, Operation, OperationKind, evaluate::holds, result::Refusal},
    row::value::ValueRef,
};
use twofold_sql_accounts::account::Identity;
use twofold_sql_bind::{RowDefaults, session::Session};

use super::{
    convert::value_of,
    ids::{Counter, Ids},
    operation::{self as request, Part},
    resolver::Resolved,
};

/// One pass over the operations of a request. It is repeated if it finds that ids must be reserved; see [`Ids`].
pub(crate) struct Automatic<'a> {
    identity: &'a Identity,
    handle: &'a Handle,
    ids: &'a mut Ids,
    /// The index of the current operation.
    operation: usize,
    /// Its key and AUTO_INCREMENT columns that have got their values here.
    supplied: Vec<u16>,
    /// Like the next two, it is set on first use, so that plain tables pay nothing.
    now: Option<i64>,
    session: Option<Box<Session>>,
    tables: BTreeMap<TableId, RowDefaults>,
}

/// Whether an operation needs more than its own values and constant defaults.
pub(crate) fn applies(table: &Resolved<'_>, given: &request::Operation<'_>) -> bool {
    match given.kind {
        Some(OperationKind::Insert | OperationKind::Write) => {
            table.has_automatic
                || table.has_implied && given.part(Part::Row).count() < table.schema.columns.len()
        }
        Some(OperationKind::Update) => table.has_automatic,
        _ => false,
    }
}

impl<'a> Automatic<'a> {
    pub(crate) fn new(identity: &'a Identity, handle: &'a Handle, ids: &'a mut Ids) -> Automatic<'a> {
        ids.begin_pass();
        let (supplied, tables) = Default::default();
        Automatic { identity, handle, ids, operation: 0, supplied, now: None, session: None, tables }
    }

    /// Assembles the operation with this index. An invalid one leaves the counters alone.
    pub(crate) fn operation<T>(
        &mut self,
        index: usize,
        assemble: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.operation = index;
        self.supplied.clear();
        assemble(self).inspect_err(|_| self.ids.forget(index))
    }

    fn prepare(&mut self, schema: &Arc<Schema>) {
        let now = *self.now.get_or_insert_with(host::now);
        let zone = || TimeZone::global(&self.handle.tables().newest().definitions().globals);
        self.tables.entry(schema.id).or_insert_with(|| RowDefaults::new(schema, now, zone()));
    }

    /// Like [`Assembly::of_row`]. NULL for an AUTO_INCREMENT column asks for the next id.
    pub(crate) fn new_row(
        &mut self,
        kind: OperationKind,
        schema: &Arc<Schema>,
        given: &request::Operation<'_>,
    ) -> Result<Assembly, Error> {
        self.prepare(schema);
        let defaults = self.tables.get_mut(&schema.id).expect("it was just prepared");
        let mut values = vec![None; schema.columns.len()];
        for field in given.part(Part::Row) {
            let (index, value) = (assemble::column(schema, field.name)?, value_of(field)?);
            let (at, column) = (usize::from(index), schema.column(index));
            if values[at].is_some() {
                let text = format!("column `{}` of table `{}` is specified twice", column.name, schema.name);
                return Err(Error::new(ErrorCode::BadColumn, text));
            }
            if !(value.is_null() && defaults.columns()[at].auto_increment) {
                let fitted = column.fit(value.clone());
                values[at] = Some(
                    fitted.map_err(|code| Refusal::of_column(index)(code).error_of_value(schema, &value))?,
                );
            }
        }
        let is_returned = |at: &u16| {
            let is_identifying =
                schema.primary_key.contains(at) || defaults.columns()[usize::from(*at)].auto_increment;
            is_identifying && values[usize::from(*at)].is_none()
        };
        self.supplied = (0..values.len() as u16).filter(is_returned).collect();
        let session = self.session.get_or_insert_with(|| {
            let mut session = Box::new(Session::new(0, self.identity.clone()));
            session.cluster_version = self.handle.cluster_version();
            session
        });
        let omitted = defaults.omitted(&values, session, &host::Process).map_err(|error| {
            let reason = error.text.trim_end_matches(" at row 1");
            Error::new(ErrorCode::BadValue, format!("a default of table `{}` failed: {reason}", schema.name))
        })?;
        for (at, value) in omitted {
            values[at] = Some(value);
        }
        for (declared, value) in defaults.columns().iter().zip(&mut values) {
            let counter = match value {
                Some(given) if declared.auto_increment => {
                    self.ids.note_explicit(self.operation, schema, given);
                    continue;
                }
                None if declared.auto_increment => Counter::AutoIncrement,
                None if declared.is_hidden => Counter::HiddenKey,
                _ => continue,
            };
            *value = Some(ValueRef::UInt(self.ids.take(self.operation, schema, counter)?));
        }
        let row =
            schema.columns.iter().zip(values).filter_map(|(column, value)| Some(Ok((&*column.name, value?))));
        Assembly::unhashed_row(kind, schema, row)
    }

    /// Completes an assembled operation with the columns that follow its assignments.
    pub(crate) fn finish(
        &mut self,
        assembly: &mut Assembly,
        given: &request::Operation<'_>,
    ) -> Result<(), Error> {
        let Assembly { operation, shape, .. } = assembly;
        let schema = &shape.schema;
        self.prepare(schema);
        let defaults = &self.tables[&schema.id];
        for field in given.part(Part::Set) {
            if defaults.columns()[usize::from(assemble::column(schema, field.name)?)].auto_increment {
                self.ids.note_explicit(self.operation, schema, &value_of(field)?);
            }
        }
        let assigned: Vec<u16> =
            given.assignments().filter_map(|field| schema.column_index(field.name)).collect();
        if !assigned.is_empty() {
            for (column, now) in defaults.on_update(&assigned) {
                operation.set_if_changed(column, &now);
            }
        }
        // A generated id never replaces or changes an existing row.
        if self.ids.note_key(self.operation, &operation.key) && operation.kind == OperationKind::Write {
            if holds(&operation.conditions.filter(), None) == Ok(true) {
                let mut insert = Operation::new(OperationKind::Insert, schema, take(&mut operation.key))?;
                (insert.row, insert.expiry) = (operation.row.take(), operation.expiry);
                insert.after = take(&mut operation.after);
                *operation = insert;
            } else {
                operation.conditions.absent();
            }
        }
        // Like the insert id of SQL, this needs no SELECT privilege.
        if operation.after == Columns::None && !self.supplied.is_empty() {
            shape.after = take(&mut self.supplied);
            operation.after = Columns::List(shape.after.clone());
        }
        Ok(())
    }
}
