//! Table references: joins, derived tables, index hints and JSON_TABLE.

use twofold_expr::error::SqlError;

use super::{
    Parse, Parser, Scanner,
    ast::{
        Alias, HintKind, IndexHint, Join, JoinCondition, JoinKind, JsonColumn, JsonRows, JsonTable,
        JsonValueColumn, Literal, NamedTable, Table, Tables,
    },
    lexer::Kind,
};

const JOINS: [(&str, JoinKind); 8] = [
    ("JOIN", JoinKind::Inner),
    ("INNER JOIN", JoinKind::Inner),
    ("CROSS JOIN", JoinKind::Inner),
    ("STRAIGHT_JOIN", JoinKind::Straight),
    ("LEFT JOIN", JoinKind::Left),
    ("LEFT OUTER JOIN", JoinKind::Left),
    ("RIGHT JOIN", JoinKind::Right),
    ("RIGHT OUTER JOIN", JoinKind::Right),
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

/// Joined tables as one operand of a join.
fn operand(tables: Tables) -> Table {
    if tables.joins.is_empty() { tables.first } else { Table::Joined(Box::new(tables)) }
}

impl Parser<'_> {
    /// `tables, …` as one join. A comma is a cross join that binds less tightly than any JOIN.
    pub(super) fn table_references(&mut self) -> Parse<Tables> {
        let mut all = self.joined_table()?;
        while self.take(",") {
            let table = operand(self.joined_table()?);
            all.joins.push(Join { kind: JoinKind::Inner, table, condition: JoinCondition::None });
        }
        Ok(all)
    }

    /// A table and its joins. A condition belongs to the last join that has none, and the joins after that one become its right
    /// side: `a JOIN b JOIN c ON x ON y` is `a JOIN (b JOIN c ON x) ON y`.
    pub(super) fn joined_table(&mut self) -> Parse<Tables> {
        let (first, mut joins) = (self.table()?, Vec::new());
        // The positions of the joins without a condition.
        let mut open = Vec::new();
        loop {
            if let Some(&at) = open.last()
                && let Some(condition) = self.join_condition()?
            {
                let later = joins.split_off(at + 1);
                let Join { kind, table, .. } = joins.remove(at);
                joins.push(Join { kind, table: operand(Tables { first: table, joins: later }), condition });
                open.pop();
                continue;
            }
            let is_natural = self.take("NATURAL");
            self.refuse(&FULL_JOINS, "FULL JOIN")?;
            let Some(kind) = self.choose(&JOINS) else {
                return if is_natural { Err(self.wanted("JOIN")) } else { Ok(Tables { first, joins }) };
            };
            self.counts.joins += 1;
            self.counts.check()?;
            open.extend((!is_natural).then_some(joins.len()));
            let condition = if is_natural { JoinCondition::Natural } else { JoinCondition::None };
            joins.push(Join { kind, table: self.table()?, condition });
        }
    }

    fn join_condition(&mut self) -> Parse<Option<JoinCondition>> {
        if !self.is("ON DUPLICATE KEY") && self.take("ON") {
            return Ok(Some(JoinCondition::On(self.expr()?)));
        }
        self.after("USING", |parser| {
            parser.parenthesized_list(|parser| parser.name_or_string()).map(JoinCondition::Using)
        })
    }

    fn table(&mut self) -> Parse<Table> {
        self.parsed.uses_rows |= !self.is("DUAL");
        let is_lateral = self.take("LATERAL");
        if is_lateral || self.at_subquery() {
            return Ok(Table::Derived { is_lateral, query: self.subquery()?, alias: self.table_alias()? });
        }
        // The braces are ODBC's escape for outer joins.
        if let Some(closing) = self.choose(&[("(", ")"), ("{ OJ", "}")]) {
            let tables = self.nested(Self::table_references)?;
            self.expect(closing)?;
            return self.with_outer_alias(operand(tables));
        }
        if self.take("JSON_TABLE (") {
            return self.json_table();
        }
        let (name, mut partitions, alias) =
            (self.object_name()?, self.partition_selection()?, self.table_alias()?);
        // DELETE has the clause after the alias.
        partitions.extend(self.partition_selection()?);
        let hints = std::iter::from_fn(|| self.index_hint().transpose()).collect::<Parse<_>>()?;
        self.refuse(&SAMPLES, "TABLESAMPLE")?;
        Ok(Table::Named(NamedTable { name, partitions, alias, hints }))
    }

    /// Unlike in MySQL, the alias of a single table can follow parentheses around it.
    fn with_outer_alias(&mut self, mut table: Table) -> Parse<Table> {
        let alias = match &mut table {
            Table::Named(NamedTable { alias, .. }) | Table::Derived { alias, .. } => alias,
            Table::Json(json) => &mut json.alias,
            Table::Joined(_) => return Ok(table),
        };
        if alias.is_none() {
            *alias = self.table_alias()?;
        }
        Ok(table)
    }

    /// `[[AS] alias [(column, …)]]`
    fn table_alias(&mut self) -> Parse<Option<Alias>> {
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
        self.alias_with_columns(name).map(Some)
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
    pub(super) fn alias_with_columns(&mut self, name: String) -> Parse<Alias> {
        Ok(Alias { name, columns: self.optional_names()? })
    }

    /// `[{USE | IGNORE | FORCE} {INDEX | KEY} [FOR {JOIN | ORDER BY | GROUP BY}] ([index, …])]`
    fn index_hint(&mut self) -> Parse<Option<IndexHint>> {
        let kinds = [HintKind::Use, HintKind::Ignore, HintKind::Force];
        let Some(kind) = kinds.into_iter().find(|kind| self.take(kind.keyword())) else { return Ok(None) };
        self.expect_one(&["INDEX", "KEY"])?;
        let purpose = self.after("FOR", |parser| parser.expect_one(&["JOIN", "ORDER BY", "GROUP BY"]))?;
        let indexes = self.parenthesized_items(|parser| parser.name_or_string())?;
        Ok(Some(IndexHint { kind, purpose: purpose.filter(|purpose| *purpose != "JOIN"), indexes }))
    }

    /// The rest of `JSON_TABLE(document, path COLUMNS (…)) alias`.
    fn json_table(&mut self) -> Parse<Table> {
        let document = self.expr()?;
        self.expect(",")?;
        let rows = self.json_rows()?;
        self.expect(")")?;
        Ok(Table::Json(Box::new(JsonTable { document, rows, alias: self.table_alias()? })))
    }

    /// A path or a default of JSON_TABLE.
    fn json_text(&mut self) -> Parse<Literal> {
        if self.is_name() && self.advanced().is_string() {
            let is_unicode = self.take_any(&["_UTF8MB4", "_UTF8MB3", "_UTF8"]);
            if !is_unicode {
                return Err(SqlError::not_supported("this kind of literal in JSON_TABLE"));
            }
        }
        self.literal()
    }

    fn json_rows(&mut self) -> Parse<JsonRows> {
        let path = self.json_text()?;
        self.expect("COLUMNS")?;
        Ok(JsonRows { path, columns: self.nested(|parser| parser.parenthesized_list(Self::json_column))? })
    }

    fn json_column(&mut self) -> Parse<JsonColumn> {
        if self.take("NESTED PATH") || self.advanced().is_string() && self.take("NESTED") {
            return self.json_rows().map(JsonColumn::Nested);
        }
        let name = self.name_or_string()?;
        if self.take("FOR ORDINALITY") {
            return Ok(JsonColumn::Ordinal(name));
        }
        let (type_name, charset) = (self.data_type()?, self.type_charset()?);
        let collation = self.after("COLLATE", Self::charset_name)?;
        self.refuse(&["BINARY"], "the attribute BINARY in JSON_TABLE: use COLLATE")?;
        let tests_existence = self.take("EXISTS");
        self.expect("PATH")?;
        let (path, mut fallbacks) = (self.json_text()?, [None, None]);
        let default = |parser: &mut Self| {
            parser.refuse(&["-", "+"], "a default that is not a string in JSON_TABLE")?;
            parser.json_text()
        };
        while let Some(fallback) = self.fallback(default)? {
            fallbacks[self.expect_choice(&[("ON EMPTY", 0), ("ON ERROR", 1)])?] = Some(fallback);
        }
        let column =
            JsonValueColumn { name, type_name, charset, collation, tests_existence, path, fallbacks };
        Ok(JsonColumn::Value(Box::new(column)))
    }
}
