//! ALTER TABLE, CREATE INDEX, DROP INDEX, OPTIMIZE TABLE and ALTER DATABASE. See `docs/reference/sql-alter.md`.
//!
//! The clauses edit the table's columns and keys, which are then assembled as in CREATE TABLE. An altered table is therefore valid
//! exactly if it could have been created, and fails with the same errors.

use std::{collections::BTreeMap, sync::Arc};

use super::retention::Retention;
use crate::{Binder, Define, refuse};
use twofold_expr::{
    collation,
    error::{SqlError, codes},
    expression::Level,
};
use twofold_proto::{
    Durability,
    catalog::{Table, constraint::Constraints, disk_table::Storage, schema::Schema},
    row::collation::Collation,
};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::{
    alter::{Algorithm, Alter, Clause, Lock},
    ast,
    logical_partitions::PartitionChange,
    partition::Partitioning,
};

use super::{
    alter_columns::DraftColumns,
    alter_constraints::DraftConstraints,
    alter_keys::DraftKeys,
    charset::{CharsetClauses, default_collation, is_binary_table, record_binary, settle_default},
    column_def::Columns,
    constraint::{Declaration, check_temporary},
    define::{TableOptions, check_first_id, set_comment},
    key::Key,
    partition_change::PartitionWork,
    rename::table_exists,
};

/// A bound ALTER TABLE. [`TableAlteration::choose_method`] decides how it is carried out.
#[derive(Clone, PartialEq, Debug)]
pub struct TableAlteration {
    /// The table's name in the statement.
    pub name: TableName,
    /// Its name afterwards.
    pub new_name: TableName,
    /// The old definition.
    pub old: Arc<Schema>,
    /// The new definition, as that of a table to be created. A temporary table keeps its hidden name.
    pub new: Table,
    /// The columns of `new` that get the collation of the database.
    pub inherits: Vec<u16>,
    /// The value of the option AUTO_INCREMENT.
    pub next_id: Option<u64>,
    /// Whether the statement has DISABLE KEYS or ENABLE KEYS.
    pub toggles_keys: bool,
    /// The error if the table has a row, because an added column has no valid value for it.
    pub unless_empty: Option<SqlError>,
    /// If the statement sets the storage of a Redis database: the same change of its page table.
    pub redis_pages: Option<Box<TableAlteration>>,
    /// What a change of partitions does to the rows.
    pub partition_work: Option<PartitionWork>,
    /// For each column of `new`, the column of `old` that has its values.
    pub(super) origins: Vec<Option<u16>>,
    /// The new names of the indexes that stay, by their old names.
    pub(super) kept_indexes: BTreeMap<String, String>,
    /// The constraints that stay, as they are defined for the old table.
    pub(super) constraints: Constraints,
    /// The new constraints.
    pub(super) declarations: Vec<Declaration>,
    /// Whether the statement changes nothing but to add keys and constraints.
    pub(super) only_adds_keys: bool,
    /// Whether the statement asks for a rebuild.
    pub(super) forces_rebuild: bool,

    pub(crate) algorithm: Algorithm,
    pub(crate) lock: Lock,
}

/// The clauses that concern the table as a whole. Of several with the same meaning, the last counts.
#[derive(Default)]
struct Options<'c> {
    /// The new default collation.
    collation: Option<Collation>,
    /// Whether that is `binary`.
    is_binary: bool,
    /// The collation of CONVERT TO.
    converted: Option<Collation>,
    next_id: Option<u64>,
    comment: Option<String>,
    storage: Option<Storage>,
    /// The inner `None` is DEFAULT.
    durability: Option<Option<Durability>>,
    new_name: Option<&'c ast::Name>,
    retention: Retention<'c>,
    forces_rebuild: bool,
    algorithm: Algorithm,
    lock: Lock,
}

/// The PARTITION BY clause of an existing table. Fails if one of its columns is dropped or renamed.
fn partitioning(table: &Table, columns: &DraftColumns<'_>) -> Result<Option<Partitioning>, SqlError> {
    let placing = || table.distribution_key.iter().map(|&at| (at, &table.columns[usize::from(at)]));
    let is_hash = placing().any(|(_, column)| column.is_spread);
    if !is_hash && table.distribution_key == table.primary_key {
        return Ok(None);
    }
    if let Some((_, column)) = placing().find(|(at, _)| !columns.keeps_name(*at)) {
        let text = format!(
            "Column '{}' has a partitioning function dependency and cannot be dropped or renamed.",
            column.name
        );
        return Err(SqlError::new(codes::PARTITION_COLUMN_NEEDED, text));
    }
    Ok(Some(Partitioning { columns: placing().map(|(_, column)| column.name.clone()).collect(), is_hash }))
}

impl Binder<'_> {
    pub(crate) fn alter(&self, statement: &Alter) -> Result<Define, SqlError> {
        // The result depends on the time, on the cluster version and on `foreign_key_checks`.
        self.volatile.set(true);
        match statement {
            Alter::Table(name, clauses) => self.alter_table(name, clauses, Privilege::Alter),
            Alter::Index(name, clauses) => self.alter_table(name, clauses, Privilege::Index),
            Alter::Rename(pairs) => self.rename_tables(pairs),
            Alter::Database(name, options) => {
                let name = name.clone().map_or_else(|| self.database(), Ok)?;
                self.check_changeable(&name)?;
                self.session.require_on_database(Privilege::Alter, &name)?;
                let is_about_text = |option: &&_| {
                    matches!(option, ast::TableOption::Charset(_) | ast::TableOption::Collation(_))
                };
                if let Some(other) = options.iter().find(|option| !is_about_text(option)) {
                    return Err(SqlError::not_supported(format_args!("ALTER DATABASE … {}", other.name())));
                }
                let collation = self.table_options(&name, options)?.charset.resolve()?;
                Ok(Define::AlterDatabase { collation, name })
            }
            Alter::Optimize(names) => {
                let table = |name| {
                    let name = self.changed_with(Privilege::Select | Privilege::Insert, name)?;
                    Ok((name.clone(), self.alteration(name, &[Clause::Force])))
                };
                names.iter().map(table).collect::<Result<_, _>>().map(Define::Optimize)
            }
        }
    }

    pub(super) fn alter_table(
        &self,
        name: &ast::Name,
        clauses: &[Clause],
        needed: Privilege,
    ) -> Result<Define, SqlError> {
        self.volatile.set(true);
        let alteration = self.alteration(self.changed_with(needed, name)?, clauses)?;
        super::storage::check_pages_follow(alteration.old.table(), clauses)?;
        if clauses.contains(&Clause::OrderBy) {
            refuse([(
                alteration.new.is_keyless(),
                "ALTER TABLE … ORDER BY for a table without a primary key",
            )])?;
            let table = &alteration.name.table;
            let text =
                format!("ORDER BY ignored as there is a user-defined clustered index in the table '{table}'");
            self.warnings.borrow_mut().push((Level::Warning, SqlError::new(codes::UNKNOWN_ERROR, text)));
        }
        Ok(Define::Alter(Box::new(alteration)))
    }

    pub(super) fn alteration(
        &self,
        name: TableName,
        clauses: &[Clause],
    ) -> Result<TableAlteration, SqlError> {
        let old = self.table_of(name.clone(), None)?;
        let options = self.options(&name, clauses)?;
        let new_name = self.new_name(&name, options.new_name)?;
        let (mut constraints, declarations) =
            (DraftConstraints::new(&old.schema, clauses)?, self.added_constraints(clauses)?);
        if !self.has_temporary(&name) {
            self.require_references(&name.database, &declarations)?;
            self.require_references(&new_name.database, &declarations)?;
        }
        let dropped: Vec<&str> = clauses
            .iter()
            .filter_map(|clause| if let Clause::DropIndex(name) = clause { Some(&**name) } else { None })
            .chain(constraints.dropped_indexes.clone())
            .collect();
        let drafts = DraftColumns::new(&old, clauses)?;
        let mut keys = DraftKeys::new(&old, &dropped, clauses)?;
        drafts.check_dependencies(self, &keys)?;
        constraints.check_columns(&drafts)?;
        let partitioning = match options.retention.partitions {
            Some(PartitionChange::Define(declared)) => declared.placement(),
            _ if options.retention.removes_partitioning => None,
            _ => partitioning(old.schema.table(), &drafts)?,
        };

        let collation = options.collation.or_else(|| default_collation(old.schema.table()));
        let is_binary =
            options.is_binary || options.collation.is_none() && is_binary_table(old.schema.table());
        let mut columns = Columns { collation, is_binary, ..self.columns_in(&name.database) };
        drafts.bind(self, options.converted, &mut columns)?;
        keys.bind(&drafts, &mut columns)?;
        change_visibility(&name, clauses, &mut columns)?;
        for clause in clauses {
            if let Clause::Add(constraint) = clause {
                columns.add_constraint(constraint)?;
            }
        }
        self.add_expression_columns(&new_name, &mut columns)?;
        let mut inherits = std::mem::take(&mut columns.inherits);
        let mut new = self.assemble(&new_name, columns, partitioning.as_ref())?;
        let origins = drafts.finish(&mut new, &mut inherits)?;
        let kept_indexes = keys.finish(&mut new);

        if self.has_temporary(&name) {
            new.name.clone_from(&old.schema.name);
            check_temporary(&declarations)?;
        }
        match options.comment {
            Some(comment) => set_comment(&mut new, comment)?,
            None => (new.comment, new.copies) = (old.schema.comment.clone(), old.schema.copies),
        }
        super::search_index::inherit_centroids(&mut new, old.schema.table());
        new.storage = options.storage.unwrap_or(old.schema.storage);
        let definitions = clauses.iter().filter_map(|clause| match clause {
            Clause::AddColumn(column, _) | Clause::ChangeColumn(_, column, _) => Some(&**column),
            _ => None,
        });
        self.check_storage(&new, definitions)?;
        new.durability = options.durability.unwrap_or(old.schema.durability);
        self.check_durability(&new)?;
        refuse([(new.is_cache() && self.has_temporary(&name), "eviction from a temporary table")])?;
        if is_binary {
            record_binary(&mut new);
        }
        collation.into_iter().for_each(|collation| settle_default(&mut new, collation));
        let partition_work =
            self.set_retention(&name, &mut new, Some(old.schema.table()), &options.retention)?;
        let changes_more = |clause: &Clause| {
            !matches!(
                clause,
                Clause::Add(_)
                    | Clause::Algorithm(_)
                    | Clause::Lock(_)
                    | Clause::OrderBy
                    | Clause::ColumnVisibility(..)
                    | Clause::Partitions(_)
                    | Clause::Option(ast::TableOption::Expiry(_))
            )
        };
        Ok(TableAlteration {
            next_id: options.next_id.map(|next| check_first_id(&new.columns, next)).transpose()?,
            unless_empty: self.set_initial_values(&mut new, &origins),
            redis_pages: self.alter_redis_pages(old.schema.table(), clauses)?,
            toggles_keys: clauses.contains(&Clause::Keys),
            only_adds_keys: !clauses.iter().any(changes_more),
            forces_rebuild: options.forces_rebuild,
            partition_work,
            algorithm: options.algorithm,
            lock: options.lock,
            old: old.schema.clone(),
            name,
            new_name,
            new,
            inherits,
            origins,
            kept_indexes,
            constraints: constraints.kept,
            declarations,
        })
    }

    fn options<'c>(&self, table: &TableName, clauses: &'c [Clause]) -> Result<Options<'c>, SqlError> {
        let (mut options, mut list, mut converted) = (Options::default(), Vec::new(), None);
        for clause in clauses {
            match clause {
                Clause::Option(option) => {
                    options.forces_rebuild |= *option == ast::TableOption::Engine;
                    list.push(option);
                }
                Clause::Convert { charset, collation } => {
                    refuse([(charset.is_none(), "CONVERT TO CHARACTER SET DEFAULT")])?;
                    let clauses = CharsetClauses { charset: charset.clone(), collation: collation.clone() };
                    converted = clauses.resolve()?;
                }
                Clause::RenameTable(name) => options.new_name = Some(name),
                Clause::Force => options.forces_rebuild = true,
                Clause::RemovePartitioning => options.retention.removes_partitioning = true,
                Clause::Partitions(change) => options.retention.partitions = Some(change),
                Clause::Algorithm(algorithm) => options.algorithm = *algorithm,
                Clause::Lock(lock) => options.lock = *lock,
                _ => {}
            }
        }
        let TableOptions { charset, counts_from: next_id, comment, storage, durability, expiry } =
            self.table_options(&table.table, list)?;
        options.retention.expiry = expiry;
        let default = charset.resolve_or_binary()?;
        options.is_binary = converted.is_none() && charset.is_binary();
        if let (Some(one), Some(other)) = (converted.map(collation::charset), default.map(collation::charset))
            && one != other
        {
            let text = format!(
                "Conflicting declarations: 'CHARACTER SET {}' and 'CHARACTER SET {}'",
                one.name, other.name
            );
            return Err(SqlError::new(codes::CONFLICTING_DECLARATIONS, text));
        }
        Ok(Options {
            collation: converted.or(default),
            converted,
            next_id,
            comment,
            storage,
            durability,
            ..options
        })
    }

    /// The name after RENAME TO, which must be free.
    fn new_name(&self, name: &TableName, target: Option<&ast::Name>) -> Result<TableName, SqlError> {
        let Some(target) = target else { return Ok(name.clone()) };
        let target = self.changed(target)?;
        if self.has_temporary(name) {
            self.session.require_on_database(Privilege::CreateTemporaryTables, &target.database)?;
        } else {
            self.session.require_on_table(Privilege::Drop, name)?;
            self.session.require_on_table(Privilege::Create | Privilege::Insert, &target)?;
        }
        target.check_new()?;
        let is_taken =
            if self.has_temporary(name) { self.has_temporary(&target) } else { self.is_taken(&target) };
        if is_taken && target != *name { Err(table_exists(&target)) } else { Ok(target) }
    }
}

/// Applies the clauses that make indexes and columns visible or invisible.
fn change_visibility(table: &TableName, clauses: &[Clause], columns: &mut Columns) -> Result<(), SqlError> {
    for clause in clauses {
        match clause {
            Clause::IndexVisibility(name, true) if name.eq_ignore_ascii_case(crate::PRIMARY) => {
                return Err(SqlError::new(
                    codes::INVISIBLE_PRIMARY_KEY,
                    "A primary key index cannot be invisible.",
                ));
            }
            Clause::IndexVisibility(name, is_invisible) => {
                let is_meant = |key: &&mut Key| {
                    key.name.as_ref().is_some_and(|own| crate::expressions::names::same_name(own, name))
                };
                columns.indexes.iter_mut().filter(is_meant).for_each(|key| key.is_invisible = *is_invisible);
            }
            Clause::ColumnVisibility(name, is_invisible) => {
                let at = super::define::find_column(&columns.list, name).ok_or_else(|| {
                    SqlError::new(
                        codes::UNKNOWN_COLUMN,
                        format!("Unknown column '{name}' in '{}'", table.table),
                    )
                })?;
                columns.list[at].is_invisible = *is_invisible;
            }
            _ => {}
        }
    }
    Ok(())
}
