//! The functions that take a table or a column in its stored form. Each decodes its arguments, and calls its successor.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{ColumnDef, IndexRole, TableDef},
    collation::Collation,
    constraint::Constraints,
    error::Error,
    ids::{NodeId, TableId},
    message::Report,
    schema::{Column, Index, Schema, Table},
};

use crate::{
    bind::{
        self, AlterMethod, Alteration, ConstraintPlan, TableName,
        constraint::{Declaration, Scope, replaceable_index},
        index::TableChange,
    },
    error::SqlError,
    information,
    value::Datum,
};

/// Applies a change of the typed definition to a stored one.
fn edited<T>(table: &mut Table, change: impl FnOnce(&mut TableDef) -> T) -> T {
    let mut def = TableDef::from_stored(table);
    let result = change(&mut def);
    *table = def.to_stored();
    result
}

/// How a table is altered.
#[derive(Clone, PartialEq, Debug)]
#[deprecated = "takes the stored form of a definition"]
pub enum Method {
    /// The catalog gets this definition, as a [`Redefinition`](twofold_proto::redefine::Redefinition).
    InPlace(Box<Table>),
    /// The rows are copied to a new table.
    Rebuild {
        /// Columns of the new table, each with the old column that has its values.
        copied: Vec<(u16, u16)>,
        /// Whether writers must wait throughout.
        blocks_writes: bool,
    },
}

impl Alteration {
    /// Decides how the table is altered.
    ///
    /// # Errors
    /// 1221, 1845 or 1846 if ALGORITHM and LOCK forbid that.
    #[deprecated = "takes the stored form of a definition"]
    pub fn method(&self) -> Result<Method, SqlError> {
        Ok(match self.decoded().choose_method()? {
            AlterMethod::InPlace(table) => Method::InPlace(Box::new(table.to_stored())),
            AlterMethod::Rebuild { copied, blocks_writes } => Method::Rebuild { copied, blocks_writes },
        })
    }

    /// The statement as a series of the changes that cluster version 7 has; `None` if it needs others.
    ///
    /// # Errors
    /// If ALGORITHM and LOCK forbid the changes, or if the table would have to be empty.
    #[deprecated = "takes the stored form of a definition"]
    pub fn steps(&self) -> Result<Option<Vec<TableChange>>, SqlError> {
        self.decoded().steps()
    }

    /// Completes the constraints once the columns have their final collations, and adds the indexes that they need to the new table.
    ///
    /// # Errors
    /// If a new constraint is invalid, or the new table does not fit one that stays.
    #[deprecated = "takes the stored form of a definition"]
    pub fn plan_constraints(&mut self, scope: Scope<'_>) -> Result<ConstraintPlan, SqlError> {
        let mut decoded = self.decoded();
        let plan = decoded.plan_constraints(scope);
        *self = decoded.into();
        plan
    }
}

impl Scope<'_> {
    /// The constraints of a new table, which also gets the indexes that they need.
    ///
    /// # Errors
    /// MySQL's error for an invalid constraint, or for one that conflicts with another.
    #[deprecated = "takes the stored form of a definition"]
    pub fn declare(&self, table: &mut Table, declarations: &[Declaration]) -> Result<Constraints, SqlError> {
        edited(table, |table| self.declare_for(table, declarations))
    }
}

/// The name of an implicit index that another index can replace.
#[deprecated = "takes the stored form of a definition"]
pub fn redundant_index<'t>(table: &'t Table, constraints: &Constraints) -> Option<&'t str> {
    let at = table.index_named(replaceable_index(&TableDef::from_stored(table), constraints)?)?;
    Some(&table.indexes[at].name)
}

/// The indexes of a redefined table that have to be built.
#[deprecated = "takes the stored form of a definition"]
pub fn added_indexes(table: &Table) -> impl Iterator<Item = &Index> {
    stored_indexes(table, TableDef::from_stored(table).added_indexes().map(|index| &index.index)).into_iter()
}

/// The indexes that people are told of beside the primary key: unique ones first, as MySQL has them.
#[deprecated = "takes the stored form of a definition"]
pub fn shown_indexes(table: &Table) -> impl Iterator<Item = &Index> {
    stored_indexes(table, TableDef::from_stored(table).shown_indexes().map(|index| &index.index)).into_iter()
}

fn stored_indexes<'t, 'd>(table: &'t Table, decoded: impl Iterator<Item = &'d Index>) -> Vec<&'t Index> {
    decoded.filter_map(|index| table.indexes.iter().find(|own| *own == index)).collect()
}

/// The order in which MySQL lists indexes and looks for duplicates: unique and NOT NULL, then unique, then the rest.
#[deprecated = "takes the stored form of a definition"]
pub fn index_rank(table: &Table, index: &Index) -> u8 {
    TableDef::from_stored(table).index_rank(index)
}

/// Whether an index exists only to keep the prefixes of the primary key unique. Rows are stored by the whole columns, or by
/// [`ROW_ID`](bind::ROW_ID) if those are too long.
#[deprecated = "takes the stored form of a definition"]
pub fn enforces_key_prefixes(table: &Table, index: &Index) -> bool {
    let table = TableDef::from_stored(table);
    table.indexes.iter().any(|own| own.name == index.name && own.role == IndexRole::KeyPrefixes)
}

/// The columns of the primary key as SQL has declared it; none if it has not.
#[deprecated = "takes the stored form of a definition"]
pub fn declared_key(table: &Table) -> &[u16] {
    let def = TableDef::from_stored(table);
    let mut keys = table.indexes.iter().map(|index| &index.columns).chain([&table.primary_key]);
    keys.find(|key| *key == def.declared_key()).map_or(&[], |key| key)
}

/// Whether a table's rows are stored by [`ROW_ID`](bind::ROW_ID).
#[deprecated = "takes the stored form of a definition"]
pub fn is_keyless(table: &Table) -> bool {
    TableDef::from_stored(table).is_keyless()
}

/// The position of a table's AUTO_INCREMENT column.
#[deprecated = "takes the stored form of a definition"]
pub fn auto_increment_column(table: &Table) -> Option<u16> {
    TableDef::from_stored(table).auto_increment_column()
}

/// The columns that users see, with their positions.
#[deprecated = "takes the stored form of a definition"]
pub fn shown_columns(table: &Table) -> impl Iterator<Item = (usize, &Column)> {
    table.columns.iter().enumerate().filter(|(_, column)| !ColumnDef::from_stored(column).is_hidden)
}

/// The text of the expression whose values a hidden column holds; `None` for other columns.
#[deprecated = "takes the stored form of a definition"]
pub fn key_expression(column: &Column) -> Option<String> {
    ColumnDef::from_stored(column).key_expression().map(str::to_owned)
}

/// The expression of a generated column or of a default, as DESCRIBE and `information_schema` print it; empty if there is none.
#[deprecated = "takes the stored form of a definition"]
pub fn listed_expression(column: &Column) -> String {
    bind::escaped_expression(&ColumnDef::from_stored(column))
}

/// Checks ENUM and SET values and defaults against the final collations of their columns.
///
/// # Errors
/// 1291 for two equal ENUM values; 1366 for an ENUM value and 1067 for a default outside the character set.
#[deprecated = "takes the stored form of a definition"]
pub fn check_members(columns: &[Column]) -> Result<(), SqlError> {
    bind::check_values(&columns.iter().map(ColumnDef::from_stored).collect::<Vec<_>>())
}

/// Gives the columns at the positions `inherits` the collation of their database. One that has the attribute BINARY, and therefore a
/// `_bin` collation so far, gets that of the database's character set.
#[deprecated = "lacks the accent-sensitive collations"]
pub fn inherit_collation(columns: &mut [Column], inherits: &[u16], of_database: Collation) {
    let mut defs: Vec<ColumnDef> = columns.iter().map(ColumnDef::from_stored).collect();
    bind::inherit_collator(&mut defs, inherits, of_database.into());
    columns.iter_mut().zip(defs).for_each(|(column, def)| *column = def.to_stored());
}

/// Settles the default collation of a new table whose columns are final: the declared one, else that of its database.
#[deprecated = "lacks the accent-sensitive collations"]
pub fn settle_default_collation(table: &mut Table, of_database: Collation) {
    edited(table, |table| bind::settle_default(table, of_database.into()));
}

/// A table's default collation.
#[deprecated = "takes the stored form of a definition"]
pub fn table_collation(table: &Table) -> Collation {
    bind::table_collator(&TableDef::from_stored(table)).base()
}

/// The name of that collation, or `binary`.
#[deprecated = "takes the stored form of a definition"]
pub fn table_collation_name(table: &Table) -> &'static str {
    bind::default_collation_name(&TableDef::from_stored(table))
}

/// A table's comment; empty if it has none.
#[deprecated = "takes the stored form of a definition"]
pub fn table_comment(table: &Table) -> &str {
    let length = TableDef::from_stored(table).comment.text().len();
    if table.copies.is_some() { bind::FULLY_REPLICATED } else { &table.comment_without_storage()[..length] }
}

/// As SHOW CREATE TABLE has it, without the AUTO_INCREMENT counter.
#[deprecated = "takes the stored form of a definition"]
pub fn show_create(name: &str, table: &Table) -> String {
    show_create_with_counter(name, table, None)
}

/// As SHOW CREATE TABLE has it, for a table whose next AUTO_INCREMENT value is `counter`.
#[deprecated = "takes the stored form of a definition"]
pub fn show_create_with_counter(name: &str, table: &Table, counter: Option<u64>) -> String {
    show_create_with_constraints(name, table, counter, &Constraints::default())
}

/// Like [`show_create_with_counter`], for a table with these constraints.
#[deprecated = "takes the stored form of a definition"]
pub fn show_create_with_constraints(
    name: &str,
    table: &Table,
    counter: Option<u64>,
    constraints: &Constraints,
) -> String {
    bind::create_statement(name, &TableDef::from_stored(table), counter, constraints)
}

/// What DESCRIBE tells of each column: name, type, NULL, key, default, extra.
#[deprecated = "takes the stored form of a definition"]
pub fn describe(table: &Table) -> Vec<Vec<Datum>> {
    bind::described_columns(&TableDef::from_stored(table))
}

/// Like [`information::column_rows`], for a definition that need not be that of a valid table.
#[deprecated = "takes the stored form of a definition"]
pub fn table_column_rows(name: &TableName, schema: &Table) -> Vec<Vec<Datum>> {
    information::defined_column_rows(name, &TableDef::from_stored(schema))
}

/// A function's result type as SHOW CREATE writes it.
#[deprecated = "takes the stored form of a definition"]
pub fn result_type(column: &Column) -> String {
    information::programs::returned_type(&ColumnDef::from_stored(column))
}

/// The error for a row without a value for a column that has no default.
#[deprecated = "takes the stored form of a definition"]
pub fn no_default(column: &Column) -> SqlError {
    bind::table::rows::missing_default(&ColumnDef::from_stored(column))
}

/// Checks that a worker of `node` has room for the rows of `old` in the memory table `new`. Its `report` combines the subjects
/// `Worker`, `Fragments` and `DiskTables`. The memory of `evictable` tables counts as free. Without an estimate, the check passes.
///
/// # Errors
/// [`ErrorCode::TableFull`](twofold_proto::error::ErrorCode::TableFull), with the memory that is needed and the memory that is available.
#[deprecated = "takes the stored form of a definition"]
pub fn check_fit(
    old: &Schema,
    new: &Table,
    evictable: &BTreeSet<TableId>,
    node: NodeId,
    report: &Report,
) -> Result<(), Error> {
    crate::system::check_room(old, &TableDef::from_stored(new), evictable, node, report)
}
