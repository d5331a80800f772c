//! INSERT, REPLACE, UPDATE and DELETE, after their first word.
//!
//! LOW_PRIORITY, HIGH_PRIORITY, DELAYED and QUICK concern table-level locks and MyISAM indexes. They have no effect in InnoDB either.

use sqlparser::ast::{self, ObjectName, SetExpr, Statement, helpers::attached_token::AttachedToken};

use super::{Parse, Parser, query::query_of, rows::PlainRows, tables::plain_table};

impl Parser<'_> {
    pub(super) fn insert(&mut self, replace_into: bool) -> Parse<Statement> {
        self.variable_hints();
        while self.take_any(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED"]) {}
        self.parsed.uses_rows = true;
        let (ignore, into) = (self.take("IGNORE"), self.take("INTO"));
        let table = ast::TableObject::TableName(self.object_name()?);
        self.parsed.mysql.written_partitions = self.partition_selection()?;
        let has_columns = self.is("(") && !self.at_subquery();
        let columns = if has_columns { self.parenthesized_items(Self::object_name)? } else { Vec::new() };
        let assignments = self.list_after("SET", Self::assignment)?;
        let source = if assignments.is_empty() { Some(self.inserted_rows()?) } else { None };
        let insert_alias = self.after("AS", |parser| {
            Ok(ast::InsertAliases {
                row_alias: parser.object_name()?,
                col_aliases: Some(parser.optional_names()?),
            })
        })?;
        let updates = self.after("ON DUPLICATE KEY UPDATE", |parser| parser.list(Self::assignment))?;
        self.refuse(&["RETURNING"], "RETURNING")?;
        Ok(Statement::Insert(ast::Insert {
            insert_token: AttachedToken::empty(),
            optimizer_hints: Vec::new(),
            or: None,
            ignore,
            into,
            table,
            table_alias: None,
            columns,
            overwrite: false,
            source,
            assignments,
            partitioned: None,
            after_columns: Vec::new(),
            has_table_keyword: false,
            on: updates.map(ast::OnInsert::DuplicateKeyUpdate),
            returning: None,
            output: None,
            replace_into,
            priority: None,
            insert_alias,
            settings: None,
            format_clause: None,
            multi_table_insert_type: None,
            multi_table_into_clauses: Vec::new(),
            multi_table_when_clauses: Vec::new(),
            multi_table_else_clause: None,
        }))
    }

    /// `VALUES (…), …` or a query. If the rows after the first have only literals, they stay text.
    fn inserted_rows(&mut self) -> Parse<Box<ast::Query>> {
        if self.is("VALUES ROW") {
            return self.query();
        }
        let Some(keyword) = self.take_one(&["VALUES", "VALUE"]) else { return self.query() };
        let mut rows = vec![self.row_of_values()?];
        match PlainRows::take(&mut self.scanner) {
            Some(plain) => self.parsed.rows = plain,
            None => rows.extend(self.list_after(",", Self::row_of_values)?),
        }
        let values = ast::Values { explicit_row: false, value_keyword: keyword == "VALUE", rows };
        Ok(query_of(None, SetExpr::Values(values)))
    }

    /// `column = value`
    pub(super) fn assignment(&mut self) -> Parse<ast::Assignment> {
        let target = ast::AssignmentTarget::ColumnName(self.object_name()?);
        self.expect_one(&["=", ":="])?;
        Ok(ast::Assignment { target, value: self.expr()? })
    }

    fn write_modifiers(&mut self, modifiers: &[&'static str]) {
        while let Some(modifier) = self.take_one(modifiers) {
            self.parsed.ignore |= modifier == "IGNORE";
        }
    }

    pub(super) fn update(&mut self) -> Parse<Statement> {
        self.variable_hints();
        self.write_modifiers(&["LOW_PRIORITY", "IGNORE"]);
        let table = self.table_references()?;
        self.expect("SET")?;
        let update = ast::Update {
            update_token: AttachedToken::empty(),
            optimizer_hints: Vec::new(),
            table,
            assignments: self.list(Self::assignment)?,
            from: None,
            selection: self.after("WHERE", Self::expr)?,
            returning: None,
            output: None,
            or: None,
            order_by: self.order_by()?,
            limit: self.after("LIMIT", Self::row_count)?.flatten(),
        };
        self.refuse(&["RETURNING"], "RETURNING").map(|()| Statement::Update(update))
    }

    /// `FROM table …`, `targets FROM tables …` or `FROM targets USING tables …`
    pub(super) fn delete(&mut self) -> Parse<Statement> {
        self.variable_hints();
        self.write_modifiers(&["LOW_PRIORITY", "QUICK", "IGNORE"]);
        let tables = if self.is("FROM") { Vec::new() } else { self.list(Self::target_name)? };
        self.expect("FROM")?;
        let target = |parser: &mut Self| {
            let relation = plain_table(parser.target_name()?, None, Vec::new());
            Ok(ast::TableWithJoins { relation, joins: Vec::new() })
        };
        let has_using = tables.is_empty() && self.at_targets_before_using();
        let from = if has_using { self.list(target)? } else { self.list(Self::joined_table)? };
        let delete = ast::Delete {
            delete_token: AttachedToken::empty(),
            optimizer_hints: Vec::new(),
            tables,
            from: ast::FromTable::WithFromKeyword(from),
            using: self.after("USING", |parser| parser.list(Self::joined_table))?,
            selection: self.after("WHERE", Self::expr)?,
            returning: None,
            output: None,
            order_by: self.order_by()?,
            limit: self.after("LIMIT", Self::row_count)?.flatten(),
        };
        self.refuse(&["RETURNING"], "RETURNING").map(|()| Statement::Delete(delete))
    }

    fn at_targets_before_using(&self) -> bool {
        let mut ahead = self.advanced();
        while ahead.take_any(&[",", "."]) {
            ahead.advance();
        }
        ahead.is("USING")
    }

    /// `table[.*]`
    pub(super) fn target_name(&mut self) -> Parse<ObjectName> {
        let name = self.object_name()?;
        self.take(". *");
        Ok(name)
    }
}
