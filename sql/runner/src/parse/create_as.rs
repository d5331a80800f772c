//! CREATE TABLE … SELECT.

use sqlparser::ast::Statement;

use super::{Parse, Parsed, Parser, Syntax, scanner::string, statement::tree};

/// CREATE TABLE … SELECT, as two statements.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateAs {
    /// The CREATE TABLE without its query.
    pub create: Parsed,
    /// The query.
    pub query: Parsed,
    /// The query's text.
    pub text: String,
    /// How rows are added: `INSERT`, `INSERT IGNORE` or `REPLACE`.
    pub verb: &'static str,
}

impl Parser<'_> {
    /// `[IGNORE | REPLACE] [AS] query`, after the definition `create`.
    pub(super) fn create_as(&mut self, create: Syntax) -> Parse<Syntax> {
        let create = self.finish_part(create);
        let verb = self.choose(&[("IGNORE", "INSERT IGNORE"), ("REPLACE", "REPLACE")]).unwrap_or("INSERT");
        self.take("AS");
        let (start, location) = (self.start, self.span().start);
        let query = self.query()?;
        self.keep_items(location);
        let (query, text) = (self.finish_part(tree(Statement::Query(query))), string(self.since(start)));
        self.parsed.placeholders.clone_from(&query.placeholders);
        Ok(Syntax::CreateAs(Box::new(CreateAs { create, query, text, verb })))
    }
}
