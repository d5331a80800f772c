//! Converts the changes of a subscription to protobuf. Values have the same form as in SQL results.

use std::sync::Arc;

use twofold_apinode_common::auth::access::held;
use twofold_expr::{declared::type_text, types::SqlType, value::Datum};
use twofold_grpc::v1::{self as pb, row_change, schema_change as kinds, value::Kind};
use twofold_proto::{
    catalog::{Column, constraint::split_name, schema::ColumnType, stored_program::ProgramKind},
    error::Error,
    row::value::ValueRef,
};
use twofold_sql_accounts::{account::Identity, name::quoted, privilege::Privilege};
use twofold_sql_bind::{
    create_statement,
    information::{programs, views},
};
use twofold_stream::subscription::{Action, ChangedRow, Field, Object, RowKind, SchemaChange, StreamTable};

use crate::service::query::sql_value;

/// A column's stored and declared types.
type Types = (ColumnType, SqlType);

fn types(column: &Column) -> Types {
    (column.column_type, SqlType::of(column))
}

fn value(stored: ValueRef<'_>, (column_type, sql_type): Types) -> pb::Value {
    match Datum::from_column(stored, column_type, sql_type) {
        // These are moved instead of copied.
        Datum::Text(text) | Datum::Json(text, _) => pb::Value { kind: Some(Kind::TextValue(text)) },
        Datum::Binary(bytes) => pb::Value { kind: Some(Kind::BytesValue(bytes.into())) },
        datum => sql_value(sql_type, &datum),
    }
}

/// Converts the rows of one table, whose column declarations it parses only once.
pub(super) struct RowEncoder {
    pub table: Arc<StreamTable>,
    key: Vec<Types>,
    columns: Vec<Types>,
}

impl RowEncoder {
    pub fn new(table: Arc<StreamTable>) -> RowEncoder {
        let (key, columns) = (
            table.schema.primary_key.iter().map(|&at| types(table.schema.column(at))).collect(),
            table.column_defs().map(types).collect(),
        );
        RowEncoder { table, key, columns }
    }

    pub fn encode(&self, row: &ChangedRow<'_>) -> Result<pb::RowChange, Error> {
        let kind = match row.kind {
            RowKind::Copy => row_change::Kind::Copy,
            RowKind::Write => row_change::Kind::Write,
            RowKind::Delete => row_change::Kind::Delete,
        };
        let (mut values, mut unavailable) = (Vec::with_capacity(row.fields().len()), Vec::new());
        for ((field, &types), position) in row.fields().zip(&self.columns).zip(0..) {
            values.push(match field? {
                Field::Value(stored) => value(stored, types),
                Field::Unavailable => {
                    unavailable.push(position);
                    pb::Value { kind: None }
                }
            });
        }
        Ok(pb::RowChange {
            kind: kind.into(),
            table: self.table.name().into(),
            key: row.key()?.into_iter().zip(&self.key).map(|(stored, &types)| value(stored, types)).collect(),
            values,
            unavailable,
            expire_at_ms: row.expires_at().unwrap_or_default().0,
        })
    }
}

/// The object's kind and CREATE statement; `None` if SHOW CREATE would not show it to this user.
fn definition(change: &SchemaChange, identity: &Identity) -> Option<(kinds::Object, String)> {
    let name = split_name(&change.name).1;
    match &change.object {
        Object::Table(table) => Some((
            kinds::Object::Table,
            create_statement(name, table.schema.table(), None, &table.constraints),
        )),
        Object::View(view) => {
            let is_shown = held(identity, &view.name).contains(Privilege::Select | Privilege::ShowView);
            is_shown.then(|| (kinds::Object::View, views::create_statement(view, quoted(name), &view.query)))
        }
        Object::Program(program) => {
            let kind = match program.kind {
                ProgramKind::Procedure => kinds::Object::Procedure,
                ProgramKind::Function => kinds::Object::Function,
                ProgramKind::Trigger => kinds::Object::Trigger,
                ProgramKind::Event => return None,
            };
            Some((kind, programs::visible_definition(identity, program)?))
        }
    }
}

/// Returns `None` for a view or stored program that the user may not see.
pub(super) fn schema_change(change: &SchemaChange, identity: &Identity) -> Option<pb::SchemaChange> {
    let (object, definition) = definition(change, identity)?;
    let (action, old_name) = match &change.action {
        Action::Existing => (kinds::Action::Existing, ""),
        Action::Created => (kinds::Action::Created, ""),
        Action::Altered => (kinds::Action::Altered, ""),
        Action::Renamed(old) => (kinds::Action::Renamed, &**old),
        Action::Truncated => (kinds::Action::Truncated, ""),
        Action::Replaced => (kinds::Action::Replaced, ""),
        Action::Dropped => (kinds::Action::Dropped, ""),
    };
    let mut message = pb::SchemaChange {
        epoch: change.epoch.0,
        time_ms: change.time.0,
        object: object.into(),
        action: action.into(),
        name: change.name.clone(),
        old_name: old_name.into(),
        ..Default::default()
    };
    if change.action != Action::Dropped {
        message.definition = definition;
        if let Object::Table(table) = &change.object {
            message.columns = table.column_defs().map(column).collect();
            message.primary_key = table.key_columns().map(|column| column.name.clone()).collect();
        }
    }
    Some(message)
}

fn column(column: &Column) -> kinds::Column {
    kinds::Column {
        name: column.name.clone(),
        r#type: type_text(column),
        nullable: column.nullable,
        initial_value: (column.since > 1).then(|| value(column.initial_value(), types(column))),
    }
}
