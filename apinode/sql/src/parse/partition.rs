//! The PARTITION BY clause of a table, which `sqlparser` lacks.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{lexer::is_word, syntax_error};
use crate::error::SqlError;

/// PARTITION BY KEY or HASH.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partitioning {
    /// The columns that place a row; empty for the whole primary key.
    pub columns: Vec<String>,
    /// Whether it is HASH, which has one column.
    pub is_hash: bool,
}

/// Removes the clause from the end of a statement. The number after PARTITIONS is dropped: the cluster decides it.
pub(super) fn take_partitioning(tokens: &mut Vec<TokenWithSpan>) -> Result<Option<Partitioning>, SqlError> {
    let mut depth = 0usize;
    let start = tokens.windows(2).position(|pair| {
        match pair[0].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && is_word(&pair[0].token, "partition") && is_word(&pair[1].token, "by")
    });
    let Some(start) = start else { return Ok(None) };
    let clause: Vec<Token> = tokens.drain(start..).skip(2).map(|token| token.token).collect();
    let (method, list, rest) = match &clause[..] {
        [method, ..] if !is_word(method, "key") && !is_word(method, "hash") => {
            return Err(SqlError::not_supported(format_args!(
                "PARTITION BY {}",
                method.to_string().to_uppercase()
            )));
        }
        [method, Token::LParen, rest @ ..]
            if let Some(end) = rest.iter().position(|token| *token == Token::RParen) =>
        {
            (method, &rest[..end], &rest[end + 1..])
        }
        _ => return Err(syntax_error("Expected: KEY (columns) or HASH (column) after PARTITION BY")),
    };
    let name = |item: &[Token]| if let [Token::Word(word)] = item { Some(word.value.clone()) } else { None };
    let items = list.split(|token| *token == Token::Comma).filter(|_| !list.is_empty());
    let is_hash = is_word(method, "hash");
    let columns = match items.map(name).collect::<Option<Vec<_>>>() {
        Some(columns) if !is_hash || columns.len() == 1 => columns,
        _ if is_hash => return Err(SqlError::not_supported("PARTITION BY HASH of anything but one column")),
        _ => return Err(syntax_error("Expected: a list of columns after PARTITION BY KEY")),
    };
    match rest {
        [] => {}
        [word, Token::Number(..)] if is_word(word, "partitions") => {}
        [.., last] => {
            return Err(SqlError::not_supported(format_args!(
                "{} … {last} after PARTITION BY {method}",
                rest[0]
            )));
        }
    }
    Ok(Some(Partitioning { columns, is_hash }))
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;

    #[test]
    fn the_clause_is_taken_out() {
        let by = |clause: &str| {
            let parsed = parse(&format!("CREATE TABLE t (a INT, b INT, PRIMARY KEY (a, b)) {clause}"));
            let found = parsed.map_err(|error| error.number())?.partition_by;
            Ok(found.map(|found| (found.columns.join(","), found.is_hash)))
        };
        assert_eq!(by(""), Ok(None));
        assert_eq!(by("ENGINE=NDB PARTITION BY KEY (`a`, b)"), Ok(Some(("a,b".into(), false))));
        assert_eq!(by("partition by key ()"), Ok(Some((String::new(), false))));
        assert_eq!(by("PARTITION BY HASH (a) PARTITIONS 4"), Ok(Some(("a".into(), true))));
        for refused in ["RANGE (a)", "HASH (a + 1)", "HASH (a) (PARTITION p)"] {
            assert_eq!(by(&format!("PARTITION BY {refused}")), Err(1235), "{refused}");
        }
        assert_eq!((by("PARTITION BY KEY"), by("PARTITION BY KEY (a")), (Err(1064), Err(1064)));
    }
}
