//! Converts a value to the new type of its column.
//!
//! MySQL's ALTER TABLE has rules of its own. Above all, a number reaches a string, ENUM, SET or date as the text that it displayed.

use twofold_expr::{
    charset::Charset,
    collation,
    declared::Declared,
    defaults::current_time,
    error::{SqlError, codes},
    expression::{
        Context,
        json::{normal_input, stored_input},
        store::{implicit_value, position, stored_value},
    },
    types::SqlType,
    value::{Datum, split_number},
};
use twofold_proto::{
    catalog::Column,
    row::{collation::Repertoire, value::Value},
};
use twofold_sql_bind::tree::BoundTable;

/// A column before or after the change.
#[derive(Clone, Copy)]
pub(super) struct Side<'s> {
    column: &'s Column,
    declared: Declared,
}

impl<'s> Side<'s> {
    pub fn of(table: &'s BoundTable, column: usize) -> Side<'s> {
        Side { column: table.schema.column(column), declared: table.columns[column] }
    }

    fn is_enum(self) -> bool {
        matches!(self.declared.sql_type, SqlType::Enum(_)) && !self.declared.is_set
    }

    fn has_member(self, text: &str) -> bool {
        self.column.members().iter().any(|member| self.column.collation.compare(member, text).is_eq())
    }

    /// Whether MySQL needs two bytes for the length of this VARCHAR or VARBINARY; `None` for other types.
    fn has_long_length(self) -> Option<bool> {
        match self.declared.sql_type {
            SqlType::Varchar(chars) => Some(
                u64::from(chars) * u64::from(collation::charset(self.column.collation).char_bytes) > 0xff,
            ),
            SqlType::Varbinary(bytes) => Some(bytes > 0xff),
            _ => None,
        }
    }
}

/// The change of one column, in one row.
pub(super) struct Change<'c> {
    pub from: Side<'c>,
    pub to: Side<'c>,
    pub row: usize,
    /// The time of the statement, in microseconds since 1970.
    pub now: i64,
    /// Whether text is stored as JSON in its normal form.
    pub normalizes_json: bool,
    pub context: &'c Context<'c>,
}

impl Change<'_> {
    /// The stored value for an old one.
    pub fn apply(&self, datum: Datum) -> Result<Value, SqlError> {
        let (from, to) = (self.from.declared.sql_type, self.to.declared.sql_type);
        let datum = match (from, to) {
            _ if datum.is_null() => return self.null(),
            (_, SqlType::Json) if from.is_binary() || matches!(from, SqlType::Bit(_)) => {
                let text = "Cannot create a JSON value from a string with CHARACTER SET 'binary'.";
                return Err(SqlError::new(codes::JSON_CHARSET, text));
            }
            (_, SqlType::Json)
                if from != to && matches!(&datum, Datum::Text(text) if normal_input(text).is_none()) =>
            {
                self.store(&datum)?;
                let text = format!(
                    "Invalid JSON text: a number is too large or the nesting too deep for column '{}' at row {}",
                    self.to.column.name, self.row
                );
                return Err(SqlError::new(codes::INVALID_JSON, text));
            }
            (SqlType::Bit(bits), _) if to.is_long() => Datum::Binary(datum.bit_bytes(bits)),
            (SqlType::Bit(_), _) => datum,
            (_, SqlType::Bit(_)) if datum.is_string() => self.leading_integer(&datum)?,
            (_, SqlType::Decimal { .. }) if datum.is_string() => self.leading_decimal(datum)?,
            _ if datum.is_string() => return self.string(datum),
            _ if to.is_integer() => self.integer(datum)?,
            _ if to.is_number() || from.is_date_or_time() && to.is_date_or_time() => datum,
            _ => return self.string(Datum::Text(self.from.declared.format.render(&datum, from))),
        };
        self.store(&datum)
    }

    fn store(&self, datum: &Datum) -> Result<Value, SqlError> {
        stored_value(datum, self.to.column, self.to.declared.sql_type, self.row, self.context)
    }

    fn truncated(&self) -> Result<(), SqlError> {
        let text = format!("Data truncated for column '{}' at row {}", self.to.column.name, self.row);
        self.context.warn(codes::DATA_TRUNCATED, text)
    }

    fn not_a_number(&self, kind: &str, datum: &Datum) -> Result<(), SqlError> {
        self.context
            .warn(codes::WRONG_VALUE, format!("Truncated incorrect {kind} value: '{:.128}'", datum.text()))
    }

    fn null(&self) -> Result<Value, SqlError> {
        let (from, to) = (self.from.declared.sql_type, self.to.declared.sql_type);
        if self.to.column.nullable {
            return Ok(Value::Null);
        }
        let only_grows = match (from, to) {
            (SqlType::Enum(_), SqlType::Enum(_)) => {
                self.to.column.members().starts_with(self.from.column.members())
            }
            _ => from == to || self.has_same_layout() && from.display_width() <= to.display_width(),
        };
        if only_grows && !self.context.ignore.get() {
            return Err(SqlError::new(codes::INVALID_NULL, "Invalid use of NULL value"));
        }
        if matches!(to, SqlType::Timestamp(_)) && self.context.ignore.get() {
            return Ok(current_time(self.now, to));
        }
        self.truncated()?;
        implicit_value(self.to.column, to, self.context)
    }

    /// Whether both are VARCHAR or VARBINARY, and MySQL stores their values in the same way.
    fn has_same_layout(&self) -> bool {
        let (from, to) = (self.from, self.to);
        from.has_long_length().is_some()
            && from.has_long_length() == to.has_long_length()
            && (from.declared.sql_type.is_binary(), from.column.collation)
                == (to.declared.sql_type.is_binary(), to.column.collation)
    }

    /// Rounds a number or a time. MySQL passes it through a BIGINT.
    fn integer(&self, datum: Datum) -> Result<Datum, SqlError> {
        let number = match datum {
            Datum::Int(_) | Datum::UInt(_) => return Ok(datum),
            Datum::Double(value) => value.round_ties_even() as i128,
            _ => datum.to_i128().unwrap_or(0),
        };
        let most = self.to.declared.sql_type.integer_range().map_or(0, |(_, most)| most);
        match Datum::integer(number, false).or(Datum::integer(number, true).filter(|_| number <= most)) {
            Some(integer) => Ok(integer),
            None if self.from.declared.sql_type == SqlType::Float => Ok(datum),
            None => {
                self.not_a_number("INTEGER", &datum)?;
                Ok(Datum::Int(if number < 0 { i64::MIN } else { i64::MAX }))
            }
        }
    }

    /// The integer that a string starts with.
    fn leading_integer(&self, datum: &Datum) -> Result<Datum, SqlError> {
        let text = datum.text();
        let (number, complete) = split_number(&text);
        let digits = number.split(['.', 'e', 'E']).next().unwrap_or_default();
        // MySQL drops a fraction or an exponent silently only from a string of variable length.
        let is_fixed = matches!(self.from.declared.sql_type, SqlType::Char(_) | SqlType::Binary(_));
        if !complete || is_fixed && digits != number || number.parse().is_ok_and(f64::is_infinite) {
            self.not_a_number("INTEGER", datum)?;
        }
        self.integer(
            Datum::parse_exact(digits).unwrap_or_else(|| Datum::Double(digits.parse().unwrap_or(0.0))),
        )
    }

    /// Drops the text after a number.
    fn leading_decimal(&self, datum: Datum) -> Result<Datum, SqlError> {
        match split_number(&datum.text()) {
            ("", _) | (_, true) => Ok(datum),
            (number, false) => self.not_a_number("DECIMAL", &datum).map(|()| number.into()),
        }
    }

    fn string(&self, datum: Datum) -> Result<Value, SqlError> {
        use SqlType::{Binary, Char, Varbinary, Varchar};
        let (from, to) = (self.from.declared.sql_type, self.to.declared.sql_type);
        if self.to.is_enum() {
            // Both mean position 0, the empty string that stands for an invalid value.
            let text = datum.text();
            let is_invalid = text.is_empty() && self.from.is_enum() && !self.from.has_member(&text);
            if is_invalid || position(&text) == Some(0) && !self.to.has_member(text.trim_end()) {
                return Ok(String::new().into());
            }
        }
        let is_latin1 = from.is_text() && self.from.column.collation.repertoire() == Repertoire::Latin1;
        let is_same_set = self.from.column.collation == self.to.column.collation;
        // MySQL shortens a string within its type as "truncated", where all other conversions say "too long".
        let (datum, is_cut) = match (datum, from, to) {
            (datum, _, SqlType::Json) if self.normalizes_json && from != to => (stored_input(datum), false),
            (Datum::Text(text), ..) if is_latin1 && to.is_binary() => {
                (Datum::Binary(Charset::Latin1.encode(&text).into_owned()), false)
            }
            (Datum::Text(mut text), Char(_), Char(length))
            | (Datum::Text(mut text), Varchar(_), Varchar(length))
                if is_same_set && (matches!(to, Char(_)) || self.has_same_layout()) =>
            {
                let end = text.char_indices().nth(length as usize).map(|(end, _)| end);
                text.truncate(end.unwrap_or(text.len()));
                (Datum::Text(text), end.is_some())
            }
            (Datum::Binary(mut bytes), Binary(_), Binary(length)) => {
                let is_cut = bytes.drain(bytes.len().min(length as usize)..).any(|byte| byte != b' ');
                (Datum::Binary(bytes), is_cut)
            }
            (Datum::Binary(mut bytes), Varbinary(_), Varbinary(length)) if self.has_same_layout() => {
                let is_cut = bytes.len() > length as usize;
                bytes.truncate(length as usize);
                (Datum::Binary(bytes), is_cut)
            }
            (datum, ..) => (datum, false),
        };
        if is_cut {
            self.truncated()?;
        }
        self.store(&datum)
    }
}
