//! Table references: joins, derived tables, index hints and JSON_TABLE.

use sqlparser::ast::{
    self, Ident, Join, JoinConstraint, JoinOperator, JsonTableColumn, JsonTableColumnErrorHandling,
    ObjectName, TableAlias, TableFactor, TableIndexHintForClause, TableIndexHintType, TableIndexType,
    TableWithJoins,
};
use twofold_expr::error::SqlError;

use super::{Parse, Parser, Scanner, lexer::Kind};

type Operator = fn(JoinConstraint) -> JoinOperator;

const JOINS: [(&str, Operator); 8] = [
    ("JOIN", JoinOperator::Join),
    ("INNER JOIN", JoinOperator::Inner),
    ("CROSS JOIN", JoinOperator::CrossJoin),
    ("STRAIGHT_JOIN", JoinOperator::StraightJoin),
    ("LEFT JOIN", JoinOperator::Left),
    ("LEFT OUTER JOIN", JoinOperator::LeftOuter),
    ("RIGHT JOIN", JoinOperator::Right),
    ("RIGHT OUTER JOIN", JoinOperator::RightOuter),
];

/// MySQL would read FULL as an alias, and silently make an inner join.
const FULL_JOINS: [&str; 2] = ["FULL JOIN", "FULL OUTER JOIN"];

const SAMPLES: [&str; 2] = ["TABLESAMPLE SYSTEM", "TABLESAMPLE BERNOULLI"];

/// The words that are no alias of a table without AS, besides those that begin a clause.
const NO_ALIASES: [&str; 15] = [
    "CROSS",
    "FORCE",
    "IGNORE",
    "INNER",
    "JOIN",
    "LEFT",
    "NATURAL",
    "OUTER",
    "PARTITION",
    "RIGHT",
    "SET",
    "STRAIGHT_JOIN",
    "USE",
    "USING",
    "WINDOW",
];

pub(super) fn plain_table(
    name: ObjectName,
    alias: Option<TableAlias>,
    index_hints: Vec<ast::TableIndexHints>,
) -> TableFactor {
    TableFactor::Table {
        name,
        alias,
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints,
    }
}

/// Joined tables as one operand of a join.
fn operand(relation: TableFactor, joins: Vec<Join>) -> TableFactor {
    if joins.is_empty() {
        return relation;
    }
    TableFactor::NestedJoin { table_with_joins: Box::new(TableWithJoins { relation, joins }), alias: None }
}

impl Parser<'_> {
    /// `tables, …` where the tree has no list. A comma is a cross join that binds less tightly than any JOIN.
    pub(super) fn table_references(&mut self) -> Parse<TableWithJoins> {
        let mut all = self.joined_table()?;
        while self.take(",") {
            let TableWithJoins { relation, joins } = self.joined_table()?;
            let join_operator = JoinOperator::CrossJoin(JoinConstraint::None);
            all.joins.push(Join { relation: operand(relation, joins), global: false, join_operator });
        }
        Ok(all)
    }

    /// A table and its joins. A condition belongs to the last join that has none, and the joins after that one become its right
    /// side: `a JOIN b JOIN c ON x ON y` is `a JOIN (b JOIN c ON x) ON y`.
    pub(super) fn joined_table(&mut self) -> Parse<TableWithJoins> {
        let (relation, mut joins) = (self.table_factor()?, Vec::new());
        // The positions of the joins without a condition.
        let mut open: Vec<(usize, Operator)> = Vec::new();
        loop {
            if let Some(&(at, operator)) = open.last()
                && let Some(constraint) = self.join_constraint()?
            {
                let later = joins.split_off(at + 1);
                let Join { relation, .. } = joins.remove(at);
                joins.push(Join {
                    relation: operand(relation, later),
                    global: false,
                    join_operator: operator(constraint),
                });
                open.pop();
                continue;
            }
            let is_natural = self.take("NATURAL");
            self.refuse(&FULL_JOINS, "FULL JOIN")?;
            let Some(operator) = self.choose(&JOINS) else {
                return if is_natural {
                    Err(self.wanted("JOIN"))
                } else {
                    Ok(TableWithJoins { relation, joins })
                };
            };
            self.counts.joins += 1;
            self.counts.check()?;
            open.extend((!is_natural).then_some((joins.len(), operator)));
            let join_operator =
                operator(if is_natural { JoinConstraint::Natural } else { JoinConstraint::None });
            joins.push(Join { relation: self.table_factor()?, global: false, join_operator });
        }
    }

    fn join_constraint(&mut self) -> Parse<Option<JoinConstraint>> {
        if !self.is("ON DUPLICATE KEY") && self.take("ON") {
            return Ok(Some(JoinConstraint::On(self.expr()?)));
        }
        self.after("USING", |parser| parser.parenthesized_list(Self::object_name).map(JoinConstraint::Using))
    }

    fn table_factor(&mut self) -> Parse<TableFactor> {
        self.parsed.uses_rows |= !self.is("DUAL");
        let lateral = self.take("LATERAL");
        if lateral || self.at_subquery() {
            let (subquery, alias) = (self.subquery()?, self.table_alias()?);
            return Ok(TableFactor::Derived { lateral, subquery, alias, sample: None });
        }
        // The braces are ODBC's escape for outer joins.
        if let Some(closing) = self.choose(&[("(", ")"), ("{ OJ", "}")]) {
            let TableWithJoins { relation, joins } = self.nested(Self::table_references)?;
            self.expect(closing)?;
            return self.with_outer_alias(operand(relation, joins));
        }
        if self.take("JSON_TABLE (") {
            return self.json_table();
        }
        let name = self.object_name()?;
        let mut selected = self.partition_selection()?;
        let alias = self.table_alias()?;
        // DELETE has the clause after the alias.
        selected.extend(self.partition_selection()?);
        let hints = std::iter::from_fn(|| self.index_hint().transpose()).collect::<Parse<_>>()?;
        self.refuse(&SAMPLES, "TABLESAMPLE")?;
        let mut table = plain_table(name, alias, hints);
        if let TableFactor::Table { partitions, .. } = &mut table {
            *partitions = selected;
        }
        Ok(table)
    }

    /// Unlike in MySQL, the alias of a single table can follow parentheses around it.
    fn with_outer_alias(&mut self, mut table: TableFactor) -> Parse<TableFactor> {
        if let TableFactor::Table { alias: alias @ None, .. }
        | TableFactor::Derived { alias: alias @ None, .. }
        | TableFactor::JsonTable { alias: alias @ None, .. } = &mut table
        {
            *alias = self.table_alias()?;
        }
        Ok(table)
    }

    /// `[[AS] alias [(column, …)]]`
    fn table_alias(&mut self) -> Parse<Option<TableAlias>> {
        let explicit = self.take("AS");
        let is_keyword = || {
            self.at_clause()
                || self.is_any(&NO_ALIASES)
                || self.is_any(&FULL_JOINS)
                || self.is_any(&SAMPLES)
                || self.at_qualify()
        };
        let is_alias = self.is_string() || self.kind == Kind::UserVariable || self.is_name() && !is_keyword();
        if !explicit && !is_alias {
            return Ok(None);
        }
        let name = self.alias()?;
        self.alias_with_columns(name, explicit).map(Some)
    }

    /// Whether QUALIFY and a condition come next. The word can also be an alias.
    fn at_qualify(&self) -> bool {
        let is_operand = |next: Scanner<'_>| {
            next.kind != Kind::Sign
                && !next.is_at_end()
                && !next.at_clause()
                && !next.is_any(&NO_ALIASES)
                && !next.is("FULL")
        };
        self.is("QUALIFY") && is_operand(self.advanced())
    }

    /// `[(column, …)]` after an alias.
    pub(super) fn alias_with_columns(&mut self, name: Ident, explicit: bool) -> Parse<TableAlias> {
        let column = |name| ast::TableAliasColumnDef { name, data_type: None };
        Ok(TableAlias {
            explicit,
            name,
            columns: self.optional_names()?.into_iter().map(column).collect(),
            at: None,
        })
    }

    /// `[{USE | IGNORE | FORCE} {INDEX | KEY} [FOR {JOIN | ORDER BY | GROUP BY}] ([index, …])]`
    fn index_hint(&mut self) -> Parse<Option<ast::TableIndexHints>> {
        use TableIndexHintForClause::{GroupBy, Join, OrderBy};
        use TableIndexHintType::{Force, Ignore, Use};
        let Some(hint_type) = self.choose(&[("USE", Use), ("IGNORE", Ignore), ("FORCE", Force)]) else {
            return Ok(None);
        };
        Ok(Some(ast::TableIndexHints {
            hint_type,
            index_type: self
                .expect_choice(&[("INDEX", TableIndexType::Index), ("KEY", TableIndexType::Key)])?,
            for_clause: self.choose(&[
                ("FOR JOIN", Join),
                ("FOR ORDER BY", OrderBy),
                ("FOR GROUP BY", GroupBy),
            ]),
            index_names: self.parenthesized_items(Self::ident)?,
        }))
    }

    /// The rest of `JSON_TABLE(document, path COLUMNS (…)) alias`.
    fn json_table(&mut self) -> Parse<TableFactor> {
        let json_expr = self.expr()?;
        self.expect(",")?;
        let (json_path, columns) = (self.json_text()?, self.json_columns()?);
        self.expect(")")?;
        Ok(TableFactor::JsonTable { json_expr, json_path, columns, alias: self.table_alias()? })
    }

    /// A path or a default of JSON_TABLE.
    fn json_text(&mut self) -> Parse<ast::ValueWithSpan> {
        if self.is_name() && self.advanced().is_string() {
            let is_unicode = self.take_any(&["_UTF8MB4", "_UTF8MB3", "_UTF8"]);
            if !is_unicode {
                return Err(SqlError::not_supported("this kind of literal in JSON_TABLE"));
            }
        }
        self.literal()
    }

    fn json_columns(&mut self) -> Parse<Vec<JsonTableColumn>> {
        self.expect("COLUMNS")?;
        self.nested(|parser| parser.parenthesized_list(Self::json_column))
    }

    fn json_column(&mut self) -> Parse<JsonTableColumn> {
        if self.take("NESTED PATH") || self.advanced().is_string() && self.take("NESTED") {
            let (path, columns) = (self.json_text()?, self.json_columns()?);
            return Ok(JsonTableColumn::Nested(ast::JsonTableNestedColumn { path, columns }));
        }
        let name = self.ident()?;
        if self.take("FOR ORDINALITY") {
            return Ok(JsonTableColumn::ForOrdinality(name));
        }
        let r#type = self.data_type()?;
        let clauses = [self.type_charset()?, self.after("COLLATE", Self::charset_name)?];
        self.refuse(&["BINARY"], "the attribute BINARY in JSON_TABLE: use COLLATE")?;
        if clauses != [None, None] {
            self.parsed.mysql.json_charsets.push((name.span.start, clauses));
        }
        let exists = self.take("EXISTS");
        self.expect("PATH")?;
        let (path, mut on_empty, mut on_error) = (self.json_text()?, None, None);
        while let Some(action) = self.take_one(&["NULL", "ERROR", "DEFAULT"]) {
            let handling = Some(match action {
                "NULL" => JsonTableColumnErrorHandling::Null,
                "ERROR" => JsonTableColumnErrorHandling::Error,
                _ => {
                    self.refuse(&["-", "+"], "a default that is not a string in JSON_TABLE")?;
                    JsonTableColumnErrorHandling::Default(self.json_text()?)
                }
            });
            match self.expect_one(&["ON EMPTY", "ON ERROR"])? {
                "ON EMPTY" => on_empty = handling,
                _ => on_error = handling,
            }
        }
        Ok(JsonTableColumn::Named(ast::JsonTableNamedColumn {
            name,
            r#type,
            path,
            exists,
            on_empty,
            on_error,
        }))
    }
}
