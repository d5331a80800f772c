//! Chooses the rule for a statement by its first words.

use twofold_expr::error::{SqlError, codes};

use super::{ExplainFormat, Parse, Parser, Syntax, ast::KeyKind, program::ProgramSyntax};

/// The first words of MySQL's statements that Twofold does not have.
const REFUSED: [&str; 22] = [
    "BINLOG",
    "CACHE INDEX",
    "CHANGE",
    "CLONE",
    "HANDLER",
    "HELP",
    "IMPORT TABLE",
    "INSTALL",
    "LOCK INSTANCE",
    "PURGE",
    "RESET BINARY LOGS",
    "RESET MASTER",
    "RESET REPLICA",
    "RESET SLAVE",
    "RESTART",
    "SHUTDOWN",
    "START GROUP_REPLICATION",
    "START REPLICA",
    "STOP",
    "UNINSTALL",
    "UNLOCK INSTANCE",
    "XA",
];

/// The kinds of object that Twofold cannot create, alter or drop.
const REFUSED_OBJECTS: [&str; 8] = [
    "AGGREGATE FUNCTION",
    "LOGFILE GROUP",
    "OR REPLACE SPATIAL REFERENCE SYSTEM",
    "RESOURCE GROUP",
    "SERVER",
    "SPATIAL REFERENCE SYSTEM",
    "TABLESPACE",
    "UNDO TABLESPACE",
];

type Rule = fn(&mut Parser<'_>) -> Parse<Syntax>;

/// The first words of each other statement, and the rule for the rest of it. The first match counts.
const STATEMENTS: &[(&str, Rule)] = &[
    ("ALTER DATABASE", |parser| parser.alter_database()),
    ("ALTER INSTANCE", |parser| parser.alter_instance()),
    ("ALTER SCHEMA", |parser| parser.alter_database()),
    ("ALTER TABLE", |parser| parser.alter_table()),
    ("ALTER USER", |parser| parser.alter_user()),
    ("ALTER", |parser| parser.alter_other()),
    ("ANALYZE", |parser| parser.analyze()),
    ("BEGIN", |parser| parser.begin(true)),
    ("CALL", |parser| parser.call_procedure()),
    ("CHECK", |parser| parser.check_tables()),
    ("CHECKSUM", |parser| parser.checksum_tables()),
    ("COMMIT", |parser| parser.commit()),
    ("CREATE DATABASE", |parser| parser.create_database()),
    ("CREATE INDEX", |parser| parser.create_index(KeyKind::Plain)),
    ("CREATE ROLE", |parser| parser.create_role()),
    ("CREATE SCHEMA", |parser| parser.create_database()),
    ("CREATE TABLE", |parser| parser.create_table(false)),
    ("CREATE TEMP TABLE", |parser| parser.create_table(true)),
    ("CREATE TEMPORARY TABLE", |parser| parser.create_table(true)),
    ("CREATE UNIQUE INDEX", |parser| parser.create_index(KeyKind::Unique)),
    ("CREATE USER", |parser| parser.create_user()),
    ("CREATE", |parser| parser.create_other()),
    ("DEALLOCATE", |_| Err(not_preparable())),
    ("DESC", |parser| parser.explain()),
    ("DESCRIBE", |parser| parser.explain()),
    ("DO", |parser| parser.do_expressions()),
    ("DROP INDEX", |parser| parser.drop_index()),
    ("DROP PREPARE", |_| Err(not_preparable())),
    ("DROP ROLE", |parser| parser.drop_role()),
    ("DROP USER", |parser| parser.drop_user()),
    ("DROP", |parser| parser.drop_other()),
    ("EXECUTE", |_| Err(not_preparable())),
    ("EXPLAIN", |parser| parser.explain()),
    ("FLUSH", |parser| parser.flush()),
    ("GET", |parser| parser.get_diagnostics()),
    ("GRANT", |parser| parser.grant()),
    ("KILL", |parser| parser.kill()),
    ("LOAD", |parser| parser.load_data()),
    ("LOCK", |parser| parser.lock_tables()),
    ("OPTIMIZE", |parser| parser.optimize()),
    ("PREPARE", |_| Err(not_preparable())),
    ("RELEASE", |parser| parser.release_savepoint()),
    ("RENAME USER", |parser| parser.rename_users()),
    ("RENAME", |parser| parser.rename_tables()),
    ("REPAIR", |parser| parser.repair_tables()),
    ("RESET PERSIST", |parser| parser.reset_persist()),
    ("RESIGNAL", |parser| parser.signal(true)),
    ("REVOKE", |parser| parser.revoke()),
    ("ROLLBACK", |parser| parser.rollback()),
    ("SAVEPOINT", |parser| parser.savepoint()),
    ("SET PASSWORD", |parser| parser.set_password()),
    ("SET", |parser| parser.set()),
    ("SHOW", |parser| parser.show()),
    ("SIGNAL", |parser| parser.signal(false)),
    ("START TRANSACTION", |parser| parser.begin(false)),
    ("TRUNCATE", |parser| parser.truncate()),
    ("UNLOCK", |parser| parser.unlock_tables()),
    ("USE", |parser| parser.name_or_string().map(Syntax::Use)),
];

fn not_preparable() -> SqlError {
    SqlError::new(
        codes::NOT_PREPARABLE,
        "This command is not supported in the prepared statement protocol yet",
    )
}

impl Parser<'_> {
    pub(super) fn statement(&mut self) -> Parse<Syntax> {
        if self.starts_data_statement() {
            return self.data_statement();
        }
        self.refuse_named("", &REFUSED)?;
        match self.choose(STATEMENTS) {
            Some(rule) => rule(self),
            None => Err(self.wanted("a statement")),
        }
    }

    fn starts_data_statement(&self) -> bool {
        self.is_any(&["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "(", "TABLE", "VALUES"])
    }

    /// A query or a write.
    fn data_statement(&mut self) -> Parse<Syntax> {
        if let Some(verb) = self.take_one(&["INSERT", "REPLACE"]) {
            return self.insert(verb == "REPLACE");
        }
        let with = self.with()?;
        match self.take_one(&["UPDATE", "DELETE"]) {
            Some("UPDATE") => self.update(with),
            Some(_) => self.delete(with),
            None => self.outermost_query(with),
        }
    }

    /// EXPLAIN of a statement, or DESCRIBE of a table.
    fn explain(&mut self) -> Parse<Syntax> {
        let analyzes = self.take("ANALYZE");
        let format =
            self.after("FORMAT =", |parser| match parser.name_or_string()?.to_uppercase().as_str() {
                "TRADITIONAL" => Ok(ExplainFormat::Traditional),
                "JSON" => Ok(ExplainFormat::Json),
                "TREE" => Ok(ExplainFormat::Tree),
                other => Err(SqlError::not_supported(format_args!("EXPLAIN FORMAT={other}"))),
            })?;
        self.refuse_named("EXPLAIN ", &["INTO", "FOR CONNECTION", "FOR DATABASE", "FOR SCHEMA"])?;
        if !analyzes && format.is_none() && (!self.starts_data_statement() || self.advanced().is_at_end()) {
            return self.describe();
        }
        let statement = Box::new(self.data_statement()?);
        if !self.parsed.into.is_empty() {
            return Err(SqlError::not_supported("EXPLAIN of SELECT INTO"));
        }
        Ok(Syntax::Explain { statement, analyzes, format })
    }

    /// As in MySQL, the expressions of DO may have aliases.
    fn do_expressions(&mut self) -> Parse<Syntax> {
        let item = |parser: &mut Self| {
            let expr = parser.expr()?;
            parser.column_alias().map(|_| expr)
        };
        self.list(item).map(Syntax::Do)
    }

    fn create_other(&mut self) -> Parse<Syntax> {
        self.refuse_named("CREATE ", &REFUSED_OBJECTS)?;
        self.refuse(&["OR REPLACE TABLE"], "CREATE OR REPLACE")?;
        if self.advanced().is("INDEX")
            && let Some(method) = self.search_kind()
        {
            self.expect("INDEX")?;
            return self.create_index(KeyKind::Search(method));
        }
        self.create_view()
    }

    fn alter_other(&mut self) -> Parse<Syntax> {
        self.refuse_named("ALTER ", &REFUSED_OBJECTS)?;
        match self.program_kind() {
            Some(kind) => self.alter_program(kind),
            None => self.alter_view(),
        }
    }

    fn drop_other(&mut self) -> Parse<Syntax> {
        self.refuse_named("DROP ", &REFUSED_OBJECTS)?;
        if self.take("EVENT") {
            let (if_exists, name) = (self.take("IF EXISTS"), self.program_name()?);
            return Ok(Syntax::DropEvent(name, if_exists));
        }
        let Some(kind) = self.program_kind() else { return self.drop_objects() };
        let if_exists = self.take("IF EXISTS");
        Ok(ProgramSyntax::Drop(kind, self.program_name()?, if_exists).into_syntax())
    }
}
