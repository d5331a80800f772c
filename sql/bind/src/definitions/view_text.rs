//! Prints queries in MySQL's canonical form. It extends the [printer of expressions](super::check_text).

use twofold_expr::{error::SqlError, expression::Binary, types::SqlType};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_syntax::{
    Parsed, Syntax,
    ast::{self, Body, Bound, Expr as Ast, JoinCondition, JoinKind, Literal, Prefix, SetOperation},
    type_name::TypeName,
};

use super::{
    check_text::{Printer, comparison},
    view_definition::{ColumnName, Meanings, address},
    view_statement::column_name,
};
use crate::{PRIMARY, queries::json_table};

/// Further functions that MySQL prints as a synonym.
const SYNONYMS: [(&str, &str); 8] = [
    ("day", "dayofmonth"),
    ("mid", "substr"),
    ("schema", "database"),
    ("sha1", "sha"),
    ("stddev", "std"),
    ("stddev_pop", "std"),
    ("system_user", "user"),
    ("var_pop", "variance"),
];

/// Where the text appears.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style<'a> {
    /// In `information_schema.views`.
    Definition,
    /// In SHOW CREATE VIEW, where names omit this current database.
    Statement(Option<&'a str>),
}

/// A view's query, and how to print it.
#[derive(Clone, Copy)]
pub(crate) struct ViewText<'a> {
    pub parsed: &'a Parsed,
    pub meanings: &'a Meanings,
    pub(super) style: Style<'a>,
    /// Whether its literals have the default collation, so that naming their character set changes nothing.
    pub has_default_collation: bool,
}

/// The labels that the items of a select list are printed with.
#[derive(Clone, Copy)]
enum Labels<'a> {
    These(&'a [String]),
    /// Their aliases, or else the labels that they get anyway.
    All,
    Aliases,
}

type Text = Result<String, SqlError>;

fn unprintable() -> SqlError {
    SqlError::not_supported("the canonical form of this query")
}

fn joined<T>(items: impl IntoIterator<Item = T>, separator: &str, print: impl FnMut(T) -> Text) -> Text {
    Ok(items.into_iter().map(print).collect::<Result<Vec<_>, _>>()?.join(separator))
}

/// An alias with its column list.
fn alias_text(alias: &ast::Alias) -> String {
    let columns: Vec<String> = alias.columns.iter().map(|column| quoted(column)).collect();
    let name = quoted(&alias.name);
    if columns.is_empty() { name } else { format!("{name} ({})", columns.join(",")) }
}

/// The index in the select list that a key of GROUP BY or ORDER BY specifies by number.
fn position(key: &Ast) -> Option<usize> {
    key.unwrapped().number()?.parse::<usize>().ok()?.checked_sub(1)
}

/// The expression, the alias and the label of an item of a select list.
fn item_at(select: &ast::Select, index: usize) -> Result<(&Ast, Option<&String>, &String), SqlError> {
    match select.items.get(index) {
        Some(ast::SelectItem::Expr { expr, alias, label }) => Ok((expr, alias.as_ref(), label)),
        _ => Err(unprintable()),
    }
}

fn label(select: &ast::Select, index: usize, labels: Labels<'_>) -> Result<Option<String>, SqlError> {
    let (_, alias, label) = item_at(select, index)?;
    Ok(match (labels, alias) {
        (Labels::These(labels), _) => Some(labels.get(index).ok_or_else(unprintable)?.clone()),
        (Labels::All, None) => Some(column_name(label.clone(), index + 1)),
        (_, alias) => alias.cloned(),
    })
}

/// An expression without the NOTs before it, and whether it is negated in the end.
fn without_not(mut expr: &Ast, mut negated: bool) -> (&Ast, bool) {
    while let Ast::Unary(Prefix::Not, inner) = expr.unnested() {
        (expr, negated) = (inner, !negated);
    }
    (expr.unnested(), negated)
}

impl ViewText<'_> {
    /// The query with these labels; `None` if it has a part that cannot be printed.
    pub fn print(self, labels: &[String]) -> Option<String> {
        let Syntax::Query(query) = &self.parsed.statement else { return None };
        Printer::of_view(self).query(query, Labels::These(labels)).ok()
    }

    fn qualified(self, database: Option<&str>, name: &str) -> String {
        match database.filter(|database| self.style != Style::Statement(Some(database))) {
            Some(database) => format!("{}.{}", quoted(database), quoted(name)),
            None => quoted(name),
        }
    }

    fn column(self, name: &ColumnName) -> String {
        format!("{}.{}", self.qualified(name.database.as_deref(), &name.table), quoted(&name.column))
    }

    /// A name in an expression.
    fn reference(self, expr: &Ast) -> Text {
        match (self.meanings.columns.get(&address(expr)), expr.word()) {
            (Some(Some(column)), _) => Ok(self.column(column)),
            (Some(None), Some(label)) => Ok(quoted(label)),
            _ => Err(unprintable()),
        }
    }

    /// The type of a cast, if views print it otherwise than it is written.
    pub(super) fn cast_target(self, to: &TypeName) -> Option<String> {
        Some(match to.cast_type().ok()? {
            SqlType::BIGINT => "signed".into(),
            SqlType::UNSIGNED => "unsigned".into(),
            SqlType::Varbinary(u32::MAX) => "char charset binary".into(),
            SqlType::Varbinary(length) => format!("char({length}) charset binary"),
            decimal @ SqlType::Decimal { .. } => decimal.to_string(),
            SqlType::Varchar(_) if !self.has_default_collation => to.to_string(),
            _ => return None,
        })
    }
}

impl<'a> Printer<'a> {
    fn view(&self) -> Result<ViewText<'a>, SqlError> {
        self.view.ok_or_else(unprintable)
    }

    fn query(&mut self, query: &ast::Query, labels: Labels<'_>) -> Text {
        let (mut text, used) = (String::new(), &self.view()?.meanings.common_tables);
        let is_used = |table: &&ast::CommonTable| used.contains(&address(*table));
        if let Some(with) = query.with.as_ref().filter(|with| with.tables.iter().any(|table| is_used(&table)))
        {
            let tables = joined(with.tables.iter().filter(is_used), ", ", |table| {
                Ok(format!("{} as ({})", alias_text(&table.alias), self.query(&table.query, Labels::All)?))
            })?;
            text = format!("with {}{tables} ", if with.is_recursive { "recursive " } else { "" });
        }
        text += &match &query.body {
            Body::Select(select) => self.select(select, labels)?,
            Body::Query(inner) if query.is_bare() => self.query(inner, labels)?,
            Body::Query(inner) => format!("({})", self.query(inner, labels)?),
            chain => self.set_operations(chain, labels)?,
        };
        if !query.order_by.is_empty() {
            let keys = joined(&query.order_by, ",", |key| {
                let printed = match (&query.body, position(&key.expr)) {
                    (Body::Select(select), _) => self.key(&key.expr, select)?,
                    (body, Some(index)) => {
                        let labels = if let Labels::Aliases = labels { Labels::All } else { labels };
                        quoted(
                            &label(body.first_select().ok_or_else(unprintable)?, index, labels)?
                                .unwrap_or_default(),
                        )
                    }
                    (_, None) => self.item(&key.expr)?,
                };
                Ok(printed + if key.is_descending { " desc" } else { "" })
            })?;
            text += &format!(" order by {keys}");
        }
        match (&query.limit, &query.offset) {
            (None, None) => Ok(text),
            (None, Some(_)) => Err(unprintable()),
            (Some(limit), offset) => Ok(format!("{text} limit {}", self.list(offset.iter().chain([limit]))?)),
        }
    }

    /// A chain is as deep as it is long, so this does not recurse along it.
    fn set_operations(&mut self, mut body: &Body, labels: Labels<'_>) -> Text {
        let mut later = Vec::new();
        while let Body::SetOperation { left, operation, is_all, right } = body {
            later.push((operation, *is_all, right));
            body = left;
        }
        if later.is_empty() {
            return Err(unprintable());
        }
        let (mut text, mut previous) = (self.set_operand(body, labels)?, None);
        let labels = if let Labels::These(_) = labels { Labels::All } else { labels };
        for (op, is_all, operand) in later.into_iter().rev() {
            if previous.replace(op).is_some_and(|previous| previous != op) {
                text = format!("({text})");
            }
            let op = match op {
                SetOperation::Union => "union",
                SetOperation::Intersect => "intersect",
                SetOperation::Except => "except",
            };
            let all = if is_all { " all" } else { "" };
            text += &format!(" {op}{all} {}", self.set_operand(operand, labels)?);
        }
        Ok(text)
    }

    fn set_operand(&mut self, operand: &Body, labels: Labels<'_>) -> Text {
        match operand {
            Body::Select(select) => self.select(select, labels),
            Body::Query(query) if query.is_bare() => self.set_operand(&query.body, labels),
            Body::Query(query) => Ok(format!("({})", self.query(query, labels)?)),
            chain => Ok(format!("({})", self.set_operations(chain, labels)?)),
        }
    }

    fn select(&mut self, select: &ast::Select, labels: Labels<'_>) -> Text {
        let items = joined(0..select.items.len(), ",", |index| {
            let label = label(select, index, labels)?.map(|label| format!(" AS {}", quoted(&label)));
            Ok(self.item(item_at(select, index)?.0)? + &label.unwrap_or_default())
        })?;
        self.select_of(select, &items)
    }

    /// A SELECT with this select list.
    fn select_of(&mut self, select: &ast::Select, items: &str) -> Text {
        let straight = if select.is_straight { "straight_join " } else { "" };
        let distinct = if select.is_distinct { "distinct " } else { "" };
        let mut text = format!("select {straight}{distinct}{items}");
        let is_dual = |from: &ast::Tables| {
            from.joins.is_empty()
                && matches!(&from.first, ast::Table::Named(table) if table.name.is_keyword("dual"))
        };
        if !select.from.iter().all(is_dual) {
            text += &format!(" from {}", self.tables(&select.from, self.view()?.style != Style::Definition)?);
        } else if select.filter.is_some() {
            text += " from DUAL ";
        }
        if let Some(condition) = &select.filter {
            text += &format!(" where {}", self.filter(condition, false)?);
        }
        if !select.group_by.is_empty() {
            let rollup = if select.is_rollup { " with rollup" } else { "" };
            text +=
                &format!(" group by {}{rollup}", joined(&select.group_by, ",", |key| self.key(key, select))?);
        }
        if let Some(condition) = &select.having {
            text += &format!(" having {}", self.filter(condition, false)?);
        }
        if !select.windows.is_empty() {
            let windows = joined(&select.windows, ", ", |(name, window)| {
                Ok(format!("{} AS {}", quoted(name), self.window(window)?))
            })?;
            text += &format!(" window {windows}");
        }
        Ok(text)
    }

    /// A key of GROUP BY or ORDER BY. A position becomes the expression there, unless a copy of that would mean something else.
    fn key(&mut self, key: &Ast, select: &ast::Select) -> Text {
        let Some(index) = position(key) else { return self.item(key) };
        let (expr, ..) = item_at(select, index)?;
        let text = self.item(expr)?;
        let may_vary = ["rand(", "random_bytes(", "sysdate(", "uuid(", "uuid_short(", "`("]
            .iter()
            .any(|call| text.contains(call));
        Ok(if may_vary || matches!(expr.unwrapped(), Ast::Literal(_)) {
            (index + 1).to_string()
        } else {
            text
        })
    }

    /// Tables that are separated by commas. `is_nested` puts each of their joins in parentheses.
    fn tables(&mut self, list: &[ast::Tables], is_nested: bool) -> Text {
        let mut parts = Vec::new();
        for tables in list {
            let mut left = self.table(&tables.first)?;
            for join in &tables.joins {
                let right = self.table(&join.table)?;
                let (first, word, second) = match join.kind {
                    JoinKind::Inner => (left, "join", right),
                    JoinKind::Straight => (left, "straight_join", right),
                    JoinKind::Left => (left, "left join", right),
                    JoinKind::Right => (right, "left join", left),
                };
                left = format!("({first} {word} {second}{})", self.join_condition(&join.condition)?);
            }
            parts.push(left);
        }
        let join = |left, right| {
            if is_nested { format!("({left} join {right})") } else { format!("{left} join {right}") }
        };
        parts.into_iter().reduce(join).ok_or_else(unprintable)
    }

    fn join_condition(&mut self, constraint: &JoinCondition) -> Text {
        let view = self.view()?;
        let condition = match constraint {
            JoinCondition::None => return Ok(String::new()),
            JoinCondition::On(condition) => self.filter(condition, false)?,
            JoinCondition::Using(_) | JoinCondition::Natural => {
                let pairs = view.meanings.common_columns.get(&address(constraint)).ok_or_else(unprintable)?;
                let all = joined(pairs.values(), " and ", |[left, right]| {
                    Ok(format!("({} = {})", view.column(left), view.column(right)))
                })?;
                if pairs.len() > 1 { format!("({all})") } else { all }
            }
        };
        Ok(format!(" on({condition})"))
    }

    fn table(&mut self, table: &ast::Table) -> Text {
        let view = self.view()?;
        match table {
            ast::Table::Joined(tables) => self.tables(std::slice::from_ref(tables), true),
            ast::Table::Derived { is_lateral, query, alias: Some(alias) } => {
                let lateral = if *is_lateral { "lateral " } else { "" };
                Ok(format!("{lateral}({}) {}", self.query(query, Labels::All)?, alias_text(alias)))
            }
            ast::Table::Json(json) if let Some(alias) = &json.alias => {
                let columns = json_table::rows_text(&json.rows, view)?;
                Ok(format!("json_table({}, {columns}) {}", self.value(&json.document)?, alias_text(alias)))
            }
            ast::Table::Named(ast::NamedTable { name, partitions, alias, hints }) => {
                let (database, own) = match view.meanings.objects.get(&address(name)) {
                    Some(TableName { database, table }) => (Some(&**database), &**table),
                    None => (None, name.single().ok_or_else(unprintable)?),
                };
                let mut text = view.qualified(database, own);
                if !partitions.is_empty() {
                    text += &format!(" PARTITION ({})", joined(partitions, ",", |name| Ok(quoted(name)))?);
                }
                if let Some(alias) = alias.as_ref().filter(|alias| alias.name != own) {
                    text += &format!(" {}", alias_text(alias));
                }
                for hint in hints {
                    let names = joined(&hint.indexes, ",", |index| {
                        Ok(if index.eq_ignore_ascii_case(PRIMARY) { PRIMARY.into() } else { quoted(index) })
                    })?;
                    let purpose = hint.purpose.map_or_else(String::new, |purpose| format!("FOR {purpose} "));
                    text += &format!(" {} INDEX {purpose}({names})", hint.kind.keyword());
                }
                Ok(text)
            }
            _ => Err(unprintable()),
        }
    }

    /// A condition of which it matters only whether it is true.
    fn filter(&mut self, expr: &Ast, negated: bool) -> Text {
        let (expr, negated) = without_not(expr, negated);
        let is_and = |chain: &Ast, negated: bool| matches!(chain, Ast::All(_)) != negated;
        match expr {
            Ast::All(_) | Ast::Any(_) => {
                let (mut pending, mut parts, all) =
                    (vec![(expr, negated)], Vec::new(), is_and(expr, negated));
                while let Some((expr, negated)) = pending.pop() {
                    match without_not(expr, negated) {
                        (chain @ (Ast::All(list) | Ast::Any(list)), negated)
                            if is_and(chain, negated) == all =>
                        {
                            pending.extend(list.iter().rev().map(|part| (part, negated)))
                        }
                        (part, negated) => parts.push(self.filter(part, negated)?),
                    }
                }
                Ok(format!("({})", parts.join(if all { " and " } else { " or " })))
            }
            Ast::Is { of, truth: Some(false), negated: false }
                if !negated && let Some(text) = self.subquery_test(of, true, true)? =>
            {
                Ok(text)
            }
            _ if let Some(text) = self.subquery_test(expr, negated, true)? => Ok(text),
            _ => self.condition(expr, negated),
        }
    }

    /// An expression that is not an operand of another.
    fn item(&mut self, expr: &Ast) -> Text {
        self.subquery_test(expr, false, false)?.map_or_else(|| self.value(expr), Ok)
    }

    /// EXISTS, IN, ANY or ALL with a subquery, without parentheses; `None` for other expressions. In a filter, NULL may become false.
    pub(super) fn subquery_test(
        &mut self,
        expr: &Ast,
        negated: bool,
        is_filter: bool,
    ) -> Result<Option<String>, SqlError> {
        let (expr, negated) = without_not(expr, negated);
        let (left, op, is_all, query) = match expr {
            Ast::Exists(subquery) => {
                let text = format!("exists({})", self.existing(subquery)?);
                return Ok(Some(match (negated, is_filter) {
                    (false, _) => text,
                    (true, true) => text + " is false",
                    (true, false) => format!("(not {text})"),
                }));
            }
            Ast::InQuery { of, query, negated: own } => {
                (of, if *own { Binary::NotEqual } else { Binary::Equal }, *own, query)
            }
            Ast::Quantified { of, operator, is_all, query } => (of, *operator, *is_all, query),
            _ => return Ok(None),
        };
        let op = comparison(op).ok_or_else(unprintable)?[usize::from(negated)];
        let (left, query) = (self.value(left)?, self.query(query, Labels::Aliases)?);
        Ok(Some(match (op, is_all != negated) {
            ("=", false) => format!("{left} in ({query})"),
            ("<>", true) if is_filter => format!("{left} in ({query}) is false"),
            ("<>", true) => format!("{left} not in ({query})"),
            (_, is_all) => format!("{left} {op} {} ({query})", if is_all { "all" } else { "any" }),
        }))
    }

    /// The query of EXISTS. MySQL prints `*` as 1; here it has been replaced by its columns.
    fn existing(&mut self, query: &ast::Query) -> Text {
        let is_column = |item: &ast::SelectItem| matches!(item, ast::SelectItem::Expr { expr: Ast::Name(name), alias: None, .. } if name.0.len() > 1);
        match &query.body {
            Body::Select(select)
                if query.is_bare()
                    && select.items.len() > 1
                    && select.items.iter().all(is_column)
                    && select.having.is_none()
                    && select.group_by.is_empty() =>
            {
                self.select_of(select, "1")
            }
            _ => self.query(query, Labels::Aliases),
        }
    }

    fn window(&mut self, window: &ast::Window) -> Text {
        let mut text = window.base.as_ref().map_or_else(String::new, |name| quoted(name) + " ");
        if !window.partition_by.is_empty() {
            text += &format!("PARTITION BY {} ", self.list(&window.partition_by)?);
        }
        if !window.order_by.is_empty() {
            text += &format!("ORDER BY {} ", self.sort_keys(&window.order_by, ["", " desc"])?);
        }
        if let Some(frame) = &window.frame {
            let bounds = joined([&frame.start, &frame.end], " AND ", |bound| {
                let (distance, direction) = match bound {
                    Bound::CurrentRow => return Ok("CURRENT ROW".into()),
                    Bound::Preceding(distance) => (distance, " PRECEDING"),
                    Bound::Following(distance) => (distance, " FOLLOWING"),
                };
                Ok(distance.as_ref().map_or(Ok("UNBOUNDED".into()), |distance| self.value(distance))?
                    + direction)
            })?;
            text += &format!("{} BETWEEN {bounds}", if frame.counts_rows { "ROWS" } else { "RANGE" });
        }
        Ok(format!("({text}) "))
    }

    /// `directions` are the suffixes of an ascending and of a descending key.
    fn sort_keys(&mut self, keys: &[ast::SortKey], directions: [&str; 2]) -> Text {
        joined(keys, ",", |key| Ok(self.value(&key.expr)? + directions[usize::from(key.is_descending)]))
    }

    /// The operands that only queries have, or that they print differently; `None` for others.
    #[inline(never)]
    pub(super) fn query_operand(&mut self, expr: &Ast) -> Result<Option<String>, SqlError> {
        let view = self.view()?;
        Ok(Some(match expr {
            Ast::Name(_) => view.reference(expr)?,
            Ast::Literal(text @ Literal::Text(_)) => text.to_string(),
            Ast::Subquery(query) => format!("({})", self.query(query, Labels::Aliases)?),
            Ast::Binary(left, Binary::Add, right) if matches!(**left, Ast::Interval(_)) => {
                format!("({} + {})", self.value(right)?, self.value(left)?)
            }

            Ast::Call(function) => return self.query_call(function),
            _ => return Ok(None),
        }))
    }

    fn query_call(&mut self, function: &ast::Call) -> Result<Option<String>, SqlError> {
        let view = self.view()?;

        let written = function.name.to_string().to_lowercase();
        let stored = view.meanings.objects.get(&address(&function.name));
        if stored.is_none() && !Self::prints_call(&written, function) {
            return Ok(None);
        }
        let mut arguments = Vec::new();
        for argument in &function.arguments {
            arguments.push(match argument {
                Ast::Star => "0".into(),
                Ast::Name(unit) if written == "timestampadd" && arguments.is_empty() => {
                    unit.last().to_lowercase().trim_start_matches("sql_tsi_").to_owned()
                }
                _ => self.value(argument)?,
            });
        }
        if let Some(TableName { database, table: name }) = stored {
            let is_qualified = view.style != Style::Definition || function.name.0.len() > 1;
            return Ok(Some(format!(
                "{}({})",
                view.qualified(is_qualified.then_some(database), name),
                arguments.join(",")
            )));
        }
        let span = |span: &String| {
            if span.starts_with("interval ") { span.clone() } else { format!("interval {span} day") }
        };
        Ok(Some(match (&*written, &arguments[..]) {
            ("date_add" | "adddate", [at, by]) => format!("({at} + {})", span(by)),
            ("date_sub" | "subdate", [at, by]) => format!("({at} - {})", span(by)),
            ("timestampadd", [unit, count, at]) => format!("({at} + interval {count} {unit})"),
            ("datediff", [end, start]) => format!("(to_days({end}) - to_days({start}))"),
            ("from_unixtime", [at, format]) => format!("date_format(from_unixtime({at}),{format})"),
            ("instr", [text, part]) => format!("locate({part},{text})"),
            ("round" | "week" | "yearweek", [of]) => format!("{written}({of},0)"),
            ("weekofyear", [of]) => format!("week({of},3)"),
            _ => self.aggregate(&written, arguments.join(","), function)?,
        }))
    }

    /// Whether [`Printer::query_call`] is responsible for a built-in function.
    fn prints_call(name: &str, function: &ast::Call) -> bool {
        const REWRITTEN: [&str; 14] = [
            "adddate",
            "count",
            "date_add",
            "date_sub",
            "datediff",
            "from_unixtime",
            "group_concat",
            "instr",
            "round",
            "subdate",
            "timestampadd",
            "week",
            "weekofyear",
            "yearweek",
        ];
        function.over.is_some()
            || function.distinct.is_some()
            || function.has_clauses()
            || REWRITTEN.contains(&name)
            || SYNONYMS.iter().any(|(known, _)| *known == name)
    }

    /// A call that can have DISTINCT, the clauses of GROUP_CONCAT, or a window.
    fn aggregate(&mut self, name: &str, mut inside: String, function: &ast::Call) -> Text {
        if function.is_distinct() {
            inside.insert_str(0, "distinct ");
        }
        if !function.order_by.is_empty() {
            inside += &format!(" order by {}", self.sort_keys(&function.order_by, [" ASC", " DESC"])?);
        }
        match &function.separator {
            Some(text @ Literal::Text(_)) => inside += &format!(" separator {text}"),
            Some(_) => return Err(unprintable()),
            None if name == "group_concat" => inside += " separator ','",
            None => {}
        }
        let over = match &function.over {
            None => String::new(),
            Some(ast::Over::Named(window)) => format!(" OVER {}", quoted(window)),
            Some(ast::Over::Window(window)) => format!(" OVER {}", self.window(window)?),
        };
        let name = SYNONYMS.iter().find(|(known, _)| *known == name).map_or(name, |(_, printed)| printed);
        Ok(format!("{name}({inside}){over}"))
    }
}
