//! Stored programs in `information_schema` and in SHOW CREATE.

use std::{iter, sync::Arc};

use twofold_expr::{collation, declared::type_text, sql_mode::SqlMode, types::SqlType, value::Datum};
use twofold_proto::catalog::{
    Column, Table,
    stored_program::{ProgramKind, StoredProgram},
};
use twofold_sql_accounts::{
    account::{Account, Identity},
    name::{TableName, quoted},
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::program::Mode;

use super::defined_column_rows;
use crate::{program::Program, session::Session};

/// The account of a program's definer.
pub fn definer(stored: &StoredProgram) -> Account {
    Account::new(&*stored.definer_user, &*stored.definer_host)
}

pub(crate) fn is_definer(identity: &Identity, stored: &StoredProgram) -> bool {
    identity.account == definer(stored)
}

fn shows_body(identity: &Identity, stored: &StoredProgram) -> bool {
    stored.kind == ProgramKind::Trigger
        || is_definer(identity, stored)
        || identity.grants.has(Privilege::Select)
}

/// Whether a user may know of a program.
pub fn is_visible(identity: &Identity, stored: &StoredProgram) -> bool {
    if stored.kind == ProgramKind::Event {
        return false;
    }
    if let Some(on) = &stored.activation {
        let table = TableName::from_catalog(&on.table);
        return identity.grants.on_table(&table.database, &table.table).contains(Privilege::Trigger);
    }
    let held =
        identity.grants.on_routine(stored.kind == ProgramKind::Function, &stored.database, &stored.name);
    shows_body(identity, stored) || held.intersects(Privileges::ROUTINE | Privilege::CreateRoutine)
}

/// A function's result type as SHOW CREATE writes it.
pub fn returned_type(column: &Column) -> String {
    let (mut text, sql_type) = (type_text(column), SqlType::of(column));
    if sql_type.is_text() && sql_type != SqlType::Json {
        let charset = collation::charset(column.collation);
        text += &format!(" CHARSET {}", charset.name);
        if column.collation.as_named() != charset.default {
            text += &format!(" COLLATE {}", collation::name(column.collation));
        }
    }
    text
}

/// A program's CREATE statement, if the user may see it.
pub fn visible_definition(identity: &Identity, stored: &StoredProgram) -> Option<String> {
    (is_visible(identity, stored) && shows_body(identity, stored)).then(|| create_statement(stored))
}

/// A program's CREATE statement.
pub fn create_statement(stored: &StoredProgram) -> String {
    if let Some(schedule) = &stored.schedule {
        return crate::event::create_statement(stored, schedule);
    }
    let (user, host, name) =
        (quoted(&stored.definer_user), quoted(&stored.definer_host), quoted(&stored.name));
    let mut text = format!("CREATE DEFINER={user}@{host} {} {name}", stored.kind.keyword());
    if let Some(on) = &stored.activation {
        let (timing, table) = (timing(on.after), quoted(&TableName::from_catalog(&on.table).table));
        return format!("{text} {timing} {} ON {table} FOR EACH ROW {}", on.event.keyword(), stored.body);
    }
    text += &format!("({})", stored.parameters);
    if stored.kind == ProgramKind::Function {
        text += &format!(" RETURNS {}", stored.returns);
    }
    let mut comment = stored.comment.replace('\'', "''");
    if !SqlMode::parse(&stored.sql_mode, drop).is_ok_and(|mode| mode.has(SqlMode::NO_BACKSLASH_ESCAPES)) {
        comment = comment.replace('\\', "\\\\").replace('\n', "\\n");
    }
    let characteristics = [
        (stored.data_access != "CONTAINS SQL", &*stored.data_access),
        (stored.deterministic, "DETERMINISTIC"),
        (stored.invoker, "SQL SECURITY INVOKER"),
        (!comment.is_empty(), &format!("COMMENT '{comment}'")),
    ];
    for (_, characteristic) in characteristics.iter().filter(|(is_shown, _)| *is_shown) {
        text += &format!("\n    {characteristic}");
    }
    format!("{text}\n{}", stored.body)
}

fn timing(after: bool) -> &'static str {
    if after { "AFTER" } else { "BEFORE" }
}

fn local_time(at: i64, session: &Session) -> Datum {
    Datum::DateTime(session.time_zone().local(at - at.rem_euclid(1_000_000)))
}

fn collations(stored: &StoredProgram) -> [Datum; 3] {
    [&stored.client_charset, &stored.collation, &stored.database_collation].map(|name| name.as_str().into())
}

/// The result of SHOW CREATE PROCEDURE, FUNCTION or TRIGGER.
pub(crate) fn create_row(stored: &StoredProgram, session: &Session) -> Vec<Datum> {
    let statement = shows_body(&session.identity, stored).then(|| Datum::Text(create_statement(stored)));
    let mut row =
        vec![stored.name.as_str().into(), stored.sql_mode.as_str().into(), statement.unwrap_or_default()];
    row.extend(collations(stored));
    row.extend(stored.activation.as_ref().map(|_| Datum::Text(local_time(stored.created, session).text())));
    row
}

/// The nine columns from DATA_TYPE to DTD_IDENTIFIER.
fn type_columns(column: &Column) -> Vec<Datum> {
    let table = Table::new("", vec![column.clone()], Vec::new());
    defined_column_rows(&TableName::from_catalog(""), &table).concat().drain(7..16).collect()
}

/// A routine's row in ROUTINES.
pub fn routine_row(program: &Program, session: &Session) -> Vec<Datum> {
    let stored = &*program.stored;
    let mut row = [&stored.name, "def", &stored.database, &stored.name, stored.kind.keyword()]
        .map(Datum::from)
        .to_vec();
    match &program.result {
        Some(result) => row.extend(type_columns(&result.column)),
        None => row.extend(iter::once("".into()).chain(iter::repeat_n(Datum::Null, 8))),
    }
    let body = shows_body(&session.identity, stored).then(|| stored.body.as_str().into());
    row.extend(["SQL".into(), body.unwrap_or_default(), Datum::Null]);
    row.extend(
        ["SQL", "SQL", if stored.deterministic { "YES" } else { "NO" }, &stored.data_access].map(Datum::from),
    );
    row.extend([Datum::Null, if stored.invoker { "INVOKER" } else { "DEFINER" }.into()]);
    row.extend([stored.created, stored.altered].map(|at| local_time(at, session)));
    row.extend([&*stored.sql_mode, &stored.comment, &definer(stored).plain()].map(Datum::from));
    row.extend(collations(stored));
    row
}

/// A routine's rows in PARAMETERS. A function's result comes first.
pub fn parameter_rows(program: &Program) -> Vec<Vec<Datum>> {
    let stored = &*program.stored;
    let row = |position: u64, mode: Datum, name: Datum, column: &Column| {
        let mut row = ["def", &stored.database, &stored.name].map(Datum::from).to_vec();
        row.extend([Datum::UInt(position), mode, name].into_iter().chain(type_columns(column)));
        row.push(stored.kind.keyword().into());
        row
    };
    let result = program.result.iter().map(|result| row(0, Datum::Null, Datum::Null, &result.column));
    let parameters = program.parameters.iter().zip(1..).map(|((mode, parameter), position)| {
        let mode = match mode {
            Mode::In => "IN",
            Mode::Out => "OUT",
            Mode::InOut => "INOUT",
        };
        row(position, mode.into(), parameter.column.name.as_str().into(), &parameter.column)
    });
    result.chain(parameters).collect()
}

/// The rows in TRIGGERS for the triggers of one table, in the order in which they fire. `mysqldump` creates them in that order.
pub fn trigger_rows(triggers: &[Arc<StoredProgram>], session: &Session) -> Vec<Vec<Datum>> {
    let mut all: Vec<_> =
        triggers.iter().filter_map(|stored| Some((stored.activation.as_ref()?, stored))).collect();
    all.sort_by_key(|(on, _)| (on.event, on.after));
    let mut rows = Vec::new();
    for ((on, stored), order) in all.chunk_by(|a, b| a.0 == b.0).flat_map(|peers| peers.iter().zip(1..)) {
        let (database, table) = (&stored.database, TableName::from_catalog(&on.table).table);
        let mut row = ["def", database, &stored.name, on.event.keyword(), "def", database, &table]
            .map(Datum::from)
            .to_vec();
        row.extend([Datum::UInt(order), Datum::Null]);
        row.extend([&stored.body, "ROW", timing(on.after)].map(Datum::from));
        row.extend([
            Datum::Null,
            Datum::Null,
            "OLD".into(),
            "NEW".into(),
            local_time(stored.created, session),
        ]);
        row.extend([&*stored.sql_mode, &definer(stored).plain()].map(Datum::from));
        row.extend(collations(stored));
        rows.push(row);
    }
    rows
}
