//! ALTER TABLE, and the other schema changes that `sqlparser` lacks in whole or in part. Definitions of columns, keys and
//! table options are still read by `sqlparser`, as in CREATE TABLE.

use sqlparser::{
    ast::{self, ObjectName},
    parser::{Parser, ParserError},
    tokenizer::{Token, TokenWithSpan},
};

use super::lexer::is_word;
use crate::error::{SqlError, codes};

/// A statement that changes existing tables or databases.
#[derive(Clone, PartialEq, Debug)]
pub enum Alter {
    /// ALTER TABLE.
    Table(ObjectName, Vec<Clause>),
    /// DROP INDEX.
    DropIndex(ObjectName, Vec<Clause>),
    /// RENAME TABLE, with its old and new names.
    Rename(Vec<(ObjectName, ObjectName)>),
    /// ALTER DATABASE. Without a name, it means the default database.
    Database(Option<String>, Vec<ast::SqlOption>),
    /// OPTIMIZE TABLE.
    Optimize(Vec<ObjectName>),
}

/// One clause of ALTER TABLE.
#[derive(Clone, PartialEq, Debug)]
pub enum Clause {
    /// ADD COLUMN.
    AddColumn(Box<ast::ColumnDef>, Option<Position>),
    /// CHANGE or MODIFY of the column with this name.
    ChangeColumn(String, Box<ast::ColumnDef>, Option<Position>),
    /// RENAME COLUMN, with the old and the new name.
    RenameColumn(String, String),
    /// DROP COLUMN.
    DropColumn(String),
    /// ALTER COLUMN with SET DEFAULT, or with DROP DEFAULT.
    SetDefault(String, Option<Box<ast::Expr>>),
    /// ADD of an index, a key or a constraint.
    Add(Box<ast::TableConstraint>),
    /// DROP INDEX, or DROP PRIMARY KEY.
    DropIndex(String),
    /// RENAME INDEX, with the old and the new name.
    RenameIndex(String, String),
    /// ALTER INDEX … VISIBLE.
    ShowIndex(String),
    /// DROP FOREIGN KEY, DROP CHECK or DROP CONSTRAINT.
    DropConstraint(ConstraintKind, String),
    /// ALTER CHECK or ALTER CONSTRAINT, and whether it is to be enforced.
    Enforce(ConstraintKind, String, bool),
    /// A table option.
    Option(Box<ast::SqlOption>),
    /// CONVERT TO CHARACTER SET. Without a character set, it means that of the database.
    Convert {
        /// The character set.
        charset: Option<String>,
        /// The collation.
        collation: Option<String>,
    },
    /// RENAME TO.
    RenameTable(ObjectName),
    /// FORCE.
    Force,
    /// REMOVE PARTITIONING.
    RemovePartitioning,
    /// DISABLE KEYS or ENABLE KEYS.
    Keys,
    /// ALGORITHM.
    Algorithm(Algorithm),
    /// LOCK.
    Lock(Lock),
}

/// Where a column is put.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Position {
    /// FIRST.
    First,
    /// AFTER this column.
    After(String),
}

/// The kind of constraint that a clause names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConstraintKind {
    /// FOREIGN KEY.
    ForeignKey,
    /// CHECK.
    Check,
    /// CONSTRAINT, which also finds unique and primary keys.
    Any,
}

/// The value of ALGORITHM.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Algorithm {
    /// DEFAULT.
    #[default]
    Default,
    /// INSTANT: no row may be read.
    Instant,
    /// INPLACE.
    Inplace,
    /// COPY: the table is rebuilt.
    Copy,
}

/// The value of LOCK.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Lock {
    /// DEFAULT.
    #[default]
    Default,
    /// NONE.
    None,
    /// SHARED or EXCLUSIVE.
    Writes,
}

impl Algorithm {
    pub(crate) fn from_name(name: &str) -> Result<Algorithm, SqlError> {
        match name.to_lowercase().as_str() {
            "default" => Ok(Algorithm::Default),
            "instant" => Ok(Algorithm::Instant),
            "inplace" => Ok(Algorithm::Inplace),
            "copy" => Ok(Algorithm::Copy),
            _ => Err(SqlError::new(codes::UNKNOWN_ALGORITHM, format!("Unknown ALGORITHM '{name}'"))),
        }
    }
}

impl Lock {
    pub(crate) fn from_name(name: &str) -> Result<Lock, SqlError> {
        match name.to_lowercase().as_str() {
            "default" => Ok(Lock::Default),
            "none" => Ok(Lock::None),
            "shared" | "exclusive" => Ok(Lock::Writes),
            _ => Err(SqlError::new(codes::UNKNOWN_LOCK, format!("Unknown LOCK type '{name}'"))),
        }
    }
}

/// Clauses that MySQL has and Twofold does not, by their first words.
const REFUSED: [&str; 17] = [
    "add partition",
    "drop partition",
    "truncate partition",
    "coalesce partition",
    "reorganize partition",
    "exchange partition",
    "analyze partition",
    "check partition",
    "optimize partition",
    "rebuild partition",
    "repair partition",
    "discard",
    "import",
    "order by",
    "with validation",
    "without validation",
    "secondary_load",
];

/// Why a statement cannot be read.
pub(super) enum Invalid {
    Syntax(ParserError),
    Refused(SqlError),
}

impl From<ParserError> for Invalid {
    fn from(error: ParserError) -> Invalid {
        Invalid::Syntax(error)
    }
}

impl From<SqlError> for Invalid {
    fn from(error: SqlError) -> Invalid {
        Invalid::Refused(error)
    }
}

/// Whether the tokens are a statement that [`parse`] reads.
pub(super) fn is_alter(tokens: &[TokenWithSpan]) -> bool {
    let [first, second, ..] = tokens else { return false };
    let is = |verb: &str, objects: &[&str]| {
        is_word(&first.token, verb) && objects.iter().any(|object| is_word(&second.token, object))
    };
    is("alter", &["table", "database"])
        || is("drop", &["index"])
        || ["rename", "optimize"].iter().any(|verb| is_word(&first.token, verb))
}

pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Alter, Invalid> {
    let mut reader = Reader(parser);
    if reader.take("alter table") {
        reader.refuse_conditions()?;
        Ok(Alter::Table(reader.table()?, reader.clauses()?))
    } else if reader.take("alter database") {
        reader.database()
    } else if reader.take("drop index") {
        reader.drop_index()
    } else if reader.take("rename") {
        reader.expect_any(&["TABLE", "TABLES"])?;
        let pair = |parser: &mut Parser<'_>| {
            let mut reader = Reader(parser);
            let old = reader.table()?;
            reader.expect_any(&["TO"])?;
            Ok((old, reader.table()?))
        };
        Ok(Alter::Rename(reader.0.parse_comma_separated(pair)?))
    } else {
        reader.expect_any(&["OPTIMIZE"])?;
        // There is no binary log to skip.
        reader.take_any(&["no_write_to_binlog", "local"]);
        reader.expect_any(&["TABLE", "TABLES"])?;
        Ok(Alter::Optimize(reader.0.parse_comma_separated(|parser| parser.parse_object_name(false))?))
    }
}

struct Reader<'r, 'p>(&'r mut Parser<'p>);

impl Reader<'_, '_> {
    /// Whether these words, separated by spaces, come next.
    fn sees(&self, words: &str) -> bool {
        words.split(' ').enumerate().all(|(at, word)| is_word(&self.0.peek_nth_token_ref(at).token, word))
    }

    fn take(&mut self, words: &str) -> bool {
        let found = self.sees(words);
        words.split(' ').filter(|_| found).for_each(|_| self.0.advance_token());
        found
    }

    fn take_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.take(words))
    }

    fn expect_any(&mut self, choices: &[&str]) -> Result<(), ParserError> {
        if self.take_any(choices) { Ok(()) } else { self.expected(&choices.join(" or ")) }
    }

    fn expected<T>(&self, what: &str) -> Result<T, ParserError> {
        self.0.expected_ref(what, self.0.peek_token_ref())
    }

    fn is_at_end(&self) -> bool {
        self.0.peek_token_ref().token == Token::EOF
    }

    fn name(&mut self) -> Result<String, ParserError> {
        Ok(self.0.parse_identifier()?.value)
    }

    fn table(&mut self) -> Result<ObjectName, ParserError> {
        self.0.parse_object_name(false)
    }

    /// `old TO new`.
    fn renaming(&mut self) -> Result<(String, String), ParserError> {
        let old = self.name()?;
        self.expect_any(&["TO"])?;
        Ok((old, self.name()?))
    }

    /// MariaDB's IF EXISTS and IF NOT EXISTS, which MySQL lacks.
    fn refuse_conditions(&self) -> Result<(), SqlError> {
        match self.sees("if exists") || self.sees("if not exists") {
            true => Err(SqlError::not_supported("IF [NOT] EXISTS in ALTER TABLE or DROP INDEX")),
            false => Ok(()),
        }
    }

    /// The name of the column, index or constraint that a clause changes.
    fn target(&mut self) -> Result<String, Invalid> {
        self.refuse_conditions()?;
        Ok(self.name()?)
    }

    fn database(&mut self) -> Result<Alter, Invalid> {
        let is_option = ["default", "character", "collate"].iter().any(|word| self.sees(word))
            || self.sees("charset")
                && !["default", "character", "collate"]
                    .iter()
                    .any(|word| self.sees(&format!("charset {word}")));
        let name = if is_option { None } else { Some(self.name()?) };
        if self.is_at_end() {
            self.expected::<()>("a database option")?;
        }
        let options = self.0.parse_plain_options()?;
        if self.sees("read only") {
            return Err(SqlError::not_supported("ALTER DATABASE … READ ONLY").into());
        }
        Ok(Alter::Database(name, options))
    }

    fn drop_index(&mut self) -> Result<Alter, Invalid> {
        let mut clauses = vec![Clause::DropIndex(self.target()?)];
        self.expect_any(&["ON"])?;
        let table = self.table()?;
        while let Some(clause) = self.method()? {
            clauses.push(clause);
        }
        Ok(Alter::DropIndex(table, clauses))
    }

    /// ALGORITHM or LOCK, if one comes next.
    fn method(&mut self) -> Result<Option<Clause>, Invalid> {
        let is_algorithm = self.take("algorithm");
        if !is_algorithm && !self.take("lock") {
            return Ok(None);
        }
        _ = self.0.consume_token(&Token::Eq);
        let name = self.name()?;
        Ok(Some(match is_algorithm {
            true => Clause::Algorithm(Algorithm::from_name(&name)?),
            false => Clause::Lock(Lock::from_name(&name)?),
        }))
    }

    fn clauses(&mut self) -> Result<Vec<Clause>, Invalid> {
        let mut clauses = Vec::new();
        let mut more = !self.is_at_end() && !self.sees("remove");
        while more {
            self.clause(&mut clauses)?;
            more = self.0.consume_token(&Token::Comma);
        }
        if self.sees("invisible") {
            return Err(SqlError::not_supported("invisible columns and indexes").into());
        }
        clauses.extend(self.take("remove partitioning").then_some(Clause::RemovePartitioning));
        Ok(clauses)
    }

    /// Reads up to the next comma that separates clauses.
    fn clause(&mut self, clauses: &mut Vec<Clause>) -> Result<(), Invalid> {
        if let Some(words) = REFUSED.iter().find(|words| self.sees(words)) {
            return Err(
                SqlError::not_supported(format_args!("ALTER TABLE … {}", words.to_uppercase())).into()
            );
        }
        let clause = if self.take("add") {
            return self.add(clauses);
        } else if self.take("drop") {
            self.drop()?
        } else if self.take_any(&["modify column", "modify"]) {
            self.refuse_conditions()?;
            let definition = self.0.parse_column_def()?;
            Clause::ChangeColumn(definition.name.value.clone(), Box::new(definition), self.position()?)
        } else if self.take_any(&["change column", "change"]) {
            Clause::ChangeColumn(self.target()?, Box::new(self.0.parse_column_def()?), self.position()?)
        } else if self.take("alter") {
            self.alter()?
        } else if self.take("rename column") {
            self.renaming().map(|(old, new)| Clause::RenameColumn(old, new))?
        } else if self.take_any(&["rename index", "rename key"]) {
            self.renaming().map(|(old, new)| Clause::RenameIndex(old, new))?
        } else if self.take_any(&["rename to", "rename as", "rename"]) {
            Clause::RenameTable(self.table()?)
        } else if self.take("convert to") {
            self.expect_any(&["CHARACTER SET", "CHARSET"])?;
            let charset = if self.take("default") { None } else { Some(self.name()?) };
            Clause::Convert { charset, collation: self.take("collate").then(|| self.name()).transpose()? }
        } else if self.take("force") {
            Clause::Force
        } else if self.take_any(&["disable keys", "enable keys"]) {
            Clause::Keys
        } else if let Some(method) = self.method()? {
            method
        } else {
            return Ok(self.options(clauses)?);
        };
        clauses.push(clause);
        Ok(())
    }

    fn options(&mut self, clauses: &mut Vec<Clause>) -> Result<(), ParserError> {
        let options = super::storage::table_options(self.0)?;
        if options.is_empty() {
            return self.expected("a clause of ALTER TABLE");
        }
        // `sqlparser` also takes a comma after the last option.
        if self.0.get_current_token().token == Token::Comma {
            self.0.prev_token();
        }
        clauses.extend(options.into_iter().map(|option| Clause::Option(Box::new(option))));
        Ok(())
    }

    fn add(&mut self, clauses: &mut Vec<Clause>) -> Result<(), Invalid> {
        let is_column = self.take("column");
        self.refuse_conditions()?;
        if !self.0.consume_token(&Token::LParen) {
            let mut element = self.element(is_column)?;
            if let Clause::AddColumn(_, position) = &mut element {
                *position = self.position()?;
            }
            clauses.push(element);
            return Ok(());
        }
        clauses.extend(self.0.parse_comma_separated(|parser| Reader(parser).element(false))?);
        self.0.expect_token(&Token::RParen)?;
        Ok(())
    }

    /// The definition of a column, an index or a constraint.
    fn element(&mut self, is_column: bool) -> Result<Clause, ParserError> {
        match if is_column { None } else { self.0.parse_optional_table_constraint()? } {
            Some(constraint) => Ok(Clause::Add(Box::new(constraint))),
            None => Ok(Clause::AddColumn(Box::new(self.0.parse_column_def()?), None)),
        }
    }

    fn position(&mut self) -> Result<Option<Position>, ParserError> {
        match self.take("first") {
            true => Ok(Some(Position::First)),
            false => self.take("after").then(|| self.name().map(Position::After)).transpose(),
        }
    }

    fn constraint_kind(&mut self) -> Option<ConstraintKind> {
        let kinds = [
            ("foreign key", ConstraintKind::ForeignKey),
            ("check", ConstraintKind::Check),
            ("constraint", ConstraintKind::Any),
        ];
        kinds.into_iter().find(|(words, _)| self.take(words)).map(|(_, kind)| kind)
    }

    fn drop(&mut self) -> Result<Clause, Invalid> {
        if self.take("primary key") {
            return Ok(Clause::DropIndex("PRIMARY".into()));
        }
        if self.take_any(&["index", "key"]) {
            return self.target().map(Clause::DropIndex);
        }
        if let Some(kind) = self.constraint_kind() {
            return Ok(Clause::DropConstraint(kind, self.target()?));
        }
        self.take("column");
        let name = self.target()?;
        // MySQL accepts these words, and gives them no meaning.
        self.take_any(&["restrict", "cascade"]);
        Ok(Clause::DropColumn(name))
    }

    fn alter(&mut self) -> Result<Clause, Invalid> {
        if self.take("index") {
            let name = self.target()?;
            if self.sees("invisible") {
                return Err(SqlError::not_supported("invisible indexes").into());
            }
            self.expect_any(&["VISIBLE"])?;
            return Ok(Clause::ShowIndex(name));
        }
        if !self.sees("foreign")
            && let Some(kind) = self.constraint_kind()
        {
            let (name, is_enforced) = (self.target()?, !self.take("not"));
            self.expect_any(&["ENFORCED"])?;
            return Ok(Clause::Enforce(kind, name, is_enforced));
        }
        self.take("column");
        let name = self.target()?;
        if self.sees("set visible") || self.sees("set invisible") {
            return Err(SqlError::not_supported("invisible columns").into());
        }
        if self.take("drop default") {
            return Ok(Clause::SetDefault(name, None));
        }
        self.expect_any(&["SET DEFAULT", "DROP DEFAULT"])?;
        Ok(Clause::SetDefault(name, Some(Box::new(self.0.parse_expr()?))))
    }
}
