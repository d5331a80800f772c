//! Views: catalog changes, their rows in `information_schema`, and the privileges of their definers.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
    value::Datum,
};
use twofold_proto::{catalog::sql_view::SqlView, error::ErrorCode, message::CatalogChange};
use twofold_sql_accounts::{
    account::{Account, Grants},
    name::{TableName, quoted},
    privilege::Privilege,
};
use twofold_sql_bind::{
    Binder, PlaceholderTypes, Views,
    information::{self, View},
    tree::{Show, Statement},
    wrong_object,
};
use twofold_sql_exec::{Origin, statement::Compiled};
use twofold_sql_syntax::{Parsed, parse, program::codes::NO_SUCH_DEFINER};

use super::define::check_database;
use crate::{
    MEMCACHED_TABLE, Runner,
    catalog::changed,
    ddl::SchemaChange,
    programs::{Lookup, no_such_definer},
};

pub(crate) type Bound = Result<(Rc<Compiled>, Option<PlaceholderTypes>), SqlError>;

/// What binding has found out about a statement's DEFINER views.
pub(crate) struct ViewUse {
    /// See [`Views::missing_definers`].
    missing: Vec<Account>,
    /// See [`Views::calls_functions`].
    calls_functions: bool,
}

/// A statement that consists of `verb` and the name of a view.
fn about(verb: &str, name: &TableName) -> Result<Parsed, SqlError> {
    parse(&format!("{verb} {}.{}", quoted(&name.database), quoted(&name.table)))
}

impl Runner {
    /// Binds a statement, given the privileges of some definers.
    pub(crate) fn bind_with(
        &self,
        parsed: &Parsed,
        values: &[Datum],
        definers: &BTreeMap<Account, Arc<Grants>>,
    ) -> (Bound, ViewUse) {
        let tables = self.handle().tables();
        let programs = Lookup::new(&tables, &self.thread.programs);
        let used = RefCell::new(BTreeMap::new());
        let find_table = |name: &str| {
            programs.note_table(name);
            let schema = tables.table(name).ok().filter(|_| self.schema_changes.can_see(&self.cx, name))?;
            used.borrow_mut().entry(schema.id).or_insert_with(|| schema.clone());
            Some(schema.clone())
        };
        let find_view = |name: &str| tables.view(name).cloned();
        let views = Views::new(&find_view, definers);
        let binder = Binder::new(&find_table, &self.session, self.programs.statement_time(&self.cx), parsed)
            .with_values(values)
            .with_views(&views)
            .with_programs(&programs)
            .with_allowance(self.share.clone());
        let bound = binder.bind_statement().map(|statement| {
            let origin = Origin {
                catalog: tables.version.number,
                tables: used.take().into_values().collect(),
                is_by_key: Default::default(),
                writes_ranges: Default::default(),
            };
            let mut compiled =
                Compiled::from(statement).with_program_tables(programs.program_tables()).with_origin(origin);
            compiled.warnings = binder.warnings.take();
            compiled.variable_copies = binder.take_variable_copies();
            compiled.time_limit = parsed.time_limit;
            compiled.has_variable_hints = !parsed.variable_hints.is_empty();
            compiled.shares_sources = compiled.is_evaluation() && self.evaluates_with_locks();
            compiled.bound_at = binder.volatile.get().then_some(binder.now);
            (Rc::new(compiled), (!binder.volatile.get()).then(|| binder.placeholder_types()))
        });
        (bound, ViewUse { missing: views.missing_definers(), calls_functions: views.calls_functions() })
    }

    /// Binds a statement whose views have other definers than the user, reading their accounts as they turn up.
    pub(crate) async fn bind_as_definers(&mut self, parsed: &Parsed, values: &[Datum]) -> Bound {
        if self.programs.depth() == 0 {
            self.programs.forget_statement();
        }
        let is_denied = |error: &SqlError| {
            matches!(error.code, codes::VIEW_INVALID | codes::ACCESS_DENIED | NO_SUCH_DEFINER)
        };
        match self.bind_lending(parsed, values, None).await {
            // Unlike in MySQL, a view stays readable for users who could run its query themselves.
            Err(error) if is_denied(&error) && !self.session.has_mysql_rules() => {
                let own = self.session.identity.grants.clone();
                let bound = self.bind_lending(parsed, values, Some(&own)).await;
                bound.map_err(|later| if is_denied(&later) { error } else { later })
            }
            bound => bound,
        }
    }

    /// Binds a statement as if each definer also had the `lent` privileges. Its views then must not call stored functions.
    async fn bind_lending(&mut self, parsed: &Parsed, values: &[Datum], lent: Option<&Grants>) -> Bound {
        let mut definers = BTreeMap::new();
        loop {
            let (bound, ViewUse { missing, calls_functions }) = self.bind_with(parsed, values, &definers);
            if lent.is_some() && calls_functions {
                let text = "A view that calls a stored function has only its definer's privileges";
                return Err(SqlError::new(codes::VIEW_INVALID, text));
            }
            if missing.is_empty() || !bound.as_ref().is_err_and(|error| error.code == codes::VIEW_INVALID) {
                return bound;
            }
            for account in missing {
                let grants = match (self.programs.definer_grants(&self.cx, &account).await?, lent) {
                    (own, Some(lent)) => Arc::new(lent.clone().with(&own.unwrap_or_default())),
                    (own, None) => own.ok_or_else(|| self.orphaned(&account))?,
                };
                definers.insert(account, grants);
            }
        }
    }

    /// The error for a view whose definer does not exist. As in MySQL, only an administrator learns the account's name.
    fn orphaned(&self, definer: &Account) -> SqlError {
        let identity = &self.session.identity;
        if identity.grants.has(Privilege::Super) {
            return no_such_definer(definer);
        }
        let text = format!("Access denied for user {}: the view's definer does not exist", identity.account);
        SqlError::new(codes::ACCESS_DENIED, text)
    }

    /// The views on which the user has a privilege.
    pub(crate) fn permitted_views(&self) -> Vec<(TableName, Arc<SqlView>)> {
        let tables = self.handle().tables();
        let views = tables.views().map(|view| (TableName::from_catalog(&view.name), view.clone()));
        views
            .filter(|(name, _)| self.session.identity.grants.shows_table(&name.database, &name.table))
            .collect()
    }

    /// The rows that views contribute to a table of `information_schema`.
    pub(crate) async fn rows_about_views(
        &mut self,
        table: View,
        reads_definition: bool,
        is_wanted: impl Fn(&TableName) -> bool,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (mut rows, catalog) = (Vec::new(), self.handle().tables());
        let definer = |view: &SqlView| Account::new(&*view.definer_user, &*view.definer_host);
        let trusted: BTreeMap<_, _> =
            catalog.views().map(|view| (definer(view), Grants::everything())).collect();
        for (name, view) in self.permitted_views().into_iter().filter(|(name, _)| is_wanted(name)) {
            match table {
                View::Tables => rows.push(information::views::table_row(&name)),
                View::Views => {
                    // The answer does not depend on the privileges of the user or of any definer.
                    let ours = Runner::of_ours(self.thread.clone());
                    self.breathe().await?;
                    let refusal = ours.bind_with(&about("DELETE FROM", &name)?, &[], &trusted).0.err();
                    let is_updatable = refusal.is_none_or(|error| error.code == codes::DELETE_FROM_JOIN_VIEW);
                    let (identity, mut view) = (&self.session.identity, SqlView::clone(&view));
                    let held = identity.grants.on_table(&name.database, &name.table);
                    let is_definer = identity.account == definer(&view);
                    if !is_definer && !held.contains(Privilege::Select | Privilege::ShowView) {
                        information::views::hide_query(&mut view);
                    } else if reads_definition {
                        view.query = ours.view_definition(&name, &view)?;
                    }
                    rows.push(information::views::view_row(&name, &view, is_updatable));
                }
                View::Columns => rows.extend(self.view_column_rows(&name).await?),
                _ => break,
            }
        }
        Ok(rows)
    }

    fn view_definition(&self, name: &TableName, view: &SqlView) -> Result<String, SqlError> {
        let (tables, parsed, definers) = (self.handle().tables(), parse("DO 0")?, BTreeMap::new());
        let programs = Lookup::new(&tables, &self.thread.programs);
        let (find_table, find_view) =
            (|name: &str| tables.table(name).ok().cloned(), |name: &str| tables.view(name).cloned());
        let views = Views::new(&find_view, &definers);
        let binder = Binder::new(&find_table, &self.session, self.programs.statement_time(&self.cx), &parsed);
        Ok(binder.with_views(&views).with_programs(&programs).view_definition(name, view))
    }

    async fn view_column_rows(&mut self, name: &TableName) -> Result<Vec<Vec<Datum>>, SqlError> {
        Ok(match self.probe("DESCRIBE", name).await?.as_deref().map(|compiled| &**compiled) {
            Some(Statement::Show(show)) if let Show::DescribeView(columns, ..) = &**show => {
                information::defined_column_rows(name, columns)
            }
            // As in MySQL, an invalid view has no columns.
            _ => Vec::new(),
        })
    }

    /// Binds a statement about a view without running it; `None` if the binder refuses it.
    async fn probe(&mut self, verb: &str, name: &TableName) -> Result<Option<Rc<Compiled>>, SqlError> {
        self.breathe().await?;
        match self.bind_as_definers(&about(verb, name)?, &[]).await {
            Ok((statement, _)) => Ok(Some(statement)),
            Err(error) if error.failure.is_some() => Err(error),
            Err(_) => Ok(None),
        }
    }
}

impl SchemaChange<'_> {
    /// CREATE VIEW and ALTER VIEW.
    pub(crate) async fn create_view(&self, view: &SqlView, replace: bool) -> Result<(), SqlError> {
        let name = TableName::from_catalog(&view.name);
        check_database(self.handle(), &name.database).await?;
        let exists = || match replace {
            true => wrong_object(&name, "VIEW"),
            false => SqlError::new(codes::TABLE_EXISTS, format!("Table '{}' already exists", name.table)),
        };
        // If that table was dropped, an API node must be able to create it again in order to start.
        if view.name == MEMCACHED_TABLE {
            return Err(exists());
        }
        let change = CatalogChange::CreateView { view: view.clone(), replace };
        changed(self.handle(), change).await.map_err(|error| match error.code {
            ErrorCode::TableExists => exists(),
            _ => error.into(),
        })
    }

    /// DROP VIEW. If it fails for one name, it drops nothing.
    pub(crate) async fn drop_views(
        &self,
        names: &[TableName],
        if_exists: bool,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let tables = self.handle().tables();
        let (views, others): (Vec<_>, Vec<_>) =
            names.iter().partition(|name| tables.view(&name.catalog()).is_some());
        if let Some(table) = others.iter().find(|name| tables.table(&name.catalog()).is_ok()) {
            return Err(wrong_object(table, "VIEW"));
        }
        for name in others {
            let error = SqlError::new(codes::NO_TABLE_TO_DROP, format!("Unknown table '{name}'"));
            if !if_exists {
                return Err(error);
            }
            context.warnings.borrow_mut().push(Level::Note, error);
        }
        let drops = views.into_iter().map(|view| CatalogChange::DropView(view.catalog())).collect();
        Ok(super::define::drop_all(self.handle(), drops).await?)
    }
}
