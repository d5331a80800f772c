//! INSERT, REPLACE, UPDATE and DELETE, after their first word.
//!
//! LOW_PRIORITY, HIGH_PRIORITY, DELAYED and QUICK concern table-level locks and MyISAM indexes. They have no effect in InnoDB either.

use super::{
    Parse, Parser, Syntax,
    ast::{Assignment, Body, Delete, Insert, Name, NewRows, Query, Update, With, WrittenRows},
    rows::PlainRows,
};

impl Parser<'_> {
    pub(super) fn insert(&mut self, replaces: bool) -> Parse<Syntax> {
        self.variable_hints();
        while self.take_any(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED"]) {}
        self.parsed.uses_rows = true;
        let ignores = self.take("IGNORE");
        self.take("INTO");
        let (table, partitions) = (self.object_name()?, self.partition_selection()?);
        let has_columns = self.is("(") && !self.at_subquery();
        let columns = if has_columns { self.parenthesized_items(Self::object_name)? } else { Vec::new() };
        let mut more = PlainRows::default();
        let source = match self.take("SET") {
            true => NewRows::Set(self.list(Self::assignment)?),
            false => NewRows::Query(self.inserted_rows(&mut more)?),
        };
        let alias = self.after("AS", |parser| {
            let name = parser.name_or_string()?;
            parser.alias_with_columns(name)
        })?;
        let updates = self.list_after("ON DUPLICATE KEY UPDATE", Self::assignment)?;
        self.refuse(&["RETURNING"], "RETURNING")?;
        let insert = Insert { replaces, ignores, table, partitions, columns, source, more, alias, updates };
        Ok(Syntax::Insert(Box::new(insert)))
    }

    /// `VALUES (…), …` or a query. If the rows after the first have only literals, they stay text in `more`.
    fn inserted_rows(&mut self, more: &mut PlainRows) -> Parse<Box<Query>> {
        if self.is("VALUES ROW") || !self.take_any(&["VALUES", "VALUE"]) {
            return self.query();
        }
        let mut rows = vec![self.row_of_values()?];
        match PlainRows::take(&mut self.scanner) {
            Some(plain) => *more = plain,
            None => rows.extend(self.list_after(",", Self::row_of_values)?),
        }
        Ok(Query::of(Body::Values(rows)))
    }

    /// `column = value`
    pub(super) fn assignment(&mut self) -> Parse<Assignment> {
        let column = self.object_name()?;
        self.expect_one(&["=", ":="])?;
        Ok(Assignment { column, value: self.expr()? })
    }

    /// Passes these words. Returns whether IGNORE is among them.
    fn write_modifiers(&mut self, modifiers: &[&'static str]) -> bool {
        self.variable_hints();
        std::iter::from_fn(|| self.take_one(modifiers)).filter(|modifier| *modifier == "IGNORE").count() > 0
    }

    pub(super) fn update(&mut self, with: Option<With>) -> Parse<Syntax> {
        let (ignores, tables) = (self.write_modifiers(&["LOW_PRIORITY", "IGNORE"]), self.table_references()?);
        self.expect("SET")?;
        let (assignments, rows) = (self.list(Self::assignment)?, self.written_rows()?);
        Ok(Syntax::Update(Box::new(Update { with, ignores, tables, assignments, rows })))
    }

    /// `FROM table …`, `targets FROM tables …` or `FROM targets USING tables …`
    pub(super) fn delete(&mut self, with: Option<With>) -> Parse<Syntax> {
        let ignores = self.write_modifiers(&["LOW_PRIORITY", "QUICK", "IGNORE"]);
        let mut targets = if self.is("FROM") { Vec::new() } else { self.list(Self::target_name)? };
        self.expect("FROM")?;
        if targets.is_empty() && self.at_targets_before_using() {
            targets = self.list(Self::target_name)?;
            self.expect("USING")?;
        }
        let (from, rows) = (self.list(Self::joined_table)?, self.written_rows()?);
        Ok(Syntax::Delete(Box::new(Delete { with, ignores, targets, from, rows })))
    }

    /// `[WHERE condition] [ORDER BY …] [LIMIT count]`
    fn written_rows(&mut self) -> Parse<WrittenRows> {
        let (filter, order_by) = (self.after("WHERE", Self::expr)?, self.order_by()?);
        let limit = self.after("LIMIT", Self::row_count)?.flatten();
        self.refuse(&["RETURNING"], "RETURNING").map(|()| WrittenRows { filter, order_by, limit })
    }

    fn at_targets_before_using(&self) -> bool {
        let mut ahead = self.advanced();
        while ahead.take_any(&[",", "."]) {
            ahead.advance();
        }
        ahead.is("USING")
    }

    /// `table[.*]`
    pub(super) fn target_name(&mut self) -> Parse<Name> {
        let name = self.object_name()?;
        self.take(". *");
        Ok(name)
    }
}
