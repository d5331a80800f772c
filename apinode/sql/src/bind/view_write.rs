//! INSERT, UPDATE and DELETE through a view that selects plain columns from one table.
//!
//! The statement is bound against a copy of that table whose columns have the view's names. Column positions are the same in both, so
//! afterwards the real table takes the copy's place and the view's conditions join the statement's.

use std::{rc::Rc, sync::Arc};

use twofold_proto::{format::ClusterVersion, schema::Schema};

use super::{
    Binder, BoundTable, Made, Order, Rows, Select, Statement, TableName, What, extras::RowChecks,
    modify::not_updatable, view::invalid,
};
use crate::{
    error::{SqlError, codes},
    expression::Expr,
    parse::view::CheckOption,
    plan::{json_text::normalized, local_time::localized},
    privilege::Privileges,
};

/// The table behind the view that a statement changes.
pub(super) struct WrittenView {
    table: BoundTable,
    /// The table column of each view column.
    columns: Vec<usize>,
    /// The conditions of the view and of those below it, on the table's rows.
    conditions: Vec<Expr>,
    /// Those of them that a check option applies to.
    checked: Vec<Expr>,
    /// The ORDER BY of the outermost view that has one.
    order: Vec<Order>,
}

impl WrittenView {
    /// Makes a statement that was bound against the renamed copy change the real table.
    pub fn retarget(self, statement: &mut Statement) -> Result<(), SqlError> {
        let (table, clauses) = match statement {
            Statement::Explain(statement) | Statement::ExplainTree { statement, .. } => {
                return self.retarget(statement);
            }
            Statement::Insert(insert) => (&mut insert.table, None),
            Statement::Update(update) => (&mut update.table, Some((&mut update.filter, &mut update.order))),
            Statement::Delete(delete) => (&mut delete.table, Some((&mut delete.filter, &mut delete.order))),
            _ => return Err(SqlError::not_supported("this form of change through a view")),
        };
        *table = self.table;
        if let Some((filter, order)) = clauses {
            if order.is_empty() {
                *order = self.order;
            }
            let mut all = self.conditions;
            all.extend(filter.iter().flat_map(Expr::conjuncts).cloned());
            *filter = if all.len() > 1 { Some(Expr::All(all)) } else { all.pop() };
        }
        Ok(())
    }
}

impl Binder<'_> {
    /// The table against which a change of the view `name` is bound. `verb` names the statement.
    pub(super) fn view_as_table(
        &self,
        name: TableName,
        alias: Option<String>,
        made: Made,
        verb: &str,
        needed: Privileges,
    ) -> Result<BoundTable, SqlError> {
        let Some(view) = self.written_through(&name, &made)? else {
            if verb != "INSERT" {
                return Err(not_updatable(alias.as_ref().unwrap_or(&name.table), verb));
            }
            let text = format!("The target table {} of the INSERT is not insertable-into", name.table);
            return Err(SqlError::new(codes::NOT_INSERTABLE, text));
        };
        self.check_not_system(&view.table.name.database)?;
        self.check_writing_below(&name, &made, needed)?;
        let on_stored_row = |conditions: &[Expr]| {
            localized(
                normalized(Expr::All(conditions.to_vec()), &view.table.schema),
                self.session.time_zone(),
            )
        };
        if !view.conditions.is_empty() && verb == "INSERT" {
            self.extras.borrow_mut().replaceable = Some(Rc::new(on_stored_row(&view.conditions)));
        }
        if !view.checked.is_empty() && verb != "DELETE" {
            let condition = on_stored_row(&view.checked);
            self.extras.borrow_mut().row_checks =
                Some(Rc::new(RowChecks { view: Some((name.clone(), condition)), partitions: Vec::new() }));
        }
        let mut renamed = view.table.schema.table().clone();
        for (place, column) in renamed.columns.iter_mut().enumerate() {
            let shown = view.columns.iter().position(|shown| *shown == place);
            column.name = shown.map_or_else(|| format!("\0{place}"), |shown| made.columns[shown].0.clone());
        }
        let schema =
            Schema::new(renamed).map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
        let table = BoundTable::new(
            view.table.name.clone(),
            alias.or(Some(name.table)),
            Arc::new(
                schema
                    .with_parts(view.table.schema.parts())
                    .with_constraints(view.table.schema.resolved_constraints().cloned()),
            ),
        );
        self.written_view.replace(Some(view));
        Ok(table)
    }

    /// Checks the privileges on the views and the table below the view `name`, which a statement changes.
    fn check_writing_below(&self, name: &TableName, made: &Made, needed: Privileges) -> Result<(), SqlError> {
        let grants = &self.session.identity.grants;
        // ALL on a database has always shared its views for reading only.
        let uses_definers = grants.named_on_table(&name.database, &name.table).contains(needed);
        let (mut current, mut above, mut made) = (grants.clone(), name, made);
        while let What::Parts(parts) = &made.what
            && let [source] = &parts[0].select.from.sources[..]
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
    pub(super) fn check_updatable(
        &self,
        name: &TableName,
        made: &Made,
        algorithm: &str,
    ) -> Result<(), SqlError> {
        let version = self.session.cluster_version;
        if version < ClusterVersion::V15 {
            return Err(version.unsupported("WITH CHECK OPTION", ClusterVersion::V15).into());
        }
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

    /// Follows a view down to its table; `None` if its rows are not those of a table.
    fn written_through(&self, name: &TableName, made: &Made) -> Result<Option<WrittenView>, SqlError> {
        let What::Parts(parts) = &made.what else { return Ok(None) };
        let select = &parts[0].select;
        if !select.is_mergeable() || self.stored_view(name).is_some_and(|view| view.algorithm == "TEMPTABLE")
        {
            return Ok(None);
        }
        let unsupported =
            |what| SqlError::not_supported(format_args!("changing rows through a view with {what}"));
        let [source] = &select.from.sources[..] else { return Err(unsupported("a join")) };
        let below = match (&source.rows, &source.view) {
            (Rows::Table(table), _) => Some(WrittenView {
                table: table.clone(),
                columns: (0..table.columns.len()).collect(),
                conditions: Vec::new(),
                checked: Vec::new(),
                order: Vec::new(),
            }),
            (Rows::Made(made), Some(name)) => self.written_through(name, made)?,
            (Rows::Made(_), None) => None,
        };
        let Some(WrittenView { table, columns: below, mut conditions, mut checked, mut order }) = below
        else {
            return Ok(None);
        };
        if !select.given.is_empty() || !select.applied.is_empty() {
            return Err(unsupported("a subquery"));
        }
        let mut columns = Vec::new();
        for output in &select.output {
            match output.column.map(|column| below[column]) {
                Some(column) if !columns.contains(&column) => columns.push(column),
                _ => return Err(unsupported("computed or repeated columns")),
            }
        }
        let on_table = |condition: &Expr| {
            condition.with_columns(&|column, sql_type| Expr::Column(below[column], sql_type))
        };
        let own = conditions.len();
        conditions.extend(select.filter.iter().flat_map(Expr::conjuncts).map(on_table));
        match self.stored_view(name).and_then(|view| CheckOption::split(&view.query).1) {
            Some(CheckOption::Cascaded) => checked.clone_from(&conditions),
            Some(CheckOption::Local) => checked.extend_from_slice(&conditions[own..]),
            None => {}
        }
        if select.has_explicit_order() {
            order = select.order.iter().map(|key| Order { expr: on_table(&key.expr), ..*key }).collect();
        }
        Ok(Some(WrittenView { table, columns, conditions, checked, order }))
    }
}
