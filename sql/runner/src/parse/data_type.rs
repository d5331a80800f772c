//! The types of columns, variables and casts. The binder checks their names and lengths.

use sqlparser::ast::{self, CharacterLength, DataType, ExactNumberInfo, Ident, ObjectName, TimezoneInfo};
use twofold_expr::{error::SqlError, expression::string::unhex, sql_mode::SqlMode};

use super::{Parse, Parser, lexer::Kind};

/// Words that continue the name of a type, as in `NATIONAL CHAR VARYING`.
const NAME_WORDS: [&str; 7] =
    ["CHAR", "CHARACTER", "PRECISION", "VARBINARY", "VARCHAR", "VARCHARACTER", "VARYING"];

/// The attributes that stand for a character set.
const CHARSET_WORDS: [(&str, &str); 3] = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];

impl<'t> Parser<'t> {
    /// A type without its character set and collation.
    pub(super) fn data_type(&mut self) -> Parse<DataType> {
        if self.kind != Kind::Word {
            return Err(self.wanted("a data type"));
        }
        let mut name = self.take_value().to_uppercase();
        match name.as_str() {
            "ENUM" => {
                let members = self.parenthesized_list(|parser| parser.member().map(ast::EnumMember::Name))?;
                return Ok(DataType::Enum(members, None));
            }
            "SET" => return self.parenthesized_list(Self::member).map(DataType::Set),
            "SIGNED" if self.take_any(&["INT", "INTEGER", "INT4"]) => return Ok(DataType::SignedInteger),
            "UNSIGNED" if self.take_any(&["INT", "INTEGER", "INT4"]) => return Ok(DataType::UnsignedInteger),
            "REAL" if self.mode.has(SqlMode::REAL_AS_FLOAT) => name = "FLOAT".to_owned(),
            "SQL_TSI_YEAR" => name = "YEAR".to_owned(),
            _ => {}
        }
        let (mut lengths, mut unsigned, mut zerofill) = (Vec::new(), false, false);
        loop {
            if lengths.is_empty() && self.is("(") {
                lengths = self.parenthesized_list(Self::length)?;
            } else if let Some(sign) = self.take_one(&["UNSIGNED", "SIGNED", "ZEROFILL"]) {
                (unsigned, zerofill) = (unsigned || sign == "UNSIGNED", zerofill || sign == "ZEROFILL");
            } else if !self.is_any(&["CHAR SET", "CHARACTER SET"])
                && let Some(word) = self.take_one(&NAME_WORDS)
            {
                name.extend([" ", word]);
            } else {
                break;
            }
        }
        name = name.replace("VARCHARACTER", "VARCHAR");
        // A year is unsigned and has four digits anyway.
        if name != "YEAR" {
            name.extend(unsigned.then_some(" UNSIGNED").into_iter().chain(zerofill.then_some(" ZEROFILL")));
        }
        Ok(named_type(name, &lengths))
    }

    /// A length or a number of digits. As in MySQL, a fraction is dropped.
    fn length(&mut self) -> Parse<u64> {
        if self.kind != Kind::Number || self.token().iter().any(u8::is_ascii_alphabetic) {
            return Err(self.wanted("a length"));
        }
        let digits = self.take_value();
        Ok(digits
            .split('.')
            .next()
            .filter(|whole| !whole.is_empty())
            .map_or(0, |whole| whole.parse().unwrap_or(u64::MAX)))
    }

    /// A member of an ENUM or SET.
    fn member(&mut self) -> Parse<String> {
        if !matches!(self.kind, Kind::Hex | Kind::Bits) {
            return self.string();
        }
        let text = unhex(&self.take_value()).and_then(|bytes| String::from_utf8(bytes).ok());
        text.ok_or_else(|| SqlError::not_supported("a member of an ENUM or SET that is not UTF-8"))
    }

    /// `[CHARACTER SET name | ASCII | UNICODE | BYTE]`
    pub(super) fn type_charset(&mut self) -> Parse<Option<ObjectName>> {
        if self.take_charset() {
            return self.charset_name().map(Some);
        }
        Ok(self.choose(&CHARSET_WORDS).map(|name| Ident::new(name).into()))
    }

    /// The target of CAST or CONVERT, with its character set.
    pub(super) fn cast_type(&mut self) -> Parse<(DataType, Option<ObjectName>)> {
        if self.take_any(&["NCHAR", "NATIONAL CHAR", "NATIONAL CHARACTER"]) {
            let length = self.is("(").then(|| self.parenthesized(|parser| parser.integer())).transpose()?;
            let length =
                length.map(|length| sqlparser::ast::CharacterLength::IntegerLength { length, unit: None });
            return Ok((DataType::Char(length), Some(sqlparser::ast::Ident::new("utf8mb3").into())));
        }
        let (data_type, charset) = (self.data_type()?, self.type_charset()?);
        if charset.is_some() {
            self.refuse(&["ARRAY"], "specifying charset for multi-valued index")?;
        }
        Ok((data_type, charset))
    }

    /// Passes and returns the type of a stored program's variable, parameter or result, with its attributes.
    pub(super) fn variable_type(&mut self) -> Parse<&'t [u8]> {
        let start = self.start;
        self.data_type()?;
        // A label can look like an attribute.
        while !self.advanced().is(":")
            && (self.take("BINARY")
                || self.type_charset()?.is_some()
                || self.after("COLLATE", Self::charset_name)?.is_some())
        {}
        Ok(self.since(start))
    }
}

/// The tree's variant for a type, or else a custom type with all its words as the name.
fn named_type(name: String, lengths: &[u64]) -> DataType {
    use DataType::*;
    let length = lengths.first().copied();
    let characters = length.map(|length| CharacterLength::IntegerLength { length, unit: None });
    let digits = match *lengths {
        [] => ExactNumberInfo::None,
        [precision] => ExactNumberInfo::Precision(precision),
        [precision, scale, ..] => {
            ExactNumberInfo::PrecisionAndScale(precision, scale.try_into().unwrap_or(i64::MAX))
        }
    };
    match (name.as_str(), lengths.len()) {
        ("TINYINT", ..2) => TinyInt(length),
        ("TINYINT UNSIGNED", ..2) => TinyIntUnsigned(length),
        ("SMALLINT", ..2) => SmallInt(length),
        ("SMALLINT UNSIGNED", ..2) => SmallIntUnsigned(length),
        ("MEDIUMINT", ..2) => MediumInt(length),
        ("MEDIUMINT UNSIGNED", ..2) => MediumIntUnsigned(length),
        ("INT", ..2) => Int(length),
        ("INT UNSIGNED", ..2) => IntUnsigned(length),
        ("INTEGER", ..2) => Integer(length),
        ("INTEGER UNSIGNED", ..2) => IntegerUnsigned(length),
        ("BIGINT", ..2) => BigInt(length),
        ("BIGINT UNSIGNED", ..2) => BigIntUnsigned(length),
        ("SIGNED", 0) => Signed,
        ("UNSIGNED", 0) => Unsigned,
        ("BIT", ..2) => Bit(length),
        ("BOOL", 0) => Bool,
        ("BOOLEAN", 0) => Boolean,
        ("DECIMAL", ..3) => Decimal(digits),
        ("DECIMAL UNSIGNED", ..3) => DecimalUnsigned(digits),
        ("DEC", ..3) => Dec(digits),
        ("NUMERIC", ..3) => Numeric(digits),
        ("FLOAT", ..3) => Float(digits),
        ("FLOAT UNSIGNED", ..3) => FloatUnsigned(digits),
        ("DOUBLE", ..3) => Double(digits),
        ("DOUBLE UNSIGNED", ..3) => DoubleUnsigned(digits),
        ("DOUBLE PRECISION", 0) => DoublePrecision,
        ("REAL", 0) => Real,
        ("CHAR", ..2) => Char(characters),
        ("CHARACTER", ..2) => Character(characters),
        ("VARCHAR", ..2) => Varchar(characters),
        ("BINARY", ..2) => Binary(length),
        ("VARBINARY", ..2) => Varbinary(length.map(|length| ast::BinaryLength::IntegerLength { length })),
        ("TINYTEXT", 0) => TinyText,
        ("TEXT", 0) => Text,
        ("MEDIUMTEXT", 0) => MediumText,
        ("LONGTEXT", 0) => LongText,
        ("TINYBLOB", 0) => TinyBlob,
        ("BLOB", ..2) => Blob(length),
        ("MEDIUMBLOB", 0) => MediumBlob,
        ("LONGBLOB", 0) => LongBlob,
        ("JSON", 0) => JSON,
        ("DATE", 0) => Date,
        ("TIME", ..2) => Time(length, TimezoneInfo::None),
        ("DATETIME", ..2) => Datetime(length),
        ("TIMESTAMP", ..2) => Timestamp(length, TimezoneInfo::None),
        _ => Custom(Ident::new(name).into(), lengths.iter().map(u64::to_string).collect()),
    }
}
