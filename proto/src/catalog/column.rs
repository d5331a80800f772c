//! The definition of a column.

use minicbor::{Decode, Encode};

use super::{DeclaredType, GeometryType, legacy::ColumnRemainder};
use crate::{
    catalog::schema::ColumnType,
    format::{
        definition::{Current, is_default},
        strict,
    },
    operation::result::ResultCode,
    row::{
        collation::{Collation, Repertoire},
        value::{Value, ValueRef},
    },
    search::vector,
};

/// The stored forms of [`Column::invalid_member`]. The first equals `''` in the collations that pad, and the second in those of Unicode 9.0.0.
const INVALID_MEMBERS: [&str; 2] = [" ", "\u{1f}"];

/// A generated column's definition.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Generated {
    /// Its SQL text.
    #[n(0)]
    pub expression: String,
    /// STORED rather than VIRTUAL. The values of both kinds are stored.
    #[n(1)]
    pub is_stored: bool,
}

/// A column of a table.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map, context_bound = "Current")]
pub struct Column {
    /// Its name, unique in the table whatever the case of its letters.
    #[n(0)]
    pub name: String,
    /// How its values are stored.
    #[n(1)]
    pub column_type: ColumnType,
    /// Its type in SQL.
    #[cbor(n(2), skip_if = "is_default")]
    pub declared_type: DeclaredType,
    /// How its values compare, if they are text.
    #[cbor(n(3), skip_if = "is_default")]
    pub collation: Collation,
    /// Whether it may be NULL.
    #[cbor(n(4), skip_if = "is_default")]
    pub nullable: bool,
    /// Its literal default.
    #[cbor(n(5), decode_with = "strict")]
    pub default: Option<Value>,
    /// The SQL text of `DEFAULT (expression)`.
    #[n(6)]
    pub default_expression: Option<String>,
    /// DEFAULT CURRENT_TIMESTAMP.
    #[cbor(n(7), skip_if = "is_default")]
    pub default_now: bool,
    /// ON UPDATE CURRENT_TIMESTAMP.
    #[cbor(n(8), skip_if = "is_default")]
    pub update_now: bool,
    /// AUTO_INCREMENT.
    #[cbor(n(9), skip_if = "is_default")]
    pub auto_increment: bool,
    /// Its expression, if it is a generated column.
    #[n(10)]
    pub generated: Option<Generated>,
    /// Whether it is the key of a table without a primary key, or holds an indexed expression.
    #[cbor(n(11), skip_if = "is_default")]
    pub is_hidden: bool,
    /// INVISIBLE: `*` and an INSERT without a column list omit it.
    #[cbor(n(12), skip_if = "is_default")]
    pub is_invisible: bool,
    /// Whether it places the rows of a table with PARTITION BY HASH; see [`crate::placement::KeyHash::spread`].
    #[cbor(n(13), skip_if = "is_default")]
    pub is_spread: bool,
    /// The SRID of a spatial column that declares one.
    #[n(14)]
    pub srid: Option<u32>,
    /// The text after COMMENT.
    #[cbor(n(15), skip_if = "is_default")]
    pub comment: String,
    /// The first schema version that has it.
    #[n(16)]
    pub since: u32,
    /// Its value in rows that predate it, if that is not its default.
    #[cbor(n(17), decode_with = "strict")]
    pub initial: Option<Value>,
    /// The parts of an older stored form that have no field.
    #[cbor(n(18), skip_if = "is_default")]
    pub remainder: ColumnRemainder,
}

impl Column {
    /// A native column of the first version, without a default.
    pub fn new(name: impl Into<String>, column_type: ColumnType) -> Column {
        Column {
            name: name.into(),
            column_type,
            declared_type: DeclaredType::Native,
            collation: Collation::Binary,
            nullable: false,
            default: None,
            default_expression: None,
            default_now: false,
            update_now: false,
            auto_increment: false,
            generated: None,
            is_hidden: false,
            is_invisible: false,
            is_spread: false,
            srid: None,
            comment: String::new(),
            since: 1,
            initial: None,
            remainder: ColumnRemainder::default(),
        }
    }

    /// The same column, nullable.
    #[must_use]
    pub fn nullable(self) -> Column {
        Column { nullable: true, ..self }
    }

    /// The same column, with a default.
    #[must_use]
    pub fn with_default(self, default: impl Into<Value>) -> Column {
        Column { default: Some(default.into()), ..self }
    }

    /// The same column of text, with another collation.
    #[must_use]
    pub fn with_collation(self, collation: Collation) -> Column {
        Column { collation, ..self }
    }

    /// The members of an ENUM or SET. Other types have none.
    pub fn members(&self) -> &[String] {
        self.declared_type.members()
    }

    /// What an ENUM stores for position 0 if the empty string is one of its members.
    pub fn invalid_member(&self) -> Option<&'static str> {
        let is_taken = matches!(&self.declared_type, DeclaredType::Enum(members) if members.iter().any(String::is_empty));
        is_taken.then(|| INVALID_MEMBERS[usize::from(self.collation.is_unicode_9())])
    }

    /// Appends the bytes by which keys and indexes order a text. An [invalid member](Column::invalid_member) follows `''`.
    #[inline]
    pub(crate) fn put_sort_key(&self, text: &str, out: &mut Vec<u8>) {
        self.collation.put_sort_key(text, out);
        if text.len() == 1 && self.invalid_member() == Some(text) {
            // No text has these weights.
            out.extend([0, 0xff]);
        }
    }

    /// The `n` of a `VECTOR(n)` column.
    #[inline]
    pub fn vector_dimensions(&self) -> Option<usize> {
        if let DeclaredType::Vector(dimensions) = self.declared_type {
            Some(dimensions as usize)
        } else {
            None
        }
    }

    /// The type of a spatial column.
    #[inline]
    pub fn geometry_type(&self) -> Option<GeometryType> {
        if let DeclaredType::Geometry(of) = self.declared_type { Some(of) } else { None }
    }

    /// The SQL text of the indexed expression whose values a hidden column holds.
    pub fn key_expression(&self) -> Option<&str> {
        self.generated.as_ref().filter(|it| self.is_hidden && !it.is_stored).map(|it| &*it.expression)
    }

    /// The SQL text that computes its value or its default.
    pub fn expression(&self) -> Option<&str> {
        self.generated.as_ref().map(|it| &*it.expression).or(self.default_expression.as_deref())
    }

    /// Whether a value that a client omits comes from a counter, the clock or an expression.
    pub fn is_automatic(&self) -> bool {
        self.auto_increment
            || self.default_now
            || self.update_now
            || self.is_hidden
            || self.default_expression.is_some()
    }

    /// Its literal default, or NULL.
    pub fn default_value(&self) -> ValueRef<'_> {
        self.default.as_ref().map_or(ValueRef::Null, Value::borrowed)
    }

    /// Its value in a new row from a client that does not know the column; `None` if a value is required.
    pub fn unsaid_value(&self) -> Option<ValueRef<'_>> {
        match (&self.default, self.nullable) {
            (None, false) => self.initial.as_ref().map(Value::borrowed),
            _ => Some(self.default_value()),
        }
    }

    /// Its value in rows that predate it.
    pub fn initial_value(&self) -> ValueRef<'_> {
        self.initial.as_ref().map_or_else(|| self.default_value(), Value::borrowed)
    }

    /// The bytes that it, or this prefix of it, counts toward the length of a key. As in MySQL, a character counts as the
    /// longest one of its character set.
    pub fn key_bytes(&self, prefix: Option<u32>) -> usize {
        match (self.column_type, prefix) {
            (ColumnType::Text { max_chars }, _) => {
                usize::from(self.collation.repertoire().char_bytes()) * prefix.unwrap_or(max_chars) as usize
            }
            (ColumnType::Binary { .. }, Some(bytes)) => bytes as usize,
            (whole, _) => whole.index_bytes_max(),
        }
    }

    /// Whether equal values of the two columns are stored alike.
    pub fn is_comparable_to(&self, other: &Column) -> bool {
        std::mem::discriminant(&self.column_type) == std::mem::discriminant(&other.column_type)
            && self.collation == other.collation
    }

    /// The value as the column holds it.
    ///
    /// # Errors
    /// [`ResultCode::NullValue`], [`ResultCode::WrongType`] for a character outside the column's character set or an invalid
    /// vector, and those of [`ColumnType::fit`].
    #[inline]
    pub fn fit<'a>(&self, value: ValueRef<'a>) -> Result<ValueRef<'a>, ResultCode> {
        if value.is_null() && !self.nullable {
            return Err(ResultCode::NullValue);
        }
        if let ValueRef::Text(text) = &value
            && self.collation.first_unsupported(text.as_bytes()).is_some()
        {
            return Err(ResultCode::WrongType);
        }
        if value.as_bytes().is_some_and(|bytes| !self.fits_vector(bytes)) {
            return Err(ResultCode::WrongType);
        }
        self.column_type.fit(value)
    }

    /// Like [`Column::fit`], for a key that is looked for. Text may be too long for the column, and still equal a shorter one.
    pub(crate) fn fit_key<'a>(&self, value: ValueRef<'a>) -> Result<ValueRef<'a>, ResultCode> {
        match value {
            ValueRef::Text(_) if !self.collation.is_binary() => Ok(value),
            value => self.fit(value),
        }
    }

    /// Whether it takes these bytes, as far as the type VECTOR restricts them.
    #[inline]
    pub(crate) fn fits_vector(&self, bytes: &[u8]) -> bool {
        self.vector_dimensions().is_none_or(|wanted| vector::dimensions(bytes) == Some(wanted))
    }

    /// The values that the column takes, for error messages.
    pub fn domain(&self) -> String {
        if let Some(dimensions) = self.vector_dimensions() {
            return format!("{dimensions} finite 32-bit floats, little-endian");
        }
        let repertoire = match self.collation.repertoire() {
            Repertoire::Ascii => " in ASCII",
            Repertoire::Latin1 => " in Windows-1252 (latin1)",
            Repertoire::Mb3 => " up to U+FFFF (utf8mb3)",
            Repertoire::Unicode => "",
        };
        self.column_type.domain() + repertoire
    }
}
