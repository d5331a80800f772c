//! The read-only relations that show Redis data. See `docs/reference/redis-sql.md`.
//!
//! Each is a table of `information_schema`, with an ordinary view of it in the database `redis`. Dump tools therefore treat
//! them as they treat any view.

use std::sync::Arc;

use twofold_expr::{expression::tree::Expr, types::SqlType};
use twofold_proto::{
    catalog::{schema::Schema, sql_view::SqlView},
    message::WhenLocked,
    operation::LockMode,
};
use twofold_redis::{layout::KEY_BYTES_MAX, value::KeyType};
use twofold_sql_accounts::{
    account::{LOCALHOST, ROOT},
    name::quoted,
};

use crate::{information, rewrite::conditions::ColumnId, tree::BoundTable};

/// The database of the Redis tables and views.
pub const DATABASE: &str = "redis";
/// Precedes a relation's name in `information_schema`.
pub(crate) const PREFIX: &str = "redis_";

/// A column that is decoded from a key's rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field {
    /// The type of the key.
    Type,
    /// The number of its bytes or elements.
    Length,
    /// The position of an element.
    Position,
    /// A field of a hash, or a member.
    Member,
    /// A string, an element or the value of a field.
    Value,
    /// The score of a member.
    Score,
    /// The time at which the key expires.
    Expiry,
}

/// The definition of a relation.
#[derive(PartialEq, Debug)]
pub struct Relation {
    /// Its name in the database `redis`.
    pub name: &'static str,
    /// The type of the keys that it shows; `None` for all.
    pub kind: Option<KeyType>,
    /// The columns after `db` and `key`.
    pub fields: &'static [(&'static str, Field)],
}

const POSITION: (&str, Field) = ("position", Field::Position);
const MEMBER: (&str, Field) = ("member", Field::Member);
const VALUE: (&str, Field) = ("value", Field::Value);
const EXPIRY: (&str, Field) = ("expiry_ms", Field::Expiry);

const RELATIONS: &[Relation] = &[
    Relation {
        name: "keys",
        kind: None,
        fields: &[("type", Field::Type), ("length", Field::Length), EXPIRY],
    },
    Relation { name: "strings", kind: Some(KeyType::String), fields: &[VALUE, EXPIRY] },
    Relation {
        name: "hashes",
        kind: Some(KeyType::Hash),
        fields: &[("field", Field::Member), VALUE, EXPIRY],
    },
    Relation { name: "lists", kind: Some(KeyType::List), fields: &[POSITION, VALUE, EXPIRY] },
    Relation { name: "sets", kind: Some(KeyType::Set), fields: &[MEMBER, EXPIRY] },
    Relation {
        name: "sorted_sets",
        kind: Some(KeyType::SortedSet),
        fields: &[POSITION, MEMBER, ("score", Field::Score), EXPIRY],
    },
];

/// Stands for the rows of a table itself, followed by their [expiry times](crate::row_expiry).
pub const WITH_EXPIRY: &Relation = &Relation { name: "expiry times", kind: None, fields: &[EXPIRY] };

impl Relation {
    /// The relation with this name.
    pub fn named(name: &str) -> Option<&'static Relation> {
        RELATIONS.iter().find(|relation| relation.name == name)
    }

    /// Whether it has a row for each element of a collection, rather than for each key.
    pub fn has_elements(&self) -> bool {
        !matches!(self.kind, None | Some(KeyType::String))
    }

    /// The names and types of its columns.
    pub fn columns(&self) -> Vec<(String, SqlType)> {
        let sql_type = |field| match field {
            Field::Type => SqlType::Varchar(6),
            Field::Length | Field::Position | Field::Expiry => SqlType::BIGINT,
            Field::Member | Field::Value => SqlType::Blob(u32::MAX),
            Field::Score => SqlType::Double,
        };
        let key = [("db", SqlType::BIGINT), ("key", SqlType::Varbinary(KEY_BYTES_MAX as u32))];
        let all = key.into_iter().chain(self.fields.iter().map(|&(name, field)| (name, sql_type(field))));
        all.map(|(name, sql_type)| (name.to_owned(), sql_type)).collect()
    }
}

/// The views to create together with the tables of a Redis database.
pub fn views() -> impl Iterator<Item = SqlView> {
    RELATIONS.iter().map(|relation| {
        let columns: Vec<String> = relation.columns().into_iter().map(|(name, _)| name).collect();
        let list = columns.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ");
        SqlView {
            name: format!("{DATABASE}.{}", relation.name),
            query: format!("SELECT {list} FROM {}.{PREFIX}{}", information::DATABASE, relation.name),
            columns,
            lists_columns: false,
            collation: "utf8mb4_0900_ai_ci".into(),
            algorithm: "UNDEFINED".into(),
            definer_user: ROOT.into(),
            definer_host: LOCALHOST.into(),
            invoker: true,
        }
    })
}

/// The tables of one Redis database.
#[derive(Clone, PartialEq, Debug)]
pub struct Database {
    /// The number of the Redis database.
    pub number: u8,
    /// The table of its keys.
    pub heads: BoundTable,
    /// The table of the pages of its large values.
    pub pages: Arc<Schema>,
}

/// A relation in a FROM clause.
#[derive(Clone, PartialEq, Debug)]
pub struct RedisSource {
    /// The relation that is read.
    pub relation: &'static Relation,
    /// Those that the user may read.
    pub databases: Vec<Database>,
    /// The locking clause, which applies to head rows.
    pub locking: (LockMode, WhenLocked),
}

impl RedisSource {
    /// The table of [`WITH_EXPIRY`].
    pub fn whole_table(&self) -> Option<&BoundTable> {
        (self.relation == WITH_EXPIRY).then(|| &self.databases[0].heads)
    }
}

/// The work of a plan node that turns the keys of one database into rows of a relation.
#[derive(Clone, Debug)]
pub struct Decoding {
    /// The relation that is read.
    pub relation: &'static Relation,
    /// The table of the pages of large values.
    pub pages: Arc<Schema>,
    /// The columns of the primary key in the input's rows. That of a Redis database has one.
    pub key: Vec<Expr>,
    /// The columns to append. `resolve` removes those that nothing reads.
    pub fields: Vec<(ColumnId, Field)>,
}

impl Decoding {
    /// The columns that it yields.
    pub fn ids(&self) -> impl Iterator<Item = ColumnId> {
        self.fields.iter().map(|(id, _)| *id)
    }
}
