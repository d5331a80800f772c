//! Queries: WITH, set operations, SELECT, TABLE and VALUES, and the clauses after them.

use sqlparser::{
    ast::{
        self, Expr, Ident, Query, SelectItem, SetExpr, SetOperator, SetQuantifier,
        helpers::attached_token::AttachedToken,
    },
    keywords::Keyword,
    tokenizer::{Location, Span, Token, TokenWithSpan, Word},
};
use twofold_expr::error::{SqlError, codes};

use super::{
    Parse, Parser, Scanner, VariableName, expression::PARENTHESES_MAX, label::shortened, lexer::Kind,
    tables::plain_table,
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

/// A query without clauses after its body.
pub(super) fn query_of(with: Option<ast::With>, body: SetExpr) -> Box<Query> {
    Box::new(Query {
        with,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    })
}

/// A SELECT without clauses, whose keyword has this span.
fn select_of(span: Span, projection: Vec<SelectItem>) -> Box<ast::Select> {
    let word = Word { value: "SELECT".to_owned(), quote_style: None, keyword: Keyword::SELECT };
    Box::new(ast::Select {
        select_token: TokenWithSpan::new(Token::Word(word), span).into(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection,
        exclude: None,
        into: None,
        from: Vec::new(),
        lateral_views: Vec::new(),
        prewhere: None,
        selection: None,
        connect_by: Vec::new(),
        group_by: ast::GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: ast::SelectFlavor::Standard,
    })
}

fn wildcard(token: Token, span: Span) -> ast::WildcardAdditionalOptions {
    ast::WildcardAdditionalOptions {
        wildcard_token: TokenWithSpan::new(token, span).into(),
        ..Default::default()
    }
}

/// `SELECT * FROM table`, which the keyword TABLE with this span stands for.
fn select_all(span: Span, table: ast::TableFactor) -> SetExpr {
    let keyword = Word { value: "TABLE".to_owned(), quote_style: None, keyword: Keyword::TABLE };
    let mut select = select_of(span, vec![SelectItem::Wildcard(wildcard(Token::Word(keyword), span))]);
    select.from.push(ast::TableWithJoins { relation: table, joins: Vec::new() });
    SetExpr::Select(select)
}

/// The query `SELECT * FROM table`.
pub(crate) fn query_of_table(table: ast::TableFactor) -> Box<Query> {
    query_of(None, select_all(Span::empty(), table))
}

fn misplaced_into() -> SqlError {
    let text = "Misplaced INTO clause, INTO is not allowed inside subqueries, and must be placed at end of UNION clauses.";
    SqlError::new(codes::MISPLACED_INTO, text)
}

impl Parser<'_> {
    /// The query of a statement, after its WITH clause. Only it can have INTO.
    pub(super) fn outermost_query(&mut self, with: Option<ast::With>) -> Parse<Box<Query>> {
        let start = self.span().start;
        self.allows_into = true;
        let has_items = with.is_none();
        let query = self.query_after(with)?;
        if has_items {
            self.keep_items(start);
        }
        Ok(query)
    }

    /// Makes the select list of the SELECT at `start`, if there is one, that of the statement.
    pub(super) fn keep_items(&mut self, start: Location) {
        if let Some((_, items)) = self.parsed.select_lists.iter().find(|(at, _)| *at == start) {
            self.parsed.items = items.clone();
        }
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
    pub(super) fn with(&mut self) -> Parse<Option<ast::With>> {
        self.after("WITH", |parser| {
            let recursive = parser.take("RECURSIVE");
            let cte_tables = parser.list(|parser| {
                let name = parser.ident()?;
                let alias = parser.alias_with_columns(name, false)?;
                parser.expect("AS")?;
                let (query, closing_paren_token) = (parser.subquery()?, AttachedToken::empty());
                Ok(ast::Cte { alias, query, from: None, materialized: None, closing_paren_token })
            })?;
            Ok(ast::With { with_token: AttachedToken::empty(), recursive, cte_tables })
        })
    }

    fn query_after(&mut self, with: Option<ast::With>) -> Parse<Box<Query>> {
        let mut query = query_of(with, self.set_operations(false)?);
        self.query_clauses(&mut query)?;
        Ok(query)
    }

    /// `[ORDER BY …] [LIMIT …] [FOR UPDATE …]`. Unlike in MySQL, INTO can stand before or after any clause.
    pub(super) fn query_clauses(&mut self, query: &mut Query) -> Parse<()> {
        self.variables_into()?;
        let keys = self.order_by()?;
        if !keys.is_empty() {
            query.order_by =
                Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), interpolate: None });
            self.variables_into()?;
        }
        query.limit_clause = self.limit()?;
        self.variables_into()?;
        while let Some(lock_type) = self.choose(&[
            ("FOR UPDATE", ast::LockType::Update),
            ("FOR SHARE", ast::LockType::Share),
            ("LOCK IN SHARE MODE", ast::LockType::Share),
        ]) {
            let tables = self.list_after("OF", Self::target_name)?;
            let nonblock =
                self.choose(&[("NOWAIT", ast::NonBlock::Nowait), ("SKIP LOCKED", ast::NonBlock::SkipLocked)]);
            let clause = |of| ast::LockClause { lock_type, of, nonblock };
            query.locks.extend(tables.is_empty().then(|| clause(None)));
            query.locks.extend(tables.into_iter().map(Some).map(clause));
            self.variables_into()?;
        }
        Ok(())
    }

    /// A chain of INTERSECT, or else one of UNION and EXCEPT, which bind less tightly.
    fn set_operations(&mut self, intersects: bool) -> Parse<SetExpr> {
        let operators: &[_] = match intersects {
            true => &[("INTERSECT", SetOperator::Intersect)],
            false => &[("UNION", SetOperator::Union), ("EXCEPT", SetOperator::Except)],
        };
        let operand =
            |parser: &mut Self| if intersects { parser.query_primary() } else { parser.set_operations(true) };
        let mut left = operand(self)?;
        while let Some(op) = self.choose(operators) {
            if self.allows_into && !self.parsed.into.is_empty() {
                return Err(misplaced_into());
            }
            match op {
                SetOperator::Union => self.counts.unions += 1,
                _ => self.counts.other_set_operations += 1,
            }
            self.counts.check()?;
            let quantifier = self.choose(&[
                ("ALL", SetQuantifier::All),
                ("DISTINCT", SetQuantifier::Distinct),
                ("DISTINCTROW", SetQuantifier::Distinct),
            ]);
            let (set_quantifier, right) =
                (quantifier.unwrap_or(SetQuantifier::None), Box::new(operand(self)?));
            left = SetExpr::SetOperation { left: Box::new(left), op, set_quantifier, right };
        }
        Ok(left)
    }

    fn query_primary(&mut self) -> Parse<SetExpr> {
        if self.is("(") {
            return self.nested_query(Self::query).map(SetExpr::Query);
        }
        let span = self.span();
        let keyword = self.take_one(&["SELECT", "TABLE", "VALUES"]).ok_or_else(|| self.wanted("a query"))?;
        self.counts.selects += 1;
        self.parsed.uses_rows |= keyword != "SELECT";
        self.counts.check()?;
        match keyword {
            "SELECT" => self.select(span).map(SetExpr::Select),
            "TABLE" => Ok(select_all(span, plain_table(self.object_name()?, None, Vec::new()))),
            _ => {
                let rows = self.list(|parser| parser.expect("ROW").and_then(|()| parser.row_of_values()))?;
                Ok(SetExpr::Values(ast::Values { explicit_row: true, value_keyword: false, rows }))
            }
        }
    }

    /// `([value, …])`
    pub(super) fn row_of_values(&mut self) -> Parse<ast::Parens<Vec<Expr>>> {
        let (opening_token, closing_token) = (AttachedToken::empty(), AttachedToken::empty());
        Ok(ast::Parens { opening_token, content: self.parenthesized_items(Self::expr)?, closing_token })
    }

    /// The rest of a SELECT whose keyword has this span, up to ORDER BY.
    fn select(&mut self, span: Span) -> Parse<Box<ast::Select>> {
        if std::mem::take(&mut self.allows_time_limit) {
            self.parsed.time_limit = super::hint::time_limit(self.gap());
        }
        self.variable_hints();
        let mut select = select_of(span, Vec::new());
        self.select_modifiers(&mut select)?;
        let mut texts = Vec::new();
        select.projection = self.list(|parser| {
            let (start, item) = (parser.start, parser.select_item()?);
            texts.push(shortened(&String::from_utf8_lossy(parser.since(start))));
            Ok(item)
        })?;
        self.parsed.select_lists.push((span.start, texts));
        self.variables_into()?;
        select.from = self.list_after("FROM", Self::joined_table)?;
        self.variables_into()?;
        select.selection = self.after("WHERE", Self::expr)?;
        self.variables_into()?;
        if self.take("GROUP BY") {
            select.group_by = self.group_by()?;
            self.variables_into()?;
        }
        select.having = self.after("HAVING", Self::expr)?;
        self.variables_into()?;
        select.named_window = self.list_after("WINDOW", |parser| {
            let name = parser.ident()?;
            parser.expect("AS")?;
            Ok(ast::NamedWindowDefinition(name, ast::NamedWindowExpr::WindowSpec(parser.window()?)))
        })?;
        self.refuse(&["QUALIFY"], "QUALIFY")?;
        self.variables_into()?;
        Ok(select)
    }

    fn select_modifiers(&mut self, select: &mut ast::Select) -> Parse<()> {
        use ast::Distinct::{All, Distinct};
        let mut modifiers = ast::SelectModifiers::default();
        loop {
            if let Some(distinct) =
                self.choose(&[("ALL", All), ("DISTINCT", Distinct), ("DISTINCTROW", Distinct)])
            {
                if select.distinct.replace(distinct.clone()).is_some_and(|other| other != distinct) {
                    return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of ALL and DISTINCT"));
                }
                continue;
            }
            let flags = [
                ("HIGH_PRIORITY", &mut modifiers.high_priority),
                ("STRAIGHT_JOIN", &mut modifiers.straight_join),
                ("SQL_SMALL_RESULT", &mut modifiers.sql_small_result),
                ("SQL_BIG_RESULT", &mut modifiers.sql_big_result),
                ("SQL_BUFFER_RESULT", &mut modifiers.sql_buffer_result),
                ("SQL_NO_CACHE", &mut modifiers.sql_no_cache),
                ("SQL_CALC_FOUND_ROWS", &mut modifiers.sql_calc_found_rows),
            ];
            match flags.into_iter().find(|(word, _)| self.take(word)) {
                Some((_, flag)) => *flag = true,
                None => break,
            }
        }
        select.select_modifiers = modifiers.is_any_set().then_some(modifiers);
        Ok(())
    }

    fn select_item(&mut self) -> Parse<SelectItem> {
        let mut ahead = self.scanner;
        while (ahead.is_name() || ahead.is_string()) && ahead.advanced().is(".") {
            ahead = ahead.advanced().advanced();
        }
        if !ahead.is("*") {
            let expr = self.expr()?;
            return Ok(match self.column_alias()? {
                Some(alias) => SelectItem::ExprWithAlias { expr, alias },
                None => SelectItem::UnnamedExpr(expr),
            });
        }
        let table = if self.is("*") { None } else { Some(self.object_name()?) };
        self.take(".");
        let star = wildcard(Token::Mul, self.span());
        self.expect("*")?;
        Ok(match table {
            Some(table) => {
                SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(table), star)
            }
            None => SelectItem::Wildcard(star),
        })
    }

    /// `[[AS] alias]`
    pub(super) fn column_alias(&mut self) -> Parse<Option<Ident>> {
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
    fn group_by(&mut self) -> Parse<ast::GroupByExpr> {
        let is_call = self.is("ROLLUP (") && self.take("ROLLUP");
        self.refuse(&["CUBE (", "GROUPING SETS"], "CUBE and GROUPING SETS")?;
        let keys = if is_call { self.parenthesized_list(Self::expr)? } else { self.list(Self::expr)? };
        self.refuse(&["WITH CUBE"], "CUBE and GROUPING SETS")?;
        let rollup = (is_call || self.take("WITH ROLLUP")).then_some(ast::GroupByWithModifier::Rollup);
        Ok(ast::GroupByExpr::Expressions(keys, Vec::from_iter(rollup)))
    }

    /// `[ORDER BY key [ASC | DESC], …]`
    pub(super) fn order_by(&mut self) -> Parse<Vec<ast::OrderByExpr>> {
        self.list_after("ORDER BY", |parser| {
            let expr = parser.expr()?;
            let options = parser.direction();
            Ok(ast::OrderByExpr { expr, options, with_fill: None })
        })
    }

    /// `[ASC | DESC] [NULLS {FIRST | LAST}]`. The binder refuses the latter in ORDER BY.
    pub(super) fn direction(&mut self) -> ast::OrderByOptions {
        ast::OrderByOptions {
            sort: self.choose(&[("ASC", ast::OrderBySort::Asc), ("DESC", ast::OrderBySort::Desc)]),
            nulls_first: self.choose(&[("NULLS FIRST", true), ("NULLS LAST", false)]),
        }
    }

    /// `[LIMIT [offset,] count]` or `[LIMIT count OFFSET offset]`. Unlike in MySQL, the count can be ALL, and OFFSET can stand
    /// alone or first.
    fn limit(&mut self) -> Parse<Option<ast::LimitClause>> {
        let offset_value = |parser: &mut Self| {
            let value = parser.expr()?;
            let rows = parser.choose(&[("ROW", ast::OffsetRows::Row), ("ROWS", ast::OffsetRows::Rows)]);
            Ok(ast::Offset { value, rows: rows.unwrap_or(ast::OffsetRows::None) })
        };
        let mut offset = self.after("OFFSET", offset_value)?;
        let limit = match self.after("LIMIT", Self::row_count)?.flatten() {
            Some(first) if offset.is_none() && self.take(",") => {
                return Ok(Some(ast::LimitClause::OffsetCommaLimit { offset: first, limit: self.expr()? }));
            }
            limit => limit,
        };
        if offset.is_none() {
            offset = self.after("OFFSET", offset_value)?;
        }
        let is_present = limit.is_some() || offset.is_some();
        Ok(is_present.then(|| ast::LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() }))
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
            Kind::UserVariable => Ok(VariableName::User(self.user_variable()?.value.split_off(1))),
            _ => self.name_or_string().map(VariableName::Local),
        }
    }
}
