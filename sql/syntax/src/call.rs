//! Function calls, including those with keywords among their arguments, and windows.

use std::collections::BTreeSet;

use twofold_expr::error::SqlError;

use super::{
    Parse, Parser, Scanner,
    ast::{Bound, Call, Expr, Fallback, Frame, Ident, JsonValue, Name, Over, Side, Window},
    lexer::Kind,
    type_name::TypeName,
};

/// The words after `FROM FIRST` or `FROM LAST` of NTH_VALUE, which tell it from a FROM clause.
const AFTER_DIRECTION: [&str; 3] = ["OVER", "RESPECT NULLS", "IGNORE NULLS"];

/// The bytes of a statement from which COALESCE drops its redundant arguments.
const COMPACT_FROM: usize = 64 << 10;

impl Parser<'_> {
    /// The arguments of the function `name`, which stands at `word`.
    pub(super) fn call(&mut self, word: Scanner<'_>, name: Ident) -> Parse<Expr> {
        let rule = match word.initial {
            b'C' if word.is("CAST") => Self::cast,
            b'C' if word.is_any(&["CHAR", "CHARACTER"]) => Self::char,
            b'C' if word.is("COALESCE") && self.text().len() > COMPACT_FROM && !self.is("( )") => {
                return Ok(Expr::Call(Box::new(Call::new(
                    name.into(),
                    self.parenthesized(Self::alternatives)?,
                ))));
            }
            b'C' if word.is("CONVERT") => Self::convert,
            b'E' if word.is("EXISTS") => return self.subquery().map(Expr::Exists),
            b'E' if word.is("EXTRACT") => Self::extract,
            b'J' if word.is("JSON_VALUE") => Self::json_value,
            b'M' if word.is("MATCH") => return self.match_against(),
            b'M' if word.is("MID") => return self.parenthesized(|parser| parser.substring("MID")),
            b'R' if word.is("ROW") => Self::row,
            b'S' if word.is_any(&["SUBSTR", "SUBSTRING"]) => {
                return self.parenthesized(|parser| parser.substring("SUBSTRING"));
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

    /// `(arguments) [FROM FIRST] [RESPECT NULLS] [OVER window]`
    pub(super) fn ordinary_call(&mut self, name: Name) -> Parse<Expr> {
        let mut call = Box::new(Call::new(name, Vec::new()));
        self.parenthesized(|parser| parser.arguments(&mut call))?;
        if self.is_any(&["FROM FIRST", "FROM LAST"]) && self.advanced().advanced().is_any(&AFTER_DIRECTION) {
            self.refuse(&["FROM LAST"], "FROM LAST")?;
            self.take("FROM FIRST");
        }
        self.refuse(&["IGNORE NULLS"], "IGNORE NULLS")?;
        call.respects_nulls = self.take("RESPECT NULLS");
        call.over = self.after("OVER", |parser| match parser.is("(") {
            true => parser.window().map(Over::Window),
            false => parser.name_or_string().map(Over::Named),
        })?;
        Ok(Expr::Call(call))
    }

    /// `[[DISTINCT | ALL] {* | expr, …} [ORDER BY …] [SEPARATOR string]]`
    fn arguments(&mut self, call: &mut Call) -> Parse<()> {
        if !self.is("DISTINCTROW )") {
            call.distinct = self.quantifier();
        }
        if call.distinct.is_some() || !self.is(")") {
            call.arguments = self.list(|parser| {
                // MySQL's aggregates take a meaningless ALL before each argument.
                if parser.is("ALL") && (parser.advanced().kind != Kind::Sign || parser.is("ALL (")) {
                    parser.advance();
                }
                if parser.take("*") { Ok(Expr::Star) } else { parser.expr() }
            })?;
            (call.order_by, call.separator) = (self.order_by()?, self.after("SEPARATOR", Self::literal)?);
        }
        Ok(())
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
        let value = self.boxed_expr()?;
        self.refuse(&["AT TIME ZONE", "AT LOCAL"], "CAST … AT TIME ZONE")?;
        self.expect("AS")?;
        match self.cast_type()? {
            (element, None) if self.take("ARRAY") => Ok(Expr::ArrayCast(value, Box::new(element))),
            target => Ok(self.finish_cast(value, target)),
        }
    }

    /// `[BINARY]` after the target of a cast. It stands for the binary collation.
    fn finish_cast(&mut self, value: Box<Expr>, (to, charset): (TypeName, Option<String>)) -> Expr {
        let collation =
            self.take("BINARY").then(|| format!("{}_bin", charset.as_deref().unwrap_or("utf8mb4")));
        let cast = Expr::Cast(value, Box::new(to), charset);
        match collation {
            Some(collation) => Expr::Nested(Box::new(Expr::Collate(Box::new(cast), collation))),
            None => cast,
        }
    }

    /// `value, type` or `value USING charset`
    fn convert(&mut self) -> Parse<Expr> {
        let value = self.boxed_expr()?;
        match self.expect_one(&[",", "USING"])? {
            "USING" => Ok(Expr::Recode(value, self.charset_name()?)),
            _ => self.cast_type().map(|target| self.finish_cast(value, target)),
        }
    }

    /// `code, … [USING charset]`
    fn char(&mut self) -> Parse<Expr> {
        let bytes = Expr::call("CHAR", self.list(Self::expr)?);
        Ok(match self.after("USING", Self::charset_name)? {
            Some(charset) => Expr::Recode(Box::new(bytes), charset),
            None => bytes,
        })
    }

    /// `unit FROM value`
    fn extract(&mut self) -> Parse<Expr> {
        let unit = self.time_unit()?;
        self.expect("FROM")?;
        Ok(Expr::Extract(unit, self.boxed_expr()?))
    }

    /// `value, value, …`
    fn row(&mut self) -> Parse<Expr> {
        let first = self.expr()?;
        self.expect(",")?;
        Ok(Expr::Row([first].into_iter().chain(self.list(Self::expr)?).collect()))
    }

    /// `text, start [, length]` or `text FROM start [FOR length]`. Stored expressions show the name.
    fn substring(&mut self, name: &str) -> Parse<Expr> {
        let mut arguments = vec![self.expr()?];
        if name == "MID" && self.is(")") {
            return Ok(Expr::call(name, arguments));
        }
        self.expect_one(&[",", "FROM"])?;
        arguments.push(self.expr()?);
        if self.take_any(&[",", "FOR"]) {
            arguments.push(self.expr()?);
        }
        Ok(Expr::call(name, arguments))
    }

    /// `[[BOTH | LEADING | TRAILING] [removed] FROM] text`
    fn trim(&mut self) -> Parse<Expr> {
        let side =
            self.choose(&[("BOTH", Side::Both), ("LEADING", Side::Leading), ("TRAILING", Side::Trailing)]);
        let has_from = side.is_some() && self.take("FROM");
        let (mut of, mut removed) = (self.boxed_expr()?, None);
        if !has_from && self.take("FROM") {
            removed = Some(std::mem::replace(&mut of, self.boxed_expr()?));
        }
        Ok(Expr::Trim { of, side, removed })
    }

    /// `document, path [RETURNING type] [… ON EMPTY] [… ON ERROR]`
    fn json_value(&mut self) -> Parse<Expr> {
        let document = self.expr()?;
        self.expect(",")?;
        let path = self.expr()?;
        let returning = match self.after("RETURNING", Self::cast_type)? {
            Some((_, Some(_))) => return Err(SqlError::not_supported("a character set in JSON_VALUE")),
            target => target.map(|(to, _)| to),
        };
        let (mut fallbacks, mut events) = ([None, None], &[("EMPTY", 0), ("ERROR", 1)][..]);
        while !events.is_empty()
            && let Some(fallback) = self.fallback(Self::expr)?
        {
            self.expect("ON")?;
            let event = self.expect_choice(events)?;
            (fallbacks[event], events) = (Some(fallback), if event == 0 { &events[1..] } else { &[] });
        }
        Ok(Expr::JsonValue(Box::new(JsonValue { document, path, returning, fallbacks })))
    }

    /// `[NULL | ERROR | DEFAULT value]`
    pub(super) fn fallback<T>(&mut self, value: fn(&mut Self) -> Parse<T>) -> Parse<Option<Fallback<T>>> {
        Ok(match self.take_one(&["NULL", "ERROR", "DEFAULT"]) {
            None => None,
            Some("NULL") => Some(Fallback::Null),
            Some("ERROR") => Some(Fallback::Error),
            Some(_) => Some(Fallback::Default(value(self)?)),
        })
    }

    /// `([name] [PARTITION BY …] [ORDER BY …] [frame])`
    pub(super) fn window(&mut self) -> Parse<Window> {
        self.parenthesized(|parser| {
            let is_named =
                parser.is_name() && !parser.is_any(&["PARTITION", "ORDER", "ROWS", "RANGE", "GROUPS"]);
            let base = is_named.then(|| parser.name()).transpose()?;
            let partition_by = parser.list_after("PARTITION BY", |parser| {
                let key = parser.expr()?;
                parser.refuse(&["ASC", "DESC"], "ASC and DESC in PARTITION BY").map(|()| key)
            })?;
            Ok(Window { base, partition_by, order_by: parser.order_by()?, frame: parser.frame()? })
        })
    }

    /// `[{ROWS | RANGE} {bound | BETWEEN bound AND bound}]`
    fn frame(&mut self) -> Parse<Option<Box<Frame>>> {
        self.refuse(&["GROUPS"], "GROUPS")?;
        let Some(counts_rows) = self.choose(&[("ROWS", true), ("RANGE", false)]) else { return Ok(None) };
        let (has_end, start) = (self.take("BETWEEN"), self.frame_bound()?);
        let end =
            if has_end { self.expect("AND").and_then(|()| self.frame_bound())? } else { Bound::CurrentRow };
        self.refuse(&["EXCLUDE"], "EXCLUDE")?;
        Ok(Some(Box::new(Frame { counts_rows, start, end })))
    }

    fn frame_bound(&mut self) -> Parse<Bound> {
        if self.take("CURRENT ROW") {
            return Ok(Bound::CurrentRow);
        }
        let distance = if self.take("UNBOUNDED") { None } else { Some(self.expr()?) };
        Ok(match self.expect_one(&["PRECEDING", "FOLLOWING"])? {
            "PRECEDING" => Bound::Preceding(distance),
            _ => Bound::Following(distance),
        })
    }
}
