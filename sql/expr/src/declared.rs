//! The types and attributes of columns, as expressions and statements need them.

use std::borrow::Cow;

use twofold_proto::{
    catalog::{Column, DeclaredType, LongSize, NumberFlags},
    search::vector::COMPONENT_BYTES,
};

use crate::{
    types::{SqlType, SqlType::*},
    value::Datum,
};

const UNSIGNED: &str = " unsigned";
const ZEROFILL: &str = " zerofill";

/// The facts of a [`Column`] that can be copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Declared {
    /// The type. That of a SET is [`SqlType::Enum`].
    pub sql_type: SqlType,
    /// AUTO_INCREMENT.
    pub auto_increment: bool,
    /// DEFAULT CURRENT_TIMESTAMP.
    pub default_now: bool,
    /// ON UPDATE CURRENT_TIMESTAMP.
    pub update_now: bool,
    /// The attributes of a numeric type.
    pub format: NumberFormat,
    /// Whether it is a SET.
    pub is_set: bool,
    /// Whether it is the generated key of a table without a primary key. Only a statement that names it sees it.
    pub is_hidden: bool,
    /// The role of its expression, if it has one.
    pub computed: Option<Computed>,
}

/// The role of a column's expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Computed {
    /// `DEFAULT (expression)`.
    Default,
    /// A VIRTUAL generated column. Its values are stored too.
    Virtual,
    /// A STORED generated column.
    Stored,
}

impl Computed {
    /// The role of a column's [expression](Column::expression).
    pub fn of(column: &Column) -> Option<Computed> {
        match &column.generated {
            Some(generated) => Some(if generated.is_stored { Computed::Stored } else { Computed::Virtual }),
            None => column.default_expression.as_ref().map(|_| Computed::Default),
        }
    }
}

/// The attributes of a numeric column that restrict or format its values, but do not change the type of expressions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NumberFormat {
    /// UNSIGNED on a DECIMAL, FLOAT or DOUBLE.
    pub unsigned: bool,
    /// ZEROFILL.
    pub zerofill: bool,
    /// M and D of FLOAT(M,D) and DOUBLE(M,D), or the display width of a ZEROFILL integer and 0.
    pub digits: Option<(u8, u8)>,
}

impl NumberFormat {
    /// That of a declared type.
    pub fn of(declared: &DeclaredType) -> NumberFormat {
        let (NumberFlags { unsigned, zerofill }, digits) = match *declared {
            DeclaredType::Integer { zerofill: Some(width), .. } => {
                (NumberFlags { unsigned: false, zerofill: true }, Some((width, 0)))
            }
            DeclaredType::Decimal { flags, .. } => (flags, None),
            DeclaredType::Float(digits, flags) | DeclaredType::Double(digits, flags) => (flags, digits),
            _ => return NumberFormat::default(),
        };
        NumberFormat { unsigned, zerofill, digits }
    }

    /// The display width of a column of this type.
    pub fn width(self, sql_type: SqlType) -> u32 {
        let has_no_sign = self.unsigned && matches!(sql_type, Decimal { .. });
        self.digits.map_or(sql_type.display_width() - u32::from(has_no_sign), |(width, _)| width.into())
    }

    /// The text of a value of such a column.
    pub fn render(self, value: &Datum, sql_type: SqlType) -> String {
        let text = match (value, self.digits) {
            (Datum::Double(value), Some((_, scale))) => format!("{value:.*}", usize::from(scale)),
            _ => value.render(sql_type),
        };
        if self.zerofill { format!("{text:0>width$}", width = self.width(sql_type) as usize) } else { text }
    }
}

impl Declared {
    /// A column of this type without further attributes.
    pub fn new(sql_type: SqlType) -> Declared {
        Declared {
            sql_type,
            auto_increment: false,
            default_now: false,
            update_now: false,
            format: NumberFormat::default(),
            is_set: false,
            is_hidden: false,
            computed: None,
        }
    }

    /// The declaration of any column, also of one that another frontend has created.
    pub fn of(column: &Column) -> Declared {
        let is_sql = column.declared_type.is_sql();
        Declared {
            sql_type: SqlType::of(column),
            auto_increment: column.auto_increment && is_sql,
            default_now: column.default_now && is_sql,
            update_now: column.update_now && is_sql,
            format: NumberFormat::of(&column.declared_type),
            is_set: matches!(column.declared_type, DeclaredType::Set(_)),
            is_hidden: column.is_hidden,
            computed: Computed::of(column),
        }
    }

    /// Its type in the catalog. An ENUM or SET has these members.
    pub fn declared_type(self, members: Vec<String>) -> DeclaredType {
        use DeclaredType as To;
        let NumberFormat { unsigned, zerofill, digits } = self.format;
        let flags = NumberFlags { unsigned, zerofill };
        match self.sql_type {
            Null => To::Unknown(self.type_text()),
            Enum(_) if members.is_empty() => To::Unknown(self.type_text()),
            Enum(_) if self.is_set => To::Set(members),
            Enum(_) => To::Enum(members),
            Bool => To::Bool,
            Integer { bytes, unsigned } => {
                To::Integer { bytes, unsigned, zerofill: digits.filter(|_| zerofill).map(|(width, _)| width) }
            }
            Bit(bits) => To::Bit(bits),
            Decimal { precision, scale } => To::Decimal { precision, scale, flags },
            Float => To::Float(digits, flags),
            Double => To::Double(digits, flags),
            Char(length) => To::Char(length),
            Varchar(length) => To::Varchar(length),
            Text(bytes) => To::Text(LongSize::holding(bytes)),
            Binary(length) => To::Binary(length),
            Varbinary(length) => To::Varbinary(length),
            Blob(bytes) => To::Blob(LongSize::holding(bytes)),
            Json => To::Json,
            Year => To::Year,
            Time(digits) => To::Time(digits),
            Date => To::Date,
            DateTime(digits) => To::DateTime(digits),
            Timestamp(digits) => To::Timestamp(digits),
        }
    }

    /// Whether it is a generated column.
    pub fn is_generated(self) -> bool {
        matches!(self.computed, Some(Computed::Virtual | Computed::Stored))
    }

    /// The type as SHOW CREATE TABLE writes it, but without the members of an ENUM or SET.
    pub fn type_text(self) -> String {
        let NumberFormat { unsigned, zerofill, digits } = self.format;
        let plain = if self.is_set { "set".to_owned() } else { self.sql_type.to_string() };
        let text = match (self.sql_type, digits) {
            (Integer { .. }, Some((width, _))) => plain.replace(UNSIGNED, &format!("({width}){UNSIGNED}")),
            (_, Some((precision, scale))) => format!("{plain}({precision},{scale})"),
            (_, None) => plain,
        };
        text + when(unsigned, UNSIGNED) + when(zerofill, ZEROFILL)
    }
}

fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

impl SqlType {
    /// The type of a column's values.
    pub fn of(column: &Column) -> SqlType {
        SqlType::of_declared(&column.declared_type).unwrap_or_else(|| SqlType::of_native(column.column_type))
    }

    /// `None` for a type that SQL has not declared.
    pub(crate) fn of_declared(declared: &DeclaredType) -> Option<SqlType> {
        use DeclaredType as From;
        Some(match *declared {
            From::Native | From::Unknown(_) => return None,
            From::Bool => Bool,
            From::Integer { bytes, unsigned, .. } => Integer { bytes, unsigned },
            From::Bit(bits) => Bit(bits),
            From::Decimal { precision, scale, .. } => Decimal { precision, scale },
            From::Float(..) => Float,
            From::Double(..) => Double,
            From::Char(length) => Char(length),
            From::Varchar(length) => Varchar(length),
            From::Text(size) => Text(size.bytes()),
            From::Binary(length) => Binary(length),
            From::Varbinary(length) => Varbinary(length),
            From::Blob(size) => Blob(size.bytes()),
            From::Enum(ref members) => list_type(members, false)?,
            From::Set(ref members) => list_type(members, true)?,
            From::Json => Json,
            From::Year => Year,
            From::Time(digits) => Time(digits),
            From::Date => Date,
            From::DateTime(digits) => DateTime(digits),
            From::Timestamp(digits) => Timestamp(digits),
            From::Vector(dimensions) => Varbinary(dimensions.checked_mul(COMPONENT_BYTES as u32)?),
            From::Geometry(_) => crate::spatial::GEOMETRY,
        })
    }

    /// A NOT NULL column of this type, without further attributes.
    pub fn column(self, name: impl Into<String>) -> Column {
        Column {
            declared_type: Declared::new(self).declared_type(Vec::new()),
            ..Column::new(name, self.column_type())
        }
    }
}

/// The SQL type of a column, also of one that was created through another interface.
pub fn effective_type(column: &Column) -> Cow<'_, DeclaredType> {
    match &column.declared_type {
        declared if declared.is_sql() => Cow::Borrowed(declared),
        _ => Cow::Owned(Declared::of(column).declared_type(Vec::new())),
    }
}

/// The type of a column as SHOW CREATE TABLE writes it.
pub fn type_text(column: &Column) -> String {
    effective_type(column).to_string()
}

/// The type of an ENUM or SET with these members; `None` if there are none.
pub fn list_type(members: &[String], is_set: bool) -> Option<SqlType> {
    let lengths = members.iter().map(|member| member.chars().count() as u32);
    lengths.reduce(|all, next| if is_set { all + 1 + next } else { all.max(next) }).map(Enum)
}
