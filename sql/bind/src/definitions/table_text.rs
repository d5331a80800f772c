//! SHOW CREATE TABLE, in parts that keep the definitions from which they were printed.

use twofold_expr::{
    collation,
    declared::{Declared, type_text},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{
        Column, Index, IndexMethod, Table,
        constraint::{Check, CheckState, Constraints, ForeignKey},
    },
    row::collation::Collation,
    search::{Method, vector::Metric, words::Parser},
};
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::text::{DURABILITY_COMMENT, GLOBAL_INDEX, TTL_COMMENT};

use super::{
    charset::{BINARY, is_binary_table},
    describe::{
        current_timestamp, default_text, search_kind, shown_comment, shown_expression, storage,
        table_collation,
    },
};
use crate::information::ENGINE;
use crate::table::published;

/// The parts of a table's definition, in the order in which they are printed.
#[derive(Debug)]
pub struct TableText<'t> {
    /// The columns that users see.
    pub columns: Vec<ColumnText<'t>>,
    /// The primary key, if one is declared, and the other indexes that users see.
    pub keys: Vec<KeyText<'t>>,
    /// The [published] constraints.
    pub constraints: Vec<ConstraintText>,
    /// The default character set and collation, the comment and the TTL.
    pub options: String,
    /// The default collation.
    pub collation: Collation,
    /// Whether `options` has a comment.
    pub has_comment: bool,
    /// PARTITION BY. Logical partitions take a line each.
    pub partitioning: Option<String>,
}

/// The definition of a column.
#[derive(Debug)]
pub struct ColumnText<'t> {
    /// Its position among all columns, including the hidden ones.
    pub position: u16,
    /// The column.
    pub def: &'t Column,
    /// Whether `text` has a COLLATE clause.
    pub names_collation: bool,
    /// Its SQL text.
    pub text: String,
}

/// The definition of a key.
#[derive(Debug)]
pub struct KeyText<'t> {
    /// Its index, or `None` for the primary key.
    pub index: Option<&'t Index>,
    /// Its columns. An expression is a hidden column.
    pub columns: Vec<&'t Column>,
    /// Its SQL text.
    pub text: String,
}

/// The definition of a constraint.
#[derive(Debug)]
pub struct ConstraintText {
    /// The constraint.
    pub def: Constraint,
    /// Its SQL text.
    pub text: String,
}

/// A constraint of either kind.
#[derive(Debug)]
pub enum Constraint {
    /// FOREIGN KEY.
    ForeignKey(ForeignKey),
    /// CHECK.
    Check(Check),
}

impl<'t> TableText<'t> {
    /// Prints a table with these constraints.
    pub fn new(table: &'t Table, constraints: &Constraints) -> TableText<'t> {
        let columns = table.shown_columns().map(|(at, _)| ColumnText::new(table, at as u16));
        let primary = (!table.declared_key().is_empty()).then_some(None);
        let keys = primary.into_iter().chain(table.shown_indexes().map(Some));
        let Constraints { foreign_keys, checks, .. } = published(constraints);
        let constraints = foreign_keys
            .into_iter()
            .map(Constraint::ForeignKey)
            .chain(checks.into_iter().map(Constraint::Check));
        TableText {
            columns: columns.collect(),
            keys: keys.map(|index| KeyText::new(table, index)).collect(),
            constraints: constraints.map(|def| ConstraintText::new(&table.name, def)).collect(),
            options: options(table),
            collation: table_collation(table),
            has_comment: !shown_comment(table).is_empty(),
            partitioning: partitioning(table),
        }
    }

    /// The columns, keys and constraints, as they stand between the parentheses.
    pub fn body(&self) -> String {
        let columns = self.columns.iter().map(|column| &*column.text);
        let keys = self.keys.iter().map(|key| &*key.text);
        let constraints = self.constraints.iter().map(|constraint| &*constraint.text);
        format!("  {}", columns.chain(keys).chain(constraints).collect::<Vec<_>>().join(",\n  "))
    }
}

/// The text of SHOW CREATE TABLE, for a table with these constraints whose next AUTO_INCREMENT value is `counter`.
pub fn create_statement(
    name: &str,
    table: &Table,
    counter: Option<u64>,
    constraints: &Constraints,
) -> String {
    let parts = TableText::new(table, constraints);
    let storage = if table.is_on_disk() { "/*!50100 STORAGE DISK */ " } else { "" };
    let mut text = format!("CREATE TABLE {} (\n{}\n) {storage}ENGINE={ENGINE}", quoted(name), parts.body());
    if let Some(next @ 2..) = counter {
        text += &format!(" AUTO_INCREMENT={next}");
    }
    text.extend([" ", &parts.options]);
    // It is not among the parts, because the binary log and comparisons with MySQL must not depend on it.
    if let Some(durability) = table.durability {
        text.extend([" ", DURABILITY_COMMENT, durability.keyword(), " */"]);
    }
    if let Some(partitioning) = &parts.partitioning {
        text.extend(["\n", partitioning]);
    }
    text
}

impl<'t> ColumnText<'t> {
    fn new(table: &'t Table, position: u16) -> ColumnText<'t> {
        let (column, default) = (table.column(position), table_collation(table));
        let declared = Declared::of(column);
        let mut line = format!("{} {}", quoted(&column.name), escaped(&type_text(column)));
        let mut names_collation = false;
        if declared.sql_type.is_text() && declared.sql_type != SqlType::Json {
            let charset = collation::charset(column.collation);
            // Without a clause, it would become a binary string.
            let differs = column.collation.as_named() != default
                || is_binary_table(table) && !matches!(declared.sql_type, SqlType::Enum(_));
            if differs {
                line += &format!(" CHARACTER SET {}", charset.name);
            }
            names_collation =
                differs || column.collation.as_named() != charset.default && !is_binary_table(table);
            if names_collation {
                line += &format!(" COLLATE {}", collation::name(column.collation));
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
        ColumnText { position, def: column, names_collation, text: line }
    }
}

impl<'t> KeyText<'t> {
    fn new(table: &'t Table, index: Option<&'t Index>) -> KeyText<'t> {
        let columns = index.map_or(table.declared_key(), |index| &index.columns);
        let text = match index {
            None => format!("PRIMARY KEY {}", key_definition(table, table.primary_index(), columns)),
            Some(index) => {
                let kind = index.is_unique().then_some("UNIQUE").or(search_kind(index.search_method()));
                let kind = kind.map(|kind| format!("{kind} ")).unwrap_or_default();
                format!("{kind}KEY {} {}", quoted(&index.name), key_definition(table, Some(index), columns))
            }
        };
        KeyText { index, columns: columns.iter().map(|&at| table.column(at)).collect(), text }
    }

    /// Its index, if it is a plain KEY: not unique, FULLTEXT, SPATIAL or VECTOR.
    pub fn plain_index(&self) -> Option<&'t Index> {
        self.index.filter(|index| !index.is_unique() && search_kind(index.search_method()).is_none())
    }

    /// Its method, if it is a search index.
    pub fn search_method(&self) -> Option<Method> {
        self.index?.search_method()
    }

    /// Whether any of its parts is an expression.
    pub fn has_expression(&self) -> bool {
        self.columns.iter().any(|column| column.key_expression().is_some())
    }
}

impl ConstraintText {
    fn new(table: &str, def: Constraint) -> ConstraintText {
        let text = match &def {
            Constraint::ForeignKey(key) => key.definition(table),
            Constraint::Check(check) => format!("CONSTRAINT {} {}", quoted(&check.name), check_clause(check)),
        };
        ConstraintText { def, text }
    }
}

/// A CHECK constraint without its name.
pub fn check_clause(check: &Check) -> String {
    let suffix = if check.state == CheckState::Enforced { "" } else { " /*!80016 NOT ENFORCED */" };
    format!("CHECK ({}){suffix}", check.text)
}

/// The columns of a key and the options of its index, as in `(`a`(10) DESC) USING BTREE`.
fn key_definition(table: &Table, index: Option<&Index>, columns: &[u16]) -> String {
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
        text.extend([" ", GLOBAL_INDEX]);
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

fn options(table: &Table) -> String {
    let (default, is_binary) = (table_collation(table), is_binary_table(table));
    let charset = collation::charset(default);
    let mut options = format!("DEFAULT CHARSET={}", if is_binary { BINARY } else { charset.name });
    if (default != charset.default || default == collation::DEFAULT) && !is_binary {
        options += &format!(" COLLATE={}", collation::name(default));
    }
    let comment = shown_comment(table);
    if !comment.is_empty() {
        options += &format!(" COMMENT='{}'", literal(comment));
    }
    if let Some(expiry) = &table.expiry {
        options += &format!(" {TTL_COMMENT}{expiry} */");
    }
    options
}

/// The method and the columns by which a table places its rows, unless that is the default.
pub(crate) fn placement(table: &Table) -> Option<(&'static str, String)> {
    let is_spread = table.distribution_key.iter().any(|&at| table.column(at).is_spread);
    let columns: Vec<String> =
        table.distribution_key.iter().map(|&at| quoted(&table.column(at).name)).collect();
    (is_spread || table.distribution_key != table.primary_key)
        .then(|| (if is_spread { "HASH" } else { "KEY" }, columns.join(",")))
}

fn partitioning(table: &Table) -> Option<String> {
    match (&table.partitioning, placement(table)) {
        (Some(logical), Some(_)) => Some(logical.clone()),
        (Some(logical), None) => Some(format!("/*!50500 {logical} */")),
        (None, placement) => placement.map(|(method, columns)| format!("PARTITION BY {method} ({columns})")),
    }
}

/// Escapes text for a string literal, except for its quotes.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r").replace('\0', "\\0")
}

fn literal(text: &str) -> String {
    escaped(text).replace('\'', "''")
}
