//! What changes a table that is there: indexes come and go, and columns come.

use sqlparser::ast::{self, AlterTableOperation};
use twofold_proto::{
    limits::KEY_BYTES_MAX,
    schema::{Column, Index, Table},
};

use super::{
    Binder, BoundTable,
    charset::default_collation,
    define::{Define, PRIMARY, check_first_id, check_name, find_column, first_id},
    identifier, refuse,
};
use crate::{
    error::{SqlError, codes},
    types::SqlType,
};

/// A change of a table.
#[derive(Clone, PartialEq, Debug)]
pub enum TableChange {
    /// Adds columns behind those that it has.
    AddColumns {
        /// How many it has.
        behind: usize,
        /// The columns.
        columns: Vec<Column>,
        /// Those of them, by place, that compare as the texts of the table's database do.
        inherits: Vec<u16>,
    },
    /// Makes an index.
    CreateIndex(Index),
    /// Removes the index of this name.
    DropIndex(String),
    /// DISABLE KEYS and ENABLE KEYS: they stay as they are.
    Keep,
    /// Sets the next AUTO_INCREMENT value.
    AutoIncrement(u64),
}

impl Binder<'_> {
    pub(super) fn create_index(&self, create: &ast::CreateIndex) -> Result<Define, SqlError> {
        let plain = ast::CreateIndex {
            using: create.using.clone(),
            unique: create.unique,
            index_options: create.index_options.clone(),
            alter_options: create.alter_options.clone(),
            include: vec![],
            with: vec![],
            nulls_distinct: None,
            predicate: None,
            concurrently: false,
            r#async: false,
            ..create.clone()
        };
        refuse([
            (create.if_not_exists, "IF NOT EXISTS for an index"),
            (plain != *create, "this form of CREATE INDEX"),
        ])?;
        check_options(create.using.as_ref(), &create.index_options)?;
        create.alter_options.iter().try_for_each(check_online)?;
        let name = create.name.as_ref().map(identifier).transpose()?;
        let table = self.table_of(self.changed(&create.table_name)?, None)?;
        let index = new_index(&table.schema, name.as_ref(), &create.columns, create.unique)?;
        Ok(altered(table, vec![TableChange::CreateIndex(index)]))
    }

    pub(super) fn drop_index(
        &self,
        names: &[ast::ObjectName],
        table: &ast::ObjectName,
    ) -> Result<Define, SqlError> {
        let [name] = names else { return Err(SqlError::not_supported("this form of DROP INDEX")) };
        let table = self.table_of(self.changed(table)?, None)?;
        let change = dropped(&table.schema, &identifier(name)?)?;
        Ok(altered(table, vec![change]))
    }

    pub(super) fn alter_table(&self, alter: &ast::AlterTable) -> Result<Define, SqlError> {
        refuse([(
            alter.if_exists || alter.only || alter.location.is_some() || alter.on_cluster.is_some(),
            "this form of ALTER TABLE",
        )])?;
        let table = self.table_of(self.changed(&alter.name)?, None)?;
        // As the table will be after each change, so that the next one is checked against that.
        let mut after = table.schema.table().clone();
        let collation = default_collation(&after);
        let mut changes = Vec::new();
        for operation in &alter.operations {
            let change = match operation {
                AlterTableOperation::AddConstraint {
                    constraint: ast::TableConstraint::Index(index),
                    not_valid: false,
                } => {
                    check_options(index.index_type.as_ref(), &index.index_options)?;
                    let name = index.name.as_ref().map(|name| name.value.clone());
                    TableChange::CreateIndex(new_index(&after, name.as_ref(), &index.columns, false)?)
                }
                AlterTableOperation::AddConstraint {
                    constraint: ast::TableConstraint::Unique(unique),
                    not_valid: false,
                } => {
                    let (name, columns) = unique_key(unique)?;
                    TableChange::CreateIndex(new_index(&after, name.as_ref(), columns, true)?)
                }
                AlterTableOperation::DropIndex { name } => dropped(&after, &name.value)?,
                AlterTableOperation::AddColumn {
                    if_not_exists: false, column_def, column_position, ..
                } => {
                    let (column, as_database) =
                        self.new_column(&after, collation, column_def, column_position.as_ref())?;
                    // Several in a row are one version of the table.
                    let (behind, mut columns, mut inherits) =
                        match changes.pop_if(|last| matches!(last, TableChange::AddColumns { .. })) {
                            Some(TableChange::AddColumns { behind, columns, inherits }) => {
                                (behind, columns, inherits)
                            }
                            _ => (after.columns.len(), Vec::new(), Vec::new()),
                        };
                    inherits.extend(as_database.then_some(columns.len() as u16));
                    columns.push(column);
                    TableChange::AddColumns { behind, columns, inherits }
                }
                AlterTableOperation::DisableRule { name } | AlterTableOperation::EnableRule { name }
                    if name.value.eq_ignore_ascii_case("keys") =>
                {
                    TableChange::Keep
                }
                AlterTableOperation::AutoIncrement { value, .. } => {
                    TableChange::AutoIncrement(check_first_id(&after.columns, first_id(&value.to_string())?)?)
                }
                AlterTableOperation::Algorithm { .. } | AlterTableOperation::Lock { .. } => {
                    check_online(operation)?;
                    continue;
                }
                other => return Err(SqlError::not_supported(format_args!("ALTER TABLE … {other}"))),
            };
            match &change {
                // Those before the last are there already.
                TableChange::AddColumns { columns, .. } => after.columns.extend(columns.last().cloned()),
                TableChange::CreateIndex(index) => after.indexes.push(index.clone()),
                TableChange::DropIndex(name) => after.indexes.retain(|index| index.name != *name),
                TableChange::Keep | TableChange::AutoIncrement(_) => {}
            }
            changes.push(change);
        }
        Ok(altered(table, changes))
    }
}

fn altered(table: BoundTable, changes: Vec<TableChange>) -> Define {
    Define::AlterTable { name: table.name, changes }
}

/// What MySQL lets people say of how a table is changed: indexes are built while writes go on, whatever is said.
fn check_online(option: &AlterTableOperation) -> Result<(), SqlError> {
    match option {
        AlterTableOperation::Lock { .. } | AlterTableOperation::Algorithm { .. } => Ok(()),
        other => Err(SqlError::not_supported(other)),
    }
}

/// Refuses indexes of other kinds, and options.
pub(super) fn check_options(
    kind: Option<&ast::IndexType>,
    options: &[ast::IndexOption],
) -> Result<(), SqlError> {
    let is_tree = |kind: &ast::IndexType| *kind == ast::IndexType::BTree;
    let known = |option: &ast::IndexOption| matches!(option, ast::IndexOption::Using(kind) if is_tree(kind));
    refuse([
        (!kind.is_none_or(is_tree), "index types other than BTREE"),
        (!options.iter().all(known), "index options"),
    ])
}

/// An index that this table does not have yet.
fn new_index(
    table: &Table,
    name: Option<&String>,
    columns: &[ast::IndexColumn],
    unique: bool,
) -> Result<Index, SqlError> {
    let columns = names_of(columns)?;
    let key = key_of(&table.columns, &columns)?;
    let name = index_name(name, &columns[0], &table.indexes)?;
    let index = if unique { Index::unique(name, key) } else { Index::new(name, key) };
    let mut changed = table.clone();
    changed.indexes.push(index.clone());
    changed.check().map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
    Ok(index)
}

/// The name of a UNIQUE constraint, if it has one, and its columns.
pub(super) fn unique_key(
    unique: &ast::UniqueConstraint,
) -> Result<(Option<String>, &[ast::IndexColumn]), SqlError> {
    check_options(unique.index_type.as_ref(), &unique.index_options)?;
    let name = unique.index_name.as_ref().or(unique.name.as_ref());
    Ok((name.map(|name| name.value.clone()), &unique.columns))
}

fn dropped(table: &Table, name: &str) -> Result<TableChange, SqlError> {
    match table.index_named(name).map(|place| &table.indexes[place]) {
        Some(index) if index.columns.is_empty() => Err(SqlError::not_supported("DROP PRIMARY KEY")),
        Some(index) => Ok(TableChange::DropIndex(index.name.clone())),
        None => Err(cannot_drop(name)),
    }
}

/// There is no such index.
pub fn cannot_drop(name: &str) -> SqlError {
    SqlError::new(codes::CANNOT_DROP_KEY, format!("Can't DROP '{name}'; check that column/key exists"))
}

/// There is such an index already.
pub fn duplicate_name(name: &str) -> SqlError {
    SqlError::new(codes::DUPLICATE_KEY_NAME, format!("Duplicate key name '{name}'"))
}

/// The names of an index's columns.
pub(super) fn names_of(columns: &[ast::IndexColumn]) -> Result<Vec<String>, SqlError> {
    let name = |column: &ast::IndexColumn| {
        let ast::Expr::Identifier(ident) = &column.column.expr else {
            return Err(SqlError::not_supported("keys on column prefixes or expressions"));
        };
        refuse([(column.column.options.sort == Some(ast::OrderBySort::Desc), "descending keys")])?;
        Ok(ident.value.clone())
    };
    columns.iter().map(name).collect()
}

/// The places of a key's columns.
pub(super) fn key_of(columns: &[Column], names: &[String]) -> Result<Vec<u16>, SqlError> {
    let mut key: Vec<u16> = Vec::new();
    let mut bytes = 0;
    for name in names {
        let Some(index) = find_column(columns, name) else {
            let text = format!("Key column '{name}' doesn't exist in table");
            return Err(SqlError::new(codes::NO_KEY_COLUMN, text));
        };
        if key.contains(&(index as u16)) {
            return Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'")));
        }
        let column = &columns[index];
        if SqlType::of_column(column).is_long() {
            let text = format!("BLOB/TEXT column '{name}' used in key specification without a key length");
            return Err(SqlError::new(codes::BLOB_KEY, text));
        }
        // As MySQL counts them in utf8mb4, of any key.
        bytes += column.column_type.index_bytes_max();
        key.push(index as u16);
    }
    if bytes > KEY_BYTES_MAX {
        let text = format!("Specified key was too long; max key length is {KEY_BYTES_MAX} bytes");
        return Err(SqlError::new(codes::KEY_TOO_LONG, text));
    }
    Ok(key)
}

/// An index's name. One without a name has that of its first column, and a number if that is taken.
pub(super) fn index_name(name: Option<&String>, first: &str, indexes: &[Index]) -> Result<String, SqlError> {
    let taken = |name: &str| indexes.iter().any(|index| index.name.to_lowercase() == name.to_lowercase());
    let name = match name {
        Some(name) if name.eq_ignore_ascii_case(PRIMARY) => {
            return Err(SqlError::new(codes::WRONG_KEY_NAME, format!("Incorrect index name '{name}'")));
        }
        Some(name) if taken(name) => return Err(duplicate_name(name)),
        Some(name) => name.clone(),
        None => {
            let numbered = (2..).map(|number| format!("{first}_{number}"));
            let names = std::iter::once(first.to_owned()).chain(numbered);
            { names }.find(|name| !taken(name)).expect("numbers do not end")
        }
    };
    check_name(&name)?;
    Ok(name)
}
