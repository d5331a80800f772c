//! Requests in protobuf → operations, checked against the tables.

use smallvec::SmallVec;
use twofold_apinode_common::auth::access::Permitted;
use twofold_client_driver::{
    assemble::{self, Assembly, column},
    draft::Draft,
};
use twofold_cluster_client::request::{Isolation, Options};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    Durability,
    catalog::schema::{ColumnType, Schema},
    error::{Error, ErrorCode},
    ids::{Epoch, Version},
    operation::{
        Change, LockMode, OperationKind,
        filter::{Comparison, FILTER_DEPTH_MAX, FilterBuilder},
    },
    row::value::ValueRef,
    time::{ClusterTime, Duration},
};
use twofold_sql_accounts::privilege::{Privilege, Privileges};

use super::{
    automatic::{self, Automatic},
    operation::{Expiry, Field, Operation, Part, unchecked_value},
    resolver::Resolver,
};

fn error<T>(code: ErrorCode, text: impl Into<String>) -> Result<T, Error> {
    Err(Error::new(code, text))
}

/// The value.
///
/// # Errors
/// If it is none, or no number.
pub fn value(value: &pb::Value) -> Result<ValueRef<'_>, Error> {
    check(unchecked_value(value))
}

#[inline]
fn check(value: Option<ValueRef<'_>>) -> Result<ValueRef<'_>, Error> {
    match value {
        Some(ValueRef::Float(value)) if !value.is_finite() => {
            error(ErrorCode::BadValue, format!("{value} is not a finite number"))
        }
        Some(value) => Ok(value),
        None => error(ErrorCode::BadValue, "a value is not set; use null_value for NULL"),
    }
}

/// Like [`value`].
#[inline]
pub(crate) fn value_of<'f>(field: &'f Field<'_>) -> Result<ValueRef<'f>, Error> {
    check(field.value.as_ref().map(ValueRef::borrowed))
}

fn values(given: &[pb::Value]) -> Result<Vec<ValueRef<'_>>, Error> {
    given.iter().map(value).collect()
}

/// The columns that are named, or all.
///
/// # Errors
/// If there is no such column, or it is named twice.
pub fn columns(schema: &Schema, named: Option<&pb::Columns>) -> Result<Vec<u16>, Error> {
    assemble::columns(schema, named.map_or(&[], |columns| &columns.names))
}

/// The conditions.
///
/// # Errors
/// What is wrong with them.
pub fn conditions(schema: &Schema, conditions: &[pb::Condition]) -> Result<FilterBuilder, Error> {
    condition_list(schema, conditions, FILTER_DEPTH_MAX)
}

fn condition_list(schema: &Schema, list: &[pb::Condition], depth: usize) -> Result<FilterBuilder, Error> {
    use pb::condition::Kind;
    let mut builder = FilterBuilder::new();
    for condition in list {
        let inner = |list: &pb::condition::List| match depth.checked_sub(1) {
            Some(depth) => condition_list(schema, &list.conditions, depth),
            None => error(
                ErrorCode::Malformed,
                format!("conditions are nested more than {FILTER_DEPTH_MAX} levels deep"),
            ),
        };
        match &condition.kind {
            Some(Kind::Compare(compare)) => {
                let Some(against) = &compare.value else {
                    return error(
                        ErrorCode::BadValue,
                        format!("a condition on `{}` has no value", compare.column),
                    );
                };
                let comparison = comparison(compare.comparator())?;
                assemble::compare(&mut builder, schema, &compare.column, comparison, &value(against)?)?;
            }
            Some(Kind::IsNull(name)) => {
                builder.is_null(column(schema, name)?);
            }
            Some(Kind::IsNotNull(name)) => {
                builder.is_not_null(column(schema, name)?);
            }
            Some(Kind::Exists(true)) => {
                builder.exists();
            }
            Some(Kind::Exists(false)) => {
                builder.absent();
            }
            Some(Kind::Version(is)) => {
                let version = is.version.unwrap_or_default();
                let version = Version { epoch: Epoch(version.epoch), number: version.number };
                builder.version(comparison(is.comparator())?, version);
            }
            Some(Kind::All(list)) => {
                let inner = inner(list)?;
                builder.all(|all| {
                    *all = inner;
                    all
                });
            }
            Some(Kind::Any(list)) => {
                let inner = inner(list)?;
                builder.any(|any| {
                    *any = inner;
                    any
                });
            }
            None => return error(ErrorCode::Malformed, "a condition is empty"),
        }
    }
    Ok(builder)
}

fn comparison(comparator: pb::Comparator) -> Result<Comparison, Error> {
    Ok(match comparator {
        pb::Comparator::Less => Comparison::Less,
        pb::Comparator::LessOrEqual => Comparison::LessOrEqual,
        pb::Comparator::Equal => Comparison::Equal,
        pb::Comparator::GreaterOrEqual => Comparison::GreaterOrEqual,
        pb::Comparator::Greater => Comparison::Greater,
        pb::Comparator::NotEqual => Comparison::NotEqual,
        pb::Comparator::Unspecified => {
            return error(ErrorCode::Malformed, "a condition has no valid comparison operator");
        }
    })
}

fn key(schema: &Schema, given: &Operation<'_>) -> Result<Vec<u8>, Error> {
    let mut values = SmallVec::<[ValueRef<'_>; 4]>::new();
    for field in given.part(Part::Key) {
        values.push(value_of(field)?);
    }
    assemble::key(schema, &values)
}

/// The privileges that an operation needs on its table, of which the user has `held`.
fn needed(held: Privileges, given: &Operation<'_>) -> Privileges {
    match given.kind {
        Some(OperationKind::Read) => {
            let lacks_locking =
                given.lock == pb::Lock::Exclusive as i32 && !held.intersects(Privileges::LOCKING);
            Privilege::Select | Privileges::from(Privilege::Update).when(lacks_locking)
        }
        Some(kind) => {
            let returns = given.returns_old || given.returns_new || given.version;
            let computes = given.assignments().any(|field| field.part != Part::Set);
            let expires = given.expiry.is_some_and(|expiry| expiry != Expiry::At(0));
            Privileges::for_operation(kind, returns || computes || !given.conditions.is_empty(), expires)
        }
        None => Privileges::NONE,
    }
}

/// Without `automatic`, only constant defaults apply. A read that names no columns returns a [whole row](twofold_client_driver::whole_rows).
pub(crate) fn operation(
    tables: &mut Resolver<'_>,
    now: ClusterTime,
    given: &Operation<'_>,
    automatic: Option<&mut Automatic<'_>>,
) -> Result<Draft, Error> {
    let table = tables.table(given.table, |held| needed(held, given))?;
    if given.is_plain_read() {
        return Draft::read(table.schema, key(table.schema, given)?);
    }
    let Some(kind) = given.kind else { return error(ErrorCode::Malformed, "the operation kind is not set") };
    let (schema, fires_triggers) =
        (table.schema, automatic.is_some() && table.schema.triggers().concern(kind));
    let mut automatic = automatic.filter(|_| !fires_triggers && automatic::applies(&table, given));
    let row = || given.part(Part::Row).map(|field| Ok((field.name, value_of(field)?)));
    let mut assembly = Box::new(match (kind, automatic.as_deref_mut()) {
        (OperationKind::Insert | OperationKind::Write, _) if fires_triggers => {
            Assembly::of_given_columns(kind, schema, row())?
        }
        (OperationKind::Insert | OperationKind::Write, Some(automatic)) => {
            automatic.new_row(kind, schema, given)?
        }
        (OperationKind::Insert | OperationKind::Write, None) => Assembly::unhashed_row(kind, schema, row())?,
        _ => Assembly::unhashed(kind, schema, key(schema, given)?)?,
    });
    if !given.conditions.is_empty() {
        assembly.conditions(conditions(schema, &given.conditions)?);
    }
    let names = |part| given.part(part).map(|field| field.name);
    if kind == OperationKind::Read && names(Part::Old).next().is_none() {
        assembly.return_whole_row();
    } else if given.returns_old {
        assembly.return_old(names(Part::Old))?;
    }
    if given.returns_new {
        assembly.return_new(names(Part::New))?;
    }
    assembly.operation.version = given.version;
    assembly.operation.expiry = given.expiry.map(|expiry| match expiry {
        Expiry::At(at) => ClusterTime(at),
        Expiry::In(millis) => ClusterTime(now.0.saturating_add(millis)),
    });
    if kind == OperationKind::Read {
        assembly.operation.lock = match pb::Lock::try_from(given.lock) {
            Ok(pb::Lock::None) => LockMode::None,
            Ok(pb::Lock::Shared) => LockMode::Shared,
            Ok(pb::Lock::Exclusive) => LockMode::Exclusive,
            Err(_) => return error(ErrorCode::Malformed, format!("unknown lock mode {}", given.lock)),
        };
    }
    for field in given.assignments() {
        let change = match field.part {
            Part::Add => Change::Add,
            Part::Append => Change::Append,
            Part::Prepend => Change::Prepend,
            _ => Change::Set,
        };
        assembly.assign(field.name, change(value_of(field)?))?;
    }
    if let Some(automatic) = automatic {
        automatic.finish(&mut assembly, given)?;
    }
    Ok(Draft::Assembly(assembly))
}

/// Checks that an operation can run outside a transaction.
#[inline]
pub(crate) fn alone(draft: Draft) -> Result<Draft, Error> {
    match draft.locks() {
        true => {
            error(ErrorCode::Malformed, "an independent read cannot take a lock; run it in a TRANSACTION")
        }
        false => Ok(draft),
    }
}

/// How a transaction is to be run. `call`: the call's own deadline.
///
/// # Errors
/// If that is not supported, or makes no sense.
pub fn options(
    tables: &Permitted<'_>,
    given: Option<&pb::Options>,
    call: Option<Duration>,
) -> Result<(Options, Isolation), Error> {
    let given = given.cloned().unwrap_or_default();
    let durability = match pb::Durability::try_from(given.durability) {
        // The name of 0 predates the default `disk`.
        Ok(pb::Durability::Memory) => None,
        Ok(pb::Durability::MemoryOnly) => Some(Durability::Memory),
        Ok(pb::Durability::Disk) => Some(Durability::Disk),
        Err(_) => return error(ErrorCode::Malformed, format!("unknown durability {}", given.durability)),
    };
    let isolation = match pb::Isolation::try_from(given.isolation) {
        Ok(pb::Isolation::ReadCommitted) => Isolation::ReadCommitted,
        Ok(pb::Isolation::Serializable) => Isolation::Serializable,
        Err(_) => return error(ErrorCode::Malformed, format!("unknown isolation level {}", given.isolation)),
    };
    let own = (given.deadline_ms > 0).then(|| Duration::from_millis(given.deadline_ms.into()));
    let deadline = [own, call].into_iter().flatten().min();
    let hint = match &given.hint {
        Some(hint) => {
            let schema = tables.table(&hint.table)?;
            Some(assemble::distribution_key(schema, &values(&hint.distribution_key)?)?)
        }
        None => None,
    };
    Ok((Options { durability, deadline, hint, result_bytes: None }, isolation))
}

/// A choice of durability in protobuf.
pub(crate) fn durability_message(choice: Option<Durability>) -> pb::Durability {
    match choice {
        None => pb::Durability::default(),
        Some(Durability::Memory) => pb::Durability::MemoryOnly,
        Some(Durability::Disk) => pb::Durability::Disk,
    }
}

/// The type of a column.
///
/// # Errors
/// If it is none, or needs a length.
pub fn column_type(column: &pb::ColumnDefinition) -> Result<ColumnType, Error> {
    use pb::ColumnType as Type;
    let length = column.max_length;
    if length == 0 && matches!(column.r#type(), Type::Text | Type::Binary) {
        return error(ErrorCode::BadTable, format!("column `{}` needs a max_length", column.name));
    }
    Ok(match column.r#type() {
        Type::Bool => ColumnType::Bool,
        Type::Int8 => ColumnType::I8,
        Type::Int16 => ColumnType::I16,
        Type::Int32 => ColumnType::I32,
        Type::Int64 => ColumnType::I64,
        Type::Uint8 => ColumnType::U8,
        Type::Uint16 => ColumnType::U16,
        Type::Uint32 => ColumnType::U32,
        Type::Uint64 => ColumnType::U64,
        Type::Float32 => ColumnType::F32,
        Type::Float64 => ColumnType::F64,
        Type::Date => ColumnType::Date,
        Type::Datetime => ColumnType::DateTime,
        Type::Timestamp => ColumnType::Timestamp,
        Type::Text => ColumnType::Text { max_chars: length },
        Type::Binary => ColumnType::Binary { max_bytes: length },
        Type::Unspecified => {
            return error(ErrorCode::BadTable, format!("column `{}` needs a type", column.name));
        }
    })
}

#[cfg(test)]
#[path = "convert_tests.rs"]
mod tests;
