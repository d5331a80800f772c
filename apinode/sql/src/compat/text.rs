//! The readers of a statement's text and parameters that know only the default SQL mode and character set.

use crate::{
    charset::Charset,
    error::SqlError,
    parse::{
        Scanner,
        lexer::Kind,
        rows::PlainRows,
        text::{TOKENS_MAX, cut_with, split_in},
    },
    sql_mode::SqlMode,
    value::Datum,
    wire::command::Parameters,
};

/// Cuts a query in UTF-8 into its statements: [`cut`], then [`decode`](crate::parse::text::decode).
///
/// # Errors
/// 1300 for text that is not UTF-8, 1064 for an unclosed quote or comment.
#[deprecated(note = "use `split_in`")]
pub fn split(query: &[u8]) -> Result<Vec<String>, SqlError> {
    split_in(query, SqlMode::default())
}

/// Cuts a query into its statements and removes comments, except in a stored program, and empty statements. This is the same in every supported character set.
///
/// # Errors
/// 1064 for an unclosed quote or comment.
#[deprecated(note = "use `Script`")]
pub fn cut(query: &[u8]) -> Result<Vec<Vec<u8>>, SqlError> {
    Ok(cut_with(query, SqlMode::default().into())?.into_iter().map(|(statement, _)| statement).collect())
}

/// Refuses a statement of too many words, literals and signs.
///
/// # Errors
/// 1235 for more than [`TOKENS_MAX`].
#[deprecated(note = "the parser counts the tokens")]
pub fn check_tokens(statement: &str) -> Result<(), SqlError> {
    // No token is shorter than a byte.
    let last = (statement.len() > TOKENS_MAX).then(|| Scanner::of(statement).limited().tokens().last());
    last.flatten()
        .filter(|last| last.kind == Kind::Excess)
        .map_or(Ok(()), |excess| Err(excess.wanted("end of statement")))
}

/// Takes the rows behind the first one out of an INSERT or REPLACE; `None` if there are none, or not of literals alone.
#[deprecated(note = "the parser takes these rows")]
pub fn cut_rows(text: &str) -> Option<(String, PlainRows)> {
    let mut scanner = Scanner::of(text);
    (scanner.skip_past_values() && scanner.take("(") && scanner.skip_past_closing()).then_some(())?;
    let (first, rows) = (scanner.passed, PlainRows::take(&mut scanner)?);
    Some((format!("{} {}", &text[..first], &text[scanner.start..]), rows))
}

impl Parameters {
    /// Reads the values of an execution; those sent ahead are used up.
    ///
    /// # Errors
    /// 1835 for bytes that make no sense, 1292 for an invalid date, time or decimal, 1210 where types were never sent.
    #[deprecated(note = "use `read_in`")]
    pub fn read(&mut self, values: &[u8]) -> Result<Vec<Datum>, SqlError> {
        self.read_in(values, Charset::Utf8mb4)
    }
}
