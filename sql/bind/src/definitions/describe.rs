//! DESCRIBE, and the descriptions that it shares with SHOW CREATE TABLE and `information_schema`.

use std::sync::Arc;

use twofold_expr::{
    collation,
    declared::{Computed, Declared, type_text},
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    row::{collation::Collation, value::Value},
    search::Method,
};

use super::charset::{BINARY, default_collation, is_binary_table};

/// The comment of a fully replicated table.
pub(crate) const FULLY_REPLICATED: &str = "twofold=FULLY_REPLICATED";

/// A table's comment; empty if it has none.
pub(crate) fn shown_comment(table: &Table) -> &str {
    if table.copies.is_some() { FULLY_REPLICATED } else { table.comment.text() }
}

/// A table's default collation.
pub(crate) fn table_collation(table: &Table) -> Collation {
    default_collation(table).unwrap_or(collation::DEFAULT)
}

/// The name of that collation, or `binary`.
pub(crate) fn default_collation_name(table: &Table) -> &'static str {
    if is_binary_table(table) { BINARY } else { collation::name(table_collation(table)) }
}

/// CURRENT_TIMESTAMP at a column's precision.
pub(super) fn current_timestamp(sql_type: SqlType) -> String {
    match sql_type.decimals() {
        0 => "CURRENT_TIMESTAMP".to_owned(),
        digits => format!("CURRENT_TIMESTAMP({digits})"),
    }
}

pub(super) fn storage(generated: Declared) -> &'static str {
    if generated.computed == Some(Computed::Stored) { "STORED" } else { "VIRTUAL" }
}

/// A column's literal default, without quotes.
pub(super) fn default_text(value: &Value, column: &Column, declared: Declared) -> String {
    match (value.as_integer(), declared.sql_type) {
        (Some(bits), SqlType::Bit(_)) => format!("b'{bits:b}'"),
        (_, sql_type) => declared
            .format
            .render(&Datum::from_column(value.borrowed(), column.column_type, sql_type), sql_type),
    }
}

/// FULLTEXT, SPATIAL or VECTOR. SQL shows a multi-valued index as an ordinary one.
pub(crate) fn search_kind(method: Option<Method>) -> Option<&'static str> {
    match method? {
        Method::Words(_) => Some("FULLTEXT"),
        Method::Spatial => Some("SPATIAL"),
        Method::Vector { .. } => Some("VECTOR"),
        Method::Array => None,
    }
}

/// A table as a session in this time zone is shown it: the defaults of TIMESTAMP columns are local times.
pub fn with_local_defaults(schema: Arc<Schema>, zone: &TimeZone) -> Arc<Schema> {
    let has_instant =
        |column: &Column| column.column_type == ColumnType::Timestamp && column.default.is_some();
    if zone.is_utc() || !schema.columns.iter().any(has_instant) {
        return schema;
    }
    let mut table = schema.table().clone();
    for column in table.columns.iter_mut().filter(|column| has_instant(column)) {
        if let Some(Value::Int(at)) = &mut column.default {
            *at = zone.local(*at);
        }
    }
    Schema::new(table).map_or(schema, Arc::new)
}

/// The expression of a generated column or of a default, as SHOW CREATE TABLE prints it; empty if there is none.
pub(super) fn shown_expression(column: &Column) -> String {
    let canonical = |text: &str| super::check_text::canonical(text).unwrap_or_else(|| text.to_owned());
    column.expression().map(canonical).unwrap_or_default()
}

/// The same for DESCRIBE and `information_schema`, where MySQL escapes it a second time.
pub(crate) fn escaped_expression(column: &Column) -> String {
    shown_expression(column).replace('\\', "\\\\").replace('\'', "\\'")
}

/// What DESCRIBE tells of each column: name, type, NULL, key, default, extra.
pub(crate) fn described_columns(table: &Table) -> Vec<Vec<Datum>> {
    // Like MySQL, this reports the first unique key without NULLs and prefixes in place of a missing primary key.
    let promoted = table.shown_indexes().find(|index| table.index_rank(index) == 0 && !index.has_prefix());
    let primary = promoted
        .filter(|_| table.declared_key().is_empty())
        .map_or(table.declared_key(), |index| &index.columns);
    let row = |(index, column): (usize, &Column)| {
        let declared = Declared::of(column);
        let now = current_timestamp(declared.sql_type);
        let default = match &column.default {
            _ if declared.default_now => now.as_str().into(),
            _ if declared.computed == Some(Computed::Default) => Datum::Text(escaped_expression(column)),
            Some(value) => Datum::Text(default_text(value, column, declared)),
            None => Datum::Null,
        };
        let extra = match declared {
            Declared { auto_increment: true, .. } => "auto_increment",
            _ if declared.is_generated() => &format!("{} GENERATED", storage(declared)),
            Declared { default_now: true, update_now: true, .. }
            | Declared { computed: Some(_), update_now: true, .. } => {
                &format!("DEFAULT_GENERATED on update {now}")
            }
            Declared { default_now: true, .. } | Declared { computed: Some(_), .. } => "DEFAULT_GENERATED",
            Declared { update_now: true, .. } => &format!("on update {now}"),
            _ => "",
        };
        let public = || table.indexes.iter().filter(|index| index.is_public());
        let begins = public().any(|found| found.columns.first() == Some(&(index as u16)));
        let unique = public().any(|found| found.is_unique() && found.columns == [index as u16]);
        let key = match primary.contains(&(index as u16)) {
            true => "PRI",
            false if unique => "UNI",
            false if begins => "MUL",
            false => "",
        };
        vec![
            column.name.as_str().into(),
            Datum::Text(type_text(column)),
            if column.nullable { "YES" } else { "NO" }.into(),
            key.into(),
            default,
            match column.is_invisible {
                true => format!("{extra} INVISIBLE").trim_start().into(),
                false => extra.into(),
            },
        ]
    };
    table.shown_columns().map(row).collect()
}
