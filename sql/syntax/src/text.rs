//! The bytes of a query before it is parsed: cut into statements, stripped of comments and converted to UTF-8.

use std::{borrow::Cow, vec};

use twofold_expr::{
    charset::Charset,
    error::{SqlError, codes},
    sql_mode::SqlMode,
};

use super::{
    hint,
    lexer::{self, is_name_byte, quoted_length, starts_line_comment},
    operand::is_introducer,
    program,
    quoting::Quoting,
    syntax_error,
};

/// Words, literals and signs of a statement. Their syntax tree takes many times the memory of their text.
pub(crate) const TOKENS_MAX: usize = 1 << 20;
/// Each change of `ANSI_QUOTES` or `NO_BACKSLASH_ESCAPES` costs a pass over the rest of the query.
const QUOTING_CHANGES_MAX: usize = 64;
/// The announced server version, up to which `/*!80036 … */` is executed.
const COMMENT_VERSION: u32 = 80_036;
/// How SHOW CREATE TABLE marks a global index. MySQL's parsers skip this comment, and its clients pass it on.
pub const GLOBAL_INDEX: &str = "/*!99999 GLOBAL */";
/// Likewise the start of the option TTL.
pub const TTL_COMMENT: &str = "/*!99999 TTL=";
/// The start of the comment in which SHOW CREATE TABLE prints the option DURABILITY.
pub const DURABILITY_COMMENT: &str = "/*!99999 DURABILITY=";

/// Cuts a query in UTF-8 into its statements as a [`Script`] does, and [decodes](decode) them.
///
/// # Errors
/// 1300 for text that is not UTF-8, 1064 for an unclosed quote or comment.
pub fn split_in(query: &[u8], mode: SqlMode) -> Result<Vec<String>, SqlError> {
    let statements = cut_with(query, mode.into())?;
    statements.iter().map(|(statement, _)| decode(statement, Charset::Utf8mb4).map(Cow::into_owned)).collect()
}

/// The statements of a query, one of which may change the `sql_mode` that the later ones are read in.
#[derive(Debug)]
pub struct Script<'q> {
    /// The text after the last statement that was returned.
    rest: &'q [u8],
    quoting: Quoting,
    statements: vec::IntoIter<(Vec<u8>, usize)>,
    /// How often the rest was cut again.
    changes: usize,
}

impl<'q> Script<'q> {
    /// Cuts a query into its statements, and rewrites its quotes from this mode to the default one. It removes empty statements, and
    /// comments outside stored programs. This is the same in every supported character set.
    ///
    /// # Errors
    /// 1064 for an unclosed quote or comment.
    pub fn new(query: &'q [u8], mode: SqlMode) -> Result<Script<'q>, SqlError> {
        let quoting = mode.into();
        Ok(Script { rest: query, quoting, statements: cut_with(query, quoting)?.into_iter(), changes: 0 })
    }

    /// The number of statements that have not been returned.
    pub fn remaining(&self) -> usize {
        self.statements.len()
    }

    /// The next statement, for a session that has this mode now.
    ///
    /// # Errors
    /// 1064 if the rest of the query is invalid in a changed mode.
    pub fn next(&mut self, mode: SqlMode) -> Result<Option<Vec<u8>>, SqlError> {
        if self.remaining() > 0 && self.quoting != mode.into() {
            if self.changes == QUOTING_CHANGES_MAX {
                return Err(SqlError::not_supported(format_args!(
                    "more than {QUOTING_CHANGES_MAX} changes of quoting modes in one query"
                )));
            }
            *self = Script { changes: self.changes + 1, ..Script::new(self.rest, mode)? };
            if self.remaining() == 0 {
                return Err(SqlError::new(codes::EMPTY_QUERY, "Query was empty"));
            }
        }
        let Some((statement, left)) = self.statements.next() else { return Ok(None) };
        self.rest = &self.rest[self.rest.len() - left..];
        Ok(Some(statement))
    }
}

/// The statements of a query, each with the number of the query's bytes after it.
pub(crate) fn cut_with(query: &[u8], quoting: Quoting) -> Result<Vec<(Vec<u8>, usize)>, SqlError> {
    if quoting == Quoting::default() && is_one_plain_statement(query) {
        return Ok(vec![(query.trim_ascii().to_vec(), 0)]);
    }
    let (mut statements, mut current) = (Vec::new(), Vec::with_capacity(query.len()));
    let mut finish = |current: &mut Vec<u8>, left: usize| {
        let statement = current.trim_ascii();
        statements.extend((!statement.is_empty()).then(|| (statement.to_vec(), left)));
        current.clear();
    };
    let (mut rest, mut executable, mut begins) = (query, false, true);
    while let [first, tail @ ..] = rest {
        let length = if std::mem::take(&mut begins)
            && let Some(length) = program::cut(rest, quoting, &mut executable, &mut current)
        {
            length
        } else if let Some(length) = comment(rest, &mut executable)? {
            hint::keep(&rest[..length], &mut current);
            // A space after `--` would start another comment.
            current.extend_from_slice(if current.ends_with(b"--") { b"/**/" } else { b" " });
            length
        } else if *first == b';' {
            // So would the end of the text.
            if current.ends_with(b"--") {
                return Err(syntax_error("expected an expression after '--'"));
            }
            finish(&mut current, tail.len());
            begins = true;
            1
        } else if is_quote(*first) {
            quoting.copy(rest, &mut current).ok_or_else(|| unclosed(rest))?
        } else {
            let is_special = |byte: &u8| is_quote(*byte) || matches!(byte, b'#' | b'-' | b'/' | b'*' | b';');
            let length = 1 + tail.iter().position(is_special).unwrap_or(tail.len());
            current.extend_from_slice(&rest[..length]);
            length
        };
        rest = &rest[length..];
    }
    if executable {
        return Err(syntax_error("unclosed comment"));
    }
    finish(&mut current, 0);
    Ok(statements)
}

/// Whether a short SELECT, INSERT, UPDATE or DELETE certainly has no comment, semicolon or unclosed quote.
fn is_one_plain_statement(query: &[u8]) -> bool {
    const IS_SPECIAL: [bool; 256] = {
        let (mut table, mut bytes) = ([false; 256], b"'\"`\\;#-/".as_slice());
        while let [byte, rest @ ..] = bytes {
            (table[*byte as usize], bytes) = (true, rest);
        }
        table
    };
    if query.len() > super::template::TEXT_MAX
        || !query.first().is_some_and(|first| b"SIUD".contains(&first.to_ascii_uppercase()))
    {
        return false;
    }
    let mut quote = None;
    for &byte in query.iter().filter(|byte| IS_SPECIAL[usize::from(**byte)]) {
        quote = match quote {
            None if is_quote(byte) => Some(byte),
            Some(open) if byte != b'\\' => Some(open).filter(|open| *open != byte),
            _ => return false,
        };
    }
    quote.is_none()
}

/// Converts one statement from the client's character set to UTF-8.
///
/// Strings that must keep their bytes become hexadecimal: those with an introducer such as `_binary`, and those that are not valid
/// text, which is how many drivers send binary values.
///
/// # Errors
/// 1300 for invalid text outside strings.
pub fn decode(statement: &[u8], charset: Charset) -> Result<Cow<'_, str>, SqlError> {
    if let Some(unchanged @ Cow::Borrowed(_)) = charset.decode(statement) {
        return Ok(unchanged);
    }
    let strictly = |bytes| {
        charset.decode(bytes).ok_or_else(|| {
            let near = bytes[..bytes.len().min(40)].escape_ascii();
            SqlError::new(codes::NOT_UTF8, format!("Invalid {} character string: '{near}'", charset.name()))
        })
    };
    if program::is_definition(statement) {
        return strictly(statement);
    }
    let (mut text, mut rest) = (String::with_capacity(statement.len()), statement);
    while let Some(start) = rest.iter().position(|&byte| is_quote(byte)) {
        let (before, string) = (&rest[..start], &rest[start..start + closed_quote(&rest[start..])?]);
        rest = &rest[start + string.len()..];
        text += &strictly(before)?;
        let word = before.trim_ascii_end().rsplit(|&byte| !is_name_byte(byte)).next().unwrap_or_default();
        let hex = || lexer::hex(lexer::unquote(string));
        if string[0] == b'`' || string.is_ascii() {
            text += &strictly(string)?;
        } else if is_introducer(word) {
            text += &format!(" X'{}'", hex());
        } else {
            // A client logs in with the bytes of its password, unconverted.
            let sets_password =
                text.get(..12).is_some_and(|start| start.eq_ignore_ascii_case("set password"));
            let is_password = word.eq_ignore_ascii_case(b"by") || sets_password && before.contains(&b'=');
            let decoded = if is_password { Charset::Binary } else { charset }.decode(string);
            text += &decoded.unwrap_or_else(|| format!(" _binary X'{}'", hex()).into());
        }
    }
    Ok((text + strictly(rest)?.as_ref()).into())
}

fn is_quote(byte: u8) -> bool {
    matches!(byte, b'\'' | b'"' | b'`')
}

fn closed_quote(text: &[u8]) -> Result<usize, SqlError> {
    quoted_length(text).ok_or_else(|| unclosed(text))
}

fn unclosed(text: &[u8]) -> SqlError {
    let near = String::from_utf8_lossy(&text[..text.len().min(40)]);
    syntax_error(format_args!("unclosed quote near '{near}'"))
}

/// The length of the comment at the start of the text. Of an executable comment only the two delimiters count; `executable` is true
/// between them.
pub(super) fn comment(text: &[u8], executable: &mut bool) -> Result<Option<usize>, SqlError> {
    Ok(Some(match text {
        [b'*', b'/', ..] if *executable => {
            *executable = false;
            2
        }
        [b'/', b'*', b'!', body @ ..] => {
            // A version has five digits, or six before white space. Any other digits are content.
            let digits = match body.iter().take_while(|byte| byte.is_ascii_digit()).count() {
                0..=4 => 0,
                6 if body.get(6).is_some_and(u8::is_ascii_whitespace) => 6,
                _ => 5,
            };
            let version =
                body[..digits].iter().fold(0, |version, digit| version * 10 + u32::from(digit - b'0'));
            if version > COMMENT_VERSION
                && ![GLOBAL_INDEX, TTL_COMMENT, DURABILITY_COMMENT]
                    .iter()
                    .any(|own| text.starts_with(own.as_bytes()))
            {
                return block_comment(text, true).map(Some);
            }
            *executable = true;
            3 + digits
        }
        [b'/', b'*', ..] => block_comment(text, false)?,
        _ if starts_line_comment(text) => text.iter().take_while(|&&byte| byte != b'\n').count(),
        _ => return Ok(None),
    }))
}

/// The length of `/* … */`. Only a skipped version comment may contain other comments.
fn block_comment(text: &[u8], nests: bool) -> Result<usize, SqlError> {
    let mut at = 2;
    loop {
        at += match text[at..] {
            [b'*', b'/', ..] => return Ok(at + 2),
            [b'/', b'*', ..] if nests => block_comment(&text[at..], false)?,
            [] => return Err(syntax_error("unclosed comment")),
            _ => 1,
        };
    }
}

/// The version that clients are told. They take what begins with 8 for a server of MySQL's dialect with all that is new in it.
pub const VERSION: &str = concat!("8.0.36-twofold-", env!("CARGO_PKG_VERSION"));

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn split(query: &[u8]) -> Result<Vec<String>, SqlError> {
        split_in(query, SqlMode::default())
    }

    fn cut(query: &str) -> Vec<String> {
        split(query.as_bytes()).unwrap()
    }

    #[test]
    fn statements_end_where_they_should() {
        assert_eq!(cut("SELECT 1; SELECT 2;"), ["SELECT 1", "SELECT 2"]);
        assert_eq!(cut(";; ;"), [""; 0]);
        assert_eq!(
            cut("SELECT ';', \"a;b\", `c;d`, 'it''s\\';'; x"),
            ["SELECT ';', \"a;b\", `c;d`, 'it''s\\';'", "x"]
        );
        assert_eq!(
            cut("a -- b; c\n; d # e ;\n/* f; */ g --h"),
            ["a", "d   g --h"].map(|text| text.replace("d   g", "d  \n  g"))
        );
        assert_eq!(
            cut("/*!40101 SET NAMES x */; /*!99999 y */ z /*M!1 q */ /*! w */"),
            ["SET NAMES x", "z     w"]
        );
        assert_eq!(cut(GLOBAL_INDEX), ["GLOBAL"]);
    }

    #[test]
    fn comments_are_executed_up_to_the_announced_version() {
        let (major, minor, patch) =
            (COMMENT_VERSION / 10_000, COMMENT_VERSION / 100 % 100, COMMENT_VERSION % 100);
        assert!(VERSION.starts_with(&format!("{major}.{minor}.{patch}-")));
        assert_eq!(cut("/*!80036a*//*!80037 b /* c */ d*//*!100100 e*//*!1+*/"), ["a    1+"]);
    }

    #[test]
    fn binary_strings_keep_their_bytes() {
        assert_eq!(split(b"_binary'a\\0\xff',\"\xe4\"").unwrap(), ["_binary X'6100FF', _binary X'E4'"]);
        assert_eq!(split(b"SELECT \xff").unwrap_err().number(), 1300);
        assert_eq!(split("SELECT 'ä', bär".as_bytes()).unwrap(), ["SELECT 'ä', bär"]);
        let latin1 = decode(b"\xe4 `\xe4` '\xe4' _binary'\xe4' BY '\xc3\xa4'", Charset::Latin1);
        assert_eq!(latin1.unwrap(), "ä `ä` 'ä' _binary X'E4' BY 'ä'");
    }

    #[test]
    fn what_is_too_much_or_not_closed_is_refused() {
        let number = |query: String| split(query.as_bytes()).unwrap_err().number();
        assert_eq!(number("'abc".into()), 1064);
        assert_eq!(number("`abc''".into()), 1064);
        assert_eq!(number("/* abc".into()), 1064);
        assert_eq!(number("/*! abc".into()), 1064);
        let list = "1,".repeat(TOKENS_MAX);
        let last =
            |text: &str| super::super::Scanner::of(text).limited().tokens().last().map(|token| token.kind);
        assert_eq!(last(&list), Some(super::super::lexer::Kind::Excess));
        assert_ne!(last(&format!("'{list}'")), last(&list));
    }

    proptest! {
        #[test]
        fn odd_bytes_never_panic(bytes: Vec<u8>, near in "[a'\"`;/*!\\-# _binary(),+]{0,40}") {
            let _ = split(&bytes);
            let _ = split(near.as_bytes());
        }

        #[test]
        fn one_by_one_or_together(
            texts in proptest::collection::vec("([a-z0-9 ,.()]{1,8}|'[a-z;(]{0,4}(''[a-z;]{0,4})?'){1,4}", 1..5),
        ) {
            let alone = texts.iter().flat_map(|text| split(text.as_bytes()).unwrap());
            let alone: Vec<String> = alone.collect();
            prop_assert_eq!(split(texts.join(";").as_bytes()).unwrap(), alone);
        }
    }
}
