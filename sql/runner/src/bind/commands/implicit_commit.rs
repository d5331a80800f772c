//! What a statement does to the open transaction although it cannot be bound.

use sqlparser::ast::{ColumnDef, ColumnOption, Expr, Statement as Ast, Value};
use twofold_expr::error::{SqlError, codes};

use crate::{
    bind::{Binder, TableName},
    parse::{
        Parsed, Syntax,
        alter::{Alter, Clause},
        column::Attribute,
        program::ProgramSyntax,
        show::Subject,
    },
    privilege::Privilege,
};

/// The errors that MySQL finds while it parses a statement, and so before the implicit commit.
const PARSER_ERRORS: &[u16] = &[
    1046, 1059, 1063, 1064, 1066, 1101, 1103, 1115, 1221, 1235, 1253, 1273, 1286, 1294, 1302, 1350, 1351,
    1425, 1426, 1427, 1439,
];

fn is_from_parser(parsed: &Parsed, error: &SqlError) -> bool {
    // The limit of CHAR is fixed, whereas that of VARCHAR depends on the table's character set.
    PARSER_ERRORS.contains(&error.number())
        || error.code == codes::COLUMN_TOO_LONG
            && error.text.ends_with("(max = 255); use BLOB or TEXT instead")
        || error.code == codes::INVALID_DEFAULT
            && defined_columns(parsed).into_iter().any(|column| {
                error.text.ends_with(&format!(" '{}'", column.name.value)) && has_misplaced_default(column)
            })
}

fn defined_columns(parsed: &Parsed) -> Vec<&ColumnDef> {
    match &parsed.statement {
        Syntax::Tree(statement) if let Ast::CreateTable(create) = &**statement => {
            create.columns.iter().collect()
        }
        Syntax::Alter(alter) if let Alter::Table(_, clauses) = &**alter => clauses
            .iter()
            .filter_map(|clause| match clause {
                Clause::AddColumn(column, _) | Clause::ChangeColumn(_, column, _) => Some(&**column),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Whether a column's invalid default is wrong by its form. MySQL converts a literal to the column's type only after the commit.
fn has_misplaced_default(column: &ColumnDef) -> bool {
    column.options.iter().any(|option| match &option.option {
        ColumnOption::Default(Expr::Value(literal)) => literal.value == Value::Null,
        ColumnOption::Default(default) => matches!(default, Expr::Function(_)),
        other => Attribute::of(other) == Some(Attribute::AutoIncrement),
    })
}

/// How a statement that the binder has refused ends the open transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImplicitCommit {
    /// The transaction stays open.
    None,
    /// It is committed.
    Commit,
    /// It is committed, and the locks of LOCK TABLES are released.
    CommitAndUnlock,
}

impl Parsed {
    /// Whether it creates, changes or drops a database or an object in one, other than a temporary table.
    pub(crate) fn is_schema_change(&self) -> bool {
        match &self.statement {
            _ if let Some(command) = &self.command => command.is_schema_change(),
            Syntax::Tree(statement) => match &**statement {
                Ast::CreateTable(create) => !create.temporary,
                Ast::Drop { temporary, .. } => !temporary,
                other => matches!(
                    other,
                    Ast::CreateDatabase { .. } | Ast::CreateIndex(_) | Ast::Truncate(_) | Ast::CreateView(_)
                ),
            },
            Syntax::CreateAs(create) => create.create.is_schema_change(),
            Syntax::Program(syntax) => {
                matches!(
                    **syntax,
                    ProgramSyntax::Create(_) | ProgramSyntax::Alter(..) | ProgramSyntax::Drop(..)
                )
            }
            Syntax::View(_) | Syntax::Alter(_) => true,
            Syntax::Analyze(_) | Syntax::Flush(_) | Syntax::Listing(_) => false,
            Syntax::Account(_) | Syntax::Do(_) | Syntax::Load(_) => false,
        }
    }
}

impl ImplicitCommit {
    /// That of a statement whose binding has failed with this error.
    pub fn of(parsed: &Parsed, error: &SqlError) -> ImplicitCommit {
        let commits = match &parsed.statement {
            _ if is_from_parser(parsed, error) => false,
            _ if let Some(command) = &parsed.command => command.is_schema_change(),
            Syntax::Tree(statement) if matches!(**statement, Ast::LockTables { .. }) => {
                return ImplicitCommit::CommitAndUnlock;
            }
            Syntax::CreateAs(create) => return ImplicitCommit::of(&create.create, error),
            Syntax::Analyze(_) | Syntax::Flush(_) => true,
            Syntax::Listing(listing) => {
                matches!(listing.subject, Subject::Maintenance { .. })
            }
            _ => parsed.is_schema_change(),
        };
        if commits { ImplicitCommit::Commit } else { ImplicitCommit::None }
    }
}

impl Binder<'_> {
    /// The tables that a RENAME TABLE must wait for before it reports `error`, because the holder of their locks may remove the
    /// cause. gh-ost depends on this: it drops the table that has the new name, and then unlocks the old one.
    pub(crate) fn awaited_before(&self, error: &SqlError) -> Vec<TableName> {
        match &self.parsed.statement {
            Syntax::Alter(alter)
                if error.code == codes::TABLE_EXISTS
                    && let Alter::Rename(pairs) = &**alter =>
            {
                let sources = pairs.iter().map(|(from, _)| self.changed(from));
                let is_allowed = |name: &TableName| {
                    self.session.require_on_table(Privilege::Alter | Privilege::Drop, name).is_ok()
                };
                sources.flatten().filter(is_allowed).collect()
            }
            _ => Vec::new(),
        }
    }
}
