//! Databases and tables: CREATE, DROP.

use super::retention::Retention;
use crate::{Binder, HiddenCreation, TableAlteration, refuse};
use twofold_expr::{
    collation,
    declared::Declared,
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    Durability,
    catalog::{
        Column, Table, TableComment,
        disk_table::Storage,
        eviction::EVICT_LRU,
        redefine::{Redefinition, ViewRename},
        sql_view::SqlView,
    },
    ids::TableId,
    row::collation::Collation,
};
use twofold_sql_accounts::{
    name::{OWN_DATABASE, TableName, check_name},
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::{ast, expiry::Expiry, logical_partitions::PartitionChange, partition::Partitioning};

use super::{
    charset::{CharsetClauses, record_binary, record_default},
    column_def::Columns,
    describe::FULLY_REPLICATED,
    key::{check_auto_increment, keyed_table, positions},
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
        table: Box<Table>,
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
    Alter(Box<TableAlteration>),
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
    Optimize(Vec<(TableName, Result<TableAlteration, SqlError>)>),
    /// Creates a temporary table, or a table with the rows of a query.
    CreateHidden(Box<HiddenCreation>),
    /// Creates, alters or drops a stored program.
    Program(Box<crate::ProgramDefinition>),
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
    "KEY_BLOCK_SIZE",
    "MAX_ROWS",
    "MIN_ROWS",
    "PACK_KEYS",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
    "TABLESPACE",
];

/// The table options that have an effect.
#[derive(Default)]
pub(super) struct TableOptions {
    pub charset: CharsetClauses,
    /// The first AUTO_INCREMENT value.
    pub counts_from: Option<u64>,
    pub comment: Option<String>,
    pub storage: Option<Storage>,
    /// The inner `None` is DEFAULT.
    pub durability: Option<Option<Durability>>,
    /// `Some(None)` for REMOVE TTL.
    pub expiry: Option<Option<Expiry>>,
}

impl Binder<'_> {
    /// DROP of tables, views or a database.
    pub(crate) fn drop_objects(
        &self,
        kind: ast::Dropped,
        names: &[ast::Name],
        if_exists: bool,
    ) -> Result<Define, SqlError> {
        let tables = |needs_privilege: bool| {
            let table = |name| {
                if needs_privilege { self.changed_with(Privilege::Drop, name) } else { self.changed(name) }
            };
            names.iter().map(table).collect::<Result<Vec<_>, _>>()
        };
        Ok(match kind {
            ast::Dropped::Table => Define::DropTables { names: tables(true)?, if_exists },
            ast::Dropped::TemporaryTable => Define::DropTemporary { names: tables(false)?, if_exists },
            ast::Dropped::View => {
                let names = tables(false)?;
                names.iter().try_for_each(|name| self.session.require_on_table(Privilege::Drop, name))?;
                Define::DropViews { names, if_exists }
            }
            ast::Dropped::Database => {
                let [name] = names else { return Err(SqlError::not_supported("this form of DROP")) };
                let name = name
                    .single()
                    .ok_or_else(|| crate::syntax_error(format_args!("`{name}` has too many parts")))?;
                self.check_changeable(name)?;
                self.session.require_on_database(Privilege::Drop, name)?;
                if name == OWN_DATABASE {
                    return Err(self.session.denied(name));
                }
                Define::DropDatabase { name: name.to_owned(), if_exists }
            }
        })
    }

    pub(crate) fn create_database(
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
    pub(crate) fn changed(&self, name: &ast::Name) -> Result<TableName, SqlError> {
        let name = self.table_name(name)?;
        self.check_changeable(&name.database)?;
        Ok(name)
    }

    /// Like [`Binder::changed`], for a statement that needs these privileges on the table.
    pub(crate) fn changed_with(
        &self,
        needed: impl Into<Privileges>,
        name: &ast::Name,
    ) -> Result<TableName, SqlError> {
        let name = self.changed(name)?;
        self.require(needed, &name).map(|()| name)
    }

    pub(crate) fn check_changeable(&self, database: &str) -> Result<(), SqlError> {
        self.check_not_system(database).and_then(|()| self.session.permit(database))
    }

    pub(crate) fn check_not_system(&self, database: &str) -> Result<(), SqlError> {
        match SYSTEM_DATABASES.contains(&database.to_lowercase().as_str()) {
            true => Err(self.session.denied(database)),
            false => Ok(()),
        }
    }

    /// Binds a table definition. A column that `given` has at the same position is used instead of its definition.
    pub(super) fn create_table(
        &self,
        create: &ast::CreateTable,
        given: &[Option<Column>],
    ) -> Result<Define, SqlError> {
        let name = self.changed(&create.name)?;
        name.check_new()?;
        let TableOptions { charset, counts_from, comment, storage, durability, expiry } =
            self.table_options(&create.name, &create.options)?;
        let (collation, is_binary) = (charset.resolve_or_binary()?, charset.is_binary());
        let comment = comment.unwrap_or_default();
        let mut columns = Columns { collation, is_binary, ..self.columns_in(&name.database) };
        for (at, definition) in create.columns.iter().enumerate() {
            match given.get(at) {
                Some(Some(column)) => columns.adopt(column.clone())?,
                _ => self.define_column(definition, &mut columns)?,
            }
        }
        create.constraints.iter().try_for_each(|constraint| columns.add_constraint(constraint))?;
        if columns.list.is_empty() {
            return Err(SqlError::new(codes::NO_COLUMNS, "A table must have at least 1 column"));
        }
        self.add_expression_columns(&name, &mut columns)?;
        let inherits = std::mem::take(&mut columns.inherits);
        let placement = create.partitions.as_ref().and_then(|all| all.placement());
        let mut table = self.assemble(&name, columns, placement.as_ref())?;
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
        let partitions = create.partitions.clone().map(PartitionChange::Define);
        let retention = Retention { partitions: partitions.as_ref(), removes_partitioning: false, expiry };
        self.set_retention(&name, &mut table, None, &retention)?;
        let if_not_exists = create.if_not_exists;
        Ok(Define::CreateTable {
            table: Box::new(table),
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
    ) -> Result<Table, SqlError> {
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
    fn check_table(&self, table: &Table) -> Result<(), SqlError> {
        check_auto_increment(table)?;
        if table.shown_columns().all(|(_, column)| column.is_invisible) {
            return Err(SqlError::new(
                codes::NO_VISIBLE_COLUMN,
                "A table must have at least one visible column.",
            ));
        }

        self.check_computed(table)
    }

    pub(super) fn table_options<'o>(
        &self,
        table: &dyn std::fmt::Display,
        options: impl IntoIterator<Item = &'o ast::TableOption>,
    ) -> Result<TableOptions, SqlError> {
        use ast::TableOption;
        let mut all = TableOptions::default();
        for option in options {
            match option {
                TableOption::Charset(name) => all.charset.charset = Some(name.clone()),
                TableOption::Collation(name) => all.charset.collation = Some(name.clone()),
                TableOption::AutoIncrement(value) => all.counts_from = Some(first_id(value)?),
                TableOption::Comment(text) if text.chars().count() > TABLE_COMMENT_MAX => {
                    let text = format!("Comment for table '{table}' is too long (max = {TABLE_COMMENT_MAX})");
                    return Err(SqlError::new(codes::LONG_TABLE_COMMENT, text));
                }
                TableOption::Comment(text) => all.comment = Some(text.clone()),
                TableOption::Storage(storage) => all.storage = Some(*storage),
                TableOption::Durability(durability) => all.durability = Some(*durability),
                TableOption::Expiry(expiry) => all.expiry = Some(expiry.clone()),
                TableOption::Engine => {}
                TableOption::Other(name) if LAYOUT_OPTIONS.contains(name) => {}
                TableOption::Other(name) => {
                    return Err(SqlError::not_supported(format_args!("{name} in a table definition")));
                }
            }
        }
        Ok(all)
    }
}

/// Sets the columns that place a table's rows.
pub(crate) fn partition(table: &mut Table, partitioning: &Partitioning) -> Result<(), SqlError> {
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
pub(crate) fn find_column(columns: &[Column], name: &str) -> Option<usize> {
    columns.iter().position(|column| column.name.to_lowercase() == name.to_lowercase())
}

/// The value of the table option AUTO_INCREMENT.
pub(super) fn first_id(value: &str) -> Result<u64, SqlError> {
    value.parse().map_err(|_| SqlError::not_supported(format_args!("table option AUTO_INCREMENT={value}")))
}

/// Refuses an AUTO_INCREMENT option beyond the column's type. One past its end is how dumps describe a full table.
pub(super) fn check_first_id(columns: &[Column], first: u64) -> Result<u64, SqlError> {
    let counted = columns.iter().map(Declared::of).find(|declared| declared.auto_increment);
    let range = counted.and_then(|declared| declared.sql_type.integer_range());
    let beyond = range.is_some_and(|(_, max)| i128::from(first) > max + 1);
    refuse([(beyond, "an AUTO_INCREMENT value beyond the range of its column")]).map(|()| first)
}

/// Applies the option COMMENT.
pub(super) fn set_comment(table: &mut Table, comment: String) -> Result<(), SqlError> {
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
