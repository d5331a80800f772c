//! CREATE TABLE … SELECT.

use super::{
    Parse, Parser, Syntax,
    ast::{CreateTable, Query},
    scanner::string,
};

/// CREATE TABLE … SELECT.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateAs {
    /// The CREATE TABLE without its query.
    pub table: CreateTable,
    /// The query.
    pub query: Box<Query>,
    /// The query's text.
    pub text: String,
    /// How rows are added: `INSERT`, `INSERT IGNORE` or `REPLACE`.
    pub verb: &'static str,
}

impl Parser<'_> {
    /// `[IGNORE | REPLACE] [AS] query`, after the definition of the table.
    pub(super) fn create_as(&mut self, table: CreateTable) -> Parse<Syntax> {
        let verb = self.choose(&[("IGNORE", "INSERT IGNORE"), ("REPLACE", "REPLACE")]).unwrap_or("INSERT");
        self.take("AS");
        let (start, query) = (self.start, self.query()?);
        Ok(Syntax::CreateAs(Box::new(CreateAs { table, query, text: string(self.since(start)), verb })))
    }
}
