//! Queries: WITH, set operations, SELECT, TABLE and VALUES, and the clauses after them.

use twofold_expr::error::{SqlError, codes};
use twofold_proto::message::WhenLocked;

use super::{
    Parse, Parser, Scanner, Syntax, VariableName,
    ast::{
        Body, CommonTable, Expr, LockClause, NamedTable, Query, Select, SelectItem, SetOperation, SortKey,
        Table, With,
    },
    expiry,
    expression::PARENTHESES_MAX,
    label::label,
    lexer::Kind,
};

/// The operators that are words.
const OPERATORS: [&str; 13] =
    ["AND", "BETWEEN", "COLLATE", "DIV", "IN", "IS", "LIKE", "MOD", "NOT", "OR", "REGEXP", "RLIKE", "XOR"];

/// What can continue a query after a closing parenthesis.
const CONTINUATIONS: [&str; 9] =
    [")", "UNION", "EXCEPT", "INTERSECT", "ORDER", "LIMIT", "FOR", "LOCK", "INTO"];

/// The words that are no alias without AS, after a column or a table. Each is reserved in MySQL.
const CLAUSES: [&str; 19] = [
    "FROM",
    "WHERE",
    "ON",
    "GROUP",
    "HAVING",
    "ORDER",
    "LIMIT",
    "FOR",
    "LOCK IN",
    "INTO",
    "UNION",
    "EXCEPT",
    "INTERSECT",
    "WITH",
    "SELECT",
    "ANALYZE",
    "EXPLAIN",
    "FETCH",
    "LATERAL",
];

/// The others after a column.
const NO_COLUMN_ALIASES: [&str; 5] = ["BINARY", "FALSE", "NULL", "TRUE", "VALUES"];

impl Scanner<'_> {
    /// Whether a query comes next, inside a parenthesis. WITH and TABLE can also be columns.
    pub(super) fn starts_query(&self) -> bool {
        if !self.is_any(&["WITH", "TABLE"]) {
            return self.is("SELECT") || self.is("VALUES ROW");
        }
        let (name, after) = (self.advanced(), self.advanced().advanced());
        let is_continued = match self.is("TABLE") {
            true => after.is(".") || after.is_any(&CONTINUATIONS),
            false => {
                name.is("RECURSIVE")
                    || after.is("AS")
                    || after.is("(") && after.advanced().kind != Kind::Number
            }
        };
        is_continued && (name.is_string() || name.is_name() && !name.is_any(&OPERATORS))
    }

    /// The number of opening parentheses that come next, and how many of them, from the innermost, enclose a query.
    pub(super) fn leading_parentheses(mut self) -> (usize, usize) {
        let mut count = 0;
        while count <= PARENTHESES_MAX && self.take("(") {
            count += 1;
        }
        let mut of_query = usize::from(count > 0 && self.starts_query());
        while (1..count).contains(&of_query) && self.skip_past_closing() && self.is_any(&CONTINUATIONS) {
            of_query += 1;
        }
        (count, of_query)
    }

    /// Whether a query in parentheses comes next.
    pub(super) fn at_subquery(&self) -> bool {
        let (count, of_query) = self.leading_parentheses();
        count > 0 && count == of_query
    }

    /// Whether the current word begins a clause of a query, and therefore is no alias.
    pub(super) fn at_clause(&self) -> bool {
        self.is_any(&CLAUSES) || self.is("WINDOW") && self.advanced().advanced().is("AS") || self.at_offset()
    }

    /// Whether OFFSET and a count come next. MySQL has that only after LIMIT, and `offset` is not reserved.
    fn at_offset(&self) -> bool {
        let is_count = |next: Scanner<'_>| {
            matches!(next.kind, Kind::Number | Kind::UserVariable)
                || next.is("?")
                || next.is("(") && next.advanced().kind == Kind::Number
        };
        self.is("OFFSET") && is_count(self.advanced())
    }
}

/// The modifiers of SELECT that only tune MySQL's storage engines and caches.
const TUNING: [&str; 5] =
    ["HIGH_PRIORITY", "SQL_SMALL_RESULT", "SQL_BIG_RESULT", "SQL_BUFFER_RESULT", "SQL_NO_CACHE"];

fn misplaced_into() -> SqlError {
    let text = "Misplaced INTO clause, INTO is not allowed inside subqueries, and must be placed at end of UNION clauses.";
    SqlError::new(codes::MISPLACED_INTO, text)
}

impl Parser<'_> {
    /// The query of a statement, after its WITH clause. Only it can have INTO.
    pub(super) fn outermost_query(&mut self, with: Option<With>) -> Parse<Syntax> {
        self.allows_into = true;
        self.query_after(with).map(Syntax::Query)
    }

    pub(super) fn query(&mut self) -> Parse<Box<Query>> {
        let with = self.with()?;
        self.query_after(with)
    }

    /// `(query)` in an expression, in FROM or in WITH.
    pub(super) fn subquery(&mut self) -> Parse<Box<Query>> {
        let outer = (std::mem::take(&mut self.allows_into), std::mem::take(&mut self.allows_time_limit));
        let query = self.nested_query(Self::query);
        (self.allows_into, self.allows_time_limit) = outer;
        query
    }

    /// `[WITH [RECURSIVE] name [(column, …)] AS (query), …]`
    pub(super) fn with(&mut self) -> Parse<Option<With>> {
        self.after("WITH", |parser| {
            let is_recursive = parser.take("RECURSIVE");
            let tables = parser.list(|parser| {
                let name = parser.name_or_string()?;
                let alias = parser.alias_with_columns(name)?;
                parser.expect("AS")?;
                Ok(CommonTable { alias, query: parser.subquery()? })
            })?;
            Ok(With { is_recursive, tables })
        })
    }

    fn query_after(&mut self, with: Option<With>) -> Parse<Box<Query>> {
        let mut query = Query::of(self.set_operations(false)?);
        query.with = with;
        self.query_clauses(&mut query).map(|()| query)
    }

    /// `[ORDER BY …] [LIMIT …] [FOR UPDATE …]`. Unlike in MySQL, INTO can stand before or after any clause.
    pub(super) fn query_clauses(&mut self, query: &mut Query) -> Parse<()> {
        self.variables_into()?;
        query.order_by = self.order_by()?;
        self.variables_into()?;
        (query.limit, query.offset) = self.limit()?;
        self.variables_into()?;
        while let Some(is_exclusive) =
            self.choose(&[("FOR UPDATE", true), ("FOR SHARE", false), ("LOCK IN SHARE MODE", false)])
        {
            let tables = self.list_after("OF", Self::target_name)?;
            let when_locked = self.choose(&[("NOWAIT", WhenLocked::Fail), ("SKIP LOCKED", WhenLocked::Skip)]);
            let clause =
                |of| LockClause { is_exclusive, of, when_locked: when_locked.unwrap_or(WhenLocked::Wait) };
            query.locks.extend(tables.is_empty().then(|| clause(None)));
            query.locks.extend(tables.into_iter().map(Some).map(clause));
            self.variables_into()?;
        }
        Ok(())
    }

    /// A chain of INTERSECT, or else one of UNION and EXCEPT, which bind less tightly.
    fn set_operations(&mut self, intersects: bool) -> Parse<Body> {
        let operators: &[_] = match intersects {
            true => &[("INTERSECT", SetOperation::Intersect)],
            false => &[("UNION", SetOperation::Union), ("EXCEPT", SetOperation::Except)],
        };
        let operand =
            |parser: &mut Self| if intersects { parser.query_primary() } else { parser.set_operations(true) };
        let mut left = operand(self)?;
        while let Some(operation) = self.choose(operators) {
            if self.allows_into && !self.parsed.into.is_empty() {
                return Err(misplaced_into());
            }
            match operation {
                SetOperation::Union => self.counts.unions += 1,
                _ => self.counts.other_set_operations += 1,
            }
            self.counts.check()?;
            let (is_all, right) = (self.quantifier() == Some(false), Box::new(operand(self)?));
            left = Body::SetOperation { left: Box::new(left), operation, is_all, right };
        }
        Ok(left)
    }

    /// `[ALL | DISTINCT]`, as whether it is DISTINCT.
    pub(super) fn quantifier(&mut self) -> Option<bool> {
        self.choose(&[("ALL", false), ("DISTINCT", true), ("DISTINCTROW", true)])
    }

    fn query_primary(&mut self) -> Parse<Body> {
        if self.is("(") {
            return self.nested_query(Self::query).map(Body::Query);
        }
        let span = self.start..self.end;
        let keyword = self.take_one(&["SELECT", "TABLE", "VALUES"]).ok_or_else(|| self.wanted("a query"))?;
        self.counts.selects += 1;
        self.parsed.uses_rows |= keyword != "SELECT";
        self.counts.check()?;
        match keyword {
            "SELECT" => self.select().map(Body::Select),
            "TABLE" => {
                let table = NamedTable {
                    name: self.object_name()?,
                    partitions: Vec::new(),
                    alias: None,
                    hints: Vec::new(),
                };
                Ok(Query::of_table(Table::Named(table), span).body)
            }
            _ => self
                .list(|parser| parser.expect("ROW").and_then(|()| parser.row_of_values()))
                .map(Body::Values),
        }
    }

    /// `([value, …])`
    pub(super) fn row_of_values(&mut self) -> Parse<Vec<Expr>> {
        self.parenthesized_items(Self::expr)
    }

    /// The rest of a SELECT, up to ORDER BY.
    fn select(&mut self) -> Parse<Box<Select>> {
        if std::mem::take(&mut self.allows_time_limit) {
            self.parsed.time_limit = super::hint::time_limit(self.gap());
        }
        self.variable_hints();
        let mut select = Box::<Select>::default();
        self.select_modifiers(&mut select)?;
        select.items = self.list(Self::select_item)?;
        self.variables_into()?;
        select.from = self.list_after("FROM", Self::joined_table)?;
        self.variables_into()?;
        select.filter = self.after("WHERE", Self::expr)?;
        self.variables_into()?;
        if self.take("GROUP BY") {
            (select.group_by, select.is_rollup) = self.group_by()?;
            self.variables_into()?;
        }
        select.having = self.after("HAVING", Self::expr)?;
        self.variables_into()?;
        select.windows = self.list_after("WINDOW", |parser| {
            let name = parser.name_or_string()?;
            parser.expect("AS")?;
            Ok((name, parser.window()?))
        })?;
        self.refuse(&["QUALIFY"], "QUALIFY")?;
        self.variables_into()?;
        Ok(select)
    }

    fn select_modifiers(&mut self, select: &mut Select) -> Parse<()> {
        let mut quantifier = None;
        loop {
            if let Some(is_distinct) = self.quantifier() {
                if quantifier.replace(is_distinct) == Some(!is_distinct) {
                    return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of ALL and DISTINCT"));
                }
                select.is_distinct = is_distinct;
            } else if self.take("STRAIGHT_JOIN") {
                select.is_straight = true;
            } else if self.take("SQL_CALC_FOUND_ROWS") {
                select.counts_all = true;
            } else if !self.take_any(&TUNING) {
                return Ok(());
            }
        }
    }

    fn select_item(&mut self) -> Parse<SelectItem> {
        let (start, mut ahead) = (self.start, self.scanner);
        while (ahead.is_name() || ahead.is_string()) && ahead.advanced().is(".") {
            ahead = ahead.advanced().advanced();
        }
        if ahead.is("*") {
            let table = if self.is("*") { None } else { Some(self.object_name()?) };
            self.take(".");
            return self.expect("*").map(|()| SelectItem::All {
                table,
                span: start..ahead.end,
                is_keyword: false,
            });
        }
        let expr = self.expr()?;
        let text = self.since(start);
        let mut words = text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
        self.parsed.selects_expiry |= words.any(|word| word.eq_ignore_ascii_case(expiry::COLUMN.as_bytes()));
        let alias = self.column_alias()?;
        let label =
            if alias.is_none() { label(&expr, &String::from_utf8_lossy(text)) } else { String::new() };
        Ok(SelectItem::Expr { expr, alias, label })
    }

    /// `[[AS] alias]`
    pub(super) fn column_alias(&mut self) -> Parse<Option<String>> {
        let is_bare = |parser: &Self| {
            parser.is_name()
                && !parser.at_clause()
                && !parser.is_any(&OPERATORS)
                && !parser.is_any(&NO_COLUMN_ALIASES)
        };
        let has_alias =
            self.take("AS") || self.is_string() || self.kind == Kind::UserVariable || is_bare(self);
        has_alias.then(|| self.alias()).transpose()
    }

    /// `key, … [WITH ROLLUP]` or `ROLLUP (key, …)`
    fn group_by(&mut self) -> Parse<(Vec<Expr>, bool)> {
        let is_call = self.is("ROLLUP (") && self.take("ROLLUP");
        self.refuse(&["CUBE (", "GROUPING SETS"], "CUBE and GROUPING SETS")?;
        let keys = if is_call { self.parenthesized_list(Self::expr)? } else { self.list(Self::expr)? };
        self.refuse(&["WITH CUBE"], "CUBE and GROUPING SETS")?;
        Ok((keys, is_call || self.take("WITH ROLLUP")))
    }

    /// `[ORDER BY key [ASC | DESC], …]`
    pub(super) fn order_by(&mut self) -> Parse<Vec<SortKey>> {
        self.list_after("ORDER BY", |parser| {
            let key = SortKey { expr: parser.expr()?, is_descending: parser.is_descending() };
            parser.refuse(&["NULLS FIRST", "NULLS LAST"], "NULLS FIRST").map(|()| key)
        })
    }

    /// Passes `[ASC | DESC]`.
    pub(super) fn is_descending(&mut self) -> bool {
        !self.take("ASC") && self.take("DESC")
    }

    /// The count and the offset in `[LIMIT [offset,] count]` or `[LIMIT count OFFSET offset]`. Unlike in MySQL, the count can be
    /// ALL, and OFFSET can stand alone or first.
    fn limit(&mut self) -> Parse<(Option<Expr>, Option<Expr>)> {
        let rows = |parser: &mut Self| parser.expr().inspect(|_| _ = parser.take_any(&["ROW", "ROWS"]));
        match (self.after("OFFSET", rows)?, self.after("LIMIT", Self::row_count)?.flatten()) {
            (None, Some(offset)) if self.take(",") => Ok((Some(self.expr()?), Some(offset))),
            (None, count) => Ok((count, self.after("OFFSET", rows)?)),
            (offset, count) => Ok((count, offset)),
        }
    }

    /// The count after LIMIT; `None` for ALL.
    pub(super) fn row_count(&mut self) -> Parse<Option<Expr>> {
        if self.take("ALL") { Ok(None) } else { self.expr().map(Some) }
    }

    /// `[INTO variable, …]`
    #[inline]
    fn variables_into(&mut self) -> Parse<()> {
        if !self.is("INTO") {
            return Ok(());
        }
        if !self.allows_into {
            return Err(misplaced_into());
        }
        if !self.parsed.into.is_empty() {
            return Err(SqlError::new(codes::MULTIPLE_INTO, "Multiple INTO clauses in one query block."));
        }
        self.advance();
        if self.is_any(&["OUTFILE", "DUMPFILE"]) && self.advanced().is_string() {
            return Err(SqlError::not_supported("SELECT INTO OUTFILE and DUMPFILE"));
        }
        self.parsed.into = self.list(Self::variable_name)?;
        Ok(())
    }

    /// A user variable or a local one.
    pub(super) fn variable_name(&mut self) -> Parse<VariableName> {
        match self.kind {
            Kind::UserVariable => self.user_variable().map(VariableName::User),
            _ => self.name_or_string().map(VariableName::Local),
        }
    }
}
