//! The names of types, in column definitions and in CAST.

use std::fmt;

use twofold_expr::{
    decimal::SCALE_MAX,
    declared::{Declared, NumberFormat, list_type},
    error::{SqlError, codes},
    types::SqlType,
    wide::PRECISION_MAX,
};
use twofold_proto::{
    catalog::{DeclaredType, GeometryType},
    limits::ROW_BYTES_MAX,
};

/// Members of an ENUM.
const ENUM_MEMBERS_MAX: usize = 65_535;
/// Those of VECTOR without a number, as in MySQL.
const DEFAULT_DIMENSIONS: u32 = 2048;
/// Members of a SET.
const SET_MEMBERS_MAX: usize = 64;
/// The largest display width of a number.
const WIDTH_MAX: u32 = 255;

/// A type as it is written.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TypeName {
    /// Its words in lower case, without the attributes UNSIGNED, SIGNED and ZEROFILL.
    pub name: String,
    /// The numbers in its parentheses.
    pub arguments: Vec<u32>,
    pub(super) unsigned: bool,
    pub(super) zerofill: bool,
    /// The members of an ENUM or SET, without trailing spaces.
    pub members: Vec<String>,
}

impl fmt::Display for TypeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if !self.arguments.is_empty() {
            write!(f, "({})", self.arguments.iter().map(u32::to_string).collect::<Vec<_>>().join(","))?;
        }
        f.write_str(if self.unsigned { " unsigned" } else { "" })
    }
}

impl TypeName {
    /// The type with this name, without arguments and attributes.
    pub fn new(name: &str) -> TypeName {
        TypeName { name: name.to_lowercase(), ..TypeName::default() }
    }

    /// Whether it is the type with this name in lower case, without arguments and attributes.
    pub fn is(&self, name: &str) -> bool {
        self.name == name && self.arguments.is_empty() && !self.unsigned
    }

    /// Whether it implies the character set `utf8mb3`.
    pub fn is_national(&self) -> bool {
        ["national", "nchar", "nvarchar"].iter().any(|start| self.name.starts_with(start))
    }

    /// A vector or spatial type, which [`SqlType`] knows only as a binary string.
    pub fn special_type(&self) -> Option<DeclaredType> {
        match &*self.name {
            "vector" => Some(DeclaredType::Vector(*self.arguments.first().unwrap_or(&DEFAULT_DIMENSIONS))),
            "geometrycollection" => Some(DeclaredType::Geometry(GeometryType::Collection)),
            name => GeometryType::from_name(name).map(DeclaredType::Geometry),
        }
    }

    /// Whether it is a CHAR or BINARY of more than 255 characters.
    pub fn exceeds_fixed_length(&self) -> bool {
        matches!(self.sql_type(""), Ok(SqlType::Char(256..) | SqlType::Binary(256..)))
    }

    /// Whether it implies NOT NULL, AUTO_INCREMENT and UNIQUE.
    pub fn is_serial(&self) -> bool {
        self.name == "serial"
    }

    /// Turns a VARCHAR into the TEXT of the same length, or a VARBINARY into the BLOB. Returns both names.
    pub fn make_long(&mut self) -> Option<(&'static str, &'static str)> {
        let names = match &*self.name {
            "varchar" => ("VARCHAR", "TEXT"),
            "varbinary" => ("VARBINARY", "BLOB"),
            _ => return None,
        };
        self.name = names.1.to_lowercase();
        Some(names)
    }

    /// The declaration of a column of this type. Native tables have longer strings than MySQL allows, and their dumps must load.
    pub fn declared(&self, column: &str, is_native: bool, char_bytes: u8) -> Result<Declared, SqlError> {
        let varchar_max = 65_535 / u32::from(char_bytes);
        let sql_type = self.sql_type(column)?;
        let too_long = |most: u32| {
            let text = format!(
                "Column length too big for column '{column}' (max = {most}); use BLOB or TEXT instead"
            );
            Err(SqlError::new(codes::COLUMN_TOO_LONG, text))
        };
        match sql_type {
            SqlType::Varchar(length) | SqlType::Varbinary(length)
                if is_native && length as usize <= ROW_BYTES_MAX => {}
            SqlType::Char(256..) | SqlType::Binary(256..) => return too_long(255),
            SqlType::Varchar(length) if length > varchar_max => return too_long(varchar_max),
            SqlType::Varbinary(65_533..) => return too_long(65_532),
            _ => {}
        }
        let digits = match (sql_type, &self.arguments[..]) {
            (SqlType::Float | SqlType::Double, &[precision @ (1..), scale]) => {
                Some(digits(column, precision, scale)?)
            }
            (SqlType::Integer { .. }, &[width @ (1..)]) => {
                Some(digits(column, width, 0)?).filter(|_| self.zerofill)
            }
            (SqlType::Integer { .. }, _) => self.zerofill.then(|| (sql_type.display_width() as u8, 0)),
            _ => None,
        };
        let format = NumberFormat {
            unsigned: self.unsigned && !sql_type.is_integer(),
            zerofill: self.zerofill,
            digits,
        };
        Ok(Declared { format, is_set: self.name == "set", ..Declared::new(sql_type) })
    }

    fn sql_type(&self, column: &str) -> Result<SqlType, SqlError> {
        use SqlType::*;
        let integer = |bytes| Integer { bytes, unsigned: self.unsigned };
        // The smallest of the four sizes that holds this many bytes.
        let size = |bytes: u32| {
            [0xff, 0xffff, 0xff_ffff].into_iter().find(|most| bytes <= *most).unwrap_or(u32::MAX)
        };
        let fraction = |digits: &[u32]| match digits.first().copied().unwrap_or(0) {
            digits @ 0..=6 => Ok(digits as u8),
            digits => Err(too_precise(column, digits, 6)),
        };
        let number = match (&*self.name, &self.arguments[..]) {
            ("tinyint" | "int1", [1]) if !self.unsigned => Bool,
            ("tinyint" | "int1", [] | [_]) => integer(1),
            ("smallint" | "int2", [] | [_]) => integer(2),
            ("mediumint" | "middleint" | "int3", [] | [_]) => integer(3),
            ("int" | "integer" | "int4", [] | [_]) => integer(4),
            ("bigint" | "int8", [] | [_]) => integer(8),
            ("decimal" | "numeric" | "dec" | "fixed", given @ ([] | [_] | [_, _])) => {
                let precision = given.first().copied().filter(|precision| *precision > 0).unwrap_or(10);
                if precision > PRECISION_MAX.into() {
                    return Err(too_precise(column, precision, PRECISION_MAX));
                }
                let (precision, scale) = digits(column, precision, given.get(1).copied().unwrap_or(0))?;
                Decimal { precision, scale }
            }
            ("float" | "float4", [] | [..=24] | [_, _]) => Float,
            ("float" | "float4", [25..=53])
            | ("double" | "double precision" | "real" | "float8", [] | [_, _]) => Double,
            ("float" | "float4", [_]) => return Err(wrong_specifier(column)),
            _ => Null,
        };
        Ok(match (&*self.name, &self.arguments[..]) {
            _ if number != Null => number,
            (name, _) if self.unsigned => {
                return Err(super::syntax_error(format_args!("{name} cannot be UNSIGNED or ZEROFILL")));
            }
            ("bool" | "boolean", []) => Bool,
            ("serial", []) => SqlType::UNSIGNED,
            ("bit", []) => Bit(1),
            ("bit", [0]) => {
                return Err(SqlError::new(
                    codes::INVALID_COLUMN_SIZE,
                    format!("Invalid size for column '{column}'."),
                ));
            }
            ("bit", &[bits @ ..=64]) => Bit(bits as u8),
            ("bit", [_]) => return Err(too_wide(column, 64)),
            (
                "char" | "character" | "nchar" | "national char" | "national character",
                length @ ([] | [_]),
            ) => Char(length.first().copied().unwrap_or(1)),
            (
                "varchar"
                | "char varying"
                | "character varying"
                | "nvarchar"
                | "nchar varchar"
                | "nchar varying"
                | "national varchar"
                | "national char varying"
                | "national character varying",
                &[length],
            ) => Varchar(length),
            ("binary", length @ ([] | [_])) => Binary(length.first().copied().unwrap_or(1)),
            ("varbinary", &[length]) => Varbinary(length),
            ("tinytext", []) => Text(0xff),
            ("text", [] | [0]) => Text(0xffff),
            ("text", &[length]) => Text(size(length.saturating_mul(4))),
            ("mediumtext" | "long" | "long varchar" | "long char varying" | "long character varying", []) => {
                Text(0xff_ffff)
            }
            ("longtext", []) => Text(u32::MAX),
            ("tinyblob", []) => Blob(0xff),
            ("blob", [] | [0]) => Blob(0xffff),
            ("blob", &[length]) => Blob(size(length)),
            ("mediumblob" | "long varbinary", []) => Blob(0xff_ffff),
            ("longblob", []) => Blob(u32::MAX),
            ("enum" | "set", []) if !self.members.is_empty() => self.list_type(column)?,
            ("json", []) => Json,
            ("year", [] | [4]) => Year,
            ("date", []) => Date,
            ("time", digits) => Time(fraction(digits)?),
            ("datetime", digits) => DateTime(fraction(digits)?),
            ("timestamp", digits) => Timestamp(fraction(digits)?),
            ("vector", [] | [1..=16_383]) => {
                Varbinary(4 * self.arguments.first().unwrap_or(&DEFAULT_DIMENSIONS))
            }
            ("vector", [_]) => {
                let text = format!("The vector column '{column}' must have 1 to 16383 dimensions");
                return Err(SqlError::new(codes::TOO_MANY_DIMENSIONS, text));
            }
            (_, []) if self.special_type().is_some() => Blob(u32::MAX),
            (name, _) => return Err(SqlError::not_supported(format_args!("type {}", name.to_uppercase()))),
        })
    }

    fn list_type(&self, column: &str) -> Result<SqlType, SqlError> {
        let is_set = self.name == "set";
        if is_set && self.members.len() > SET_MEMBERS_MAX {
            return Err(SqlError::new(
                codes::TOO_MANY_SET_MEMBERS,
                format!("Too many strings for column {column} and SET"),
            ));
        }
        if let Some(member) = self.members.iter().find(|member| is_set && member.contains(',')) {
            return Err(SqlError::new(
                codes::ILLEGAL_NUMBER,
                format!("Illegal set '{member}' value found during parsing"),
            ));
        }
        let too_many =
            || SqlError::not_supported(format_args!("an ENUM of more than {ENUM_MEMBERS_MAX} values"));
        list_type(&self.members, is_set)
            .filter(|_| self.members.len() <= ENUM_MEMBERS_MAX)
            .ok_or_else(too_many)
    }
}

/// Checks the M and D of a number.
fn digits(column: &str, precision: u32, scale: u32) -> Result<(u8, u8), SqlError> {
    if precision > WIDTH_MAX {
        return Err(too_wide(column, WIDTH_MAX));
    }
    if scale > SCALE_MAX.into() {
        let text = format!("Too big scale {scale} specified for column '{column}'. Maximum is {SCALE_MAX}.");
        return Err(SqlError::new(codes::TOO_BIG_SCALE, text));
    }
    if scale > precision {
        let text =
            format!("For float(M,D), double(M,D) or decimal(M,D), M must be >= D (column '{column}').");
        return Err(SqlError::new(codes::SCALE_OVER_PRECISION, text));
    }
    Ok((precision as u8, scale as u8))
}

fn too_wide(column: &str, most: u32) -> SqlError {
    let text = format!("Display width out of range for column '{column}' (max = {most})");
    SqlError::new(codes::TOO_BIG_DISPLAY_WIDTH, text)
}

fn too_precise(column: &str, precision: u32, most: u8) -> SqlError {
    let text = format!("Too-big precision {precision} specified for '{column}'. Maximum is {most}.");
    SqlError::new(codes::TOO_BIG_PRECISION, text)
}

/// Error 1063.
pub fn wrong_specifier(column: &str) -> SqlError {
    SqlError::new(codes::WRONG_COLUMN_SPECIFIER, format!("Incorrect column specifier for column '{column}'"))
}

impl TypeName {
    /// The type of a computed column of this name.
    pub fn column_type(&self, column: &str) -> Result<SqlType, SqlError> {
        self.declared(column, false, 4).map(|declared| declared.sql_type)
    }

    /// The type that CAST makes.
    pub fn cast_type(&self) -> Result<SqlType, SqlError> {
        let refused = || SqlError::not_supported(format_args!("CAST to {}", self.to_string().to_uppercase()));
        match (&*self.name, &self.arguments[..]) {
            _ if self.unsigned || self.is_national() || self.special_type().is_some() => Err(refused()),
            ("signed" | "signed integer", []) => Ok(SqlType::BIGINT),
            ("unsigned" | "unsigned integer", []) => Ok(SqlType::UNSIGNED),
            ("char" | "character", []) => Ok(SqlType::Varchar(u32::MAX)),
            ("binary", []) => Ok(SqlType::Varbinary(u32::MAX)),
            _ => match self.sql_type("CAST") {
                Ok(SqlType::Char(chars)) => Ok(SqlType::Varchar(chars)),
                Ok(SqlType::Binary(bytes)) => Ok(SqlType::Varbinary(bytes)),
                Ok(cast @ (SqlType::Double | SqlType::Float)) if self.arguments.len() < 2 => Ok(cast),
                Ok(
                    cast
                    @ (SqlType::Decimal { .. } | SqlType::Date | SqlType::Time(_) | SqlType::DateTime(_)),
                ) => Ok(cast),
                Err(error) if error.code != codes::NOT_SUPPORTED => Err(error),
                _ => Err(refused()),
            },
        }
    }
}
