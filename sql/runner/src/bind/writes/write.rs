//! INSERT, REPLACE, UPDATE, DELETE.

use std::collections::BTreeMap;

use sqlparser::ast;
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Conversion, tree::Expr},
    types::SqlType,
};

use super::{modify::not_updatable, partition_rows::selection_of, upsert::name_new_row};
use crate::{
    bind::{
        Binder, TableName,
        access::row_expressions,
        expressions::{names::Names, subquery::Frame},
        refuse, syntax_error,
        table::rows,
        tree::{Apply, BoundTable, From, Given, Order, Select, Statement},
    },
    parse::rows::PlainRows,
    privilege::{Privilege, Privileges},
    row_expiry,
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
}

impl Insert {
    /// Whether it lists exactly one row.
    pub(crate) fn is_single_row(&self) -> bool {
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
    pub(in crate::bind) fn insert(&self, insert: &ast::Insert) -> Result<Statement, SqlError> {
        let ast::Insert {
            insert_token: _,
            optimizer_hints: _,
            or,
            ignore,
            into: _,
            table,
            table_alias,
            columns,
            overwrite,
            source,
            assignments,
            partitioned: _,
            after_columns,
            has_table_keyword,
            on,
            returning,
            output,
            replace_into,
            priority,
            insert_alias,
            settings,
            format_clause,
            multi_table_insert_type,
            multi_table_into_clauses,
            multi_table_when_clauses,
            multi_table_else_clause,
        } = insert;
        refuse([
            (returning.is_some(), "RETURNING"),
            (priority.is_some(), "LOW_PRIORITY, DELAYED and HIGH_PRIORITY"),
            (table_alias.is_some(), "an alias for the table of an INSERT"),
            (or.is_some() || *overwrite || output.is_some() || *has_table_keyword, "this form of INSERT"),
            (
                !after_columns.is_empty() || settings.is_some() || format_clause.is_some(),
                "this form of INSERT",
            ),
            (
                multi_table_insert_type.is_some() || !multi_table_into_clauses.is_empty(),
                "this form of INSERT",
            ),
            (
                !multi_table_when_clauses.is_empty() || multi_table_else_clause.is_some(),
                "this form of INSERT",
            ),
        ])?;
        let ast::TableObject::TableName(name) = table else {
            return Err(SqlError::not_supported("this form of INSERT"));
        };
        let name = self.table_name(name)?;
        let needed = Privilege::Insert
            | Privileges::from(Privilege::Delete).when(*replace_into)
            | Privileges::from(Privilege::Update).when(on.is_some());
        let table = self.inserted_table(&name, &inserted_names(columns, assignments), needed)?;
        self.check_selected(&table, &self.parsed.mysql.written_partitions)?;
        let frame = Frame::default();
        let from = From::of_table(table.clone());
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let is_expiry = |name: &ast::ObjectName| {
            matches!(crate::bind::identifiers(name).as_deref(), Ok([name]) if name.eq_ignore_ascii_case(row_expiry::COLUMN))
                && column(&names, name).is_err()
        };
        let sets_expiry = columns.len() > 1 && columns.last().is_some_and(is_expiry);
        let columns = &columns[..columns.len() - usize::from(sets_expiry)];
        refuse([(
            sets_expiry && (self.parsed.locals.is_some() || on.is_some()),
            "_expiry_ms in a stored program, or with ON DUPLICATE KEY UPDATE",
        )])?;
        self.extras.borrow_mut().sets_expiry = sets_expiry;
        let (columns, mut source) = if assignments.is_empty() {
            let named: Result<Vec<usize>, SqlError> =
                columns.iter().map(|name| column(&names, name)).collect();
            let all = || self.written_view_columns().unwrap_or_else(|| table.visible_columns().collect());
            let named = if columns.is_empty() { all() } else { named? };
            if columns.is_empty() {
                // As in MySQL, the error does not reveal a column that the statement has not named.
                self.require_assigning(Privilege::Insert, &name, &table, named.iter().copied())
                    .map_err(|_| self.session.table_denied(Privilege::Insert.name(), &name.table))?;
            }
            let source = source.as_ref().ok_or_else(|| SqlError::not_supported("INSERT without VALUES"))?;
            (named, self.source(source, &names)?)
        } else {
            let set = self.assignments(assignments, &names)?;
            let (columns, values) = set.into_iter().unzip();
            (columns, NewRows::Rows(vec![values]))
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
        if let Some(alias) = insert_alias {
            name_new_row(&mut with_new_row, &table, &columns, alias)?;
        }

        let conflict = match on {
            Some(_) if *replace_into => {
                return Err(SqlError::new(codes::SYNTAX, "REPLACE does not take ON DUPLICATE KEY UPDATE"));
            }
            None if *replace_into => Conflict::Replace,
            None if *ignore => Conflict::Ignore,
            None => Conflict::Fail,
            Some(ast::OnInsert::DuplicateKeyUpdate(list)) => {
                self.extras.borrow_mut().ignores = *ignore;
                Conflict::Update(self.upsert(&table, list, with_new_row, &mut source, &frame)?)
            }
            Some(_) => return Err(SqlError::not_supported("ON CONFLICT")),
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
        let (given, more) = (frame.given.take(), self.parsed.rows.clone());
        Ok(Statement::Insert(Box::new(Insert { columns, source, more, conflict, given, table })))
    }

    fn source(&self, query: &ast::Query, names: &Names<'_>) -> Result<NewRows, SqlError> {
        let is_bare = query.with.is_none() && query.order_by.is_none() && query.limit_clause.is_none();
        let (ast::SetExpr::Values(values), true) = (&*query.body, is_bare) else {
            return self.query(query, None).map(|select| NewRows::Select(Box::new(select)));
        };
        let row = |row: &ast::Parens<Vec<ast::Expr>>| {
            row.content.iter().map(|expr| self.or_default(expr, names)).collect()
        };
        Ok(NewRows::Rows(values.rows.iter().map(row).collect::<Result<_, SqlError>>()?))
    }

    /// An expression; `None` for DEFAULT.
    pub(in crate::bind) fn or_default(
        &self,
        expr: &ast::Expr,
        names: &Names<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        match expr {
            ast::Expr::Identifier(ident)
                if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default") =>
            {
                Ok(None)
            }
            other => self.expr(other, names).map(Some),
        }
    }

    pub(in crate::bind) fn assignments(
        &self,
        assignments: &[ast::Assignment],
        names: &Names<'_>,
    ) -> Result<Vec<(usize, Option<Expr>)>, SqlError> {
        let assignment = |assignment: &ast::Assignment| match &assignment.target {
            ast::AssignmentTarget::ColumnName(name) => {
                // The row alias of an INSERT cannot be assigned.
                let sources = if names.new_row { &names.sources[..1] } else { names.sources };
                Ok((column(&Names { sources, ..*names }, name)?, self.or_default(&assignment.value, names)?))
            }
            ast::AssignmentTarget::Tuple(_) => Err(SqlError::not_supported("row values")),
        };
        assignments.iter().map(assignment).collect()
    }

    pub(in crate::bind) fn update(
        &self,
        update: &ast::Update,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let ast::Update {
            update_token: _,
            optimizer_hints: _,
            table,
            assignments,
            from,
            selection,
            returning,
            output,
            or,
            order_by,
            limit,
        } = update;
        refuse([
            (returning.is_some(), "RETURNING"),
            (from.is_some() || output.is_some() || or.is_some(), "this form of UPDATE"),
        ])?;
        if !is_plain_table(table) {
            return self.joined_update(update, parent);
        }
        if let Some(view) = self.target_view(&table.relation, Privilege::Update, parent)? {
            return self.change_through(
                view,
                Some(assignments),
                (selection.as_ref(), order_by, limit.as_ref()),
                parent,
            );
        }
        let selected = selection_of(&table.relation);
        let (name, mut table) = self.written(&table.relation, Privilege::Update, parent)?;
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
        let (filter, order, limit) = self.which(&names, selection.as_ref(), order_by, limit.as_ref())?;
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
        let update =
            Update { assignments, given, applied, filter, order, limit, table, ignore: self.parsed.ignore };
        self.finish_update(update)
    }

    pub(super) fn finish_update(&self, update: Update) -> Result<Statement, SqlError> {
        let mut statement = self.with_stored_values(Statement::Update(Box::new(update)));
        if let Statement::Update(update) = &mut statement {
            feed_subqueries(update)?;
        }
        Ok(statement)
    }

    pub(in crate::bind) fn delete(
        &self,
        delete: &ast::Delete,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let ast::Delete {
            delete_token: _,
            optimizer_hints: _,
            tables,
            from,
            using,
            selection,
            returning,
            output,
            order_by,
            limit,
        } = delete;
        refuse([(returning.is_some(), "RETURNING"), (output.is_some(), "this form of DELETE")])?;
        let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = from;
        let selected = from.first().map_or(&[][..], |table| selection_of(&table.relation));
        let is_limited = !order_by.is_empty() || limit.is_some();
        // A view is deleted from in the same way if it is named again as the only target.
        if let ([target], [table], None) = (&tables[..], &from[..], using)
            && is_plain_table(table)
            && !is_limited
            && let Some(view) = self.target_view(&table.relation, Privilege::Delete, parent)?
            && crate::bind::identifiers(target)?.last() == Some(&&*view.alias)
        {
            return self.change_through(view, None, (selection.as_ref(), order_by, None), parent);
        }
        let (name, table) = match (&tables[..], &from[..], using) {
            ([], [table], None) if is_plain_table(table) => {
                if let Some(view) = self.target_view(&table.relation, Privilege::Delete, parent)? {
                    return self.change_through(
                        view,
                        None,
                        (selection.as_ref(), order_by, limit.as_ref()),
                        parent,
                    );
                }
                self.written(&table.relation, Privilege::Delete, parent)?
            }
            ([_, ..], _, None) if !is_limited => {
                return self.joined_delete(&Vec::from_iter(tables), from, selection.as_ref(), parent);
            }
            ([], _, Some(using))
                if !is_limited
                    && let Some(named) = from.iter().map(bare_name).collect::<Option<Vec<_>>>() =>
            {
                return self.joined_delete(&named, using, selection.as_ref(), parent);
            }
            _ => {
                return Err(syntax_error(
                    "a DELETE with joins or index hints must name its targets, and cannot have ORDER BY or LIMIT",
                ));
            }
        };
        let (from, frame) = (From::of_table(table.clone()), Frame { parent, ..Frame::default() });
        frame.width.set(Some(from.width()));
        let names = Names { frame: Some(&frame), ..Names::of(&from, "field list") };
        let (filter, order, limit) = self.which(&names, selection.as_ref(), order_by, limit.as_ref())?;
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
            ignore: self.parsed.ignore,
        })))
    }

    /// The target of an UPDATE or DELETE: its name, and the table.
    fn written(
        &self,
        relation: &ast::TableFactor,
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
    pub(in crate::bind) fn which(
        &self,
        names: &Names<'_>,
        selection: Option<&ast::Expr>,
        order_by: &[ast::OrderByExpr],
        limit: Option<&ast::Expr>,
    ) -> Result<Meant, SqlError> {
        let names = |clause| Names { clause, ..*names };
        let filter = selection
            .map(|filter| {
                self.where_clause(filter, &[crate::bind::tree::Item::Source(0)], &names("where clause"))
            })
            .transpose()?;
        let order = self.order_list(order_by, &names("order clause"))?;
        Ok((filter, order, self.count(limit)?))
    }
}

/// The columns that an INSERT names.
fn inserted_names<'i>(columns: &'i [ast::ObjectName], assignments: &'i [ast::Assignment]) -> Vec<&'i str> {
    let assigned = assignments.iter().filter_map(|assignment| match &assignment.target {
        ast::AssignmentTarget::ColumnName(name) => Some(name),
        ast::AssignmentTarget::Tuple(_) => None,
    });
    columns
        .iter()
        .chain(assigned)
        .filter_map(|name| Some(name.0.last()?.as_ident()?.value.as_str()))
        .collect()
}

/// The row with this number of an INSERT has more or fewer values than there are columns.
pub fn value_count(row: usize) -> SqlError {
    SqlError::new(codes::VALUE_COUNT, format!("Column count doesn't match value count at row {row}"))
}

/// Whether it is one table without index hints.
fn is_plain_table(table: &ast::TableWithJoins) -> bool {
    table.joins.is_empty()
        && matches!(&table.relation, ast::TableFactor::Table { index_hints, .. } if index_hints.is_empty())
}

/// The name of a target before USING.
fn bare_name(table: &ast::TableWithJoins) -> Option<&ast::ObjectName> {
    match &table.relation {
        ast::TableFactor::Table { name, alias: None, .. } if is_plain_table(table) => Some(name),
        _ => None,
    }
}

/// A filter, an order, a number.
type Meant = (Option<Expr>, Vec<Order>, Option<Expr>);

pub(in crate::bind) fn column(names: &Names<'_>, name: &ast::ObjectName) -> Result<usize, SqlError> {
    match crate::bind::identifiers(name)?.as_slice() {
        [qualifier @ .., name] => names.column(qualifier, name),
        [] => Err(SqlError::not_supported("an empty name")),
    }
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
pub(in crate::bind) fn reads(expr: &Expr, wanted: impl Fn(usize) -> bool) -> bool {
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
