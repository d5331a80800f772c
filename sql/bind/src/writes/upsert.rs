//! ON DUPLICATE KEY UPDATE.
//!
//! Its values read one row of three parts: the existing row, the row that was to be inserted, and those columns of a SELECT's
//! sources that they name. The SELECT carries the latter as further items of its list.

use twofold_expr::{
    error::{SqlError, codes},
    expression::tree::Expr,
    types::SqlType,
};
use twofold_sql_syntax::ast;

use super::write::{reads, refuse_generated, refuse_reading};
use crate::{
    Binder,
    expressions::{
        names::{Names, same_name},
        subquery::Frame,
    },
    refuse,
    rewrite::conditions::contains,
    syntax_error,
    tree::{BoundTable, From, Given, NewRows, Output, Rows, Select, Source},
};

type Assignments = Vec<(usize, Option<Expr>)>;

impl Binder<'_> {
    /// `from` has the table, and the row alias if there is one.
    pub(crate) fn upsert(
        &self,
        table: &BoundTable,
        list: &[ast::Assignment],
        mut from: From,
        source: &mut NewRows,
        frame: &Frame<'_>,
    ) -> Result<Assignments, SqlError> {
        let (width, before) = (table.columns.len(), frame.given.borrow().len());
        // As in MySQL, the sources of a grouped query are not visible.
        let mut select = match source {
            NewRows::Select(select) if select.group.is_none() => Some(&mut **select),
            _ => None,
        };
        select.iter().for_each(|select| add_sources(&mut from, &select.from, 2 * width));
        let names = Names { frame: Some(frame), new_row: true, ..Names::of(&from, "field list") };
        let mut assignments = self.assignments(list, &names)?;
        refuse_generated(table, &assignments)?;
        let given = &mut frame.given.borrow_mut()[before..];
        refuse_reading(table, given, &[])?;
        refuse_changing_subqueries(table, &assignments, given, before)?;
        if let Some(select) = &mut select {
            for (column, value) in &mut assignments {
                // An ENUM or SET needs its definition, which only these names have.
                if let Some(copied) = value
                    .take_if(|value| matches!(value, Expr::Column(at, SqlType::Enum(_)) if *at >= 2 * width))
                {
                    *value =
                        Some(self.assigned(copied, table.sql_type(*column), &Names::of(&from, "field list")));
                }
            }
            let inputs = given.iter_mut().flat_map(|given| match given {
                Given::Subquery(subquery) => subquery.select.outer_values_mut().collect(),
                Given::Outer(_) => Vec::new(),
            });
            carry(
                select,
                assignments.iter_mut().filter_map(|(_, value)| value.as_mut()).chain(inputs).collect(),
                2 * width,
            )?;
        }
        Ok(assignments)
    }

    /// `VALUES(column)`; `None` outside ON DUPLICATE KEY UPDATE.
    pub(crate) fn inserted_value(
        &self,
        arguments: &[&ast::Expr],
        names: &Names<'_>,
    ) -> Result<Option<Expr>, SqlError> {
        let mut levels = std::iter::successors(Some(names), |names| names.frame?.parent);
        let Some(upsert) = levels.find(|names| names.new_row) else { return Ok(None) };
        let parts: Vec<&str> = match arguments {
            [ast::Expr::Name(column)] => column.parts(),
            _ => Vec::new(),
        };
        let (name, qualifier) = parts.split_last().ok_or_else(|| syntax_error("VALUES() takes a column"))?;
        let of_table = Names { sources: &upsert.sources[..1], ..*upsert };
        let (index, sql_type) =
            of_table.own(qualifier, name)?.ok_or_else(|| of_table.unknown(qualifier, name))?;
        let value = names.of_new_row(upsert.sources[0].width() + index, sql_type);
        Ok(Some(if names.new_row { value } else { self.checked_reference(value, name, names)? }))
    }
}

/// Makes the sources of a SELECT visible from `offset` on. Unlike in MySQL, a name that the table has too means the table.
fn add_sources(from: &mut From, selected: &From, offset: usize) {
    let own = from.sources.len();
    for source in selected.sources.iter().filter(|source| !source.alias.is_empty()) {
        let has_name = |name: &str| {
            from.sources[..own].iter().flat_map(Source::named_columns).any(|(_, own)| same_name(own, name))
        };
        let is_shown =
            |column: &usize| selected.star.contains(column) && !has_name(source.name(column - source.offset));
        let shown: Vec<usize> = source.range().filter(is_shown).map(|column| offset + column).collect();
        from.star.extend(shown);
        let mut source = Source { offset: offset + source.offset, ..source.clone() };
        if from.sources[..own].iter().any(|own| own.alias == source.alias) {
            // The table hides its name.
            source.alias.clear();
        }
        from.sources.push(source);
    }
}

/// Adds the columns from `offset` on that `values` read to the select list, and makes them read those items.
fn carry(select: &mut Select, values: Vec<&mut Expr>, offset: usize) -> Result<(), SqlError> {
    let mut columns = Vec::new();
    values
        .iter()
        .for_each(|value| value.each_column(&mut |column| columns.extend(column.checked_sub(offset))));
    columns.sort_unstable();
    columns.dedup();
    for &column in &columns {
        let Some((source, at)) = select.from.source_of(column) else { continue };
        let (expr, derivation) = (Expr::Column(column, source.sql_type(at)), source.derivation(at));
        if let Some(collations) = &mut select.distinct {
            let same = select.output.iter().position(|output| output.expr == expr);
            let what = "a column in ON DUPLICATE KEY UPDATE that SELECT DISTINCT does not select";
            collations.push(collations[same.ok_or_else(|| SqlError::not_supported(what))?]);
        }
        select.output.push(Output { name: String::new(), expr, column: Some(column), derivation });
    }
    for value in values {
        *value = value.with_columns(&|column, sql_type| match (column.checked_sub(offset), sql_type) {
            (None, _) => Expr::Column(column, sql_type),
            (Some(column), _) => {
                // The SELECT has converted a TIMESTAMP to local time.
                let sql_type = if let SqlType::Timestamp(digits) = sql_type {
                    SqlType::DateTime(digits)
                } else {
                    sql_type
                };
                Expr::Column(offset + columns.partition_point(|other| *other < column), sql_type)
            }
        });
    }
    Ok(())
}

/// A subquery that reads the row runs before that row's assignments, and after those of earlier rows. It must see neither.
fn refuse_changing_subqueries(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    given: &[Given],
    first: usize,
) -> Result<(), SqlError> {
    for (slot, given) in (first..).zip(given).filter(|(_, given)| given.row_inputs().next().is_some()) {
        let reads_table = matches!(given, Given::Subquery(subquery) if subquery.select.reads(table, true));
        refuse([(reads_table, "a correlated subquery of the changed table in ON DUPLICATE KEY UPDATE")])?;
        let is_answer = |part: &Expr| matches!(part, Expr::Given(at, _) | Expr::Among(_, at) if *at == slot);
        let user = assignments
            .iter()
            .rposition(|(_, value)| value.as_ref().is_some_and(|value| contains(value, &is_answer)));
        let is_assigned =
            |column| assignments[..user.unwrap_or(0)].iter().any(|(assigned, _)| *assigned == column);
        let is_stale = given.row_inputs().any(|input| reads(input, is_assigned));
        refuse([(is_stale, "a subquery in SET that reads a column assigned before it")])?;
    }
    Ok(())
}

/// Adds the row alias of `INSERT … VALUES … AS alias` as a second source. It has only the inserted `columns`.
pub(super) fn name_new_row(
    from: &mut From,
    table: &BoundTable,
    columns: &[usize],
    alias: &ast::Alias,
) -> Result<(), SqlError> {
    let name = alias.name.clone();
    if name == table.alias {
        return Err(SqlError::new(codes::SAME_ALIAS, format!("Not unique table/alias: '{name}'")));
    }
    let renamed = &alias.columns;
    if !renamed.is_empty() && renamed.len() != columns.len() {
        let text = "In definition of view, derived table or common table expression, SELECT list and column names list have \
                    different column counts";
        return Err(SqlError::new(codes::NAME_COUNT, text));
    }
    let mut aliases: Vec<Option<String>> = vec![None; table.columns.len()];
    for (listed, &column) in columns.iter().enumerate() {
        let alias = renamed.get(listed).map_or(table.column_name(column), String::as_str);
        if renamed.iter().take(listed).any(|earlier| same_name(earlier, alias)) {
            return Err(SqlError::new(codes::DUPLICATE_COLUMN, format!("Duplicate column name '{alias}'")));
        }
        aliases[column] = Some(alias.to_owned());
    }
    let row = BoundTable { alias: name.clone(), column_aliases: Some(aliases.into()), ..table.clone() };
    let source = Source::new(name, from.width(), Rows::Table(row));
    from.star.extend(source.range());
    from.sources.push(source);
    Ok(())
}
