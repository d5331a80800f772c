//! Generated columns and default expressions. The catalog stores their text, which every statement that needs them binds again.
//!
//! The expression of a generated column is bound and evaluated with default settings, except for the [time zone](super::zoned).

use std::sync::Arc;

use twofold_expr::{
    charset::Encoding,
    declared::Computed,
    defaults::clock_for,
    error::{SqlError, codes},
    expression::tree::Expr,
    sql_mode::SqlMode,
    time_zone::TimeZone,
    value::Datum,
};
use twofold_proto::catalog::{Table, schema::Schema, stored_program::TriggerEvent};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::{Scanner, ast, parse_expression};

use super::zoned::in_zone;
use crate::{
    Binder,
    expressions::names::Names,
    rewrite::{json_text::with_normal_columns, local_time::localized},
    session::Duty,
    syntax_error,
    table::rows,
    tree::{BoundTable, Conflict, From, Insert, NewRows, Rows, Statement},
};

/// The trigger events of an INSERT that treats duplicates in this way.
fn events(conflict: &Conflict) -> &'static [TriggerEvent] {
    match conflict {
        Conflict::Fail | Conflict::Ignore => &[TriggerEvent::Insert],
        Conflict::Replace => &[TriggerEvent::Insert, TriggerEvent::Delete],
        Conflict::Update(_) => &[TriggerEvent::Insert, TriggerEvent::Update],
    }
}

impl Binder<'_> {
    /// Checks the expressions of a table that is being defined or altered.
    pub(super) fn check_computed(&self, table: &Table) -> Result<(), SqlError> {
        let schema =
            Schema::new(table.clone()).map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
        let table = BoundTable::new(TableName::from_catalog(&table.name), None, Arc::new(schema));
        self.computed_columns(&table, |_| true).map(drop)
    }

    /// Binds the expressions and notes the triggers that a statement needs in the tables that it writes.
    pub(crate) fn bind_computed(&self, statement: &mut Statement) -> Result<(), SqlError> {
        if let Some(view) = self.written_view.take() {
            view.retarget(statement);
        }
        match statement {
            Statement::Explain(statement, _) => self.bind_computed(statement)?,
            Statement::Insert(insert) => {
                if !matches!(insert.conflict, Conflict::Update(_)) {
                    self.accept_stored_values(&mut insert.table, insert.columns.iter().copied());
                }
                let wanted: Vec<bool> = (0..insert.table.columns.len())
                    .map(|column| {
                        insert.table.columns[column].computed.is_some() && may_default(insert, column)
                    })
                    .collect();
                self.prepare_write(&mut insert.table, |column| wanted[column])?;
                self.bind_triggers(&mut insert.table, events(&insert.conflict));
            }
            Statement::Load(load) => {
                self.bind_triggers(&mut load.insert.table, events(&load.insert.conflict));
                self.prepare_write(&mut load.insert.table, |_| true)?
            }
            Statement::Delete(delete) => self.bind_triggers(&mut delete.table, &[TriggerEvent::Delete]),
            Statement::Update(update) => {
                self.bind_triggers(&mut update.table, &[TriggerEvent::Update]);
                self.prepare_write(&mut update.table, |column| resets(&update.assignments, column))?
            }
            Statement::Modify(modify) => {
                for target in &modify.targets {
                    let Rows::Table(table) = &mut modify.select.from.sources[target.source].rows else {
                        continue;
                    };
                    let event = if target.assignments.is_some() {
                        TriggerEvent::Update
                    } else {
                        TriggerEvent::Delete
                    };
                    self.bind_triggers(table, &[event]);
                    if let Some(assignments) = &target.assignments {
                        self.prepare_write(table, |column| resets(assignments, column))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the link from MySQL, and EXCHANGE PARTITION, assign the STORED columns among these, whose values depend on the session
    /// that computed them. Their expressions then act as defaults. Other values are not rounded again.
    pub(crate) fn accept_stored_values(&self, table: &mut BoundTable, assigned: impl Iterator<Item = usize>) {
        table.copies_values = self.session.is_replica || self.session.duty == Duty::Partitions;
        for column in assigned.filter(|_| table.copies_values) {
            let computed = &mut table.columns[column].computed;
            if *computed == Some(Computed::Stored) {
                *computed = Some(Computed::Default);
            }
        }
    }

    fn prepare_write(
        &self,
        table: &mut BoundTable,
        wants_default: impl Fn(usize) -> bool,
    ) -> Result<(), SqlError> {
        self.check_coverage(table)?;
        self.check_in_local_time(table)?;
        table.row_checks = self.row_checks.borrow().get(&table.schema.id).cloned().map(Arc::new);
        table.computed = self.computed_columns(table, wants_default)?;
        table.time_zone = self.session.time_zone().clone();
        Ok(())
    }

    /// The expressions of all generated columns and of the wanted defaults, each after those that it reads.
    pub(crate) fn computed_columns(
        &self,
        table: &BoundTable,
        wants_default: impl Fn(usize) -> bool,
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let (mut pending, zone) = (Vec::new(), self.session.time_zone());
        let local = self.local_columns(table)?;
        for (at, declared) in
            table.columns.iter().enumerate().filter(|(_, declared)| declared.computed.is_some())
        {
            if declared.is_generated() || wants_default(at) {
                let expr = match declared.computed {
                    Some(Computed::Virtual) => self.column_expression(table, at, &TimeZone::default())?,
                    _ => in_zone(&self.column_expression(table, at, zone)?, zone, &local),
                };
                pending.push((at, rows::needed([&expr]), expr));
            }
        }
        let mut ordered = Vec::new();
        while !pending.is_empty() {
            let is_pending = |read: &u16| pending.iter().any(|(at, ..)| *at == usize::from(*read));
            let ready = pending.iter().position(|(_, reads, _)| !reads.iter().any(is_pending));
            let (at, _, expr) = pending.remove(ready.ok_or_else(reads_later_column)?);
            ordered.push((at, expr));
        }
        Ok(ordered)
    }

    /// Binds the expression of a column. It has yet to convert the TIMESTAMP columns that it reads to this zone.
    pub(super) fn column_expression(
        &self,
        table: &BoundTable,
        column: usize,
        zone: &TimeZone,
    ) -> Result<Expr, SqlError> {
        let definition = table.schema.column(column);
        let (name, text) = (&definition.name, definition.expression().expect("the column is computed"));
        let is_default = table.columns[column].computed == Some(Computed::Default);
        let subject =
            if is_default { "Default value expression of column" } else { "Expression of generated column" };
        let error = |code, problem: &str| SqlError::new(code, format!("{subject} '{name}' {problem}"));
        if Scanner::of(text).has_variable() {
            return Err(error(codes::EXPRESSION_VARIABLE, "cannot refer user or system variables."));
        }
        let mut session = if is_default { self.session.clone() } else { self.session.with_defaults_in(zone) };
        (session.sql_mode, session.charsets.connection) = (SqlMode::default(), Encoding::default());
        let (parsed, expr) = parse_expression(text)?;
        let binder = Binder::new(self.tables, &session, self.now, &parsed);
        let from = From::of_table(table.clone());
        let names = Names::of(
            &from,
            match is_default {
                true => "default value expression",
                false if table.columns[column].is_hidden => crate::expressions::search::INDEX_CLAUSE,
                false => "generated column function",
            },
        );
        let bound = binder.assigned(binder.expr(&expr, &names)?, table.sql_type(column), &names);
        if binder.calls_user_locks.get() {
            let code = if is_default { codes::DEFAULT_FUNCTION } else { codes::GENERATED_FUNCTION };
            return Err(error(code, "contains a disallowed function."));
        }
        if !is_default && (binder.volatile.get() || bound.is_volatile()) {
            return Err(error(
                codes::GENERATED_NONDETERMINISTIC,
                "contains a disallowed function: its result can change.",
            ));
        }
        self.volatile.set(self.volatile.get() || binder.volatile.get());
        for at in rows::needed([&bound]).into_iter().map(usize::from) {
            let read = table.columns[at];
            return Err(match is_default {
                _ if read.is_hidden => names.unknown(&[], &table.schema.column(at).name),
                true if read.auto_increment => {
                    error(codes::DEFAULT_AUTO_INCREMENT, "cannot refer to an auto-increment column.")
                }
                true if at >= column && read.computed.is_some() => error(
                    codes::DEFAULT_ORDER,
                    "cannot refer to a column defined after it if that column is a generated column or has an expression as \
                     default value.",
                ),
                false if read.auto_increment => {
                    let text = format!("Generated column '{name}' cannot refer to auto-increment column.");
                    SqlError::new(codes::GENERATED_AUTO_INCREMENT, text)
                }
                false if at >= column && read.is_generated() && !table.columns[column].is_hidden => {
                    reads_later_column()
                }
                _ => continue,
            });
        }
        Ok(if session.has_mysql_rules() { with_normal_columns(bound) } else { bound })
    }

    /// `DEFAULT(column)`.
    pub(crate) fn default_of(&self, column: &ast::Expr, names: &Names<'_>) -> Result<Expr, SqlError> {
        let bound = self.expr(column, names)?;
        let (table, at) =
            names.origin(&bound).ok_or_else(|| syntax_error("DEFAULT() takes a column of a table"))?;
        let (declared, definition) = (table.columns[at], table.schema.column(at));
        if declared.computed == Some(Computed::Default) {
            let text = "DEFAULT function cannot be used with default value expressions";
            return Err(SqlError::new(codes::DEFAULT_OF_EXPRESSION, text));
        }
        self.volatile.set(self.volatile.get() || declared.default_now);
        let (sql_type, zone) = (declared.sql_type, self.session.time_zone());
        let value = match rows::default(table, at, clock_for(sql_type, self.now, zone))? {
            Some(value) => Datum::from_column(value, definition.column_type, sql_type),
            None if declared.auto_increment => Datum::Int(0),
            None => return Err(rows::missing_default(definition)),
        };
        let constant = Expr::Constant(value, sql_type);
        Ok(localized(bound.with_columns(&|_, _| Expr::Column(0, sql_type)), zone)
            .with_columns(&|_, _| constant.clone()))
    }
}

fn reads_later_column() -> SqlError {
    SqlError::new(
        codes::GENERATED_ORDER,
        "Generated column can refer only to generated columns defined prior to it.",
    )
}

/// Whether the assignments set a column to DEFAULT.
fn resets(assignments: &[(usize, Option<Expr>)], column: usize) -> bool {
    assignments.iter().any(|(assigned, value)| *assigned == column && value.is_none())
}

/// Whether an INSERT can need a column's default. A statement that does not can be reused even if the default reads the time.
fn may_default(insert: &Insert, column: usize) -> bool {
    let Some(listed) = insert.columns.iter().position(|listed| *listed == column) else { return true };
    let is_omitted = |row: &Vec<Option<Expr>>| row.get(listed).is_none_or(Option::is_none);
    matches!(&insert.source, NewRows::Rows(rows) if insert.more.count() > 0 || rows.iter().any(is_omitted))
        || matches!(&insert.conflict, Conflict::Update(assignments) if resets(assignments, column))
}
