//! INSERT, UPDATE and DELETE through a view.
//!
//! An UPDATE or DELETE is bound like a query of the view, which is then [merged](super::view_merge) with it. An INSERT is bound
//! against a copy of the table whose columns have the view's names, and the real table takes the copy's place afterwards.

use std::{collections::BTreeSet, sync::Arc};

use twofold_expr::{
    collation::Derivation,
    error::{SqlError, codes},
    expression::tree::Expr,
};
use twofold_proto::catalog::{
    Column, Table,
    schema::{ColumnType, Schema},
};
use twofold_sql_accounts::{
    name::TableName,
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::ast;

use super::{
    modify::not_updatable,
    view_merge::Merged,
    write::{refuse_generated, refuse_reading},
};
use crate::queries::from::selection_of;
use crate::{
    Binder,
    access::row_expressions,
    expressions::{
        names::{Names, same_name},
        subquery::Frame,
    },
    queries::view::invalid,
    tree::{
        BoundTable, Delete, From, Made, Modify, Output, Rows, Select, Source, Statement, Target, Update, What,
    },
};

/// The table behind the view of an INSERT.
pub(crate) struct WrittenView {
    table: BoundTable,
    /// The table columns that the view has, in its order.
    columns: Vec<usize>,
    replaceable: Option<Expr>,
}

impl WrittenView {
    /// Makes a statement that was bound against the renamed copy change the real table.
    pub fn retarget(self, statement: &mut Statement) {
        match statement {
            Statement::Explain(statement, _) => self.retarget(statement),
            Statement::Insert(insert) => (insert.table, insert.replaceable) = (self.table, self.replaceable),
            Statement::Load(load) => {
                (load.insert.table, load.insert.replaceable) = (self.table, self.replaceable)
            }
            _ => {}
        }
    }
}

/// A view that a statement changes.
pub(super) struct TargetView {
    name: TableName,
    pub alias: String,
    made: Made,
    merged: Merged,
}

impl TargetView {
    fn is_join(&self) -> bool {
        self.merged.select.from.sources.len() > 1
    }

    /// The position of the one source that has these columns of the view.
    fn source_of(&self, columns: impl Iterator<Item = usize>) -> Result<usize, SqlError> {
        let (select, mut sources) = (&self.merged.select, BTreeSet::new());
        for column in columns {
            let text = || format!("Column '{}' is not updatable", self.made.columns[column].0);
            let below = select.output[column]
                .column
                .ok_or_else(|| SqlError::new(codes::COLUMN_NOT_UPDATABLE, text()))?;
            sources.insert(select.from.sources.partition_point(|source| source.range().end <= below));
        }
        if sources.len() > 1 {
            let text = format!("Can not modify more than one base table through a join view '{}'", self.name);
            return Err(SqlError::new(codes::VIEW_OF_SEVERAL_TARGETS, text));
        }
        Ok(sources.pop_first().unwrap_or(0))
    }

    /// The table of a source, unless the view's subqueries read it.
    fn table(&self, source: usize) -> Option<&BoundTable> {
        let select = &self.merged.select;
        select.from.sources[source]
            .table()
            .filter(|table| refuse_reading(table, &select.given, &select.applied).is_ok())
    }

    /// The column of a source that each column of the view is.
    fn columns_in(&self, source: usize) -> Vec<Option<usize>> {
        let (select, source) = (&self.merged.select, &self.merged.select.from.sources[source]);
        select
            .output
            .iter()
            .map(|item| Some(item.column.filter(|column| source.range().contains(column))? - source.offset))
            .collect()
    }

    fn refuse_deleting(&self) -> Result<(), SqlError> {
        match self.is_join() {
            true => Err(SqlError::new(
                codes::DELETE_FROM_JOIN_VIEW,
                format!("Can not delete from join view '{}'", self.name),
            )),
            false => Ok(()),
        }
    }
}

/// A copy of a table in which only the columns of a view have names, namely the view's.
fn renamed(table: &BoundTable, view: &TargetView, columns: &[Option<usize>]) -> BoundTable {
    let alias = |place| {
        let shown = columns.iter().position(|shown| *shown == Some(place))?;
        Some(view.made.columns[shown].0.clone())
    };
    let column_aliases = Some((0..table.columns.len()).map(alias).collect());
    BoundTable { alias: view.alias.clone(), column_aliases, ..table.clone() }
}

impl Binder<'_> {
    /// The view of this name, if there is one. Fails with `refusal` if no statement can change it.
    fn changed_view(
        &self,
        name: &TableName,
        alias: &str,
        needed: Privileges,
        refusal: impl FnOnce() -> SqlError,
    ) -> Result<Option<TargetView>, SqlError> {
        self.check_writable(name)?;
        self.require_on_some_column(needed, name)?;
        let Some(made) = self.expand_view(name)? else { return Ok(None) };
        let merged = self.merged(name, &made)?.ok_or_else(refusal)?;
        Ok(Some(TargetView { name: name.clone(), alias: alias.to_owned(), made, merged }))
    }

    /// The target of an UPDATE or DELETE, if it is a view.
    pub(super) fn target_view(
        &self,
        relation: &ast::Table,
        needed: Privilege,
        parent: Option<&Names<'_>>,
    ) -> Result<Option<TargetView>, SqlError> {
        if parent.map(|names| self.common_table(relation, names)).transpose()?.flatten().is_some() {
            return Ok(None);
        }
        let Some((name, alias)) = self.named(relation)?.filter(|(name, _)| self.stored_view(name).is_some())
        else {
            return Ok(None);
        };
        if !selection_of(relation).is_empty() {
            return Err(super::partition_rows::not_partitioned());
        }
        let alias = alias.as_ref().unwrap_or(&name.table);
        self.changed_view(&name, alias, needed.into(), || not_updatable(alias, needed.name()))
    }

    /// The table against which an INSERT or LOAD DATA with these column names is bound.
    pub(super) fn inserted_table(
        &self,
        name: &TableName,
        named: &[&str],
        needed: Privileges,
    ) -> Result<BoundTable, SqlError> {
        let refusal = || {
            SqlError::new(
                codes::NOT_INSERTABLE,
                format!("The target table {} of the INSERT is not insertable-into", name.table),
            )
        };
        let Some(view) = self.changed_view(name, &name.table, needed, refusal)? else {
            return self.written_table(name, None, needed);
        };
        if needed.contains(Privilege::Delete) {
            view.refuse_deleting()?;
        }
        if named.is_empty() && view.is_join() {
            let text = format!("Can not insert into join view '{name}' without fields list");
            return Err(SqlError::new(codes::JOIN_VIEW_NEEDS_COLUMNS, text));
        }
        let is_named = |column: &usize| {
            named.is_empty() || named.iter().any(|name| same_name(name, &view.made.columns[*column].0))
        };
        let source = view.source_of((0..view.made.columns.len()).filter(is_named))?;
        let distinct: BTreeSet<usize> =
            view.merged.select.output.iter().filter_map(|item| item.column).collect();
        let table =
            view.table(source).filter(|_| distinct.len() == view.made.columns.len()).ok_or_else(refusal)?;
        self.prepare_view(&view, source, table, needed)?;
        let replaceable = (needed.contains(Privilege::Delete) && !view.merged.conditions().is_empty())
            .then(|| self.stored_row_condition(&view, table, view.merged.conditions(), "REPLACE"))
            .transpose()?;
        let columns = view.columns_in(source);
        self.written_view.replace(Some(WrittenView {
            table: table.clone(),
            replaceable,
            columns: columns.iter().flatten().copied().collect(),
        }));
        Ok(renamed(table, &view, &columns))
    }

    /// An UPDATE with these assignments, or else a DELETE.
    pub(super) fn change_through(
        &self,
        view: TargetView,
        assignments: Option<&[ast::Assignment]>,
        rows: &ast::WrittenRows,
        ignore: bool,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let needed = if assignments.is_some() { Privilege::Update } else { Privilege::Delete };
        if needed == Privilege::Delete {
            view.refuse_deleting()?;
        }
        let source = Source::new(view.alias.clone(), 0, Rows::Made(view.made.clone()));
        let (from, frame) = (
            From::of_source(Source { view: Some(view.name.clone()), ..source }),
            Frame { parent, ..Frame::default() },
        );
        frame.width.set(Some(from.width()));
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let assignments = self.assignments(assignments.unwrap_or_default(), &names)?;
        let source = view.source_of(assignments.iter().map(|(column, _)| *column))?;
        let table = view.table(source).ok_or_else(|| not_updatable(&view.alias, needed.name()))?.clone();
        self.prepare_view(&view, source, &table, needed.into())?;
        let (filter, order, limit) =
            self.which(&names, rows.filter.as_ref(), &rows.order_by, rows.limit.as_ref())?;
        let (given, applied) = (frame.given.take(), frame.applied.take());
        refuse_reading(&BoundTable { alias: view.alias.clone(), ..table.clone() }, &given, &applied)?;
        if view.is_join() && (limit.is_some() || !order.is_empty()) {
            return Err(SqlError::new(codes::WRONG_USAGE, "Incorrect usage of UPDATE and ORDER BY or LIMIT"));
        }
        let (values, shown) =
            (assignments.iter().filter_map(|(_, value)| value.as_ref()), self.as_table(&view)?);
        self.require_assigning(needed, &view.name, &shown, assignments.iter().map(|(column, _)| *column))?;
        self.require_reading(
            &view.name,
            &shown,
            row_expressions(filter.as_ref(), &order, &applied).chain(values.clone()),
        )?;

        let item = |expr: &Expr| Output {
            name: String::new(),
            expr: expr.clone(),
            column: None,
            derivation: Derivation::LITERAL,
        };
        let (output, columns) = (values.map(item).collect(), view.columns_in(source));
        let mut select = self
            .merge(Select { given, applied, filter, order, output, ..Select::of(from) }, view.merged)?
            .select;
        let mut values = std::mem::take(&mut select.output).into_iter().map(|item| item.expr);
        let placed = |(column, value): (usize, Option<Expr>)| {
            Some((columns[column]?, value.and_then(|_| values.next())))
        };
        let assignments: Vec<_> = assignments.into_iter().filter_map(placed).collect();
        refuse_generated(&table, &assignments)?;

        if select.from.sources.len() > 1 {
            let names = Names::of(&select.from, "field list");
            let stored = |(column, value): (usize, Option<Expr>)| {
                (column, value.map(|value| self.assigned(value, table.sql_type(column), &names)))
            };
            let targets =
                vec![Target { source, assignments: Some(assignments.into_iter().map(stored).collect()) }];
            return Ok(Statement::Modify(Box::new(Modify {
                select: Select { order: Vec::new(), ..select },
                targets,
                ignore,
            })));
        }
        let Select { from, given, applied, mut filter, order, .. } = select;
        self.use_indexed_columns(&mut Vec::from_iter(&mut filter), &from.items, &from.sources)?;
        match needed {
            Privilege::Delete => Ok(Statement::Delete(Box::new(Delete {
                table,
                given,
                applied,
                filter,
                order,
                limit,
                ignore,
            }))),
            _ => self.finish_update(Update {
                table,
                assignments,
                given,
                applied,
                filter,
                order,
                limit,
                ignore,
            }),
        }
    }

    /// A table with the names of a view's columns, for the checks of column privileges.
    fn as_table(&self, view: &TargetView) -> Result<BoundTable, SqlError> {
        let columns = view.made.columns.iter().map(|(name, _)| Column::new(name, ColumnType::I32)).collect();
        let schema = Schema::new(Table::new(view.name.catalog(), columns, vec![0]));
        Ok(BoundTable::new(
            view.name.clone(),
            None,
            Arc::new(schema.map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?),
        ))
    }

    /// Checks the privileges below a view, and makes the statement apply its check option and PARTITION clause to this source.
    fn prepare_view(
        &self,
        view: &TargetView,
        source: usize,
        table: &BoundTable,
        needed: Privileges,
    ) -> Result<(), SqlError> {
        self.check_not_system(&table.name.database)?;
        self.check_writing_below(&view.name, &view.made, source, needed)?;
        if needed == Privilege::Delete.into() {
            return Ok(());
        }
        self.check_selected_by_view(table, &view.merged.innermost)?;
        if !view.merged.checked.is_empty() {
            let condition =
                self.stored_row_condition(view, table, &view.merged.checked, "WITH CHECK OPTION")?;
            self.add_row_check(table, |checks| checks.view = Some((view.name.clone(), condition)));
        }
        Ok(())
    }

    fn stored_row_condition(
        &self,
        view: &TargetView,
        table: &BoundTable,
        conditions: &[Expr],
        purpose: &str,
    ) -> Result<Expr, SqlError> {
        let unsupported =
            || SqlError::not_supported(format_args!("{purpose} for a view with a join or a subquery"));
        Ok(table.as_seen(&view.merged.on_row(conditions).ok_or_else(unsupported)?, self.session.time_zone()))
    }

    /// Checks the privileges on the views and the table below the view `name`, which a statement changes. In a join, that is the
    /// table of this `source`.
    fn check_writing_below(
        &self,
        name: &TableName,
        made: &Made,
        source: usize,
        needed: Privileges,
    ) -> Result<(), SqlError> {
        let grants = &self.session.identity.grants;
        // ALL on a database has always shared its views for reading only.
        let uses_definers = grants.named_on_table(&name.database, &name.table).contains(needed);
        let (mut current, mut above, mut made) = (grants.clone(), name, made);
        while let What::Parts(parts) = &made.what
            && let sources = &parts[0].select.from.sources
            && let Some(source) = sources.get(source).or(sources.first())
            && let Some(below) = source.view.as_ref().or(source.table().map(|table| &table.name))
        {
            if let Some(view) = self.catalog_view(above).filter(|view| !view.invoker) {
                current = self.definer_grants(&view).ok_or_else(|| invalid(name))?;
            }
            if !uses_definers {
                self.session.permit(&below.database)?;
                self.session.require_on_table(needed, below)?;
            }
            let (database, table) = (&below.database, &below.table);
            if !current.on_table(database, table).contains(needed) {
                return Err(invalid(name));
            }
            let Rows::Made(inner) = &source.rows else { break };
            (above, made) = (below, inner);
        }
        Ok(())
    }

    /// Refuses WITH CHECK OPTION for a view with this query and algorithm, unless its rows are those of tables.
    pub(crate) fn check_updatable(
        &self,
        name: &TableName,
        made: &Made,
        algorithm: &str,
    ) -> Result<(), SqlError> {
        let has_rows = |select: &Select| select.is_mergeable() && !select.from.sources.is_empty();
        if algorithm != "TEMPTABLE" && matches!(&made.what, What::Parts(parts) if has_rows(&parts[0].select))
        {
            return Ok(());
        }
        Err(SqlError::new(
            codes::CHECK_OPTION_NOT_UPDATABLE,
            format!("CHECK OPTION on non-updatable view '{name}'"),
        ))
    }

    /// The columns of an INSERT without a column list, if its target is a view.
    pub(super) fn written_view_columns(&self) -> Option<Vec<usize>> {
        self.written_view.borrow().as_ref().map(|view| view.columns.clone())
    }
}
