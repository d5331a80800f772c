//! Text → syntax tree, by one recursive-descent grammar.
//!
//! | Layer | Files |
//! |---|---|
//! | Bytes to statements | `text`, `quoting`, `hint` |
//! | Tokens | `lexer`, `scanner` |
//! | Shared rules and limits | `parser` |
//! | Expressions | `expression`, `operand`, `in_list`, `call`, `data_type` |
//! | Queries and writes | `query`, `tables`, `label`, `write`, `rows`, `template`, `load` |
//! | Definitions | `define`, `column`, `key`, `partition`, `create_as`, `alter`, `view`, `program` |
//! | Other statements | `session`, `show`, `flush`, `account`, `grant`, `named` |
//!
//! Valid MySQL that Twofold lacks gets error 1235 from `Scanner::refuse`, never a syntax error.
//!
//! The most deeply nested statements need a thread with several MiB of stack, more than Rust gives a new thread by default.

mod account;
pub mod alter;
pub mod ast;
pub mod audit;
mod call;
mod column;
pub mod counter;
pub mod create_as;
mod data_type;
mod define;
pub mod delimited;
pub mod digest;
pub mod event;
pub mod expiry;
mod expression;
pub mod file_charset;
pub mod flush;
mod grant;
pub mod hint;
pub mod in_list;
mod key;
mod kind;
mod label;
pub mod lexer;
pub mod load;
pub mod logical_partitions;
pub mod named;
pub mod number;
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
mod search;
mod session;
pub mod show;
mod show_query;
mod show_replication;
mod statement;
mod tables;
pub mod template;
pub mod template_cache;
pub mod text;
pub mod type_name;
pub mod view;
mod write;

use std::collections::BTreeSet;

use twofold_expr::{
    error::{SqlError, codes},
    sql_mode::SqlMode,
};
use twofold_sql_accounts::account::AccountCommand;

pub use self::define::ENGINES_WITHOUT_ROWS;
use self::{
    ast::Name,
    program::{ProgramName, ProgramSyntax},
    scanner::Parse,
};
pub use self::{operand::GTID_VARIABLES, parser::Parser, scanner::Scanner, session::ALL_VARIABLES};

/// What a statement says.
#[derive(Clone, PartialEq, Debug)]
pub enum Syntax {
    /// A query.
    Query(Box<ast::Query>),
    /// INSERT or REPLACE.
    Insert(Box<ast::Insert>),
    /// UPDATE.
    Update(Box<ast::Update>),
    /// DELETE.
    Delete(Box<ast::Delete>),
    /// EXPLAIN.
    Explain {
        /// A query or a write.
        statement: Box<Syntax>,
        /// ANALYZE.
        analyzes: bool,
        /// FORMAT.
        format: Option<ExplainFormat>,
    },
    /// A statement about the transaction or about table locks.
    Transaction(ast::Transaction),
    /// SET or RESET PERSIST.
    Set(Vec<ast::Setting>),
    /// USE.
    Use(String),
    /// KILL.
    Kill {
        /// The number of the connection.
        connection: Box<ast::Expr>,
        /// KILL QUERY.
        is_query: bool,
    },
    /// CREATE DATABASE.
    CreateDatabase {
        /// The database.
        name: String,
        /// IF NOT EXISTS.
        if_not_exists: bool,
        /// CHARACTER SET.
        charset: Option<String>,
        /// COLLATE.
        collation: Option<String>,
    },
    /// CREATE TABLE without a query.
    CreateTable(Box<ast::CreateTable>),
    /// DROP of tables, views or a database.
    Drop {
        /// The kind of object.
        kind: ast::Dropped,
        /// IF EXISTS.
        if_exists: bool,
        /// The objects.
        names: Vec<Name>,
    },
    /// TRUNCATE.
    Truncate(Name),
    /// A statement about users or roles.
    Account(Box<AccountCommand>),
    /// ANALYZE TABLE, with its tables.
    Analyze(Vec<Name>),
    /// CHECKSUM TABLE, with its tables and whether it has QUICK.
    Checksum(Vec<Name>, bool),
    /// ALTER TABLE … ANALYZE PARTITION and the like. Partitions have no storage of their own.
    MaintainPartitions {
        /// The table.
        table: Name,
        /// The partitions, or `None` for ALL.
        partitions: Option<Vec<String>>,
        /// The equivalent statement for the whole table.
        whole: Box<Syntax>,
    },
    /// CREATE EVENT or ALTER EVENT.
    DefineEvent(Box<event::EventDefinition>),
    /// DROP EVENT, and whether it has IF EXISTS.
    DropEvent(ProgramName, bool),
    /// SHOW CREATE EVENT.
    ShowCreateEvent(ProgramName),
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
    Program(Box<ProgramSyntax>),
}

impl Syntax {
    /// Whether it creates, changes or drops a database or an object in one, other than a temporary table.
    pub fn is_schema_change(&self) -> bool {
        match self {
            Syntax::CreateTable(create) => !create.is_temporary,
            Syntax::CreateAs(create) => !create.table.is_temporary,
            Syntax::Drop { kind, .. } => *kind != ast::Dropped::TemporaryTable,
            Syntax::MaintainPartitions { whole, .. } => whole.is_schema_change(),
            Syntax::Program(syntax) => {
                matches!(
                    **syntax,
                    ProgramSyntax::Create(_) | ProgramSyntax::Alter(..) | ProgramSyntax::Drop(..)
                )
            }
            Syntax::CreateDatabase { .. } | Syntax::Truncate(_) | Syntax::View(_) | Syntax::Alter(_) => true,
            Syntax::DefineEvent(_) | Syntax::DropEvent(..) => true,
            _ => false,
        }
    }

    /// The statement that it explains, or else itself.
    pub fn explained(&self) -> &Syntax {
        if let Syntax::Explain { statement, .. } = self { statement } else { self }
    }
}

/// The value of FORMAT in EXPLAIN.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExplainFormat {
    /// TRADITIONAL.
    Traditional,
    /// JSON.
    Json,
    /// TREE.
    Tree,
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
    /// The number of its placeholders.
    pub placeholders: usize,
    /// The variables of SELECT … INTO.
    pub into: Vec<VariableName>,
    /// In a stored program, the variables that it can see.
    pub locals: Option<crate::program::variable::Locals>,
    /// The user variables that its expressions assign, in lower case.
    pub assigned: BTreeSet<String>,
    /// Whether it reads or writes rows of any source but DUAL.
    pub uses_rows: bool,
    /// Whether it reads `@@gtid_executed` or `@@gtid_purged`, whose values take a request.
    pub reads_gtids: bool,
    /// The hint MAX_EXECUTION_TIME.
    pub time_limit: Option<std::time::Duration>,
    /// The variables that SET_VAR hints name, in lower case, and their values.
    pub variable_hints: Vec<(String, twofold_expr::value::Datum)>,
    /// Whether a select list names [`expiry::COLUMN`].
    pub selects_expiry: bool,
    /// Counts its executions. `None` for a part of a statement or program.
    pub kind: Option<crate::counter::Counter>,
    /// An estimate of its memory while it is bound and planned; 0 for a part of a statement or program.
    pub bytes: usize,
}

impl Parsed {
    fn plain(statement: Syntax) -> Parsed {
        Parsed {
            statement,
            placeholders: 0,
            into: Vec::new(),
            locals: None,
            assigned: BTreeSet::new(),
            uses_rows: false,
            reads_gtids: false,
            time_limit: None,
            variable_hints: Vec::new(),
            selects_expiry: false,
            kind: None,
            bytes: 0,
        }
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
pub fn parse_within(text: &str, mode: SqlMode, bytes: usize) -> Result<Parsed, SqlError> {
    let text = text.trim_ascii_start();
    let mut parsed = match program::definition(text, mode)? {
        Some(definition) => definition,
        None => Parser::within(text, mode, bytes, Parser::statement)?,
    };
    parsed.kind = kind::of(text, &parsed.statement);
    Ok(parsed)
}

/// Parses the stored text of a column's expression or of a CHECK constraint.
pub fn parse_expression(text: &str) -> Result<(Parsed, ast::Expr), SqlError> {
    let mut expr = None;
    let parsed = Parser::whole(text, SqlMode::default(), |parser| {
        expr = Some(parser.expr_or_query()?);
        Ok(Syntax::Do(Vec::new()))
    })?;
    match expr {
        Some(expr) if parsed.placeholders == 0 => Ok((parsed, expr)),
        _ => Err(Scanner::of(text).wanted("an expression without placeholders")),
    }
}

/// Error 1064.
pub fn syntax_error(detail: impl std::fmt::Display) -> SqlError {
    SqlError::new(codes::SYNTAX, format!("You have an error in your SQL syntax: {detail}"))
}

/// Runs a test with the stack that a server thread has left inside the deepest stored program.
#[cfg(test)]
fn with_server_stack(test: fn()) {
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
    fn synonyms_have_the_same_tree() {
        let tree = |text: &str| parse(text).unwrap().statement;
        for [one, other] in [
            ["SET @a := 1, @B = 2", "SET @a = 1, @b = 2"],
            ["SET GLOBAL a = 1, b = DEFAULT", "SET @@global.a = 1, @@persist.B = default"],
            [
                "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
                "BEGIN READ ONLY, WITH CONSISTENT SNAPSHOT",
            ],
            ["DO 1 IS UNKNOWN, 1 MOD 2, 1 && 2 AND 3", "DO 1 IS NULL, 1 % 2, 1 AND 2 AND 3"],
            ["DO POSITION(1 IN 2), SUBSTR(1 FROM 2 FOR 3)", "DO POSITION(1 IN 2), SUBSTRING(1, 2, 3)"],
        ] {
            assert_eq!(tree(one), tree(other), "{one}");
        }
        assert_ne!(tree("SET GLOBAL a = 1, @@b = 2"), tree("SET GLOBAL a = 1, b = 2"));
    }

    #[test]
    fn placeholders_are_counted_in_their_order() {
        let parsed = parse("DO ?, '?', ?").unwrap();
        let text = ast::Expr::Literal(ast::Literal::Text("?".into()));
        assert_eq!(
            parsed.statement,
            Syntax::Do(vec![ast::Expr::Placeholder(0), text, ast::Expr::Placeholder(1)])
        );
        assert_eq!(parsed.placeholders, 2);
    }

    #[test]
    fn items_are_named_as_they_are_written() {
        let items = |text: &str| {
            let Syntax::Query(query) = parse(text).unwrap().statement else { panic!("{text}") };
            let label = |item: &ast::SelectItem| match item {
                ast::SelectItem::Expr { label, .. } => label.clone(),
                all => panic!("{all:?}"),
            };
            query.body.first_select().unwrap().items.iter().map(label).collect::<Vec<_>>()
        };
        assert_eq!(items("SELECT 1+1,\n  'ä' ,f( a, b ), (t.a) FROM t"), ["1+1", "ä", "f( a, b )", "a"]);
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
