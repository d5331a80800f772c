//! Tables, and the rows that are read from them.

use std::sync::Arc;

use twofold_client::{ErrorCode, Outcome, ValueRef};
use twofold_client_driver::assemble;

use crate::{Column, Connection, Error, Object, Result, Value};

/// A table's definition when it was opened, and the columns that reads return.
pub struct Table {
    pub(crate) connection: Arc<Connection>,
    pub(crate) stored: twofold_client::Table,
    pub(crate) all: Vec<Column>,
    selected: Vec<Column>,
    /// Whether all columns are selected in their order, which is the fastest read.
    pub(crate) is_whole: bool,
}

impl Object for Table {
    const NAME: &str = "table";
}

impl Table {
    /// Opens `database.table`. Without `columns`, reads return those of `SELECT *`.
    pub fn open(connection: Arc<Connection>, name: &str, columns: &[String]) -> Result<Table> {
        // The catalog omits the default database.
        let stored = connection.live()?.cluster.table(name.strip_prefix("twofold.").unwrap_or(name))?;
        let schema = stored.schema();
        let all: Vec<Column> = schema.columns.iter().map(|column| Column::new(schema, column)).collect();
        let mut positions: Vec<usize> =
            assemble::columns(schema, columns)?.into_iter().map(usize::from).collect();
        if columns.is_empty() {
            positions.retain(|&at| !all[at].declared.is_hidden && !all[at].stored.is_invisible);
        }
        let selected = positions.iter().map(|&at| all[at].clone()).collect();
        let is_whole = positions.into_iter().eq(0..all.len());
        Ok(Table { connection, stored, all, selected, is_whole })
    }

    /// The columns that reads return.
    pub fn columns(&self) -> &[Column] {
        &self.selected
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.selected.iter().map(Column::name)
    }

    pub(crate) fn column(&self, name: &str) -> Result<&Column> {
        Ok(&self.all[usize::from(assemble::column(self.stored.schema(), name)?)])
    }

    /// The columns in the order of an index: its own, and then those of the primary key.
    pub(crate) fn index_columns(&self, name: &str) -> Result<impl Iterator<Item = &Column>> {
        let schema = self.stored.schema();
        let missing =
            || Error::new(ErrorCode::NoSuchIndex, format!("table `{}` has no index `{name}`", schema.name));
        let index = &schema.indexes[schema.index_named(name).ok_or_else(missing)?];
        Ok(index.columns.iter().chain(&schema.primary_key).map(|&at| &self.all[usize::from(at)]))
    }
}

/// A row with the [columns](Table::columns) of its table.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    /// The table.
    pub table: &'a Table,
    stored: &'a twofold_client::Row,
}

impl<'a> Row<'a> {
    /// The SQL values.
    #[inline]
    pub fn values(self) -> impl ExactSizeIterator<Item = Value<'a>> {
        self.stored().map(|(column, value)| column.read(&value))
    }

    #[inline]
    pub(crate) fn stored(self) -> impl ExactSizeIterator<Item = (&'a Column, ValueRef<'a>)> {
        self.table.selected.iter().zip(self.stored.borrowed_values())
    }
}

/// The results of a batch's operations, or some rows of a scan.
#[derive(Default)]
pub struct Outcomes {
    /// Runs of results from the same table, with their lengths.
    pub(crate) tables: Vec<(Arc<Table>, usize)>,
    pub(crate) results: Vec<std::result::Result<Outcome, twofold_client::Error>>,
}

impl Outcomes {
    /// The number of results.
    pub fn count(&self) -> usize {
        self.results.len()
    }

    /// An upper bound on the number of values in all rows.
    pub fn values_max(&self) -> usize {
        self.tables.iter().map(|(table, count)| table.selected.len() * count).sum()
    }

    /// Each result: its row if it has one, or why the operation failed.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Result<Option<Row<'_>>>> {
        let tables = self.tables.iter().flat_map(|(table, count)| std::iter::repeat_n(&**table, *count));
        self.results.iter().zip(tables).enumerate().map(|(position, (result, table))| match result {
            Ok(outcome) => Ok(outcome.row.as_ref().map(|row| Row { table, stored: row })),
            Err(error) => Err(Error { operation: Some(position), ..error.clone().into() }),
        })
    }
}
