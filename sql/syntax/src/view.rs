//! CREATE VIEW and ALTER VIEW. The query stays text, because that is what the catalog stores.

use std::collections::BTreeMap;

use twofold_expr::{
    error::{SqlError, codes},
    sql_mode::SqlMode,
};
use twofold_sql_accounts::account::Who;

use super::{Parse, Parsed, Parser, Scanner, Syntax, scanner::string};

/// The conditions that a row must satisfy when it is written through a view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckOption {
    /// That of the view, and those of the views below it that have a check option.
    Local,
    /// Those of the view and of all views below it.
    Cascaded,
}

impl CheckOption {
    /// The clause as it ends the stored text of a view.
    pub fn clause(self) -> &'static str {
        match self {
            CheckOption::Local => " WITH LOCAL CHECK OPTION",
            CheckOption::Cascaded => " WITH CASCADED CHECK OPTION",
        }
    }

    /// Splits the stored text of a view into its query and its check option.
    pub fn split(text: &str) -> (&str, Option<CheckOption>) {
        let split = |option: CheckOption| Some((text.strip_suffix(option.clause())?, Some(option)));
        split(CheckOption::Local).or_else(|| split(CheckOption::Cascaded)).unwrap_or((text, None))
    }
}

const CHECK_OPTIONS: [(&str, CheckOption); 3] = [
    ("WITH CHECK OPTION", CheckOption::Cascaded),
    ("WITH CASCADED CHECK OPTION", CheckOption::Cascaded),
    ("WITH LOCAL CHECK OPTION", CheckOption::Local),
];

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
    /// The text after AS, including any WITH CHECK OPTION.
    pub query: String,
}

/// Parses the stored query of a view.
pub fn parse_query(text: &str) -> Result<Parsed, SqlError> {
    Parser::whole(CheckOption::split(text).0, SqlMode::default(), Parser::view_query)
}

impl Parser<'_> {
    /// The rest of CREATE, for a view.
    pub(super) fn create_view(&mut self) -> Parse<Syntax> {
        let mode = if self.take("OR REPLACE") { ViewMode::Replace } else { ViewMode::Create };
        self.view_definition(mode)
    }

    /// The rest of ALTER, for a view.
    pub(super) fn alter_view(&mut self) -> Parse<Syntax> {
        self.view_definition(ViewMode::Alter)
    }

    fn view_definition(&mut self, mode: ViewMode) -> Parse<Syntax> {
        let algorithm =
            self.after("ALGORITHM =", |parser| parser.expect_one(&["UNDEFINED", "MERGE", "TEMPTABLE"]))?;
        let definer = self.after("DEFINER =", |parser| parser.who())?;
        let invoker = self.sql_security()?;
        if !self.take("VIEW") {
            return Err(self.wanted("a kind of object, such as TABLE or VIEW"));
        }
        self.refuse(&["IF NOT EXISTS"], "CREATE VIEW IF NOT EXISTS")?;
        let super::program::ProgramName { database, name } = self.program_name()?;
        let columns =
            if self.is("(") { self.parenthesized_list(|parser| parser.name())? } else { Vec::new() };
        self.expect("AS")?;
        if self.has_variable() || self.tokens().any(|token| token.is("?")) {
            return Err(SqlError::new(
                codes::VIEW_VARIABLE,
                "View's SELECT contains a variable or parameter",
            ));
        }
        let (start, query) = (self.start, self.view_query()?);
        self.finish_part(query);
        // A view is stored as text, and read in the default mode.
        if self.counts.concatenations > 0 {
            return Err(SqlError::not_supported("|| in a view under PIPES_AS_CONCAT: use CONCAT()"));
        }
        let query = string(self.since(start)) + self.choose(&CHECK_OPTIONS).map_or("", CheckOption::clause);
        Ok(Syntax::View(Box::new(ViewDefinition {
            mode,
            algorithm,
            definer,
            invoker,
            database,
            name,
            columns,
            query,
        })))
    }

    fn view_query(&mut self) -> Parse<Syntax> {
        let with = self.with()?;
        self.outermost_query(with)
    }

    /// `[SQL SECURITY {DEFINER | INVOKER}]`, as whether it is INVOKER.
    pub(super) fn sql_security(&mut self) -> Parse<Option<bool>> {
        self.after("SQL SECURITY", |parser| parser.expect_choice(&[("DEFINER", false), ("INVOKER", true)]))
    }
}

/// Changes to a query's text. Each replaces the tokens from its key up to the given offset; an empty range inserts.
pub type Edits = BTreeMap<usize, (usize, String)>;

/// A query on one line, without comments and with `edits` applied. Dump tools put it inside a comment of their own.
pub fn rewrite(query: &str, edits: &Edits) -> String {
    let mut scanner = Scanner::of(query);
    let (mut text, mut end) = (String::with_capacity(query.len()), 0);
    while !scanner.is_at_end() {
        if scanner.start >= end {
            // `--` before a space would start a comment.
            if scanner.start > end || scanner.is("-") && text.ends_with('-') {
                text.push(' ');
            }
            if let Some((until, replacement)) = edits.get(&scanner.start) {
                text += replacement;
                end = *until;
            }
        }
        if scanner.start >= end {
            text += &query[scanner.start..scanner.end];
            end = scanner.end;
        }
        scanner.advance();
    }
    text
}

#[cfg(test)]
mod tests {
    use twofold_sql_accounts::account::Account;

    use super::*;
    use crate::Syntax;

    fn definition(text: &str) -> Result<ViewDefinition, u16> {
        match crate::parse(text).map_err(|error| error.number())?.statement {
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
            ("CREATE VIEW v AS SELECT 1 WITH LOCAL CHECK", 1064),
        ] {
            assert_eq!(definition(text), Err(number), "{text}");
        }
    }

    #[test]
    fn rewriting_keeps_the_tokens() {
        let edits = Edits::from([(7, (10, "a, b".into())), (16, (16, "d.".into()))]);
        let rewritten = rewrite("SELECT t.* FROM t\n\tWHERE 1--/**/1 /*+ x */ = ' ä  '", &edits);
        assert_eq!(rewritten, "SELECT a, b FROM d.t WHERE 1- - 1 = ' ä  '");
    }
}
