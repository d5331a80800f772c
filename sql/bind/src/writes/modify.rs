//! UPDATE and DELETE of joined tables.

use twofold_expr::error::{SqlError, codes};
use twofold_sql_accounts::privilege::Privilege;
use twofold_sql_syntax::ast;

use super::{
    partition_rows::selection_in,
    write::{refuse_generated, refuse_reading},
};
use crate::{
    Binder,
    expressions::{names::Names, subquery::Frame},
    tree::{BoundTable, From, Modify, Select, Source, Statement, Target},
};

/// Error 1288 for a derived table or the like. `verb` is UPDATE or DELETE.
pub(super) fn not_updatable(alias: &str, verb: &str) -> SqlError {
    SqlError::new(codes::NOT_UPDATABLE, format!("The target table {alias} of the {verb} is not updatable"))
}

/// A row that one alias of a table has moved could not be found through another.
fn refuse_moving_twice(from: &From, targets: &[Target]) -> Result<(), SqlError> {
    let tables = || targets.iter().filter_map(|target| Some((target, from.sources[target.source].table()?)));
    for (moving, table) in
        tables().filter(|(target, table)| table.may_move(target.assignments.as_deref().unwrap_or_default()))
    {
        if let Some((other, _)) =
            tables().find(|(other, same)| other.source != moving.source && same.name == table.name)
        {
            let [first, second] = [moving, other].map(|target| &from.sources[target.source].alias);
            let text = format!(
                "Primary key/partition key update is not allowed since the table is updated both as '{first}' and '{second}'."
            );
            return Err(SqlError::new(codes::KEY_UPDATED_TWICE, text));
        }
    }
    Ok(())
}

impl Binder<'_> {
    pub(super) fn joined_update(
        &self,
        update: &ast::Update,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        let tables = std::slice::from_ref(&update.tables);
        let (mut order, mut limit) = (Vec::new(), None);
        let mut statement =
            self.modify(tables, update.rows.filter.as_ref(), update.ignores, parent, |from, names| {
                let mut targets: Vec<Target> = Vec::new();
                for (column, value) in self.assignments(&update.assignments, names)? {
                    let source = from.sources.partition_point(|source| source.range().end <= column);
                    let table = self.target_table(&from.sources[source], Privilege::Update)?;
                    let column = column - from.sources[source].offset;
                    self.require_assigning(Privilege::Update, &table.name, table, std::iter::once(column))?;
                    let assignment =
                        (column, value.map(|value| self.assigned(value, table.sql_type(column), names)));
                    refuse_generated(table, std::slice::from_ref(&assignment))?;
                    match targets.iter_mut().find(|target| target.source == source) {
                        Some(target) => target.assignments.get_or_insert_default().push(assignment),
                        None => targets.push(Target { source, assignments: Some(vec![assignment]) }),
                    }
                }
                refuse_moving_twice(from, &targets)?;
                for table in targets.iter().filter_map(|target| from.sources[target.source].table()) {
                    self.check_selected(
                        table,
                        selection_in(&update.tables, &table.alias).unwrap_or_default(),
                    )?;
                }
                let clause = match (update.rows.order_by.is_empty(), &update.rows.limit) {
                    (true, None) => return Ok(targets),
                    _ if from.sources.len() == 1 => {
                        (_, order, limit) =
                            self.which(names, None, &update.rows.order_by, update.rows.limit.as_ref())?;
                        return Ok(targets);
                    }
                    (false, _) => "ORDER BY",
                    (true, Some(_)) => "LIMIT",
                };
                Err(SqlError::new(codes::WRONG_USAGE, format!("Incorrect usage of UPDATE and {clause}")))
            })?;
        if let Statement::Modify(modify) = &mut statement {
            (modify.select.order, modify.select.limit) = (order, limit);
        }
        Ok(statement)
    }

    /// Deletes from the `named` ones of `tables`.
    pub(super) fn joined_delete(
        &self,
        delete: &ast::Delete,
        parent: Option<&Names<'_>>,
    ) -> Result<Statement, SqlError> {
        self.modify(&delete.from, delete.rows.filter.as_ref(), delete.ignores, parent, |from, _| {
            let mut targets: Vec<Target> = Vec::new();
            for name in &delete.targets {
                let name = name.parts();
                let shown = name.last().copied().unwrap_or_default();
                let meant = || (0..from.sources.len()).filter(|&source| from.sources[source].is_meant(&name));
                // Tables of several databases can have the name.
                let is_in_default = |&source: &usize| {
                    from.sources[source].table().map(|table| &table.name.database)
                        == self.session.database.as_ref()
                };
                let only = || meant().next().filter(|_| meant().count() == 1);
                let Some(source) = meant().find(is_in_default).or_else(only) else {
                    let text = format!("Unknown table '{shown}' in MULTI DELETE");
                    return Err(SqlError::new(codes::UNKNOWN_TABLE, text));
                };
                if targets.iter().any(|target| target.source == source) {
                    return Err(SqlError::new(
                        codes::SAME_ALIAS,
                        format!("Not unique table/alias: '{shown}'"),
                    ));
                }
                self.target_table(&from.sources[source], Privilege::Delete)?;
                targets.push(Target { source, assignments: None });
            }
            Ok(targets)
        })
    }

    fn modify(
        &self,
        tables: &[ast::Tables],
        selection: Option<&ast::Expr>,
        ignore: bool,
        parent: Option<&Names<'_>>,
        targets: impl FnOnce(&From, &Names<'_>) -> Result<Vec<Target>, SqlError>,
    ) -> Result<Statement, SqlError> {
        let frame = Frame { parent, ..Frame::default() };
        let (from, conditions) = self.from(tables, &frame)?;
        let names = |clause| Names { frame: Some(&frame), ..Names::of(&from, clause) };
        let filter = selection
            .map(|filter| self.where_clause(filter, &from.items, &names("where clause")))
            .transpose()?;
        let targets = targets(&from, &names("field list"))?;
        let (given, applied) = (frame.given.take(), frame.applied.take());
        for table in targets.iter().filter_map(|target| from.sources[target.source].table()) {
            refuse_reading(table, &given, &applied)?;
        }
        let mut select = Select { given, applied, ..Select::of(from) };
        conditions.into_iter().chain(filter).for_each(|condition| select.require(condition));
        Ok(Statement::Modify(Box::new(Modify { select, targets, ignore })))
    }

    fn target_table<'s>(&self, source: &'s Source, needed: Privilege) -> Result<&'s BoundTable, SqlError> {
        let table = source.table().ok_or_else(|| not_updatable(&source.alias, needed.name()))?;
        self.check_writable(&table.name)?;
        self.require_on_some_column(needed.into(), &table.name)?;
        Ok(table)
    }
}
