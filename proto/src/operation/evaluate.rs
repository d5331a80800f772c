//! What an operation makes of a row. Pure: the row as it is goes in; what to do, the new body and the answer come out.
//!
//! In this order: an expired row is no row; whether there has to be one, or none; the conditions; the new row; the
//! answer. Conditions of a Read, Update or Delete are looked at only where there is a row, those of a Write always.

use std::cmp::Ordering;

use crate::{
    catalog::schema::Schema,
    ids::Version,
    limits::ROW_BYTES_MAX,
    operation::{
        Application, Assignment, Assignments, BodyRef, Change, OperationKind, OperationRef, Projection,
        filter::{Condition, FILTER_DEPTH_MAX, Filter},
        result::{Refusal, ResultCode, ResultHead, ReturnedRow},
    },
    row::{
        RowEditor, RowRef, check_row, collation::Collation, encode_body_with, large::STORED_ROW,
        value::ValueRef,
    },
    time::ClusterTime,
    wire::Malformed,
};

/// How versions of a key compare where one of them may come from an arena, which keeps the low 32 bits of the
/// number alone. Within an epoch a partition commits fewer than 2^31 write sets, so their wrapping difference tells.
pub fn compare_versions(a: Version, b: Version) -> Ordering {
    let number = (a.number as u32).wrapping_sub(b.number as u32) as i32;
    a.epoch.cmp(&b.epoch).then(number.cmp(&0))
}

/// A stored row, before it is interpreted by a schema.
#[derive(Clone, Copy, Debug)]
pub struct RawRow<'a> {
    /// The version of the schema that the body is laid out by.
    pub schema_version: u32,
    /// The row's version.
    pub version: Version,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
    /// The encoded key.
    pub key: &'a [u8],
    /// The encoded body.
    pub body: &'a [u8],
}

/// A row as an operation finds it.
#[derive(Clone, Copy, Debug)]
pub struct CurrentRow<'a> {
    /// The row.
    pub row: RowRef<'a>,
    /// The version of the schema that it is laid out by.
    pub schema_version: u32,
    /// Its version.
    pub version: Version,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
}

impl<'a> CurrentRow<'a> {
    /// A row of an arena.
    ///
    /// # Panics
    /// Panics if the stored row is none of the table's.
    #[inline(always)]
    pub fn stored(schema: &'a Schema, stored: impl Into<RawRow<'a>>) -> CurrentRow<'a> {
        let stored @ RawRow { schema_version, version, expiry, key, body } = stored.into();
        let row = RowRef::new(schema, schema_version, key, body);
        let row = row.unwrap_or_else(|error| panic!("table {}: {error} in {stored:?}", schema.name));
        CurrentRow { row, schema_version, version, expiry }
    }

    /// Whether it is there at this time.
    pub fn is_live(&self, now: ClusterTime) -> bool {
        self.expiry.0 == 0 || self.expiry > now
    }
}

/// What to do with the row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Nothing.
    Nothing,
    /// Put the key with the new body, laid out by the newest version of the schema.
    Put {
        /// When it expires; 0: never.
        expiry: ClusterTime,
    },
    /// Delete it.
    Delete,
}

/// Evaluates the SQL expressions that an operation carries, whose encoding this crate does not know.
pub trait Expressions {
    /// Whether a condition holds for the row. `None` declines the operation.
    fn holds(&self, expression: &[u8], row: &RowRef<'_>) -> Option<bool>;

    /// The new value of a column of the row. `None` declines the operation.
    fn value(&self, expression: &[u8], row: &RowRef<'_>, column: u16) -> Option<ValueRef<'static>>;

    /// Tests a whole row against a CHECK constraint. `None` leaves that to the data node.
    fn check(
        &self,
        _check: &crate::catalog::constraint::Check,
        _row: &RowRef<'_>,
    ) -> Option<Result<(), crate::error::Error>> {
        None
    }
}

/// The column of a [`Condition::Column`] whose value encodes an [expression](Expressions).
pub const EXPRESSION_COLUMN: u16 = u16::MAX;

/// The result of an operation whose [`Expressions`] have declined. Its sender then evaluates them itself.
pub(crate) const DECLINED: ResultCode = ResultCode::OutOfRange;

struct NoExpressions;

impl Expressions for NoExpressions {
    fn holds(&self, _: &[u8], _: &RowRef<'_>) -> Option<bool> {
        None
    }

    fn value(&self, _: &[u8], _: &RowRef<'_>, _: u16) -> Option<ValueRef<'static>> {
        None
    }
}

/// Evaluates an operation on the row that has its key, if there is one.
///
/// The new body of a [`Action::Put`] is left in `new_body`. In any case one result ([`ResultHead`] and its rows) is
/// appended to `result`. It has the version and expiry, and the row as it was, where they were asked for and there
/// was a row, also with [`ResultCode::AlreadyExists`] and [`ResultCode::ConditionFalse`].
///
/// # Errors
/// Why the operation is refused, which `result` says too.
#[inline]
pub fn evaluate(
    schema: &Schema,
    operation: &OperationRef<'_>,
    current: Option<&CurrentRow<'_>>,
    now: ClusterTime,
    new_body: &mut Vec<u8>,
    result: &mut Vec<u8>,
) -> Result<Action, Refusal> {
    evaluate_with(&NoExpressions, schema, operation, current, now, new_body, result)
}

/// Like [`evaluate`], for an operation that may carry expressions.
///
/// # Errors
/// As there.
pub fn evaluate_with(
    expressions: &dyn Expressions,
    schema: &Schema,
    operation: &OperationRef<'_>,
    current: Option<&CurrentRow<'_>>,
    now: ClusterTime,
    new_body: &mut Vec<u8>,
    result: &mut Vec<u8>,
) -> Result<Action, Refusal> {
    let start = result.len();
    let current = current.filter(|current| current.is_live(now));
    let evaluated = evaluate_live(expressions, schema, operation, current, new_body, result);
    if let Err(refusal) = evaluated {
        let with_row = [ResultCode::AlreadyExists, ResultCode::ConditionFalse].contains(&refusal.code);
        let body = operation.parse_body().ok().filter(|_| with_row);
        let answered = body.map(|body| {
            let (code, known) = (refusal.code, operation.schema_version);
            let answer = Answer { code, known, body: &body, current, after: None, changed: false };
            answer.append(result)
        });
        if !matches!(answered, Some(Ok(()))) {
            // The client can still return the row that caused the refusal, once it has the large values.
            let needs_parts = |missing: &Refusal| {
                missing.code == ResultCode::RowTooBig
                    && current.is_some_and(|current| current.row.has_references())
            };
            let refusal = answered.and_then(Result::err).filter(needs_parts).unwrap_or(refusal);
            result.truncate(start);
            let head = ResultHead::new(refusal.code);
            ResultHead { existed: current.is_some(), column: refusal.column, ..head }.encode(result);
            return Err(refusal);
        }
    }
    evaluated
}

/// Like [`evaluate`], for a [verbatim](crate::message::LockOptions::is_verbatim) write. The new body keeps the operation's version
/// of the schema, and deleting a missing row does nothing.
///
/// # Errors
/// If the row is not one of the table.
pub fn evaluate_verbatim(
    schema: &Schema,
    operation: &OperationRef<'_>,
    existed: bool,
    new_body: &mut Vec<u8>,
    result: &mut Vec<u8>,
) -> Result<Action, Refusal> {
    let action = operation.parse_body().map_err(Refusal::from).and_then(|body| match body.row {
        Some(row) => {
            new_body
                .extend_from_slice(check_row(schema, operation.schema_version, operation.key, row)?.body());
            Ok(Action::Put { expiry: body.expiry.unwrap_or_default() })
        }
        None if existed => Ok(Action::Delete),
        None => Ok(Action::Nothing),
    });
    let code = action.map_or_else(|refusal| refusal.code, |_| ResultCode::Ok);
    let changed = action.is_ok_and(|action| action != Action::Nothing);
    ResultHead { existed, changed, ..ResultHead::new(code) }.encode(result);
    action
}

fn evaluate_live(
    expressions: &dyn Expressions,
    schema: &Schema,
    operation: &OperationRef<'_>,
    current: Option<&CurrentRow<'_>>,
    new_body: &mut Vec<u8>,
    result: &mut Vec<u8>,
) -> Result<Action, Refusal> {
    if !(1..=schema.version).contains(&operation.schema_version) || operation.table != schema.id {
        return Err(ResultCode::SchemaChanged.into());
    }
    let body = operation.parse_body()?;
    if body.aggregates.is_some() {
        return Err(Malformed("single-row read: aggregates are not allowed").into());
    }
    match (operation.kind, current) {
        (OperationKind::Read | OperationKind::Update | OperationKind::Delete, None) => {
            return Err(ResultCode::NotFound.into());
        }
        (OperationKind::Insert, Some(_)) => return Err(ResultCode::AlreadyExists.into()),
        _ => {}
    }
    if !all_hold(expressions, &body.conditions, current, FILTER_DEPTH_MAX)? {
        return Err(ResultCode::ConditionFalse.into());
    }
    let action = match operation.kind {
        // Of a range there is nothing to be evaluated: whoever keeps the locks has locked it.
        OperationKind::Read | OperationKind::LockRange => Action::Nothing,
        OperationKind::Delete => Action::Delete,
        OperationKind::Insert | OperationKind::Update | OperationKind::Write => {
            let kept = build(expressions, schema, operation, &body, current, new_body)?;
            Action::Put { expiry: body.expiry.unwrap_or(kept) }
        }
    };
    let after = match action {
        Action::Put { .. } => Some(RowRef::new(schema, schema.version, operation.key, new_body)?),
        _ => None,
    };
    let changed = match (action, current, &after) {
        (Action::Put { expiry }, Some(current), Some(after)) => {
            if current.row.has_references() {
                check_comparable(&current.row, after)?;
            }
            current.expiry != expiry || !current.row.has_values_of(after)?
        }
        (action, ..) => action != Action::Nothing,
    };
    let known = operation.schema_version;
    Answer { code: ResultCode::Ok, known, body: &body, current, after, changed }.append(result)?;
    Ok(action)
}

/// Refuses to replace a reference by a value of the same length: only its parts can tell whether that changes the row.
fn check_comparable(before: &RowRef<'_>, after: &RowRef<'_>) -> Result<(), Refusal> {
    for (column, value) in after.movable_values() {
        if before.reference(column).is_some_and(|reference| reference.length as usize == value.len()) {
            return Err(Refusal::of_column(column)(ResultCode::RowTooBig));
        }
    }
    Ok(())
}

/// Builds the row that an Insert, Update or Write leaves, and gives the expiry that it has if the operation says
/// nothing about it. Columns that came after the version that the operation knows are left as they are.
fn build(
    expressions: &dyn Expressions,
    schema: &Schema,
    operation: &OperationRef<'_>,
    body: &BodyRef<'_>,
    current: Option<&CurrentRow<'_>>,
    new_body: &mut Vec<u8>,
) -> Result<ClusterTime, Refusal> {
    // An Update has no row; a Write has both and keeps to the assignments where there is a row to change.
    if let Some(current) = current.filter(|_| body.row.is_none() || body.assignments.is_some()) {
        let mut editor = RowEditor::new(&current.row, new_body)?;
        assign(expressions, &mut editor, &current.row, &body.assignments.unwrap_or_default())?;
        check_size(schema, operation, new_body)?;
        return Ok(current.expiry);
    }
    let row = body.row.ok_or(Malformed("operation body: missing row"))?;
    let row = check_row(schema, operation.schema_version, operation.key, row)?;
    let later = row.later_columns();
    new_body.clear();
    if row.has_newest_layout() {
        new_body.extend_from_slice(row.body());
    } else {
        let value_of = |column: u16| {
            let from = current.filter(|_| later.contains(&column)).map_or(&row, |current| &current.row);
            from.value(column)
        };
        encode_body_with(schema, value_of, new_body)?;
        check_size(schema, operation, new_body)?;
    }
    Ok(ClusterTime(0))
}

fn check_size(schema: &Schema, operation: &OperationRef<'_>, body: &[u8]) -> Result<(), Refusal> {
    if operation.key.len() + body.len() > schema.row_bytes_max() {
        return Err(ResultCode::RowTooBig.into());
    }
    Ok(())
}

/// The projection that returns a row with its references.
const STORED: Projection<'static> = Projection::Columns(&STORED_ROW.to_le_bytes());

/// What goes into a result.
struct Answer<'a> {
    code: ResultCode,
    /// The version of the schema that is known to who asks.
    known: u32,
    body: &'a BodyRef<'a>,
    current: Option<&'a CurrentRow<'a>>,
    after: Option<RowRef<'a>>,
    changed: bool,
}

impl Answer<'_> {
    fn append(&self, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let asked = self.current.filter(|_| self.body.version);
        let before = self.current.filter(|_| self.body.before != Projection::None);
        let after = self.after.filter(|_| self.body.after != Projection::None);
        ResultHead {
            existed: self.current.is_some(),
            changed: self.changed,
            version: asked.map(|current| current.version),
            expiry: asked.map_or(ClusterTime(0), |current| current.expiry),
            before: before.is_some(),
            after: after.is_some(),
            ..ResultHead::new(self.code)
        }
        .encode(out);
        if let Some(current) = before {
            append_row(&current.row, current.schema_version, self.known, &self.body.before, out)?;
        }
        if let Some(row) = after {
            append_row(&row, row.schema().version, self.known, &self.body.after, out)?;
        }
        Ok(())
    }
}

/// Appends a row, or what is asked for of it, as [`ReturnedRow::parse`] reads it. One of a later version of the schema than is
/// `known` to who asks is laid out by that.
///
/// # Errors
/// If the projection names a column that there is not.
///
/// # Panics
/// Panics if nothing is asked for.
pub fn append_row(
    row: &RowRef<'_>,
    schema_version: u32,
    known: u32,
    projection: &Projection<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    match *projection {
        Projection::None => panic!("no row is to be returned"),
        Projection::All if schema_version > known => {
            let mut body = Vec::new();
            row.encode_as_of(known, &mut body)?;
            ReturnedRow::encode_whole(known, &body, out);
            Ok(())
        }
        Projection::All if row.has_references() => Err(ResultCode::RowTooBig.into()),
        Projection::All | STORED => {
            ReturnedRow::encode_whole(schema_version, row.body(), out);
            Ok(())
        }
        Projection::Columns(_) => ReturnedRow::encode_values(out, |out| {
            let start = out.len();
            for column in projection.columns() {
                // Named again and again, a column could fill any memory.
                if out.len() - start > row.schema().row_bytes_max() + ROW_BYTES_MAX {
                    return Err(ResultCode::RowTooBig.into());
                }
                row.value(column)?.encode(out);
            }
            Ok(())
        }),
    }
}

/// Appends the result of a scanned row: its key, and what the scan's body asks for.
///
/// # Errors
/// As [`append_row`]. `out` is then as it was.
pub fn append_scanned(
    current: &CurrentRow<'_>,
    known: u32,
    body: &BodyRef<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let start = out.len();
    ResultHead {
        existed: true,
        version: body.version.then_some(current.version),
        expiry: if body.version { current.expiry } else { ClusterTime(0) },
        key: (body.before == Projection::All).then_some(current.row.key()),
        before: body.before != Projection::None,
        ..ResultHead::new(ResultCode::Ok)
    }
    .encode(out);
    if body.before != Projection::None {
        let appended = append_row(&current.row, current.schema_version, known, &body.before, out);
        return appended.inspect_err(|_| out.truncate(start));
    }
    Ok(())
}

/// Appends the result of a scanned row whose conditions or projection need a large value. It has the code
/// [`ResultCode::RowTooBig`], the key and the stored row, and the client reads the row again by key.
pub fn append_deferred(current: &CurrentRow<'_>, out: &mut Vec<u8>) {
    let key = Some(current.row.key());
    ResultHead { existed: true, key, before: true, ..ResultHead::new(ResultCode::RowTooBig) }.encode(out);
    ReturnedRow::encode_whole(current.schema_version, current.row.body(), out);
}

/// Whether all conditions of a list hold for the row, or for there being none.
///
/// # Errors
/// If the list is malformed, or compares a column with a value of another type.
pub fn holds(filter: &Filter<'_>, current: Option<&CurrentRow<'_>>) -> Result<bool, Refusal> {
    all_hold(&NoExpressions, filter, current, FILTER_DEPTH_MAX)
}

/// Like [`holds`], for a filter that may carry expressions.
///
/// # Errors
/// As there, and `DECLINED`.
pub fn holds_with(
    expressions: &dyn Expressions,
    filter: &Filter<'_>,
    row: &CurrentRow<'_>,
) -> Result<bool, Refusal> {
    all_hold(expressions, filter, Some(row), FILTER_DEPTH_MAX)
}

fn all_hold(
    expressions: &dyn Expressions,
    filter: &Filter<'_>,
    current: Option<&CurrentRow<'_>>,
    depth: usize,
) -> Result<bool, Refusal> {
    for condition in filter.conditions() {
        if !condition_holds(expressions, &condition?, current, depth)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn condition_holds(
    expressions: &dyn Expressions,
    condition: &Condition<'_>,
    current: Option<&CurrentRow<'_>>,
    depth: usize,
) -> Result<bool, Refusal> {
    let get = |column: u16| current.map_or(Ok(ValueRef::Null), |current| current.row.value(column));
    let is_null = |column: u16| match get(column) {
        Err(refusal) if refusal.code == ResultCode::RowTooBig => Ok(false),
        value => value.map(|value| value.is_null()),
    };
    let deeper = || depth.checked_sub(1).ok_or(Refusal::from(Malformed("conditions: nested too deep")));
    Ok(match condition {
        Condition::Column { column: EXPRESSION_COLUMN, value: ValueRef::Binary(expression), .. } => {
            current.and_then(|current| expressions.holds(expression, &current.row)).ok_or(DECLINED)?
        }
        Condition::Column { column, comparison, value } => {
            let order = match (&get(*column)?, value) {
                (ValueRef::Text(text), ValueRef::Text(other)) => {
                    let definition =
                        current.and_then(|row| row.row.schema().columns.get(usize::from(*column)));
                    let collation = definition.map_or(Collation::Binary, |column| column.collation);
                    Some(collation.compare(text, other))
                }
                (found, value) => found.compare(value).map_err(Refusal::of_column(*column))?,
            };
            order.is_some_and(|order| comparison.holds(order))
        }
        Condition::IsNull(column) => current.is_some() && is_null(*column)?,
        Condition::IsNotNull(column) => !is_null(*column)?,
        Condition::Exists => current.is_some(),
        Condition::Absent => current.is_none(),
        Condition::Version { comparison, version } => {
            current.is_some_and(|current| comparison.holds(compare_versions(current.version, *version)))
        }
        Condition::Token(token) => current.is_some_and(|current| current.version.token() == *token),
        Condition::All(list) => all_hold(expressions, list, current, deeper()?)?,
        Condition::Any(list) => {
            let depth = deeper()?;
            for condition in list.conditions() {
                if condition_holds(expressions, &condition?, current, depth)? {
                    return Ok(true);
                }
            }
            false
        }
    })
}

/// Carries the assignments out, one after the other: each sees what those before it did.
fn assign(
    expressions: &dyn Expressions,
    editor: &mut RowEditor<'_>,
    old: &RowRef<'_>,
    assignments: &Assignments<'_>,
) -> Result<(), Refusal> {
    for assignment in assignments.with_applications() {
        let (Assignment { column, change }, application) = assignment?;
        let change = match (application, change) {
            (Application::IfChanged, _) if old.has_values_of(&editor.row())? => continue,
            (Application::Computed, Change::Append(ValueRef::Binary(expression))) => {
                Change::Set(expressions.value(&expression, &editor.row(), column).ok_or(DECLINED)?)
            }
            (_, change) => change,
        };
        let refuse = Refusal::of_column(column);
        if let Change::Set(value) = change {
            editor.set(column, value)?;
            continue;
        }
        let row = editor.row();
        let now = row.value(column)?;
        let value = match change {
            _ if now.is_null() => ValueRef::Null,
            Change::Set(_) => unreachable!("dealt with above"),
            Change::Add(number) => add(&now, &number).map_err(refuse)?,
            Change::Append(bytes) => join(&now, &now, &bytes).map_err(refuse)?,
            Change::Prepend(bytes) => join(&now, &bytes, &now).map_err(refuse)?,
            Change::Increment(number) => {
                count(&now, |counter| counter.wrapping_add(number)).map_err(refuse)?
            }
            Change::Decrement(number) => {
                count(&now, |counter| counter.saturating_sub(number)).map_err(refuse)?
            }
        };
        let value = value.into_owned();
        editor.set(column, value)?;
    }
    Ok(())
}

/// The sum: NULL if `number` is, a float if one of them is, else an integer, which its column may yet refuse.
fn add(now: &ValueRef<'_>, number: &ValueRef<'_>) -> Result<ValueRef<'static>, ResultCode> {
    let as_float = |value: &ValueRef<'_>| match *value {
        ValueRef::Float(value) => Ok(value),
        ref value => value.as_integer().map(|value| value as f64).ok_or(ResultCode::WrongType),
    };
    match (now.as_integer(), number.as_integer()) {
        _ if number.is_null() => Ok(ValueRef::Null),
        (Some(a), Some(b)) => match a + b {
            sum if (0..=i128::from(u64::MAX)).contains(&sum) => Ok(ValueRef::UInt(sum as u64)),
            sum => i64::try_from(sum).map(ValueRef::Int).map_err(|_| ResultCode::OutOfRange),
        },
        // An integer column takes integers alone.
        (Some(_), None) => Err(ResultCode::WrongType),
        _ => Ok(ValueRef::Float(as_float(now)? + as_float(number)?)),
    }
}

/// The bytes of both, of the type of `now`, the column's value; NULL if one is.
fn join(
    now: &ValueRef<'_>,
    first: &ValueRef<'_>,
    second: &ValueRef<'_>,
) -> Result<ValueRef<'static>, ResultCode> {
    if first.is_null() || second.is_null() {
        return Ok(ValueRef::Null);
    }
    match (now, first, second) {
        (ValueRef::Text(_), ValueRef::Text(first), ValueRef::Text(second)) => {
            Ok(ValueRef::from([first.as_ref(), second.as_ref()].concat()))
        }
        (ValueRef::Binary(_), first, second) => {
            let first = first.as_bytes().ok_or(ResultCode::WrongType)?;
            let second = second.as_bytes().ok_or(ResultCode::WrongType)?;
            Ok(ValueRef::from([first, second].concat()))
        }
        _ => Err(ResultCode::WrongType),
    }
}

/// Counts in ASCII digits as memcached 1.6 does (`do_add_delta` in memcached.c): white space before the number and
/// anything after white space behind it is passed over; a number that gets shorter is padded with spaces to the old length.
fn count(now: &ValueRef<'_>, step: impl FnOnce(u64) -> u64) -> Result<ValueRef<'static>, ResultCode> {
    let bytes = now.as_bytes().ok_or(ResultCode::WrongType)?;
    // C's isspace, which knows the vertical tab too.
    let is_space = |byte: &u8| byte.is_ascii_whitespace() || *byte == 0x0b;
    let number = &bytes[bytes.iter().take_while(|byte| is_space(byte)).count()..];
    let number = number.split(is_space).next().unwrap_or_default();
    let number = number.strip_prefix(b"+").unwrap_or(number);
    if number.is_empty() || !number.iter().all(u8::is_ascii_digit) {
        return Err(ResultCode::NotANumber);
    }
    let digits = |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'));
    let counter = number.iter().try_fold(0u64, digits).ok_or(ResultCode::NotANumber)?;
    let mut text = step(counter).to_string();
    text.extend(std::iter::repeat_n(' ', bytes.len().saturating_sub(text.len())));
    Ok(match now {
        ValueRef::Text(_) => ValueRef::from(text),
        _ => ValueRef::from(text.into_bytes()),
    })
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
mod tests;
