//! The form in which a bound statement carries an ALTER TABLE.

use std::sync::Arc;

use twofold_expr::error::SqlError;
use twofold_proto::catalog::{
    TableDef,
    schema::{Schema, Table},
};
use twofold_sql_accounts::name::TableName;

use super::alter::TableAlteration;

/// A bound ALTER TABLE, with the new definition in its stored form.
#[derive(Clone, PartialEq, Debug)]
pub struct Alteration {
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
    pub redis_pages: Option<Box<Alteration>>,
    /// The rest. A program can change the fields above, so those count rather than their copies here.
    bound: Box<TableAlteration>,
}

impl From<TableAlteration> for Alteration {
    fn from(bound: TableAlteration) -> Alteration {
        Alteration {
            name: bound.name.clone(),
            new_name: bound.new_name.clone(),
            old: bound.old.clone(),
            new: bound.new.to_stored(),
            inherits: bound.inherits.clone(),
            next_id: bound.next_id,
            toggles_keys: bound.toggles_keys,
            unless_empty: bound.unless_empty.clone(),
            redis_pages: bound.redis_pages.clone().map(|pages| Box::new((*pages).into())),
            bound: Box::new(bound),
        }
    }
}

impl Alteration {
    /// The same with a typed definition.
    pub fn decoded(&self) -> TableAlteration {
        TableAlteration {
            name: self.name.clone(),
            new_name: self.new_name.clone(),
            old: self.old.clone(),
            new: TableDef::from_stored(&self.new),
            inherits: self.inherits.clone(),
            next_id: self.next_id,
            toggles_keys: self.toggles_keys,
            unless_empty: self.unless_empty.clone(),
            redis_pages: self.redis_pages.as_ref().map(|pages| Box::new(pages.decoded())),
            ..(*self.bound).clone()
        }
    }
}
