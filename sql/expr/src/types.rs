//! SQL's types, and how columns of them are kept by the cluster.

use std::fmt;

use twofold_proto::{catalog::schema::ColumnType, limits::ROW_BYTES_MAX};

use super::{decimal, kind::Kind, wide};

/// Digits of a DECIMAL column that is stored as a 64-bit integer. A wider one is stored as [`decimal::Decimal::to_bytes`] or
/// [`wide::Wide::to_bytes`].
const NARROW_DIGITS_MAX: u8 = 18;
/// The number of decimals by which a float is told to have none that are fixed.
pub const NOT_FIXED: u8 = 31;

/// A type of columns, or of an expression's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SqlType {
    /// Of NULL alone.
    Null,
    /// BOOL, which is TINYINT(1).
    Bool,
    /// Whole numbers of 1, 2, 3, 4 or 8 bytes.
    Integer {
        /// How many bytes.
        bytes: u8,
        /// No negative ones.
        unsigned: bool,
    },
    /// BIT of 1 to 64 bits. It computes as an unsigned integer, and is sent as bytes.
    Bit(u8),
    /// Exact numbers.
    Decimal {
        /// Digits in all.
        precision: u8,
        /// Digits behind the point.
        scale: u8,
    },
    /// IEEE 754, 32 bits.
    Float,
    /// IEEE 754, 64 bits.
    Double,
    /// So many characters at most; spaces at the end are not kept.
    Char(u32),
    /// So many characters at most.
    Varchar(u32),
    /// TINYTEXT, TEXT, MEDIUMTEXT or LONGTEXT, by the bytes that it may have there.
    Text(u32),
    /// So many bytes; shorter ones end with zeros.
    Binary(u32),
    /// So many bytes at most.
    Varbinary(u32),
    /// TINYBLOB, BLOB, MEDIUMBLOB or LONGBLOB, by the bytes that it may have there.
    Blob(u32),
    /// ENUM or SET: one of some texts, of so many characters at most. Which they are, is told by the column's definition.
    Enum(u32),
    /// JSON, as it was written.
    Json,
    /// Years: 0, and 1901 to 2155.
    Year,
    /// Spans, and times of day, of so many digits behind the second.
    Time(u8),
    /// Days.
    Date,
    /// Days with the time, of so many digits behind the second.
    DateTime(u8),
    /// Points in time, of so many digits behind the second.
    Timestamp(u8),
}

use SqlType::*;

impl SqlType {
    /// BIGINT.
    pub const BIGINT: SqlType = Integer { bytes: 8, unsigned: false };
    /// BIGINT UNSIGNED.
    pub const UNSIGNED: SqlType = Integer { bytes: 8, unsigned: true };

    /// The type of a column that SQL has not declared.
    pub(crate) fn of_native(column_type: ColumnType) -> SqlType {
        let integer = |bytes, unsigned| Integer { bytes, unsigned };
        match column_type {
            ColumnType::Bool => Bool,
            ColumnType::I8 => integer(1, false),
            ColumnType::I16 => integer(2, false),
            ColumnType::I32 => integer(4, false),
            ColumnType::I64 => integer(8, false),
            ColumnType::U8 => integer(1, true),
            ColumnType::U16 => integer(2, true),
            ColumnType::U32 => integer(4, true),
            ColumnType::U64 => integer(8, true),
            ColumnType::F32 => Float,
            ColumnType::F64 => Double,
            ColumnType::Date => Date,
            ColumnType::DateTime => DateTime(6),
            ColumnType::Timestamp => Timestamp(6),
            ColumnType::Text { max_chars } => Varchar(max_chars),
            ColumnType::Binary { max_bytes } => Varbinary(max_bytes),
        }
    }

    /// How the cluster keeps columns of this type.
    pub fn column_type(self) -> ColumnType {
        let most = |count: u32| count.min(ROW_BYTES_MAX as u32);
        match self {
            Null | Bool | Integer { bytes: 1, unsigned: false } => ColumnType::I8,
            Integer { bytes: 1, unsigned: true } => ColumnType::U8,
            Integer { bytes: 2, unsigned: false } => ColumnType::I16,
            Integer { bytes: 2, unsigned: true } => ColumnType::U16,
            Integer { bytes: 3 | 4, unsigned: false } => ColumnType::I32,
            Integer { bytes: 3 | 4, unsigned: true } => ColumnType::U32,
            Decimal { precision, .. } if precision > decimal::DIGITS_MAX => {
                ColumnType::Binary { max_bytes: wide::BYTES }
            }
            Decimal { precision, .. } if precision > NARROW_DIGITS_MAX => {
                ColumnType::Binary { max_bytes: decimal::BYTES }
            }
            Integer { unsigned: false, .. } | Decimal { .. } | Time(_) => ColumnType::I64,
            Year => ColumnType::U16,
            Integer { unsigned: true, .. } | Bit(_) => ColumnType::U64,
            Float => ColumnType::F32,
            Double => ColumnType::F64,
            Char(chars) | Varchar(chars) | Text(chars) | Enum(chars) => {
                ColumnType::Text { max_chars: most(chars) }
            }
            Json => ColumnType::Text { max_chars: most(u32::MAX) },
            Binary(bytes) | Varbinary(bytes) | Blob(bytes) => ColumnType::Binary { max_bytes: most(bytes) },
            Date => ColumnType::Date,
            DateTime(_) => ColumnType::DateTime,
            Timestamp(_) => ColumnType::Timestamp,
        }
    }

    /// The least and the most that an integer type holds.
    pub fn integer_range(self) -> Option<(i128, i128)> {
        let (bytes, unsigned) = match self {
            Bool => (1, false),
            Integer { bytes, unsigned } => (bytes, unsigned),
            Year => return Some((0, 2155)),
            Bit(bits) => return Some((0, (1 << bits) - 1)),
            _ => return None,
        };
        let values = 1i128 << (8 * u32::from(bytes));
        Some(if unsigned { (0, values - 1) } else { (-values / 2, values / 2 - 1) })
    }

    /// The most digits, without the point, that a DECIMAL holds.
    pub fn decimal_bound(self) -> Option<decimal::Decimal> {
        let Decimal { precision, scale } = self else { return None };
        let digits = 10i128.checked_pow(precision.into())? - 1;
        Some(decimal::Decimal { digits, scale })
    }

    /// Its kind on the wire.
    pub fn kind(self) -> Kind {
        match self {
            Null => Kind::Null,
            Bool | Integer { bytes: 1, .. } => Kind::Tiny,
            Integer { bytes: 2, .. } => Kind::Short,
            Integer { bytes: 3, .. } => Kind::Int24,
            Integer { bytes: 4, .. } => Kind::Long,
            Integer { .. } => Kind::LongLong,
            Decimal { .. } => Kind::NewDecimal,
            Float => Kind::Float,
            Double => Kind::Double,
            Char(_) | Binary(_) | Enum(_) => Kind::String,
            Varchar(_) | Varbinary(_) => Kind::VarString,
            Text(_) | Blob(_) => Kind::Blob,
            Json => Kind::Json,
            Year => Kind::Year,
            Bit(_) => Kind::Bit,
            Time(_) => Kind::Time,
            Date => Kind::Date,
            DateTime(_) => Kind::DateTime,
            Timestamp(_) => Kind::Timestamp,
        }
    }

    /// Bytes or characters that a value takes when it is shown, at most.
    pub fn display_width(self) -> u32 {
        let fraction = |digits: u8| if digits > 0 { u32::from(digits) + 1 } else { 0 };
        match self {
            Null => 0,
            Bool => 1,
            Integer { bytes: 1, unsigned } => 4 - u32::from(unsigned),
            Integer { bytes: 2, unsigned } => 6 - u32::from(unsigned),
            Integer { bytes: 3, unsigned } => 9 - u32::from(unsigned),
            Integer { bytes: 4, unsigned } => 11 - u32::from(unsigned),
            Integer { .. } => 20,
            Decimal { precision, scale } => u32::from(precision) + 1 + u32::from(scale > 0),
            Float => 12,
            Double => 22,
            Char(chars) | Varchar(chars) | Text(chars) | Enum(chars) => chars.saturating_mul(4),
            Json => u32::MAX,
            Year => 4,
            Bit(bits) => bits.into(),
            Time(digits) => 10 + fraction(digits),
            Blob(bytes) | Binary(bytes) | Varbinary(bytes) => bytes,
            Date => 10,
            DateTime(digits) | Timestamp(digits) => 19 + fraction(digits),
        }
    }

    /// Digits behind the point; [`NOT_FIXED`] for floats.
    pub fn decimals(self) -> u8 {
        match self {
            Decimal { scale, .. } => scale,
            Float | Double => NOT_FIXED,
            DateTime(digits) | Timestamp(digits) | Time(digits) => digits,
            _ => 0,
        }
    }

    /// Text of characters.
    pub fn is_text(self) -> bool {
        matches!(self, Char(_) | Varchar(_) | Text(_) | Enum(_) | Json)
    }

    /// Text of bytes.
    pub fn is_binary(self) -> bool {
        matches!(self, Binary(_) | Varbinary(_) | Blob(_))
    }

    /// One of the TEXT and BLOB types, or JSON.
    pub fn is_long(self) -> bool {
        matches!(self, Text(_) | Blob(_) | Json)
    }

    /// Numbers.
    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Decimal { .. } | Float | Double)
    }

    /// Whole numbers.
    pub fn is_integer(self) -> bool {
        matches!(self, Bool | Integer { .. } | Year | Bit(_))
    }

    /// Days and times.
    pub fn is_temporal(self) -> bool {
        matches!(self, Date | DateTime(_) | Timestamp(_))
    }

    /// DATE, DATETIME, TIMESTAMP or TIME.
    pub fn is_date_or_time(self) -> bool {
        self.is_temporal() || matches!(self, Time(_))
    }

    /// Character or binary strings.
    pub fn is_string(self) -> bool {
        self.is_text() || self.is_binary()
    }

    /// Numbers that are not negative.
    pub fn is_unsigned(self) -> bool {
        matches!(self, Integer { unsigned: true, .. } | Year | Bit(_))
    }
}

/// As SHOW CREATE TABLE writes it.
impl fmt::Display for SqlType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with_digits = |f: &mut fmt::Formatter<'_>, name: &str, digits: u8| match digits {
            0 => f.write_str(name),
            _ => write!(f, "{name}({digits})"),
        };
        let by_size = |f: &mut fmt::Formatter<'_>, name: &str, bytes: u32| {
            let size = match bytes {
                0..=0xff => "tiny",
                0x100..=0xffff => "",
                0x1_0000..=0xff_ffff => "medium",
                _ => "long",
            };
            write!(f, "{size}{name}")
        };
        match *self {
            Null => f.write_str("null"),
            Bool => f.write_str("tinyint(1)"),
            Integer { bytes, unsigned } => {
                let name = match bytes {
                    1 => "tinyint",
                    2 => "smallint",
                    3 => "mediumint",
                    4 => "int",
                    _ => "bigint",
                };
                write!(f, "{name}{}", if unsigned { " unsigned" } else { "" })
            }
            Decimal { precision, scale } => write!(f, "decimal({precision},{scale})"),
            Float => f.write_str("float"),
            Double => f.write_str("double"),
            Char(chars) => write!(f, "char({chars})"),
            Varchar(chars) => write!(f, "varchar({chars})"),
            Text(bytes) => by_size(f, "text", bytes),
            Binary(bytes) => write!(f, "binary({bytes})"),
            Varbinary(bytes) => write!(f, "varbinary({bytes})"),
            Blob(bytes) => by_size(f, "blob", bytes),
            Enum(_) => f.write_str("enum"),
            Json => f.write_str("json"),
            Year => f.write_str("year"),
            Bit(bits) => write!(f, "bit({bits})"),
            Time(digits) => with_digits(f, "time", digits),
            Date => f.write_str("date"),
            DateTime(digits) => with_digits(f, "datetime", digits),
            Timestamp(digits) => with_digits(f, "timestamp", digits),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// One of each kind.
    pub(crate) fn all() -> Vec<SqlType> {
        let mut all = vec![Bool, Float, Double, Char(3), Varchar(300), Binary(16), Varbinary(20), Date];
        for bytes in [1, 2, 3, 4, 8] {
            all.extend([Integer { bytes, unsigned: false }, Integer { bytes, unsigned: true }]);
        }
        for bytes in [0xff, 0xffff, 0xff_ffff, u32::MAX] {
            all.extend([Text(bytes), Blob(bytes)]);
        }
        all.extend([
            DateTime(0),
            DateTime(3),
            Timestamp(0),
            Timestamp(6),
            Decimal { precision: 10, scale: 2 },
            Decimal { precision: 38, scale: 30 },
            Json,
            Year,
            Time(0),
            Time(6),
        ]);
        all
    }

    #[test]
    fn columns_of_other_frontends_have_types_too() {
        let of = |column_type| SqlType::of_native(column_type).to_string();
        assert_eq!(of(ColumnType::U32), "int unsigned");
        assert_eq!(of(ColumnType::Text { max_chars: 7 }), "varchar(7)");
        assert_eq!(of(ColumnType::Timestamp), "timestamp(6)");
        assert_eq!(of(ColumnType::Bool), "tinyint(1)");
    }

    #[test]
    fn ranges() {
        assert_eq!(Integer { bytes: 3, unsigned: false }.integer_range(), Some((-8_388_608, 8_388_607)));
        assert_eq!(SqlType::UNSIGNED.integer_range(), Some((0, u64::MAX.into())));
        assert_eq!(Decimal { precision: 4, scale: 2 }.decimal_bound().unwrap().to_string(), "99.99");
    }
}
