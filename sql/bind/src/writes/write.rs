//! INSERT, REPLACE, UPDATE, DELETE.

use std::collections::BTreeMap;

use twofold_expr::{
    error::{SqlError, codes},
    expression::{Conversion, tree::Expr},
    types::SqlType,
};
use twofold_sql_accounts::{
    name::TableName,
    privilege::{Privilege, Privileges},
};
use twofold_sql_syntax::{ast, rows::PlainRows};

use super::{modify::not_updatable, upsert::name_new_row};
use crate::queries::from::selection_of;
use crate::{
    Binder,
    access::row_expressions,
    expressions::{names::Names, subquery::Frame},
    refuse, row_expiry, syntax_error,
    table::rows,
    tree::{Apply, BoundTable, From, Given, Order, Select, Statement},
};

/// What comes of a row whose key is there already.
#[derive(Clone, PartialEq, Debug)]
pub enum Conflict {
    /// The statement fails.
    Fail,
    /// IGNORE: the row that is there stays, with a warning.
    Ignore,
    /// REPLACE: the row that is there goes.
    Replace,
    /// ON DUPLICATE KEY UPDATE: columns of the row that is there change. Expressions are of it, followed by the new row.
    Update(Vec<(usize, Option<Expr>)>),
}

/// Where new rows come from.
#[derive(Clone, PartialEq, Debug)]
pub enum NewRows {
    /// They are written down; `None` is the column's default.
    Rows(Vec<Vec<Option<Expr>>>),
    /// They are selected.
    Select(Box<Select>),
}

/// INSERT and REPLACE.
#[derive(Clone, PartialEq, Debug)]
pub struct Insert {
    /// The table.
    pub table: BoundTable,
    /// The columns that have values.
    pub columns: Vec<usize>,
    /// Their values.
    pub source: NewRows,
    /// More rows behind these.
    pub more: PlainRows,
    /// What if a row is there.
    pub conflict: Conflict,
    /// What is known before it runs.
    pub given: Vec<Given>,
    /// Whether it has both IGNORE and ON DUPLICATE KEY UPDATE.
    pub ignores_updates: bool,
    /// Whether the last value in each row is the row's [expiry time](crate::row_expiry).
    pub sets_expiry: bool,
    /// The condition of the view that it writes through. REPLACE must not delete other rows.
    pub replaceable: Option<Expr>,
}

impl Insert {
    /// Whether it lists exactly one row.
    pub fn is_single_row(&self) -> bool {
        matches!(&self.source, NewRows::Rows(rows) if rows.len() + self.more.count() == 1)
    }
}

/// UPDATE.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// The table.
    pub table: BoundTable,
    /// What columns become, one after the other; `None` is the column's default.
    pub assignments: Vec<(usize, Option<Expr>)>,
    /// What is known before it runs.
    pub given: Vec<Given>,
    /// Subqueries of each row. Their answers are columns behind the table's.
    pub applied: Vec<Apply>,
    /// Only rows for which this holds.
    pub filter: Option<Expr>,
    /// Which first.
    pub order: Vec<Order>,
    /// How many at most.
    pub limit: Option<Expr>,
    /// IGNORE.
    pub ignore: bool,
}

/// DELETE.
#[derive(Clone, PartialEq, Debug)]
pub struct Delete {
    /// The table.
    pub table: BoundTable,
    /// What is known before it runs.
    pub given: Vec<Given>,
    /// Subqueries of each row. Their answers are columns behind the table's.
    pub applied: Vec<Apply>,
    /// Only rows for which this holds.
    pub filter: Option<Expr>,
    /// Which first.
    pub order: Vec<Order>,
    /// How many at most.
    pub limit: Option<Expr>,
    /// IGNORE.
    pub ignore: bool,
}

/// An UPDATE or DELETE that joins tables.
#[derive(Clone, PartialEq, Debug)]
pub struct Modify {
    /// The joined rows. It has no select list, grouping, order or limit.
    pub select: Select,
    /// The tables that change. Each of their rows changes at most once.
    pub targets: Vec<Target>,
    /// IGNORE.
    pub ignore: bool,
}

/// A table that a [`Modify`] changes.
#[derive(Clone, PartialEq, Debug)]
pub struct Target {
    /// Its position among the sources.
    pub source: usize,
    /// The table's columns with their new values, which read the joined row and the answers of subqueries. A value of `None`
    /// is the column's default. `None` if the rows are deleted.
    pub assignments: Option<Vec<(usize, Option<Expr>)>>,
}

impl Binder<'_> {
    pub(crate) fn insert(&self, insert: &ast::Insert) -> Result<Statement, SqlError> {
        let ast::Insert { replaces, ignores, columns, updates, .. } = insert;
        let name = self.table_name(&insert.table)?;
        let needed = Privilege::Insert
            | Privileges::from(Privilege::Delete).when(*replaces)
            | Privileges::from(Privilege::Update).when(!updates.is_empty());
        let table = self.inserted_table(&name, &inserted_names(insert), needed)?;
        self.check_selected(&table, &insert.partitions)?;
        let frame = Frame::default();
        let from = From::of_table(table.clone());
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let is_expiry = |name: &ast::Name| {
            name.single().is_some_and(|name| name.eq_ignore_ascii_case(row_expiry::COLUMN))
                && column(&names, name).is_err()
        };
        let sets_expiry = columns.len() > 1 && columns.last().is_some_and(is_expiry);
        let columns = &columns[..columns.len() - usize::from(sets_expiry)];
        refuse([(
            sets_expiry && (self.parsed.locals.is_some() || !updates.is_empty()),
            "_expiry_ms in a stored program, or with ON DUPLICATE KEY UPDATE",
        )])?;

        let (columns, mut source) = match &insert.source {
            ast::NewRows::Query(source) => {
                let named: Result<Vec<usize>, SqlError> =
                    columns.iter().map(|name| column(&names, name)).collect();
                let all = || self.written_view_columns().unwrap_or_else(|| table.visible_columns().collect());
                let named = if columns.is_empty() { all() } else { named? };
                if columns.is_empty() {
                    // As in MySQL, the error does not reveal a column that the statement has not named.
                    self.require_assigning(Privilege::Insert, &name, &table, named.iter().copied())
                        .map_err(|_| self.session.table_denied(Privilege::Insert.name(), &name.table))?;
                }

                (named, self.source(source, &names)?)
            }
            ast::NewRows::Set(assignments) => {
                let set = self.assignments(assignments, &names)?;
                let (columns, values) = set.into_iter().unzip();
                (columns, NewRows::Rows(vec![values]))
            }
        };
        self.require_assigning(Privilege::Insert, &name, &table, columns.iter().copied())?;
        for (index, column) in columns.iter().enumerate() {
            if columns[..index].contains(column) {
                let name = table.column_name(*column);
                return Err(SqlError::new(codes::COLUMN_TWICE, format!("Column '{name}' specified twice")));
            }
        }
        let count = |row: usize, found: usize, nothing_said: bool| match found
            == columns.len() + usize::from(sets_expiry)
            || nothing_said
        {
            true => Ok(()),
            false => Err(value_count(row)),
        };
        match &source {
            NewRows::Rows(rows) => {
                refuse([(
                    !frame.applied.borrow().is_empty(),
                    "a correlated subquery in the values of an INSERT",
                )])?;
                let empty = insert.columns.is_empty();
                rows.iter()
                    .enumerate()
                    .try_for_each(|(index, row)| count(index + 1, row.len(), empty && row.is_empty()))?;
            }
            NewRows::Select(select) => count(1, select.output.len(), false)?,
        }
        let mut with_new_row = from.clone();
        if let Some(alias) = &insert.alias {
            name_new_row(&mut with_new_row, &table, &columns, alias)?;
        }

        let conflict = match (&updates[..], replaces, ignores) {
            ([], true, _) => Conflict::Replace,
            ([], false, true) => Conflict::Ignore,
            ([], false, false) => Conflict::Fail,
            (_, true, _) => {
                return Err(SqlError::new(codes::SYNTAX, "REPLACE does not take ON DUPLICATE KEY UPDATE"));
            }
            (list, false, _) => {
                Conflict::Update(self.upsert(&table, list, with_new_row, &mut source, &frame)?)
            }
        };
        if let Conflict::Update(assignments) = &conflict {
            self.require_assigning(
                Privilege::Update,
                &name,
                &table,
                assignments.iter().map(|(column, _)| *column),
            )?;
            let values = assignments.iter().filter_map(|(_, value)| value.as_ref());
            self.require_reading(&name, &table, values)?;
        }
        let (given, more) = (frame.given.take(), insert.more.clone());
        let ignores_updates = *ignores && !updates.is_empty();
        Ok(Statement::Insert(Box::new(Insert {
            replaceable: None,
            columns,
            source,
            more,
            conflict,
            given,
            table,
            ignores_updates,
            sets_expiry,
        })))
    }

    fn source(&self, query: &ast::Query, names: &Names<'_>) -> Result<NewRows, SqlError> {
        let (ast::Body::Values(rows), true) = (&query.body, query.is_bare()) else {
            return self.query(query, None).map(|select| NewRows::Select(Box::new(select)));
        };
        let row = |row: &Vec<ast::Expr>| row.iter().map(|expr| self.or_default(expr, names)).collect();
        Ok(NewRows::Rows(rows.iter().map(row).collect::<Result<_, SqlError>>()?))
    }

    /// An expression; `None` for DEFAULT.
    pub(crate) fn or_default(&self, expr: &ast::Expr, names: &Names<'_>) -> Result<Option<Expr>, SqlError> {
        if expr.is_default() { Ok(None) } else { self.expr(expr, names).map(Some) }
    }

    pub(crate) fn assignments(
        &self,
        assignments: &[ast::Assignment],
        names: &Names<'_>,
    ) -> Result<Vec<(usize, Option<Expr>)>, SqlError> {
        let assignment = |ast::Assignment { column: name, value }: &ast::Assignment| {
            // The row alias of an INSERT cannot be assigned.
            let sources = if names.new_row { &names.sources[..1] } else { names.sources };
            Ok((column(&Names { sources, ..*names }, name)?, self.or_default(value, names)?))
        };
        assignments.iter().map(assignment).collect()
    }

    pub(crate) fn update(
        &self,
        update: &ast::Update,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let ast::Update { tables: table, assignments, rows, ignores, .. } = update;
        if !is_plain_table(table) {
            return self.joined_update(update, parent);
        }
        if let Some(view) = self.target_view(&table.first, Privilege::Update, parent)? {
            return self.change_through(view, Some(assignments), rows, *ignores, parent);
        }
        let selected = selection_of(&table.first);
        let (name, mut table) = self.written(&table.first, Privilege::Update, parent)?;
        let (from, frame) = (From::of_table(table.clone()), Frame { parent, ..Frame::default() });
        frame.width.set(Some(from.width()));
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let assignments = self.assignments(assignments, &names)?;
        self.require_assigning(
            Privilege::Update,
            &name,
            &table,
            assignments.iter().map(|(column, _)| *column),
        )?;
        self.accept_stored_values(&mut table, assignments.iter().map(|(column, _)| *column));
        refuse_generated(&table, &assignments)?;
        let (filter, order, limit) =
            self.which(&names, rows.filter.as_ref(), &rows.order_by, rows.limit.as_ref())?;
        let (given, applied) = (frame.given.take(), frame.applied.take());
        refuse_reading(&table, &given, &applied)?;
        let values = assignments.iter().filter_map(|(_, value)| value.as_ref());
        self.require_reading(
            &name,
            &table,
            row_expressions(filter.as_ref(), &order, &applied).chain(values),
        )?;
        let filter = self.within_partitions(filter, &table, selected)?;
        self.check_selected(&table, selected)?;
        let update = Update { assignments, given, applied, filter, order, limit, table, ignore: *ignores };
        self.finish_update(update)
    }

    pub(super) fn finish_update(&self, update: Update) -> Result<Statement, SqlError> {
        let mut statement = self.with_stored_values(Statement::Update(Box::new(update)));
        if let Statement::Update(update) = &mut statement {
            feed_subqueries(update)?;
        }
        Ok(statement)
    }

    pub(crate) fn delete(
        &self,
        delete: &ast::Delete,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let ast::Delete { targets, from, rows, ignores, .. } = delete;
        let selected = from.first().map_or(&[][..], |table| selection_of(&table.first));
        let is_limited = !rows.order_by.is_empty() || rows.limit.is_some();
        // A view is deleted from in the same way if it is named again as the only target.
        if let ([target], [table]) = (&targets[..], &from[..])
            && is_plain_table(table)
            && !is_limited
            && let Some(view) = self.target_view(&table.first, Privilege::Delete, parent)?
            && target.last() == view.alias
        {
            return self.change_through(view, None, rows, *ignores, parent);
        }
        let (name, table) = match (&targets[..], &from[..]) {
            ([], [table]) if is_plain_table(table) => {
                if let Some(view) = self.target_view(&table.first, Privilege::Delete, parent)? {
                    return self.change_through(view, None, rows, *ignores, parent);
                }
                self.written(&table.first, Privilege::Delete, parent)?
            }
            ([_, ..], _) if !is_limited => return self.joined_delete(delete, parent),
            _ => {
                return Err(syntax_error(
                    "a DELETE with joins or index hints must name its targets, and cannot have ORDER BY or LIMIT",
                ));
            }
        };
        let (from, frame) = (From::of_table(table.clone()), Frame { parent, ..Frame::default() });
        frame.width.set(Some(from.width()));
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let (filter, order, limit) =
            self.which(&names, rows.filter.as_ref(), &rows.order_by, rows.limit.as_ref())?;
        let (given, applied) = (frame.given.take(), frame.applied.take());
        refuse_reading(&table, &given, &applied)?;
        self.require_reading(&name, &table, row_expressions(filter.as_ref(), &order, &applied))?;
        let filter = self.within_partitions(filter, &table, selected)?;
        Ok(Statement::Delete(Box::new(Delete {
            given,
            applied,
            filter,
            order,
            limit,
            table,
            ignore: *ignores,
        })))
    }

    /// The target of an UPDATE or DELETE: its name, and the table.
    fn written(
        &self,
        relation: &ast::Table,
        needed: Privilege,
        parent: Option<&Names<'_>>,
    ) -> Result<(TableName, BoundTable), SqlError> {
        let verb = needed.name();
        if let Some(source) = parent.map(|names| self.common_table(relation, names)).transpose()?.flatten() {
            return Err(not_updatable(&source.alias, verb));
        }
        match self.named(relation)? {
            Some((name, alias)) => self.written_table(&name, alias, needed.into()).map(|table| (name, table)),
            None => Err(SqlError::new(codes::NO_TABLES_USED, "No tables used")),
        }
    }

    /// A table whose rows change.
    pub(super) fn written_table(
        &self,
        name: &TableName,
        alias: Option<String>,
        needed: Privileges,
    ) -> Result<BoundTable, SqlError> {
        self.check_writable(name)?;
        self.require_on_some_column(needed, name)?;
        self.restrict_to_columns(name);
        self.table_of(name.clone(), alias)
    }

    /// The tables of the system change by statements of our own alone, which are no connection's.
    pub(super) fn check_writable(&self, name: &TableName) -> Result<(), SqlError> {
        // The link from MySQL advances its position in the transaction of its rows.
        let is_of_link = self.session.is_replica
            && name.database == "mysql"
            && matches!(&*name.table, "replication_links" | "replication_mysql" | "replication_mysql_marks");
        if self.session.is_internal() || is_of_link { Ok(()) } else { self.check_changeable(&name.database) }
    }

    /// Which rows are meant.
    pub(crate) fn which(
        &self,
        names: &Names<'_>,
        selection: Option<&ast::Expr>,
        order_by: &[ast::SortKey],
        limit: Option<&ast::Expr>,
    ) -> Result<Meant, SqlError> {
        let names = |clause| Names { clause, ..*names };
        let filter = selection
            .map(|filter| self.where_clause(filter, &[crate::tree::Item::Source(0)], &names("where clause")))
            .transpose()?;
        let order = self.order_list(order_by, &names("order clause"))?;
        Ok((filter, order, self.count(limit)?))
    }
}

/// The columns that an INSERT names.
fn inserted_names(insert: &ast::Insert) -> Vec<&str> {
    let assignments =
        if let ast::NewRows::Set(assignments) = &insert.source { &assignments[..] } else { &[] };
    insert
        .columns
        .iter()
        .chain(assignments.iter().map(|assignment| &assignment.column))
        .map(ast::Name::last)
        .collect()
}

/// The row with this number of an INSERT has more or fewer values than there are columns.
pub fn value_count(row: usize) -> SqlError {
    SqlError::new(codes::VALUE_COUNT, format!("Column count doesn't match value count at row {row}"))
}

/// Whether it is one table without index hints.
fn is_plain_table(table: &ast::Tables) -> bool {
    table.joins.is_empty() && matches!(&table.first, ast::Table::Named(named) if named.hints.is_empty())
}

/// A filter, an order, a number.
type Meant = (Option<Expr>, Vec<Order>, Option<Expr>);

pub fn column(names: &Names<'_>, name: &ast::Name) -> Result<usize, SqlError> {
    names.column(&name.parts()[..name.0.len() - 1], name.last())
}

/// What a statement changes its subqueries must not read: which of it they would see is not said.
pub(super) fn refuse_reading(table: &BoundTable, given: &[Given], applied: &[Apply]) -> Result<(), SqlError> {
    let given = given.iter().filter_map(|given| match given {
        Given::Subquery(subquery) => Some(&**subquery),
        Given::Outer(_) => None,
    });
    let mut given = given.map(|subquery| subquery.select.reads(table, false));
    let mut applied = applied.iter().map(|apply| apply.subquery.select.reads(table, false));
    if given.any(|reads| reads) || applied.any(|reads| reads) {
        let text = format!("You can't specify target table '{}' for update in FROM clause", table.alias);
        return Err(SqlError::new(codes::CHANGED_TABLE, text));
    }
    Ok(())
}

/// Whether an expression reads a column for which `wanted` holds.
pub(crate) fn reads(expr: &Expr, wanted: impl Fn(usize) -> bool) -> bool {
    let mut found = false;
    expr.each_column(&mut |column| found |= wanted(column));
    found
}

/// The nodes of assigned values that one expression may repeat.
const REPEATED_SIZE_MAX: usize = 1024;

/// Subqueries run before a row's assignments. To let them see earlier assignments as in MySQL, this gives them the assigned values.
fn feed_subqueries(update: &mut Update) -> Result<(), SqlError> {
    if update.applied.is_empty() {
        return Ok(());
    }
    let (table, width) = (&update.table, update.table.columns.len());
    // The new value of each assigned column, as an expression of the old row; `None` if that cannot be repeated.
    let mut assigned = BTreeMap::<usize, Option<Expr>>::new();
    for (column, value) in &update.assignments {
        let of_old_row = |expr: &Expr| {
            let is_known = !reads(expr, |read| assigned.get(&read) == Some(&None));
            let mut size = 0;
            expr.each_column(&mut |read| {
                size += assigned.get(&read).into_iter().flatten().map(Expr::size).sum::<usize>()
            });
            (is_known && size <= REPEATED_SIZE_MAX).then(|| {
                expr.with_columns(&|read, of| {
                    assigned.get(&read).cloned().flatten().unwrap_or(Expr::Column(read, of))
                })
            })
        };
        for (place, apply) in update.applied.iter_mut().enumerate() {
            if value.as_ref().is_some_and(|value| reads(value, |read| read == width + place)) {
                for input in apply.inputs_mut() {
                    *input = of_old_row(input).ok_or_else(|| {
                        SqlError::not_supported("a subquery in SET that reads a column assigned before it")
                    })?;
                }
            }
        }
        let (declared, sql_type) = (table.columns[*column], table.sql_type(*column));
        let is_plain =
            !matches!(sql_type, SqlType::Enum(_) | SqlType::Timestamp(_)) && declared.format.digits.is_none();
        let new = value.as_ref().filter(|value| is_plain && !value.is_volatile()).and_then(of_old_row);
        assigned.insert(*column, new.map(|new| Expr::Convert(Box::new(new), Conversion::Store(sql_type))));
    }
    Ok(())
}

/// A generated column can only be set to DEFAULT.
pub(super) fn refuse_generated(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
) -> Result<(), SqlError> {
    match assignments.iter().find(|(column, value)| value.is_some() && table.columns[*column].is_generated())
    {
        Some((column, _)) => Err(rows::generated_value(table, *column)),
        None => Ok(()),
    }
}
