//! Statements about views: CREATE, ALTER, DROP and SHOW CREATE VIEW.

use twofold_expr::error::{SqlError, codes};
use twofold_proto::catalog::sql_view::{SqlView, VIEW_BYTES_MAX};
use twofold_sql_accounts::{
    account::{Account, Who},
    name::{NAME_MAX, TableName, check_name, quoted},
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::view::{CheckOption, ViewDefinition, ViewMode};

use super::view_text::Style;
use crate::{
    Binder, Define,
    expressions::names::same_name,
    information::views::create_statement,
    queries::view::definer,
    tree::{Show, Statement},
};

/// Error 1347: `name` is not of this kind, which is `VIEW` or `BASE TABLE`.
pub fn wrong_object(name: &TableName, kind: &str) -> SqlError {
    SqlError::new(codes::WRONG_OBJECT, format!("'{name}' is not {kind}"))
}

impl Binder<'_> {
    pub(crate) fn define_view(&self, definition: &ViewDefinition) -> Result<Statement, SqlError> {
        // The definer depends on the account, which cached plans do not distinguish.
        self.volatile.set(true);
        let database = definition.database.clone().map_or_else(|| self.database(), Ok)?;
        let name = self.table_in(database, definition.name.clone())?;
        self.check_changeable(&name.database)?;
        let replace = definition.mode != ViewMode::Create;
        self.session.require_on_table(Privilege::CreateView, &name)?;
        self.session.require_on_table(Privileges::from(Privilege::Drop).when(replace), &name)?;
        name.check_new()?;
        let altered = (definition.mode == ViewMode::Alter).then(|| self.existing_view(&name)).transpose()?;
        let definer = self.new_definer(definition, altered.as_deref())?;
        // The creator's own privileges must suffice, whoever the definer is.
        let current = self.session.database.as_deref();
        let qualifies = current != Some(&name.database);
        let (made, query) =
            self.normalize_query(&name, &definition.query, self.session, current, qualifies)?;
        let columns =
            column_names(&definition.columns, made.columns.iter().map(|(label, _)| label.clone()).collect())?;
        let algorithm = definition.algorithm.or(altered.as_ref().map(|view| &*view.algorithm));
        let connection = self.session.charsets.connection;
        let mut view = SqlView {
            name: name.catalog(),
            query,
            columns,
            lists_columns: !definition.columns.is_empty(),
            collation: connection.name.to_owned(),
            algorithm: algorithm.unwrap_or("UNDEFINED").to_owned(),
            definer_user: definer.user,
            definer_host: definer.host,
            invoker: definition.invoker.or(altered.as_ref().map(|view| view.invoker)).unwrap_or(false),
        };
        if CheckOption::split(&view.query).1.is_some() {
            self.check_updatable(&name, &made, &view.algorithm)?;
        }
        if view.bytes() > VIEW_BYTES_MAX {
            return Err(SqlError::not_supported(format_args!(
                "a view definition of more than {VIEW_BYTES_MAX} bytes"
            )));
        }
        // Rewriting changes the labels of expressions that contain a table name, a `*` or a line break.
        let (stored, _) =
            self.normalize_query(&name, &view.query, self.session, Some(&name.database), false)?;
        view.lists_columns |= !stored.columns.iter().map(|(label, _)| label).eq(&view.columns);
        Ok(Statement::Define(Box::new(Define::CreateView { view, replace })))
    }

    fn new_definer(
        &self,
        definition: &ViewDefinition,
        altered: Option<&SqlView>,
    ) -> Result<Account, SqlError> {
        let identity = &self.session.identity;
        let account = match (&definition.definer, altered) {
            (Some(Who::Account(account)), _) => account.clone(),
            (None, Some(view)) => definer(view),
            _ => identity.account.clone(),
        };
        if account != identity.account && !identity.grants.has(Privilege::Super) {
            let text = format!("Access denied; you need the SUPER privilege to define a view for {account}");
            return Err(SqlError::new(codes::PRIVILEGE_NEEDED, text));
        }
        Ok(account)
    }

    fn existing_view(&self, name: &TableName) -> Result<std::sync::Arc<SqlView>, SqlError> {
        match self.stored_view(name) {
            Some(view) => Ok(view),
            None => self.table_of(name.clone(), None).and_then(|_| Err(wrong_object(name, "VIEW"))),
        }
    }

    /// SHOW CREATE VIEW.
    pub(crate) fn shown_view(&self, name: TableName) -> Result<Show, SqlError> {
        self.require(Privilege::Select, &name)?;
        let view = self.existing_view(&name)?;
        self.require(Privilege::ShowView, &name)?;
        let (statement, collation) = (self.show_create_view(&name, &view), view.collation.clone());
        Ok(Show::CreateView { name: name.table, statement, collation })
    }

    /// A statement that recreates the view from the session's current database.
    fn show_create_view(&self, name: &TableName, view: &SqlView) -> String {
        let (mut shown, mut query) = (quoted(&name.table), view.query.clone());
        let is_elsewhere = self.session.database.as_ref() != Some(&name.database);
        if is_elsewhere {
            shown = format!("{}.{shown}", quoted(&name.database));
        }
        if self.session.has_mysql_rules()
            && let Some((query, lists_columns)) = self.trusting_definers(|| {
                self.canonical_query(name, view, Style::Statement(self.session.database.as_deref()))
            })
        {
            let query = query + CheckOption::split(&view.query).1.map_or("", CheckOption::clause);
            return create_statement(&SqlView { lists_columns, ..view.clone() }, shown, &query);
        }
        if is_elsewhere {
            let qualified = self.trusting_definers(|| {
                self.normalize_query(name, &view.query, &self.session_for(view)?, Some(&name.database), true)
            });
            // An invalid view is shown as it is stored.
            query = qualified.map_or(query, |(_, qualified)| qualified);
        }
        create_statement(view, shown, &query)
    }
}

/// The name of the column with this label, at a position that counts from 1.
pub(super) fn column_name(label: String, position: usize) -> String {
    let is_valid = (1..=NAME_MAX).contains(&label.chars().count()) && !label.ends_with(' ');
    if is_valid { label } else { substitute_name(position) }
}

/// The name of the column at this position if its label is not a valid name.
pub(super) fn substitute_name(position: usize) -> String {
    format!("Name_exp_{position}")
}

/// The names of a view's columns: those listed, or else the query's labels where they are valid names.
fn column_names(listed: &[String], labels: Vec<String>) -> Result<Vec<String>, SqlError> {
    listed.iter().try_for_each(|name| check_name(name))?;
    if !listed.is_empty() && listed.len() != labels.len() {
        let text = "In definition of view, derived table or common table expression, SELECT list and column names list have \
                    different column counts";
        return Err(SqlError::new(codes::NAME_COUNT, text));
    }
    let named = |(label, position)| column_name(label, position);
    let names: Vec<String> =
        if listed.is_empty() { labels.into_iter().zip(1..).map(named).collect() } else { listed.to_vec() };
    for (place, name) in names.iter().enumerate() {
        if names[..place].iter().any(|other| same_name(other, name)) {
            return Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{name}'")));
        }
    }
    Ok(names)
}
