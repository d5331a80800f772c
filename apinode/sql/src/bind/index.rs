//! What changes a table that is there: indexes come and go, and columns come.

use sqlparser::ast::{self, AlterTableOperation};
use twofold_proto::{
    key_part::KeyPart,
    schema::{Column, Index, Table},
};

use super::{
    Binder, BoundTable,
    charset::default_collation,
    define::{Define, check_first_id, first_id},
    identifier,
    key::{Key, check_auto_increment},
    refuse,
};
use crate::error::{SqlError, codes};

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
    /// Makes an index, with the options of its columns.
    CreateIndex(Index, Vec<KeyPart>),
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
        create.alter_options.iter().try_for_each(check_online)?;
        let name = create.name.as_ref().map(identifier).transpose()?;
        let table = self.table_of(self.changed(&create.table_name)?, None)?;
        let key =
            Key::new(name, &create.columns, create.unique, create.using.as_ref(), &create.index_options)?;
        let change = new_index(&table.schema, &key)?;
        Ok(altered(table, vec![change]))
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
                    constraint:
                        constraint @ (ast::TableConstraint::Index(_) | ast::TableConstraint::Unique(_)),
                    not_valid: false,
                } => new_index(&after, &Key::of_constraint(constraint)?)?,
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
                TableChange::CreateIndex(index, parts) => after.add_index(index.clone(), parts),
                TableChange::DropIndex(name) => after.retain_indexes(|index| index.name != *name),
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

/// An index that this table does not have yet.
fn new_index(table: &Table, key: &Key) -> Result<TableChange, SqlError> {
    let (index, parts) = key.index(table)?;
    let mut changed = table.clone();
    changed.add_index(index.clone(), &parts);
    changed.check().map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
    Ok(TableChange::CreateIndex(index, parts))
}

fn dropped(table: &Table, name: &str) -> Result<TableChange, SqlError> {
    match table.index_named(name).map(|place| &table.indexes[place]) {
        Some(index) if index.columns.is_empty() => Err(SqlError::not_supported("DROP PRIMARY KEY")),
        Some(index) => {
            let mut after = table.clone();
            after.retain_indexes(|other| other.name != index.name);
            check_auto_increment(&after).map(|()| TableChange::DropIndex(index.name.clone()))
        }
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
