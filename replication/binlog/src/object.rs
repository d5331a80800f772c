//! Names the objects of a schema.

use std::fmt;

use twofold_sql_accounts::name::{TableName, quoted};

use crate::table::qualified;

/// The kinds of objects, in the order in which a copy creates them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "they are SQL's terms")]
pub enum Kind {
    Database,
    Table,
    Function,
    Procedure,
    View,
    Trigger,
    Event,
}

impl Kind {
    /// Its keyword in SHOW CREATE.
    pub fn keyword(self) -> &'static str {
        match self {
            Kind::Database => "DATABASE",
            Kind::Table => "TABLE",
            Kind::Function => "FUNCTION",
            Kind::Procedure => "PROCEDURE",
            Kind::View => "VIEW",
            Kind::Trigger => "TRIGGER",
            Kind::Event => "EVENT",
        }
    }

    /// The kind with this keyword.
    pub fn from_keyword(keyword: &str) -> Option<Kind> {
        use Kind::*;
        [Database, Table, Function, Procedure, View, Trigger, Event]
            .into_iter()
            .find(|kind| kind.keyword() == keyword)
    }

    /// Whether it is a table or a view, which share their names.
    pub fn is_relation(self) -> bool {
        matches!(self, Kind::Table | Kind::View)
    }
}

/// An object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Object {
    /// Its kind.
    pub kind: Kind,
    /// Its name, of which a database has only the first part.
    pub name: TableName,
}

impl Object {
    /// The database with this name.
    pub fn database(name: &str) -> Object {
        Object { kind: Kind::Database, name: TableName { database: name.into(), table: String::new() } }
    }

    /// The table with this name.
    pub fn table(name: &TableName) -> Object {
        Object { kind: Kind::Table, name: name.clone() }
    }

    /// Equal for two objects that cannot both exist.
    pub fn identity(&self) -> Object {
        match self.kind {
            Kind::View => Object::table(&self.name),
            Kind::Function | Kind::Procedure | Kind::Event => Object {
                kind: self.kind,
                name: TableName { table: self.name.table.to_lowercase(), ..self.name.clone() },
            },
            _ => self.clone(),
        }
    }

    /// Its name as a statement has it.
    pub fn quoted(&self) -> String {
        if self.kind == Kind::Database { quoted(&self.name.database) } else { qualified(&self.name) }
    }

    /// Its name without quotes.
    pub fn plain_name(&self) -> String {
        if self.kind == Kind::Database { self.name.database.clone() } else { self.name.to_string() }
    }
}

/// Its kind and its name.
impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind.keyword().to_lowercase(), self.plain_name())
    }
}
