//! Expressions as key parts, as in `KEY ((LOWER(name)))`.
//!
//! Each distinct expression of a table has a hidden generated column, which the index covers like any other. ALTER TABLE declares
//! these columns again from the indexes that stay, so a column goes with the last index that uses it.

use std::sync::Arc;

use twofold_expr::{
    error::{SqlError, codes},
    expression::{
        Binary, Function,
        tree::Expr,
        typing::{characters, integer_digits},
    },
    types::SqlType,
};
use twofold_proto::{
    catalog::{Column, Generated, schema::Schema},
    row::collation::Collation,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_syntax::{ast, parse_expression};

use super::{
    charset::inherit_collation,
    check_text,
    column_def::Columns,
    create_from::stored_type,
    key::{Indexed, keyed_table},
};
use crate::{
    Binder,
    expressions::{names::Names, null_safe::with_plain_equalities, search::INDEX_CLAUSE},
    queries::select::check_width,
    rewrite::{
        conditions::{contains, map_operands},
        local_time::parses_dates,
    },
    tree::{BoundTable, From, Item, Source},
};

/// The name of an unnamed index that starts with an expression.
pub(super) const DEFAULT_NAME: &str = "functional_index";

/// The canonical text of an expression that is declared as a key part.
pub(super) fn declared_text(index: &str, expr: &ast::Expr) -> Result<String, SqlError> {
    let (code, text) = match expr {
        ast::Expr::Nested(inner) => return declared_text(index, inner),
        ast::Expr::Name(name) if name.single().is_some() => (
            codes::INDEX_ON_COLUMN,
            "Functional index on a column is not supported. Consider using a regular index instead."
                .to_owned(),
        ),
        ast::Expr::Row(_) => (
            codes::INDEX_ON_ROW,
            format!("Expression of functional index '{index}' cannot refer to a row value."),
        ),
        _ => return check_text::print_value(index, expr).map_err(|error| of_index(error, index)),
    };
    Err(SqlError::new(code, text))
}

/// Restates an error about a CHECK constraint as one about an index.
fn of_index(error: SqlError, index: &str) -> SqlError {
    let (code, text) = match error.code {
        codes::CHECK_SUBQUERY | codes::CHECK_NAMED_FUNCTION => return disallowed_function(index),
        codes::CHECK_VARIABLE => (
            codes::EXPRESSION_VARIABLE,
            format!("Expression of functional index '{index}' cannot refer user or system variables."),
        ),
        _ => return error,
    };
    SqlError::new(code, text)
}

fn disallowed_function(index: &str) -> SqlError {
    let text = format!("Expression of functional index '{index}' contains a disallowed function.");
    SqlError::new(codes::INDEX_FUNCTION, text)
}

/// The type of the column for an expression.
fn indexed_type(expr: &Expr) -> Result<SqlType, SqlError> {
    let (code, text) = match expr.bound_type() {
        array if expr.arguments_of(Function::Elements).is_some() => {
            return Ok(array);
        }
        SqlType::Json => (
            codes::INDEX_ON_JSON,
            "Cannot create a functional index on a function that returns a JSON or GEOMETRY value.",
        ),
        SqlType::Null => {
            (codes::INDEX_ON_NULL, "The used storage engine cannot index the expression 'NULL'.")
        }
        other => match stored_type(expr, other) {
            SqlType::Text(_) | SqlType::Blob(_) => (
                codes::INDEX_ON_BLOB,
                "Cannot create a functional index on an expression that returns a BLOB or TEXT. Please consider using CAST.",
            ),
            stored => return Ok(stored),
        },
    };
    Err(SqlError::new(code, text))
}

impl Binder<'_> {
    /// Appends a hidden column for each distinct expression in the indexes.
    pub(super) fn add_expression_columns(
        &self,
        table: &TableName,
        columns: &mut Columns,
    ) -> Result<(), SqlError> {
        let mut wanted: Vec<(String, String)> = Vec::new();
        for key in &columns.indexes {
            for (part, _) in &key.parts {
                if let Indexed::Expression(text) = part
                    && wanted.iter().all(|(_, known)| known != text)
                {
                    check_width(columns.list.len() + wanted.len() + 1)?;
                    wanted.push((key.name.as_deref().unwrap_or(DEFAULT_NAME).to_owned(), text.clone()));
                }
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let bind = |list: Vec<Column>| {
            let schema = Schema::new(keyed_table(table.catalog(), list, columns.key.as_ref())?);
            let schema = schema.map_err(|invalid| SqlError::new(codes::UNKNOWN_ERROR, invalid.0))?;
            Ok::<_, SqlError>(BoundTable::new(table.clone(), None, Arc::new(schema)))
        };
        // The database's collation is applied later. An expression inherits it if its own changes with it.
        let mut varied = columns.list.clone();
        inherit_collation(&mut varied, &columns.inherits, Collation::GeneralCi);
        let (table, varied) = (bind(columns.list.clone())?, bind(varied).ok());
        for (number, (index, text)) in wanted.into_iter().enumerate() {
            let (expr, collation) = self.key_part(&table, &index, &text)?;
            let mut counts = false;
            expr.each_column(&mut |column| counts |= table.columns[column].auto_increment);
            if counts {
                let text = format!("Functional index '{index}' cannot refer to an auto-increment column.");
                return Err(SqlError::new(codes::INDEX_ON_AUTO_INCREMENT, text));
            }
            let sql_type = indexed_type(&expr)?;
            let mut column = Column {
                nullable: true,
                is_hidden: true,
                generated: Some(Generated { expression: text.clone(), is_stored: false }),
                ..sql_type.column(format!("!index!{number}"))
            };
            if sql_type.is_text() {
                column.collation = columns.variant_of(collation);
                let other = varied.as_ref().and_then(|varied| self.key_part(varied, &index, &text).ok());
                if other.is_some_and(|(_, other)| other != collation) {
                    columns.inherits.push(columns.list.len() as u16);
                }
            }
            columns.adopt(column)?;
        }
        Ok(())
    }

    /// Binds an expression of the named index, with default settings, and returns it with its collation.
    pub(crate) fn key_part(
        &self,
        table: &BoundTable,
        index: &str,
        text: &str,
    ) -> Result<(Expr, Collation), SqlError> {
        let session = self.session.with_defaults();
        let (parsed, expr) = parse_expression(text)?;
        let binder = Binder::new(self.tables, &session, self.now, &parsed);
        let from = From::of_table(table.clone());
        let names = Names::of(&from, INDEX_CLAUSE);
        let bound = binder.expr(&expr, &names)?;
        if binder.calls_user_locks.get() || binder.volatile.get() || bound.is_volatile() {
            return Err(disallowed_function(index));
        }
        let collation = binder.collation(names.derivation(&bound)?);
        Ok((bound, collation))
    }

    /// Binds a WHERE clause, [with its indexed expressions replaced](Self::use_indexed_columns).
    pub(crate) fn where_clause(
        &self,
        condition: &ast::Expr,
        items: &[Item],
        names: &Names<'_>,
    ) -> Result<Expr, SqlError> {
        let mut filter = with_plain_equalities(self.filter(condition, names)?, items, names.sources);
        self.use_indexed_columns(&mut [&mut filter], items, names.sources)?;
        self.with_element_conditions(filter, items, names.sources)
    }

    /// Replaces indexed expressions by their generated columns, so that the planner can use the indexes.
    pub(crate) fn use_indexed_columns(
        &self,
        exprs: &mut [&mut Expr],
        items: &[Item],
        sources: &[Source],
    ) -> Result<(), SqlError> {
        // A table that is written through a view has the view's column names.
        if self.written_view.borrow().is_some() || exprs.iter().all(|expr| matches!(expr, Expr::Column(..))) {
            return Ok(());
        }
        // In a row that an outer join fills with NULLs, the column is NULL but the expression may not be.
        for item in items {
            let Item::Source(source) = item else { continue };
            let source = &sources[*source];
            let Some(table) = source.table() else { continue };
            for at in (0..table.columns.len()).filter(|&at| table.columns[at].is_generated()) {
                let is_exact =
                    |expr: &Expr| is_stored_exactly(expr, table, self.session.time_zone().is_utc());
                let Some(expr) = self.indexed_expression(table, at)?.filter(is_exact) else {
                    continue;
                };
                let expr = without_collate(&expr)
                    .with_columns(&|column, of| Expr::Column(source.offset + column, of));
                let column = Expr::Column(source.offset + at, table.sql_type(at));
                let may_differ = table.schema.column(at).key_expression().is_none()
                    && may_truncate(expr.bound_type(), table.sql_type(at));
                let replace = if may_differ { replaced_as_key } else { replaced };
                for spelling in [as_usually_written(expr.clone()), expr] {
                    for expr in exprs.iter_mut() {
                        **expr = replace(std::mem::replace(expr, Expr::NULL), &spelling, &column);
                    }
                }
            }
        }
        Ok(())
    }

    /// The expression of an indexed generated column, if the column's type keeps its values.
    fn indexed_expression(&self, table: &BoundTable, at: usize) -> Result<Option<Expr>, SqlError> {
        let column = table.schema.column(at);
        if let Some(text) = column.key_expression() {
            return Ok(Some(self.key_part(table, DEFAULT_NAME, text)?.0));
        }
        let is_indexed = table.schema.indexes.iter().any(|index| index.columns.contains(&(at as u16)));
        let Some(generated) = column.generated.as_ref().filter(|_| is_indexed) else { return Ok(None) };
        let Ok((expr, _)) = self.key_part(table, DEFAULT_NAME, &generated.expression) else {
            return Ok(None);
        };
        let (from, to) = (expr.bound_type(), table.sql_type(at));
        let keeps_values = match (from, to) {
            (SqlType::Integer { .. }, SqlType::Integer { .. }) => from.is_unsigned() == to.is_unsigned(),
            (SqlType::Decimal { scale, .. }, SqlType::Decimal { scale: kept, .. }) => scale == kept,
            (_, SqlType::Varchar(_)) => from.is_text() && from != SqlType::Json,
            (SqlType::Date, SqlType::Date) => true,
            _ => false,
        };
        // Rows hold a VIRTUAL column in UTC, and a STORED one in any zone.
        let has_own_zone =
            table.local_column(at).is_some() || generated.is_stored && self.zoned_columns(table)?[at];
        Ok((keeps_values && !has_own_zone && !matches!(expr, Expr::Column(..))).then_some(expr))
    }
}

/// Whether a generated column has the value that the expression has in this session. A quotient has more digits than its column,
/// and the expression of an index is evaluated in UTC.
fn is_stored_exactly(expr: &Expr, table: &BoundTable, is_utc: bool) -> bool {
    !expr.is_constant()
        && (is_utc || !parses_dates(expr))
        && !contains(expr, &|part| match part {
            Expr::Binary(Binary::Divide, ..) => true,
            Expr::Column(_, SqlType::Timestamp(_)) => !is_utc,
            Expr::Column(at, _) => table.local_column(*at).is_some(),
            _ => false,
        })
}

/// The canonical text has a cast in place of DATE(), and a character set in each cast to CHAR.
fn as_usually_written(expr: Expr) -> Expr {
    match map_operands(expr, as_usually_written) {
        Expr::Cast(of, SqlType::Date) => Expr::Call(Function::DateOf, vec![*of]),
        Expr::Call(Function::Recode, mut arguments)
            if arguments[0].bound_type().is_text()
                && arguments[0].bound_type() != SqlType::Json
                && arguments[1].literal_value() == Some("utf8mb4".into()) =>
        {
            arguments.swap_remove(0)
        }
        other => other,
    }
}

fn replaced(expr: Expr, old: &Expr, new: &Expr) -> Expr {
    if without_collate(&expr) == old {
        new.clone()
    } else {
        map_operands(expr, |operand| replaced(operand, old, new))
    }
}

/// Whether a generated column of type `to` can hold a truncated value, as it does after INSERT IGNORE.
fn may_truncate(from: SqlType, to: SqlType) -> bool {
    match to {
        SqlType::Varchar(length) => characters(from) > length,
        _ => integer_digits(from) > integer_digits(to),
    }
}

/// Like [`replaced`], but only in a whole sort key and in comparisons with constants, as in MySQL.
fn replaced_as_key(expr: Expr, old: &Expr, new: &Expr) -> Expr {
    if without_collate(&expr) == old {
        return new.clone();
    }
    let mut variables = 0;
    expr.each_child(&mut |operand| variables += usize::from(!operand.is_constant()));
    let has_keys = match &expr {
        Expr::All(_) | Expr::Any(_) | Expr::Collated(..) | Expr::SortKey(..) => true,
        Expr::Binary(operator, ..) => operator.is_comparison() && variables == 1,
        Expr::In(..) | Expr::Between(..) => variables == 1,
        _ => false,
    };
    if has_keys { map_operands(expr, |operand| replaced_as_key(operand, old, new)) } else { expr }
}

/// COLLATE does not change a value, and the comparison around it has recorded the collation.
fn without_collate(expr: &Expr) -> &Expr {
    match expr {
        Expr::Collated(inner, _) if !inner.compares() => inner,
        other => other,
    }
}
