//! CREATE VIEW and ALTER VIEW. The query stays text, because that is what the catalog stores.

use std::collections::BTreeMap;

use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::{
    account::Words,
    lexer::{is_word, tokenize},
    offsets,
};
use crate::{
    account::Who,
    error::{SqlError, codes},
};

/// What a definition does if the view exists, or does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ViewMode {
    /// CREATE VIEW.
    Create,
    /// CREATE OR REPLACE VIEW.
    Replace,
    /// ALTER VIEW.
    Alter,
}

/// A view's definition as it was written. Omitted clauses are `None`.
#[derive(Clone, PartialEq, Debug)]
pub struct ViewDefinition {
    /// The kind of statement.
    pub mode: ViewMode,
    /// ALGORITHM, in upper case.
    pub algorithm: Option<&'static str>,
    /// DEFINER.
    pub definer: Option<Who>,
    /// Whether SQL SECURITY is INVOKER.
    pub invoker: Option<bool>,
    /// The database that qualifies the name.
    pub database: Option<String>,
    /// The view's name.
    pub name: String,
    /// The column list, or empty.
    pub columns: Vec<String>,
    /// The text after AS.
    pub query: String,
}

/// Parses a statement that starts with CREATE or ALTER; `None` if it is not about a view.
pub(super) fn parse(text: &str, tokens: &[TokenWithSpan]) -> Result<Option<ViewDefinition>, SqlError> {
    let mut words = Words { tokens: tokens.iter().map(|token| &token.token).collect(), at: 0 };
    let modes =
        [("create or replace", ViewMode::Replace), ("create", ViewMode::Create), ("alter", ViewMode::Alter)];
    let Some((_, mode)) = modes.into_iter().find(|(start, _)| words.take(start)) else { return Ok(None) };
    let algorithm =
        words.assigned("algorithm", |words| words.one_of(&["UNDEFINED", "MERGE", "TEMPTABLE"]))?;
    let definer = words.assigned("definer", Words::who)?;
    let security = words.take("sql security").then(|| words.one_of(&["DEFINER", "INVOKER"])).transpose()?;
    if !words.take("view") {
        return Ok(None);
    }
    if words.take("if not exists") {
        return Err(SqlError::not_supported("CREATE VIEW IF NOT EXISTS"));
    }
    let first = words.name()?;
    let (database, name) =
        if words.take_sign(&Token::Period) { (Some(first), words.name()?) } else { (None, first) };
    let mut columns = Vec::new();
    if words.take_sign(&Token::LParen) {
        columns = words.list(Words::name)?;
        if !words.take_sign(&Token::RParen) {
            return Err(words.wanted(")"));
        }
    }
    words.expect("AS")?;
    let query @ [start, ..] = &tokens[words.at..] else { return Err(words.wanted("a query")) };
    check_query(query)?;
    let query = text[offsets(text)(start.span.start)..].to_owned();
    let invoker = security.map(|security| security == "INVOKER");
    Ok(Some(ViewDefinition { mode, algorithm, definer, invoker, database, name, columns, query }))
}

fn check_query(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    if matches!(tokens, [.., check, option] if is_word(&check.token, "check") && is_word(&option.token, "option"))
    {
        return Err(SqlError::not_supported("WITH CHECK OPTION"));
    }
    let is_variable = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) => word.quote_style.is_none() && word.value.starts_with('@'),
        other => matches!(other, Token::Placeholder(_)),
    };
    if tokens.iter().any(is_variable) {
        return Err(SqlError::new(codes::VIEW_VARIABLE, "View's SELECT contains a variable or parameter"));
    }
    Ok(())
}

impl Words<'_> {
    /// `keyword = value`, if that comes next.
    fn assigned<T>(
        &mut self,
        keyword: &str,
        value: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Option<T>, SqlError> {
        if !self.take(keyword) {
            return Ok(None);
        }
        if !self.take_sign(&Token::Eq) {
            return Err(self.wanted("="));
        }
        value(self).map(Some)
    }

    fn one_of(&mut self, choices: &[&'static str]) -> Result<&'static str, SqlError> {
        let found = choices.iter().copied().find(|choice| self.take(choice));
        found.ok_or_else(|| self.wanted(&choices.join(" or ")))
    }

    fn name(&mut self) -> Result<String, SqlError> {
        match self.peek() {
            Some(Token::Word(word)) if word.quote_style.is_some() || !word.value.starts_with('@') => {
                self.at += 1;
                Ok(word.value.clone())
            }
            _ => Err(self.wanted("a name")),
        }
    }
}

/// Changes to a query's text. Each replaces the tokens from its key up to the given location; an empty range inserts.
pub(crate) type Edits = BTreeMap<Location, (Location, String)>;

/// A query on one line, without comments and with `edits` applied. Dump tools put it inside a comment of their own.
pub(crate) fn rewrite(query: &str, edits: &Edits) -> Result<String, SqlError> {
    let mut offset = offsets(query);
    let (mut text, mut end) = (String::with_capacity(query.len()), Location::new(1, 1));
    for TokenWithSpan { token, span } in tokenize(query)? {
        if span.start < end {
            continue;
        }
        // `--` before a space would start a comment.
        if span.start > end || token == Token::Minus && text.ends_with('-') {
            text.push(' ');
        }
        if let Some((until, replacement)) = edits.get(&span.start) {
            text += replacement;
            end = *until;
        }
        if span.start >= end {
            text += &query[offset(span.start)..offset(span.end)];
            end = span.end;
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{account::Account, parse::Syntax};

    fn definition(text: &str) -> Result<ViewDefinition, u16> {
        match crate::parse::parse(text).map_err(|error| error.number())?.statement {
            Syntax::View(definition) => Ok(*definition),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_clauses_are_read() {
        let text = "create or replace algorithm=merge definer=`a`@`%` sql security invoker view d.`v 1` (x, y) as\n(SELECT 1, 'ä')";
        let expected = ViewDefinition {
            mode: ViewMode::Replace,
            algorithm: Some("MERGE"),
            definer: Some(Who::Account(Account::new("a", "%"))),
            invoker: Some(true),
            database: Some("d".into()),
            name: "v 1".into(),
            columns: vec!["x".into(), "y".into()],
            query: "(SELECT 1, 'ä')".into(),
        };
        assert_eq!(definition(text), Ok(expected));
        for (text, number) in [
            ("CREATE VIEW v AS", 1064),
            ("CREATE VIEW v () AS SELECT 1", 1064),
            ("CREATE ALGORITHM = FAST VIEW v AS SELECT 1", 1064),
            ("CREATE VIEW v AS SELECT ?", 1351),
            ("ALTER VIEW v AS SELECT @@version", 1351),
            ("CREATE VIEW v AS SELECT 1 WITH LOCAL CHECK OPTION", 1235),
        ] {
            assert_eq!(definition(text), Err(number), "{text}");
        }
    }

    #[test]
    fn rewriting_keeps_the_tokens() {
        let at = |column| Location::new(1, column);
        let edits = Edits::from([(at(8), (at(11), "a, b".into())), (at(17), (at(17), "d.".into()))]);
        let rewritten = rewrite("SELECT t.* FROM t\n\tWHERE 1--/**/1 /*+ x */ = ' ä  '", &edits);
        assert_eq!(rewritten.unwrap(), "SELECT a, b FROM d.t WHERE 1- - 1 = ' ä  '");
    }
}
