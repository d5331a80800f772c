//! Foreign keys and CHECK constraints: their declarations, names and indexes, and the schema changes that they forbid.
//!
//! Binding takes two steps, because a column's collation may depend on its database, which is read when the statement runs. The
//! [`Binder`] collects [`Declaration`]s, and [`Scope::declare_for`] applies them to the final table.

use std::sync::Arc;

use twofold_expr::{
    declared::Declared,
    error::{SqlError, codes},
    expression::Context,
    program::RowCheck,
    types::SqlType,
};
use twofold_proto::catalog::{
    Column, Index, Table,
    constraint::{Check, CheckState, Constraints, ForeignKey, ReferentialAction, Relation, rename_columns},
    schema::Schema,
};
use twofold_sql_accounts::name::{TableName, check_name, quoted};
use twofold_sql_syntax::{ast, parse_expression};

use super::{
    check_text,
    key::{checked_prefix, index_name, positions as key_positions},
};
use crate::{
    Binder,
    expressions::names::{Names, same_name},
    queries::from::From,
    refuse,
    rewrite::conditions::fold,
    session::Session,
    table::published,
    tree::BoundTable,
};

/// A constraint as a statement declares it.
#[derive(Clone, PartialEq, Debug)]
pub enum Declaration {
    /// A CHECK constraint.
    Check {
        /// Its name; `None` for a generated one.
        name: Option<String>,
        /// The condition.
        condition: Box<ast::Expr>,
        /// The column in whose definition it stands.
        column: Option<String>,
        /// False if it is NOT ENFORCED.
        is_enforced: bool,
    },
    /// A foreign key.
    ForeignKey {
        /// The key, with an empty name if that is to be generated.
        key: ForeignKey,
        /// The name of its index, if one has to be created.
        index_name: Option<String>,
    },
}

fn check_declaration(check: &ast::Check, column: Option<&String>) -> Declaration {
    let ast::Check { name, condition, is_enforced } = check.clone();
    Declaration::Check { name, condition, column: column.cloned(), is_enforced }
}

/// The CHECK constraints in a column's definition. As in MySQL 8.4, a REFERENCES clause there declares nothing.
pub(super) fn column_declarations(column: &ast::ColumnDef) -> impl Iterator<Item = Declaration> {
    column.attributes.iter().filter_map(|attribute| match attribute {
        ast::Attribute::Check(check) => Some(check_declaration(check, Some(&column.name))),
        _ => None,
    })
}

impl Binder<'_> {
    /// The foreign keys and CHECK constraints of a new table.
    pub(super) fn declarations(&self, create: &ast::CreateTable) -> Result<Vec<Declaration>, SqlError> {
        let of_table =
            create.constraints.iter().filter_map(|constraint| self.declaration(constraint).transpose());
        create.columns.iter().flat_map(column_declarations).map(Ok).chain(of_table).collect()
    }

    /// The declaration of a foreign key or CHECK constraint; `None` for any other table constraint.
    pub(crate) fn declaration(&self, constraint: &ast::Constraint) -> Result<Option<Declaration>, SqlError> {
        let key = match constraint {
            ast::Constraint::Check(check) => return Ok(Some(check_declaration(check, None))),
            ast::Constraint::ForeignKey(key) => key,
            _ => return Ok(None),
        };
        refuse([(key.has_characteristics, "deferrable or unenforced foreign keys")])?;
        let name = key.name.clone();
        if key.columns.len() != key.parent_columns.len() {
            let name = name.as_deref().unwrap_or("foreign key without name");
            let text = format!(
                "Incorrect foreign key definition for '{name}': Key reference and table reference don't match"
            );
            return Err(SqlError::new(codes::WRONG_FOREIGN_KEY, text));
        }

        // An unqualified parent is in the child's database, which `Scope::declare_for` puts before the dot.
        let parent = match key.parent.single() {
            Some(table) => format!(".{table}"),
            None => self.changed(&key.parent)?.catalog(),
        };
        Ok(Some(Declaration::ForeignKey {
            index_name: name.clone().or(key.index_name.clone()),
            key: ForeignKey {
                name: name.unwrap_or_default(),
                columns: key.columns.clone(),
                parent,
                parent_columns: key.parent_columns.clone(),
                on_delete: key.on_delete,
                on_update: key.on_update,
                is_pending: false,
            },
        }))
    }
}

/// What constraints are checked against.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The session that declares them.
    pub session: &'a Session,
    /// All tables of the catalog. One that has the name of the table being defined is ignored.
    pub tables: &'a [Arc<Schema>],
}

impl Scope<'_> {
    /// The constraints of a new table, which also gets the indexes that they need.
    ///
    /// # Errors
    /// MySQL's error for an invalid constraint, or for one that conflicts with another.
    pub fn declare_for(
        &self,
        table: &mut Table,
        declarations: &[Declaration],
    ) -> Result<Constraints, SqlError> {
        let mut constraints = Constraints::default();
        self.add(table, &mut constraints, declarations)?;
        while let Some(name) = replaceable_index(table, &constraints).map(str::to_owned) {
            table.indexes.retain(|index| index.name != name);
            constraints.implicit_indexes.retain(|implicit| *implicit != name);
        }
        self.verify(table, &constraints, &[]).map(|()| constraints)
    }

    /// Adds constraints and their indexes, without [verifying](Scope::verify) them.
    pub(super) fn add(
        &self,
        table: &mut Table,
        constraints: &mut Constraints,
        declarations: &[Declaration],
    ) -> Result<(), SqlError> {
        let created = table.indexes.len();
        let own = TableName::from_catalog(&table.name);
        let mut key_names =
            generated_names(&own.table, "ibfk", constraints.foreign_keys.iter().map(|key| &key.name));
        let mut check_names =
            generated_names(&own.table, "chk", constraints.checks.iter().map(|check| &check.name));
        for declaration in declarations {
            match declaration {
                Declaration::Check { name, condition, column, is_enforced } => {
                    let name = name.clone().unwrap_or_else(&mut check_names);
                    let mut check = self.check(table, name, condition, column.as_deref())?;
                    check.state = if *is_enforced { CheckState::Enforced } else { CheckState::NotEnforced };
                    constraints.checks.push(check);
                }
                Declaration::ForeignKey { key, index_name } => {
                    let mut key = key.clone();
                    if key.name.is_empty() {
                        key.name = key_names();
                    }
                    check_name(&key.name)?;
                    if let Some(parent) = key.parent.strip_prefix('.') {
                        key.parent =
                            TableName { database: own.database.clone(), table: parent.into() }.catalog();
                    }
                    let columns = key_positions(&table.columns, &key.columns)?;
                    key.columns = names_at(table, &columns);
                    add_index(table, created, constraints, columns, index_name.as_ref())?;
                    if self.parent_of(&key, table).is_none() && self.session.checks_foreign_keys() {
                        let parent = TableName::from_catalog(&key.parent).table;
                        let text = format!("Failed to open the referenced table '{parent}'");
                        return Err(SqlError::new(codes::NO_PARENT_TABLE, text));
                    }
                    if let Some(parent) = self.parent_of(&key, table)
                        && let Some(columns) = parent.positions(&key.parent_columns)
                    {
                        key.parent_columns = names_at(parent, &columns);
                    }
                    constraints.foreign_keys.push(key);
                }
            }
        }
        Ok(())
    }

    /// Compiles the CHECK constraints again, after the table's columns have changed.
    pub(super) fn rebind(&self, table: &Table, constraints: &mut Constraints) -> Result<(), SqlError> {
        for check in &mut constraints.checks {
            check.program = self.compile(table, &check.name, &check.text)?;
        }
        Ok(())
    }

    /// Checks a table's constraints against each other and against other tables, and the foreign keys of those against it.
    /// `renamed` has the old and new names of its renamed columns.
    pub(super) fn verify(
        &self,
        table: &Table,
        constraints: &Constraints,
        renamed: &[(String, String)],
    ) -> Result<(), SqlError> {
        self.verify_names(table, constraints)?;
        // An old server could not rebuild such a table, or add its foreign keys again.
        let has_way_back = self.tables.iter().any(|old| old.has_way_back() && old.name == table.name);
        let is_strict = self.session.checks_foreign_keys() || has_way_back;
        for key in &constraints.foreign_keys {
            verify_actions(key, table, constraints)?;
            self.verify_generated(key, table)?;
            self.parent_of(key, table)
                .map_or(Ok(()), |parent| verify_parent(key, table, parent, is_strict))?;
        }
        for child in self.others(table) {
            for key in child.constraints().declared.foreign_keys.iter().filter(|key| key.parent == table.name)
            {
                let mut key = key.clone();
                rename_columns(&mut key.parent_columns, renamed);
                verify_parent(&key, child.table(), table, is_strict)?;
            }
        }
        Ok(())
    }

    /// Data nodes do not compute generated columns, so an action must change neither them nor their inputs.
    fn verify_generated(&self, key: &ForeignKey, table: &Table) -> Result<(), SqlError> {
        let updates = key.on_update.writes() || key.on_delete == ReferentialAction::SetNull;
        if !updates || !table.columns.iter().any(|column| Declared::of(column).is_generated()) {
            return Ok(());
        }
        let (bound, (parsed, _)) = (bound_table(table)?, parse_expression("0")?);
        let mut affected = Vec::new();
        for (column, expr) in
            Binder::new(&|_| None, self.session, 0, &parsed).computed_columns(&bound, |_| true)?
        {
            if bound.columns[column].is_generated() {
                affected.push(column);
                expr.each_column(&mut |input| affected.push(input));
            }
        }
        match key_positions(&table.columns, &key.columns)?.iter().any(|&own| affected.contains(&own.into())) {
            true => Err(cannot_add_foreign_key()),
            false => Ok(()),
        }
    }

    fn others(&self, table: &Table) -> impl Iterator<Item = &Arc<Schema>> {
        self.tables.iter().filter(|other| other.name != table.name)
    }

    fn parent_of<'t>(&'t self, key: &ForeignKey, child: &'t Table) -> Option<&'t Table> {
        let other = || self.tables.iter().find(|table| table.name == key.parent).map(|schema| schema.table());
        if key.parent == child.name { Some(child) } else { other() }
    }

    /// Names are unique per kind of constraint within a database.
    fn verify_names(&self, table: &Table, constraints: &Constraints) -> Result<(), SqlError> {
        if constraints.is_empty() {
            return Ok(());
        }
        let database = TableName::from_catalog(&table.name).database;
        let neighbors = self.others(table).filter(|_| !table.purpose().is_hidden()).filter(|other| {
            !other.constraints().declared.is_empty()
                && TableName::from_catalog(&other.name).database == database
        });
        let all: Vec<&Constraints> =
            neighbors.map(|other| &other.constraints().declared).chain([constraints]).collect();
        let keys = all.iter().flat_map(|constraints| &constraints.foreign_keys).map(|key| &key.name);
        if let Some(name) = first_duplicate(keys, constraints.foreign_keys.len()) {
            return Err(name_taken(false, name));
        }
        let checks = all.iter().flat_map(|constraints| &constraints.checks).map(|check| &check.name);
        first_duplicate(checks, constraints.checks.len()).map_or(Ok(()), |name| Err(name_taken(true, name)))
    }

    fn check(
        &self,
        table: &Table,
        name: String,
        condition: &ast::Expr,
        of_column: Option<&str>,
    ) -> Result<Check, SqlError> {
        check_name(&name)?;
        let (text, columns) = check_text::print(&name, condition)?;
        for column in &columns {
            if of_column.is_some_and(|own| !same_name(own, column)) {
                let text = format!("Column check constraint '{name}' references other column.");
                return Err(SqlError::new(codes::CHECK_OF_OTHER_COLUMN, text));
            }
            if table.column_index(column).is_none() {
                let text = format!("Check constraint '{name}' refers to non-existing column '{column}'.");
                return Err(SqlError::new(codes::CHECK_UNKNOWN_COLUMN, text));
            }
        }
        let program = self.compile(table, &name, &text)?;
        Ok(Check { name, text, program, state: CheckState::Enforced })
    }

    /// Binds a condition with the default session settings, so that it does not depend on who declared it.
    fn compile(&self, table: &Table, name: &str, text: &str) -> Result<Vec<u8>, SqlError> {
        let unsupported = || SqlError::not_supported(format_args!("CHECK ({text})"));
        let (parsed, condition) = parse_expression(text)?;
        let from = From::of_table(bound_table(table)?);
        let session = self.session.with_defaults();
        let binder = Binder::new(&|_| None, &session, 0, &parsed);
        let condition = binder.condition(&condition, &Names::of(&from, "check constraint"))?;
        if binder.volatile.get() || condition.is_volatile() {
            let text = format!("An expression of a check constraint '{name}' contains disallowed function.");
            return Err(SqlError::new(codes::CHECK_SUBQUERY, text));
        }
        let mut counts = false;
        condition.each_column(&mut |column| counts |= Declared::of(&table.columns[column]).auto_increment);
        if counts {
            let text = format!("Check constraint '{name}' cannot refer to an auto-increment column.");
            return Err(SqlError::new(codes::CHECK_AUTO_INCREMENT, text));
        }
        // Data nodes need some operands as constants, such as the pattern of `LIKE BINARY 'a%'`.
        let version = session.cluster_version;
        let folded = || RowCheck::encode_at(&fold(condition.clone(), &Context::default()), version);
        RowCheck::encode_at(&condition, version).or_else(folded).ok_or_else(unsupported)
    }
}

fn bound_table(table: &Table) -> Result<BoundTable, SqlError> {
    let schema =
        Schema::new(table.clone()).map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
    Ok(BoundTable::new(TableName::from_catalog(&table.name), None, Arc::new(schema)))
}

fn cannot_add_foreign_key() -> SqlError {
    SqlError::new(codes::CANNOT_ADD_FOREIGN_KEY, "Cannot add foreign key constraint")
}

/// Refuses the foreign keys among the constraints of a temporary table.
pub(super) fn check_temporary(declarations: &[Declaration]) -> Result<(), SqlError> {
    match declarations.iter().any(|declaration| matches!(declaration, Declaration::ForeignKey { .. })) {
        true => Err(cannot_add_foreign_key()),
        false => Ok(()),
    }
}

/// The constraints that CREATE TABLE … LIKE copies: the CHECK constraints, under generated names.
pub(super) fn copied_declarations(source: &Schema) -> Result<Vec<Declaration>, SqlError> {
    let copy = |check: Check| {
        let (condition, is_enforced) =
            (Box::new(parse_expression(&check.text)?.1), check.state == CheckState::Enforced);
        Ok(Declaration::Check { name: None, condition, column: None, is_enforced })
    };
    published(&source.constraints().declared).checks.into_iter().map(copy).collect()
}

/// Yields `table_kind_N`, counting on from the highest such name that is in use.
fn generated_names<'n>(
    table: &str,
    kind: &str,
    used: impl Iterator<Item = &'n String>,
) -> impl FnMut() -> String + 'static {
    let prefix = format!("{table}_{kind}_");
    let mut last =
        used.filter_map(|name| name.strip_prefix(&prefix)?.parse::<u32>().ok()).max().map_or(0, u64::from);
    move || {
        last += 1;
        format!("{prefix}{last}")
    }
}

/// The first of the last `own` names that equals an earlier name.
fn first_duplicate<'n>(names: impl Iterator<Item = &'n String> + Clone, own: usize) -> Option<&'n String> {
    let (mut seen, others) = (std::collections::BTreeSet::new(), names.clone().count() - own);
    names
        .enumerate()
        .find(|(at, name)| !seen.insert(name.to_lowercase()) && *at >= others)
        .map(|(_, name)| name)
}

/// The error for a second CHECK constraint or foreign key of this name in a database.
pub fn name_taken(is_check: bool, name: &str) -> SqlError {
    match is_check {
        true => SqlError::new(codes::DUPLICATE_CHECK, format!("Duplicate check constraint name '{name}'.")),
        false => SqlError::new(
            codes::DUPLICATE_FOREIGN_KEY,
            format!("Duplicate foreign key constraint name '{name}'"),
        ),
    }
}

fn names_at(table: &Table, columns: &[u16]) -> Vec<String> {
    columns.iter().map(|column| table.columns[usize::from(*column)].name.clone()).collect()
}

/// Gives the table an index on a foreign key's columns, unless it has one. It replaces the shorter ones that the same statement has
/// added, from position `created` on.
fn add_index(
    table: &mut Table,
    created: usize,
    constraints: &mut Constraints,
    columns: Vec<u16>,
    name: Option<&String>,
) -> Result<(), SqlError> {
    columns
        .iter()
        .try_for_each(|&column| checked_prefix(&table.columns[usize::from(column)], None).map(drop))?;
    let (implicit, first) = (&mut constraints.implicit_indexes, &table.columns[usize::from(columns[0])].name);
    // As in MySQL, an implicit index on the same columns gives way to one with the new key's name.
    let gives_way = |index: &Index| {
        index.columns == columns
            && implicit.contains(&index.name)
            && !same_name(&index.name, name.unwrap_or(first))
    };
    if table.indexes.iter().any(|index| replaces_implicit(table, index, &columns) && !gives_way(index)) {
        return Ok(());
    }
    for replaced in table.indexes.extract_if(created.., |index| columns.starts_with(&index.columns)) {
        implicit.retain(|name| *name != replaced.name);
    }
    let name = index_name(name, first, &table.indexes)?;
    implicit.push(name.clone());
    table.indexes.push(Index::new(name, columns));
    table.check().map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))
}

/// Whether an index makes an implicit one on these columns unnecessary. As in MySQL, a descending one does not, and migration tools
/// rely on being able to drop it.
fn replaces_implicit(table: &Table, index: &Index, columns: &[u16]) -> bool {
    index.is_public()
        && table.supports(index, columns)
        && index.parts.iter().take(columns.len()).all(|part| !part.descending)
}

/// The name of an implicit index that another index can replace.
pub fn replaceable_index<'t>(table: &'t Table, constraints: &Constraints) -> Option<&'t str> {
    let is_redundant = |index: &&Index| {
        let replaces =
            |other: &Index| other.name != index.name && replaces_implicit(table, other, &index.columns);
        constraints.implicit_indexes.contains(&index.name) && table.indexes.iter().any(replaces)
    };
    table.indexes.iter().find(is_redundant).map(|index| &*index.name)
}

/// Checks that the columns of a foreign key can take the values that its actions give them.
fn verify_actions(key: &ForeignKey, table: &Table, constraints: &Constraints) -> Result<(), SqlError> {
    let sets_null = [key.on_delete, key.on_update].contains(&ReferentialAction::SetNull);
    for position in key_positions(&table.columns, &key.columns)? {
        let column @ Column { name, nullable, .. } = &table.columns[usize::from(position)];
        if (sets_null || key.on_update.writes()) && Declared::of(column).is_generated() {
            let clause = match key.on_update.writes() {
                true => format!("ON UPDATE {}", key.on_update.name()),
                false => "ON DELETE SET NULL".to_owned(),
            };
            let text = format!("Cannot define foreign key with {clause} clause on a generated column.");
            return Err(SqlError::new(codes::ACTION_ON_GENERATED, text));
        }
        if sets_null && !nullable {
            let text = format!(
                "Column '{name}' cannot be NOT NULL: needed in a foreign key constraint '{}' SET NULL",
                key.name
            );
            return Err(SqlError::new(codes::SET_NULL_ON_NOT_NULL, text));
        }
        if (sets_null || key.on_update.writes())
            && let Some(check) = check_of_column(constraints, position)
        {
            let text = format!(
                "Column '{name}' cannot be used in a check constraint '{}': needed in a foreign key constraint '{}' \
                 referential action.",
                check.name, key.name
            );
            return Err(SqlError::new(codes::CHECK_OF_CASCADED_COLUMN, text));
        }
    }
    Ok(())
}

pub(super) fn read_columns(check: &Check) -> Vec<u16> {
    RowCheck::columns(&check.program)
}

pub(super) fn check_of_column(constraints: &Constraints, column: u16) -> Option<&Check> {
    constraints.checks.iter().find(|check| read_columns(check).contains(&column))
}

/// Unless `is_strict`, collations may differ, so that two tables can be converted one after the other.
fn verify_parent(key: &ForeignKey, child: &Table, parent: &Table, is_strict: bool) -> Result<(), SqlError> {
    let missing = |code, what: &str| {
        let text = format!(
            "Failed to add the foreign key constraint. Missing {what} for constraint '{}' in the referenced table '{}'",
            key.name,
            TableName::from_catalog(&parent.name).table
        );
        SqlError::new(code, text)
    };
    let mut columns = Vec::new();
    for (own, name) in key_positions(&child.columns, &key.columns)?.into_iter().zip(&key.parent_columns) {
        let position = parent
            .column_index(name)
            .ok_or_else(|| missing(codes::NO_PARENT_COLUMN, &format!("column '{name}'")))?;
        let (own, referenced) = (&child.columns[usize::from(own)], &parent.columns[usize::from(position)]);
        let collation = if is_strict { own.collation } else { referenced.collation };
        if !are_compatible(&Column { collation, ..own.clone() }, referenced) {
            let text = format!(
                "Referencing column '{}' and referenced column '{name}' in foreign key constraint '{}' are incompatible.",
                own.name, key.name
            );
            return Err(SqlError::new(codes::INCOMPATIBLE_FOREIGN_KEY, text));
        }
        columns.push(position);
    }
    parent.parent_key(columns).map(drop).ok_or_else(|| missing(codes::NO_PARENT_KEY, "unique key"))
}

/// Strings may differ in length, and times in precision. Other types must be the same.
fn are_compatible(child: &Column, parent: &Column) -> bool {
    let class = |column: &Column| match SqlType::of(column) {
        SqlType::Bool => SqlType::Integer { bytes: 1, unsigned: false },
        SqlType::Decimal { scale, .. } => SqlType::Decimal { precision: 0, scale },
        SqlType::Time(_) => SqlType::Time(0),
        SqlType::DateTime(_) => SqlType::DateTime(0),
        SqlType::Timestamp(_) => SqlType::Timestamp(0),
        SqlType::Enum(_) => SqlType::Enum(0),
        string if string.is_string() => SqlType::Varchar(0),
        other => other,
    };
    child.is_comparable_to(parent) && class(child) == class(parent)
}

/// The error for dropping an index that a foreign key needs.
pub(super) fn index_needed(name: &str) -> SqlError {
    let text = format!("Cannot drop index '{name}': needed in a foreign key constraint");
    SqlError::new(codes::INDEX_NEEDED_BY_FOREIGN_KEY, text)
}

/// Checks that these tables can be dropped together.
///
/// # Errors
/// 3730 if a foreign key of any other table references one.
pub fn check_drop(tables: &[&Arc<Schema>]) -> Result<(), SqlError> {
    let mut relations = tables.iter().flat_map(|table| &table.constraints().from_children);
    let stays = |relation: &&Arc<Relation>| tables.iter().all(|table| table.id != relation.child);
    let Some(relation) = relations.find(stays) else { return Ok(()) };
    let [parent, child] =
        [&relation.key.parent, &relation.child_name].map(|name| TableName::from_catalog(name).table);
    let text = format!(
        "Cannot drop table '{parent}' referenced by a foreign key constraint '{}' on table '{child}'.",
        relation.key.name
    );
    Err(SqlError::new(codes::DROP_REFERENCED, text))
}

/// Checks that a table can be truncated.
///
/// # Errors
/// 1701 if a foreign key of another table references it.
pub fn check_truncate(table: &Schema) -> Result<(), SqlError> {
    let mut relations = table.constraints().from_children.iter();
    let Some(relation) = relations.find(|relation| relation.child != table.id) else { return Ok(()) };
    let child = TableName::from_catalog(&relation.child_name);
    let [database, table, name] =
        [&child.database, &child.table, &relation.key.name].map(|name| quoted(name));
    let text = format!(
        "Cannot truncate a table referenced in a foreign key constraint ({database}.{table}, CONSTRAINT {name})"
    );
    Err(SqlError::new(codes::TRUNCATE_REFERENCED, text))
}

/// Whether [`published`] hides or changes any of these constraints.
pub fn has_unpublished(constraints: &Constraints) -> bool {
    let is_changing = |state| matches!(state, CheckState::Adding | CheckState::Enabling);
    constraints.foreign_keys.iter().any(|key| key.is_pending)
        || constraints.checks.iter().any(|check| is_changing(check.state))
}
