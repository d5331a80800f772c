//! The types of columns, variables and casts. [`TypeName`] checks their names and lengths.

use twofold_expr::{error::SqlError, expression::string::unhex, sql_mode::SqlMode};

use super::{Parse, Parser, lexer::Kind, type_name::TypeName};

/// Words that continue the name of a type, as in `NATIONAL CHAR VARYING`.
const NAME_WORDS: [&str; 7] =
    ["CHAR", "CHARACTER", "PRECISION", "VARBINARY", "VARCHAR", "VARCHARACTER", "VARYING"];

/// The attributes that stand for a character set.
const CHARSET_WORDS: [(&str, &str); 3] = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];

impl<'t> Parser<'t> {
    /// A type without its character set and collation.
    pub(super) fn data_type(&mut self) -> Parse<TypeName> {
        if self.kind != Kind::Word {
            return Err(self.wanted("a data type"));
        }
        let mut of = TypeName::new(&self.take_value());
        match &*of.name {
            "enum" | "set" => {
                let member = |parser: &mut Self| Ok(parser.member()?.trim_end_matches(' ').to_owned());
                return Ok(TypeName { members: self.parenthesized_list(member)?, ..of });
            }
            "signed" | "unsigned" if self.take_any(&["INT", "INTEGER", "INT4"]) => {
                return Ok(TypeName { name: of.name + " integer", ..of });
            }
            "real" if self.mode.has(SqlMode::REAL_AS_FLOAT) => of.name = "float".to_owned(),
            "sql_tsi_year" => of.name = "year".to_owned(),
            _ => {}
        }
        loop {
            if of.arguments.is_empty() && self.is("(") {
                of.arguments = self.parenthesized_list(Self::length)?;
            } else if let Some(sign) = self.take_one(&["UNSIGNED", "SIGNED", "ZEROFILL"]) {
                // A year is unsigned and has four digits anyway.
                of.unsigned |= sign != "SIGNED" && of.name != "year";
                of.zerofill |= sign == "ZEROFILL" && of.name != "year";
            } else if !self.is_any(&["CHAR SET", "CHARACTER SET"])
                && let Some(word) = self.take_one(&NAME_WORDS)
            {
                of.name.extend([" ", &word.to_lowercase()]);
            } else {
                return Ok(TypeName { name: of.name.replace("varcharacter", "varchar"), ..of });
            }
        }
    }

    /// A length or a number of digits. As in MySQL, a fraction is dropped.
    fn length(&mut self) -> Parse<u32> {
        if self.kind != Kind::Number || self.token().iter().any(u8::is_ascii_alphabetic) {
            return Err(self.wanted("a length"));
        }
        let digits = self.take_value();
        Ok(digits
            .split('.')
            .next()
            .filter(|whole| !whole.is_empty())
            .map_or(0, |whole| whole.parse().unwrap_or(u32::MAX)))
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
    pub(super) fn type_charset(&mut self) -> Parse<Option<String>> {
        if self.take_charset() {
            return self.charset_name().map(Some);
        }
        Ok(self.choose(&CHARSET_WORDS).map(str::to_owned))
    }

    /// The target of CAST or CONVERT, with its character set.
    pub(super) fn cast_type(&mut self) -> Parse<(TypeName, Option<String>)> {
        if self.take_any(&["NCHAR", "NATIONAL CHAR", "NATIONAL CHARACTER"]) {
            let length = self.is("(").then(|| self.parenthesized(Self::length)).transpose()?;
            return Ok((
                TypeName { arguments: Vec::from_iter(length), ..TypeName::new("char") },
                Some("utf8mb3".into()),
            ));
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
