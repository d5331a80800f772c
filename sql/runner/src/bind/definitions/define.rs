//! Databases and tables: CREATE, DROP.

use sqlparser::ast;
use twofold_expr::{
    collation,
    declared::Declared,
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    Durability,
    catalog::{ColumnDef, Purpose, TableComment, TableDef},
    collation::Collation,
    disk_table::Storage,
    eviction::EVICT_LRU,
    ids::TableId,
    redefine::{Redefinition, ViewRename},
    schema::Table,
    sql_view::SqlView,
};

use super::{
    charset::{CharsetClauses, record_binary, record_default},
    column_def::Columns,
    describe::FULLY_REPLICATED,
    key::{Key, check_auto_increment, keyed_table, positions},
    storage::{table_durability, table_storage},
};
use crate::{
    bind::{Alteration, Binder, HiddenCreation, NAME_MAX, TableName, identifier, refuse},
    parse::partition::Partitioning,
    privilege::{Privilege, Privileges},
    session::OWN_DATABASE,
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
        /// Its foreign keys and CHECK constraints.
        constraints: Vec<super::constraint::Declaration>,
    },
    /// Removes tables.
    DropTables {
        /// Their names.
        names: Vec<TableName>,
        /// They may be missing.
        if_exists: bool,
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
    /// Changes a table atomically.
    Alter(Box<Alteration>),
    /// Changes the default collation of a database.
    AlterDatabase {
        /// Its name.
        name: String,
        /// The new collation, if the statement has one.
        collation: Option<Collation>,
    },
    /// Renames tables and views at once.
    Rename {
        /// The tables.
        tables: Vec<Redefinition>,
        /// The views.
        views: Vec<ViewRename>,
    },
    /// Rebuilds tables. Those that cannot be rebuilt have an error, which becomes a row of the result.
    Optimize(Vec<(TableName, Result<Alteration, SqlError>)>),
    /// Creates a temporary table, or a table with the rows of a query.
    CreateHidden(Box<HiddenCreation>),
    /// Creates, alters or drops a stored program.
    Program(Box<crate::bind::ProgramDefinition>),
    /// Removes temporary tables.
    DropTemporary {
        /// Their names.
        names: Vec<TableName>,
        /// Whether they may be missing.
        if_exists: bool,
    },
}

impl Define {
    /// Whether the statement commits the open transaction first.
    pub fn commits(&self) -> bool {
        match self {
            Define::CreateHidden(creation) => !creation.is_temporary,
            other => !matches!(other, Define::DropTemporary { .. }),
        }
    }
}

/// The name of the primary key's index.
pub const PRIMARY: &str = twofold_proto::catalog::PRIMARY;
/// Characters of a table's comment.
const TABLE_COMMENT_MAX: usize = 2048;
/// Databases that are not to be changed.
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "information_schema", "performance_schema", "sys"];

/// The table options that tune how MySQL lays out files and samples them. They change no result.
const LAYOUT_OPTIONS: [&str; 13] = [
    "AVG_ROW_LENGTH",
    "CHECKSUM",
    "COMPRESSION",
    "DELAY_KEY_WRITE",
    "ENGINE",
    "KEY_BLOCK_SIZE",
    "MAX_ROWS",
    "MIN_ROWS",
    "PACK_KEYS",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
];

/// The table options that have an effect.
pub(super) struct TableOptions {
    pub charset: CharsetClauses,
    /// The first AUTO_INCREMENT value.
    pub counts_from: Option<u64>,
    pub comment: Option<String>,
    pub storage: Option<Storage>,
    /// The inner `None` is DEFAULT.
    pub durability: Option<Option<Durability>>,
}

impl Binder<'_> {
    pub(in crate::bind) fn define(&self, statement: &ast::Statement) -> Result<Define, SqlError> {
        use ast::Statement as Ast;
        match statement {
            Ast::CreateTable(create) => self.create(create),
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
                self.create_database(identifier(db_name)?, *if_not_exists, clauses.resolve()?)
            }
            Ast::Drop { object_type, if_exists, names, temporary: false, table: None, .. } => {
                match object_type {
                    ast::ObjectType::Table => {
                        let names = names.iter().map(|name| self.changed_with(Privilege::Drop, name));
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
                        self.session.require_on_database(Privilege::Drop, &name)?;
                        if name == OWN_DATABASE {
                            return Err(self.session.denied(&name));
                        }
                        Ok(Define::DropDatabase { name, if_exists: *if_exists })
                    }
                    other => Err(SqlError::not_supported(format_args!("DROP {other}"))),
                }
            }
            Ast::CreateIndex(create) => self.create_index(create),
            Ast::Drop { object_type: ast::ObjectType::Table, if_exists, names, temporary: true, .. } => {
                let names = names.iter().map(|name| self.changed(name)).collect::<Result<_, _>>()?;
                Ok(Define::DropTemporary { names, if_exists: *if_exists })
            }
            Ast::Truncate(truncate) => match &truncate.table_names[..] {
                [one] if truncate.partitions.is_none() => {
                    Ok(Define::Truncate(self.changed_with(Privilege::Drop, &one.name)?))
                }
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
        // A dump of all databases begins with this statement, which changes nothing.
        if !(if_not_exists && name == "mysql") {
            self.check_changeable(&name)?;
        }
        self.session.require_on_database(Privilege::Create, &name)?;
        check_name(&name)?;
        if name.contains('.') {
            return Err(SqlError::not_supported(format_args!("a dot in database name {name}")));
        }
        let collation = collation.unwrap_or(collation::DEFAULT);
        Ok(Define::CreateDatabase { name, if_not_exists, collation })
    }

    /// The name of a table that is to be made, changed, or to go.
    pub(in crate::bind) fn changed(&self, name: &ast::ObjectName) -> Result<TableName, SqlError> {
        let name = self.table_name(name)?;
        self.check_changeable(&name.database)?;
        Ok(name)
    }

    /// Like [`Binder::changed`], for a statement that needs these privileges on the table.
    pub(super) fn changed_with(
        &self,
        needed: impl Into<Privileges>,
        name: &ast::ObjectName,
    ) -> Result<TableName, SqlError> {
        let name = self.changed(name)?;
        self.require(needed, &name).map(|()| name)
    }

    pub(in crate::bind) fn check_changeable(&self, database: &str) -> Result<(), SqlError> {
        self.check_not_system(database).and_then(|()| self.session.permit(database))
    }

    pub(in crate::bind) fn check_not_system(&self, database: &str) -> Result<(), SqlError> {
        match SYSTEM_DATABASES.contains(&database.to_lowercase().as_str()) {
            true => Err(self.session.denied(database)),
            false => Ok(()),
        }
    }

    /// Binds a table definition. A column that `given` has at the same position is used instead of its definition.
    pub(super) fn create_table(
        &self,
        create: &ast::CreateTable,
        given: &[Option<ColumnDef>],
    ) -> Result<Define, SqlError> {
        let name = self.changed(&create.name)?;
        name.check_new()?;
        let TableOptions { charset, counts_from, comment, storage, durability } = self.check_rest(create)?;
        let (collation, is_binary) = (charset.resolve_or_binary()?, charset.is_binary());
        let comment = comment.unwrap_or_default();
        let mut columns = Columns { collation, is_binary, ..self.columns_in(&name.database) };
        for (at, definition) in create.columns.iter().enumerate() {
            match given.get(at) {
                Some(Some(column)) => columns.adopt(column.clone())?,
                _ => self.define_column(definition, &mut columns)?,
            }
        }
        for constraint in &create.constraints {
            match constraint {
                ast::TableConstraint::PrimaryKey(_) => {
                    columns.set_key(Key::of_constraint(constraint, &self.parsed.mysql)?)?
                }
                ast::TableConstraint::ForeignKey(_) | ast::TableConstraint::Check(_) => {}
                other => columns.indexes.push(Key::of_constraint(other, &self.parsed.mysql)?),
            }
        }
        if columns.list.is_empty() {
            return Err(SqlError::new(codes::NO_COLUMNS, "A table must have at least 1 column"));
        }
        self.add_expression_columns(&name, &mut columns)?;
        let inherits = std::mem::take(&mut columns.inherits);
        let mut table = self.assemble(&name, columns, self.parsed.partition_by.as_ref())?;
        check_first_id(&table.columns, counts_from.unwrap_or(1))?;
        set_comment(&mut table, comment)?;
        table.storage = storage.unwrap_or_default();
        self.check_storage(&table, &create.columns)?;
        table.durability = durability.flatten();
        self.check_durability(&table)?;
        if is_binary {
            record_binary(&mut table);
        } else if let Some(collation) = collation {
            record_default(&mut table, collation);
        }
        self.set_retention(&name, &mut table, None, false)?;
        let if_not_exists = create.if_not_exists;
        Ok(Define::CreateTable {
            table: table.to_stored(),
            if_not_exists,
            inherits,
            counts_from,
            constraints: self.declarations(create)?,
        })
    }

    /// The table with these columns and keys, checked.
    pub(super) fn assemble(
        &self,
        name: &TableName,
        columns: Columns,
        partitioning: Option<&Partitioning>,
    ) -> Result<TableDef, SqlError> {
        let mut table = keyed_table(name.catalog(), columns.list, columns.key.as_ref())?;
        for key in columns.indexes {
            let index = self.lenient_index(key, &table)?;
            table.indexes.push(index);
        }
        table.indexes[1..].sort_by_key(|index| !index.is_unique());
        if let Some(partitioning) = partitioning {
            partition(&mut table, partitioning)?;
        }
        self.check_table(&table).map(|()| table)
    }

    /// Checks the complete definition of a new or altered table.
    fn check_table(&self, table: &TableDef) -> Result<(), SqlError> {
        check_auto_increment(table)?;
        if table.shown_columns().all(|(_, column)| column.is_invisible) {
            return Err(SqlError::new(
                codes::NO_VISIBLE_COLUMN,
                "A table must have at least one visible column.",
            ));
        }

        self.check_computed(table)
    }

    /// Returns the table options, and refuses any clause other than those, columns and constraints.
    fn check_rest(&self, create: &ast::CreateTable) -> Result<TableOptions, SqlError> {
        refuse([(create.or_replace, "CREATE OR REPLACE")])?;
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
        self.table_options(&create.name, options)
    }

    pub(super) fn table_options<'o>(
        &self,
        table: &dyn std::fmt::Display,
        options: impl IntoIterator<Item = &'o ast::SqlOption>,
    ) -> Result<TableOptions, SqlError> {
        let (mut clauses, mut counts_from, mut text, mut storage, mut durability) =
            (CharsetClauses::default(), None, None, None, None);
        for option in options {
            match option {
                ast::SqlOption::KeyValue { key, value }
                    if key.value.eq_ignore_ascii_case("auto_increment") =>
                {
                    counts_from = Some(first_id(&value.to_string())?);
                }
                ast::SqlOption::Comment(comment) => text = Some(comment.to_string()),
                ast::SqlOption::TableSpace(option) => storage = table_storage(option).or(storage),
                _ if let Some(given) = table_durability(option) => durability = Some(given),
                other => check_option(other, &mut clauses)?,
            }
        }
        if text.as_ref().is_some_and(|text| text.chars().count() > TABLE_COMMENT_MAX) {
            let error = format!("Comment for table '{table}' is too long (max = {TABLE_COMMENT_MAX})");
            return Err(SqlError::new(codes::LONG_TABLE_COMMENT, error));
        }
        Ok(TableOptions { charset: clauses, counts_from, comment: text, storage, durability })
    }
}

/// Sets the columns that place a table's rows.
pub(in crate::bind) fn partition(table: &mut TableDef, partitioning: &Partitioning) -> Result<(), SqlError> {
    let named = positions(&table.columns, &partitioning.columns)?;
    // Such a table has only logical partitions.
    let named = if table.is_keyless() { Vec::new() } else { named };
    if named.iter().any(|column| !table.primary_key.contains(column)) {
        let text = "A PRIMARY KEY must include all columns in the table's partitioning function";
        return Err(SqlError::new(codes::PARTITION_OUTSIDE_KEY, text));
    }
    let is_named = |column: &u16| named.is_empty() || named.contains(column);
    table.distribution_key = table.primary_key.iter().copied().filter(is_named).collect();
    for (at, column) in (0..).zip(&mut table.columns) {
        let is_spread = partitioning.is_hash && named.contains(&at);
        if is_spread && !SqlType::of(column).is_integer() {
            let text =
                format!("Field '{}' is of a not allowed type for this type of partitioning", column.name);
            return Err(SqlError::new(codes::PARTITION_COLUMN_TYPE, text));
        }
        column.is_spread = is_spread;
    }
    Ok(())
}

/// The place of the column of this name.
pub(in crate::bind) fn find_column(columns: &[ColumnDef], name: &str) -> Option<usize> {
    columns.iter().position(|column| column.name.to_lowercase() == name.to_lowercase())
}

/// The value of the table option AUTO_INCREMENT.
pub(super) fn first_id(value: &str) -> Result<u64, SqlError> {
    value.parse().map_err(|_| SqlError::not_supported(format_args!("table option AUTO_INCREMENT={value}")))
}

/// Refuses an AUTO_INCREMENT option beyond the column's type. One past its end is how dumps describe a full table.
pub(super) fn check_first_id(columns: &[ColumnDef], first: u64) -> Result<u64, SqlError> {
    let counted = columns.iter().map(Declared::of).find(|declared| declared.auto_increment);
    let range = counted.and_then(|declared| declared.sql_type.integer_range());
    let beyond = range.is_some_and(|(_, max)| i128::from(first) > max + 1);
    refuse([(beyond, "an AUTO_INCREMENT value beyond the range of its column")]).map(|()| first)
}

pub(in crate::bind) fn check_name(name: &str) -> Result<(), SqlError> {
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
            name if LAYOUT_OPTIONS.contains(&name) => {}
            other => return Err(SqlError::not_supported(format_args!("{other} in a table definition"))),
        },
        ast::SqlOption::NamedParenthesizedList(list) if list.key.value.eq_ignore_ascii_case("engine") => {}
        other => return Err(SqlError::not_supported(format_args!("{other} in a table definition"))),
    }
    Ok(())
}

/// Applies the option COMMENT.
pub(super) fn set_comment(table: &mut TableDef, comment: String) -> Result<(), SqlError> {
    match is_fully_replicated(&comment)? {
        // The catalog chooses the ID.
        true => table.copies = Some(TableId(0)),
        false => table.comment = TableComment::new(comment),
    }
    Ok(())
}

/// What a table's comment says of where its rows are, here or in NDB (MySQL Reference Manual, «Setting NDB Comment Options»).
fn is_fully_replicated(comment: &str) -> Result<bool, SqlError> {
    match comment {
        FULLY_REPLICATED | "NDB_TABLE=FULLY_REPLICATED=1" => Ok(true),
        EVICT_LRU | "NDB_TABLE=FULLY_REPLICATED=0" => Ok(false),
        "twofold=READ_BACKUP" | "NDB_TABLE=READ_BACKUP=1" | "NDB_TABLE=READ_BACKUP=0" => Ok(false),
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

impl TableName {
    /// Checks that a statement may give a table this name.
    pub(in crate::bind) fn check_new(&self) -> Result<(), SqlError> {
        check_name(&self.table)?;
        if Purpose::of(&self.catalog()).is_hidden() {
            let text = format!("Incorrect table name '{}'", self.table);
            return Err(SqlError::new(codes::WRONG_TABLE_NAME, text));
        }
        Ok(())
    }
}
