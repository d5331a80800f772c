//! Values and columns as people type and read them.

use data_encoding::HEXLOWER_PERMISSIVE;
use twofold_expr::{
    budget::Kept,
    expression::{Context, store::stored_value},
    temporal::DAY,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};
use twofold_grpc::v1::{ColumnDefinition, ColumnType, TableDefinition, Value, value::Kind};
use twofold_proto::{
    catalog::{Column, DeclaredType},
    row::value::ValueRef,
};

use crate::client::Failure;

const TYPES: [(&str, ColumnType); 16] = [
    ("bool", ColumnType::Bool),
    ("int8", ColumnType::Int8),
    ("int16", ColumnType::Int16),
    ("int32", ColumnType::Int32),
    ("int64", ColumnType::Int64),
    ("uint8", ColumnType::Uint8),
    ("uint16", ColumnType::Uint16),
    ("uint32", ColumnType::Uint32),
    ("uint64", ColumnType::Uint64),
    ("float32", ColumnType::Float32),
    ("float64", ColumnType::Float64),
    ("date", ColumnType::Date),
    ("datetime", ColumnType::Datetime),
    ("timestamp", ColumnType::Timestamp),
    ("text", ColumnType::Text),
    ("binary", ColumnType::Binary),
];

fn has_length(kind: ColumnType) -> bool {
    matches!(kind, ColumnType::Text | ColumnType::Binary)
}

/// A column's type with its length.
pub fn type_name(column: &ColumnDefinition) -> String {
    if is_encoded(declared(column).1) && !column.sql_type.is_empty() {
        return column.sql_type.clone();
    }
    let kind = column.r#type();
    let name = TYPES.iter().find(|(_, other)| *other == kind).map_or("unknown", |(name, _)| name);
    match has_length(kind) {
        true => format!("{name}:{}", column.max_length),
        false => name.into(),
    }
}

/// A column from `name:type[:length][:null]`.
pub fn column(text: &str) -> Result<ColumnDefinition, Failure> {
    let wrong = |what: String| Failure(format!("column '{text}': {what}"));
    let mut parts: Vec<&str> = text.split(':').collect();
    let nullable = parts.len() > 2 && parts.last() == Some(&"null");
    if nullable {
        parts.pop();
    }
    let (name, kind, length) = match parts[..] {
        [name, kind] => (name, kind, None),
        [name, kind, length] => (name, kind, Some(length)),
        _ => return Err(wrong("expected NAME:TYPE[:LENGTH][:null], as in price:int32".into())),
    };
    let Some((_, kind)) = TYPES.iter().find(|(known, _)| *known == kind.to_ascii_lowercase()) else {
        let known: Vec<&str> = TYPES.iter().map(|(known, _)| *known).collect();
        return Err(wrong(format!("unknown type '{kind}'; valid types: {}", known.join(", "))));
    };
    let max_length = match (has_length(*kind), length) {
        (true, Some(length)) => {
            length.parse().map_err(|_| wrong(format!("invalid length '{length}'; expected a number")))?
        }
        (true, None) => return Err(wrong("this type requires a length, as in name:text:30".into())),
        (false, Some(_)) => return Err(wrong("this type does not take a length".into())),
        (false, None) => 0,
    };
    Ok(ColumnDefinition {
        name: name.into(),
        r#type: (*kind).into(),
        max_length,
        nullable,
        ..ColumnDefinition::default()
    })
}

/// A column of a described table, with its type in SQL.
fn declared(column: &ColumnDefinition) -> (Column, SqlType) {
    use twofold_proto::catalog::schema::ColumnType as Stored;
    let stored = match column.r#type() {
        ColumnType::Date => Stored::Date,
        ColumnType::Datetime => Stored::DateTime,
        ColumnType::Timestamp => Stored::Timestamp,
        ColumnType::Binary => Stored::Binary { max_bytes: column.max_length },
        // The others matter only for DECIMAL and TIME.
        _ => Stored::I64,
    };
    let declared_type = DeclaredType::named(&column.sql_type);
    let column = Column { declared_type, ..Column::new(&column.name, stored) };
    let sql_type = SqlType::of(&column);
    (column, sql_type)
}

/// Whether the values of a type are stored as other numbers or bytes than SQL shows.
fn is_encoded(sql_type: SqlType) -> bool {
    matches!(sql_type, SqlType::Decimal { .. }) || sql_type.is_date_or_time()
}

/// The value of a column from its text in SQL, in a session with this time zone. Unless it `may_round`, it must fit the column exactly. The server
/// reports what else does not fit.
pub fn value(
    table: &TableDefinition,
    column: &str,
    text: &str,
    zone: &TimeZone,
    may_round: bool,
) -> Result<Value, Failure> {
    let wrong = |what: &str| Failure(format!("column {column}: '{text}' is not a valid {what}"));
    let Some(definition) = table.columns.iter().find(|definition| definition.name == column) else {
        let names: Vec<&str> = table.columns.iter().map(|definition| definition.name.as_str()).collect();
        return Err(Failure(format!(
            "table {} has no column {column}; its columns are {}",
            table.name,
            names.join(", ")
        )));
    };
    if definition.nullable && text == "NULL" {
        return Ok(Value { kind: Some(Kind::NullValue(true)) });
    }
    let (declared, sql_type) = declared(definition);
    let kind = match definition.r#type() {
        _ if is_encoded(sql_type) => match encoded(&declared, sql_type, text, zone, may_round) {
            Some(ValueRef::Int(number)) => Kind::IntValue(number),
            Some(ValueRef::Binary(bytes)) => Kind::BytesValue(bytes.into_owned().into()),
            _ => return Err(wrong(&sql_type.to_string())),
        },
        ColumnType::Bool => Kind::BoolValue(match text {
            "1" | "true" => true,
            "0" | "false" => false,
            _ => return Err(wrong("boolean (true or false)")),
        }),
        _ if sql_type == SqlType::Bool
            && let Ok(truth) = text.parse::<bool>() =>
        {
            Kind::IntValue(truth.into())
        }
        ColumnType::Uint8 | ColumnType::Uint16 | ColumnType::Uint32 | ColumnType::Uint64 => {
            Kind::UintValue(text.parse().map_err(|_| wrong("unsigned integer"))?)
        }
        ColumnType::Float32 | ColumnType::Float64 => {
            Kind::FloatValue(text.parse().map_err(|_| wrong("number"))?)
        }
        ColumnType::Text => Kind::TextValue(text.into()),
        ColumnType::Binary => Kind::BytesValue(from_hexadecimal(text).unwrap_or_else(|| text.into()).into()),
        _ => Kind::IntValue(text.parse().map_err(|_| wrong("integer"))?),
    };
    Ok(Value { kind: Some(kind) })
}

/// Whether an argument with this text stands for the same bytes.
fn is_plain(text: &str) -> bool {
    !text.contains('\0') && from_hexadecimal(text).is_none()
}

/// The bytes of a text such as `0x00FF`.
fn from_hexadecimal(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.strip_prefix("0x")?.as_bytes()).ok()
}

/// The stored form of a decimal, date or time.
fn encoded(
    column: &Column,
    sql_type: SqlType,
    text: &str,
    zone: &TimeZone,
    may_round: bool,
) -> Option<ValueRef<'static>> {
    let mut context = Context::new(&[], Kept::default());
    context.time_zone = zone.clone();
    let store = |sql_type| stored_value(&text.into(), column, sql_type, 1, &context).ok();
    let stored = store(sql_type)?;
    let is_exact = match (sql_type, &stored) {
        (SqlType::Decimal { scale, .. }, _) => {
            Datum::parse_exact(text)?.to_stored_decimal(column.column_type, scale).is_some()
        }
        (SqlType::Date, &ValueRef::Int(days)) => store(SqlType::DateTime(6))? == ValueRef::Int(days * DAY),
        (SqlType::Time(_), _) => store(SqlType::Time(6))? == stored,
        (SqlType::Timestamp(_), _) => store(SqlType::Timestamp(6))? == stored,
        _ => store(SqlType::DateTime(6))? == stored,
    };
    (may_round || is_exact).then_some(stored)
}

/// The value of a row operation as SQL returns it.
pub fn decoded(column: &ColumnDefinition, value: &Value, zone: &TimeZone) -> Value {
    let (declared, sql_type) = declared(column);
    let stored = match &value.kind {
        Some(Kind::IntValue(instant)) if matches!(sql_type, SqlType::Timestamp(_)) => {
            ValueRef::Int(zone.local(*instant))
        }
        Some(Kind::IntValue(number)) if is_encoded(sql_type) => ValueRef::Int(*number),
        Some(Kind::TextValue(text)) if sql_type == SqlType::Json => ValueRef::from(&text[..]),
        Some(Kind::BytesValue(bytes)) if is_encoded(sql_type) => ValueRef::from(&bytes[..]),
        Some(Kind::BytesValue(bytes)) if !str::from_utf8(bytes).is_ok_and(is_plain) => {
            let text = bytes.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02X}"));
            return Value { kind: Some(Kind::TextValue(text)) };
        }
        // As an `f64`, 0.1 would gain nine digits.
        Some(Kind::FloatValue(number)) if column.r#type() == ColumnType::Float32 => {
            let shortest = (*number as f32).to_string().parse().unwrap_or(*number);
            return Value { kind: Some(Kind::FloatValue(shortest)) };
        }
        _ => return value.clone(),
    };
    let text = Datum::from_column(stored, declared.column_type, sql_type).render(sql_type);
    Value { kind: Some(Kind::TextValue(text)) }
}

/// A value as people read it.
pub fn shown(value: &Value) -> String {
    match &value.kind {
        None | Some(Kind::NullValue(_)) => "NULL".into(),
        Some(Kind::BoolValue(value)) => value.to_string(),
        Some(Kind::IntValue(value)) => value.to_string(),
        Some(Kind::UintValue(value)) => value.to_string(),
        Some(Kind::FloatValue(value)) => value.to_string(),
        Some(Kind::TextValue(text)) => text.clone(),
        Some(Kind::BytesValue(bytes)) => match std::str::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(_) => bytes.escape_ascii().to_string(),
        },
    }
}

/// A row as a line of JSON: names, values, and how these are shown. Columns keep their order, and two of one name both stay.
pub fn object<'c>(columns: impl Iterator<Item = (&'c str, &'c Value, String)>) -> String {
    let one = |(name, value, shown): (&str, &Value, String)| {
        let value = match value.kind {
            None | Some(Kind::NullValue(_)) => "null".into(),
            Some(Kind::BoolValue(_) | Kind::IntValue(_) | Kind::UintValue(_) | Kind::FloatValue(_)) => shown,
            _ => serde_json::Value::from(shown).to_string(),
        };
        format!("{}:{value}", serde_json::Value::from(name))
    };
    format!("{{{}}}\n", columns.map(one).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused<T>(result: Result<T, Failure>) -> String {
        match result {
            Err(Failure(text)) => text,
            Ok(_) => panic!("it should have been refused"),
        }
    }

    fn table() -> TableDefinition {
        let columns =
            ["id:uint64", "name:text:20:null", "data:binary:8", "rate:float64", "on:bool", "day:date"];
        TableDefinition {
            name: "t".into(),
            columns: columns.iter().map(|text| column(text).unwrap()).collect(),
            ..TableDefinition::default()
        }
    }

    #[test]
    fn columns_are_read_as_they_are_shown() {
        let table = table();
        let types: Vec<String> = table.columns.iter().map(type_name).collect();
        assert_eq!(types, ["uint64", "text:20", "binary:8", "float64", "bool", "date"]);
        let nullable: Vec<bool> = table.columns.iter().map(|column| column.nullable).collect();
        assert_eq!(nullable, [false, true, false, false, false, false]);
    }

    #[test]
    fn columns_that_mean_nothing_are_refused_in_words() {
        for (text, what) in [
            ("id", "expected NAME:TYPE"),
            ("id:int:4:5", "expected NAME:TYPE"),
            ("id:int", "unknown type 'int'; valid types: bool, int8"),
            ("name:text", "this type requires a length"),
            ("name:text:null", "this type requires a length"),
            ("name:text:x", "invalid length 'x'"),
            ("id:int32:4", "this type does not take a length"),
        ] {
            let said = refused(column(text));
            assert!(said.starts_with(&format!("column '{text}': {what}")), "{said}");
        }
    }

    #[test]
    fn values_are_shown_as_they_were_typed() {
        let table = table();
        for (column, text) in [
            ("id", "18446744073709551615"),
            ("name", "Blåbær"),
            ("name", "NULL"),
            ("data", "abc"),
            ("data", "0xFF00"),
            ("data", "0x30783431"),
            ("data", "0xZZ"),
            ("rate", "0.5"),
            ("on", "true"),
            ("day", "1969-12-29"),
        ] {
            let definition = table.columns.iter().find(|definition| definition.name == column).unwrap();
            assert_eq!(
                shown(&decoded(
                    definition,
                    &value(&table, column, text, &TimeZone::default(), false).unwrap(),
                    &TimeZone::default()
                )),
                text
            );
        }
        assert_eq!(
            value(&table, "name", "NULL", &TimeZone::default(), false).unwrap().kind,
            Some(Kind::NullValue(true))
        );
        assert_eq!(shown(&Value { kind: Some(Kind::BytesValue(vec![0xff, b'a'].into())) }), "\\xffa");
    }

    #[test]
    fn values_that_do_not_fit_are_refused_in_words() {
        let table = table();
        assert_eq!(
            refused(value(&table, "id", "-1", &TimeZone::default(), false)),
            "column id: '-1' is not a valid unsigned integer"
        );
        assert_eq!(
            refused(value(&table, "on", "yes", &TimeZone::default(), false)),
            "column on: 'yes' is not a valid boolean (true or false)"
        );
        assert_eq!(
            refused(value(&table, "idd", "1", &TimeZone::default(), false)),
            "table t has no column idd; its columns are id, name, data, rate, on, day"
        );
    }
}
