//! The privileges that a statement needs on its tables.
//!
//! They are checked while binding. A cached plan is valid only for the grants that it was bound with, so running it checks nothing.

use twofold_expr::{
    error::{SqlError, codes},
    expression::tree::Expr,
};
use twofold_proto::catalog::Purpose;
use twofold_sql_accounts::{
    name::TableName,
    privilege::{Privilege, Privileges},
};

use super::{
    Binder,
    definitions::constraint::Declaration,
    tree::{Apply, BoundTable, From, Made, Order, Output, Rows, Source, What},
};
use crate::{information, system::table::SystemTable};

impl Binder<'_> {
    /// The privileges on the object that a name means in this statement.
    pub(super) fn held(&self, name: &TableName) -> Privileges {
        if self.within.is_none() && self.has_temporary(name) {
            return Privileges::GLOBAL;
        }
        if name.database.eq_ignore_ascii_case(information::DATABASE) || self.is_public(name) {
            return Privilege::Select.into();
        }
        self.granted(name) | self.implied_by_redis(name)
    }

    /// The privileges that were granted on an object of the catalog.
    pub(super) fn granted(&self, name: &TableName) -> Privileges {
        self.session.identity.grants.on_table(&name.database, &name.table)
    }

    /// Whether a name means a system table whose rows depend on the reader, and which therefore needs no privilege.
    pub(super) fn is_public(&self, name: &TableName) -> bool {
        let table = SystemTable::named(name).filter(|table| table.is_public());
        table.is_some_and(|table| table.is_from_mysql() || !self.is_taken(name))
    }

    /// Checks for some privilege in a database.
    pub(super) fn permit(&self, database: &str) -> Result<(), SqlError> {
        self.session.permit(database)
    }

    /// Checks for all of these privileges on a table or a view.
    pub(super) fn require(&self, needed: impl Into<Privileges>, name: &TableName) -> Result<(), SqlError> {
        // CREATE TABLE … SELECT fills its table under a hidden name, which only this session can resolve.
        let filling = (Privilege::Insert | Privilege::Delete).when(Purpose::of(&name.catalog()).is_hidden());
        match needed.into() - filling - self.held(name) {
            Privileges::NONE => Ok(()),
            missing => Err(self.session.table_denied(missing, &name.table)),
        }
    }

    /// The privileges that were granted on some column of a table or a view.
    pub(super) fn held_on_columns(&self, name: &TableName) -> Privileges {
        self.session.identity.grants.on_some_column(&name.database, &name.table)
    }

    /// Lets the statement read a table whose columns have SELECT grants. Each reference to a column is then checked.
    pub(super) fn restrict_to_columns(&self, name: &TableName) -> bool {
        let is_restricted = self.held_on_columns(name).contains(Privilege::Select)
            && !self.held(name).contains(Privilege::Select);
        self.restricted.borrow_mut().extend(is_restricted.then(|| name.clone()));
        is_restricted
    }

    /// Checks for a privilege on a column, or on its whole table.
    pub(super) fn require_on_column(
        &self,
        needed: Privilege,
        name: &TableName,
        column: &str,
    ) -> Result<(), SqlError> {
        let identity = &self.session.identity;
        if self.require(needed, name).is_ok()
            || identity.grants.on_column(&name.database, &name.table, column).contains(needed)
        {
            return Ok(());
        }
        let (command, user, table) = (needed.name(), &identity.said, &name.table);
        let text =
            format!("{command} command denied to user {user} for column '{column}' in table '{table}'");
        Err(SqlError::new(codes::COLUMN_DENIED, text))
    }

    /// Checks a privilege on the columns that a statement assigns, if it has passed [`Binder::require_on_some_column`].
    pub(super) fn require_assigning(
        &self,
        needed: Privilege,
        name: &TableName,
        table: &BoundTable,
        mut columns: impl Iterator<Item = usize>,
    ) -> Result<(), SqlError> {
        if !self.held_on_columns(name).contains(needed) {
            return Ok(());
        }
        columns.try_for_each(|column| self.require_on_column(needed, name, table.column_name(column)))
    }

    /// Like [`Binder::require`], but INSERT and UPDATE on a column of a table suffice.
    pub(super) fn require_on_some_column(
        &self,
        needed: Privileges,
        name: &TableName,
    ) -> Result<(), SqlError> {
        let partial = self.held_on_columns(name) & (Privilege::Insert | Privilege::Update);
        self.require(needed - partial.when(!partial.is_empty() && self.stored_view(name).is_none()), name)
    }

    /// Checks that the user may read a column of a source.
    pub(super) fn require_column(&self, source: &Source, column: usize) -> Result<(), SqlError> {
        match source.view.as_ref().or(source.table().map(|table| &table.name)) {
            Some(name) if self.restricted.borrow().contains(name) => {
                self.require_on_column(Privilege::Select, name, source.name(column))
            }
            _ => Ok(()),
        }
    }

    /// Checks the columns that `*` stands for. As in MySQL, the error does not reveal their names.
    pub(super) fn require_wildcard(&self, from: &From, output: &[Output]) -> Result<(), SqlError> {
        let mut columns = output.iter().filter_map(|item| from.source_of(item.column?));
        match columns.find(|(source, at)| self.require_column(source, *at).is_err()) {
            Some((source, _)) => Err(self.session.table_denied(Privilege::Select.name(), &source.alias)),
            None => Ok(()),
        }
    }

    /// Checks for one of these privileges. `command` names the statement in the error.
    pub(super) fn require_any(
        &self,
        any: Privileges,
        command: &str,
        name: &TableName,
    ) -> Result<(), SqlError> {
        match self.held(name).intersects(any) {
            true => Ok(()),
            false => Err(self.session.table_denied(command, &name.table)),
        }
    }

    /// The name of a table whose definition a SHOW statement reads.
    pub(super) fn shown_table(&self, name: &twofold_sql_syntax::ast::Name) -> Result<TableName, SqlError> {
        let name = self.table_name(name)?;
        self.require_any(Privileges::TABLE, "SHOW", &name).map(|()| name)
    }

    /// Checks for SELECT if a statement that changes `name` reads one of its columns.
    pub(super) fn require_reading<'e>(
        &self,
        name: &TableName,
        table: &BoundTable,
        exprs: impl Iterator<Item = &'e Expr>,
    ) -> Result<(), SqlError> {
        let (width, mut first) = (table.columns.len(), None);
        exprs.for_each(|expr| {
            expr.each_column(&mut |column| first = first.or((column < width).then_some(column)))
        });
        match first.filter(|_| !self.restricted.borrow().contains(name) || self.stored_view(name).is_some()) {
            Some(column) if !self.held(name).contains(Privilege::Select) => {
                let (user, column) = (&self.session.identity.said, table.column_name(column));
                let text = format!(
                    "SELECT command denied to user {user} for column '{column}' in table '{}'",
                    name.table
                );
                Err(SqlError::new(codes::COLUMN_DENIED, text))
            }
            _ => Ok(()),
        }
    }

    /// Checks that FOR UPDATE may lock the rows of a source.
    pub(super) fn require_locking(&self, source: &Source) -> Result<(), SqlError> {
        if let Rows::Made(Made { what: What::Redis(source), .. }) = &source.rows {
            return self.require_redis_locking(source);
        }
        match source.view.as_ref().or(source.table().map(|table| &table.name)) {
            Some(name) if self.held_on_columns(name).contains(Privilege::Update) => Ok(()),
            Some(name) => self.require_any(Privileges::LOCKING, "SELECT with locking clause", name),
            None => Ok(()),
        }
    }

    /// Checks for REFERENCES on the parents of new foreign keys of a table in `database`.
    pub(super) fn require_references(&self, database: &str, list: &[Declaration]) -> Result<(), SqlError> {
        for declaration in list {
            let Declaration::ForeignKey { key, .. } = declaration else { continue };
            let parent = match key.parent.strip_prefix('.') {
                Some(table) => TableName { database: database.to_owned(), table: table.to_owned() },
                None => TableName::from_catalog(&key.parent),
            };
            let grants = &self.session.identity.grants;
            let has_own = |column: &String| {
                grants.on_column(&parent.database, &parent.table, column).contains(Privilege::References)
            };
            if key.parent_columns.is_empty() || !key.parent_columns.iter().all(has_own) {
                self.session.require_on_table(Privilege::References, &parent)?;
            }
        }
        Ok(())
    }
}

/// The expressions with which an UPDATE or DELETE chooses its rows and feeds its correlated subqueries.
pub(super) fn row_expressions<'e>(
    filter: Option<&'e Expr>,
    order: &'e [Order],
    applied: &'e [Apply],
) -> impl Iterator<Item = &'e Expr> {
    let order = order.iter().map(|order| &order.expr);
    filter.into_iter().chain(order).chain(applied.iter().flat_map(Apply::inputs))
}
