//! Text → syntax tree. Statements are parsed by the crate `sqlparser`; tokens and expressions follow MySQL's own rules.

mod account;
pub mod alter;
pub(crate) mod column;
pub mod create_as;
mod dialect;
pub mod digest;
mod escapes;
pub mod flush;
mod grammar;
mod grant;
pub mod hint;
mod joins;
mod label;
mod lexer;
pub mod load;
pub mod named;
mod operand;
pub mod partition;
pub mod program;
pub mod quoting;
pub(super) mod rewrite;
pub mod rows;
pub mod show;
mod show_query;
mod show_replication;
mod special;
pub(crate) mod storage;
mod tables;
pub mod text;
pub mod view;

use std::collections::BTreeSet;

use sqlparser::{
    ast,
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::{Location, Token, TokenWithSpan},
};

use self::{
    grammar::{CHAIN_MAX, HEIGHT_MAX},
    partition::{Partitioning, take_partitioning},
    rows::PlainRows,
};
use super::{
    account::AccountStatement,
    error::{SqlError, codes},
    sql_mode::SqlMode,
};

/// How deep expressions and queries may stand in each other.
const DEPTH_MAX: usize = 48;
/// Nested parentheses of any kind. `sqlparser` does not apply [`DEPTH_MAX`] to all of its recursive rules.
const PARENTHESES_MAX: usize = 2 * DEPTH_MAX;
/// How deep queries may stand in each other: each takes more of the stack than an expression does.
const QUERIES_MAX: usize = 8;
/// Queries of a statement, where a chain of UNIONs counts as one. Each can add a level to the plan.
const QUERIES_IN_ALL_MAX: usize = 64;
/// UNIONs of a statement. A chain is flat in the plan, but each link is a level of the syntax tree.
const UNIONS_MAX: usize = 1024;
/// Joins of a statement, in all of its queries. The parser recurses for each one whose condition comes later.
const JOINS_MAX: usize = 256;
/// Placeholders of a statement: the protocol counts them with 16 bits.
const PLACEHOLDERS_MAX: usize = u16::MAX as usize;

/// Statements of MySQL's that this version does not have and the parser might not know, by their first words.
const REFUSED: [&str; 12] = [
    "handler",
    "rename user",
    "reset",
    "install",
    "uninstall",
    "checksum",
    "table",
    "xa",
    "change",
    "purge",
    "help",
    "shutdown",
];

/// What a statement says.
#[derive(Clone, PartialEq, Debug)]
pub enum Syntax {
    /// Its syntax tree.
    Tree(Box<ast::Statement>),
    /// Something about users.
    Account(AccountStatement),
    /// ANALYZE TABLE, with its tables.
    Analyze(Vec<ast::ObjectName>),
    /// CREATE VIEW or ALTER VIEW.
    View(Box<view::ViewDefinition>),
    /// FLUSH.
    Flush(flush::Flush),
    /// DO, with its expressions.
    Do(Vec<ast::Expr>),
    /// SHOW or DESCRIBE of a list of objects.
    Listing(Box<show::Listing>),
    /// LOAD DATA LOCAL INFILE.
    Load(Box<load::LoadData>),
    /// A change of existing tables or databases.
    Alter(Box<alter::Alter>),
    /// CREATE TABLE … SELECT.
    CreateAs(Box<create_as::CreateAs>),
    /// A statement about stored programs, or an expression of one.
    Program(Box<program::ProgramSyntax>),
}

/// A variable that a statement assigns to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VariableName {
    /// `@name`.
    User(String),
    /// A variable or parameter of a stored program.
    Local(String),
}

/// A statement as it was written.
#[derive(Clone, PartialEq, Debug)]
pub struct Parsed {
    /// What it says.
    pub statement: Syntax,
    /// Where its placeholders are, in their order.
    placeholders: Vec<Location>,
    /// The texts of what it selects.
    pub items: Vec<String>,
    /// The same for every SELECT in it, by the location of that keyword.
    select_lists: Vec<(Location, Vec<String>)>,
    /// The PARTITION BY clause of a table.
    pub partition_by: Option<Partitioning>,
    /// Rows of an INSERT behind those of the syntax tree.
    pub rows: PlainRows,
    /// Whether an UPDATE or DELETE has IGNORE.
    pub(crate) ignore: bool,
    /// The variables of SELECT … INTO.
    pub(crate) into: Vec<VariableName>,
    /// In a stored program, the variables that it can see.
    pub locals: Option<crate::program::Locals>,
    /// The user variables that its expressions assign, in lower case.
    pub(crate) assigned: BTreeSet<String>,
}

impl Parsed {
    /// A statement without placeholders, select lists or clauses that the syntax tree lacks.
    fn plain(statement: Syntax) -> Parsed {
        Parsed {
            statement,
            placeholders: Vec::new(),
            items: Vec::new(),
            select_lists: Vec::new(),
            partition_by: None,
            rows: PlainRows::default(),
            ignore: false,
            into: Vec::new(),
            locals: None,
            assigned: BTreeSet::new(),
        }
    }

    /// The label of item `index` of a SELECT of this statement, if the item has no alias.
    pub fn label(&self, select: &ast::Select, index: usize, expr: &ast::Expr) -> String {
        let list = self.select_lists.iter().find(|(at, _)| *at == select.select_token.0.span.start);
        label::label(expr, list.and_then(|(_, items)| items.get(index)).map_or("", String::as_str))
    }

    /// How many placeholders it has.
    pub fn placeholders(&self) -> usize {
        self.placeholders.len()
    }

    /// Which placeholder stands here.
    pub fn placeholder(&self, at: Location) -> Option<usize> {
        self.placeholders.binary_search(&at).ok()
    }
}

/// Parses one statement, as [`text::split`] gives it.
///
/// # Errors
/// 1064 with the place for what is none; 1235 for statements that this version does not have.
pub fn parse(text: &str) -> Result<Parsed, SqlError> {
    parse_in(text, SqlMode::default())
}

/// Like [`parse`], for a session with this `sql_mode`. [`text::Script`] has already applied the modes that concern quotes.
///
/// # Errors
/// As [`parse`].
pub fn parse_in(text: &str, mode: SqlMode) -> Result<Parsed, SqlError> {
    let text = text.trim_ascii_start();
    let separates = |character: char| character.is_ascii() && !lexer::is_name_byte(character as u8);
    let (first, rest) = text.split_at(text.find(separates).unwrap_or(text.len()));
    let (first, mut words) = (first.to_lowercase(), rest.split_whitespace().map(str::to_lowercase));
    let both = format!("{first} {}", words.next().unwrap_or_default());
    let about_users = account::is_about_users(&format!("{both} {}", words.next().unwrap_or_default()));
    if let Some(name) = REFUSED.iter().find(|name| !about_users && (**name == first || **name == both)) {
        return Err(SqlError::not_supported(name.to_uppercase()));
    }
    if named::is_named(text) {
        let text = "This command is not supported in the prepared statement protocol yet";
        return Err(SqlError::new(codes::NOT_PREPARABLE, text));
    }
    if let Some(parsed) = program::parse(&first, text, mode)? {
        return Ok(parsed);
    }
    let cut = if matches!(&*first, "insert" | "replace") { rows::cut(text) } else { None };
    let (text, rows) = match &cut {
        Some((text, rows)) => (text.as_str(), rows.clone()),
        None => (text, PlainRows::default()),
    };
    let dialect = dialect::MySql::default();
    let syntax = |error: ParserError| match error {
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => syntax_error(text),
        ParserError::RecursionLimitExceeded => SqlError::new(
            codes::STACK_OVERRUN,
            format!(
                "Thread stack overrun: an expression is nested deeper than {DEPTH_MAX}, \
                 or chains more than {HEIGHT_MAX} operators or {CHAIN_MAX} AND and OR"
            ),
        ),
    };
    let mut tokens = lexer::tokenize(text)?;
    escapes::unescape(&mut tokens)?;
    if first == "create"
        && let Some(parsed) = create_as::parse(text, &tokens, mode)?
    {
        return Ok(parsed);
    }
    let own_syntax = match &*first {
        _ if about_users => Some(Syntax::Account(account::parse(&tokens)?)),
        "create" | "alter" => view::parse(text, &tokens)?.map(|view| Syntax::View(Box::new(view))),
        _ => None,
    };
    if let Some(statement) = own_syntax {
        // A view is stored as text, and read in the default mode.
        if mode.has(SqlMode::PIPES_AS_CONCAT) && tokens.iter().any(|token| token.token == Token::StringConcat)
        {
            return Err(SqlError::not_supported("|| in a view under PIPES_AS_CONCAT: use CONCAT()"));
        }
        return Ok(Parsed::plain(statement));
    }
    if mode.has(SqlMode::PIPES_AS_CONCAT) {
        let pipes = tokens.iter_mut().filter(|token| token.token == Token::StringConcat);
        pipes.for_each(|token| token.token = grammar::CONCATENATE);
    }
    if mode.has(SqlMode::REAL_AS_FLOAT) {
        let reals = tokens.iter_mut().filter(|token| lexer::keyword(&token.token) == Keyword::REAL);
        reals.for_each(|token| token.token = Token::make_keyword("FLOAT"));
    }
    let (mut ignore, mut into) = (false, Vec::new());
    match &*first {
        "create" | "alter" => {
            create_as::unwrap_like(&mut tokens);
            known_comments(&mut tokens);
            rewrite::no_encryption(&mut tokens);
            storage::add_tablespace(&mut tokens);
            rewrite::definitions(text, &mut tokens)?;
        }
        "show" if let Some(query) = show_query::as_query(text, &tokens) => return parse_in(&query, mode),
        "load" => load::prepare(&mut tokens)?,
        "lock" | "unlock" => rewrite::lock_table(&mut tokens),
        "commit" | "rollback" => rewrite::no_release(&mut tokens),
        "start" => known_snapshot(&mut tokens),
        "set" => {
            known_scope(&mut tokens)?;
            rewrite::character_sets(&mut tokens);
        }
        "update" | "delete" | "insert" | "replace" => ignore = rewrite::take_modifiers(&mut tokens),
        "with" => (ignore, into) = (rewrite::take_modifiers(&mut tokens), rewrite::take_into(&mut tokens)?),
        "select" | "" => into = rewrite::take_into(&mut tokens)?,
        "explain" | "describe" | "desc" => {
            ignore = rewrite::take_modifiers(&mut tokens);
            rewrite::explain_format(&mut tokens)?;
        }
        "analyze" if tokens.iter().skip(3).any(|token| lexer::is_word(&token.token, "histogram")) => {
            return Err(SqlError::not_supported("histograms"));
        }
        _ => {}
    }
    rewrite::share_mode(&mut tokens);
    rewrite::locked_tables(&mut tokens);
    rewrite::nth_value(&mut tokens)?;
    let assigned = known_assignments(&mut tokens, first == "set");
    let partition_by =
        if matches!(&*first, "create" | "alter") { take_partitioning(&mut tokens)? } else { None };
    check_queries(&tokens)?;
    let placeholders: Vec<Location> = tokens
        .iter()
        .filter(|token| matches!(token.token, Token::Placeholder(_)))
        .map(|token| token.span.start)
        .collect();
    if placeholders.len() > PLACEHOLDERS_MAX {
        let text = "Prepared statement contains too many placeholders";
        return Err(SqlError::new(codes::TOO_MANY_PLACEHOLDERS, text));
    }
    let select_lists = label::select_lists(text, &tokens);
    let items = select_lists
        .first()
        .filter(|_| first == "select")
        .map(|(_, items)| items.clone())
        .unwrap_or_default();
    joins::mark_cross_joins(&mut tokens);
    tables::mark_lists(&mut tokens)?;
    let is_alter = alter::is_alter(&tokens);
    let mut parser = Parser::new(&dialect).with_recursion_limit(DEPTH_MAX).with_tokens_with_locations(tokens);
    let statement = match &*first {
        _ if is_alter => match alter::parse(&mut parser) {
            Ok(alter) => Ok(Syntax::Alter(Box::new(alter))),
            Err(alter::Invalid::Syntax(error)) => Err(error),
            Err(alter::Invalid::Refused(error)) => return Err(error),
        },
        "analyze" => tables::analyzed(&mut parser).map(Syntax::Analyze),
        "load" => Ok(Syntax::Load(Box::new(load::load_data(&mut parser).map_err(syntax)??))),
        "flush" => Ok(Syntax::Flush(flush::flush(&mut parser).map_err(syntax)??)),
        "check" | "repair" => {
            show::maintenance(&mut parser).map(|listing| Syntax::Listing(Box::new(listing)))
        }
        "do" => do_expressions(&mut parser).map(Syntax::Do),
        "show" | "describe" | "desc" | "explain"
            if let Some(listing) = show::listing(&mut parser).transpose() =>
        {
            listing.map(|listing| Syntax::Listing(Box::new(listing)))
        }
        _ => parser.parse_statement().map(|statement| Syntax::Tree(Box::new(statement))),
    };
    let statement = statement.map_err(syntax)?;
    let next = parser.peek_token();
    if next.token != Token::EOF {
        let text = format!("Expected: end of statement, found: {}{}", next.token, next.span.start);
        return Err(syntax(ParserError::ParserError(text)));
    }
    Ok(Parsed {
        statement,
        placeholders,
        items,
        select_lists,
        partition_by,
        rows,
        ignore,
        into,
        locals: None,
        assigned,
    })
}

/// Parses DO. As in MySQL, its expressions may have aliases.
fn do_expressions(parser: &mut Parser<'_>) -> Result<Vec<ast::Expr>, ParserError> {
    parser.next_token();
    parser.parse_comma_separated(|parser| match parser.parse_select_item()? {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => Ok(expr),
        other => Err(ParserError::ParserError(format!("Expected: an expression, found: {other}"))),
    })
}

pub(crate) fn syntax_error(detail: impl std::fmt::Display) -> SqlError {
    SqlError::new(codes::SYNTAX, format!("You have an error in your SQL syntax: {detail}"))
}

/// Comments stand in single quotes for the parser; to MySQL any are the same.
fn known_comments(tokens: &mut [TokenWithSpan]) {
    for token in tokens {
        if let Token::DoubleQuotedString(text) = &mut token.token {
            token.token = Token::SingleQuotedString(std::mem::take(text));
        }
    }
}

/// `WITH CONSISTENT SNAPSHOT` is `ISOLATION LEVEL SNAPSHOT` to the parser.
fn known_snapshot(tokens: &mut [TokenWithSpan]) {
    let words: Vec<usize> =
        (0..tokens.len()).filter(|&at| matches!(tokens[at].token, Token::Word(_))).collect();
    let is = |at: usize, name: &str| tokens[at].token.to_string().eq_ignore_ascii_case(name);
    let found = words.windows(3).find(|three| {
        ["WITH", "CONSISTENT", "SNAPSHOT"].into_iter().zip(*three).all(|(name, &at)| is(at, name))
    });
    if let Some(&[with, consistent, _]) = found {
        tokens[with].token = Token::make_keyword("ISOLATION");
        tokens[consistent].token = Token::make_keyword("LEVEL");
    }
}

/// Replaces `:=` by `=` in the assignments of SET and UPDATE. Returns the variables that it assigns in expressions.
fn known_assignments(tokens: &mut [TokenWithSpan], is_set: bool) -> BTreeSet<String> {
    let (mut depth, mut in_value, mut assigned) = (0usize, !is_set, BTreeSet::new());
    for at in 1..tokens.len() {
        match tokens[at].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            Token::Comma if depth == 0 => in_value = !is_set,
            Token::Eq => in_value = true,
            Token::Assignment
                if in_value && let Some(name) = rewrite::user_variable(&tokens[at - 1].token) =>
            {
                assigned.insert(name.to_lowercase());
            }
            Token::Assignment if !in_value || is_assignment_target(&tokens[..at]) => {
                (tokens[at].token, in_value) = (Token::Eq, true)
            }
            _ => {}
        }
    }
    assigned
}

/// Whether the tokens end with a column in the SET clause of a write.
fn is_assignment_target(tokens: &[TokenWithSpan]) -> bool {
    let start = if tokens.len() > 3 && tokens[tokens.len() - 2].token == Token::Period { 4 } else { 2 };
    let before = tokens.len().checked_sub(start).map(|at| &tokens[at].token);
    let is_query = lexer::keyword(&tokens[0].token) == Keyword::SELECT;
    !is_query
        && before.is_some_and(|before| {
            *before == Token::Comma || matches!(lexer::keyword(before), Keyword::SET | Keyword::UPDATE)
        })
}

/// `SET SESSION TRANSACTION` is `SET SESSION CHARACTERISTICS AS TRANSACTION`: of the former the parser forgets the scope.
fn known_scope(tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    let words = tokens.iter().enumerate().filter_map(|(at, token)| match &token.token {
        Token::Whitespace(_) => None,
        Token::Word(word) => Some((at, word.keyword)),
        _ => Some((at, Keyword::NoKeyword)),
    });
    match words.take(3).collect::<Vec<_>>()[..] {
        [_, (_, Keyword::GLOBAL), (_, Keyword::TRANSACTION)] => {
            Err(SqlError::not_supported("SET GLOBAL TRANSACTION"))
        }
        [_, (_, Keyword::SESSION | Keyword::LOCAL), (at, Keyword::TRANSACTION)] => {
            let span = tokens[at].span;
            let word = |word| TokenWithSpan { token: Token::make_keyword(word), span };
            tokens.splice(at..at, [word("CHARACTERISTICS"), word("AS")]);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Refuses queries that are too many, or stand too deep in each other.
fn check_queries(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    // Of each parenthesis that is open: whether a query stands in it. The last ones may have opened just before this token.
    let (mut open, mut just_opened): (Vec<bool>, usize) = (Vec::new(), 0);
    let (mut selects, mut unions, mut sets, mut joins) = (0, 0, 0, 0);
    for token in tokens {
        match &token.token {
            Token::LParen if open.len() == PARENTHESES_MAX => {
                let text = format!("Thread stack overrun: parentheses nested deeper than {PARENTHESES_MAX}");
                return Err(SqlError::new(codes::STACK_OVERRUN, text));
            }
            Token::LParen => {
                open.push(false);
                just_opened += 1;
                continue;
            }
            Token::RParen => drop(open.pop()),
            Token::Word(word) if word.quote_style.is_none() => match word.keyword {
                Keyword::SELECT => {
                    selects += 1;
                    // `((SELECT 1) LIMIT 1)`: a query in a query.
                    open.iter_mut().rev().take(just_opened.max(1)).for_each(|query| *query = true);
                    if open.iter().filter(|query| **query).count() > QUERIES_MAX {
                        let text = format!("Thread stack overrun: queries nested deeper than {QUERIES_MAX}");
                        return Err(SqlError::new(codes::STACK_OVERRUN, text));
                    }
                }
                Keyword::UNION => unions += 1,
                Keyword::EXCEPT | Keyword::INTERSECT => sets += 1,
                Keyword::JOIN | Keyword::STRAIGHT_JOIN => joins += 1,
                _ => {}
            },
            _ => {}
        }
        just_opened = 0;
    }
    if joins > JOINS_MAX {
        let text = format!("Too many tables; a statement can have at most {JOINS_MAX} joins");
        return Err(SqlError::new(codes::TOO_MANY_TABLES, text));
    }
    if unions > UNIONS_MAX {
        return Err(SqlError::not_supported(format_args!("a statement of more than {UNIONS_MAX} UNIONs")));
    }
    if selects > QUERIES_IN_ALL_MAX + unions || sets > QUERIES_IN_ALL_MAX {
        let what = format!("a statement of more than {QUERIES_IN_ALL_MAX} queries");
        return Err(SqlError::not_supported(what));
    }
    Ok(())
}

/// Byte offsets of places, which count lines and characters from 1, and are asked for one after the other.
fn offsets(text: &str) -> impl FnMut(Location) -> usize + Clone + '_ {
    let mut chars = text.char_indices();
    let (mut line, mut column) = (1, 1);
    move |place| {
        while (line, column) < (place.line, place.column) {
            match chars.next() {
                Some((_, '\n')) => (line, column) = (line + 1, 1),
                Some(_) => column += 1,
                None => break,
            }
        }
        chars.offset()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_tell_the_place() {
        let error = parse("SELECT * FORM t").unwrap_err();
        assert_eq!(error.number(), 1064);
        assert!(error.text.contains("Line: 1, Column: 10"), "{error}");
        assert_eq!(parse("SELECT 1 2").unwrap_err().number(), 1064);
        assert_eq!(parse("").unwrap_err().number(), 1064);
        assert_eq!(
            parse(&format!("SELECT {}1{}", "(".repeat(500), ")".repeat(500))).unwrap_err().number(),
            1436
        );
        assert_eq!(parse("LOAD DATA INFILE 'x' INTO TABLE t").unwrap_err().number(), 1235);
        assert_eq!(
            parse("RENAME  USER x TO y").unwrap_err().text,
            "This version of Twofold doesn't yet support 'RENAME USER'"
        );
    }

    #[test]
    fn what_the_parser_does_not_know_is_written_otherwise() {
        let text = |text: &str| match parse(text).map(|parsed| parsed.statement) {
            Ok(Syntax::Tree(statement)) => statement.to_string(),
            Ok(other) => format!("{other:?}"),
            Err(error) => error.text,
        };
        assert_eq!(text("SET @a := 1, @b = 2"), "SET @a = 1, @b = 2");
        assert_eq!(text("SET @a := (@b := 2)"), "SET @a = (@b := 2)");
        assert_eq!(
            text("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"),
            "START TRANSACTION ISOLATION LEVEL SNAPSHOT, READ ONLY"
        );
        assert_eq!(text("SHOW CREATE TABLE t"), "SHOW CREATE TABLE t");
        let status = text("SHOW FUNCTION STATUS WHERE Db = 'd'");
        assert!(status.ends_with("AS shown WHERE Db = 'd'"), "{status}");
        let status = text("SHOW TABLE STATUS FROM `it's` LIKE 'a%'");
        assert!(status.ends_with("TABLE_SCHEMA = 'it''s') AS shown WHERE Name LIKE 'a%'"), "{status}");
    }

    #[test]
    fn placeholders_are_counted_in_their_order() {
        let parsed = parse("SELECT ?, '?', a FROM t WHERE b = ? AND c = ?").unwrap();
        assert_eq!(parsed.placeholders(), 3);
        assert_eq!(parsed.placeholder(Location::new(1, 35)), Some(1));
        assert_eq!(parsed.placeholder(Location::new(1, 36)), None);
    }

    #[test]
    fn items_are_named_as_they_are_written() {
        let items = |text: &str| parse(text).unwrap().items;
        assert_eq!(items("SELECT 1+1,\n  'ä' ,f( a, b ) FROM t"), ["1+1", "'ä'", "f( a, b )"]);
        assert_eq!(items("SELECT a"), ["a"]);
        assert_eq!(items("DELETE FROM t"), [""; 0]);
        // In one go: each from the beginning of the line would take minutes.
        let many =
            format!("SELECT {}", vec!["'0123456789012345678901234567890123456789'"; 100_000].join(","));
        assert_eq!(items(&many).len(), 100_000);
    }

    #[test]
    fn queries_are_bounded_in_number_and_depth() {
        let number = |text: &str| parse(text).map_or_else(|error| error.number(), |_| 0);
        let union = |count: usize| vec!["SELECT 1"; count].join(" UNION ");
        assert_eq!((number(&union(1025)), number(&union(1026)), number(&union(20_000))), (0, 1235, 1235));
        assert_eq!(number(&format!("TABLE a{}", " UNION TABLE a".repeat(20_000))), 1235);
        let items = |count: usize| format!("SELECT {}", vec!["(SELECT a.x)"; count].join(","));
        assert_eq!((number(&items(63)), number(&items(64))), (0, 1235));
        let limited = |depth: usize| format!("{}SELECT 1{}", "(".repeat(depth), ") LIMIT 1".repeat(depth));
        assert_eq!((number(&limited(8)), number(&limited(9))), (0, 1436));
        assert_eq!(number("SELECT ((((((((((1))))))))))"), 0);
    }

    #[test]
    fn expressions_are_bounded_in_height() {
        let number =
            |text: String| parse(&format!("SELECT {text}")).map_or_else(|error| error.number(), |_| 0);
        for link in ["+1", "+(1", "+(1)", " DIV 1", " XOR 1", " IS NULL", " COLLATE x", " BETWEEN 1 AND 1"] {
            assert_eq!(number(format!("1{}", link.repeat(300))), 1436, "{link}");
        }
        assert_eq!(number(format!("f(f(1{0}){0}){0}", "+1".repeat(100))), 1436);
        assert_eq!(number(format!("1{}", " OR a = 1".repeat(2000))), 1436);
        assert_eq!(number(format!("1{}", " OR a = 1 + 2".repeat(1000))), 0);
        assert_eq!(number(format!("1{}", ", 1 + 2 AND 1".repeat(1000))), 0);
        assert_eq!(number(format!("CASE{} END", " WHEN a = 1 THEN 2".repeat(1000))), 0);
    }

    #[test]
    fn nesting_outside_expressions_is_bounded() {
        let columns = "NESTED '$' COLUMNS(".repeat(20_000);
        let error = parse(&format!("SELECT 1 FROM JSON_TABLE('1', '$' COLUMNS({columns}")).unwrap_err();
        assert_eq!(error.number(), 1436);
    }

    #[test]
    fn backtracking_is_bounded() {
        // Each level is tried as a subquery and then as a list.
        let error = parse(&format!("SELECT {}1 1", "1 IN (VALUES (".repeat(15))).unwrap_err();
        assert_eq!(error.number(), 1436);
        parse("SELECT * FROM (((SELECT 1) x JOIN t ON 1) JOIN u ON 1)").unwrap();
    }

    #[test]
    fn long_chains_fit_the_stack() {
        for text in [format!("SELECT 1{}", " OR a = 1".repeat(1000)), format!("SELECT 1{}", "+1".repeat(255))]
        {
            let statements = text::split(text.as_bytes()).unwrap();
            drop(parse(&statements[0]).unwrap());
        }
    }
}
