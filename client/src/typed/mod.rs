//! A table whose rows are records, and the operations on one record.

mod batch;
#[cfg(test)]
mod tests;
mod window;

use std::{any::type_name, fmt, marker::PhantomData, sync::Arc};

use smallvec::SmallVec;
use twofold_client_driver::{
    assemble::{self, Assembly},
    draft::Draft,
};
use twofold_expr::domain;
use twofold_proto::{
    catalog::schema::Schema,
    error::{self, ErrorCode},
    operation::{
        OperationKind,
        result::{Refusal, ResultCode},
    },
    row::{RowRef, encode_columns_with, integer_offset, key::IntegerKey, value::ValueRef},
};

use self::window::WindowLayout;
use crate::{
    Error, Operation, Record, Row, Table,
    record::{INDIRECT, Source, Values, integer_of},
    row::malformed_row,
};

/// A table whose rows are read and written as records of type `R`. Names and types are checked once, by [`Table::typed`].
///
/// Its operations run like any others, also in transactions. Many reads or writes of one table cost least through
/// [`Cluster::read_batch`](crate::Cluster::read_batch), [`Cluster::insert_batch`](crate::Cluster::insert_batch) and
/// [`Cluster::write_batch`](crate::Cluster::write_batch).
///
/// ```no_run
/// # async fn example(cluster: &twofold_client::Cluster) -> Result<(), twofold_client::Error> {
/// #[derive(twofold_client::Record)]
/// struct Account {
///     id: u64,
///     balance: i64,
/// }
///
/// let accounts = cluster.table("accounts")?.typed::<Account>()?;
/// cluster.run(accounts.insert(&Account { id: 1, balance: 100 })).await?;
/// for account in cluster.read_batch(&accounts, [[1], [2]]).await? {
///     println!("{:?}", account?.map(|account| account.balance));
/// }
/// # Ok(())
/// # }
/// ```
pub struct TypedTable<R> {
    table: Table,
    mapping: Arc<Mapping>,
    record: PhantomData<fn(R) -> R>,
}

/// How the fields of a record correspond to the columns of a table.
#[derive(Debug)]
struct Mapping {
    /// The column of each field.
    columns: Vec<u16>,
    /// The offset of each field in a body of the newest layout, or [`INDIRECT`].
    offsets: Vec<u32>,
    window: Option<WindowLayout>,
    integer_key: Option<IntegerKey>,
    /// The field of each column.
    fields: Vec<Option<usize>>,
    /// The columns that have no direct field, ascending.
    indirect: Vec<u16>,
    /// The columns of its fields whose [types are restricted](domain::is_restricted).
    restricted: Vec<u16>,
    /// Whether reads fetch the whole row, because the record has every column outside the key.
    reads_whole: bool,
    /// Why a record does not suffice for a new row.
    incomplete: Option<error::Error>,
}

impl Table {
    /// Binds a record type to the table. The record may lack columns: reads then fetch only its own, and new rows take the
    /// defaults of the others.
    ///
    /// # Errors
    /// [`ErrorCode::BadColumn`] if a field has no column, shares one with another field, or cannot hold all its values.
    pub fn typed<R: Record>(&self) -> Result<TypedTable<R>, Error> {
        let schema = &*self.0;
        let columns = assemble::projection(schema, R::FIELDS.iter().map(|field| field.column))?;
        let (mut offsets, mut fields) = (Vec::new(), vec![None; schema.columns.len()]);
        for (position, (field, &index)) in R::FIELDS.iter().zip(&columns).enumerate() {
            let column = &schema.columns[usize::from(index)];
            if let Some(mismatch) = field.mismatch(column) {
                let text = format!("column `{}` of table `{}` {mismatch}", column.name, schema.name);
                return Err(Error::new(ErrorCode::BadColumn, text));
            }
            let offset =
                integer_offset(schema, index).filter(|_| field.integer == integer_of(column.column_type));
            offsets.push(offset.map_or(INDIRECT, |offset| offset as u32));
            fields[usize::from(index)] = Some(position);
        }
        let all = || (0..schema.columns.len() as u16).map(|index| (index, fields[usize::from(index)]));
        let missing = || all().filter(|(_, field)| field.is_none()).map(|(index, _)| index);
        let is_indirect = |field: Option<usize>| field.is_none_or(|position| offsets[position] == INDIRECT);
        let indirect = all().filter(|(_, field)| is_indirect(*field)).map(|(index, _)| index).collect();
        let reads_whole = missing().all(|index| schema.primary_key.contains(&index));
        let incomplete = missing().find_map(|index| assemble::default_value(schema, index).err());
        let (window, integer_key) =
            (WindowLayout::new(schema, R::FIELDS, &columns, &offsets), IntegerKey::of(schema));
        let restricted =
            columns.iter().copied().filter(|&at| domain::is_restricted(schema.column(at))).collect();
        let mapping = Arc::new(Mapping {
            restricted,
            columns,
            offsets,
            window,
            integer_key,
            fields,
            indirect,
            reads_whole,
            incomplete,
        });
        Ok(TypedTable { table: self.clone(), mapping, record: PhantomData })
    }
}

impl<R: Record> TypedTable<R> {
    /// The table, for deletes, scans and updates of single columns.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// The names of the record's columns, for [`Scan::columns`](crate::Scan::columns) and [`Operation::returning_old`].
    pub fn columns(&self) -> impl ExactSizeIterator<Item = &'static str> + use<R> {
        R::FIELDS.iter().map(|field| field.column)
    }

    /// Reads the record's columns of a row. Pass the row to [`TypedTable::decode`].
    pub fn read<'v>(&self, key: impl IntoIterator<Item = impl Into<ValueRef<'v>>>) -> Operation {
        let read = self.table.read(key);
        if self.mapping.reads_whole { read } else { read.returning_old_by_index(&self.mapping.columns) }
    }

    /// Inserts a row. It is an error if one with its key exists.
    pub fn insert(&self, record: &R) -> Operation {
        self.of_row(OperationKind::Insert, record)
    }

    /// Inserts a row, or replaces the one with its key.
    pub fn write(&self, record: &R) -> Operation {
        self.of_row(OperationKind::Write, record)
    }

    /// Sets the record's columns in the row with its key, and keeps the others. It is an error if there is no such row.
    pub fn update(&self, record: &R) -> Operation {
        let (schema, mapping) = (self.schema(), &*self.mapping);
        let mut key_columns = schema.primary_key.iter().copied();
        if let Some(index) = key_columns.find(|index| mapping.fields[usize::from(*index)].is_none())
            && let Err(error) = assemble::default_value(schema, index)
        {
            return Operation(Err(error));
        }
        let update = self.table.update(self.key_of(record));
        let fields = R::FIELDS.iter().enumerate();
        fields
            .filter(|(position, _)| !schema.primary_key.contains(&mapping.columns[*position]))
            .fold(update, |update, (position, field)| update.set(field.column, record.value(position)))
    }

    /// Converts a row that has at least the record's columns, from any operation or scan.
    ///
    /// # Errors
    /// [`ErrorCode::BadColumn`] if the row lacks a column, and [`ErrorCode::BadValue`] if a field's type refuses its value.
    pub fn decode(&self, row: &Row) -> Result<R, Error> {
        match row.encoded() {
            Some(whole) if std::ptr::eq(whole.schema(), self.schema()) => self.decode_whole(whole),
            _ if row.has_columns(&self.table.0, &self.mapping.columns) => {
                self.decode_values(&[], Values::Decoded(row.values()))
            }
            _ => match self.columns().find(|column| row.get(column).is_none()) {
                Some(column) => {
                    Err(Error::new(ErrorCode::BadColumn, format!("the row has no column `{column}`")))
                }
                None => self.decode_values(&[], Values::Named(row, R::FIELDS)),
            },
        }
    }

    fn schema(&self) -> &Schema {
        &self.table.0
    }

    #[inline]
    fn decode_whole(&self, row: RowRef<'_>) -> Result<R, Error> {
        let has_layout = std::ptr::eq(row.schema(), self.schema()) && row.has_newest_layout();
        self.decode_values(
            if has_layout { row.body() } else { &[] },
            Values::Whole(row, &self.mapping.columns),
        )
    }

    #[inline]
    fn decode_values<'s, 'a>(&'s self, body: &'a [u8], values: Values<'s, 'a>) -> Result<R, Error> {
        let mut source = Source { body, offsets: &self.mapping.offsets, values, refused: None };
        R::decode(&mut source).ok_or_else(|| self.undecodable(source.refused))
    }

    #[cold]
    fn undecodable(&self, refused: Option<usize>) -> Error {
        let Some(position) = refused else { return malformed_row().into() };
        let (column, table, record) = (R::FIELDS[position].column, &self.schema().name, type_name::<R>());
        let text =
            format!("the value in column `{column}` of table `{table}` does not fit its field in {record}");
        Error::new(ErrorCode::BadValue, text)
    }

    /// The value of a column in the row that a record stands for.
    #[inline]
    fn value_of<'v>(&'v self, record: &'v R, column: u16) -> ValueRef<'v> {
        match self.mapping.fields[usize::from(column)] {
            Some(position) => record.value(position),
            None => self.schema().columns[usize::from(column)].default_value(),
        }
    }

    #[inline]
    fn key_of<'v>(&'v self, record: &'v R) -> SmallVec<[ValueRef<'v>; 4]> {
        self.schema().primary_key.iter().map(|&column| self.value_of(record, column)).collect()
    }

    #[inline(always)]
    fn append_key(&self, values: &[ValueRef<'_>], out: &mut Vec<u8>) -> Result<(), error::Error> {
        match &self.mapping.integer_key {
            Some(key) if key.encode(values, out) => Ok(()),
            _ => assemble::append_key(self.schema(), values, out),
        }
    }

    /// Replaces the contents of the buffers by the key and the body of a record's row.
    #[inline]
    fn encode(&self, record: &R, key: &mut Vec<u8>, body: &mut Vec<u8>) -> Result<(), error::Error> {
        let (schema, mapping) = (self.schema(), &*self.mapping);
        if let Some(error) = &mapping.incomplete {
            return Err(error.clone());
        }
        let is_plain = |&at: &u16| domain::is_plain(schema.column(at), &self.value_of(record, at));
        if !mapping.restricted.iter().all(is_plain) {
            let named = self.columns().enumerate().map(|(position, name)| Ok((name, record.value(position))));
            (*key, *body) = assemble::row(schema, named)?;
            return Ok(());
        }
        key.clear();
        body.clear();
        self.append_key(&self.key_of(record), key)?;
        let value_of = |column| Ok(self.value_of(record, column));
        encode_columns_with(schema, mapping.indirect.iter().copied(), value_of, body).map_err(|refusal| {
            match refusal.column {
                Some(column) => refusal.error_of_value(schema, &self.value_of(record, column)),
                None => refusal.error(schema, None),
            }
        })?;
        if key.len() + body.len() > schema.written_bytes_max() {
            return Err(Refusal::from(ResultCode::RowTooBig).error(schema, None));
        }
        record.write_direct(body, &mapping.offsets);
        Ok(())
    }

    fn of_row(&self, kind: OperationKind, record: &R) -> Operation {
        let mut key = Vec::with_capacity(self.schema().primary_key.len() * size_of::<u64>());
        let mut body = Vec::with_capacity(assemble::TYPICAL_OPERATION_BYTES);
        let assembly = self
            .encode(record, &mut key, &mut body)
            .and_then(|()| Assembly::unhashed(kind, &self.table.0, key));
        Operation(assembly.map(|assembly| Draft::from(assembly.with_row(body))))
    }
}

impl<R> Clone for TypedTable<R> {
    fn clone(&self) -> Self {
        TypedTable { table: self.table.clone(), mapping: self.mapping.clone(), record: PhantomData }
    }
}

impl<R> fmt::Debug for TypedTable<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TypedTable<{}>({})", type_name::<R>(), self.table.0.name)
    }
}
