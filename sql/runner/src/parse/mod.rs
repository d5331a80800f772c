//! Text → syntax tree, by one recursive-descent grammar. The crate `sqlparser` supplies only the types of the tree.
//!
//! | Layer | Files |
//! |---|---|
//! | Bytes to statements | `text`, `quoting`, `hint` |
//! | Tokens | `lexer`, `scanner` |
//! | Shared rules and limits | `parser` |
//! | Expressions | `expression`, `operand`, `in_list`, `call`, `data_type` |
//! | Queries and writes | `query`, `tables`, `label`, `write`, `rows`, `template`, `load` |
//! | Definitions | `define`, `column`, `key`, `partition`, `create_as`, `alter`, `view`, `program` |
//! | Other statements | `session`, `show`, `command`, `flush`, `account`, `grant`, `named` |
//!
//! To add a statement, write its rule as a method of `Parser` in the file of its area, and list its first words in
//! `statement::STATEMENTS` and `kind::FIRST_WORDS`. A clause that the tree cannot hold goes into `MysqlClauses`. Valid MySQL that
//! Twofold lacks gets error 1235 from `Scanner::refuse`, never a syntax error.
//!
//! The most deeply nested statements need a thread with several MiB of stack, more than Rust gives a new thread by default.

mod account;
pub(crate) mod alter;
pub(crate) mod audit;
mod call;
pub(crate) mod column;
pub(crate) mod command;
pub(crate) mod create_as;
mod data_type;
pub(crate) mod define;
pub mod digest;
pub(crate) mod event;
pub(crate) mod expiry;
mod expression;
pub mod flush;
mod grant;
pub mod hint;
pub(crate) mod in_list;
pub(crate) mod key;
mod kind;
mod label;
pub(crate) mod lexer;
pub mod load;
pub(crate) mod logical_partitions;
pub mod named;
pub(crate) mod number;
mod operand;
mod parser;
pub mod partition;
pub mod pieces;
pub mod program;
mod query;
pub mod quoting;
mod role;
pub mod rows;
mod scanner;
pub(crate) mod search;
mod session;
pub mod show;
mod show_query;
mod show_replication;
mod statement;
mod tables;
pub mod template;
pub mod template_cache;
pub mod text;
pub mod view;
mod write;

use std::collections::BTreeSet;

use sqlparser::{ast, tokenizer::Location};
use twofold_expr::{
    error::{SqlError, codes},
    sql_mode::SqlMode,
};

pub use self::define::ENGINES_WITHOUT_ROWS;
pub(crate) use self::{parser::Parser, query::query_of_table, scanner::Scanner, session::ALL_VARIABLES};
use self::{partition::Partitioning, rows::PlainRows, scanner::Parse};
use super::account::AccountStatement;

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

/// An item of SET that selects character sets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CharsetSetting {
    /// NAMES, with its collation.
    Names(String, Option<String>),
    /// CHARACTER SET.
    CharacterSet(String),
}

/// The clauses of MySQL that the released types of the tree have no place for.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct MysqlClauses {
    /// The items of SET that are no assignments, each with its position among all items.
    pub charsets: Vec<(usize, CharsetSetting)>,
    /// The database that qualifies each table of LOCK TABLES.
    pub locked_databases: Vec<Option<ast::Ident>>,
    /// Whether COMMIT or ROLLBACK has RELEASE.
    pub releases: bool,
    /// The connection of KILL, unless it is a number.
    pub killed: Option<Box<ast::Expr>>,
    /// Whether ALTER TABLE has ORDER BY.
    pub orders_rows: bool,
    /// Whether SHOW STATUS has GLOBAL.
    pub shows_global: bool,
    /// The indexes and the columns of which ALTER TABLE changes the visibility, and whether each becomes invisible.
    pub index_visibility: Vec<(String, bool)>,
    pub column_visibility: Vec<(String, bool)>,
    pub partitions: Option<logical_partitions::PartitionChange>,
    /// The table and the partitions of ANALYZE PARTITION and the like.
    pub maintained: Option<(ast::ObjectName, Option<Vec<String>>)>,
    /// The character sets and collations of columns of JSON_TABLE, by the positions of their names.
    pub json_charsets: Vec<(sqlparser::tokenizer::Location, [Option<ast::ObjectName>; 2])>,
    /// The mode of each MATCH, by the position of that word.
    pub match_modes: Vec<(sqlparser::tokenizer::Location, search::MatchMode)>,
    /// The options of keys, by the position of each key's first part.
    pub key_options: Vec<(sqlparser::tokenizer::Location, key::KeyOption)>,
    /// The PARTITION clause of INSERT or LOAD DATA.
    pub written_partitions: Vec<ast::Ident>,
    /// Whether it is the expression that chooses the branch of a CASE statement.
    pub is_case_statement: bool,
    /// The option TTL, or `Some(None)` for REMOVE TTL.
    pub expiry: Option<Option<expiry::Expiry>>,
    pub account: crate::role::AccountClauses,
}

/// A statement as it was written.
#[derive(Clone, PartialEq, Debug)]
pub struct Parsed {
    /// What it says.
    pub statement: Syntax,
    /// Set for a statement that has no variant of [`Syntax`]. `statement` is then only a view for released programs.
    pub(crate) command: Option<command::Command>,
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
    /// Whether it reads or writes rows of any source but DUAL.
    pub(crate) uses_rows: bool,
    /// Whether it reads `@@gtid_executed` or `@@gtid_purged`, whose values take a request.
    pub(crate) reads_gtids: bool,
    /// The hint MAX_EXECUTION_TIME.
    pub(crate) time_limit: Option<std::time::Duration>,
    /// The variables that SET_VAR hints name, in lower case, and their values.
    pub(crate) variable_hints: Vec<(String, twofold_expr::value::Datum)>,
    pub(crate) mysql: MysqlClauses,
    /// Counts its executions. `None` for a part of a statement or program.
    pub(crate) kind: Option<crate::counter::Counter>,
    /// An estimate of its memory while it is bound and planned; 0 for a part of a statement or program.
    pub(crate) bytes: usize,
}

impl Parsed {
    /// A statement without placeholders, select lists or clauses that the syntax tree lacks.
    fn plain(statement: Syntax) -> Parsed {
        Parsed {
            statement,
            command: None,
            placeholders: Vec::new(),
            items: Vec::new(),
            select_lists: Vec::new(),
            partition_by: None,
            rows: PlainRows::default(),
            ignore: false,
            into: Vec::new(),
            locals: None,
            assigned: BTreeSet::new(),
            uses_rows: false,
            reads_gtids: false,
            time_limit: None,
            variable_hints: Vec::new(),
            mysql: MysqlClauses::default(),
            kind: None,
            bytes: 0,
        }
    }

    /// The label of item `index` of a SELECT of this statement, if the item has no alias.
    pub fn label(&self, select: &ast::Select, index: usize, expr: &ast::Expr) -> String {
        let list = self.select_lists.iter().find(|(at, _)| *at == select.select_token.0.span.start);
        label::label(expr, list.and_then(|(_, items)| items.get(index)).map_or("", String::as_str))
    }

    /// Whether the text of an item in one of its select lists contains this name, which is in lower case.
    pub(crate) fn selects(&self, name: &str) -> bool {
        let mut items = self.select_lists.iter().flat_map(|(_, items)| items);
        items.any(|item| {
            item.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word.eq_ignore_ascii_case(name))
        })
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

/// Parses one statement, as [`text::split_in`] gives it.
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
    parse_within(text, mode, usize::MAX)
}

/// Like [`parse_in`], but fails with 1297 before the syntax tree takes more than `bytes`.
pub(crate) fn parse_within(text: &str, mode: SqlMode, bytes: usize) -> Result<Parsed, SqlError> {
    let text = text.trim_ascii_start();
    let mut parsed = match program::definition(text, mode)? {
        Some(definition) => definition,
        None => Parser::within(text, mode, bytes, Parser::statement)?,
    };
    parsed.kind = kind::of(text, &parsed);
    Ok(parsed)
}

/// Parses the stored text of a column's expression or of a CHECK constraint. The [`Parsed`] has its labels.
pub(crate) fn parse_expression(text: &str) -> Result<(Parsed, ast::Expr), SqlError> {
    let mut expr = None;
    let parsed = Parser::whole(text, SqlMode::default(), |parser| {
        expr = Some(parser.expr_or_query()?);
        Ok(Syntax::Do(Vec::new()))
    })?;
    match expr {
        Some(expr) if parsed.placeholders() == 0 => Ok((parsed, expr)),
        _ => Err(Scanner::of(text).wanted("an expression without placeholders")),
    }
}

pub(crate) fn syntax_error(detail: impl std::fmt::Display) -> SqlError {
    SqlError::new(codes::SYNTAX, format!("You have an error in your SQL syntax: {detail}"))
}

/// Runs a test with the stack that a server thread has left inside the deepest stored program.
#[cfg(test)]
pub(crate) fn with_server_stack(test: fn()) {
    #[expect(clippy::disallowed_types, reason = "only a new thread has a stack of a chosen size")]
    let thread = std::thread::Builder::new().stack_size(12 << 20);
    thread.spawn(test).unwrap().join().unwrap();
}

#[cfg(test)]
mod tests {
    mod mysql;

    use super::*;

    #[test]
    fn errors_tell_the_place() {
        let error = parse("SELECT * FORM t").unwrap_err();
        assert_eq!(error.number(), 1064);
        assert!(error.text.ends_with("near 'FORM t' at line 1"), "{error}");
        let error = parse("CREATE TABLE t (\n  a INT,\n)").unwrap_err();
        assert!(error.text.ends_with("near ')' at line 3"), "{error}");
        assert_eq!(parse("SELECT 1 2").unwrap_err().number(), 1064);
        assert_eq!(parse("").unwrap_err().number(), 1064);
        assert_eq!(
            parse(&format!("SELECT {}1{}", "(".repeat(1500), ")".repeat(1500))).unwrap_err().number(),
            1436
        );
        assert_eq!(parse("LOAD DATA INFILE 'x' INTO TABLE t").unwrap_err().number(), 1235);
        assert_eq!(
            parse("LOCK  INSTANCE FOR BACKUP").unwrap_err().text,
            "This version of Twofold doesn't yet support 'LOCK INSTANCE'"
        );
    }

    #[test]
    fn forms_of_mysql_have_their_places_in_the_tree() {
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
        with_server_stack(|| {
            let number = |text: &str| parse(text).map_or_else(|error| error.number(), |_| 0);
            let union = |count: usize| vec!["SELECT 1"; count].join(" UNION ");
            assert_eq!((number(&union(1025)), number(&union(1026)), number(&union(20_000))), (0, 1235, 1235));
            assert_eq!(number(&format!("TABLE a{}", " UNION TABLE a".repeat(20_000))), 1235);
            let items = |count: usize| format!("SELECT {}", vec!["(SELECT a.x)"; count].join(","));
            assert_eq!((number(&items(1023)), number(&items(1024))), (0, 1235));
            let limited =
                |depth: usize| format!("{}SELECT 1{}", "(".repeat(depth), ") LIMIT 1".repeat(depth));
            assert_eq!((number(&limited(63)), number(&limited(64))), (0, 1436));
            assert_eq!(number("SELECT ((((((((((1))))))))))"), 0);
        });
    }

    #[test]
    fn expressions_are_bounded_in_height() {
        with_server_stack(|| {
            let number =
                |text: String| parse(&format!("SELECT {text}")).map_or_else(|error| error.number(), |_| 0);
            for link in
                ["+1", "+(1", "+(1)", " DIV 1", " XOR 1", " IS NULL", " COLLATE x", " BETWEEN 1 AND 1"]
            {
                assert_eq!(number(format!("1{}", link.repeat(1200))), 1436, "{link}");
            }
            assert_eq!(number(format!("f(f(1{0}){0}){0}", "+1".repeat(400))), 1436);
            assert_eq!(number(format!("1{}", " OR a".repeat(70_000))), 1436);
            assert_eq!(number(format!("1{}", " OR a = 1 + 2".repeat(1000))), 0);
            assert_eq!(number(format!("1{}", ", 1 + 2 AND 1".repeat(1000))), 0);
            assert_eq!(number(format!("CASE{} END", " WHEN a = 1 THEN 2".repeat(1000))), 0);
        });
    }

    #[test]
    fn nesting_outside_expressions_is_bounded() {
        with_server_stack(|| {
            let columns = "NESTED '$' COLUMNS(".repeat(20_000);
            let error = parse(&format!("SELECT 1 FROM JSON_TABLE('1', '$' COLUMNS({columns}")).unwrap_err();
            assert_eq!(error.number(), 1436);
        });
    }

    #[test]
    fn nested_alternatives_are_decided_without_backtracking() {
        let error = parse(&format!("SELECT {}1 1", "1 IN (VALUES (".repeat(15))).unwrap_err();
        assert_eq!(error.number(), 1064);
        parse("SELECT * FROM (((SELECT 1) x JOIN t ON 1) JOIN u ON 1)").unwrap();
    }

    #[test]
    fn long_chains_fit_the_stack() {
        for text in [format!("SELECT 1{}", " OR a = 1".repeat(1000)), format!("SELECT 1{}", "+1".repeat(255))]
        {
            let statements = text::split_in(text.as_bytes(), Default::default()).unwrap();
            drop(parse(&statements[0]).unwrap());
        }
    }
}
