//! Reads row operations and conditions from JSON.

use std::collections::BTreeMap;

use twofold_client_driver::{assemble, draft::Draft};
use twofold_expr::{declared::Declared, types::SqlType};
use twofold_grpc::v1::{self as pb, Comparator, condition::Kind as Test, operation::Kind};
use twofold_proto::{
    catalog::{
        Column, DeclaredType,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode, counted},
    limits::COLUMNS_MAX,
    time::ClusterTime,
};
use twofold_sql_accounts::{name::OWN_DATABASE, privilege::Privileges};

use super::{
    json::{Json, Scalar, choice, flag, required},
    problem::malformed,
    value::{operand, stored},
};
use crate::service::{
    automatic::Automatic, convert, execute::Assemble, operation::Operation, resolver::Resolver, results,
};

/// Conditions in one list.
const CONDITIONS_MAX: usize = 1024;

type Named = BTreeMap<String, pb::Value>;

/// The catalog omits the default database from names.
pub(super) fn catalog_name(table: &str) -> &str {
    match table.split_once('.') {
        Some((OWN_DATABASE, name)) if !name.contains('.') => name,
        _ => table,
    }
}

fn column<'s>(schema: &'s Schema, name: &str) -> Result<&'s Column, Error> {
    Ok(schema.column(assemble::column(schema, name)?))
}

/// The columns of the primary key, which must be `count`.
pub(super) fn key_columns(schema: &Schema, count: usize) -> Result<impl Iterator<Item = &Column>, Error> {
    if count != schema.primary_key.len() {
        let expected = counted(schema.primary_key.len(), "column");
        let text = format!("the primary key of table `{}` has {expected}, not {count}", schema.name);
        return Err(Error::new(ErrorCode::BadValue, text));
    }
    Ok(schema.primary_key.iter().map(|&index| schema.column(index)))
}

fn primary_key(schema: &Schema, given: Option<Json<'_>>) -> Result<Vec<pb::Value>, Error> {
    let given = required(given, "key")?;
    let value = |(column, value): (&Column, Json<'_>)| operand(column, value.scalar("key")?);
    if !given.is_array() {
        return key_columns(schema, 1)?.zip([given]).map(value).collect();
    }
    let values = || given.items("key", COLUMNS_MAX);
    key_columns(schema, values()?.count())?.zip(values()?).map(value).collect()
}

/// An object of values by column, under the columns' own spelling.
pub(super) fn named(
    schema: &Schema,
    given: Option<Json<'_>>,
    name: &str,
    mut convert: impl FnMut(&Column, Scalar<'_>) -> Result<pb::Value, Error>,
) -> Result<Named, Error> {
    let mut values = Named::new();
    let Some(given) = given else { return Ok(values) };
    for (member, value) in given.members(name)? {
        let column = column(schema, &member.text(name)?)?;
        let value = match column.declared_type {
            DeclaredType::Json => value.document(&column.name)?,
            _ => value.scalar(&column.name)?,
        };
        if values.insert(column.name.clone(), convert(column, value)?).is_some() {
            return Err(Error::new(
                ErrorCode::BadColumn,
                format!("column `{}` is specified twice", column.name),
            ));
        }
    }
    Ok(values)
}

pub(super) fn column_list(given: Option<Json<'_>>, name: &str) -> Result<Option<pb::Columns>, Error> {
    let Some(given) = given else { return Ok(None) };
    let names = given.items(name, COLUMNS_MAX)?.map(|item| item.text("column").map(String::from));
    Ok(Some(pb::Columns { names: names.collect::<Result<_, _>>()? }))
}

/// A list of conditions. The document's depth bounds the recursion.
pub(super) fn conditions(
    schema: &Schema,
    given: Option<Json<'_>>,
    name: &str,
) -> Result<Vec<pb::Condition>, Error> {
    let Some(given) = given else { return Ok(Vec::new()) };
    given
        .items(name, CONDITIONS_MAX)?
        .map(|item| Ok(pb::Condition { kind: Some(condition(schema, item)?) }))
        .collect()
}

fn compare(column: &Column, comparator: Comparator, value: pb::Value) -> Test {
    Test::Compare(pb::condition::Compare {
        column: column.name.clone(),
        comparator: comparator.into(),
        value: Some(value),
    })
}

fn condition(schema: &Schema, given: Json<'_>) -> Result<Test, Error> {
    use Comparator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
    let list =
        |items, name| conditions(schema, items, name).map(|conditions| pb::condition::List { conditions });
    let fields = given.fields("condition", ["column", "op", "value", "exists", "version", "all", "any"])?;
    Ok(match (fields, fields.iter().flatten().count()) {
        ([Some(name), Some(op), Some(value), ..], 3) => {
            let comparators = [
                ("=", Equal),
                ("!=", NotEqual),
                ("<", Less),
                ("<=", LessOrEqual),
                (">", Greater),
                (">=", GreaterOrEqual),
            ];
            let column = column(schema, &name.text("column")?)?;
            match (choice("op", &op.text("op")?, &comparators)?, value.scalar("value")?) {
                (Equal, Scalar::Null) => Test::IsNull(column.name.clone()),
                (NotEqual, Scalar::Null) => Test::IsNotNull(column.name.clone()),
                (_, Scalar::Null) => return Err(malformed("null can be compared only with = and !=")),
                (comparator, value) => compare(column, comparator, operand(column, value)?),
            }
        }
        ([.., Some(exists), _, _, _], 1) => Test::Exists(exists.boolean("exists")?),
        ([.., Some(version), _, _], 1) => {
            let parse = |(epoch, number): (&str, &str)| {
                Some(pb::Version { epoch: epoch.parse().ok()?, number: number.parse().ok()? })
            };
            let version = version.text("version")?.split_once('-').and_then(parse);
            let version =
                version.ok_or_else(|| malformed("`version` must be a version that an operation returned"))?;
            Test::Version(pb::condition::VersionIs { comparator: Equal.into(), version: Some(version) })
        }
        ([.., all @ Some(_), _], 1) => Test::All(list(all, "all")?),
        ([.., any @ Some(_)], 1) => Test::Any(list(any, "any")?),
        _ => {
            return Err(malformed(
                "a condition has either column, op and value, or one of exists, version, all and any",
            ));
        }
    })
}

fn unsupported(change: &str, column: &Column) -> Error {
    let text = format!("cannot {change} column `{}` of type {}; use SQL", column.name, SqlType::of(column));
    Error::new(ErrorCode::BadColumn, text)
}

/// The condition that a sum stays in the column's declared range, where that is narrower than what data nodes check.
fn range_guard(column: &Column, addend: &pb::Value) -> Result<Option<pb::Condition>, Error> {
    let Declared { sql_type, format, .. } = Declared::of(column);
    let range = match sql_type {
        SqlType::Decimal { .. } if column.column_type == ColumnType::I64 => {
            sql_type.decimal_bound().map(|most| (if format.unsigned { 0 } else { -most.digits }, most.digits))
        }
        SqlType::Integer { bytes: 3, .. } => sql_type.integer_range(),
        SqlType::Integer { .. } => None,
        SqlType::Float | SqlType::Double if format == Default::default() => None,
        _ => return Err(unsupported("add to", column)),
    };
    let Some(((least, most), addend)) = range.zip(convert::value(addend)?.as_integer()) else {
        return Ok(None);
    };
    let (comparator, limit) =
        if addend < 0 { (Comparator::GreaterOrEqual, least) } else { (Comparator::LessOrEqual, most) };
    let limit = (limit - addend).clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    let fits = compare(column, comparator, results::value(&limit.into()));
    let conditions = [Test::Exists(false), Test::IsNull(column.name.clone()), fits];
    let conditions = conditions.map(|kind| pb::Condition { kind: Some(kind) }).into();
    Ok(Some(pb::Condition { kind: Some(Test::Any(pb::condition::List { conditions })) }))
}

fn assignments(
    schema: &Schema,
    [set, add, append, prepend]: [Option<Json<'_>>; 4],
    conditions: &mut Vec<pb::Condition>,
) -> Result<pb::Assignments, Error> {
    let addend = |column: &Column, value: Scalar<'_>| {
        let value = operand(column, value)?;
        conditions.extend(range_guard(column, &value)?);
        Ok(value)
    };
    let affix = |column: &Column, value: Scalar<'_>| match SqlType::of(column) {
        SqlType::Varchar(_) | SqlType::Text(_) | SqlType::Varbinary(_) | SqlType::Blob(_) => {
            operand(column, value)
        }
        _ => Err(unsupported("append or prepend to", column)),
    };
    Ok(pb::Assignments {
        set: named(schema, set, "set", stored)?,
        add: named(schema, add, "add", addend)?,
        append: named(schema, append, "append", affix)?,
        prepend: named(schema, prepend, "prepend", affix)?,
    })
}

/// The expiry time in milliseconds since 1970, if one is specified.
fn expiry(at: Option<Json<'_>>, after: Option<Json<'_>>, now: ClusterTime) -> Result<Option<u64>, Error> {
    match (at, after) {
        (Some(_), Some(_)) => Err(malformed("specify either `expire_at_ms` or `expire_in_ms`")),
        (_, Some(after)) => Ok(Some(now.0.saturating_add(after.unsigned("expire_in_ms")?))),
        (at, None) => at.map(|at| at.unsigned("expire_at_ms")).transpose(),
    }
}

fn read(schema: &Schema, given: Json<'_>, _: ClusterTime) -> Result<Kind, Error> {
    let [_, _, key, columns, lock, version, filter] =
        given.fields("read", ["op", "table", "key", "columns", "lock", "return_version", "where"])?;
    let locks = [("shared", pb::Lock::Shared), ("exclusive", pb::Lock::Exclusive)];
    Ok(Kind::Read(pb::Read {
        key: primary_key(schema, key)?,
        columns: column_list(columns, "columns")?,
        lock: lock.map_or(Ok(pb::Lock::None), |lock| choice("lock", &lock.text("lock")?, &locks))?.into(),
        version: flag(version, "return_version")?,
        conditions: conditions(schema, filter, "where")?,
    }))
}

fn insert(schema: &Schema, given: Json<'_>, now: ClusterTime) -> Result<Kind, Error> {
    let [_, _, row, at, after, new] =
        given.fields("insert", ["op", "table", "row", "expire_at_ms", "expire_in_ms", "return_new"])?;
    Ok(Kind::Insert(pb::Insert {
        row: named(schema, Some(required(row, "row")?), "row", stored)?,
        expiry: expiry(at, after, now)?.map(pb::insert::Expiry::ExpireAtMs),
        return_new: column_list(new, "return_new")?,
    }))
}

fn update(schema: &Schema, given: Json<'_>, now: ClusterTime) -> Result<Kind, Error> {
    let members = [
        "op",
        "table",
        "key",
        "where",
        "expire_at_ms",
        "expire_in_ms",
        "return_old",
        "return_new",
        "set",
        "add",
        "append",
        "prepend",
    ];
    let [_, _, key, filter, at, after, old, new, changes @ ..] = given.fields("update", members)?;
    let mut conditions = conditions(schema, filter, "where")?;
    Ok(Kind::Update(pb::Update {
        key: primary_key(schema, key)?,
        assignments: Some(assignments(schema, changes, &mut conditions)?),
        conditions,
        expiry: expiry(at, after, now)?.map(pb::update::Expiry::ExpireAtMs),
        return_old: column_list(old, "return_old")?,
        return_new: column_list(new, "return_new")?,
        version: false,
    }))
}

fn write(schema: &Schema, given: Json<'_>, now: ClusterTime) -> Result<Kind, Error> {
    let members = [
        "op",
        "table",
        "row",
        "where",
        "expire_at_ms",
        "expire_in_ms",
        "return_old",
        "return_new",
        "if_exists",
    ];
    let [_, _, row, filter, at, after, old, new, changes] = given.fields("write", members)?;
    let changes = changes
        .map(|changes| changes.fields("if_exists", ["set", "add", "append", "prepend"]))
        .transpose()?;
    let mut conditions = conditions(schema, filter, "where")?;
    let if_exists = changes.map(|changes| assignments(schema, changes, &mut conditions)).transpose()?;
    // A write without assignments replaces the row.
    if if_exists == Some(pb::Assignments::default()) {
        return Err(malformed("`if_exists` must change at least one column"));
    }
    Ok(Kind::Write(pb::Write {
        row: named(schema, Some(required(row, "row")?), "row", stored)?,
        if_exists,
        conditions,
        expiry: expiry(at, after, now)?.map(pb::write::Expiry::ExpireAtMs),
        return_old: column_list(old, "return_old")?,
        return_new: column_list(new, "return_new")?,
        version: false,
    }))
}

fn delete(schema: &Schema, given: Json<'_>, _: ClusterTime) -> Result<Kind, Error> {
    let [_, _, key, filter, old] = given.fields("delete", ["op", "table", "key", "where", "return_old"])?;
    Ok(Kind::Delete(pb::Delete {
        key: primary_key(schema, key)?,
        conditions: conditions(schema, filter, "where")?,
        return_old: column_list(old, "return_old")?,
        version: false,
    }))
}

type Reader = fn(&Schema, Json<'_>, ClusterTime) -> Result<Kind, Error>;

pub(super) const READERS: [(&str, Reader); 5] =
    [("read", read), ("insert", insert), ("update", update), ("write", write), ("delete", delete)];

/// An operation on `table`, whose values can be converted only once its definition is known.
pub(super) struct OnTable<'r, F>(pub &'r str, pub F);

impl<F: Fn(&Schema) -> Result<Kind, Error> + Sync> Assemble for OnTable<'_, F> {
    fn assemble(
        &self,
        tables: &mut Resolver<'_>,
        now: ClusterTime,
        automatic: &mut Automatic<'_>,
    ) -> Result<Draft, Error> {
        let table = catalog_name(self.0);
        let kind = self.1(tables.table(table, |_| Privileges::NONE)?.schema)?;
        Operation::new(table, Some(&kind)).assemble(tables, now, automatic)
    }
}

impl Assemble for Json<'_> {
    fn assemble(
        &self,
        tables: &mut Resolver<'_>,
        now: ClusterTime,
        automatic: &mut Automatic<'_>,
    ) -> Result<Draft, Error> {
        let text = |name: &str| {
            let member = self
                .members("operation")?
                .find(|(member, _)| member.text(name).is_ok_and(|member| member == name));
            required(member.map(|(_, value)| value), name)?.text(name)
        };
        let reader = choice("op", &text("op")?, &READERS)?;
        OnTable(&text("table")?, |schema: &Schema| reader(schema, *self, now))
            .assemble(tables, now, automatic)
    }
}
