//! The canonical text of a view's query, which SHOW CREATE VIEW and `information_schema.views` report.
//!
//! The stored query is bound to learn what its names mean, and then [printed](super::view_text). Dumps recreate views from that
//! text. It is therefore used only if it binds to the same columns, and prints the same again; otherwise the stored text is.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use twofold_expr::{collation, expression::tree::Expr};
use twofold_proto::catalog::sql_view::SqlView;
use twofold_sql_accounts::{account::Grants, name::TableName};
use twofold_sql_syntax::{
    Parsed, ast,
    view::{CheckOption, parse_query},
};

use super::{
    view_statement::{column_name, substitute_name},
    view_text::{Style, ViewText},
};
use crate::{
    Binder,
    expressions::names::{Names, same_name},
    session::Session,
    tree::{Made, Source},
};

/// The column of a table, view or derived table.
#[derive(Debug)]
pub(crate) struct ColumnName {
    /// `None` for an alias of a table, and for a derived table.
    pub database: Option<String>,
    pub table: String,
    pub column: String,
}

impl ColumnName {
    fn new(source: &Source, column: usize) -> ColumnName {
        let unaliased = source.table().map(|table| &table.name).filter(|name| name.table == source.alias);
        ColumnName {
            database: source.view.as_ref().or(unaliased).map(|name| name.database.clone()),
            table: source.alias.clone(),
            column: source.name(column).to_owned(),
        }
    }
}

/// What the names in a syntax tree mean, by the [`address`] of their nodes.
#[derive(Debug, Default)]
pub(crate) struct Meanings {
    /// `None` for a label of a select list.
    pub columns: BTreeMap<usize, Option<ColumnName>>,
    /// Tables, views and stored functions, but not common table expressions or built-in functions.
    pub objects: BTreeMap<usize, TableName>,
    /// The pairs of columns that USING or NATURAL compares.
    pub common_columns: BTreeMap<usize, BTreeMap<[usize; 2], [ColumnName; 2]>>,
    /// The common table expressions that are used.
    pub common_tables: BTreeSet<usize>,
}

/// Identifies a node. Not all nodes have a location in the text.
pub(super) fn address<T>(node: &T) -> usize {
    std::ptr::from_ref(node).addr()
}

/// A query, and the result of binding it.
struct Resolved {
    parsed: Parsed,
    meanings: Meanings,
    made: Made,
}

impl Resolved {
    fn labels(&self) -> impl Iterator<Item = String> {
        self.made.columns.iter().zip(1..).map(|((label, _), position)| column_name(label.clone(), position))
    }

    fn print(&self, view: &SqlView, labels: &[String], style: Style<'_>) -> Option<String> {
        let has_default_collation = view.collation == collation::name(collation::DEFAULT);
        ViewText { parsed: &self.parsed, meanings: &self.meanings, style, has_default_collation }
            .print(labels)
    }
}

impl Binder<'_> {
    fn meanings(&self) -> Option<&RefCell<Meanings>> {
        self.within?.meanings
    }

    /// Records what an expression is bound to, if it is a name.
    #[inline]
    pub(crate) fn note_column(&self, expr: &ast::Expr, bound: &Expr, names: &Names<'_>) {
        if let Some(meanings) = self.meanings() {
            meanings.borrow_mut().note_column(expr, bound, names);
        }
    }

    pub(crate) fn note_object(&self, name: &ast::Name) {
        let Some(meanings) = self.meanings() else { return };
        let (database, table) = match (&name.parts()[..], self.within.and_then(|within| within.database)) {
            (&[database, table], _) | (&[table], Some(database)) => (database.to_owned(), table.to_owned()),
            _ => return,
        };
        meanings.borrow_mut().objects.insert(address(name), TableName { database, table });
    }

    pub(crate) fn note_common_table(&self, table: &ast::CommonTable) {
        self.meanings().map(|meanings| meanings.borrow_mut().common_tables.insert(address(table)));
    }

    /// Records the names in an expression of which only a copy is bound.
    pub(crate) fn note_original(&self, expr: &ast::Expr, sources: &[Source], names: &Names<'_>) {
        if self.meanings().is_some() {
            let star = Vec::from_iter(sources.iter().flat_map(Source::range));
            // After an error, the query cannot be printed.
            let _ = self.expr(expr, &Names { sources, star: &star, ..*names });
        }
    }

    pub(crate) fn note_common_column(
        &self,
        constraint: &ast::JoinCondition,
        sources: &[Source],
        columns: [usize; 2],
    ) {
        let Some(meanings) = self.meanings() else { return };
        let name = |column: usize| {
            let source = sources.iter().find(|source| source.range().contains(&column))?;
            Some(ColumnName::new(source, column - source.offset))
        };
        if let [Some(left), Some(right)] = columns.map(name) {
            meanings
                .borrow_mut()
                .common_columns
                .entry(address(constraint))
                .or_default()
                .insert(columns, [left, right]);
        }
    }

    /// The text for `information_schema.views`, followed by the check option.
    pub fn view_definition(&self, name: &TableName, view: &SqlView) -> String {
        self.trusting_definers(|| self.canonical_query(name, view, Style::Definition)).map_or_else(
            || view.query.clone(),
            |(query, _)| query + CheckOption::split(&view.query).1.map_or("", CheckOption::clause),
        )
    }

    /// The canonical text, and whether it needs a list of the view's columns. `None` if the view is invalid or cannot be printed.
    pub(super) fn canonical_query(
        &self,
        name: &TableName,
        view: &SqlView,
        style: Style<'_>,
    ) -> Option<(String, bool)> {
        // The text is the same for all users who may see it.
        let mut session = self.session_for(view).ok()?;
        session.identity.grants = Grants::everything();
        let stored = self.resolve(name, &view.query, &session, Some(&name.database))?;
        let mut labels: Vec<String> = stored.labels().collect();
        if labels.len() != view.columns.len() {
            return None;
        }
        // Storing a query changes the labels of some expressions. A list that only restores those was not written by the user.
        let is_word =
            |name: &str| name.chars().all(|character| character.is_alphanumeric() || character == '_');
        let is_implied = |((label, column), position): ((&String, &String), usize)| {
            label == column || !is_word(label) && !is_word(column) || *column == substitute_name(position)
        };
        let was_needed = !stored.made.columns.iter().map(|(label, _)| label).eq(&view.columns);
        let lists_columns =
            view.lists_columns && !(was_needed && labels.iter().zip(&view.columns).zip(1..).all(is_implied));
        if !lists_columns {
            labels.clone_from(&view.columns);
        }
        let text = stored.print(view, &labels, style)?;
        let database = match style {
            Style::Definition => Some(&*name.database),
            Style::Statement(current) => current,
        };
        let again = self.resolve(name, &text, &session, database)?;
        let types = |of: &Resolved| -> Vec<_> {
            of.made
                .columns
                .iter()
                .enumerate()
                .map(|(at, (_, sql_type))| (*sql_type, of.made.derivation(at).collation(session.collation())))
                .collect()
        };
        let qualified = |of: &Resolved| of.print(view, &labels, Style::Statement(None));
        (types(&again) == types(&stored) && qualified(&again)? == qualified(&stored)?)
            .then_some((text, lists_columns))
    }

    fn resolve(
        &self,
        name: &TableName,
        query: &str,
        session: &Session,
        database: Option<&str>,
    ) -> Option<Resolved> {
        let (parsed, meanings) = (parse_query(query).ok()?, RefCell::default());
        // A binder of its own keeps each attempt within the limits of one statement.
        let binder = Binder {
            views: self.views,
            programs: self.programs,
            ..Binder::new(self.tables, session, self.now, self.parsed)
        };
        let mut within = binder.enter(name, database);
        within.meanings = Some(&meanings);
        let made = binder.parsed_view_query(&parsed, session, &within).ok()?;
        Some(Resolved { parsed, meanings: meanings.take(), made })
    }
}

impl Meanings {
    #[cold]
    fn note_column(&mut self, expr: &ast::Expr, bound: &Expr, names: &Names<'_>) {
        let ast::Expr::Name(written) = expr else { return };
        // The result of a UNION has no name.
        let is_named = |(source, at): &(&Source, usize)| {
            !source.alias.is_empty() && same_name(source.name(*at), written.last())
        };
        let column = names.referenced(bound).filter(is_named).map(|(source, at)| ColumnName::new(source, at));
        self.columns.insert(address(expr), column);
    }
}
