//! Function calls, including those with keywords among their arguments, and windows.

use std::collections::BTreeSet;

use sqlparser::ast::{
    self, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    ObjectName, Value, WindowFrameBound, WindowFrameUnits,
};
use twofold_expr::error::SqlError;

use super::{Parse, Parser, Scanner, lexer::Kind};

/// The words after `FROM FIRST` or `FROM LAST` of NTH_VALUE, which tell it from a FROM clause.
const AFTER_DIRECTION: [&str; 3] = ["OVER", "RESPECT NULLS", "IGNORE NULLS"];

/// The bytes of a statement from which COALESCE drops its redundant arguments.
const COMPACT_FROM: usize = 64 << 10;

const FRAME_UNITS: [(&str, WindowFrameUnits); 3] = [
    ("ROWS", WindowFrameUnits::Rows),
    ("RANGE", WindowFrameUnits::Range),
    ("GROUPS", WindowFrameUnits::Groups),
];

pub(super) fn function(name: ObjectName, args: FunctionArguments) -> ast::Function {
    ast::Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    }
}

/// A call of the named function.
pub(super) fn call(name: impl Into<Ident>, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|argument| FunctionArg::Unnamed(argument.into())).collect();
    let list = ast::FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() };
    Expr::Function(function(name.into().into(), FunctionArguments::List(list)))
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: ast::CastKind::Cast, expr: Box::new(expr), data_type, format: None }
}

fn convert(expr: Expr, data_type: Option<DataType>, charset: Option<ObjectName>) -> Expr {
    let (expr, styles) = (Box::new(expr), Vec::new());
    Expr::Convert { is_try: false, expr, data_type, charset, target_before_value: false, styles }
}

/// A conversion with the attribute BINARY.
fn in_binary_collation(value: Expr, data_type: DataType, charset: Option<ObjectName>) -> Expr {
    let collation =
        Ident::new(format!("{}_bin", charset.as_ref().map_or("utf8mb4".into(), ObjectName::to_string)))
            .into();
    Expr::Nested(Box::new(Expr::Collate {
        expr: Box::new(convert(value, Some(data_type), charset)),
        collation,
    }))
}

impl Parser<'_> {
    /// The arguments of the function `name`, which stands at `word`.
    pub(super) fn call(&mut self, word: Scanner<'_>, name: Ident) -> Parse<Expr> {
        let rule = match word.initial {
            b'C' if word.is("CAST") => Self::cast,
            b'C' if word.is_any(&["CHAR", "CHARACTER"]) => Self::char,
            b'C' if word.is("COALESCE") && self.text().len() > COMPACT_FROM && !self.is("( )") => {
                return Ok(call(name, self.parenthesized(Self::alternatives)?));
            }
            b'C' if word.is("CONVERT") => Self::convert,
            b'E' if word.is("EXISTS") => {
                return Ok(Expr::Exists { subquery: self.subquery()?, negated: false });
            }
            b'E' if word.is("EXTRACT") => Self::extract,
            b'J' if word.is("JSON_VALUE") => Self::json_value,
            b'M' if word.is("MATCH") => return self.match_against(name),
            b'M' if word.is("MID") => return self.parenthesized(|parser| parser.mid(name)),
            b'R' if word.is("ROW") => Self::row,
            b'S' if word.is_any(&["SUBSTR", "SUBSTRING"]) => {
                return self.parenthesized(|parser| parser.substring(word.is("SUBSTR")));
            }
            b'T' if word.is("TRIM") => Self::trim,
            b'W' if word.is("WEIGHT_STRING") && self.has_argument_type() => {
                return Err(SqlError::not_supported("WEIGHT_STRING(… AS type)"));
            }
            _ => return self.ordinary_call(name.into()),
        };
        self.parenthesized(rule)
    }

    /// Whether the arguments end with `AS type`.
    fn has_argument_type(&self) -> bool {
        let mut ahead = self.advanced();
        while !ahead.ends_statement() && !ahead.is_any(&["AS", ")"]) {
            if ahead.take("(") {
                ahead.skip_past_closing();
            } else {
                ahead.advance();
            }
        }
        ahead.is("AS")
    }

    /// `(arguments) [FROM FIRST] [RESPECT NULLS] [OVER window]`. The binder checks which functions take which clauses.
    pub(super) fn ordinary_call(&mut self, name: ObjectName) -> Parse<Expr> {
        let list = self.parenthesized(Self::arguments)?;
        if self.is_any(&["FROM FIRST", "FROM LAST"]) && self.advanced().advanced().is_any(&AFTER_DIRECTION) {
            self.refuse(&["FROM LAST"], "FROM LAST")?;
            self.take("FROM FIRST");
        }
        let null_treatment = self.choose(&[
            ("RESPECT NULLS", ast::NullTreatment::RespectNulls),
            ("IGNORE NULLS", ast::NullTreatment::IgnoreNulls),
        ]);
        let over = self.after("OVER", |parser| match parser.is("(") {
            true => parser.window().map(ast::WindowType::WindowSpec),
            false => parser.ident().map(ast::WindowType::NamedWindow),
        })?;
        Ok(Expr::Function(ast::Function {
            null_treatment,
            over,
            ..function(name, FunctionArguments::List(list))
        }))
    }

    /// `[[DISTINCT | ALL] {* | expr, …} [ORDER BY …] [SEPARATOR string]]`
    fn arguments(&mut self) -> Parse<ast::FunctionArgumentList> {
        use ast::DuplicateTreatment::{All, Distinct};
        let (mut args, mut clauses) = (Vec::new(), Vec::new());
        let is_column = self.is("DISTINCTROW )");
        let treatments = [("ALL", All), ("DISTINCT", Distinct), ("DISTINCTROW", Distinct)];
        let duplicate_treatment = if is_column { None } else { self.choose(&treatments) };
        if duplicate_treatment.is_some() || !self.is(")") {
            args = self.list(|parser| {
                // MySQL's aggregates take a meaningless ALL before each argument.
                if parser.is("ALL") && (parser.advanced().kind != Kind::Sign || parser.is("ALL (")) {
                    parser.advance();
                }
                let is_star = parser.take("*");
                Ok(FunctionArg::Unnamed(if is_star {
                    FunctionArgExpr::Wildcard
                } else {
                    parser.expr()?.into()
                }))
            })?;
            let order = self.order_by()?;
            clauses.extend((!order.is_empty()).then_some(FunctionArgumentClause::OrderBy(order)));
            clauses.extend(self.after("SEPARATOR", Self::literal)?.map(FunctionArgumentClause::Separator));
        }
        Ok(ast::FunctionArgumentList { duplicate_treatment, args, clauses })
    }

    /// The arguments of COALESCE, without those that affect neither its value nor its type: a repeated column, and a literal
    /// after one of the same type.
    fn alternatives(&mut self) -> Parse<Vec<Expr>> {
        let (mut arguments, mut seen) = (Vec::new(), BTreeSet::new());
        loop {
            let (first, argument) = (self.scanner, self.expr()?);
            let text = self.since(first.start);
            let blurred = |is_part: fn(&u8) -> bool| {
                text.iter().map(|byte| if is_part(byte) { b'0' } else { *byte }).collect::<Vec<u8>>()
            };
            let shape = match first.kind {
                _ if text.iter().any(|byte| b"(?@{".contains(byte)) => None,
                // Among longer numbers, the digits decide the type.
                Kind::Number if text == first.token() && text.len() < 10 => Some(blurred(u8::is_ascii_digit)),
                Kind::String if text == first.token() && !text.contains(&b'\\') => {
                    Some(blurred(u8::is_ascii_alphanumeric))
                }
                _ => Some(text.to_vec()),
            };
            let is_new = shape.is_none_or(|shape| seen.insert(shape));
            arguments.extend(is_new.then_some(argument));
            if !self.take(",") {
                return Ok(arguments);
            }
            self.remaining = if is_new { self.remaining } else { first.remaining };
        }
    }

    /// `value AS type`
    fn cast(&mut self) -> Parse<Expr> {
        let value = self.expr()?;
        self.refuse(&["AT TIME ZONE", "AT LOCAL"], "CAST … AT TIME ZONE")?;
        self.expect("AS")?;
        Ok(match self.cast_type()? {
            (data_type, charset) if self.take("BINARY") => in_binary_collation(value, data_type, charset),
            (data_type, None) if self.take("ARRAY") => {
                cast(value, DataType::Array(ast::ArrayElemTypeDef::Qualified(Box::new(data_type), None)))
            }
            (data_type, None) => cast(value, data_type),
            (data_type, charset) => convert(value, Some(data_type), charset),
        })
    }

    /// `value, type` or `value USING charset`
    fn convert(&mut self) -> Parse<Expr> {
        let value = self.expr()?;
        if self.expect_one(&[",", "USING"])? == "USING" {
            return Ok(convert(value, None, Some(self.charset_name()?)));
        }
        let (data_type, charset) = self.cast_type()?;
        Ok(if self.take("BINARY") {
            in_binary_collation(value, data_type, charset)
        } else {
            convert(value, Some(data_type), charset)
        })
    }

    /// `code, … [USING charset]`
    fn char(&mut self) -> Parse<Expr> {
        let bytes = call("CHAR", self.list(Self::expr)?);
        Ok(match self.after("USING", Self::charset_name)? {
            None => bytes,
            charset => convert(bytes, None, charset),
        })
    }

    /// `unit FROM value`
    fn extract(&mut self) -> Parse<Expr> {
        let field = self.time_unit()?;
        self.expect("FROM")?;
        Ok(Expr::Extract { field, syntax: ast::ExtractSyntax::From, expr: self.boxed_expr()? })
    }

    /// `value, value, …`
    fn row(&mut self) -> Parse<Expr> {
        let first = self.expr()?;
        self.expect(",")?;
        Ok(Expr::Tuple([first].into_iter().chain(self.list(Self::expr)?).collect()))
    }

    /// `text, start [, length]` or `text FROM start [FOR length]`
    fn substring(&mut self, shorthand: bool) -> Parse<Expr> {
        let expr = self.boxed_expr()?;
        let special = self.expect_one(&[",", "FROM"])? == ",";
        let substring_from = Some(self.boxed_expr()?);
        let substring_for = if self.take_any(&[",", "FOR"]) { Some(self.boxed_expr()?) } else { None };
        Ok(Expr::Substring { expr, substring_from, substring_for, special, shorthand })
    }

    /// The arguments of SUBSTRING. The call keeps its name, which stored expressions show.
    fn mid(&mut self, name: Ident) -> Parse<Expr> {
        let mut arguments = vec![self.expr()?];
        for separators in [[",", "FROM"], [",", "FOR"]] {
            if self.take_any(&separators) {
                arguments.push(self.expr()?);
            }
        }
        Ok(call(name, arguments))
    }

    /// `[[BOTH | LEADING | TRAILING] [removed] FROM] text`
    fn trim(&mut self) -> Parse<Expr> {
        use ast::TrimWhereField::{Both, Leading, Trailing};
        let trim_where = self.choose(&[("BOTH", Both), ("LEADING", Leading), ("TRAILING", Trailing)]);
        let has_from = trim_where.is_some() && self.take("FROM");
        let (mut expr, mut trim_what) = (self.boxed_expr()?, None);
        if !has_from && self.take("FROM") {
            trim_what = Some(std::mem::replace(&mut expr, self.boxed_expr()?));
        }
        Ok(Expr::Trim { expr, trim_where, trim_what, trim_characters: None })
    }

    /// `document, path [RETURNING type] [… ON EMPTY] [… ON ERROR]`. The type becomes a cast of NULL, and each other clause two
    /// arguments: whether it is ERROR, and its default.
    fn json_value(&mut self) -> Parse<Expr> {
        let null = || Expr::value(Value::Null);
        let document = self.expr()?;
        self.expect(",")?;
        let path = self.expr()?;
        let returning = match self.after("RETURNING", Self::cast_type)? {
            Some((_, Some(_))) => return Err(SqlError::not_supported("a character set in JSON_VALUE")),
            Some((data_type, None)) => cast(null(), data_type),
            None => null(),
        };
        let mut arguments = vec![document, path, returning];
        arguments.resize_with(7, null);
        let mut events = &[("EMPTY", 3), ("ERROR", 5)][..];
        while !events.is_empty()
            && let Some(action) = self.take_one(&["NULL", "ERROR", "DEFAULT"])
        {
            let default = if action == "DEFAULT" { self.expr()? } else { null() };
            self.expect("ON")?;
            let at = self.expect_choice(events)?;
            (arguments[at], arguments[at + 1]) = (Expr::value(Value::Boolean(action == "ERROR")), default);
            events = if at == 3 { &events[1..] } else { &[] };
        }
        Ok(call("JSON_VALUE", arguments))
    }

    /// `([name] [PARTITION BY …] [ORDER BY …] [frame])`
    pub(super) fn window(&mut self) -> Parse<ast::WindowSpec> {
        self.parenthesized(|parser| {
            let is_named =
                parser.is_name() && !parser.is_any(&["PARTITION", "ORDER", "ROWS", "RANGE", "GROUPS"]);
            Ok(ast::WindowSpec {
                window_name: is_named.then(|| parser.ident()).transpose()?,
                partition_by: parser.list_after("PARTITION BY", |parser| {
                    let key = parser.expr()?;
                    parser.refuse(&["ASC", "DESC"], "ASC and DESC in PARTITION BY").map(|()| key)
                })?,
                order_by: parser.order_by()?,
                window_frame: parser.choose(&FRAME_UNITS).map(|units| parser.frame(units)).transpose()?,
            })
        })
    }

    /// `bound` or `BETWEEN bound AND bound`
    fn frame(&mut self, units: WindowFrameUnits) -> Parse<ast::WindowFrame> {
        let has_end = self.take("BETWEEN");
        let start_bound = self.frame_bound()?;
        let end_bound = has_end.then(|| self.expect("AND").and_then(|()| self.frame_bound())).transpose()?;
        self.refuse(&["EXCLUDE"], "EXCLUDE")?;
        Ok(ast::WindowFrame { units, start_bound, end_bound })
    }

    fn frame_bound(&mut self) -> Parse<WindowFrameBound> {
        if self.take("CURRENT ROW") {
            return Ok(WindowFrameBound::CurrentRow);
        }
        let distance = if self.take("UNBOUNDED") { None } else { Some(self.boxed_expr()?) };
        Ok(match self.expect_one(&["PRECEDING", "FOLLOWING"])? {
            "PRECEDING" => WindowFrameBound::Preceding(distance),
            _ => WindowFrameBound::Following(distance),
        })
    }
}
