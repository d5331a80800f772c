//! Builds the Rust client's operations from SQL values, and runs them.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use smallvec::SmallVec;
use twofold_client::{Comparison, Condition, Lock, Operation, ValueRef};
use twofold_client_driver::assemble;
use twofold_expr::{
    declared::{Computed, Declared},
    defaults::{Omitted, clock_for, current_time, updated_columns},
    expression::{Binary, tree::Expr, typing::datum_type},
    program::RowExpressions,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{error::counted, limits::REQUEST_OPERATIONS_MAX};

use crate::{Call, Connection, Error, Handle, Outcomes, Result, Table, Transaction, Value};

/// Declares an enum that other languages pass by the position of its variant.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident, $text:literal { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// The variant at this position.
            #[inline]
            pub fn from_number(number: u32) -> Result<$name> {
                let variant = [$($name::$variant),*].get(number as usize).copied();
                variant.ok_or_else(|| Error::misuse(format!("{number} is not a valid {}", $text)))
            }
        }
    };
}

numbered! {
    /// What an operation does.
    Kind, "kind of operation" {
        /// Returns the row, if it exists.
        Read,
        /// The same, with a shared lock.
        ReadForShare,
        /// The same, with an exclusive lock.
        ReadForUpdate,
        /// Inserts a row that must not exist.
        Insert,
        /// Inserts or replaces a row.
        Put,
        /// Changes a row that must exist.
        Update,
        /// The same, and returns the new row.
        UpdateReturning,
        /// Deletes a row that must exist.
        Delete,
    }
}

numbered! {
    /// What a [`Term`] does with its column.
    Role, "role of a term" {
        /// Assigns the value.
        Set,
        /// Adds the value.
        Add,
        /// Requires `=`, or IS NULL.
        Equal,
        /// Requires `<>`, or IS NOT NULL.
        NotEqual,
        /// Requires `<`.
        Less,
        /// Requires `<=`.
        LessOrEqual,
        /// Requires `>`.
        Greater,
        /// Requires `>=`.
        GreaterOrEqual,
    }
}

numbered! {
    /// How a batch runs.
    Mode, "mode" {
        /// On a connection, each operation as its own transaction.
        Independent,
        /// On a connection, as one transaction.
        Atomic,
        /// As a statement of a transaction.
        Statement,
        /// As the last statement of a transaction, with its commit.
        Commit,
    }
}

/// An assignment or a condition.
#[derive(Clone, PartialEq, Debug)]
pub struct Term<'a> {
    /// The column's name.
    pub column: &'a str,
    /// What is done with it.
    pub role: Role,
    /// The operand.
    pub value: Value<'a>,
}

impl Term<'_> {
    pub(crate) fn condition(&self, table: &Table) -> Result<Condition> {
        let value = table.column(self.column)?.operand(&self.value)?;
        let comparison = match self.role {
            Role::Set | Role::Add => {
                return Err(Error::misuse("a scan takes conditions, but no assignments"));
            }
            Role::Equal if value.is_null() => return Ok(Condition::is_null(self.column)),
            Role::NotEqual if value.is_null() => return Ok(Condition::is_not_null(self.column)),
            Role::Equal => Comparison::Equal,
            Role::NotEqual => Comparison::NotEqual,
            Role::Less => Comparison::Less,
            Role::LessOrEqual => Comparison::LessOrEqual,
            Role::Greater => Comparison::Greater,
            Role::GreaterOrEqual => Comparison::GreaterOrEqual,
        };
        Ok(Condition::compare(self.column, comparison, value))
    }

    fn assigns(&self, table: &Table, position: u16) -> bool {
        matches!(self.role, Role::Set | Role::Add)
            && table.stored.schema().column_index(self.column) == Some(position)
    }
}

/// The operations of one request.
pub struct Batch {
    operations: Vec<Operation>,
    /// As in [`Outcomes`].
    tables: Vec<(Arc<Table>, usize)>,
    /// The handle of the last table.
    latest: Option<Handle>,
}

impl Batch {
    /// A batch for this number of operations, unless they are too many.
    pub fn new(count: usize) -> Result<Batch> {
        if count > REQUEST_OPERATIONS_MAX {
            let text = format!("the request has {count} operations; the limit is {REQUEST_OPERATIONS_MAX}");
            return Err(Error::new(twofold_client::ErrorCode::TooLarge, text));
        }
        Ok(Batch { operations: Vec::with_capacity(count), tables: Vec::new(), latest: None })
    }

    /// Adds an operation. An insert or put has no `key`, because its terms set those columns too.
    pub fn push(&mut self, table: Handle, kind: Kind, key: &[Value<'_>], terms: &[Term<'_>]) -> Result<()> {
        let operation = Some(self.operations.len());
        let located = |error| Error { operation, ..error };
        if self.latest != Some(table) {
            self.tables.push((table.get().map_err(located)?, 0));
            self.latest = Some(table);
        }
        let (table, count) = self.tables.last_mut().expect("the latest table is listed");
        self.operations.push(build(table, kind, key, terms).map_err(located)?);
        *count += 1;
        Ok(())
    }

    /// Runs the batch on `target`, which is a connection or a transaction, depending on the mode.
    pub fn run(self, target: Handle, mode: Mode) -> Result<Call<Outcomes>> {
        let Batch { operations, tables, .. } = self;
        let check = |connection: &Arc<Connection>| {
            let is_own = tables.iter().all(|(table, _)| Arc::ptr_eq(&table.connection, connection));
            is_own.then_some(()).ok_or_else(|| Error::misuse("the table belongs to another connection"))
        };
        if matches!(mode, Mode::Statement | Mode::Commit) {
            let transaction = target.get::<Transaction>()?;
            check(&transaction.connection)?;
            let call = transaction.execute(operations, mode == Mode::Commit)?;
            return Ok(
                call.map(|outcomes| Outcomes { tables, results: outcomes.into_iter().map(Ok).collect() })
            );
        }
        let connection = target.get::<Connection>()?;
        check(&connection)?;
        connection.call(|live| async move {
            let results = match mode {
                _ if operations.is_empty() => Vec::new(),
                Mode::Independent => live.cluster.batch(operations).await?,
                _ => Box::pin(live.cluster.transaction(operations))
                    .await?
                    .outcomes
                    .into_iter()
                    .map(Ok)
                    .collect(),
            };
            Ok(Outcomes { tables, results })
        })
    }
}

#[inline]
fn build(table: &Table, kind: Kind, key: &[Value<'_>], terms: &[Term<'_>]) -> Result<Operation> {
    let stored = &table.stored;
    let read = || {
        let read = stored.read(stored_key(table, key)?);
        Ok::<_, Error>(if table.is_whole { read } else { read.columns(table.names()) })
    };
    let mut operation = match kind {
        Kind::Insert | Kind::Put if !key.is_empty() || terms.iter().any(|term| term.role != Role::Set) => {
            return Err(Error::misuse("an insert or put takes only the values of its columns"));
        }
        Kind::Insert => return Ok(stored.insert(new_row(table, terms)?)),
        Kind::Put => return Ok(stored.write(new_row(table, terms)?)),
        Kind::Read => read()?,
        Kind::ReadForShare => read()?.lock(Lock::Shared),
        Kind::ReadForUpdate => read()?.lock(Lock::Exclusive),
        Kind::Update => stored.update(stored_key(table, key)?),
        Kind::UpdateReturning => stored.update(stored_key(table, key)?).returning_new(table.names()),
        Kind::Delete => stored.delete(stored_key(table, key)?),
    };
    for term in terms {
        operation = match term.role {
            Role::Set => operation.set(term.column, table.column(term.column)?.store(&term.value)?),
            Role::Add => add(operation, table, term)?,
            _ => operation.when(term.condition(table)?),
        };
    }
    if matches!(kind, Kind::Update | Kind::UpdateReturning) {
        touch(operation, table, terms)
    } else {
        Ok(operation)
    }
}

#[inline]
fn stored_key<'v>(table: &Table, key: &'v [Value<'_>]) -> Result<SmallVec<[ValueRef<'v>; 2]>> {
    let schema = table.stored.schema();
    if key.len() != schema.primary_key.len() {
        let (name, columns) = (&schema.name, counted(schema.primary_key.len(), "column"));
        return Err(Error::bad_value(format!(
            "the primary key of table `{name}` has {columns}, not {}",
            key.len()
        )));
    }
    let mut values = SmallVec::new();
    for (&at, value) in schema.primary_key.iter().zip(key) {
        values.push(table.all[usize::from(at)].operand(value)?);
    }
    Ok(values)
}

/// The given columns, and the defaults that the Rust client does not apply.
fn new_row<'t>(table: &'t Table, terms: &[Term<'t>]) -> Result<Vec<(&'t str, ValueRef<'t>)>> {
    let given = |term: &Term<'t>| Ok((term.column, table.column(term.column)?.store(&term.value)?));
    let mut row = terms.iter().map(given).collect::<Result<Vec<_>>>()?;
    if row.len() == table.all.len() {
        return Ok(row);
    }
    let now = wall_clock();
    let assigned: Vec<u16> =
        terms.iter().filter_map(|term| table.stored.schema().column_index(term.column)).collect();
    for (_, column) in (0..).zip(&table.all).filter(|(at, _)| !assigned.contains(at)) {
        let Declared { auto_increment, computed, sql_type, .. } = column.declared;
        if auto_increment || computed == Some(Computed::Default) {
            return Err(
                column.refusal("needs a value: only API nodes generate ids and evaluate default expressions")
            );
        }
        let value = match Omitted::of(&column.stored, &column.declared) {
            Omitted::CurrentTime => time_for(table, sql_type, now)?,
            Omitted::Constant(value) if column.stored.default.is_some() => value,
            Omitted::FirstMember(member) => member.into(),
            // The Rust client supplies NULL, or refuses the row.
            Omitted::Constant(_) | Omitted::Counter | Omitted::Expression | Omitted::Missing => continue,
        };
        row.push((column.name(), value));
    }
    Ok(row)
}

/// Applies ON UPDATE CURRENT_TIMESTAMP.
fn touch(mut operation: Operation, table: &Table, terms: &[Term<'_>]) -> Result<Operation> {
    let (columns, mut now) = (table.all.iter().map(|column| &column.declared), None);
    let is_assigned = |at| terms.iter().any(|term| term.assigns(table, at));
    for (at, sql_type) in updated_columns(columns, &table.stored.schema().primary_key, is_assigned) {
        let value = time_for(table, sql_type, *now.get_or_insert_with(wall_clock))?;
        operation = operation.set_on_update(at, value);
    }
    Ok(operation)
}

/// The value of CURRENT_TIMESTAMP for a column of this type.
fn time_for(table: &Table, sql_type: SqlType, now: i64) -> Result<ValueRef<'static>> {
    let zone = TimeZone::global(&table.connection.live()?.cluster.globals());
    Ok(current_time(clock_for(sql_type, now, &zone), sql_type))
}

/// Microseconds since 1970.
fn wall_clock() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as i64
}

/// Adds to a column. If its declared type is narrower than its storage, the primary evaluates `column + amount` as it does for SQL.
fn add(operation: Operation, table: &Table, term: &Term<'_>) -> Result<Operation> {
    let (position, column) =
        (assemble::column(table.stored.schema(), term.column)?, table.column(term.column)?);
    let sql_type = column.declared.sql_type;
    if !sql_type.is_number() || term.value == Value::Null {
        return Err(column.refusal("adding needs a numeric column and a number"));
    }
    let amount = column.operand(&term.value)?;
    let is_plain =
        matches!(sql_type, SqlType::Integer { bytes: 1 | 2 | 4 | 8, .. } | SqlType::Float | SqlType::Double);
    if is_plain && column.declared.format == Default::default() {
        return Ok(operation.add(term.column, amount));
    }
    let amount = Datum::from_column(amount, column.stored.column_type, sql_type);
    let amount = Expr::Constant(amount.clone(), datum_type(&amount));
    let sum = Expr::binary(Binary::Add, Expr::Column(position.into(), sql_type), amount);
    let sum = RowExpressions::encode(&sum, table.connection.live()?.cluster.version());
    let refusal =
        || column.refusal("this cluster's data nodes cannot add to it; read and set it in a transaction");
    Ok(operation.set_computed(term.column, &sum.ok_or_else(refusal)?))
}
