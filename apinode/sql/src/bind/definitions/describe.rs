//! Tables as they are told: SHOW CREATE TABLE, DESCRIBE.

use std::sync::Arc;

use twofold_proto::{
    catalog::{ColumnDef, IndexDef, IndexMethod, TableDef},
    collation::Collator,
    constraint::Constraints,
    schema::{Column, ColumnType, Schema},
    search::{Method, vector::Metric, words::Parser},
    value::Value,
};

use super::charset::{BINARY, default_collation, is_binary_table};
use crate::{
    collator,
    information::ENGINE,
    parse::text::quoted,
    time_zone::TimeZone,
    types::{Computed, Declared, SqlType, type_text},
    value::Datum,
};

/// The comment of a fully replicated table.
pub(crate) const FULLY_REPLICATED: &str = "twofold=FULLY_REPLICATED";

/// A table's comment; empty if it has none.
pub(crate) fn shown_comment(table: &TableDef) -> &str {
    if table.copies.is_some() { FULLY_REPLICATED } else { table.comment.text() }
}

/// A table's default collation.
pub(crate) fn table_collator(table: &TableDef) -> Collator {
    default_collation(table).unwrap_or(collator::DEFAULT)
}

/// The name of that collation, or `binary`.
pub(crate) fn default_collation_name(table: &TableDef) -> &'static str {
    if is_binary_table(table) { BINARY } else { collator::name(table_collator(table)) }
}

/// CURRENT_TIMESTAMP at a column's precision.
fn current_timestamp(sql_type: SqlType) -> String {
    match sql_type.decimals() {
        0 => "CURRENT_TIMESTAMP".to_owned(),
        digits => format!("CURRENT_TIMESTAMP({digits})"),
    }
}

fn storage(generated: Declared) -> &'static str {
    if generated.computed == Some(Computed::Stored) { "STORED" } else { "VIRTUAL" }
}

/// Escapes text for a string literal, except for its quotes.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r").replace('\0', "\\0")
}

fn literal(text: &str) -> String {
    escaped(text).replace('\'', "''")
}

/// A column's literal default, without quotes.
fn default_text(value: &Value, column: &ColumnDef, declared: Declared) -> String {
    match (value.as_integer(), declared.sql_type) {
        (Some(bits), SqlType::Bit(_)) => format!("b'{bits:b}'"),
        (_, sql_type) => declared
            .format
            .render(&Datum::from_column(value.borrowed(), column.column_type, sql_type), sql_type),
    }
}

/// The columns of a key and the options of its index, as in `(`a`(10) DESC) USING BTREE`.
fn key_definition(table: &TableDef, index: Option<&IndexDef>, columns: &[u16]) -> String {
    let part = |(position, &at): (usize, &u16)| {
        let (column, part) = (table.column(at), index.map(|index| index.part(position)).unwrap_or_default());
        let prefix = part.prefix.map(|length| format!("({length})")).unwrap_or_default();
        let indexed =
            column.key_expression().map_or_else(|| quoted(&column.name), |text| format!("({text})"));
        format!("{indexed}{prefix}{}", if part.descending { " DESC" } else { "" })
    };
    let mut text = format!("({})", columns.iter().enumerate().map(part).collect::<Vec<_>>().join(","));
    let Some(options) = index else { return text };
    if options.method == IndexMethod::Global {
        text.extend([" ", crate::parse::text::GLOBAL_INDEX]);
    } else if let Some(method) = options.search_method() {
        text += match method {
            Method::Words(Parser::Ngram) => " /*!50100 WITH PARSER `ngram` */ ",
            Method::Vector { metric: Metric::Cosine, .. } => " `DISTANCE`='cosine'",
            _ => "",
        };
    } else if let Some(method) = options.method.name() {
        text += &format!(" USING {method}");
    }
    if !options.comment.is_empty() {
        text += &format!(" COMMENT '{}'", literal(&options.comment));
    }
    if options.is_invisible {
        text += " /*!80000 INVISIBLE */";
    }
    text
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

/// The text of SHOW CREATE TABLE, for a table with these constraints whose next AUTO_INCREMENT value is `counter`.
pub fn create_statement(
    name: &str,
    table: &TableDef,
    counter: Option<u64>,
    constraints: &Constraints,
) -> String {
    let default = table_collator(table);
    let mut lines: Vec<String> = Vec::new();
    for (_, column) in table.shown_columns() {
        let declared = Declared::of(column);
        let mut line = format!("  {} {}", quoted(&column.name), escaped(&type_text(column)));
        if declared.sql_type.is_text() && declared.sql_type != SqlType::Json {
            let charset = collator::charset(column.collator);
            // Without a clause, it would become a binary string.
            let differs = column.collator != default
                || is_binary_table(table) && !matches!(declared.sql_type, SqlType::Enum(_));
            if differs {
                line += &format!(" CHARACTER SET {}", charset.name);
            }
            if differs || column.collator != charset.default.into() && !is_binary_table(table) {
                line += &format!(" COLLATE {}", collator::name(column.collator));
            }
        }
        let now = current_timestamp(declared.sql_type);
        let expression = shown_expression(column);
        if declared.is_generated() {
            line += &format!(" GENERATED ALWAYS AS ({expression}) {}", storage(declared));
        }
        if !column.nullable {
            line += " NOT NULL";
        } else if matches!(declared.sql_type, SqlType::Timestamp(_)) {
            line += " NULL";
        }
        if let Some(srid) = column.srid {
            line += &format!(" /*!80003 SRID {srid} */");
        }
        match &column.default {
            _ if declared.default_now => line += &format!(" DEFAULT {now}"),
            _ if declared.is_generated() => {}
            _ if declared.computed.is_some() => line += &format!(" DEFAULT ({expression})"),
            Some(value) => {
                let datum = Datum::from_column(value.borrowed(), column.column_type, declared.sql_type);
                line += &match &datum {
                    Datum::Binary(bytes) => format!(
                        " DEFAULT x'{}'",
                        bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
                    ),
                    _ if matches!(declared.sql_type, SqlType::Bit(_)) => {
                        format!(" DEFAULT {}", default_text(value, column, declared))
                    }
                    _ => format!(" DEFAULT '{}'", literal(&default_text(value, column, declared))),
                };
            }
            None if column.nullable
                && (!matches!(declared.sql_type, SqlType::Text(_) | SqlType::Blob(_))
                    || column.geometry_type().is_some()) =>
            {
                line += " DEFAULT NULL"
            }
            None => {}
        }
        if declared.update_now {
            line += &format!(" ON UPDATE {now}");
        }
        if declared.auto_increment {
            line += " AUTO_INCREMENT";
        }
        if column.is_invisible {
            line += " /*!80023 INVISIBLE */";
        }
        if !column.comment.is_empty() {
            line += &format!(" COMMENT '{}'", literal(&column.comment));
        }
        lines.push(line);
    }
    if let key @ [_, ..] = table.declared_key() {
        lines.push(format!("  PRIMARY KEY {}", key_definition(table, table.primary_index(), key)));
    }
    for index in table.shown_indexes() {
        let kind = index.is_unique().then_some("UNIQUE").or(search_kind(index.search_method()));
        let unique = kind.map(|kind| format!("{kind} ")).unwrap_or_default();
        lines.push(format!(
            "  {unique}KEY {} {}",
            quoted(&index.name),
            key_definition(table, Some(index), &index.columns)
        ));
    }
    lines.extend(super::constraint::definitions(table, constraints));
    let storage = if table.is_on_disk() { "/*!50100 STORAGE DISK */ " } else { "" };
    let mut options = format!("{storage}ENGINE={ENGINE}");
    if let Some(next @ 2..) = counter {
        options += &format!(" AUTO_INCREMENT={next}");
    }
    let is_binary = is_binary_table(table);
    options +=
        &format!(" DEFAULT CHARSET={}", if is_binary { BINARY } else { collator::charset(default).name });
    if (default != collator::charset(default).default.into() || default == collator::DEFAULT) && !is_binary {
        options += &format!(" COLLATE={}", collator::name(default));
    }
    let comment = shown_comment(table);
    if !comment.is_empty() {
        options += &format!(" COMMENT='{}'", literal(comment));
    }
    if let Some(expiry) = &table.expiry {
        options += &format!(" {}{expiry} */", crate::parse::text::TTL_COMMENT);
    }
    let is_spread = table.distribution_key.iter().any(|&at| table.columns[usize::from(at)].is_spread);
    let is_placed = is_spread || table.distribution_key != table.primary_key;
    if let Some(partitioning) = &table.partitioning {
        options +=
            &if is_placed { format!("\n{partitioning}") } else { format!("\n/*!50500 {partitioning} */") };
    } else if is_placed {
        let placing =
            table.distribution_key.iter().map(|&column| quoted(&table.columns[usize::from(column)].name));
        options += &format!(
            "\nPARTITION BY {} ({})",
            if is_spread { "HASH" } else { "KEY" },
            placing.collect::<Vec<_>>().join(",")
        );
    }
    format!("CREATE TABLE {} (\n{}\n) {options}", quoted(name), lines.join(",\n"))
}

/// The expression of a generated column or of a default, as SHOW CREATE TABLE prints it; empty if there is none.
fn shown_expression(column: &ColumnDef) -> String {
    let canonical = |text: &str| super::check_text::canonical(text).unwrap_or_else(|| text.to_owned());
    column.expression().map(canonical).unwrap_or_default()
}

/// The same for DESCRIBE and `information_schema`, where MySQL escapes it a second time.
pub(crate) fn escaped_expression(column: &ColumnDef) -> String {
    shown_expression(column).replace('\\', "\\\\").replace('\'', "\\'")
}

/// What DESCRIBE tells of each column: name, type, NULL, key, default, extra.
pub(crate) fn described_columns(table: &TableDef) -> Vec<Vec<Datum>> {
    // Like MySQL, this reports the first unique key without NULLs and prefixes in place of a missing primary key.
    let promoted = table.shown_indexes().find(|index| table.index_rank(index) == 0 && !index.has_prefix());
    let primary = promoted
        .filter(|_| table.declared_key().is_empty())
        .map_or(table.declared_key(), |index| &index.columns);
    let row = |(index, column): (usize, &ColumnDef)| {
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
