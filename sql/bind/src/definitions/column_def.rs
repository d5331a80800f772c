//! The definition of one column.

use std::collections::BTreeMap;

use twofold_expr::{
    budget::Kept,
    collation,
    declared::Declared,
    error::{SqlError, codes},
    expression::{store::stored_value, tree::Expr},
    spatial,
    sql_mode::SqlMode,
    types::SqlType,
};
use twofold_proto::{
    catalog::{Column, DeclaredType, Generated},
    row::{collation::Collation, value::Value},
};
use twofold_sql_accounts::name::check_name;
use twofold_sql_syntax::{
    ast::{self, Attribute, ColumnDefault},
    parse_expression,
    type_name::wrong_specifier,
};

use super::{charset::CharsetClauses, define::find_column, key::Key};
use crate::{Binder, expressions::names::Names};

/// Characters of a column's comment.
const COMMENT_MAX: usize = 1024;

/// The columns of a table while they are collected, and the keys that are declared with them.
#[derive(Default)]
pub(crate) struct Columns {
    pub list: Vec<Column>,
    /// The primary key.
    pub key: Option<Key>,
    pub indexes: Vec<Key>,
    /// Whether the table is in the database of tables that other frontends create.
    pub is_native: bool,
    /// The table's default collation, if it specifies one.
    pub collation: Option<Collation>,
    /// Whether that default is `binary`.
    pub is_binary: bool,
    /// Stands in for the collation of the database until that is read. It has the same character set, if that is known.
    pub presumed: Option<Collation>,
    /// Whether the database keeps [`Collation::ContractingAiCi`].
    pub contracts: bool,
    /// The columns that take the collation of the database.
    pub inherits: Vec<u16>,
}

impl Columns {
    /// Appends a column that needs no binding.
    pub fn adopt(&mut self, column: Column) -> Result<(), SqlError> {
        self.check_unused(&column.name).map(|()| self.list.push(column))
    }

    /// The variant of a collation that a new column gets.
    pub fn variant_of(&self, collation: Collation) -> Collation {
        if self.contracts { collation.contracting() } else { collation.as_named() }
    }

    fn check_unused(&self, name: &str) -> Result<(), SqlError> {
        match find_column(&self.list, name) {
            Some(_) => Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'"))),
            None => Ok(()),
        }
    }

    /// Records the primary key.
    pub fn set_key(&mut self, key: Key) -> Result<(), SqlError> {
        match self.key.replace(key) {
            None => Ok(()),
            Some(_) => Err(SqlError::new(codes::TWO_PRIMARY_KEYS, "Multiple primary key defined")),
        }
    }
}

impl Binder<'_> {
    /// An empty definition of a table in this database.
    pub(crate) fn columns_in(&self, database: &str) -> Columns {
        let is_current = self.session.database.as_deref() == Some(database);
        let presumed = is_current.then(|| collation::charset(self.session.database_collation).default);
        let contracts = self.session.collation_in(Some(database), Collation::AiCi) != Collation::AiCi;
        Columns {
            is_native: database == twofold_sql_accounts::name::OWN_DATABASE,
            presumed,
            contracts,
            ..Columns::default()
        }
    }

    /// Appends a column. [`Binder::assemble`] checks its expression and AUTO_INCREMENT once the table is complete.
    pub(crate) fn define_column(
        &self,
        definition: &ast::ColumnDef,
        columns: &mut Columns,
    ) -> Result<(), SqlError> {
        let name = &definition.name;
        check_name(name)?;
        columns.check_unused(name)?;
        let clauses = charset_clauses(definition, definition.type_name.is_national());
        let own = clauses.resolve_or_binary()?;
        let is_binary = clauses.is_binary() || columns.is_binary && own.is_none();
        let fallback = columns.collation.or(columns.presumed).unwrap_or(collation::DEFAULT);
        let char_bytes = if is_binary { 1 } else { own.unwrap_or(fallback).repertoire().char_bytes() };
        let type_name = self.lenient_type(definition, columns.is_native, char_bytes);
        let declared = type_name.declared(name, columns.is_native, char_bytes)?;
        let sql_type = if is_binary { as_bytes(declared.sql_type) } else { declared.sql_type };
        let mut has_invalid_update = false;
        let mut declared = Declared { sql_type, auto_increment: type_name.is_serial(), ..declared };
        let mut column = Column { nullable: true, ..Column::new(name.clone(), sql_type.column_type()) };
        let (mut default, mut generated, mut is_unique) = (None, None, type_name.is_serial());
        for attribute in &definition.attributes {
            match attribute {
                Attribute::Null => column.nullable = true,
                Attribute::NotNull => column.nullable = false,
                Attribute::Default(value) => default = Some(value),
                Attribute::Generated { text, is_stored } => {
                    generated = Some(Generated { expression: text.clone(), is_stored: *is_stored })
                }
                Attribute::PrimaryKey => columns.set_key(Key::of_column(name))?,
                Attribute::OnUpdate(expr) if is_now(expr, sql_type) => declared.update_now = true,
                Attribute::OnUpdate(_) => has_invalid_update = true,
                Attribute::AutoIncrement if !matches!(sql_type, SqlType::Integer { .. } | SqlType::Bool) => {
                    return Err(wrong_specifier(name));
                }
                Attribute::AutoIncrement => declared.auto_increment = true,
                Attribute::Unique => is_unique = true,
                Attribute::Comment(text) if text.chars().count() > COMMENT_MAX => {
                    let text = format!("Comment for field '{name}' is too long (max = {COMMENT_MAX})");
                    return Err(SqlError::new(codes::LONG_COLUMN_COMMENT, text));
                }
                Attribute::Comment(text) => column.comment.clone_from(text),
                Attribute::Invisible => column.is_invisible = true,
                Attribute::Srid(_)
                    if !matches!(type_name.special_type(), Some(DeclaredType::Geometry(_))) =>
                {
                    return Err(SqlError::new(
                        codes::WRONG_USAGE,
                        "Incorrect usage of SRID and non-geometry column",
                    ));
                }
                Attribute::Srid(srid) => column.srid = Some(spatial::check_srid((*srid).into())?),
                Attribute::Charset(_)
                | Attribute::Collation(_)
                | Attribute::Binary
                | Attribute::Storage(_)
                | Attribute::Check(_) => {}
            }
        }
        columns.indexes.extend(is_unique.then(|| Key::of_column(name)));
        column.declared_type =
            type_name.special_type().unwrap_or_else(|| declared.declared_type(type_name.members));
        (column.auto_increment, column.update_now) = (declared.auto_increment, declared.update_now);
        // JSON takes all of Unicode and is case-sensitive, whatever the table's default.
        if sql_type.is_text() && sql_type != SqlType::Json {
            if own.or(columns.collation).is_none() {
                columns.inherits.push(columns.list.len() as u16);
            }
            column.collation = columns.variant_of(own.unwrap_or(fallback));
            if definition.attributes.contains(&Attribute::Binary) {
                column.collation = collation::binary_of(column.collation);
            }
        }
        if generated.is_some() {
            if declared.auto_increment || declared.update_now {
                return Err(not_with_generated(if declared.update_now {
                    "ON UPDATE"
                } else {
                    "AUTO_INCREMENT"
                }));
            }
            column.generated = generated;
        }
        if default.is_some() {
            self.set_default(&mut column, default)?;
        }
        if has_invalid_update {
            return Err(SqlError::new(
                codes::INVALID_ON_UPDATE,
                format!("Invalid ON UPDATE clause for '{name}' column"),
            ));
        }
        column.nullable &= !declared.auto_increment;
        columns.list.push(column);
        Ok(())
    }

    /// Replaces the default of a column by that of a DEFAULT clause, or removes it.
    pub(super) fn set_default(
        &self,
        column: &mut Column,
        default: Option<&ColumnDefault>,
    ) -> Result<(), SqlError> {
        let mut declared = Declared { default_now: false, ..Declared::of(column) };
        if declared.is_generated() {
            return Err(not_with_generated("DEFAULT"));
        }
        let sql_type = declared.sql_type;
        let (default, text) = match default {
            Some(ColumnDefault::Value(value)) => (Some(value), None),
            Some(ColumnDefault::Expression(text)) => (None, Some(&**text)),
            None => (None, None),
        };
        let inner = text.map(parse_expression).transpose()?.map(|(_, inner)| inner);
        // A literal in parentheses is an ordinary default, which all protocols apply.
        let is_literal =
            |expr: &ast::Expr| text.is_none() || matches!(expr, ast::Expr::Literal(_)) && !sql_type.is_long();
        // Migration tools distinguish `DEFAULT (NOW())` from `DEFAULT NOW()`.
        let is_expression = text.is_some();
        let mut expression = None;
        column.default = None;
        match inner.as_ref().or(default) {
            Some(expr) if is_now(expr, sql_type) && !is_expression => declared.default_now = true,
            Some(expr) if is_literal(expr) => column.default = self.default(expr, column, sql_type)?,
            _ => expression = text,
        }
        if declared.auto_increment && (column.default.is_some() || expression.is_some()) {
            return Err(invalid_default(&column.name));
        }
        // Only a column that is native to another frontend lacks a declared type, which the flag of the default needs.
        if declared.default_now && column.declared_type == DeclaredType::Native {
            column.declared_type = declared.declared_type(Vec::new());
        }
        column.default_now = declared.default_now;
        column.default_expression = expression.map(str::to_owned);
        Ok(())
    }

    /// The default of a column; `None` for NULL.
    fn default(
        &self,
        expr: &ast::Expr,
        column: &Column,
        sql_type: SqlType,
    ) -> Result<Option<Value>, SqlError> {
        let invalid = || invalid_default(&column.name);
        // The time and the session's variables are bound as constants, but a default must not freeze them.
        let was_volatile = self.volatile.replace(false);
        let bound = self.expr(expr, &Names::none("field list"))?;
        let varies = self.volatile.replace(was_volatile);
        let is_literal = matches!(expr, ast::Expr::Literal(_) | ast::Expr::Introduced(..))
            || bound.is_hex_literal()
            || matches!(bound, Expr::Constant(..));
        let datum = match self.assigned(bound, sql_type, &Names::none("field list")).literal_value() {
            Some(datum) if is_literal && !varies => datum,
            _ if varies && matches!(expr, ast::Expr::Call(_)) => return Err(invalid()),
            _ => return Err(SqlError::not_supported("a default expression without parentheses")),
        };
        if datum.is_null() {
            return if column.nullable { Ok(None) } else { Err(invalid()) };
        }
        if sql_type.is_long() {
            let text =
                format!("BLOB, TEXT, GEOMETRY or JSON column '{}' can't have a default value", column.name);
            let error = SqlError::new(codes::BLOB_DEFAULT, text);
            return if datum.text().is_empty() { self.tolerate(error).map(|()| None) } else { Err(error) };
        }
        // The column may yet inherit a collation that distinguishes members which are equal now.
        if datum.is_string() && column.members().contains(&datum.text()) {
            return Ok(Some(Value::from(datum.text())));
        }
        let mut context = self.session.context(&[], Kept::default());
        if !context.sql_mode.has(SqlMode::STRICT) {
            context.sql_mode = context.sql_mode.without(SqlMode::NO_ZERO_DATE);
        }
        match stored_value(&datum, column, sql_type, 1, &context) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.code == codes::NOT_SUPPORTED => Err(error),
            Err(_) => Err(invalid()),
        }
    }
}

fn not_with_generated(clause: &str) -> SqlError {
    SqlError::new(codes::WRONG_USAGE, format!("Incorrect usage of {clause} and generated column"))
}

pub(crate) fn invalid_default(column: &str) -> SqlError {
    SqlError::new(codes::INVALID_DEFAULT, format!("Invalid default value for '{column}'"))
}

fn charset_clauses(definition: &ast::ColumnDef, is_national: bool) -> CharsetClauses {
    let mut clauses =
        CharsetClauses { charset: is_national.then(|| collation::UTF8MB3.name.to_owned()), collation: None };
    for attribute in &definition.attributes {
        match attribute {
            Attribute::Collation(name) => clauses.collation = Some(name.clone()),
            Attribute::Charset(name) => clauses.charset = Some(name.clone()),
            _ => {}
        }
    }
    clauses
}

/// The type that the character set `binary` makes of a text type. An ENUM remains text.
fn as_bytes(sql_type: SqlType) -> SqlType {
    match sql_type {
        SqlType::Char(length) => SqlType::Binary(length),
        SqlType::Varchar(length) => SqlType::Varbinary(length),
        SqlType::Text(length) => SqlType::Blob(length),
        other => other,
    }
}

/// Whether an expression is the current time, at the column's precision if it specifies one.
fn is_now(expr: &ast::Expr, sql_type: SqlType) -> bool {
    let ast::Expr::Call(call) = expr.unnested() else { return false };
    let has_digits =
        |digits: &ast::Expr| digits.number().is_some_and(|text| text.parse() == Ok(sql_type.decimals()));
    ["current_timestamp", "now", "localtime", "localtimestamp"].iter().any(|name| call.name.is_keyword(name))
        && call.arguments.len() <= 1
        && call.arguments.iter().all(has_digits)
        && matches!(sql_type, SqlType::DateTime(_) | SqlType::Timestamp(_))
}

/// Checks ENUM and SET values and defaults against the final collations of their columns.
///
/// # Errors
/// 1291 for two equal ENUM values; 1366 for an ENUM value and 1067 for a default outside the character set.
pub fn check_values(columns: &[Column]) -> Result<(), SqlError> {
    for column in columns {
        if column.default.as_ref().is_some_and(|default| column.fit(default.borrowed()).is_err()) {
            return Err(invalid_default(&column.name));
        }
        let mut known = BTreeMap::new();
        for member in column.members() {
            collation::check_characters(member, column, 1)?;
            if let Some(first) = known.insert(column.collation.sort_key(member), member) {
                let kind = if Declared::of(column).is_set { "SET" } else { "ENUM" };
                let text = format!("Column '{}' has duplicated value '{first}' in {kind}", column.name);
                return Err(SqlError::new(codes::DUPLICATE_MEMBER, text));
            }
        }
    }
    Ok(())
}
