//! Chooses the `Com_` status variable that counts a statement.

use twofold_proto::catalog::stored_program::ProgramKind;

use super::{
    Syntax,
    ast::{Body, NewRows, Transaction},
    program::ProgramSyntax,
    scanner::Scanner,
    show::Subject,
};
use crate::counter::Counter;

/// The first words of the statements whose syntax tree does not decide. The first match counts.
const FIRST_WORDS: &[(&str, Counter)] = &[
    ("ALTER DATABASE", Counter::AlterDb),
    ("ALTER FUNCTION", Counter::AlterFunction),
    ("ALTER INSTANCE", Counter::AlterInstance),
    ("ALTER PROCEDURE", Counter::AlterProcedure),
    ("ALTER SCHEMA", Counter::AlterDb),
    ("ALTER TABLE", Counter::AlterTable),
    ("ALTER USER", Counter::AlterUser),
    ("ANALYZE", Counter::Analyze),
    ("BEGIN", Counter::Begin),
    ("CALL", Counter::CallProcedure),
    ("CHECK", Counter::Check),
    ("COMMIT", Counter::Commit),
    ("CREATE DATABASE", Counter::CreateDb),
    ("CREATE INDEX", Counter::CreateIndex),
    ("CREATE SCHEMA", Counter::CreateDb),
    ("CREATE TABLE", Counter::CreateTable),
    ("CREATE TEMPORARY", Counter::CreateTable),
    ("CREATE TEMP", Counter::CreateTable),
    ("CREATE UNIQUE", Counter::CreateIndex),
    ("CREATE USER", Counter::CreateUser),
    ("DO", Counter::Do),
    ("DROP DATABASE", Counter::DropDb),
    ("DROP FUNCTION", Counter::DropFunction),
    ("DROP INDEX", Counter::DropIndex),
    ("DROP PROCEDURE", Counter::DropProcedure),
    ("DROP SCHEMA", Counter::DropDb),
    ("DROP TABLES", Counter::DropTable),
    ("DROP TABLE", Counter::DropTable),
    ("DROP TEMPORARY", Counter::DropTable),
    ("DROP TRIGGER", Counter::DropTrigger),
    ("DROP USER", Counter::DropUser),
    ("DROP VIEW", Counter::DropView),
    ("FLUSH", Counter::Flush),
    ("GET", Counter::GetDiagnostics),
    ("GRANT", Counter::Grant),
    ("KILL", Counter::Kill),
    ("LOAD", Counter::Load),
    ("LOCK", Counter::LockTables),
    ("OPTIMIZE", Counter::Optimize),
    ("RELEASE", Counter::ReleaseSavepoint),
    ("RENAME", Counter::RenameTable),
    ("REPAIR", Counter::Repair),
    ("RESIGNAL", Counter::Resignal),
    ("REVOKE", Counter::Revoke),
    ("ROLLBACK", Counter::Rollback),
    ("SAVEPOINT", Counter::Savepoint),
    ("SET PASSWORD", Counter::SetPassword),
    ("SET", Counter::SetOption),
    ("SHOW BINARY", Counter::ShowBinaryLogStatus),
    ("SHOW CHARACTER", Counter::ShowCharsets),
    ("SHOW CHARSET", Counter::ShowCharsets),
    ("SHOW CHAR", Counter::ShowCharsets),
    ("SHOW COLLATION", Counter::ShowCollations),
    ("SHOW COUNT", Counter::Select),
    ("SHOW CREATE DATABASE", Counter::ShowCreateDb),
    ("SHOW CREATE FUNCTION", Counter::ShowCreateFunc),
    ("SHOW CREATE PROCEDURE", Counter::ShowCreateProc),
    ("SHOW CREATE SCHEMA", Counter::ShowCreateDb),
    ("SHOW CREATE TABLE", Counter::ShowCreateTable),
    ("SHOW CREATE TRIGGER", Counter::ShowCreateTrigger),
    ("SHOW CREATE USER", Counter::ShowCreateUser),
    ("SHOW CREATE VIEW", Counter::ShowCreateTable),
    ("SHOW ENGINES", Counter::ShowStorageEngines),
    ("SHOW ENGINE", Counter::ShowEngineStatus),
    ("SHOW ERRORS", Counter::ShowErrors),
    ("SHOW EVENTS", Counter::ShowEvents),
    ("SHOW FULL PROCESSLIST", Counter::ShowProcesslist),
    ("SHOW FULL TRIGGERS", Counter::ShowTriggers),
    ("SHOW FUNCTION", Counter::ShowFunctionStatus),
    ("SHOW GRANTS", Counter::ShowGrants),
    ("SHOW MASTER", Counter::ShowBinaryLogStatus),
    ("SHOW OPEN", Counter::ShowOpenTables),
    ("SHOW PLUGINS", Counter::ShowPlugins),
    ("SHOW PRIVILEGES", Counter::ShowPrivileges),
    ("SHOW PROCEDURE", Counter::ShowProcedureStatus),
    ("SHOW PROCESSLIST", Counter::ShowProcesslist),
    ("SHOW REPLICAS", Counter::ShowReplicas),
    ("SHOW REPLICA", Counter::ShowReplicaStatus),
    ("SHOW SLAVE HOSTS", Counter::ShowReplicas),
    ("SHOW SLAVE STATUS", Counter::ShowReplicaStatus),
    ("SHOW STORAGE", Counter::ShowStorageEngines),
    ("SHOW TABLE", Counter::ShowTableStatus),
    ("SHOW TRIGGERS", Counter::ShowTriggers),
    ("SHOW WARNINGS", Counter::ShowWarnings),
    ("SIGNAL", Counter::Signal),
    ("START", Counter::Begin),
    ("TRUNCATE", Counter::Truncate),
    ("UNLOCK", Counter::UnlockTables),
    ("USE", Counter::ChangeDb),
];

/// The counter of a valid statement with this text.
pub(super) fn of(text: &str, statement: &Syntax) -> Option<Counter> {
    let by_words = || Scanner::of(text).choose(FIRST_WORDS);
    Some(match statement.explained() {
        // Some forms of SHOW are parsed into queries.
        Syntax::Query(_) if !Scanner::of(text).is("SHOW") => Counter::Select,
        Syntax::Insert(insert) => {
            let selects =
                matches!(&insert.source, NewRows::Query(rows) if !matches!(rows.body, Body::Values(_)));
            match (insert.replaces, selects) {
                (false, false) => Counter::Insert,
                (false, true) => Counter::InsertSelect,
                (true, false) => Counter::Replace,
                (true, true) => Counter::ReplaceSelect,
            }
        }
        Syntax::Update(update) if update.tables.joins.is_empty() => Counter::Update,
        Syntax::Update(_) => Counter::UpdateMulti,
        Syntax::Delete(delete) if delete.targets.is_empty() => Counter::Delete,
        Syntax::Delete(_) => Counter::DeleteMulti,
        Syntax::Transaction(Transaction::RollbackTo(_)) => Counter::RollbackToSavepoint,
        Syntax::View(_) => Counter::CreateView,
        Syntax::Listing(listing) => match listing.subject {
            Subject::Databases => Counter::ShowDatabases,
            Subject::Tables { .. } => Counter::ShowTables,
            Subject::Columns { .. } => Counter::ShowFields,
            Subject::Index(_) => Counter::ShowKeys,
            Subject::Variables { .. } => Counter::ShowVariables,
            Subject::Status { .. } => Counter::ShowStatus,
            _ => return by_words(),
        },
        Syntax::Program(program) if let ProgramSyntax::Create(definition) = &**program => {
            match definition.kind {
                ProgramKind::Procedure => Counter::CreateProcedure,
                ProgramKind::Function => Counter::CreateFunction,
                ProgramKind::Trigger => Counter::CreateTrigger,
                ProgramKind::Event => return by_words(),
            }
        }
        _ => return by_words(),
    })
}
