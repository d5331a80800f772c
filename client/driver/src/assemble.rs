//! Operations by names: columns and values are checked against a table before anything is sent, so most mistakes are
//! named without asking a data node.

use std::{sync::Arc, time::Duration};

use twofold_cluster_client::{client::LARGE_REQUEST_BYTES_MAX, request::Operations};
use twofold_expr::domain;
use twofold_expr::expression::json::without_false_decimals;
use twofold_proto::{
    catalog::{Column, DeclaredType, Index, Purpose, Table, schema::Schema},
    error::{Error, ErrorCode, counted},
    failure::Failure,
    limits::{REQUEST_OPERATIONS_MAX, ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    operation::{
        Assignment, Change, Columns, LockMode, Operation, OperationKind, OperationRef, WHOLE_ROW_BODY,
        filter::{Comparison, FilterBuilder},
        metadata_lock::NameCheck,
        result::{Refusal, ResultCode},
    },
    placement::KeyHash,
    row::{
        encode_row,
        key::{encode_key, hash_distribution_key},
        value::ValueRef,
    },
};

use crate::{
    draft::Draft,
    hashing::{self, Unhashed},
};

/// The capacity that a request starts with for each operation.
pub const TYPICAL_OPERATION_BYTES: usize = 96;

/// What the result of an operation is read by.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Its table.
    pub schema: Arc<Schema>,
    /// What it does.
    pub kind: OperationKind,
    /// The columns that are returned of the row as it was.
    pub before: Vec<u16>,
    /// The columns that are returned of the row as it becomes.
    pub after: Vec<u16>,
}

fn error<T>(code: ErrorCode, text: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(code, text))
}

/// The index of the column of this name.
///
/// # Errors
/// If there is none.
pub fn column(schema: &Schema, name: &str) -> Result<u16, Error> {
    match schema.column_index(name) {
        Some(index) => Ok(index),
        None => error(ErrorCode::BadColumn, format!("table `{}` has no column `{name}`", schema.name)),
    }
}

fn twice<T>(schema: &Schema, index: u16) -> Result<T, Error> {
    let name = &schema.columns[usize::from(index)].name;
    error(ErrorCode::BadColumn, format!("column `{name}` of table `{}` is specified twice", schema.name))
}

/// The columns that are named, or all if none is.
///
/// # Errors
/// If there is no such column, or it is named twice.
pub fn columns(schema: &Schema, names: &[String]) -> Result<Vec<u16>, Error> {
    projection(schema, names.iter().map(String::as_str))
}

/// Like [`columns`], for borrowed names.
pub fn projection<'n>(schema: &Schema, names: impl Iterator<Item = &'n str>) -> Result<Vec<u16>, Error> {
    let mut indexes = Vec::with_capacity(names.size_hint().0.min(schema.columns.len()));
    for name in names {
        let index = column(schema, name)?;
        if indexes.contains(&index) {
            return twice(schema, index);
        }
        indexes.push(index);
    }
    if indexes.is_empty() {
        indexes.extend(0..schema.columns.len() as u16);
    }
    Ok(indexes)
}

/// Adds to a filter that a column compares so with a value.
///
/// # Errors
/// If there is no such column, or the value is of another kind.
pub fn compare(
    filter: &mut FilterBuilder,
    schema: &Schema,
    name: &str,
    comparison: Comparison,
    value: &ValueRef<'_>,
) -> Result<(), Error> {
    let index = column(schema, name)?;
    let fits = schema.columns[usize::from(index)].column_type.fit(value.borrowed());
    if fits == Err(ResultCode::WrongType) {
        return Err(Refusal::of_column(index)(ResultCode::WrongType).error_of_value(schema, value));
    }
    filter.compare(index, comparison, value);
    Ok(())
}

/// The encoded primary key of these values.
///
/// # Errors
/// If they do not fit.
pub fn key(schema: &Schema, values: &[ValueRef<'_>]) -> Result<Vec<u8>, Error> {
    let mut key = Vec::with_capacity(schema.primary_key.len() * size_of::<u64>());
    append_key(schema, values, &mut key).map(|()| key)
}

/// Like [`key`], into a buffer.
#[inline]
pub fn append_key(schema: &Schema, values: &[ValueRef<'_>], out: &mut Vec<u8>) -> Result<(), Error> {
    let columns = schema.primary_key.len();
    if values.len() != columns {
        let text = format!(
            "the primary key of table `{}` has {}, not {}",
            schema.name,
            counted(columns, "column"),
            values.len()
        );
        return error(ErrorCode::BadValue, text);
    }
    encode_key(schema, values, out).map_err(|refusal| match refusal.code {
        ResultCode::RowTooBig => Error { code: ErrorCode::KeyTooLarge, ..refusal.error(schema, None) },
        _ => {
            let place = schema.primary_key.iter().position(|&index| Some(index) == refusal.column);
            match place.and_then(|place| values.get(place)) {
                Some(value) => refusal.error_of_value(schema, value),
                None => refusal.error(schema, None),
            }
        }
    })
}

/// Where rows with this distribution key live.
///
/// # Errors
/// If the values do not fit.
pub fn distribution_key(schema: &Schema, values: &[ValueRef<'_>]) -> Result<KeyHash, Error> {
    let columns = schema.distribution_key.len();
    if values.len() != columns {
        let text =
            format!("the distribution key of table `{}` has {}", schema.name, counted(columns, "column"));
        return error(ErrorCode::BadValue, text);
    }
    hash_distribution_key(schema, values).map_err(|refusal| refusal.error(schema, None))
}

/// The value of a column that a new row does not name.
pub fn default_value(schema: &Schema, index: u16) -> Result<ValueRef<'_>, Error> {
    let column = &schema.columns[usize::from(index)];
    if schema.primary_key.contains(&index) || column.default.is_none() && !column.nullable {
        let text = format!("a row of table `{}` needs a value for column `{}`", schema.name, column.name);
        return error(ErrorCode::BadValue, text);
    }
    Ok(column.default_value())
}

/// The value as the column stores it. As in SQL, a time is rounded, CHAR is trimmed and BINARY is padded.
#[inline]
fn stored<'v>(schema: &Schema, index: u16, value: ValueRef<'v>) -> Result<ValueRef<'v>, Error> {
    if domain::is_plain(schema.column(index), &value) { Ok(value) } else { converted(schema, index, value) }
}

#[cold]
fn converted<'v>(schema: &Schema, index: u16, value: ValueRef<'v>) -> Result<ValueRef<'v>, Error> {
    let value = match fitted(schema, index, value)? {
        ValueRef::Text(text)
            if schema.has_normal_json()
                && schema.column(index).declared_type == DeclaredType::Json
                && let Some(normal) = without_false_decimals(&text) =>
        {
            normal.into()
        }
        other => other,
    };
    match domain::converted(schema, schema.column(index), &value)? {
        // The caller would not find the row by the key that it has given.
        Some(_) if schema.primary_key.contains(&index) => {
            Err(domain::refusal(schema, schema.column(index), &value))
        }
        other => Ok(other.unwrap_or(value)),
    }
}

fn fitted<'v>(schema: &Schema, index: u16, value: ValueRef<'v>) -> Result<ValueRef<'v>, Error> {
    match schema.column(index).fit(value.borrowed()) {
        Ok(ValueRef::Text(_) | ValueRef::Binary(_)) => Ok(value),
        Ok(number) => Ok(number.into_owned()),
        Err(code) => Err(Refusal::of_column(index)(code).error_of_value(schema, &value)),
    }
}

/// Key and body of a row.
pub fn row<'v>(
    schema: &Schema,
    named: impl Iterator<Item = Result<(&'v str, ValueRef<'v>), Error>>,
) -> Result<(Vec<u8>, Vec<u8>), Error> {
    // The leading columns, as long as they are named in their order, and then the others.
    let (mut values, mut others) = (Vec::with_capacity(schema.columns.len()), Vec::new());
    for given in named {
        let (name, value) = given?;
        if others.is_empty() && schema.columns.get(values.len()).is_some_and(|next| next.name == name) {
            values.push(stored(schema, values.len() as u16, value)?);
            continue;
        }
        let index = column(schema, name)?;
        let value = stored(schema, index, value)?;
        others.resize(schema.columns.len() - values.len(), None);
        if usize::from(index).checked_sub(values.len()).is_none_or(|at| others[at].replace(value).is_some()) {
            return twice(schema, index);
        }
    }
    let mut others = others.into_iter();
    for index in values.len()..schema.columns.len() {
        values.push(match others.next().flatten() {
            Some(value) => value,
            None => default_value(schema, index as u16)?,
        });
    }
    encode_row(schema, &values).map_err(|refusal| {
        match refusal.column.and_then(|index| values.get(usize::from(index))) {
            Some(value) => refusal.error_of_value(schema, value),
            None => refusal.error(schema, None),
        }
    })
}

/// An index of a table to be created: its name, its columns by name, and whether it is unique.
pub type NewIndex = (String, Vec<String>, bool);

/// A table to be created; id and version are yet to be given. Keys are columns by name; without a distribution key it is
/// the primary key.
///
/// # Errors
/// What is wrong with it.
pub fn table(
    name: String,
    columns: Vec<Column>,
    primary_key: &[String],
    distribution_key: &[String],
    indexes: Vec<NewIndex>,
) -> Result<Table, Error> {
    let bad = |text: String| Error::new(ErrorCode::BadTable, text);
    if Purpose::of(&name).is_hidden() {
        return Err(bad(format!("the table name `{name}` is reserved for temporary tables")));
    }
    let places = |names: &[String], what: &str| {
        let place = |key: &String| {
            let found = columns.iter().position(|column| column.name.eq_ignore_ascii_case(key));
            let missing = || bad(format!("table `{name}`: {what}: there is no column `{key}`"));
            found.map(|place| place as u16).ok_or_else(missing)
        };
        names.iter().map(place).collect::<Result<Vec<u16>, Error>>()
    };
    let primary_key = places(primary_key, "primary key")?;
    let distribution_key = match distribution_key.is_empty() {
        true => primary_key.clone(),
        false => places(distribution_key, "distribution key")?,
    };
    let mut table = Table { distribution_key, ..Table::new(name, columns, primary_key) };
    for (name, columns, unique) in indexes {
        let index = index(&table, &name, &columns, unique)?;
        table.indexes.push(index);
    }
    table.check().map_err(|invalid| bad(invalid.0))?;
    Ok(table)
}

/// An index of a table's columns.
///
/// # Errors
/// If there is no such column.
pub fn index(table: &Table, name: &str, columns: &[String], unique: bool) -> Result<Index, Error> {
    let place = |column: &String| {
        let missing = || format!("table `{}`: index `{name}`: there is no column `{column}`", table.name);
        table.column_index(column).ok_or_else(|| Error::new(ErrorCode::BadTable, missing()))
    };
    let columns = columns.iter().map(place).collect::<Result<Vec<u16>, Error>>()?;
    Ok(if unique { Index::unique(name, columns) } else { Index::new(name, columns) })
}

/// One operation as it is put together.
#[derive(Clone, Debug)]
pub struct Assembly {
    /// The operation; what is set of it directly is not checked.
    pub operation: Operation,
    /// What its result is read by.
    pub shape: Shape,
    /// Bytes of what was added, about.
    bytes: usize,
    assigned: Vec<u16>,
    /// If not, the key is hashed with the others of its request.
    is_hashed: bool,
    /// Becomes the expiry time when the operation is sent.
    pub time_to_live: Option<Duration>,
}

impl Assembly {
    /// An operation on the row with this key, by [`key`].
    ///
    /// # Errors
    /// If the key is none of the table's.
    pub fn new(kind: OperationKind, schema: &Arc<Schema>, key: Vec<u8>) -> Result<Assembly, Error> {
        Ok(Assembly::of_operation(Operation::new(kind, schema, key)?, schema, true))
    }

    /// Like [`Assembly::new`], but the operation may lack its hash until it is [`Assembled`].
    ///
    /// # Errors
    /// If the key is none of the table's.
    #[inline]
    pub fn unhashed(kind: OperationKind, schema: &Arc<Schema>, key: Vec<u8>) -> Result<Assembly, Error> {
        match hashing::is_batched(schema) {
            true => Ok(Assembly::of_operation(hashing::unhashed(kind, schema, key), schema, false)),
            false => Assembly::new(kind, schema, key),
        }
    }

    #[inline]
    fn of_operation(operation: Operation, schema: &Arc<Schema>, is_hashed: bool) -> Assembly {
        let shape =
            Shape { schema: schema.clone(), kind: operation.kind, before: Vec::new(), after: Vec::new() };
        Assembly { operation, shape, bytes: 0, assigned: Vec::new(), is_hashed, time_to_live: None }
    }

    /// An insert or write of a row, by column; those not named take their default.
    ///
    /// # Errors
    /// If the row is none of the table's; or the first of those given.
    pub fn of_row<'v>(
        kind: OperationKind,
        schema: &Arc<Schema>,
        named: impl Iterator<Item = Result<(&'v str, ValueRef<'v>), Error>>,
    ) -> Result<Assembly, Error> {
        let (key, body) = row(schema, named)?;
        Ok(Assembly::new(kind, schema, key)?.with_row(body))
    }

    /// Like [`Assembly::of_row`], but the operation may lack its hash until it is [`Assembled`].
    ///
    /// # Errors
    /// As [`Assembly::of_row`].
    pub fn unhashed_row<'v>(
        kind: OperationKind,
        schema: &Arc<Schema>,
        named: impl Iterator<Item = Result<(&'v str, ValueRef<'v>), Error>>,
    ) -> Result<Assembly, Error> {
        let (key, body) = row(schema, named)?;
        Ok(Assembly::unhashed(kind, schema, key)?.with_row(body))
    }

    /// An insert or write that SQL completes, because it fires triggers. It has no key, and its row lists the given columns as
    /// assignments. No data node accepts it.
    ///
    /// # Errors
    /// If a column does not exist or is named twice, or its value does not fit; or the first of those given.
    pub fn of_given_columns<'v>(
        kind: OperationKind,
        schema: &Arc<Schema>,
        named: impl Iterator<Item = Result<(&'v str, ValueRef<'v>), Error>>,
    ) -> Result<Assembly, Error> {
        let (mut given, mut row) = (vec![false; schema.columns.len()], Vec::new());
        for next in named {
            let (index, value) = next.and_then(|(name, value)| Ok((column(schema, name)?, value)))?;
            let value = match value {
                ValueRef::Null if schema.column(index).auto_increment => continue,
                // A trigger can replace it.
                ValueRef::Null => value,
                value => stored(schema, index, fitted(schema, index, value)?)?,
            };
            if std::mem::replace(&mut given[usize::from(index)], true) {
                return twice(schema, index);
            }
            Assignment { column: index, change: Change::Set(value) }.encode(&mut row);
        }
        let mut assembly =
            Assembly::of_operation(hashing::unhashed(kind, schema, Vec::new()), schema, true).with_row(row);
        let is_returned = |&at: &u16| {
            !given[usize::from(at)] && (schema.primary_key.contains(&at) || schema.column(at).auto_increment)
        };
        assembly.shape.after = (0..given.len() as u16).filter(is_returned).collect();
        if !assembly.shape.after.is_empty() {
            assembly.operation.after = Columns::List(assembly.shape.after.clone());
        }
        Ok(assembly)
    }

    /// Gives an insert or a write its encoded row.
    pub fn with_row(mut self, body: Vec<u8>) -> Assembly {
        self.bytes += body.len();
        self.operation.row = Some(body);
        self
    }

    /// Only if these hold.
    pub fn conditions(&mut self, conditions: FilterBuilder) {
        self.bytes += conditions.filter().0.len();
        self.operation.conditions = conditions;
    }

    /// Returns these columns of the row as it was; all, if none is named.
    ///
    /// # Errors
    /// As [`columns`].
    pub fn before(&mut self, names: &[String]) -> Result<(), Error> {
        self.return_old(names.iter().map(String::as_str))
    }

    /// Like [`Assembly::before`], for borrowed names.
    ///
    /// # Errors
    /// As [`columns`].
    pub fn return_old<'n>(&mut self, names: impl Iterator<Item = &'n str>) -> Result<(), Error> {
        projection(&self.shape.schema, names).map(|columns| self.return_old_by_index(columns))
    }

    /// Like [`Assembly::return_old`], for positions of columns.
    pub fn return_old_by_index(&mut self, columns: Vec<u16>) {
        self.operation.before = Columns::List(columns.clone());
        self.shape.before = columns;
    }

    /// Makes a read return its row as it is stored, for [`crate::whole_rows`] to decode.
    #[inline]
    pub fn return_whole_row(&mut self) {
        debug_assert_eq!(self.shape.kind, OperationKind::Read);
        self.shape.before.clear();
        self.operation.before = Columns::All;
    }

    /// Returns these columns of the row as it becomes; all, if none is named.
    ///
    /// # Errors
    /// As [`columns`].
    pub fn after(&mut self, names: &[String]) -> Result<(), Error> {
        self.return_new(names.iter().map(String::as_str))
    }

    /// Like [`Assembly::after`], for borrowed names.
    ///
    /// # Errors
    /// As [`columns`].
    pub fn return_new<'n>(&mut self, names: impl Iterator<Item = &'n str>) -> Result<(), Error> {
        self.shape.after = projection(&self.shape.schema, names)?;
        self.operation.after = Columns::List(self.shape.after.clone());
        Ok(())
    }

    /// Changes a column.
    ///
    /// # Errors
    /// If there is no such column, it is in the primary key or has been changed already, or the value does not fit.
    pub fn assign(&mut self, name: &str, change: Change<'_>) -> Result<(), Error> {
        let (schema, index) = (&self.shape.schema, self.assignable(name)?);
        self.bytes += 16;
        if let Change::Set(value) | Change::Append(value) | Change::Prepend(value) = &change {
            self.bytes += value.as_bytes().map_or(0, <[u8]>::len);
        }
        let change = match (change, &schema.column(index).declared_type) {
            (Change::Set(value), _) => Change::Set(stored(schema, index, fitted(schema, index, value)?)?),
            // A data node could not check a result that is stored in parts.
            (
                Change::Append(_) | Change::Prepend(_),
                of @ (DeclaredType::Json | DeclaredType::Geometry(_)),
            ) => {
                let text = format!("column `{name}` of table `{}` is {of}, and can only be set", schema.name);
                return error(ErrorCode::BadValue, text);
            }
            (change, _) => change,
        };
        self.fits()?;
        self.assigned.push(index);
        self.operation.assign(index, change);
        Ok(())
    }

    /// Like [`Assembly::assign`], for the result of an encoded expression.
    pub fn compute(&mut self, name: &str, expression: &[u8]) -> Result<(), Error> {
        let index = self.assignable(name)?;
        self.bytes += 16 + expression.len();
        self.assigned.push(index);
        self.operation.set_computed(index, expression);
        Ok(())
    }

    #[inline]
    fn assignable(&self, name: &str) -> Result<u16, Error> {
        let schema = &self.shape.schema;
        let index = column(schema, name)?;
        if self.assigned.contains(&index) {
            return twice(schema, index);
        }
        if schema.primary_key.contains(&index) {
            let text = format!(
                "column `{name}` of table `{}` is in the primary key and cannot be changed",
                schema.name
            );
            return error(ErrorCode::BadColumn, text);
        }
        Ok(index)
    }

    /// Whether it is a read that takes a lock, and so needs a transaction.
    pub fn locks(&self) -> bool {
        self.operation.kind == OperationKind::Read && self.operation.lock != LockMode::None
    }

    /// Looks whether it is small enough to be encoded.
    ///
    /// # Errors
    /// [`ErrorCode::TooLarge`].
    pub fn fits(&self) -> Result<(), Error> {
        let columns = 2 * (self.shape.before.len() + self.shape.after.len());
        // Room for lengths and the like.
        let most = self.shape.schema.written_bytes_max() + ROW_BYTES_MAX;
        if self.bytes + columns + 256 > most {
            let text = format!("an operation on table `{}` exceeds {most} bytes", self.shape.schema.name);
            return error(ErrorCode::TooLarge, text);
        }
        Ok(())
    }
}

/// The failure of the operation at this position of a request.
pub fn failure_of(index: usize, error: Error) -> Failure {
    Failure { operation: Some(index as u16), ..error.into() }
}

/// Refuses a request with too many operations.
pub fn check_count(operations: usize) -> Result<(), Error> {
    if operations > REQUEST_OPERATIONS_MAX {
        let text = format!("the request has {operations} operations; the limit is {REQUEST_OPERATIONS_MAX}");
        return error(ErrorCode::TooLarge, text);
    }
    Ok(())
}

/// Refuses a request whose operations exceed `most` bytes.
#[inline]
pub fn check_bytes(operations: &Operations, most: usize) -> Result<(), Error> {
    if operations.bytes.len() > most {
        return error(ErrorCode::TooLarge, format!("the request's operations exceed {most} bytes"));
    }
    Ok(())
}

/// Operations of a request, and the shapes of their results.
#[derive(Debug, Default)]
pub struct Assembled {
    /// The operations.
    pub operations: Operations,
    /// One for each of them.
    pub shapes: Vec<Shape>,
    /// A read among them takes a lock.
    pub locks: bool,
}

impl Assembled {
    /// All of these.
    ///
    /// # Errors
    /// The first one that is wrong, and how; or that they are too many or too large.
    pub fn new(given: impl ExactSizeIterator<Item = Result<Assembly, Error>>) -> Result<Assembled, Failure> {
        Assembled::of_drafts(given.map(|assembly| assembly.map(Draft::from)))
    }

    /// Like [`Assembled::new`], for drafts.
    ///
    /// # Errors
    /// As [`Assembled::new`].
    pub fn of_drafts(
        given: impl ExactSizeIterator<Item = Result<Draft, Error>>,
    ) -> Result<Assembled, Failure> {
        Assembled::with_name_check(given, None)
    }

    /// Like [`Assembled::of_drafts`]. Each write carries the check.
    pub fn with_name_check(
        given: impl ExactSizeIterator<Item = Result<Draft, Error>>,
        check: Option<NameCheck>,
    ) -> Result<Assembled, Failure> {
        Assembled::gather(given, check, |index, error| Err(failure_of(index, error)))
    }

    /// Those of these that are right, each to be done on its own, and for each of all what is wrong with it.
    ///
    /// # Errors
    /// That they are too many or too large.
    pub fn independent(
        given: impl ExactSizeIterator<Item = Result<Assembly, Error>>,
    ) -> Result<(Assembled, Vec<Option<Error>>), Failure> {
        Assembled::of_independent_drafts(given.map(|assembly| assembly.map(Draft::from)))
    }

    /// Like [`Assembled::independent`], for drafts.
    ///
    /// # Errors
    /// As [`Assembled::independent`].
    pub fn of_independent_drafts(
        given: impl ExactSizeIterator<Item = Result<Draft, Error>>,
    ) -> Result<(Assembled, Vec<Option<Error>>), Failure> {
        let mut wrong = vec![None; given.len().min(REQUEST_OPERATIONS_MAX)];
        let assembled = Assembled::gather(given, None, |index, error| {
            wrong[index] = Some(error);
            Ok(())
        })?;
        Ok((assembled, wrong))
    }

    fn gather(
        given: impl ExactSizeIterator<Item = Result<Draft, Error>>,
        check: Option<NameCheck>,
        mut is_wrong: impl FnMut(usize, Error) -> Result<(), Failure>,
    ) -> Result<Assembled, Failure> {
        check_count(given.len())?;
        let (mut assembled, mut most) = (Assembled::default(), TRANSACTION_BYTES_MAX);
        let mut unhashed = Unhashed::with_capacity(given.len());
        assembled.shapes.reserve(given.len());
        assembled.operations.bytes.reserve(given.len() * TYPICAL_OPERATION_BYTES);
        for (index, draft) in given.enumerate() {
            match draft {
                Ok(Draft::Read(schema, key)) => assembled.push_read(schema, &key, &mut unhashed),
                Ok(Draft::Assembly(assembly)) => match assembly.fits() {
                    Ok(()) => {
                        if assembly.bytes > ROW_BYTES_MAX && assembly.shape.schema.owns_parts() {
                            most = LARGE_REQUEST_BYTES_MAX;
                        }
                        assembled.push(assembly, check, &mut unhashed);
                    }
                    Err(error) => is_wrong(index, error)?,
                },
                Err(error) => is_wrong(index, error)?,
            }
            check_bytes(&assembled.operations, most).map_err(|error| failure_of(index, error))?;
        }
        unhashed.complete(&mut assembled.operations.bytes);
        Ok(assembled)
    }

    fn push(&mut self, assembly: Box<Assembly>, check: Option<NameCheck>, unhashed: &mut Unhashed) {
        self.locks |= assembly.locks();
        if !assembly.is_hashed {
            unhashed.push(self.operations.bytes.len(), &assembly.operation.key);
        }
        match check.filter(|_| assembly.shape.kind.writes()) {
            Some(check) => {
                assembly.operation.encode_with_prefix(&check.to_bytes(), &mut self.operations.bytes)
            }
            None => assembly.operation.encode(&mut self.operations.bytes),
        }
        self.operations.count += 1;
        self.shapes.push(assembly.shape);
    }

    fn push_read(&mut self, schema: Arc<Schema>, key: &[u8], unhashed: &mut Unhashed) {
        let (kind, lock, hash) = (OperationKind::Read, LockMode::None, KeyHash(Default::default()));
        let (table, schema_version) = (schema.id, schema.version);
        unhashed.push(self.operations.bytes.len(), key);
        OperationRef { kind, lock, table, schema_version, hash, key, body: &WHOLE_ROW_BODY }
            .encode(&mut self.operations.bytes);
        self.operations.count += 1;
        self.shapes.push(Shape { schema, kind, before: Vec::new(), after: Vec::new() });
    }
}
