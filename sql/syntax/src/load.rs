//! LOAD DATA LOCAL INFILE.

use twofold_expr::{
    error::{SqlError, codes},
    expression::string::unhex,
};

use super::{
    Parse, Parser, Syntax,
    ast::{Assignment, Name},
    lexer::Kind,
    scanner::string,
};
use crate::delimited::Format;

/// The most bytes in a terminator or a line prefix, which are compared at every position of the file.
const SEPARATOR_BYTES_MAX: usize = 255;

/// A LOAD DATA LOCAL INFILE statement.
#[derive(Clone, PartialEq, Debug)]
pub struct LoadData {
    /// The file's name on the client.
    pub file: String,
    /// REPLACE.
    pub replace: bool,
    /// The table.
    pub table: Name,
    /// The names after PARTITION.
    pub partitions: Vec<String>,
    /// CHARACTER SET.
    pub charset: Option<String>,
    /// The FIELDS, LINES and IGNORE clauses.
    pub format: Format,
    /// The column or `@variable` of each field; empty for all columns.
    pub targets: Vec<String>,
    /// The SET clause. The variables among `targets` are columns in it.
    pub assignments: Vec<Assignment>,
}

impl Parser<'_> {
    /// The rest of LOAD.
    pub(super) fn load_data(&mut self) -> Parse<Syntax> {
        self.refuse_named("LOAD ", &["XML", "INDEX"])?;
        self.expect("DATA")?;
        self.take_any(&["LOW_PRIORITY", "CONCURRENT"]);
        self.take("FROM");
        if !self.take("LOCAL") {
            return Err(SqlError::not_supported("LOAD DATA from a file on the server: use LOAD DATA LOCAL"));
        }
        self.refuse_named("LOAD DATA … ", &["URL", "S3"])?;
        self.expect("INFILE")?;
        let file = string(&self.bytes()?);
        self.refuse_named("LOAD DATA … ", &["COUNT", "IN PRIMARY KEY ORDER"])?;
        // LOCAL implies IGNORE.
        let replace = self.take_one(&["IGNORE", "REPLACE"]) == Some("REPLACE");
        self.expect("INTO TABLE")?;
        let table = self.object_name()?;
        let partitions = self.partition_selection()?;
        let charset = self.take_charset().then(|| self.name_or_string()).transpose()?;
        self.refuse_named("LOAD DATA … ", &["COMPRESSION", "ROWS IDENTIFIED BY"])?;
        let format = self.file_format()?;
        let targets = if self.is("(") { self.load_targets(&table)? } else { Vec::new() };
        let assignments = self.list_after("SET", Self::assignment)?;
        self.refuse_named("LOAD DATA … ", &["PARALLEL", "MEMORY", "ALGORITHM"])?;
        Ok(Syntax::Load(Box::new(LoadData {
            file,
            replace,
            table,
            partitions,
            charset,
            format,
            targets,
            assignments,
        })))
    }

    /// `([{column | @variable}, …])`. A column can be qualified by the table's name.
    fn load_targets(&mut self, table: &Name) -> Parse<Vec<String>> {
        let variables =
            self.tokens().take_while(|token| !token.is(")")).filter(|token| token.kind == Kind::UserVariable);
        self.field_variables = variables.map(|token| token.value().to_lowercase()).collect();
        // One that `:=` changes stays a variable of the session.
        for token in
            self.tokens().filter(|token| token.kind == Kind::UserVariable && token.advanced().is(":="))
        {
            self.field_variables.remove(&token.value().to_lowercase());
        }
        self.parenthesized_items(|parser| {
            if parser.kind == Kind::UserVariable {
                return Ok(format!("@{}", parser.user_variable()?));
            }
            let mut parts = vec![parser.ident()?];
            while parts.len() < 3 && parser.take(".") {
                parts.push(parser.ident()?);
            }
            match &parts[..] {
                [.., qualifier, column] if qualifier.value != table.last() => {
                    let text =
                        format!("Unknown column '{}.{}' in 'field list'", qualifier.value, column.value);
                    Err(SqlError::new(codes::UNKNOWN_COLUMN, text))
                }
                _ => Ok(parts.remove(parts.len() - 1).value),
            }
        })
    }

    /// The FIELDS, LINES and IGNORE clauses.
    fn file_format(&mut self) -> Parse<Format> {
        let mut format = Format::default();
        let (mut quote, mut escape) = (Vec::new(), Vec::from_iter(format.escape));
        if self.take_any(&["FIELDS", "COLUMNS"]) {
            loop {
                self.take("OPTIONALLY");
                let target = match self.take_one(&["TERMINATED BY", "ENCLOSED BY", "ESCAPED BY"]) {
                    Some("TERMINATED BY") => &mut format.field_end,
                    Some("ENCLOSED BY") => &mut quote,
                    Some(_) => &mut escape,
                    None => break,
                };
                *target = self.bytes()?;
            }
        }
        if self.take("LINES") {
            while let Some(is_start) = self.choose(&[("STARTING BY", true), ("TERMINATED BY", false)]) {
                *(if is_start { &mut format.line_start } else { &mut format.line_end }) = self.bytes()?;
            }
        }
        if self.take("IGNORE") {
            format.skipped_lines = self.integer()?;
            self.expect_one(&["LINES", "ROWS"])?;
        }
        checked(format, quote, escape)
    }

    fn bytes(&mut self) -> Parse<Vec<u8>> {
        match self.kind {
            Kind::Hex | Kind::Bits => Ok(unhex(&self.take_value()).unwrap_or_default()),
            _ => self.string().map(String::into_bytes),
        }
    }
}

fn checked(format: Format, mut quote: Vec<u8>, mut escape: Vec<u8>) -> Parse<Format> {
    let longest = [&format.field_end, &format.line_start, &format.line_end].map(Vec::len).into_iter().max();
    if quote.len() > 1 || escape.len() > 1 || longest > Some(SEPARATOR_BYTES_MAX) {
        let text = format!(
            "Field separator argument is not what is expected: ENCLOSED BY and ESCAPED BY take one byte, and the others at most \
             {SEPARATOR_BYTES_MAX}"
        );
        Err(SqlError::new(codes::WRONG_FIELD_TERMINATORS, text))
    } else if format.field_end.is_empty() || format.line_end.is_empty() || format.field_end == format.line_end
    {
        Err(SqlError::not_supported("LOAD DATA with empty or equal terminators"))
    } else {
        Ok(Format { quote: quote.pop(), escape: escape.pop(), ..format })
    }
}
