//! The definition of a column.

use sqlparser::{
    ast::{self, ColumnOption, Expr, GeneratedExpressionMode, Value},
    keywords::Keyword,
    tokenizer::{Token, Word},
};
use twofold_expr::error::SqlError;
use twofold_proto::disk_table::Storage;

use super::{
    Parse, Parser,
    key::{primary_key, unique_key},
    scanner::string,
};

/// An attribute of a column that the tree has no variant for. It is held as its words, in [`ColumnOption::DialectSpecific`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attribute {
    AutoIncrement,
    /// The binary collation of the column's character set.
    Binary,
    /// `None` for STORAGE DEFAULT.
    Storage(Option<Storage>),
    /// COLUMN_FORMAT, which only selects NDB's row layout.
    Format,
    Invisible,
    Srid(u64),
}

const ATTRIBUTES: [(&str, Attribute); 9] = [
    ("INVISIBLE", Attribute::Invisible),
    ("AUTO_INCREMENT", Attribute::AutoIncrement),
    ("BINARY", Attribute::Binary),
    ("STORAGE DISK", Attribute::Storage(Some(Storage::Disk))),
    ("STORAGE MEMORY", Attribute::Storage(Some(Storage::Memory))),
    ("STORAGE DEFAULT", Attribute::Storage(None)),
    ("COLUMN_FORMAT FIXED", Attribute::Format),
    ("COLUMN_FORMAT DYNAMIC", Attribute::Format),
    ("COLUMN_FORMAT DEFAULT", Attribute::Format),
];

impl Attribute {
    pub fn of(option: &ColumnOption) -> Option<Attribute> {
        let text = matches!(option, ColumnOption::DialectSpecific(_)).then(|| option.to_string())?;
        if let Some(srid) = text.strip_prefix("SRID ") {
            return Some(Attribute::Srid(srid.parse().unwrap_or(u64::MAX)));
        }
        ATTRIBUTES
            .iter()
            .find(|(words, _)| words.eq_ignore_ascii_case(&text))
            .map(|(_, attribute)| *attribute)
    }
}

fn attribute(words: &str) -> ColumnOption {
    let word = |word: &str| {
        Token::Word(Word { value: word.to_owned(), quote_style: None, keyword: Keyword::NoKeyword })
    };
    ColumnOption::DialectSpecific(words.split(' ').map(word).collect())
}

/// The text of the expression in `DEFAULT (…)` or `AS (…)`. The tree has it as a string, since that is what the catalog stores.
pub(crate) fn expression_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(text), .. }) => Some(text),
        _ => None,
    }
}

impl Parser<'_> {
    /// `name type [attributes]`
    pub(super) fn column_definition(&mut self) -> Parse<ast::ColumnDef> {
        let mut column =
            ast::ColumnDef { name: self.ident()?, data_type: self.data_type()?, options: Vec::new() };
        let unnamed = |option| ast::ColumnOptionDef { name: None, option };
        loop {
            let refused = ["NOT SECONDARY", "ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"];
            self.refuse_named("column attribute ", &refused)?;
            if self.take("SERIAL DEFAULT VALUE") {
                let unique = ColumnOption::Unique(unique_key());
                column
                    .options
                    .extend([ColumnOption::NotNull, attribute("AUTO_INCREMENT"), unique].map(unnamed));
            } else if !self.take("VISIBLE") {
                let is_constraint = self.is("CONSTRAINT");
                let name = self.constraint_name()?;
                match self.column_option()? {
                    Some(option) => column.options.push(ast::ColumnOptionDef { name, option }),
                    None if is_constraint => return Err(self.wanted("CHECK")),
                    None => return Ok(column),
                }
            }
        }
    }

    fn column_option(&mut self) -> Parse<Option<ColumnOption>> {
        Ok(Some(if self.take("NOT NULL") {
            ColumnOption::NotNull
        } else if self.take("NULL") {
            ColumnOption::Null
        } else if self.take("DEFAULT") {
            ColumnOption::Default(self.column_default()?)
        } else if self.take("ON UPDATE") {
            ColumnOption::OnUpdate(self.default_expr()?)
        } else if self.take("COMMENT") {
            ColumnOption::Comment(self.string()?)
        } else if self.take("SRID") {
            attribute(&format!("SRID {}", self.literal()?))
        } else if self.take("COLLATE") {
            ColumnOption::Collation(self.charset_name()?)
        } else if let Some(charset) = self.type_charset()? {
            ColumnOption::CharacterSet(charset)
        } else if self.take_any(&["PRIMARY KEY", "KEY"]) {
            ColumnOption::PrimaryKey(ast::PrimaryKeyConstraint {
                characteristics: self.key_characteristics(),
                ..primary_key()
            })
        } else if self.take_any(&["UNIQUE KEY", "UNIQUE"]) {
            ColumnOption::Unique(ast::UniqueConstraint {
                characteristics: self.key_characteristics(),
                ..unique_key()
            })
        } else if self.take("CHECK") {
            ColumnOption::Check(self.check(None)?)
        } else if self.is("REFERENCES") {
            ColumnOption::ForeignKey(self.references(None, None, Vec::new())?)
        } else if let Some(words) = self.take_one(&["GENERATED ALWAYS AS", "AS"]) {
            self.generated(words != "AS")?
        } else {
            return Ok(ATTRIBUTES
                .iter()
                .find(|(words, _)| self.take(words))
                .map(|(words, _)| attribute(words)));
        }))
    }

    /// The value after DEFAULT.
    pub(super) fn column_default(&mut self) -> Parse<Expr> {
        if self.is("(") { Ok(Expr::Nested(Box::new(self.stored_expression()?))) } else { self.default_expr() }
    }

    /// `(expression) [VIRTUAL | STORED]`
    fn generated(&mut self, generated_keyword: bool) -> Parse<ColumnOption> {
        let generation_expr = Some(self.stored_expression()?);
        let mode = self.choose(&[
            ("STORED", GeneratedExpressionMode::Stored),
            ("VIRTUAL", GeneratedExpressionMode::Virtual),
        ]);
        let is_stored = mode == Some(GeneratedExpressionMode::Stored);
        Ok(ColumnOption::Generated {
            generated_as: if is_stored { ast::GeneratedAs::ExpStored } else { ast::GeneratedAs::Always },
            sequence_options: None,
            generation_expr,
            generation_expr_mode: mode,
            generated_keyword,
        })
    }

    /// `(expression)`, as [`expression_text`] reads it.
    fn stored_expression(&mut self) -> Parse<Expr> {
        self.parenthesized(|parser| {
            let (start, placeholders, concatenations) =
                (parser.scanner, parser.parsed.placeholders(), parser.counts.concatenations);
            parser.expr_or_query()?;
            if parser.parsed.placeholders() > placeholders {
                return Err(start.wanted("an expression without placeholders"));
            }
            // The text is read again in the default mode.
            if parser.counts.concatenations > concatenations {
                return Err(SqlError::not_supported(
                    "|| in a column's expression under PIPES_AS_CONCAT: use CONCAT()",
                ));
            }
            Ok(Expr::value(Value::SingleQuotedString(string(parser.since(start.start)))))
        })
    }
}
