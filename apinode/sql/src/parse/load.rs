//! LOAD DATA LOCAL INFILE.

use std::collections::BTreeSet;

use sqlparser::{
    ast::{self, Assignment, ObjectName},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};

use super::{lexer::is_word, rewrite::user_variable, show::take};
use crate::{
    delimited::Format,
    error::{SqlError, codes},
    expression::function::unhex,
};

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
    pub table: ObjectName,
    /// CHARACTER SET.
    pub charset: Option<String>,
    /// The FIELDS, LINES and IGNORE clauses.
    pub format: Format,
    /// The column or `@variable` of each field; empty for all columns.
    pub targets: Vec<ast::Ident>,
    /// The SET clause. The variables among `targets` are quoted in it, so that they are bound like columns.
    pub assignments: Vec<Assignment>,
}

/// Refuses the other forms of LOAD, and quotes the variables that receive fields wherever they occur.
pub(super) fn prepare(tokens: &mut [TokenWithSpan]) -> Result<(), SqlError> {
    let has = |word: &str| tokens.iter().take(5).any(|token| is_word(&token.token, word));
    if !has("data") {
        return Err(SqlError::not_supported("LOAD"));
    }
    if !has("local") {
        return Err(SqlError::not_supported("LOAD DATA from a file on the server: use LOAD DATA LOCAL"));
    }
    let list = tokens.iter().map(|token| &token.token).skip_while(|token| **token != Token::LParen);
    let list = list.take_while(|token| **token != Token::RParen);
    let has_list = tokens
        .iter()
        .map(|token| &token.token)
        .take_while(|token| **token != Token::Eq)
        .any(|token| *token == Token::LParen);
    let mut variables: BTreeSet<String> =
        list.filter(|_| has_list).filter_map(user_variable).map(str::to_lowercase).collect();
    // One that `:=` changes stays a variable of the session.
    for pair in tokens.windows(2).filter(|pair| pair[1].token == Token::Assignment) {
        variables.remove(&user_variable(&pair[0].token).unwrap_or_default().to_lowercase());
    }
    for token in tokens {
        if let Some(name) =
            user_variable(&token.token).filter(|name| variables.contains(&name.to_lowercase()))
        {
            token.token = Token::make_word(&format!("@{name}"), Some('`'));
        }
    }
    Ok(())
}

/// Reads the statement. The inner error is one that is no syntax error.
pub(super) fn load_data(parser: &mut Parser<'_>) -> Result<Result<LoadData, SqlError>, ParserError> {
    expect(parser, &["load", "data"])?;
    take(parser, &["low_priority", "concurrent"]);
    expect(parser, &["local", "infile"])?;
    let file = String::from_utf8_lossy(&bytes(parser)?).into_owned();
    // LOCAL implies IGNORE.
    let replace = !take(parser, &["ignore"]) && take(parser, &["replace"]);
    expect(parser, &["into", "table"])?;
    let table = parser.parse_object_name(false)?;
    if take(parser, &["partition"]) {
        return Ok(Err(SqlError::not_supported("PARTITION")));
    }
    let has_charset =
        parser.parse_keywords(&[Keyword::CHARACTER, Keyword::SET]) || take(parser, &["charset"]);
    let charset = has_charset.then(|| parser.parse_identifier()).transpose()?.map(|name| name.value);
    let format = format(parser)?;
    let mut targets = Vec::new();
    if parser.consume_token(&Token::LParen) {
        targets = parser.parse_comma_separated0(|parser| target(parser, &table), Token::RParen)?;
        parser.expect_token(&Token::RParen)?;
    }
    let has_set = take(parser, &["set"]);
    let assignments = has_set
        .then(|| parser.parse_comma_separated(Parser::parse_assignment))
        .transpose()?
        .unwrap_or_default();
    Ok(format.map(|format| LoadData { file, replace, table, charset, format, targets, assignments }))
}

/// Reads a variable, or a column that may be qualified by the table's name.
fn target(parser: &mut Parser<'_>, table: &ObjectName) -> Result<ast::Ident, ParserError> {
    let name = parser.parse_identifier()?;
    let is_table =
        table.0.last().and_then(|part| part.as_ident()).is_some_and(|table| table.value == name.value);
    if is_table && parser.consume_token(&Token::Period) { parser.parse_identifier() } else { Ok(name) }
}

fn format(parser: &mut Parser<'_>) -> Result<Result<Format, SqlError>, ParserError> {
    let mut format = Format::default();
    let (mut quote, mut escape) = (Vec::new(), Vec::from_iter(format.escape));
    if take(parser, &["fields", "columns"]) {
        loop {
            take(parser, &["optionally"]);
            let clauses =
                [("terminated", &mut format.field_end), ("enclosed", &mut quote), ("escaped", &mut escape)];
            if !clause(parser, clauses)? {
                break;
            }
        }
    }
    if take(parser, &["lines"]) {
        while clause(parser, [("starting", &mut format.line_start), ("terminated", &mut format.line_end)])? {}
    }
    if take(parser, &["ignore"]) {
        format.skipped_lines = parser.parse_literal_uint()?;
        if !take(parser, &["rows"]) {
            expect(parser, &["lines"])?;
        }
    }
    let longest = [&format.field_end, &format.line_start, &format.line_end].map(Vec::len).into_iter().max();
    Ok(if quote.len() > 1 || escape.len() > 1 || longest > Some(SEPARATOR_BYTES_MAX) {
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
    })
}

/// Reads `word BY 'string'` for one of these words, if it comes next.
fn clause<const N: usize>(
    parser: &mut Parser<'_>,
    clauses: [(&str, &mut Vec<u8>); N],
) -> Result<bool, ParserError> {
    let Some((_, value)) = clauses.into_iter().find(|(word, _)| take(parser, &[word])) else {
        return Ok(false);
    };
    expect(parser, &["by"])?;
    *value = bytes(parser)?;
    Ok(true)
}

/// Consumes these words in order.
pub(super) fn expect(parser: &mut Parser<'_>, words: &[&str]) -> Result<(), ParserError> {
    match words.iter().find(|word| !take(parser, &[word])) {
        Some(word) => parser.expected(&word.to_uppercase(), parser.peek_token()),
        None => Ok(()),
    }
}

fn bytes(parser: &mut Parser<'_>) -> Result<Vec<u8>, ParserError> {
    let token = parser.next_token();
    match token.token {
        Token::SingleQuotedString(text) | Token::DoubleQuotedString(text) => Ok(text.into_bytes()),
        Token::HexStringLiteral(digits) | Token::SingleQuotedByteStringLiteral(digits) => {
            Ok(unhex(&digits).unwrap_or_default())
        }
        _ => parser.expected("a string", token),
    }
}
