//! The definitions of tables.

use twofold_proto::{
    Durability,
    catalog::{constraint::ReferentialAction, disk_table::Storage},
    search::Method,
};

use super::{Expr, Name};
use crate::{expiry::Expiry, logical_partitions::LogicalPartitions, type_name::TypeName};

/// CREATE TABLE without a query.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateTable {
    /// The table.
    pub name: Name,
    /// TEMPORARY.
    pub is_temporary: bool,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// The table after LIKE. The remaining fields are then empty.
    pub like: Option<Name>,
    /// The columns.
    pub columns: Vec<ColumnDef>,
    /// The keys and constraints.
    pub constraints: Vec<Constraint>,
    /// The options.
    pub options: Vec<TableOption>,
    /// PARTITION BY.
    pub partitions: Option<LogicalPartitions>,
}

/// The definition of a column.
#[derive(Clone, PartialEq, Debug)]
pub struct ColumnDef {
    /// Its name.
    pub name: String,
    /// Its type.
    pub type_name: TypeName,
    /// What follows the type, in the order of the text.
    pub attributes: Vec<Attribute>,
}

/// See [`ColumnDef::attributes`].
#[derive(Clone, PartialEq, Debug)]
pub enum Attribute {
    /// NULL.
    Null,
    /// NOT NULL.
    NotNull,
    /// DEFAULT.
    Default(ColumnDefault),
    /// ON UPDATE.
    OnUpdate(Expr),
    /// `AS (expression)`.
    Generated {
        /// The text of the expression, which is what the catalog stores.
        text: String,
        /// STORED.
        is_stored: bool,
    },
    /// AUTO_INCREMENT.
    AutoIncrement,
    /// CHARACTER SET.
    Charset(String),
    /// COLLATE.
    Collation(String),
    /// BINARY: the binary collation of the column's character set.
    Binary,
    /// COMMENT.
    Comment(String),
    /// INVISIBLE.
    Invisible,
    /// SRID.
    Srid(u64),
    /// STORAGE DISK or MEMORY.
    Storage(Storage),
    /// PRIMARY KEY.
    PrimaryKey,
    /// UNIQUE.
    Unique,
    /// CHECK.
    Check(Check),
}

/// The value after DEFAULT.
#[derive(Clone, PartialEq, Debug)]
pub enum ColumnDefault {
    /// A value without parentheses.
    Value(Expr),
    /// The text of an expression in parentheses, which is what the catalog stores.
    Expression(String),
}

/// A key, an index or a constraint of a table.
#[derive(Clone, PartialEq, Debug)]
pub enum Constraint {
    /// A primary key or an index.
    Key(Key),
    /// FOREIGN KEY.
    ForeignKey(ForeignKey),
    /// CHECK.
    Check(Check),
}

/// A primary key or an index.
#[derive(Clone, PartialEq, Debug)]
pub struct Key {
    /// Its keywords.
    pub kind: KeyKind,
    /// The name of the index, or else of the constraint. A primary key has none.
    pub name: Option<String>,
    /// What it indexes.
    pub parts: Vec<KeyPart>,
    /// The name after USING, in upper case.
    pub method: Option<String>,
    /// GLOBAL.
    pub is_global: bool,
    /// INVISIBLE.
    pub is_invisible: bool,
    /// COMMENT.
    pub comment: String,
}

/// See [`Key::kind`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyKind {
    /// PRIMARY KEY.
    Primary,
    /// UNIQUE.
    Unique,
    /// KEY or INDEX.
    Plain,
    /// FULLTEXT, SPATIAL or VECTOR, with its parser or distance.
    Search(Method),
}

/// A column or an expression of a key.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyPart {
    /// What it indexes.
    pub indexed: Indexed,
    /// DESC.
    pub is_descending: bool,
}

/// See [`KeyPart::indexed`].
#[derive(Clone, PartialEq, Debug)]
pub enum Indexed {
    /// A column, with the length of its prefix.
    Column(String, Option<u32>),
    /// An expression in parentheses.
    Expression(Expr),
}

/// A foreign key.
#[derive(Clone, PartialEq, Debug)]
pub struct ForeignKey {
    /// The name after CONSTRAINT.
    pub name: Option<String>,
    /// The name after FOREIGN KEY.
    pub index_name: Option<String>,
    /// The referencing columns.
    pub columns: Vec<String>,
    /// The referenced table.
    pub parent: Name,
    /// The referenced columns.
    pub parent_columns: Vec<String>,
    /// ON DELETE.
    pub on_delete: ReferentialAction,
    /// ON UPDATE.
    pub on_update: ReferentialAction,
    /// Whether it has DEFERRABLE, INITIALLY or ENFORCED.
    pub has_characteristics: bool,
}

/// A CHECK constraint.
#[derive(Clone, PartialEq, Debug)]
pub struct Check {
    /// The name after CONSTRAINT.
    pub name: Option<String>,
    /// The condition.
    pub condition: Box<Expr>,
    /// False for NOT ENFORCED.
    pub is_enforced: bool,
}

/// An option of a table or a database.
#[derive(Clone, PartialEq, Debug)]
pub enum TableOption {
    /// CHARACTER SET.
    Charset(String),
    /// COLLATE.
    Collation(String),
    /// AUTO_INCREMENT, as it is written.
    AutoIncrement(String),
    /// COMMENT.
    Comment(String),
    /// ENGINE. All that store rows are alike.
    Engine,
    /// STORAGE.
    Storage(Storage),
    /// DURABILITY, or `None` for DEFAULT.
    Durability(Option<Durability>),
    /// TTL, or `None` for REMOVE TTL.
    Expiry(Option<Expiry>),
    /// The name of any other option. The binder accepts those that only tune InnoDB's files.
    Other(&'static str),
}

impl TableOption {
    /// Its keywords.
    pub fn name(&self) -> &'static str {
        match self {
            TableOption::Charset(_) => "CHARACTER SET",
            TableOption::Collation(_) => "COLLATE",
            TableOption::AutoIncrement(_) => "AUTO_INCREMENT",
            TableOption::Comment(_) => "COMMENT",
            TableOption::Engine => "ENGINE",
            TableOption::Storage(_) => "STORAGE",
            TableOption::Durability(_) => "DURABILITY",
            TableOption::Expiry(_) => "TTL",
            TableOption::Other(name) => name,
        }
    }
}

/// The kind of object after DROP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dropped {
    /// TABLE.
    Table,
    /// TEMPORARY TABLE.
    TemporaryTable,
    /// VIEW.
    View,
    /// DATABASE or SCHEMA.
    Database,
}
