//! The definition of a column.

use twofold_expr::error::SqlError;
use twofold_proto::catalog::disk_table::Storage;

use super::{
    Parse, Parser,
    ast::{Attribute, ColumnDef, ColumnDefault},
    scanner::string,
};

/// The attributes that are only keywords.
const KEYWORDS: [(&str, Attribute); 7] = [
    ("NOT NULL", Attribute::NotNull),
    ("NULL", Attribute::Null),
    ("INVISIBLE", Attribute::Invisible),
    ("AUTO_INCREMENT", Attribute::AutoIncrement),
    ("BINARY", Attribute::Binary),
    ("STORAGE DISK", Attribute::Storage(Storage::Disk)),
    ("STORAGE MEMORY", Attribute::Storage(Storage::Memory)),
];

/// The attributes without an effect. COLUMN_FORMAT only selects NDB's row layout.
const DEFAULTS: [&str; 5] =
    ["VISIBLE", "STORAGE DEFAULT", "COLUMN_FORMAT FIXED", "COLUMN_FORMAT DYNAMIC", "COLUMN_FORMAT DEFAULT"];

impl Parser<'_> {
    /// `name type [attributes]`
    pub(super) fn column_definition(&mut self) -> Parse<ColumnDef> {
        let (name, type_name, mut attributes) = (self.name_or_string()?, self.data_type()?, Vec::new());
        loop {
            let refused = ["NOT SECONDARY", "ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"];
            self.refuse_named("column attribute ", &refused)?;
            let is_constraint = self.is("CONSTRAINT");
            let constraint = self.constraint_name()?;
            if self.take("SERIAL DEFAULT VALUE") {
                attributes.extend([Attribute::NotNull, Attribute::AutoIncrement, Attribute::Unique]);
            } else if self.is("REFERENCES") {
                // As in MySQL, it defines no foreign key here.
                self.references(None, None, Vec::new())?;
            } else if !self.take_any(&DEFAULTS) {
                match self.attribute(constraint)? {
                    Some(attribute) => attributes.push(attribute),
                    None if is_constraint => return Err(self.wanted("CHECK")),
                    None => return Ok(ColumnDef { name, type_name, attributes }),
                }
            }
        }
    }

    fn attribute(&mut self, constraint: Option<String>) -> Parse<Option<Attribute>> {
        Ok(Some(if self.take("DEFAULT") {
            Attribute::Default(self.column_default()?)
        } else if self.take("ON UPDATE") {
            Attribute::OnUpdate(self.default_expr()?)
        } else if self.take("COMMENT") {
            Attribute::Comment(self.string()?)
        } else if self.take("SRID") {
            Attribute::Srid(self.literal()?.to_string().parse().unwrap_or(u64::MAX))
        } else if self.take("COLLATE") {
            Attribute::Collation(self.name_or_string()?)
        } else if let Some(charset) = self.type_charset()? {
            Attribute::Charset(charset)
        } else if let Some(words) = self.take_one(&["PRIMARY KEY", "KEY", "UNIQUE KEY", "UNIQUE"]) {
            self.key_characteristics();
            if words.starts_with("UNIQUE") { Attribute::Unique } else { Attribute::PrimaryKey }
        } else if self.take("CHECK") {
            Attribute::Check(self.check(constraint)?)
        } else if self.take_any(&["GENERATED ALWAYS AS", "AS"]) {
            let text = self.stored_expression()?;
            Attribute::Generated { text, is_stored: self.take_one(&["STORED", "VIRTUAL"]) == Some("STORED") }
        } else {
            return Ok(self.choose(&KEYWORDS));
        }))
    }

    /// The value after DEFAULT.
    pub(super) fn column_default(&mut self) -> Parse<ColumnDefault> {
        match self.is("(") {
            true => self.stored_expression().map(ColumnDefault::Expression),
            false => self.default_expr().map(ColumnDefault::Value),
        }
    }

    /// The text in `(expression)`.
    fn stored_expression(&mut self) -> Parse<String> {
        self.parenthesized(|parser| {
            let (start, placeholders, concatenations) =
                (parser.scanner, parser.parsed.placeholders, parser.counts.concatenations);
            parser.expr_or_query()?;
            if parser.parsed.placeholders > placeholders {
                return Err(start.wanted("an expression without placeholders"));
            }
            // The text is read again in the default mode.
            if parser.counts.concatenations > concatenations {
                return Err(SqlError::not_supported(
                    "|| in a column's expression under PIPES_AS_CONCAT: use CONCAT()",
                ));
            }
            Ok(string(parser.since(start.start)))
        })
    }
}
