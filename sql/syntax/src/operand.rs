//! The operands of expressions: literals, names, variables and CASE.

use twofold_expr::{charset, error::SqlError};

use super::{
    Parse, Parser,
    ast::{Call, Case, Expr, Literal, Name, TemporalType},
    lexer::Kind,
};

/// Functions that need no parentheses.
const NILADIC: [&str; 9] = [
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];

/// The reserved words that cannot name a column in an expression.
const NO_OPERANDS: [&str; 7] = ["NOT", "AND", "OR", "XOR", "SELECT", "FROM", "WHERE"];

/// The keywords of date and time literals, with their ODBC escapes.
const TEMPORAL: [(TemporalType, &str); 3] =
    [(TemporalType::Date, "D"), (TemporalType::Time, "T"), (TemporalType::Timestamp, "TS")];

/// Whether the word names the character set of the literal after it, as `_utf8mb4` does.
pub(super) fn is_introducer(word: &[u8]) -> bool {
    word.strip_prefix(b"_").is_some_and(charset::exists)
}

impl Parser<'_> {
    pub(super) fn operand(&mut self) -> Parse<Expr> {
        let kind = self.kind;
        match kind {
            Kind::Word if self.is_any(&["NULL", "TRUE", "FALSE"]) => self.constant(),
            Kind::Word if self.is_any(&NO_OPERANDS) => Err(self.wanted("an expression")),
            Kind::Word if self.take("CASE") => self.case(),
            Kind::Word | Kind::Qualified | Kind::QuotedName => self.named_operand(),
            Kind::UserVariable => {
                let name = self.user_variable()?;
                // The variables that receive the fields of LOAD DATA are bound like columns.
                let is_field =
                    !self.field_variables.is_empty() && self.field_variables.contains(&name.to_lowercase());
                self.json_path(if is_field {
                    Expr::Name(Name::new(format!("@{name}")))
                } else {
                    Expr::UserVariable(name)
                })
            }
            Kind::SystemVariable => {
                let mut name = self.take_value();
                while self.take(".") {
                    name.extend([".", &self.name_or_string()?]);
                }
                let variable = name.rsplit('.').next().unwrap_or_default();
                self.parsed.reads_gtids |=
                    GTID_VARIABLES.iter().any(|known| known.eq_ignore_ascii_case(variable));
                Ok(Expr::SystemVariable(name))
            }
            Kind::Sign if self.take("{") => self.odbc_escape(),
            _ => self.constant(),
        }
    }

    /// A literal or a placeholder.
    fn constant(&mut self) -> Parse<Expr> {
        if !self.take("?") {
            return self.literal().map(Expr::Literal);
        }
        self.parsed.placeholders += 1;
        Ok(Expr::Placeholder(self.parsed.placeholders - 1))
    }

    /// A number, a string, NULL, TRUE or FALSE. Adjacent strings are one.
    pub(super) fn literal(&mut self) -> Parse<Literal> {
        let kind = self.kind;
        Ok(match kind {
            Kind::Number => Literal::Number(self.take_value()),
            Kind::Hex => Literal::Hex(self.take_value()),
            Kind::Bits => Literal::Bits(self.take_value()),
            Kind::String | Kind::NationalString => {
                let mut text = self.take_value();
                while self.is_string() {
                    text += &self.take_value();
                }
                if kind == Kind::String { Literal::Text(text) } else { Literal::National(text) }
            }
            _ if self.take("NULL") => Literal::Null,
            _ if self.take("TRUE") => Literal::Boolean(true),
            _ if self.take("FALSE") => Literal::Boolean(false),
            _ => return Err(self.wanted("an expression")),
        })
    }

    /// The name in `@name`.
    pub(super) fn user_variable(&mut self) -> Parse<String> {
        if self.kind != Kind::UserVariable {
            return Err(self.wanted("a user variable"));
        }
        let name = self.take_value();
        if name.is_empty() || name.starts_with('@') {
            return Err(SqlError::not_supported("a user variable whose name is empty or starts with @"));
        }
        Ok(name)
    }

    /// A column, a call, or a literal that begins with a word.
    fn named_operand(&mut self) -> Parse<Expr> {
        let (word, name) = (self.scanner, self.ident()?);
        match self.kind {
            Kind::Sign if self.is("(") => self.call(word, name),
            Kind::Sign if self.is(".") => {
                let mut parts = vec![name];
                parts.extend(
                    std::iter::from_fn(|| self.take(".").then(|| self.ident())).collect::<Parse<Vec<_>>>()?,
                );
                match self.is("(") {
                    true => self.ordinary_call(Name(parts)),
                    false => self.json_path(Expr::Name(Name(parts))),
                }
            }
            Kind::String if let Some((of, _)) = TEMPORAL.iter().find(|(of, _)| word.is(of.keyword())) => {
                Ok(Expr::Temporal(*of, self.string()?))
            }
            Kind::String | Kind::Hex | Kind::Bits
                if word.kind == Kind::Word && is_introducer(word.token()) =>
            {
                Ok(Expr::Introduced(name.value, self.literal()?))
            }
            _ if word.is_any(&NILADIC) => Ok(Expr::Call(Box::new(Call::new(name.into(), Vec::new())))),
            Kind::Word | Kind::Qualified | Kind::QuotedName if word.is("MATCH") && self.has_against() => {
                self.match_against()
            }
            _ => self.json_path(Expr::Name(name.into())),
        }
    }

    /// Whether AGAINST follows a list of columns.
    fn has_against(&self) -> bool {
        let mut list = self.tokens().take_while(|token| token.is_name() || token.is_any(&[",", "."]));
        list.any(|token| token.is("AGAINST ("))
    }

    /// `[-> path | ->> path]` after a column.
    fn json_path(&mut self, column: Expr) -> Parse<Expr> {
        match self.choose(&[("->", false), ("->>", true)]) {
            Some(unquotes) => {
                Ok(Expr::JsonPath { of: Box::new(column), path: Box::new(self.constant()?), unquotes })
            }
            None => Ok(column),
        }
    }

    /// The rest of `{word expression}`, which ODBC and JDBC drivers pass on. The word matters only before a date or time.
    fn odbc_escape(&mut self) -> Parse<Expr> {
        let word = self.scanner;
        self.name()?;
        let inner = match TEMPORAL.iter().find(|(_, escape)| word.is(escape) && self.is_string()) {
            Some((of, _)) => {
                let literal = Expr::Temporal(*of, self.string()?);
                self.expr_after(literal)?
            }
            None => self.expr_or_query()?,
        };
        self.expect("}").map(|()| Expr::Nested(Box::new(inner)))
    }

    /// The rest of `CASE [value] WHEN … THEN … [ELSE …] END`.
    fn case(&mut self) -> Parse<Expr> {
        let operand = if self.is("WHEN") { None } else { Some(self.expr()?) };
        let mut branches = Vec::new();
        self.expect("WHEN")?;
        while branches.is_empty() || self.take("WHEN") {
            let condition = self.expr()?;
            self.expect("THEN")?;
            branches.push((condition, self.expr()?));
        }
        let otherwise = self.after("ELSE", Self::expr)?;
        self.expect("END").map(|()| Expr::Case(Box::new(Case { operand, branches, otherwise })))
    }
}

/// The system variables whose values come from the writer of the binary log.
pub const GTID_VARIABLES: [&str; 2] = ["gtid_executed", "gtid_purged"];
