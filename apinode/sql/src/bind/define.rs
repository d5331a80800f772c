//! Databases and tables: CREATE, DROP.

use std::collections::BTreeMap;

use sqlparser::ast::{self, ColumnOption, DataType, ExactNumberInfo};
use twofold_proto::{
    collation::Collation,
    limits::ROW_BYTES_MAX,
    schema::{Column, Index, Table},
    sql_view::SqlView,
    value::Value,
};

use super::{
    Binder, NAME_MAX, TableName,
    charset::{CharsetClauses, record_default},
    describe::FULLY_REPLICATED,
    identifier,
    index::{TableChange, check_options, index_name, key_of, names_of, unique_key},
    names::Names,
    refuse,
};
use crate::{
    budget::Kept,
    collation, decimal,
    error::{SqlError, codes},
    expression::{Expr, store::store},
    parse::rewrite::BINARY_ATTRIBUTE,
    session::{OWN_DATABASE, Session},
    sql_mode::SqlMode,
    types::{COLUMN_DIGITS_MAX, Declared, SqlType, enum_of, members},
};

/// A change of the catalog.
#[derive(Clone, PartialEq, Debug)]
pub enum Define {
    /// Makes a database.
    CreateDatabase {
        /// Its name.
        name: String,
        /// It may be there.
        if_not_exists: bool,
        /// By what text of its tables compares where nothing is said.
        collation: Collation,
    },
    /// Removes a database and all its tables.
    DropDatabase {
        /// Its name.
        name: String,
        /// It may be missing.
        if_exists: bool,
    },
    /// Makes a table.
    CreateTable {
        /// The table, as the catalog has it.
        table: Table,
        /// The columns that compare as the database says.
        inherits: Vec<u16>,
        /// It may be there.
        if_not_exists: bool,
        /// The first number that AUTO_INCREMENT chooses.
        counts_from: Option<u64>,
    },
    /// Removes tables.
    DropTables {
        /// Their names.
        names: Vec<TableName>,
        /// They may be missing.
        if_exists: bool,
    },
    /// Changes a table's columns and indexes, one after the other.
    AlterTable {
        /// The table.
        name: TableName,
        /// What is done.
        changes: Vec<TableChange>,
    },
    /// Removes all rows of a table.
    Truncate(TableName),
    /// Creates or replaces a view.
    CreateView {
        /// The view, as the catalog has it.
        view: SqlView,
        /// Whether it may exist.
        replace: bool,
    },
    /// Removes views.
    DropViews {
        /// Their names.
        names: Vec<TableName>,
        /// Whether they may be missing.
        if_exists: bool,
    },
}

/// The name of the primary key's index.
pub const PRIMARY: &str = "PRIMARY";
/// Characters of a table's comment.
const TABLE_COMMENT_MAX: usize = 2048;
/// Characters of a column's comment.
const COLUMN_COMMENT_MAX: usize = 1024;
/// Values of an ENUM.
const MEMBERS_MAX: usize = 65_535;
/// Databases that are not to be changed.
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "information_schema", "performance_schema", "sys"];

impl Binder<'_> {
    pub(super) fn define(&self, statement: &ast::Statement) -> Result<Define, SqlError> {
        use ast::Statement as Ast;
        match statement {
            Ast::CreateTable(create) => self.create_table(create),
            Ast::CreateDatabase {
                db_name,
                if_not_exists,
                or_replace: false,
                location: None,
                clone: None,
                default_charset,
                default_collation,
                ..
            } => {
                let clauses =
                    CharsetClauses { charset: default_charset.clone(), collation: default_collation.clone() };
                self.create_database(identifier(db_name)?, *if_not_exists, clauses.resolve(self.session)?)
            }
            Ast::Drop { object_type, if_exists, names, temporary: false, table: None, .. } => {
                match object_type {
                    ast::ObjectType::Table => {
                        let names = names.iter().map(|name| self.changed(name));
                        Ok(Define::DropTables {
                            names: names.collect::<Result<_, SqlError>>()?,
                            if_exists: *if_exists,
                        })
                    }
                    ast::ObjectType::Database | ast::ObjectType::Schema => {
                        let [name] = &names[..] else {
                            return Err(SqlError::not_supported("this form of DROP"));
                        };
                        let name = identifier(name)?;
                        self.check_changeable(&name)?;
                        if name == OWN_DATABASE {
                            return Err(self.session.denied(&name));
                        }
                        Ok(Define::DropDatabase { name, if_exists: *if_exists })
                    }
                    other => Err(SqlError::not_supported(format_args!("DROP {other}"))),
                }
            }
            Ast::CreateIndex(create) => self.create_index(create),
            Ast::AlterTable(alter) => self.alter_table(alter),
            Ast::Drop {
                object_type: ast::ObjectType::Index,
                if_exists: false,
                names,
                temporary: false,
                table: Some(table),
                ..
            } => self.drop_index(names, table),
            Ast::Truncate(truncate) => match &truncate.table_names[..] {
                [one] if truncate.partitions.is_none() => Ok(Define::Truncate(self.changed(&one.name)?)),
                _ => Err(SqlError::not_supported("this form of TRUNCATE")),
            },
            other => Err(SqlError::not_supported(first_words(&other.to_string()))),
        }
    }

    fn create_database(
        &self,
        name: String,
        if_not_exists: bool,
        collation: Option<Collation>,
    ) -> Result<Define, SqlError> {
        self.check_changeable(&name)?;
        check_name(&name)?;
        if name.contains('.') {
            return Err(SqlError::not_supported(format_args!("a dot in database name {name}")));
        }
        let collation = collation.unwrap_or(collation::DEFAULT);
        Ok(Define::CreateDatabase { name, if_not_exists, collation })
    }

    /// The name of a table that is to be made, changed, or to go.
    pub(super) fn changed(&self, name: &ast::ObjectName) -> Result<TableName, SqlError> {
        let name = self.table_name(name)?;
        self.check_changeable(&name.database)?;
        Ok(name)
    }

    pub(super) fn check_changeable(&self, database: &str) -> Result<(), SqlError> {
        match SYSTEM_DATABASES.contains(&database.to_lowercase().as_str()) {
            true => Err(self.session.denied(database)),
            false => self.session.permit(database),
        }
    }

    fn create_table(&self, create: &ast::CreateTable) -> Result<Define, SqlError> {
        let name = self.changed(&create.name)?;
        name.check_new()?;
        let (collation, counts_from, comment) = self.check_rest(create)?;
        let mut columns =
            Columns { collation, is_native: name.database == OWN_DATABASE, ..Columns::default() };
        for definition in &create.columns {
            self.define_column(definition, &mut columns)?;
        }
        for constraint in &create.constraints {
            match constraint {
                ast::TableConstraint::PrimaryKey(key) => columns.add_key(&key.columns)?,
                ast::TableConstraint::Unique(unique) => {
                    let (name, key) = unique_key(unique)?;
                    columns.indexes.push(Key { name, columns: names_of(key)?, unique: true });
                }
                ast::TableConstraint::Index(index) => {
                    check_options(index.index_type.as_ref(), &index.index_options)?;
                    columns.indexes.push(Key {
                        name: index.name.as_ref().map(|name| name.value.clone()),
                        columns: names_of(&index.columns)?,
                        unique: false,
                    });
                }
                ast::TableConstraint::ForeignKey(_) => return Err(SqlError::not_supported("FOREIGN KEY")),
                ast::TableConstraint::Check(_) => return Err(SqlError::not_supported("CHECK")),
                other => return Err(SqlError::not_supported(other)),
            }
        }
        if columns.list.is_empty() {
            return Err(SqlError::new(codes::NO_COLUMNS, "A table must have at least 1 column"));
        }
        let primary_key = columns.primary_key()?;
        let indexes = columns.indexes()?;
        check_first_id(&columns.list, counts_from.unwrap_or(1))?;
        let distribution_key = self.distribution_key(&columns.list, &primary_key)?;
        let table =
            Table { distribution_key, indexes, ..Table::new(name.catalog(), columns.list, primary_key) };
        table.check().map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
        let mut table = match is_fully_replicated(&comment)? {
            true => table.fully_replicated(),
            false => Table { comment, ..table },
        };
        if let Some(collation) = collation {
            record_default(&mut table, collation);
        }
        let (if_not_exists, inherits) = (create.if_not_exists, columns.inherits);
        Ok(Define::CreateTable { table, if_not_exists, inherits, counts_from })
    }

    /// The columns that place a row, in the primary key's order.
    fn distribution_key(&self, columns: &[Column], primary_key: &[u16]) -> Result<Vec<u16>, SqlError> {
        let named = match &self.parsed.partition_by {
            Some(named) if !named.is_empty() => key_of(columns, named)?,
            _ => return Ok(primary_key.to_vec()),
        };
        if named.iter().any(|column| !primary_key.contains(column)) {
            let text = "A PRIMARY KEY must include all columns in the table's partitioning function";
            return Err(SqlError::new(codes::PARTITION_OUTSIDE_KEY, text));
        }
        Ok(primary_key.iter().copied().filter(|column| named.contains(column)).collect())
    }

    /// Refuses all but columns, keys, options that say what is so anyway, and the collation and the first number of
    /// AUTO_INCREMENT, which it gives if they are said, and the comment.
    fn check_rest(
        &self,
        create: &ast::CreateTable,
    ) -> Result<(Option<Collation>, Option<u64>, String), SqlError> {
        refuse([
            (create.temporary, "TEMPORARY tables"),
            (create.or_replace, "CREATE OR REPLACE"),
            (create.query.is_some(), "CREATE TABLE … SELECT"),
            (create.like.is_some(), "CREATE TABLE … LIKE"),
        ])?;
        let plain = ast::helpers::stmt_create_table::CreateTableBuilder::new(create.name.clone())
            .if_not_exists(create.if_not_exists)
            .columns(create.columns.clone())
            .constraints(create.constraints.clone())
            .table_options(create.table_options.clone())
            .build();
        refuse([(
            ast::Statement::CreateTable(create.clone()) != ast::Statement::from(plain),
            "this form of CREATE TABLE",
        )])?;
        let options = match &create.table_options {
            ast::CreateTableOptions::None => &[][..],
            ast::CreateTableOptions::Plain(options) => options,
            _ => return Err(SqlError::not_supported("this form of table options")),
        };
        let (mut clauses, mut counts_from, mut text) = (CharsetClauses::default(), None, String::new());
        for option in options {
            match option {
                ast::SqlOption::KeyValue { key, value }
                    if key.value.eq_ignore_ascii_case("auto_increment") =>
                {
                    counts_from = Some(first_id(&value.to_string())?);
                }
                ast::SqlOption::Comment(comment) => text = comment.to_string(),
                other => check_option(other, &mut clauses)?,
            }
        }
        if text.chars().count() > TABLE_COMMENT_MAX {
            let error =
                format!("Comment for table '{}' is too long (max = {TABLE_COMMENT_MAX})", create.name);
            return Err(SqlError::new(codes::LONG_TABLE_COMMENT, error));
        }
        Ok((clauses.resolve(self.session)?, counts_from, text))
    }

    pub(super) fn define_column(
        &self,
        definition: &ast::ColumnDef,
        columns: &mut Columns,
    ) -> Result<(), SqlError> {
        let name = &definition.name.value;
        check_name(name)?;
        if columns.find(name).is_some() {
            return Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'")));
        }
        let (sql_type, collation) = with_charset(
            column_type(name, &definition.data_type, columns.is_native)?,
            definition,
            self.session,
        )?;
        let mut declared = Declared::new(sql_type);
        let mut column = Column::new(name.clone(), sql_type.column_type()).nullable();
        column.declared = match &definition.data_type {
            DataType::Enum(members, _) => declared_enum(members)?,
            _ => declared.to_string(),
        };
        let mut default = None;
        for option in &definition.options {
            match &option.option {
                ColumnOption::Null => column.nullable = true,
                ColumnOption::NotNull => column.nullable = false,
                ColumnOption::Default(expr) => default = Some(expr),
                ColumnOption::PrimaryKey(_) => columns.add_key_column(name)?,
                ColumnOption::Collation(_) | ColumnOption::CharacterSet(_) => {}
                ColumnOption::OnUpdate(expr) if is_now(expr, sql_type) => declared.update_now = true,
                ColumnOption::OnUpdate(_) => {
                    let text = format!("Invalid ON UPDATE clause for '{name}' column");
                    return Err(SqlError::new(codes::INVALID_ON_UPDATE, text));
                }
                ColumnOption::DialectSpecific(tokens) => {
                    let text: Vec<String> =
                        tokens.iter().map(|token| token.to_string().to_lowercase()).collect();
                    match text.join(" ").as_str() {
                        "auto_increment" if matches!(sql_type, SqlType::Integer { .. } | SqlType::Bool) => {
                            declared.auto_increment = true
                        }
                        "auto_increment" => {
                            let text = format!("Incorrect column specifier for column '{name}'");
                            return Err(SqlError::new(codes::WRONG_COLUMN_SPECIFIER, text));
                        }
                        other => return Err(SqlError::not_supported(other.to_uppercase())),
                    }
                }
                ColumnOption::Unique(_) => {
                    columns.indexes.push(Key { name: None, columns: vec![name.clone()], unique: true });
                }
                ColumnOption::ForeignKey(_) => return Err(SqlError::not_supported("FOREIGN KEY")),
                ColumnOption::Check(_) => return Err(SqlError::not_supported("CHECK")),
                ColumnOption::Comment(text) if text.chars().count() > COLUMN_COMMENT_MAX => {
                    let text = format!("Comment for field '{name}' is too long (max = {COLUMN_COMMENT_MAX})");
                    return Err(SqlError::new(codes::LONG_COLUMN_COMMENT, text));
                }
                ColumnOption::Comment(text) => column.comment.clone_from(text),
                other => return Err(SqlError::not_supported(other)),
            }
        }
        // JSON takes all of Unicode and is case-sensitive, whatever the table's default.
        if sql_type.is_text() && sql_type != SqlType::Json {
            let collation = collation.or(columns.collation);
            if collation.is_none() {
                columns.inherits.push(columns.list.len() as u16);
            }
            column.collation = collation.unwrap_or(collation::DEFAULT);
            if definition.options.iter().any(|option| is_binary_attribute(&option.option)) {
                column.collation = collation::binary_of(column.collation);
            }
        }
        match default {
            Some(expr) if is_now(expr, sql_type) => declared.default_now = true,
            Some(expr) => column.default = self.default(expr, &column, sql_type)?,
            None => {}
        }
        if declared.auto_increment {
            if column.default.is_some() {
                return Err(invalid_default(&column));
            }
            column.nullable = false;
            if columns.counts {
                return Err(auto_increment_error());
            }
            columns.counts = true;
        }
        if !matches!(sql_type, SqlType::Enum(_)) {
            column.declared = declared.to_string();
        }
        columns.list.push(column);
        Ok(())
    }

    /// The default of a column; `None` for NULL.
    fn default(
        &self,
        expr: &ast::Expr,
        column: &Column,
        sql_type: SqlType,
    ) -> Result<Option<Value>, SqlError> {
        let invalid = || invalid_default(column);
        // The time and the session's variables are bound as constants, but a default must not freeze them.
        let was_volatile = self.volatile.replace(false);
        let bound = self.expr(expr, &Names::none("field list"))?;
        let varies = self.volatile.replace(was_volatile);
        let is_literal = bound.is_hex_literal() || matches!(bound, Expr::Constant(..));
        let datum = match self.assigned(bound, sql_type, &Names::none("field list")).literal_value() {
            Some(datum) if is_literal && !varies => datum,
            _ if varies && matches!(expr, ast::Expr::Function(_)) => return Err(invalid()),
            _ => return Err(SqlError::not_supported("expressions as defaults")),
        };
        if datum.is_null() {
            return if column.nullable { Ok(None) } else { Err(invalid()) };
        }
        if sql_type.is_long() {
            return Err(SqlError::not_supported(format_args!(
                "a default for column {} of type {sql_type}",
                column.name
            )));
        }
        // The column may yet inherit a collation that distinguishes members which are equal now.
        if datum.is_string() && members(&column.declared).contains(&datum.text()) {
            return Ok(Some(Value::from(datum.text())));
        }
        let mut context = self.session.context(&[], Kept::default());
        if !context.sql_mode.has(SqlMode::STRICT) {
            context.sql_mode = context.sql_mode.without(SqlMode::NO_ZERO_DATE);
        }
        match store(&datum, column, sql_type, 1, &context) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.code == codes::NOT_SUPPORTED => Err(error),
            Err(_) => Err(invalid()),
        }
    }
}

fn invalid_default(column: &Column) -> SqlError {
    SqlError::new(codes::INVALID_DEFAULT, format!("Invalid default value for '{}'", column.name))
}

fn is_binary_attribute(option: &ColumnOption) -> bool {
    matches!(option, ColumnOption::Collation(name) if name.to_string() == BINARY_ATTRIBUTE)
}

/// Applies a column's CHARACTER SET and COLLATE clauses. The character set `binary` turns text into a byte string.
fn with_charset(
    sql_type: SqlType,
    definition: &ast::ColumnDef,
    session: &Session,
) -> Result<(SqlType, Option<Collation>), SqlError> {
    let mut clauses = CharsetClauses::default();
    for option in &definition.options {
        match &option.option {
            option if is_binary_attribute(option) => {}
            ColumnOption::Collation(name) => clauses.collation = Some(name.to_string()),
            ColumnOption::CharacterSet(name) => clauses.charset = Some(name.to_string()),
            _ => {}
        }
    }
    Ok(match (sql_type, clauses.is_binary()) {
        (_, false) | (SqlType::Enum(_), _) => (sql_type, clauses.resolve(session)?),
        (SqlType::Char(length), true) => (SqlType::Binary(length), None),
        (SqlType::Varchar(length), true) => (SqlType::Varbinary(length), None),
        (SqlType::Text(length), true) => (SqlType::Blob(length), None),
        (_, true) => (sql_type, None),
    })
}

/// The place of the column of this name.
pub(super) fn find_column(columns: &[Column], name: &str) -> Option<usize> {
    columns.iter().position(|column| column.name.to_lowercase() == name.to_lowercase())
}

/// Columns as they are collected.
#[derive(Default)]
pub(super) struct Columns {
    pub list: Vec<Column>,
    pub key: Option<Vec<String>>,
    pub counts: bool,
    /// Whether the table is in the database of tables that other frontends create.
    pub is_native: bool,
    pub indexes: Vec<Key>,
    /// By what text compares where a column does not say so itself, if the table says it.
    pub collation: Option<Collation>,
    /// The columns for which neither does.
    pub inherits: Vec<u16>,
}

/// A key beside the primary one.
pub(super) struct Key {
    name: Option<String>,
    columns: Vec<String>,
    unique: bool,
}

impl Columns {
    fn find(&self, name: &str) -> Option<usize> {
        find_column(&self.list, name)
    }

    fn add_key_column(&mut self, name: &str) -> Result<(), SqlError> {
        match self.key.replace(vec![name.to_owned()]) {
            None => Ok(()),
            Some(_) => Err(SqlError::new(codes::TWO_PRIMARY_KEYS, "Multiple primary key defined")),
        }
    }

    fn add_key(&mut self, columns: &[ast::IndexColumn]) -> Result<(), SqlError> {
        match self.key.replace(names_of(columns)?) {
            None => Ok(()),
            Some(_) => Err(SqlError::new(codes::TWO_PRIMARY_KEYS, "Multiple primary key defined")),
        }
    }

    /// The indexes: that of the primary key, and those that were declared; unique ones first, as MySQL has them.
    fn indexes(&self) -> Result<Vec<Index>, SqlError> {
        let mut indexes = vec![Index::new(PRIMARY, Vec::new())];
        for Key { name, columns, unique } in &self.indexes {
            let key = key_of(&self.list, columns)?;
            let name = index_name(name.as_ref(), &columns[0], &indexes)?;
            indexes.push(if *unique { Index::unique(name, key) } else { Index::new(name, key) });
        }
        indexes[1..].sort_by_key(|index| !index.is_unique());
        Ok(indexes)
    }

    /// The indexes of the key's columns, which are made NOT NULL.
    fn primary_key(&mut self) -> Result<Vec<u16>, SqlError> {
        let Some(names) = self.key.take() else {
            return Err(SqlError::not_supported("tables without a primary key"));
        };
        let key = key_of(&self.list, &names)?;
        for &index in &key {
            let column = &mut self.list[usize::from(index)];
            column.nullable = false;
            let sql_type = SqlType::of_column(column);
            if matches!(sql_type, SqlType::Float | SqlType::Double) {
                return Err(SqlError::not_supported(format_args!("{sql_type} in a primary key")));
            }
        }
        let counting = self.list.iter().position(|column| Declared::of_column(column).auto_increment);
        if counting.is_some_and(|index| key.first() != Some(&(index as u16))) {
            return Err(auto_increment_error());
        }
        Ok(key)
    }
}

/// The value of the table option AUTO_INCREMENT.
pub(super) fn first_id(value: &str) -> Result<u64, SqlError> {
    value.parse().map_err(|_| SqlError::not_supported(format_args!("table option AUTO_INCREMENT={value}")))
}

/// Refuses an AUTO_INCREMENT option beyond the column's type. One past its end is how dumps describe a full table.
pub(super) fn check_first_id(columns: &[Column], first: u64) -> Result<u64, SqlError> {
    let counted = columns.iter().map(Declared::of_column).find(|declared| declared.auto_increment);
    let range = counted.and_then(|declared| declared.sql_type.integer_range());
    let beyond = range.is_some_and(|(_, max)| i128::from(first) > max + 1);
    refuse([(beyond, "an AUTO_INCREMENT value beyond the range of its column")]).map(|()| first)
}

pub(super) fn auto_increment_error() -> SqlError {
    let text =
        "Incorrect table definition; there can be only one auto column and it must be defined as a key";
    SqlError::new(codes::BAD_AUTO_INCREMENT, text)
}

/// Whether an expression is the current time, at the column's precision if it specifies one.
fn is_now(expr: &ast::Expr, sql_type: SqlType) -> bool {
    let function = match expr {
        ast::Expr::Nested(inner) => return is_now(inner, sql_type),
        ast::Expr::Function(function) => function,
        _ => return false,
    };
    let arguments = function.args.to_string();
    let digits = arguments.trim_matches(['(', ')']);
    if !digits.is_empty() && digits.parse() != Ok(sql_type.decimals()) {
        return false;
    }
    let name = function.name.to_string().to_lowercase();
    let now = ["current_timestamp", "now", "localtime", "localtimestamp"].contains(&name.as_str());
    now && matches!(sql_type, SqlType::DateTime(_) | SqlType::Timestamp(_))
}

pub(super) fn check_name(name: &str) -> Result<(), SqlError> {
    match name.chars().count() {
        1..=NAME_MAX => Ok(()),
        _ => {
            Err(SqlError::new(codes::NAME_TOO_LONG, format!("Identifier name '{name}' is empty or too long")))
        }
    }
}

/// Collects a table's character set and collation, and accepts the options that select another server's storage layout.
fn check_option(option: &ast::SqlOption, clauses: &mut CharsetClauses) -> Result<(), SqlError> {
    match option {
        ast::SqlOption::KeyValue { key, value } => match key.value.to_uppercase().as_str() {
            "CHARSET" | "CHARACTER SET" | "DEFAULT CHARSET" | "DEFAULT CHARACTER SET" => {
                clauses.charset = Some(value.to_string());
            }
            "COLLATE" | "DEFAULT COLLATE" => clauses.collation = Some(value.to_string()),
            "ROW_FORMAT" | "ENGINE" => {}
            other => return Err(SqlError::not_supported(format_args!("{other} in a table definition"))),
        },
        ast::SqlOption::NamedParenthesizedList(list) if list.key.value.eq_ignore_ascii_case("engine") => {}
        other => return Err(SqlError::not_supported(format_args!("{other} in a table definition"))),
    }
    Ok(())
}

/// What a table's comment says of where its rows are, here or in NDB (MySQL Reference Manual, «Setting NDB Comment Options»).
fn is_fully_replicated(comment: &str) -> Result<bool, SqlError> {
    match comment {
        FULLY_REPLICATED | "NDB_TABLE=FULLY_REPLICATED=1" => Ok(true),
        "NDB_TABLE=FULLY_REPLICATED=0" => Ok(false),
        _ if comment.contains("NDB_TABLE=") || comment.contains("twofold=") => {
            Err(SqlError::not_supported(format_args!("table COMMENT '{comment}'")))
        }
        _ => Ok(false),
    }
}

/// The first two words, for errors.
fn first_words(text: &str) -> String {
    text.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
}

fn length(data_length: Option<&ast::CharacterLength>) -> Option<u64> {
    match data_length {
        None => None,
        Some(ast::CharacterLength::IntegerLength { length, .. }) => Some(*length),
        Some(ast::CharacterLength::Max) => Some(u64::MAX),
    }
}

/// The type of a column of this name. Native tables have longer strings than MySQL allows, and their dumps must load.
pub(super) fn column_type(name: &str, data_type: &DataType, is_native: bool) -> Result<SqlType, SqlError> {
    let sql_type =
        own_type(data_type)?.ok_or_else(|| SqlError::not_supported(format_args!("type {data_type}")))?;
    let too_long = |most: u32| {
        let text =
            format!("Column length too big for column '{name}' (max = {most}); use BLOB or TEXT instead");
        Err(SqlError::new(codes::COLUMN_TOO_LONG, text))
    };
    match sql_type {
        SqlType::Varchar(length) | SqlType::Varbinary(length)
            if is_native && length as usize <= ROW_BYTES_MAX =>
        {
            Ok(sql_type)
        }
        SqlType::Char(256..) | SqlType::Binary(256..) => too_long(255),
        SqlType::Varchar(16_384..) => too_long(16_383),
        SqlType::Varbinary(65_533..) => too_long(65_532),
        SqlType::Decimal { precision, .. } if precision > COLUMN_DIGITS_MAX => {
            let what = format!("DECIMAL of more than {COLUMN_DIGITS_MAX} digits");
            Err(SqlError::not_supported(what))
        }
        SqlType::Decimal { precision, scale } if scale > precision => {
            let text =
                format!("For float(M,D), double(M,D) or decimal(M,D), M must be >= D (column '{name}').");
            Err(SqlError::new(codes::SCALE_OVER_PRECISION, text))
        }
        SqlType::DateTime(7..) | SqlType::Timestamp(7..) | SqlType::Time(7..) => {
            let text =
                format!("Too-big precision {} specified for '{name}'. Maximum is 6.", sql_type.decimals());
            Err(SqlError::new(codes::TOO_BIG_PRECISION, text))
        }
        good => Ok(good),
    }
}

/// How an ENUM of these is declared; spaces at their ends do not count.
fn declared_enum(members: &[ast::EnumMember]) -> Result<String, SqlError> {
    if members.len() > MEMBERS_MAX {
        return Err(SqlError::not_supported(format_args!("an ENUM of more than {MEMBERS_MAX} values")));
    }
    let text = |member: &ast::EnumMember| match member {
        ast::EnumMember::Name(text) => Ok(text.trim_end_matches(' ').to_owned()),
        ast::EnumMember::NamedValue(..) => Err(SqlError::not_supported("this form of ENUM")),
    };
    Ok(enum_of(&members.iter().map(text).collect::<Result<Vec<String>, SqlError>>()?))
}

/// Checks ENUM values and defaults against the final collations of their columns.
///
/// # Errors
/// 1291 for two equal ENUM values; 1366 for an ENUM value and 1067 for a default outside the character set.
pub fn check_members(columns: &[Column]) -> Result<(), SqlError> {
    for column in columns {
        if column.default.as_ref().is_some_and(|default| column.fit(default.borrowed()).is_err()) {
            return Err(invalid_default(column));
        }
        let mut known = BTreeMap::new();
        for member in members(&column.declared) {
            collation::check_repertoire(&member, column, 1)?;
            if let Some(first) = known.insert(column.collation.sort_key(&member), member) {
                let text = format!("Column '{}' has duplicated value '{first}' in ENUM", column.name);
                return Err(SqlError::new(codes::DUPLICATE_MEMBER, text));
            }
        }
    }
    Ok(())
}

/// The type that a name of the parser's is; `None` for those that there are not.
///
/// # Errors
/// Of numbers of digits that make no sense.
fn own_type(data_type: &DataType) -> Result<Option<SqlType>, SqlError> {
    use DataType as Ast;
    let integer = |bytes| SqlType::Integer { bytes, unsigned: false };
    let unsigned = |bytes| SqlType::Integer { bytes, unsigned: true };
    let most = |length: Option<u64>, default: u32| {
        length.map_or(default, |length| length.min(u32::MAX.into()) as u32)
    };
    let fraction = |digits: &Option<u64>| digits.unwrap_or(0).min(255) as u8;
    let decimal = |info: &ExactNumberInfo| {
        let (precision, scale) = match *info {
            ExactNumberInfo::None => (10, 0),
            ExactNumberInfo::Precision(precision) => (precision, 0),
            ExactNumberInfo::PrecisionAndScale(precision, scale) => {
                (precision, u64::try_from(scale).unwrap_or(u64::MAX))
            }
        };
        if precision > 65 || scale > decimal::SCALE_MAX.into() {
            let text = format!(
                "Too big precision {precision} or scale {scale}. Maximum is 65 and {}.",
                decimal::SCALE_MAX
            );
            return Err(SqlError::new(codes::TOO_BIG_PRECISION, text));
        }
        Ok(SqlType::Decimal {
            precision: if precision == 0 { 10 } else { precision as u8 },
            scale: scale as u8,
        })
    };
    Ok(Some(match data_type {
        Ast::Bool | Ast::Boolean | Ast::TinyInt(Some(1)) => SqlType::Bool,
        Ast::TinyInt(_) => integer(1),
        Ast::TinyIntUnsigned(_) => unsigned(1),
        Ast::SmallInt(_) | Ast::Int2(_) => integer(2),
        Ast::SmallIntUnsigned(_) | Ast::Int2Unsigned(_) => unsigned(2),
        Ast::MediumInt(_) => integer(3),
        Ast::MediumIntUnsigned(_) => unsigned(3),
        Ast::Int(_) | Ast::Integer(_) | Ast::Int4(_) => integer(4),
        Ast::IntUnsigned(_) | Ast::IntegerUnsigned(_) | Ast::Int4Unsigned(_) => unsigned(4),
        Ast::BigInt(_) | Ast::Int8(_) => integer(8),
        Ast::BigIntUnsigned(_) | Ast::Int8Unsigned(_) => unsigned(8),
        Ast::Decimal(info) | Ast::Numeric(info) | Ast::Dec(info) => decimal(info)?,
        Ast::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(0..=24)) | Ast::Float4 => {
            SqlType::Float
        }
        Ast::Float(ExactNumberInfo::Precision(25..=53)) => SqlType::Double,
        Ast::Double(ExactNumberInfo::None) | Ast::DoublePrecision | Ast::Real | Ast::Float8 => {
            SqlType::Double
        }
        Ast::Char(chars) | Ast::Character(chars) => SqlType::Char(most(length(chars.as_ref()), 1)),
        Ast::Varchar(chars @ Some(_))
        | Ast::CharacterVarying(chars @ Some(_))
        | Ast::CharVarying(chars @ Some(_)) => SqlType::Varchar(most(length(chars.as_ref()), 0)),
        Ast::Binary(bytes) => SqlType::Binary(most(*bytes, 1)),
        Ast::Varbinary(Some(ast::BinaryLength::IntegerLength { length })) => {
            SqlType::Varbinary(most(Some(*length), 0))
        }
        Ast::TinyText => SqlType::Text(0xff),
        Ast::Text => SqlType::Text(0xffff),
        Ast::MediumText => SqlType::Text(0xff_ffff),
        Ast::LongText => SqlType::Text(u32::MAX),
        Ast::TinyBlob => SqlType::Blob(0xff),
        Ast::Blob(None) => SqlType::Blob(0xffff),
        Ast::MediumBlob => SqlType::Blob(0xff_ffff),
        Ast::LongBlob => SqlType::Blob(u32::MAX),
        Ast::Enum(members, None) => {
            let chars = members.iter().map(|member| match member {
                ast::EnumMember::Name(name) => name.chars().count(),
                ast::EnumMember::NamedValue(..) => 0,
            });
            SqlType::Enum(chars.max().unwrap_or(0) as u32)
        }
        Ast::JSON => SqlType::Json,
        Ast::Custom(name, width)
            if name.to_string().eq_ignore_ascii_case("year") && width.iter().all(|width| width == "4") =>
        {
            SqlType::Year
        }
        Ast::Time(digits, ast::TimezoneInfo::None) => SqlType::Time(fraction(digits)),
        Ast::Date => SqlType::Date,
        Ast::Datetime(digits) => SqlType::DateTime(fraction(digits)),
        Ast::Timestamp(digits, ast::TimezoneInfo::None) => SqlType::Timestamp(fraction(digits)),
        _ => return Ok(None),
    }))
}

/// The type that CAST makes.
pub(super) fn cast_type(data_type: &DataType) -> Result<SqlType, SqlError> {
    use DataType as Ast;
    match data_type {
        Ast::Signed | Ast::SignedInteger => Ok(SqlType::BIGINT),
        Ast::Unsigned | Ast::UnsignedInteger => Ok(SqlType::UNSIGNED),
        Ast::Char(None) | Ast::Character(None) => Ok(SqlType::Varchar(u32::MAX)),
        Ast::Binary(None) => Ok(SqlType::Varbinary(u32::MAX)),
        other => match own_type(other)? {
            Some(SqlType::Char(chars)) => Ok(SqlType::Varchar(chars)),
            Some(SqlType::Binary(bytes)) => Ok(SqlType::Varbinary(bytes)),
            Some(
                cast @ (SqlType::Decimal { .. }
                | SqlType::Double
                | SqlType::Float
                | SqlType::Date
                | SqlType::Time(0..=6)
                | SqlType::DateTime(0..=6)),
            ) => Ok(cast),
            _ => Err(SqlError::not_supported(format_args!("CAST to {data_type}"))),
        },
    }
}
