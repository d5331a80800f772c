//! What a link remembers beside its position: one row for each table that it must copy or check, and a few others.

use std::collections::BTreeSet;

use twofold_binlog::{
    object::{Kind, Object},
    table::literal,
};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{
        Column, Index, Table,
        schema::{ColumnType, Schema},
    },
    operation::{Operation, OperationKind},
    row::value::Value,
};
use twofold_sql_accounts::name::TableName;
use twofold_stream::{host, replication::link::NAME_MAX, rows};

use crate::{Error, Result};

const TABLE: &str = "mysql.replication_mysql_marks";
const UNCHECKED: &str = "unchecked ";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Mark {
    /// The table or view with this name must be copied again. Until then, it does not exist here, and its changes are skipped.
    Stale(TableName),
    /// The link has changed this object, and must still compare its definition with the source's.
    Unchecked(Object),
    /// The XA transaction with this ID is prepared, and has no rows of followed tables.
    Prepared(String),
    /// Release 0.1.3 recorded verifications in rows with these fields. They are only deleted.
    Verification([String; 3]),
}

impl Mark {
    /// Its kind, a database and a name.
    fn fields(&self) -> [String; 3] {
        match self {
            Mark::Stale(name) => ["stale".into(), name.database.clone(), name.table.clone()],
            Mark::Unchecked(Object { kind, name }) => {
                [format!("{UNCHECKED}{}", kind.keyword()), name.database.clone(), name.table.clone()]
            }
            Mark::Prepared(xid) => ["prepared".into(), String::new(), xid.clone()],
            Mark::Verification(fields) => fields.clone(),
        }
    }

    fn from_fields([kind, database, table]: [String; 3]) -> Result<Mark> {
        Ok(match &*kind {
            "stale" => Mark::Stale(TableName { database, table }),
            "prepared" => Mark::Prepared(table),
            "verifying" | "verified" => Mark::Verification([kind, database, table]),
            _ => match kind.strip_prefix(UNCHECKED).and_then(Kind::from_keyword) {
                Some(kind) => Mark::Unchecked(Object { kind, name: TableName { database, table } }),
                None => {
                    return Err(Error::new(format!(
                        "the link has the unknown mark `{kind}`; use a newer release"
                    )));
                }
            },
        })
    }

    fn key(&self, link: &str) -> Vec<Value> {
        [link.to_owned()].into_iter().chain(self.fields()).map(Value::from).collect()
    }

    fn literals(&self, link: &str) -> String {
        format!("({}, {})", literal(link), self.fields().map(|field| literal(&field)).join(", "))
    }

    /// The statement that adds it in the applier's transaction.
    pub fn insertion(&self, link: &str) -> String {
        format!("REPLACE INTO {TABLE} VALUES {}", self.literals(link))
    }

    /// The statement that removes it.
    pub fn deletion(&self, link: &str) -> String {
        format!("DELETE FROM {TABLE} WHERE (link, kind, database_name, name) IN ({})", self.literals(link))
    }

    /// Like [`Mark::insertion`], for a command.
    fn write(&self, schema: &Schema, link: &str) -> Result<Operation> {
        Ok(rows::write(schema, &self.key(link))?)
    }

    /// Like [`Mark::deletion`]. It fails with `NoSuchRow` if the mark is gone.
    fn delete(&self, schema: &Schema, link: &str) -> Result<Operation> {
        Ok(rows::operation(schema, OperationKind::Delete, &self.key(link))?)
    }
}

/// The table, which is created if it is missing.
pub(super) async fn schema(handle: &Handle) -> Result<Schema> {
    let text = |name, max_chars| Column::new(name, ColumnType::Text { max_chars });
    let columns =
        vec![text("link", NAME_MAX), text("kind", 32), text("database_name", 64), text("name", 320)];
    let table = Table {
        indexes: vec![Index::new("PRIMARY", vec![])],
        ..Table::new(TABLE, columns, vec![0, 1, 2, 3])
    };
    Ok(rows::ensure_table(handle, table).await?)
}

async fn list(handle: &Handle, link: &str) -> Result<Vec<Mark>> {
    let text = |value: &Value| String::from_utf8_lossy(value.as_bytes().unwrap_or_default()).into_owned();
    let all = rows::read_all(handle, TABLE).await?;
    let own = all.iter().filter(|row| text(&row[0]) == link);
    own.map(|row| Mark::from_fields([1, 2, 3].map(|at| text(&row[at])))).collect()
}

/// Adds marks durably. The link's applier sees them when it starts again.
pub(super) async fn add(handle: &Handle, link: &str, marks: &[Mark]) -> Result<()> {
    let schema = schema(handle).await?;
    let writes = marks.iter().map(|mark| mark.write(&schema, link)).collect::<Result<Vec<_>>>()?;
    Ok(host::await_durable(handle, rows::transact(handle, &writes).await?.0).await?)
}

pub(super) async fn remove_all(handle: &Handle, link: &str) -> Result<()> {
    for mark in list(handle, link).await? {
        match rows::transact(handle, &[mark.delete(&schema(handle).await?, link)?]).await {
            Err(error) if error.code != twofold_proto::error::ErrorCode::NoSuchRow => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    Ok(())
}

/// The marks of a link.
#[derive(Clone, Debug, Default)]
pub(super) struct Marks {
    pub stale: BTreeSet<TableName>,
    pub unchecked: BTreeSet<Object>,
    pub prepared: BTreeSet<String>,
}

impl Marks {
    pub async fn read(handle: &Handle, link: &str) -> Result<Marks> {
        Ok(list(handle, link).await?.into_iter().collect())
    }

    /// Whether the databases are believed to equal the source's at the link's position.
    pub fn is_settled(&self) -> bool {
        self.stale.is_empty() && self.unchecked.is_empty()
    }

    /// Adds or removes a mark. Returns whether that has changed anything.
    pub fn set(&mut self, mark: Mark, is_set: bool) -> bool {
        fn set<T: Ord>(all: &mut BTreeSet<T>, item: T, is_set: bool) -> bool {
            if is_set { all.insert(item) } else { all.remove(&item) }
        }
        match mark {
            Mark::Stale(name) => set(&mut self.stale, name, is_set),
            Mark::Unchecked(object) => set(&mut self.unchecked, object, is_set),
            Mark::Prepared(xid) => set(&mut self.prepared, xid, is_set),
            Mark::Verification(_) => false,
        }
    }
}

impl FromIterator<Mark> for Marks {
    fn from_iter<I: IntoIterator<Item = Mark>>(all: I) -> Marks {
        let mut marks = Marks::default();
        all.into_iter().for_each(|mark| _ = marks.set(mark, true));
        marks
    }
}
