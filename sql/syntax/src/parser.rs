//! The state that the rules of the grammar share, its limits, and the rules for lists and names.

use std::{
    collections::BTreeSet,
    ops::{Deref, DerefMut},
};

use twofold_expr::{
    error::{SqlError, codes},
    sql_mode::SqlMode,
};
use twofold_proto::error::{Error, ErrorCode};
use twofold_sql_accounts::account::AccountClauses;

use super::{
    Parse, Parsed, Scanner, Syntax,
    ast::{Ident, Name},
    expression::Nesting,
    lexer::Kind,
    scanner::too_many_tokens,
};

/// How deep expressions, queries and joins may stand in each other.
pub(super) const DEPTH_MAX: usize = 330;
/// How deep queries may stand in each other: each takes more of the stack than an expression does.
const QUERIES_MAX: usize = 63;
/// Queries of a statement, where a chain of UNIONs counts as one. Each can add a level to the plan.
const QUERIES_IN_ALL_MAX: usize = 1024;
/// INTERSECT and EXCEPT operators of a statement. Each is a level of the plan.
const SET_OPERATIONS_MAX: usize = 256;
/// UNIONs of a statement. A chain is flat in the plan, but each link is a level of the syntax tree.
const UNIONS_MAX: usize = 1024;
/// Joins of a statement, in all of its queries. Each one whose condition comes later is a level of the syntax tree.
const JOINS_MAX: usize = 1024;
/// Placeholders of a statement: the protocol counts them with 16 bits.
const PLACEHOLDERS_MAX: usize = u16::MAX as usize;

/// A recursive-descent parser. Each rule is a method that starts at the current token and stops after its last one.
/// No rule goes back; a copy of the [`Scanner`] decides between alternatives.
pub struct Parser<'t> {
    /// The current token.
    pub scanner: Scanner<'t>,
    pub(super) mode: SqlMode,
    /// Collects the properties of the whole statement.
    pub(super) parsed: Parsed,
    /// The clauses so far of a statement about accounts.
    pub(super) account: AccountClauses,
    pub(super) nesting: Nesting,
    pub(super) counts: Counts,
    /// Whether the current query can have INTO.
    pub(super) allows_into: bool,
    /// Whether the next SELECT is the first of the outermost query, after which MySQL accepts a time limit.
    pub(super) allows_time_limit: bool,
    /// The variables of LOAD DATA that receive fields, in lower case.
    pub(super) field_variables: BTreeSet<String>,
    depth: usize,
    query_depth: usize,
}

/// How often a statement has some constructs.
#[derive(Default)]
pub(super) struct Counts {
    pub selects: usize,
    pub unions: usize,
    /// INTERSECT and EXCEPT.
    pub other_set_operations: usize,
    pub joins: usize,
    /// The values of IN lists that the syntax tree holds as text.
    pub packed_values: usize,
    /// `||` under `PIPES_AS_CONCAT`.
    pub concatenations: usize,
}

/// The memory that a statement is charged for each token, and for each value in the packed runs of an IN list, in bytes.
const TOKEN_BYTES: usize = 400;
const PACKED_VALUE_BYTES: usize = 300;

impl Counts {
    pub fn check(&self) -> Parse<()> {
        if self.joins > JOINS_MAX {
            let text = format!("Too many tables; a statement can have at most {JOINS_MAX} joins");
            return Err(SqlError::new(codes::TOO_MANY_TABLES, text));
        }
        if self.unions > UNIONS_MAX {
            return Err(SqlError::not_supported(format_args!(
                "a statement of more than {UNIONS_MAX} UNIONs"
            )));
        }
        if self.other_set_operations > SET_OPERATIONS_MAX {
            return Err(SqlError::not_supported(format_args!(
                "more than {SET_OPERATIONS_MAX} INTERSECT and EXCEPT operators"
            )));
        }
        if self.selects > QUERIES_IN_ALL_MAX + self.unions {
            let what = format!("a statement of more than {QUERIES_IN_ALL_MAX} queries");
            return Err(SqlError::not_supported(what));
        }
        Ok(())
    }
}

impl<'t> Deref for Parser<'t> {
    type Target = Scanner<'t>;

    fn deref(&self) -> &Scanner<'t> {
        &self.scanner
    }
}

impl DerefMut for Parser<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.scanner
    }
}

impl<'t> Parser<'t> {
    /// A parser at this token, for a session with this `sql_mode`.
    pub fn new(scanner: Scanner<'t>, mode: SqlMode) -> Parser<'t> {
        Parser {
            scanner,
            mode,
            parsed: Parsed::plain(Syntax::Do(Vec::new())),
            nesting: Nesting::default(),
            counts: Counts::default(),
            allows_into: false,
            allows_time_limit: true,
            field_variables: BTreeSet::new(),
            depth: 0,
            query_depth: 0,
            account: AccountClauses::default(),
        }
    }

    /// For text of a stored program, which keeps the quoting of its `sql_mode`.
    pub fn of_program(text: &'t [u8], mode: SqlMode) -> Parser<'t> {
        Parser::new(Scanner::new(text, mode.into()), mode)
    }

    /// Applies a rule to a whole text in the default quoting.
    pub(super) fn whole(
        text: &'t str,
        mode: SqlMode,
        rule: impl FnOnce(&mut Self) -> Parse<Syntax>,
    ) -> Parse<Parsed> {
        Parser::within(text, mode, usize::MAX, rule)
    }

    /// Like [`Parser::whole`], but stops once the tokens would take more than `bytes`.
    pub(super) fn within(
        text: &'t str,
        mode: SqlMode,
        bytes: usize,
        rule: impl FnOnce(&mut Self) -> Parse<Syntax>,
    ) -> Parse<Parsed> {
        let mut parser = Parser::new(Scanner::of(text).limited(), mode);
        let allowed = parser.remaining.min(bytes / TOKEN_BYTES);
        let is_reduced = std::mem::replace(&mut parser.remaining, allowed) > allowed;
        let statement = rule(&mut parser).and_then(|statement| parser.expect_end().map(|()| statement));
        let statement = statement.map_err(|error| match is_reduced && error == too_many_tokens() {
            true => {
                let text = format!(
                    "the statement is too long for the {} MiB of working memory that are free",
                    bytes >> 20
                );
                Error::new(ErrorCode::Overloaded, text).into()
            }
            false => error,
        })?;
        let tokens = allowed.saturating_sub(parser.remaining);
        parser.parsed.bytes =
            text.len() + tokens * TOKEN_BYTES + parser.counts.packed_values * PACKED_VALUE_BYTES;
        if parser.parsed.placeholders > PLACEHOLDERS_MAX {
            let text = "Prepared statement contains too many placeholders";
            return Err(SqlError::new(codes::TOO_MANY_PLACEHOLDERS, text));
        }
        Ok(Parsed { statement, ..parser.parsed })
    }

    /// Ends a statement that is a part of another.
    pub(super) fn finish_part(&mut self, statement: Syntax) -> Parsed {
        Parsed { statement, ..std::mem::replace(&mut self.parsed, Parsed::plain(Syntax::Do(Vec::new()))) }
    }

    /// Applies a rule that can lead to itself.
    pub(super) fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        if self.depth == DEPTH_MAX {
            return Err(overrun(format_args!("expressions or joins nested deeper than {DEPTH_MAX}")));
        }
        self.depth += 1;
        let result = rule(self);
        self.depth -= 1;
        result
    }

    /// Applies the rule for a query in parentheses.
    pub(super) fn nested_query<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        if self.query_depth == QUERIES_MAX {
            return Err(overrun(format_args!("queries nested deeper than {QUERIES_MAX}")));
        }
        self.query_depth += 1;
        let result = self.parenthesized(rule);
        self.query_depth -= 1;
        result
    }

    /// `item, …`
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut items = Vec::new();
        loop {
            items.push(item(self)?);
            if !self.take(",") {
                return Ok(items);
            }
        }
    }

    /// `(rule)`
    pub(super) fn parenthesized<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parse<T>) -> Parse<T> {
        self.expect("(")?;
        let inner = rule(self)?;
        self.expect(")").map(|()| inner)
    }

    /// `(item, …)`
    pub(super) fn parenthesized_list<T>(&mut self, item: impl FnMut(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        self.parenthesized(|parser| parser.list(item))
    }

    /// `([item, …])`
    pub(super) fn parenthesized_items<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Parse<T>,
    ) -> Parse<Vec<T>> {
        self.parenthesized(|parser| if parser.is(")") { Ok(Vec::new()) } else { parser.list(item) })
    }

    /// `[words rule]`
    pub(super) fn after<T>(
        &mut self,
        words: &str,
        rule: impl FnOnce(&mut Self) -> Parse<T>,
    ) -> Parse<Option<T>> {
        if self.take(words) { rule(self).map(Some) } else { Ok(None) }
    }

    /// `[words item, …]`
    pub(super) fn list_after<T>(
        &mut self,
        words: &str,
        item: impl FnMut(&mut Self) -> Parse<T>,
    ) -> Parse<Vec<T>> {
        if self.take(words) { self.list(item) } else { Ok(Vec::new()) }
    }

    /// An alias. Unlike in MySQL, it can have the form of a user variable.
    pub(super) fn alias(&mut self) -> Parse<String> {
        if self.kind == Kind::UserVariable {
            Ok(format!("@{}", self.user_variable()?))
        } else {
            self.name_or_string()
        }
    }

    /// A name. Unlike in MySQL, a string can stand for any name outside expressions.
    pub(super) fn ident(&mut self) -> Parse<Ident> {
        let quote = match self.kind {
            Kind::Word | Kind::Qualified => None,
            Kind::QuotedName | Kind::String => Some(char::from(self.token()[0])),
            _ => return Err(self.wanted("a name")),
        };
        Ok(Ident { quote, start: self.start, value: self.take_value() })
    }

    /// `[(name, …)]`
    pub(super) fn optional_names(&mut self) -> Parse<Vec<String>> {
        if self.is("(") { self.parenthesized_list(|parser| parser.name_or_string()) } else { Ok(Vec::new()) }
    }

    /// `name[.name…]`. It stops before `.*`.
    pub(super) fn object_name(&mut self) -> Parse<Name> {
        let mut parts = vec![self.ident()?];
        while self.is(".") && !self.is(". *") {
            self.advance();
            parts.push(self.ident()?);
        }
        Ok(Name(parts))
    }

    /// `{TABLE | TABLES} name, …`
    pub(super) fn table_list(&mut self) -> Parse<Vec<Name>> {
        self.expect_one(&["TABLE", "TABLES"])?;
        self.list(Self::object_name)
    }

    /// Passes `NO_WRITE_TO_BINLOG` or `LOCAL`. There is no binary log to skip.
    pub(super) fn no_binlog(&mut self) {
        self.take_any(&["NO_WRITE_TO_BINLOG", "LOCAL"]);
    }

    /// Passes `CHARACTER SET` or a synonym.
    pub(super) fn take_charset(&mut self) -> bool {
        self.take_any(&["CHARACTER SET", "CHAR SET", "CHARSET"])
    }

    /// The name of a character set or collation, without quotes.
    pub(super) fn charset_name(&mut self) -> Parse<String> {
        self.name_or_string()
    }
}

/// Error 1436.
pub(super) fn overrun(what: std::fmt::Arguments<'_>) -> SqlError {
    SqlError::new(codes::STACK_OVERRUN, format!("Thread stack overrun: {what}"))
}
