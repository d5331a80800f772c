//! How rows are found.

use twofold_expr::{
    budget::STATEMENT_MAX,
    decimal::Decimal,
    error::SqlError,
    expression::{Binary, Context, tree::Expr},
    temporal,
    types::SqlType,
    value::{Datum, number_prefix},
};
use twofold_proto::{
    catalog::{schema::ColumnType, unique::encode_entry_key},
    row::{collation::Collation, index::truncation, key::encode_key, value::ValueRef},
};
use twofold_sql_bind::tree::BoundTable;

use super::{
    operators::Preference,
    range::{Ranges, Wish, best_ranges},
};

/// Keys of a statement; more are found by a scan.
pub const KEYS_MAX: usize = 16_384;
/// Whole numbers up to this are exact as floats.
const EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;

/// How the rows are found for which a condition may hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access {
    /// These are all that there can be, each once.
    Keys(Vec<Vec<u8>>),
    /// They are those that these entries of a unique index name.
    Unique(Unique),
    /// They are in these ranges of an index.
    Ranges(Ranges),
    /// Every row is looked at.
    Scan,
}

/// Entries of a unique index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unique {
    /// The place of the index among the table's.
    pub index: usize,
    /// Their keys, each once.
    pub entries: Vec<Vec<u8>>,
}

/// What a column that is equal to a value holds.
#[derive(Clone, PartialEq, Debug)]
pub enum Held {
    /// This.
    Value(ValueRef<'static>),
    /// Nothing is equal to it.
    Nothing,
    /// It may be several values.
    Several,
}

/// How to find the rows for which this may hold, best in the order that is wished.
///
/// # Errors
/// Those of values that are computed.
pub fn access(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    context: &Context<'_>,
) -> Result<Access, SqlError> {
    choose(table, filter, wish, Choice::default(), context)
}

/// Restricts the access paths that [`choose`] considers.
#[derive(Clone, Copy, Default)]
pub struct Choice<'c> {
    /// The positions of the indexes that must not be used.
    pub ignored: &'c [usize],
    /// The path that the statistics suggest.
    pub preference: Preference,
    /// Whether many ranges can travel in one request.
    pub batches_ranges: bool,
}

impl Choice<'_> {
    /// Whether the index at this position may be used.
    pub(super) fn allows(&self, table: &BoundTable, index: usize) -> bool {
        table.schema.has_ranges(&table.schema.indexes[index]) && !self.ignored.contains(&index)
    }

    /// Likewise for a join, which needs an index whose entries have whole values.
    pub(super) fn allows_exact(&self, table: &BoundTable, index: usize) -> bool {
        self.allows(table, index) && truncation(&table.schema, &table.schema.indexes[index]).is_none()
    }

    /// Whether rows may be read by their primary key.
    pub(super) fn allows_key(&self, table: &BoundTable) -> bool {
        !self.ignored.iter().any(|index| table.schema.indexes[*index].columns.is_empty())
    }
}

/// Like [`access`], within the limits of `choice`.
///
/// # Errors
/// Those of values that are computed.
pub fn choose(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    choice: Choice<'_>,
    context: &Context<'_>,
) -> Result<Access, SqlError> {
    if let Some(filter) = filter.filter(|_| choice.allows_key(table))
        && let Some(keys) = keys(table, filter, context)?
    {
        return Ok(Access::Keys(keys));
    }
    if let Some(filter) = filter
        && let Some(found) = unique(table, filter, choice, context)?
    {
        return Ok(Access::Unique(found));
    }
    Ok(best_ranges(table, filter, wish, choice, context)?.map_or(Access::Scan, Access::Ranges))
}

/// A comparison as the cluster's own are, if it is by the collations of the columns that it reads; else as it is.
pub fn as_own<'e>(table: &BoundTable, expr: &'e Expr) -> &'e Expr {
    let Expr::Collated(..) = expr else { return expr };
    let (inner, collation) = expr.split_collated();
    let mut is_own = true;
    // Behind the table's columns are answers of subqueries.
    let columns = table.columns.len();
    inner.each_column(&mut |column| is_own &= column >= columns || has_collation(table, column, collation));
    if is_own { inner } else { expr }
}

/// The keys of all rows for which the condition may hold; `None` if they are not known.
fn keys(table: &BoundTable, filter: &Expr, context: &Context<'_>) -> Result<Option<Vec<Vec<u8>>>, SqlError> {
    let Some(keys) = values_of_all(table, &table.schema.primary_key, filter, context)? else {
        return Ok(None);
    };
    let mut encoded = Vec::with_capacity(keys.len());
    for key in keys {
        let mut bytes = Vec::new();
        // What does not fit a column is no row's key.
        if encode_key(&table.schema, &key, &mut bytes).is_ok() {
            encoded.push(bytes);
        }
    }
    encoded.sort_unstable();
    encoded.dedup();
    Ok(Some(encoded))
}

/// The entries of a unique index that all rows have for which the condition may hold; `None` if there is no such index.
fn unique(
    table: &BoundTable,
    filter: &Expr,
    choice: Choice<'_>,
    context: &Context<'_>,
) -> Result<Option<Unique>, SqlError> {
    for (place, index) in table.schema.indexes.iter().enumerate() {
        if !index.is_unique() || !choice.allows(table, place) {
            continue;
        }
        let Some(list) = values_of_all(table, &index.columns, filter, context)? else { continue };
        // Equal texts can have different prefixes, as `ß` and `ss` do.
        if index.has_prefix() {
            continue;
        }
        let mut entries = Vec::with_capacity(list.len());
        for values in list {
            let mut entry = Vec::new();
            if let Ok(true) = encode_entry_key(&table.schema, index, values, &mut entry) {
                entries.push(entry);
            }
        }
        entries.sort_unstable();
        entries.dedup();
        return Ok(Some(Unique { index: place, entries }));
    }
    Ok(None)
}

/// The values that columns have to have together; `None` if they may have any.
fn values_of_all(
    table: &BoundTable,
    columns: &[u16],
    filter: &Expr,
    context: &Context<'_>,
) -> Result<Option<Vec<Vec<ValueRef<'static>>>>, SqlError> {
    if let Some(values) = values_of_each(table, columns, filter, context)? {
        return Ok(Some(values));
    }
    // `(a, b) IN ((1, 2), (3, 4))`, and the like.
    'parts: for part in filter.conjuncts() {
        let Expr::Any(alternatives) = part else { continue };
        let mut all = Vec::new();
        for alternative in alternatives.iter() {
            match values_of_each(table, columns, alternative, context)? {
                Some(values) if all.len() + values.len() <= KEYS_MAX => all.extend(values),
                _ => continue 'parts,
            }
        }
        return Ok(Some(all));
    }
    Ok(None)
}

/// Likewise, each column by itself.
fn values_of_each(
    table: &BoundTable,
    columns: &[u16],
    filter: &Expr,
    context: &Context<'_>,
) -> Result<Option<Vec<Vec<ValueRef<'static>>>>, SqlError> {
    let mut keys: Vec<Vec<ValueRef<'static>>> = vec![Vec::new()];
    for &column in columns {
        let Some(values) = values_of(table, usize::from(column), filter.conjuncts(), context)? else {
            return Ok(None);
        };
        if keys.len().saturating_mul(values.len()) > KEYS_MAX {
            return Ok(None);
        }
        if let ([key], 1) = (&mut keys[..], values.len()) {
            key.extend(values);
            continue;
        }
        let longer = |key: &Vec<ValueRef<'static>>| {
            values.iter().map(|value| key.iter().chain([value]).cloned().collect()).collect::<Vec<_>>()
        };
        keys = keys.iter().flat_map(longer).collect();
    }
    Ok(Some(keys))
}

/// Whether a column has this collation, or is not text.
pub fn has_collation(table: &BoundTable, column: usize, collation: Collation) -> bool {
    let column = table.schema.column(column);
    column.collation == collation || !matches!(column.column_type, ColumnType::Text { .. })
}

/// The values that a column has to have; `None` if it may have any.
pub(super) fn values_of(
    table: &BoundTable,
    column: usize,
    conjuncts: &[Expr],
    context: &Context<'_>,
) -> Result<Option<Vec<ValueRef<'static>>>, SqlError> {
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(index, _) if *index == column);
    'parts: for part in conjuncts {
        let part = as_own(table, part);
        let evaluate = |expr: &Expr| expr.evaluate(&[], context);
        let candidates: Vec<Datum> = match part {
            Expr::Binary(Binary::Equal, left, right) if is_column(left) && right.is_constant() => {
                vec![evaluate(right)?]
            }
            Expr::Binary(Binary::Equal, left, right) if is_column(right) && left.is_constant() => {
                vec![evaluate(left)?]
            }
            Expr::Binary(Binary::NullSafeEqual, left, right) if is_column(left) && right.is_constant() => {
                match evaluate(right)? {
                    Datum::Null => continue,
                    value => vec![value],
                }
            }
            // With further conjuncts in its branches, each column's values would be combined with those of other branches.
            Expr::Any(branches) if branches.iter().all(|branch| branch.conjuncts().len() == 1) => {
                let mut all = Vec::new();
                for branch in branches.iter() {
                    match values_of(table, column, branch.conjuncts(), context)? {
                        Some(values) if all.len() + values.len() <= KEYS_MAX => all.extend(values),
                        _ => continue 'parts,
                    }
                }
                return Ok(Some(all));
            }
            Expr::In(of, list) if is_column(of) && list.iter().all(Expr::is_constant) => {
                // A short call such as REPEAT can have a large value. A scan computes them one at a time.
                let (mut values, mut bytes) = (Vec::with_capacity(list.len()), 0);
                for expr in list.iter() {
                    let value = evaluate(expr)?;
                    bytes += value.bytes();
                    if bytes > STATEMENT_MAX {
                        return Ok(None);
                    }
                    values.push(value);
                }
                values
            }
            Expr::Among(quantified, _) if is_column(&quantified.of) => match context.given_set(part) {
                Some(set)
                    if set.values().len() <= KEYS_MAX
                        && has_collation(table, column, quantified.collation) =>
                {
                    set.values().to_vec()
                }
                _ => continue,
            },
            _ => continue,
        };
        let mut values = Vec::with_capacity(candidates.len());
        let mut all = true;
        for candidate in &candidates {
            match held(table, column, candidate) {
                Held::Value(value) => values.push(value),
                Held::Nothing => {}
                Held::Several => all = false,
            }
        }
        if all {
            return Ok(Some(values));
        }
    }
    Ok(None)
}

/// What a column holds that is equal to this value.
pub fn held(table: &BoundTable, column: usize, datum: &Datum) -> Held {
    let definition = table.schema.column(column);
    match stored_as(table, column, datum) {
        // An ENUM's position 0 equals its member `''`, but has another key.
        Held::Value(ValueRef::Text(text))
            if definition.invalid_member().is_some_and(|invalid| {
                text.is_empty() || definition.collation.compare(&text, invalid).is_eq()
            }) =>
        {
            Held::Several
        }
        other => other,
    }
}

/// Like [`held`], for a value that was read from that column.
pub fn stored_as(table: &BoundTable, column: usize, datum: &Datum) -> Held {
    let number = |value: Option<i128>| match value {
        Some(value) => match (i64::try_from(value), u64::try_from(value)) {
            (Ok(value), _) => Held::Value(ValueRef::Int(value)),
            (_, Ok(value)) => Held::Value(ValueRef::UInt(value)),
            _ => Held::Nothing,
        },
        None => Held::Nothing,
    };
    let column_type = table.schema.columns[column].column_type;
    let exact =
        |value: Decimal| number(value.rescale(0).filter(|whole| *whole == value).map(|whole| whole.digits));
    let float = |value: f64| match value {
        value if value.fract() != 0.0 => Held::Nothing,
        value if value.abs() < EXACT_FLOAT => number(Some(value as i128)),
        _ => Held::Several,
    };
    let at = || match datum {
        Datum::Date(days) => Some(temporal::date_time(*days, 0)),
        Datum::DateTime(at) => Some(*at),
        Datum::Text(text) | Datum::Json(text, _) => {
            temporal::parse(text).filter(|(_, all)| *all).map(|(at, _)| at)
        }
        _ => None,
    };
    if datum.is_null() {
        return Held::Nothing;
    }
    let kept_as_bool = column_type == ColumnType::Bool;
    match (table.sql_type(column), datum) {
        _ if kept_as_bool => Held::Several,
        _ if datum.is_invalid_member()
            && let Some(text) = table.schema.column(column).invalid_member() =>
        {
            Held::Value(text.to_owned().into())
        }
        (sql_type, Datum::Int(_) | Datum::UInt(_)) if sql_type.is_integer() => number(datum.to_i128()),
        (SqlType::Time(_), Datum::Time(span)) => Held::Value(ValueRef::Int(*span)),
        (SqlType::Time(_), Datum::Text(text) | Datum::Json(text, _)) => {
            temporal::parse_span(text).map_or(Held::Several, |span| Held::Value(ValueRef::Int(span)))
        }
        (SqlType::Bool | SqlType::Integer { .. }, Datum::Decimal(value)) => exact(*value),
        (SqlType::Bool | SqlType::Integer { .. }, Datum::Double(value)) => float(*value),
        (SqlType::Bool | SqlType::Integer { .. }, Datum::Text(text) | Datum::Json(text, _)) => {
            float(number_prefix(text).0)
        }
        (
            SqlType::Decimal { scale, .. },
            Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_),
        ) => datum.to_stored_decimal(column_type, scale).map_or(Held::Nothing, Held::Value),
        (sql_type, Datum::Text(text) | Datum::Json(text, _)) if sql_type.is_text() => {
            Held::Value(text.clone().into())
        }
        (sql_type, Datum::Binary(bytes)) if sql_type.is_text() => match String::from_utf8(bytes.clone()) {
            Ok(text) => Held::Value(text.into()),
            Err(_) => Held::Nothing,
        },
        (sql_type, Datum::Text(text) | Datum::Json(text, _)) if sql_type.is_binary() => {
            Held::Value(text.clone().into_bytes().into())
        }
        (sql_type, Datum::Binary(bytes)) if sql_type.is_binary() => Held::Value(bytes.clone().into()),
        (SqlType::Date, _) => match at().map(temporal::split) {
            Some((days, 0)) => Held::Value(ValueRef::Int(days.into())),
            Some(_) => Held::Nothing,
            None => Held::Several,
        },
        (SqlType::DateTime(_) | SqlType::Timestamp(_), _) => {
            at().map_or(Held::Several, |at| Held::Value(ValueRef::Int(at)))
        }
        _ => Held::Several,
    }
}
