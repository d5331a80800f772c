//! What a statement does to the open transaction although it cannot be bound.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::{name::TableName, privilege::Privilege};
use twofold_sql_syntax::{
    Parsed, Syntax,
    alter::{Alter, Clause},
    ast::{Attribute, ColumnDef, ColumnDefault, Expr, Literal, Transaction},
    show::Subject,
};

use crate::{Binder, definitions::column_def::invalid_default};

/// The errors that MySQL finds while it parses a statement, and so before the implicit commit.
const PARSER_ERRORS: &[u16] = &[
    1046, 1059, 1063, 1064, 1066, 1101, 1103, 1115, 1221, 1235, 1253, 1273, 1286, 1294, 1302, 1350, 1351,
    1425, 1426, 1427, 1439,
];

fn is_from_parser(parsed: &Parsed, error: &SqlError) -> bool {
    let columns = defined_columns(parsed);
    // The only types in a query are those of JSON_TABLE.
    let has_only_query = columns.is_empty() && !matches!(parsed.statement, Syntax::Alter(_));
    // The limit of CHAR is fixed, whereas that of VARCHAR depends on the table's character set.
    PARSER_ERRORS.contains(&error.number())
        || error.code == codes::COLUMN_TOO_LONG && has_only_query
        || columns.into_iter().any(|column| {
            error.code == codes::COLUMN_TOO_LONG && column.type_name.exceeds_fixed_length()
                || has_misplaced_default(column) && *error == invalid_default(&column.name)
        })
}

fn defined_columns(parsed: &Parsed) -> Vec<&ColumnDef> {
    match &parsed.statement {
        Syntax::CreateTable(create) => create.columns.iter().collect(),
        Syntax::CreateAs(create) => create.table.columns.iter().collect(),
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
    column.attributes.iter().any(|attribute| match attribute {
        Attribute::Default(ColumnDefault::Value(value)) => {
            matches!(value, Expr::Literal(Literal::Null) | Expr::Call(_))
        }
        other => *other == Attribute::AutoIncrement,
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

impl ImplicitCommit {
    /// That of a statement whose binding has failed with this error.
    pub fn of(parsed: &Parsed, error: &SqlError) -> ImplicitCommit {
        let commits = match &parsed.statement {
            _ if is_from_parser(parsed, error) => false,
            Syntax::Transaction(Transaction::LockTables(_)) => return ImplicitCommit::CommitAndUnlock,
            Syntax::Analyze(_) | Syntax::Flush(_) | Syntax::MaintainPartitions { .. } => true,
            Syntax::Listing(listing) => {
                matches!(listing.subject, Subject::Maintenance { .. })
            }
            other => other.is_schema_change(),
        };
        if commits { ImplicitCommit::Commit } else { ImplicitCommit::None }
    }
}

impl Binder<'_> {
    /// The tables that a RENAME TABLE must wait for before it reports `error`, because the holder of their locks may remove the
    /// cause. gh-ost depends on this: it drops the table that has the new name, and then unlocks the old one.
    pub fn awaited_before(&self, error: &SqlError) -> Vec<TableName> {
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
