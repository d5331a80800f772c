//! Prints queries in MySQL's canonical form. It extends the [printer of expressions](super::check_text).

use sqlparser::ast::{
    self, BinaryOperator as Op, Expr as Ast, JoinConstraint, JoinOperator, SetExpr, UnaryOperator, Value,
};
use twofold_expr::{error::SqlError, types::SqlType};

use super::{
    check_text::{Printer, comparison, string, unnested},
    view_definition::{ColumnName, Meanings, address},
    view_statement::column_name,
};
use crate::{
    bind::{
        PRIMARY, TableName,
        expressions::{data_type::cast_type, names::unwrapped},
        queries::json_table,
    },
    parse::{Parsed, Syntax, text::quoted},
};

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
pub(in crate::bind) struct ViewText<'a> {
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
fn alias_text(alias: &ast::TableAlias) -> String {
    let columns: Vec<String> = alias.columns.iter().map(|column| quoted(&column.name.value)).collect();
    let name = quoted(&alias.name.value);
    if columns.is_empty() { name } else { format!("{name} ({})", columns.join(",")) }
}

fn is_bare(query: &ast::Query) -> bool {
    query.with.is_none() && query.order_by.is_none() && query.limit_clause.is_none()
}

fn is_descending(key: &ast::OrderByExpr) -> bool {
    key.options.sort == Some(ast::OrderBySort::Desc)
}

/// The index in the select list that a key of GROUP BY or ORDER BY specifies by number.
fn position(key: &Ast) -> Option<usize> {
    let Ast::Value(ast::ValueWithSpan { value: Value::Number(text, _), .. }) = unwrapped(key) else {
        return None;
    };
    text.parse::<usize>().ok()?.checked_sub(1)
}

fn item_parts(item: &ast::SelectItem) -> Result<(&Ast, Option<&str>), SqlError> {
    match item {
        ast::SelectItem::UnnamedExpr(expr) => Ok((expr, None)),
        ast::SelectItem::ExprWithAlias { expr, alias } => Ok((expr, Some(&alias.value))),
        _ => Err(unprintable()),
    }
}

/// The SELECT that names the columns of a query.
fn first_select(mut body: &SetExpr) -> Result<&ast::Select, SqlError> {
    loop {
        body = match body {
            SetExpr::Select(select) => return Ok(select),
            SetExpr::Query(query) => &query.body,
            SetExpr::SetOperation { left, .. } => left,
            _ => return Err(unprintable()),
        };
    }
}

/// An expression without the NOTs before it, and whether it is negated in the end.
fn without_not(mut expr: &Ast, mut negated: bool) -> (&Ast, bool) {
    while let Ast::UnaryOp { op: UnaryOperator::Not | UnaryOperator::BangNot, expr: inner } = unnested(expr) {
        (expr, negated) = (inner, !negated);
    }
    (unnested(expr), negated)
}

impl ViewText<'_> {
    /// The query with these labels; `None` if it has a part that cannot be printed.
    pub fn print(self, labels: &[String]) -> Option<String> {
        let Syntax::Tree(statement) = &self.parsed.statement else { return None };
        let ast::Statement::Query(query) = &**statement else { return None };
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
        match (self.meanings.columns.get(&address(expr)), expr) {
            (_, Ast::Identifier(text)) if text.quote_style == Some('"') => Ok(string(&text.value)),
            (Some(Some(column)), _) => Ok(self.column(column)),
            (Some(None), Ast::Identifier(label)) => Ok(quoted(&label.value)),
            _ => Err(unprintable()),
        }
    }

    fn label(
        self,
        select: &ast::Select,
        index: usize,
        labels: Labels<'_>,
    ) -> Result<Option<String>, SqlError> {
        let (expr, alias) = item_parts(select.projection.get(index).ok_or_else(unprintable)?)?;
        Ok(match (labels, alias) {
            (Labels::These(labels), _) => Some(labels.get(index).ok_or_else(unprintable)?.clone()),
            (_, Some(alias)) => Some(alias.to_owned()),
            (Labels::All, None) => Some(column_name(self.parsed.label(select, index, expr), index + 1)),
            (Labels::Aliases, None) => None,
        })
    }
}

impl<'a> Printer<'a> {
    fn view(&self) -> Result<ViewText<'a>, SqlError> {
        self.view.ok_or_else(unprintable)
    }

    fn query(&mut self, query: &ast::Query, labels: Labels<'_>) -> Text {
        let (mut text, used) = (String::new(), &self.view()?.meanings.common_tables);
        let is_used = |table: &&ast::Cte| used.contains(&address(*table));
        if let Some(with) =
            query.with.as_ref().filter(|with| with.cte_tables.iter().any(|table| is_used(&table)))
        {
            let tables = joined(with.cte_tables.iter().filter(is_used), ", ", |table| {
                Ok(format!("{} as ({})", alias_text(&table.alias), self.query(&table.query, Labels::All)?))
            })?;
            text = format!("with {}{tables} ", if with.recursive { "recursive " } else { "" });
        }
        text += &match &*query.body {
            SetExpr::Select(select) => self.select(select, labels)?,
            SetExpr::Query(inner) if is_bare(query) => self.query(inner, labels)?,
            SetExpr::Query(inner) => format!("({})", self.query(inner, labels)?),
            chain => self.set_operations(chain, labels)?,
        };
        if let Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), .. }) = &query.order_by {
            let keys = joined(keys, ",", |key| {
                let printed = match (&*query.body, position(&key.expr)) {
                    (SetExpr::Select(select), _) => self.key(&key.expr, select)?,
                    (body, Some(index)) => {
                        let labels = if let Labels::Aliases = labels { Labels::All } else { labels };
                        quoted(&self.view()?.label(first_select(body)?, index, labels)?.unwrap_or_default())
                    }
                    (_, None) => self.item(&key.expr)?,
                };
                Ok(printed + if is_descending(key) { " desc" } else { "" })
            })?;
            text += &format!(" order by {keys}");
        }
        let (limit, offset) = match &query.limit_clause {
            None => return Ok(text),
            Some(ast::LimitClause::OffsetCommaLimit { offset, limit }) => (limit, Some(offset)),
            Some(ast::LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref().ok_or_else(unprintable)?, offset.as_ref().map(|offset| &offset.value))
            }
        };
        Ok(format!("{text} limit {}", self.list(offset.into_iter().chain([limit]))?))
    }

    /// A chain is as deep as it is long, so this does not recurse along it.
    fn set_operations(&mut self, mut body: &SetExpr, labels: Labels<'_>) -> Text {
        let mut later = Vec::new();
        while let SetExpr::SetOperation { left, op, set_quantifier, right } = body {
            later.push((op, *set_quantifier == ast::SetQuantifier::All, right));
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
            let (op, all) = (op.to_string().to_lowercase(), if is_all { " all" } else { "" });
            text += &format!(" {op}{all} {}", self.set_operand(operand, labels)?);
        }
        Ok(text)
    }

    fn set_operand(&mut self, operand: &SetExpr, labels: Labels<'_>) -> Text {
        match operand {
            SetExpr::Select(select) => self.select(select, labels),
            SetExpr::Query(query) if is_bare(query) => self.set_operand(&query.body, labels),
            SetExpr::Query(query) => Ok(format!("({})", self.query(query, labels)?)),
            chain => Ok(format!("({})", self.set_operations(chain, labels)?)),
        }
    }

    fn select(&mut self, select: &ast::Select, labels: Labels<'_>) -> Text {
        let view = self.view()?;
        let items = joined(select.projection.iter().enumerate(), ",", |(index, item)| {
            let label = view.label(select, index, labels)?.map(|label| format!(" AS {}", quoted(&label)));
            Ok(self.item(item_parts(item)?.0)? + &label.unwrap_or_default())
        })?;
        self.select_of(select, &items)
    }

    /// A SELECT with this select list.
    fn select_of(&mut self, select: &ast::Select, items: &str) -> Text {
        let is_straight = select.select_modifiers.as_ref().is_some_and(|modifiers| modifiers.straight_join);
        let straight = if is_straight { "straight_join " } else { "" };
        let distinct = if select.distinct == Some(ast::Distinct::Distinct) { "distinct " } else { "" };
        let mut text = format!("select {straight}{distinct}{items}");
        let is_dual = |from: &ast::TableWithJoins| {
            from.joins.is_empty()
                && matches!(&from.relation, ast::TableFactor::Table { name, .. } if name.to_string().eq_ignore_ascii_case("dual"))
        };
        if !select.from.iter().all(is_dual) {
            text += &format!(" from {}", self.tables(&select.from, self.view()?.style != Style::Definition)?);
        } else if select.selection.is_some() {
            text += " from DUAL ";
        }
        if let Some(condition) = &select.selection {
            text += &format!(" where {}", self.filter(condition, false)?);
        }
        if let ast::GroupByExpr::Expressions(keys, modifiers) = &select.group_by
            && !keys.is_empty()
        {
            let rollup = if modifiers.is_empty() { "" } else { " with rollup" };
            text += &format!(" group by {}{rollup}", joined(keys, ",", |key| self.key(key, select))?);
        }
        if let Some(condition) = &select.having {
            text += &format!(" having {}", self.filter(condition, false)?);
        }
        if !select.named_window.is_empty() {
            let windows = joined(&select.named_window, ", ", |ast::NamedWindowDefinition(name, window)| {
                let ast::NamedWindowExpr::WindowSpec(window) = window else { return Err(unprintable()) };
                Ok(format!("{} AS {}", quoted(&name.value), self.window(window)?))
            })?;
            text += &format!(" window {windows}");
        }
        Ok(text)
    }

    /// A key of GROUP BY or ORDER BY. A position becomes the expression there, unless a copy of that would mean something else.
    fn key(&mut self, key: &Ast, select: &ast::Select) -> Text {
        let Some(index) = position(key) else { return self.item(key) };
        let (expr, _) = item_parts(select.projection.get(index).ok_or_else(unprintable)?)?;
        let text = self.item(expr)?;
        let may_vary = ["rand(", "random_bytes(", "sysdate(", "uuid(", "uuid_short(", "`("]
            .iter()
            .any(|call| text.contains(call));
        Ok(if may_vary || matches!(unwrapped(expr), Ast::Value(_)) { (index + 1).to_string() } else { text })
    }

    /// Tables that are separated by commas. `is_nested` puts each of their joins in parentheses.
    fn tables(&mut self, list: &[ast::TableWithJoins], is_nested: bool) -> Text {
        let mut parts = Vec::new();
        for tables in list {
            let mut left = self.table(&tables.relation)?;
            for join in &tables.joins {
                let right = self.table(&join.relation)?;
                let (first, word, second, constraint) = match &join.join_operator {
                    JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => {
                        (left, "join", right, on)
                    }
                    JoinOperator::StraightJoin(on) => (left, "straight_join", right, on),
                    JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (left, "left join", right, on),
                    JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (right, "left join", left, on),
                    _ => return Err(unprintable()),
                };
                left = format!("({first} {word} {second}{})", self.join_condition(constraint)?);
            }
            parts.push(left);
        }
        let join = |left, right| {
            if is_nested { format!("({left} join {right})") } else { format!("{left} join {right}") }
        };
        parts.into_iter().reduce(join).ok_or_else(unprintable)
    }

    fn join_condition(&mut self, constraint: &JoinConstraint) -> Text {
        let view = self.view()?;
        let condition = match constraint {
            JoinConstraint::None => return Ok(String::new()),
            JoinConstraint::On(condition) => self.filter(condition, false)?,
            JoinConstraint::Using(_) | JoinConstraint::Natural => {
                let pairs = view.meanings.common_columns.get(&address(constraint)).ok_or_else(unprintable)?;
                let all = joined(pairs.values(), " and ", |[left, right]| {
                    Ok(format!("({} = {})", view.column(left), view.column(right)))
                })?;
                if pairs.len() > 1 { format!("({all})") } else { all }
            }
        };
        Ok(format!(" on({condition})"))
    }

    fn table(&mut self, table: &ast::TableFactor) -> Text {
        let view = self.view()?;
        match table {
            ast::TableFactor::NestedJoin { table_with_joins, alias: None } => {
                self.tables(std::slice::from_ref(table_with_joins), true)
            }
            ast::TableFactor::Derived { lateral, subquery, alias: Some(alias), .. } => {
                let lateral = if *lateral { "lateral " } else { "" };
                Ok(format!("{lateral}({}) {}", self.query(subquery, Labels::All)?, alias_text(alias)))
            }
            ast::TableFactor::JsonTable { json_expr, json_path, columns, alias: Some(alias) } => {
                let columns = json_table::columns_text(json_path, columns, view)?;
                Ok(format!("json_table({}, {columns}) {}", self.value(json_expr)?, alias_text(alias)))
            }
            ast::TableFactor::Table { name, alias, index_hints, partitions, .. } => {
                let (database, own) =
                    match (view.meanings.objects.get(&address(name)), &crate::bind::identifiers(name)?[..]) {
                        (Some(TableName { database, table }), _) => (Some(&**database), &**table),
                        (None, [common_table]) => (None, *common_table),
                        _ => return Err(unprintable()),
                    };
                let mut text = view.qualified(database, own);
                if !partitions.is_empty() {
                    text +=
                        &format!(" PARTITION ({})", joined(partitions, ",", |name| Ok(quoted(&name.value)))?);
                }
                if let Some(alias) = alias.as_ref().filter(|alias| alias.name.value != own) {
                    text += &format!(" {}", alias_text(alias));
                }
                for hint in index_hints {
                    let names = joined(&hint.index_names, ",", |index| {
                        Ok(if index.value.eq_ignore_ascii_case(PRIMARY) {
                            PRIMARY.into()
                        } else {
                            quoted(&index.value)
                        })
                    })?;
                    let purpose = hint
                        .for_clause
                        .as_ref()
                        .filter(|purpose| **purpose != ast::TableIndexHintForClause::Join);
                    let purpose = purpose.map_or_else(String::new, |purpose| format!("FOR {purpose} "));
                    text += &format!(" {} INDEX {purpose}({names})", hint.hint_type);
                }
                Ok(text)
            }
            _ => Err(unprintable()),
        }
    }

    /// A condition of which it matters only whether it is true.
    fn filter(&mut self, expr: &Ast, negated: bool) -> Text {
        let (expr, negated) = without_not(expr, negated);
        let is_and = |op: &Op, negated: bool| (*op == Op::And) != negated;
        match expr {
            Ast::BinaryOp { op: op @ (Op::And | Op::Or), .. } => {
                let (mut pending, mut parts, all) = (vec![(expr, negated)], Vec::new(), is_and(op, negated));
                while let Some((expr, negated)) = pending.pop() {
                    match without_not(expr, negated) {
                        (Ast::BinaryOp { left, op: op @ (Op::And | Op::Or), right }, negated)
                            if is_and(op, negated) == all =>
                        {
                            pending.extend([(&**right, negated), (&**left, negated)])
                        }
                        (part, negated) => parts.push(self.filter(part, negated)?),
                    }
                }
                Ok(format!("({})", parts.join(if all { " and " } else { " or " })))
            }
            Ast::IsFalse(of) if !negated && let Some(text) = self.subquery_test(of, true, true)? => Ok(text),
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
            Ast::Exists { subquery, negated: own } => {
                let text = format!("exists({})", self.existing(subquery)?);
                return Ok(Some(match (*own != negated, is_filter) {
                    (false, _) => text,
                    (true, true) => text + " is false",
                    (true, false) => format!("(not {text})"),
                }));
            }
            Ast::InSubquery { expr, subquery, negated: own } => {
                (expr, if *own { &Op::NotEq } else { &Op::Eq }, *own, subquery)
            }
            Ast::AnyOp { left, compare_op, right, .. } | Ast::AllOp { left, compare_op, right } => {
                let Ast::Subquery(query) = &**right else { return Err(unprintable()) };
                (left, compare_op, matches!(expr, Ast::AllOp { .. }), query)
            }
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
        let is_column =
            |item: &ast::SelectItem| matches!(item, ast::SelectItem::UnnamedExpr(Ast::CompoundIdentifier(_)));
        match &*query.body {
            SetExpr::Select(select)
                if is_bare(query)
                    && select.projection.len() > 1
                    && select.projection.iter().all(is_column)
                    && select.having.is_none()
                    && matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty()) =>
            {
                self.select_of(select, "1")
            }
            _ => self.query(query, Labels::Aliases),
        }
    }

    fn window(&mut self, window: &ast::WindowSpec) -> Text {
        let mut text = window.window_name.as_ref().map_or_else(String::new, |name| quoted(&name.value) + " ");
        if !window.partition_by.is_empty() {
            text += &format!("PARTITION BY {} ", self.list(&window.partition_by)?);
        }
        if !window.order_by.is_empty() {
            text += &format!("ORDER BY {} ", self.sort_keys(&window.order_by, ["", " desc"])?);
        }
        if let Some(frame) = &window.window_frame {
            use ast::WindowFrameBound::{CurrentRow, Following, Preceding};
            let bounds = joined(
                [&frame.start_bound, frame.end_bound.as_ref().unwrap_or(&CurrentRow)],
                " AND ",
                |bound| match bound {
                    Preceding(Some(distance)) => Ok(self.value(distance)? + " PRECEDING"),
                    Following(Some(distance)) => Ok(self.value(distance)? + " FOLLOWING"),
                    other => Ok(other.to_string()),
                },
            )?;
            text += &format!("{} BETWEEN {bounds}", frame.units);
        }
        Ok(format!("({text}) "))
    }

    /// `directions` are the suffixes of an ascending and of a descending key.
    fn sort_keys(&mut self, keys: &[ast::OrderByExpr], directions: [&str; 2]) -> Text {
        joined(keys, ",", |key| Ok(self.value(&key.expr)? + directions[usize::from(is_descending(key))]))
    }

    /// The operands that only queries have, or that they print differently; `None` for others.
    #[inline(never)]
    pub(super) fn query_operand(&mut self, expr: &Ast) -> Result<Option<String>, SqlError> {
        let view = self.view()?;
        Ok(Some(match expr {
            Ast::Identifier(_) | Ast::CompoundIdentifier(_) => view.reference(expr)?,
            Ast::Value(value) => match &value.value {
                Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => string(text),
                Value::SingleQuotedByteStringLiteral(digits) if digits.is_empty() => "b''".into(),
                Value::SingleQuotedByteStringLiteral(digits) => format!("0x{digits}"),
                _ => return Ok(None),
            },
            Ast::Subquery(query) => format!("({})", self.query(query, Labels::Aliases)?),
            Ast::BinaryOp { left, op: Op::Plus, right } if matches!(**left, Ast::Interval(_)) => {
                format!("({} + {})", self.value(right)?, self.value(left)?)
            }
            Ast::Cast { expr, data_type, .. }
            | Ast::Convert { expr, data_type: Some(data_type), charset: None, .. } => {
                let to = match cast_type(data_type) {
                    Ok(SqlType::BIGINT) => "signed".into(),
                    Ok(SqlType::UNSIGNED) => "unsigned".into(),
                    Ok(SqlType::Varbinary(u32::MAX)) => "char charset binary".into(),
                    Ok(SqlType::Varbinary(length)) => format!("char({length}) charset binary"),
                    Ok(decimal @ SqlType::Decimal { .. }) => decimal.to_string(),
                    Ok(SqlType::Varchar(_)) if !view.has_default_collation => {
                        data_type.to_string().to_lowercase()
                    }
                    _ => return Ok(None),
                };
                format!("cast({} as {to})", self.value(expr)?)
            }
            Ast::Function(function) => return self.query_call(function),
            _ => return Ok(None),
        }))
    }

    fn query_call(&mut self, function: &ast::Function) -> Result<Option<String>, SqlError> {
        let view = self.view()?;
        let ast::FunctionArguments::List(list) = &function.args else { return Ok(None) };
        let written = function.name.to_string().to_lowercase();
        let stored = view.meanings.objects.get(&address(&function.name));
        if stored.is_none() && !Self::prints_call(&written, function, list) {
            return Ok(None);
        }
        let mut arguments = Vec::new();
        for argument in &list.args {
            arguments.push(match argument {
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard) => "0".into(),
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(unit))
                    if written == "timestampadd" && arguments.is_empty() =>
                {
                    unit.to_string().to_lowercase().trim_start_matches("sql_tsi_").to_owned()
                }
                ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) => self.value(argument)?,
                _ => return Err(unprintable()),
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
            _ => self.aggregate(&written, arguments.join(","), function, list)?,
        }))
    }

    /// Whether [`Printer::query_call`] is responsible for a built-in function.
    fn prints_call(name: &str, function: &ast::Function, list: &ast::FunctionArgumentList) -> bool {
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
            || list.duplicate_treatment.is_some()
            || !list.clauses.is_empty()
            || REWRITTEN.contains(&name)
            || SYNONYMS.iter().any(|(known, _)| *known == name)
    }

    /// A call that can have DISTINCT, the clauses of GROUP_CONCAT, or a window.
    fn aggregate(
        &mut self,
        name: &str,
        mut inside: String,
        function: &ast::Function,
        list: &ast::FunctionArgumentList,
    ) -> Text {
        if list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct) {
            inside.insert_str(0, "distinct ");
        }
        let mut separator = (name == "group_concat").then(|| ",".to_owned());
        for clause in &list.clauses {
            match clause {
                ast::FunctionArgumentClause::OrderBy(keys) => {
                    inside += &format!(" order by {}", self.sort_keys(keys, [" ASC", " DESC"])?)
                }
                ast::FunctionArgumentClause::Separator(ast::ValueWithSpan {
                    value: Value::SingleQuotedString(text) | Value::DoubleQuotedString(text),
                    ..
                }) => separator = Some(text.clone()),
                _ => return Err(unprintable()),
            }
        }
        if let Some(separator) = separator {
            inside += &format!(" separator {}", string(&separator));
        }
        let over = match &function.over {
            None => String::new(),
            Some(ast::WindowType::NamedWindow(window)) => format!(" OVER {}", quoted(&window.value)),
            Some(ast::WindowType::WindowSpec(window)) => format!(" OVER {}", self.window(window)?),
        };
        let name = SYNONYMS.iter().find(|(known, _)| *known == name).map_or(name, |(_, printed)| printed);
        Ok(format!("{name}({inside}){over}"))
    }
}
