//! Rows: from what the cluster answers, and as it keeps them.

use twofold_expr::{
    declared::{Computed, Declared},
    defaults::{Omitted, clock_for, current_time},
    error::{SqlError, codes, printable},
    expression::{
        Context,
        json::normalize_column,
        store::{stored_value, value_for_missing},
        tree::Expr,
    },
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::Column,
    operation::result::ResultRef,
    row::{
        RowRef, encode_row,
        value::{Value, ValueRef},
    },
    wire::Reader,
};

use crate::tree::BoundTable;

/// The columns of the table that are read for these expressions, ascending.
pub fn needed<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> Vec<u16> {
    let mut columns = Vec::new();
    for expr in expressions {
        expr.each_column(&mut |column| columns.push(column as u16));
    }
    columns.sort_unstable();
    columns.dedup();
    columns
}

/// A row of the table, with those columns that were asked for.
///
/// # Errors
/// 1815 if the answer makes no sense.
pub fn row(table: &BoundTable, columns: &[u16], result: &[u8]) -> Result<Option<Vec<Datum>>, SqlError> {
    let broken =
        |text: String| SqlError::new(codes::INTERNAL, format!("malformed response from a data node: {text}"));
    let result =
        ResultRef::parse(&mut Reader::new(result, "row")).map_err(|error| broken(error.to_string()))?;
    let Some(before) = result.before else { return Ok(None) };
    let mut row = vec![Datum::Null; table.columns.len()];
    let mut values = before.values();
    for &column in columns {
        let value = values.next().ok_or_else(|| broken("a value is missing".into()))?;
        let value = value.map_err(|error| broken(error.to_string()))?;
        let index = usize::from(column);
        row[index] =
            Datum::from_column(value, table.schema.columns[index].column_type, table.sql_type(index));
    }
    Ok(Some(row))
}

/// The number of rows that a value of LIMIT or OFFSET stands for. NULL means 0.
pub fn limit_value(value: &Datum) -> Result<u64, SqlError> {
    let wrong = || SqlError::new(codes::WRONG_ARGUMENTS, "Incorrect arguments to LIMIT");
    let negative =
        |_| SqlError::new(codes::NUMBER_OUT_OF_RANGE, "unsigned integer value is out of range in 'LIMIT'");
    match value {
        Datum::Null => Ok(0),
        // Some drivers send every parameter as a string.
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
            value.text().trim().parse().map_err(|_| wrong())
        }
        number => u64::try_from(number.to_i128().ok_or_else(wrong)?).map_err(negative),
    }
}

/// A column's default; `None` if it comes from a counter or an expression.
///
/// # Errors
/// 1364 for a column that needs a value.
pub fn default(table: &BoundTable, column: usize, now: i64) -> Result<Option<Value>, SqlError> {
    let (definition, declared) = (table.schema.column(column), &table.columns[column]);
    match Omitted::of(definition, declared) {
        Omitted::Counter | Omitted::Expression => Ok(None),
        Omitted::CurrentTime => Ok(Some(current_time(now, declared.sql_type))),
        Omitted::Constant(value) => Ok(Some(value.into_owned())),
        Omitted::FirstMember(_) | Omitted::Missing => Err(missing_default(definition)),
    }
}

/// Error 1364.
pub fn missing_default(column: &Column) -> SqlError {
    SqlError::new(codes::NO_DEFAULT, format!("Field '{}' doesn't have a default value", column.name))
}

/// Error 3105.
pub(crate) fn generated_value(table: &BoundTable, column: usize) -> SqlError {
    let (column, table) = (&table.schema.column(column).name, &table.name.table);
    let text =
        format!("The value specified for generated column '{column}' in table '{table}' is not allowed.");
    SqlError::new(codes::GENERATED_VALUE, text)
}

/// Evaluates one of [`BoundTable::computed`] and puts the result into `row`. `number` is the row's in the statement.
///
/// # Errors
/// Those of the expression, and of storing its value.
pub fn compute(
    table: &BoundTable,
    (column, expr): &(usize, Expr),
    row: &mut [Datum],
    number: usize,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    let (definition, declared) = (table.schema.column(*column), table.columns[*column]);
    let mut own = context.within(Vec::new())?;
    if declared.computed == Some(Computed::Virtual) {
        own.time_zone = TimeZone::default();
    }
    let value = expr
        .evaluate(row, &own)
        .and_then(|value| stored_value(&value, definition, declared.sql_type, number, &own));
    context.warnings.borrow_mut().append(own.warnings.take());
    let value = value?;
    row[*column] = Datum::from_column(value.borrowed(), definition.column_type, declared.sql_type);
    Ok(value)
}

/// Converts a value that a statement assigns to a column. `number` is the row's in the statement.
#[inline]
pub fn assigned(
    table: &BoundTable,
    column: usize,
    datum: &Datum,
    number: usize,
    context: &Context<'_>,
) -> Result<Value, SqlError> {
    let (definition, sql_type) = (table.schema.column(column), table.sql_type(column));
    // MySQL does not always round and clamp the values of FLOAT(M,D) and DOUBLE(M,D), so doing that could change a copy.
    if table.copies_values
        && let (Datum::Double(value), SqlType::Float | SqlType::Double) = (datum, sql_type)
        && table.columns[column].format.digits.is_some()
        && let Ok(value) = definition.column_type.fit(Value::Float(*value))
    {
        return Ok(value);
    }
    stored_value(datum, definition, sql_type, number, context)
}

/// The values of a row as the cluster keeps them; `None` for those that come from counters. `given` are those of `columns`;
/// `number` is the row's in the statement.
///
/// # Errors
/// What a value does not have right.
pub fn stored(
    table: &BoundTable,
    columns: &[usize],
    given: &[Option<Datum>],
    number: usize,
    now: i64,
    context: &Context<'_>,
) -> Result<Vec<Option<Value>>, SqlError> {
    let mut values = vec![None; table.columns.len()];
    for (&column, datum) in columns.iter().zip(given) {
        let counts = table.columns[column].auto_increment;
        values[column] = match datum {
            None => default_in(table, column, now, context)?,
            // A file has a field for every column.
            Some(_) if table.columns[column].is_generated() && context.loaded_rows.is_some() => None,
            Some(_) if table.columns[column].is_generated() => return Err(generated_value(table, column)),
            // NULL, and whatever converts to 0, ask for the next id.
            Some(Datum::Null) if counts => None,
            Some(datum) => {
                let value = assigned(table, column, datum, number, context)?;
                let asks = counts && !context.no_auto_value_on_zero && value.as_integer() == Some(0);
                (!asks).then_some(value)
            }
        };
    }
    fill_defaults(table, &mut values, number, now, context)?;
    Ok(values)
}

/// Gives the columns without a value their defaults, and computes generated columns. Those that come from counters stay `None`.
pub(crate) fn fill_defaults(
    table: &BoundTable,
    values: &mut [Option<Value>],
    number: usize,
    now: i64,
    context: &Context<'_>,
) -> Result<(), SqlError> {
    for (column, value) in values.iter_mut().enumerate().filter(|(_, value)| value.is_none()) {
        *value = match Omitted::of(table.schema.column(column), &table.columns[column]) {
            Omitted::FirstMember(member) => Some(member.to_owned().into()),
            Omitted::Constant(value) => Some(value.into_owned()),
            _ => default_in(table, column, now, context)?,
        };
    }
    if !table.computed.is_empty() {
        let known: Vec<Value> = values.iter().map(|value| value.clone().unwrap_or(Value::Null)).collect();
        let mut row = datums(table, &known);
        for computed in &table.computed {
            if values[computed.0].is_none() {
                values[computed.0] = Some(compute(table, computed, &mut row, number, context)?);
            }
        }
    }
    Ok(())
}

/// Like [`default`], in the time zone and SQL mode of a statement.
fn default_in(
    table: &BoundTable,
    column: usize,
    now: i64,
    context: &Context<'_>,
) -> Result<Option<Value>, SqlError> {
    let (definition, sql_type) = (table.schema.column(column), table.sql_type(column));
    default(table, column, clock_for(sql_type, now, &context.time_zone))
        .or_else(|error| value_for_missing(error, definition, sql_type, context).map(Some))
}

/// Key and body of a row.
///
/// # Errors
/// 1118 if it is too large, 1071 if its key is.
pub fn encode(table: &BoundTable, values: &[Value]) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let borrowed: Vec<ValueRef<'_>> = values.iter().map(ValueRef::borrowed).collect();
    encode_row(&table.schema, &borrowed).map_err(|refusal| refusal.error(&table.schema, None).into())
}

/// The row's values as expressions know them.
pub fn datums(table: &BoundTable, values: &[ValueRef<'_>]) -> Vec<Datum> {
    let columns = table.schema.columns.iter().zip(&table.columns);
    let datum = |(value, (column, declared)): (&ValueRef<'_>, (&Column, &Declared))| {
        Datum::from_column(value.borrowed(), column.column_type, declared.sql_type)
    };
    values.iter().zip(columns).map(datum).collect()
}

/// The values of a key as error 1062 shows them. `body` is that of its row, if known.
pub fn key_text(table: &BoundTable, key: &[u8], body: Option<&[u8]>) -> String {
    let schema = &table.schema;
    let row = body.and_then(|body| RowRef::new(schema, schema.version, key, body).ok()?.values().ok());
    let values = match row {
        Some(row) => schema.primary_key.iter().map(|&index| row[usize::from(index)].clone()).collect(),
        None => twofold_proto::row::key::decode_key(schema, key).unwrap_or_default(),
    };
    let texts = table
        .schema
        .primary_key
        .iter()
        .zip(values)
        .map(|(&column, value)| value_text(table, column, value, usize::MAX));
    texts.collect::<Vec<_>>().join("-")
}

/// A column's value as error 1062 shows it. `prefix` limits its characters, or the bytes of a binary string.
pub fn value_text(table: &BoundTable, column: u16, value: ValueRef<'_>, prefix: usize) -> String {
    let declared = table.columns[usize::from(column)];
    let datum = match Datum::from_column(
        value,
        table.schema.columns[usize::from(column)].column_type,
        declared.sql_type,
    ) {
        Datum::DateTime(at) if matches!(declared.sql_type, SqlType::Timestamp(_)) => {
            Datum::DateTime(table.time_zone.local(at))
        }
        number if let SqlType::Bit(bits) = declared.sql_type => return printable(&number.bit_bytes(bits)),
        Datum::Binary(mut bytes) => {
            // MySQL omits the padding of BINARY, but keeps one byte.
            if matches!(declared.sql_type, SqlType::Binary(_)) {
                bytes.truncate(bytes.iter().rposition(|&byte| byte != 0).unwrap_or(0) + 1);
            }
            bytes.truncate(prefix);
            return printable(&bytes);
        }
        other => other,
    };
    declared.format.render(&datum, declared.sql_type).chars().take(prefix).collect()
}

/// The key of a row, whose columns are among those that were asked for.
///
/// # Errors
/// 1815 if the answer makes no sense.
pub fn key(table: &BoundTable, columns: &[u16], result: &[u8]) -> Result<Vec<u8>, SqlError> {
    let broken = || SqlError::new(codes::INTERNAL, "a data node's response has no key");
    let result = ResultRef::parse(&mut Reader::new(result, "row")).map_err(|_| broken())?;
    let values: Vec<ValueRef<'_>> =
        result.before.ok_or_else(broken)?.values().collect::<Result<_, _>>().map_err(|_| broken())?;
    let mut parts = Vec::with_capacity(table.schema.primary_key.len());
    for column in &table.schema.primary_key {
        let place = columns.binary_search(column).map_err(|_| broken())?;
        parts.push(values.get(place).ok_or_else(broken)?.borrowed());
    }
    let mut key = Vec::new();
    twofold_proto::row::key::encode_key(&table.schema, &parts, &mut key).map_err(|_| broken())?;
    Ok(key)
}

/// Converts the JSON columns of a stored row.
pub fn normalize_json(table: &BoundTable, row: &mut [Datum]) {
    if !table.schema.has_normal_json() {
        return;
    }
    for (value, declared) in row.iter_mut().zip(&table.columns) {
        if declared.sql_type == SqlType::Json {
            normalize_column(value);
        }
    }
}
