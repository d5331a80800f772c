//! Expands a view into a derived table.
//!
//! A binder of its own binds the view's query, so the query sees neither the columns nor the common table expressions of its user.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_expr::{
    charset::Encoding,
    declared::Declared,
    error::{SqlError, codes},
    expression::stored_call::CallingView,
    sql_mode::SqlMode,
    types::SqlType,
};
use twofold_proto::catalog::{Column, DeclaredType, sql_view::SqlView};
use twofold_sql_accounts::{
    account::{Account, Grants, LOCALHOST, ROOT},
    name::{TableName, quoted},
    privilege::Privilege,
};
use twofold_sql_syntax::{
    Parsed, Syntax, ast,
    view::{Edits, parse_query, rewrite},
};

use crate::{
    Binder,
    definitions::{
        create_from::{bare_copy, within_decimal_limits},
        view_definition::Meanings,
    },
    expressions::names::Names,
    session::Session,
    tree::{From, Made, Output, Source, What},
};

/// Bytes of the view queries that one statement parses. Views that use another twice grow exponentially.
const EXPANDED_BYTES_MAX: usize = 2 << 20;

/// The views that one statement can use.
pub struct Views<'a> {
    find: &'a dyn Fn(&str) -> Option<Arc<SqlView>>,
    definers: &'a BTreeMap<Account, Arc<Grants>>,
    missing: RefCell<BTreeSet<Account>>,
    trusts_definers: Cell<bool>,
    calls_functions: Cell<bool>,
    expanded_bytes: Cell<usize>,
}

impl<'a> Views<'a> {
    /// `find` looks up a view by its name in the catalog. `definers` has the current privileges of some accounts; it can start empty.
    pub fn new(
        find: &'a dyn Fn(&str) -> Option<Arc<SqlView>>,
        definers: &'a BTreeMap<Account, Arc<Grants>>,
    ) -> Views<'a> {
        Views {
            find,
            definers,
            missing: RefCell::default(),
            trusts_definers: Cell::new(false),
            calls_functions: Cell::new(false),
            expanded_bytes: Cell::new(0),
        }
    }

    /// The definers whose privileges were unknown. After error 1356, binding may succeed with them.
    pub fn missing_definers(&self) -> Vec<Account> {
        self.missing.borrow().iter().cloned().collect()
    }

    /// Whether a stored function is called within a DEFINER view, and could pass on what that view reads.
    pub fn calls_functions(&self) -> bool {
        self.calls_functions.get()
    }

    fn count(&self, view: &SqlView) -> Result<(), SqlError> {
        self.expanded_bytes.set(self.expanded_bytes.get() + view.query.len());
        if self.expanded_bytes.get() > EXPANDED_BYTES_MAX {
            let text = format!(
                "Too many tables; the views of a statement can expand to at most {EXPANDED_BYTES_MAX} bytes"
            );
            return Err(SqlError::new(codes::TOO_MANY_TABLES, text));
        }
        Ok(())
    }
}

/// The view whose query a binder binds.
pub(crate) struct Within<'a> {
    name: &'a TableName,
    /// The database of unqualified table names.
    pub database: Option<&'a str>,
    outer: Option<&'a Within<'a>>,
    /// Whether the view has SQL SECURITY DEFINER.
    runs_as_definer: bool,
    /// Whether this view, or one around it, has another `collation_connection` than the statement.
    pub changes_collation: bool,
    /// Collects the changes that make the query's text fit for storing.
    edits: Option<&'a RefCell<Edits>>,
    /// Whether unqualified table names get `database` as their qualifier.
    qualifies: bool,
    /// Collects what the query's names mean, for printing it.
    pub meanings: Option<&'a RefCell<Meanings>>,
}

impl Within<'_> {
    /// Whether the query is bound for storing or showing, and not for running.
    pub fn is_definition(&self) -> bool {
        self.edits.is_some()
    }

    fn chain(&self) -> impl Iterator<Item = &Within<'_>> {
        std::iter::successors(Some(self), |within| within.outer)
    }
}

impl<'a> Binder<'a> {
    /// Lets the statement use views.
    #[must_use]
    pub fn with_views(self, views: &'a Views<'a>) -> Binder<'a> {
        Binder { views: Some(views), ..self }
    }

    /// The view that a name means, unless a temporary table shadows it.
    pub(crate) fn stored_view(&self, name: &TableName) -> Option<Arc<SqlView>> {
        self.catalog_view(name).filter(|_| self.within.is_some() || !self.has_temporary(name))
    }

    pub(crate) fn catalog_view(&self, name: &TableName) -> Option<Arc<SqlView>> {
        (self.views?.find)(&name.catalog())
    }

    /// The rows of the view of this name, if there is one.
    pub(crate) fn expand_view(&self, name: &TableName) -> Result<Option<Made>, SqlError> {
        let (Some(views), Some(view)) = (self.views, self.stored_view(name)) else { return Ok(None) };
        if self.within.is_some_and(|within| within.chain().any(|within| within.name == name)) {
            let (database, view) = (quoted(&name.database), quoted(&name.table));
            return Err(SqlError::new(
                codes::VIEW_RECURSIVE,
                format!("{database}.{view} contains view recursion"),
            ));
        }
        self.permit(&name.database)?;
        if matches!(self.parsed.statement, Syntax::Explain { .. })
            && !self.held(name).contains(Privilege::ShowView)
        {
            let text = "EXPLAIN/SHOW can not be issued; lacking privileges for underlying table";
            return Err(SqlError::new(codes::VIEW_NO_EXPLAIN, text));
        }
        views.count(&view)?;
        let session = self.session_for(&view)?;
        let mut within = Within { runs_as_definer: !view.invoker, ..self.enter(name, Some(&name.database)) };
        within.changes_collation |= session.collation() != self.session.collation();
        let bound = self.view_query(&view.query, &session, &within);
        let mut made = bound.map_err(|error| match error.code {
            codes::VIEW_RECURSIVE
            | codes::STACK_OVERRUN
            | codes::TOO_MANY_TABLES
            | codes::UNKNOWN_PARTITION => error,
            _ => invalid(name),
        })?;
        if made.columns.len() != view.columns.len() {
            return Err(invalid(name));
        }
        made.columns.iter_mut().zip(&view.columns).for_each(|(column, name)| column.0.clone_from(name));
        Ok(Some(made))
    }

    pub(crate) fn enter<'w>(&'w self, name: &'w TableName, database: Option<&'w str>) -> Within<'w> {
        Within {
            name,
            database,
            outer: self.within,
            runs_as_definer: false,
            changes_collation: self.within.is_some_and(|outer| outer.changes_collation),
            edits: None,
            qualifies: false,
            meanings: None,
        }
    }

    /// The session in which a view's query is bound. With SQL SECURITY DEFINER, it has only the definer's privileges.
    pub(crate) fn session_for(&self, view: &SqlView) -> Result<Session, SqlError> {
        let mut session = self.session.clone();
        session.charsets.connection = Encoding::from_name(&view.collation)?;
        session.sql_mode = session.sql_mode.without(SqlMode::NO_BACKSLASH_ESCAPES);
        if view.invoker {
            return Ok(session);
        }
        let grants =
            self.definer_grants(view).ok_or_else(|| invalid(&TableName::from_catalog(&view.name)))?;
        (session.identity.account, session.identity.grants) = (definer(view), grants);
        Ok(session)
    }

    /// The privileges of a view's definer. If they are unknown, the statement has to be bound again with them.
    pub(crate) fn definer_grants(&self, view: &SqlView) -> Option<Arc<Grants>> {
        let (definer, views) = (definer(view), self.views?);
        if is_unrestricted(&definer) || views.trusts_definers.get() {
            return Some(Grants::everything());
        }
        // The plan is cached for these privileges, so it lets nobody read more than they could without the view.
        if definer == self.session.identity.account {
            return Some(self.session.identity.grants.clone());
        }
        let Some(known) = views.definers.get(&definer) else {
            views.missing.borrow_mut().insert(definer);
            return None;
        };
        // The definer may lose these before the next statement.
        self.volatile.set(true);
        Some(known.clone())
    }

    /// Binds views as if their definers had all privileges. The result may be described, but must not be run.
    pub(crate) fn trusting_definers<T>(&self, bind: impl FnOnce() -> T) -> T {
        let Some(views) = self.views else { return bind() };
        let was_trusting = views.trusts_definers.replace(true);
        let bound = bind();
        views.trusts_definers.set(was_trusting);
        bound
    }

    /// Describes the view, if any, whose query calls a stored function.
    pub(crate) fn calling_view(&self) -> Option<CallingView> {
        let (within, account) = (self.within?, &self.session.identity.account);
        let is_definer = within.chain().any(|within| within.runs_as_definer);
        // The function can pass on what the view reads, so a cached plan must not outlive the definer's privileges.
        if is_definer && !is_unrestricted(account) {
            self.volatile.set(true);
            self.views.inspect(|views| views.calls_functions.set(true));
        }
        Some(CallingView {
            name: within.chain().last()?.name.catalog(),
            definer: is_definer.then(|| (account.user.clone(), account.host.clone())),
        })
    }

    fn view_query(&self, query: &str, session: &Session, within: &Within<'_>) -> Result<Made, SqlError> {
        self.parsed_view_query(&parse_query(query)?, session, within)
    }

    pub(crate) fn parsed_view_query(
        &self,
        parsed: &Parsed,
        session: &Session,
        within: &Within<'_>,
    ) -> Result<Made, SqlError> {
        let not_a_query =
            || SqlError::new(codes::SYNTAX, "You have an error in your SQL syntax: a view must be a query");
        let Syntax::Query(query) = &parsed.statement else { return Err(not_a_query()) };
        let binder = Binder {
            views: self.views,
            programs: self.programs,
            within: Some(within),
            expansion: self.expansion.clone(),
            ..Binder::new(self.tables, session, self.now, parsed)
        };
        binder.copied.set(self.copied.get());
        let made = binder.copy(|| binder.made(query, &Names::none("from clause")))?;
        self.expansion.adopt(&binder.expansion);
        self.copied.set(binder.copied.get());
        self.calls_functions.update(|calls| calls || binder.calls_functions.get());
        self.count_volatile(binder.volatile_calls.get());
        self.volatile.set(self.volatile.get() || binder.volatile.get());
        Ok(made)
    }

    /// Binds the query of view `name` with `database` as the default, and returns it with its text for storing or showing. That text has
    /// no `*`, and with `qualifies` no unqualified table names.
    pub(crate) fn normalize_query(
        &self,
        name: &TableName,
        query: &str,
        session: &Session,
        database: Option<&str>,
        qualifies: bool,
    ) -> Result<(Made, String), SqlError> {
        let edits = RefCell::default();
        let within = Within { edits: Some(&edits), qualifies, ..self.enter(name, database) };
        let made = self.view_query(query, session, &within)?;
        Ok((made, rewrite(query, &edits.borrow())))
    }

    /// Records a table name of a view's query.
    pub(crate) fn note_table_name(&self, name: &ast::Name) {
        self.note_object(name);
        if let Some(Within { edits: Some(edits), qualifies: true, database: Some(database), .. }) =
            self.within
            && let [table] = &name.0[..]
        {
            edits.borrow_mut().insert(table.start, (table.start, format!("{}.", quoted(database))));
        }
    }

    /// Records the columns that a `*` in a view's query stands for, and returns them.
    pub(super) fn note_wildcard(
        &self,
        item: &ast::SelectItem,
        from: &From,
        columns: Vec<Output>,
    ) -> Vec<Output> {
        let Some(edits) = self.within.and_then(|within| within.edits) else { return columns };
        let ast::SelectItem::All { span, is_keyword, .. } = item else { return columns };
        // The query that stands for a lateral JSON_TABLE is not in the text.
        if span.is_empty() {
            return columns;
        }
        let reference = |(source, column): (&Source, usize)| {
            let is_ambiguous = from.sources.iter().filter(|other| other.alias == source.alias).count() > 1;
            let database = Some(source.database()).filter(|database| is_ambiguous && !database.is_empty());
            let parts: Vec<String> =
                database.into_iter().chain([&*source.alias, source.name(column)]).map(quoted).collect();
            parts.join(".")
        };
        let list: Vec<String> =
            columns.iter().filter_map(|output| from.source_of(output.column?)).map(reference).collect();
        let list = if *is_keyword { format!("SELECT {} FROM", list.join(", ")) } else { list.join(", ") };
        edits.borrow_mut().insert(span.start, (span.end, list));
        columns
    }

    /// The columns of an expanded view, as a table would declare them.
    pub(crate) fn view_columns(&self, made: &Made) -> Vec<Column> {
        let What::Parts(parts) = &made.what else { return Vec::new() };
        let select = &parts[0].select;
        let column = |(place, (name, sql_type)): (usize, &(String, SqlType))| {
            let output = &select.output[place];
            let source = output.column.and_then(|column| select.from.source_of(column));
            let origin =
                source.and_then(|(source, at)| source.origin(at)).map(|(table, at)| table.schema.column(at));
            // Keeps the members and attributes of the type, and drops AUTO_INCREMENT, ON UPDATE and expressions.
            let mut column = origin.map_or_else(
                || Column {
                    collation: self.collation(output.derivation),
                    ..Column::new("", sql_type.column_type())
                },
                bare_copy,
            );
            let is_stored = origin
                .is_some_and(|it| it.declared_type != DeclaredType::Native && SqlType::of(it) == *sql_type);
            let (described, counts) =
                (select.describe(output, *sql_type), origin.is_some_and(|it| it.auto_increment));
            let is_year = crate::expressions::time_call::is_year(&output.expr);
            if is_year {
                column.column_type = SqlType::Year.column_type();
            }
            if !is_stored {
                column.declared_type = match described.details.is_geometry {
                    true => crate::expressions::geometry::type_of(&output.expr),
                    false if is_year => DeclaredType::Year,
                    false => Declared::new(within_decimal_limits(*sql_type)).declared_type(Vec::new()),
                };
            }
            if counts || !is_stored && !described.nullable && !sql_type.is_long() && !sql_type.is_temporal() {
                column.default = self.implied_value(&column).ok();
            }
            Column { name: name.clone(), nullable: described.nullable, ..column }
        };
        made.columns.iter().enumerate().map(column).collect()
    }
}

/// The account of a view's definer.
pub fn definer(view: &SqlView) -> Account {
    Account::new(&*view.definer_user, &*view.definer_host)
}

/// Whether this is the account that can be neither dropped nor restricted.
fn is_unrestricted(account: &Account) -> bool {
    account.user == ROOT && account.host == LOCALHOST
}

/// The error that a statement reports when a function fails in the query of a view.
pub fn error_in_view(view: &CallingView, error: SqlError) -> SqlError {
    match error.code {
        // An error of a data node makes the statement repeat or roll back.
        _ if error.failure.is_some() => error,
        codes::DATABASE_DENIED
        | codes::TABLE_DENIED
        | codes::COLUMN_DENIED
        | codes::ROUTINE_DENIED
        | codes::NO_SUCH_TABLE
        | codes::UNKNOWN_COLUMN
        | codes::UNKNOWN_FUNCTION => invalid(&TableName::from_catalog(&view.name)),
        _ => error,
    }
}

/// The cause is not reported, because it may name objects that the user cannot see.
pub(crate) fn invalid(name: &TableName) -> SqlError {
    let text = format!(
        "View '{name}' references invalid table(s) or column(s) or function(s) or definer/invoker of view lack rights to use them"
    );
    SqlError::new(codes::VIEW_INVALID, text)
}
