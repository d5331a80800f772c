//! The condition of a CHECK constraint, as the catalog stores it and as a worker evaluates it.

use twofold_proto::{
    catalog::{constraint::Check, schema::Schema},
    error::{Error, ErrorCode},
    format::ClusterVersion,
    row::{RowRef, value::ValueRef},
    wire::{Malformed, Reader},
};

use super::{
    check::require,
    cost::{DEPTH_MAX, is_pushable_within, longest_string},
    expr_codec::{put_expr, read_nested},
    source::Source,
};
use crate::{
    error::{SqlError, codes},
    expression::{Context, Function, Unary, function::Size, json::normalize_column, tree::Expr},
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};

/// Levels of a condition: the longest chain of operators in SQL, and conversions below it.
const LEVELS_MAX: usize = 256 + DEPTH_MAX;

/// The product of the bytes of a string and of another that is searched for in it, unless that is a constant.
const SEARCH_MAX: u64 = 1 << 26;

/// The first of the columns that [`without_null_tests`] adds. No table has as many.
const NULL_TESTS: usize = 1 << 16;

/// A condition on the rows of one table.
#[derive(Debug)]
pub struct RowCheck {
    /// True for a row that violates the condition. Its first columns are those of `sources`.
    violation: Expr,
    sources: Vec<Source>,
    /// The columns that it tests for NULL. They follow `sources`, and their values are not read.
    null_tested: Vec<u16>,
    /// Caches the last regular expression.
    context: Context<'static>,
}

impl RowCheck {
    /// Encodes a condition on a table's columns for the workers of this cluster version; `None` if the time that it takes is not
    /// bounded by the size of the row.
    pub fn encode_at(condition: &Expr, version: ClusterVersion) -> Option<Vec<u8>> {
        if crate::expression::pattern::backtracks(condition) {
            return None;
        }
        let mut bytes = Vec::new();
        put_expr(condition, &mut bytes);
        let is_bounded =
            is_bounded(&without_null_tests(condition.clone(), &mut Vec::new()), LEVELS_MAX, version);
        (is_bounded && read_nested(&mut Reader::new(&bytes, "check"), LEVELS_MAX).is_ok()).then_some(bytes)
    }

    /// The positions of the columns that an encoded condition reads.
    pub fn columns(bytes: &[u8]) -> Vec<u16> {
        let condition = read_nested(&mut Reader::new(bytes, "check"), LEVELS_MAX);
        condition.iter().flat_map(columns_of).map(|(column, _)| column).collect()
    }

    /// Compiles an encoded condition for a table.
    ///
    /// # Errors
    /// If it is malformed, or does not fit the table's columns.
    pub fn new(bytes: &[u8], schema: &Schema) -> Result<RowCheck, Malformed> {
        let mut reader = Reader::new(bytes, "check");
        let (condition, mut null_tested) = (read_nested(&mut reader, LEVELS_MAX)?, Vec::new());
        reader.finish()?;
        Source::all(schema, &columns_of(&condition), 0)?;
        let mut has_far_column = false;
        condition.each_column(&mut |column| has_far_column |= column >= NULL_TESTS);
        let condition = without_null_tests(condition, &mut null_tested);
        require(
            !has_far_column && is_bounded(&condition, LEVELS_MAX, ClusterVersion::NEWEST),
            "check: the condition cannot run on a data node",
        )?;
        let columns = columns_of(&condition);
        let condition = condition.with_columns(&|column, sql_type| {
            let read = || columns.iter().position(|known| *known == (column as u16, sql_type));
            let position = column.checked_sub(NULL_TESTS).map(|tested| columns.len() + tested).or_else(read);
            Expr::Column(position.expect("it was just collected"), sql_type)
        });
        let context = Context::default();
        context.strict.set(true);
        let violation = Expr::Unary(Unary::IsFalse, Box::new(condition));
        Ok(RowCheck { violation, sources: Source::all(schema, &columns, 0)?, null_tested, context })
    }

    /// Like [`RowCheck::new`], for a CHECK constraint. Unlike a partition's condition, that sees a TIMESTAMP in the global time zone.
    ///
    /// # Errors
    /// Those of [`RowCheck::new`].
    pub fn of_constraint(check: &Check, schema: &Schema) -> Result<RowCheck, Malformed> {
        let compiled = RowCheck::new(&check.program, schema)?;
        Ok(match schema.time_zone().and_then(TimeZone::parse) {
            Some(zone) => RowCheck { violation: in_zone(compiled.violation, &zone), ..compiled },
            None => compiled,
        })
    }

    /// Whether two versions of a row agree in every column that the condition reads.
    pub fn has_same_inputs(&self, row: &RowRef<'_>, other: &RowRef<'_>) -> bool {
        let mut columns =
            self.sources.iter().map(|source| source.column).chain(self.null_tested.iter().copied());
        columns.all(|column| row.has_value_of(other, column) == Ok(true))
    }

    /// Fails if the row violates `check`, whose condition this is.
    pub fn enforce(&self, check: &Check, row: &RowRef<'_>) -> Result<(), Error> {
        let is_violated = self.is_violated(row).map_err(|error| RowCheck::failure(check, &error.text))?;
        if is_violated { Err(check.violation()) } else { Ok(()) }
    }

    /// The error of a constraint that cannot be evaluated.
    pub fn failure(check: &Check, reason: &dyn std::fmt::Display) -> Error {
        Error::new(
            ErrorCode::CheckViolated,
            format!("check constraint '{}' cannot be evaluated: {reason}", check.name),
        )
    }

    /// Whether the condition is false for the row, as opposed to true or NULL.
    ///
    /// # Errors
    /// If its evaluation fails, or it reads a value that is stored in parts.
    pub fn is_violated(&self, row: &RowRef<'_>) -> Result<bool, SqlError> {
        let mut values = vec![Datum::Null; self.sources.len()];
        for (source, value) in self.sources.iter().zip(&mut values) {
            source.load(row, value).map_err(|malformed| match row.has_references() {
                true => {
                    SqlError::new(codes::ROW_TOO_LARGE, "it reads a value that is stored outside the row")
                }
                false => SqlError::new(codes::INTERNAL, malformed.to_string()),
            })?;
            if source.sql_type == SqlType::Json && row.schema().has_normal_json() {
                normalize_column(value);
            }
        }
        for &column in &self.null_tested {
            values.push(match row.get(column) {
                Ok(ValueRef::Null) => Datum::Null,
                Err(malformed) if !row.has_references() => {
                    return Err(SqlError::new(codes::INTERNAL, malformed.to_string()));
                }
                // A value that is stored outside the row is not NULL.
                _ => Datum::Int(0),
            });
        }
        let result = self.violation.holds(&values, &self.context);
        self.context.warnings.take();
        result
    }
}

/// The condition with each TIMESTAMP as a local time, except where it asks for the instant.
fn in_zone(condition: Expr, zone: &TimeZone) -> Expr {
    match condition {
        Expr::Column(_, SqlType::Timestamp(_)) => condition.from_utc(zone),
        Expr::Call(Function::UnixTime, _) => condition,
        other => other.map_children(&mut |child| Ok(in_zone(child, zone))).expect("no child fails"),
    }
}

/// Whether a call searches a string for another, and their types keep that within [`SEARCH_MAX`].
fn is_short_search(function: Function, arguments: &[Expr]) -> bool {
    let lengths = arguments.iter().take(2).map(|string| longest_string([string.bound_type()]) as u64);
    matches!(function.pushdown(), Some(Size::Search(_)))
        && function.takes(arguments.len())
        && lengths.fold(1, u64::saturating_mul) <= SEARCH_MAX
}

pub(super) fn columns_of(expr: &Expr) -> Vec<(u16, SqlType)> {
    fn collect(expr: &Expr, columns: &mut Vec<(u16, SqlType)>) {
        if let Expr::Column(column @ ..NULL_TESTS, sql_type) = *expr
            && !columns.contains(&(column as u16, sql_type))
        {
            columns.push((column as u16, sql_type));
        }
        expr.each_child(&mut |child| collect(child, columns));
    }
    let mut columns = Vec::new();
    collect(expr, &mut columns);
    columns
}

/// Makes each `column IS NULL` test a stand-in that is NULL exactly if the column is. It then costs the same for any length.
fn without_null_tests(condition: Expr, tested: &mut Vec<u16>) -> Expr {
    match condition {
        Expr::Unary(Unary::IsNull, operand) if let Expr::Column(column, _) = *operand => {
            tested.push(column as u16);
            Expr::Unary(Unary::IsNull, Box::new(Expr::Column(NULL_TESTS + tested.len() - 1, SqlType::BIGINT)))
        }
        other => {
            let mapped = other.map_children(&mut |child| Ok(without_null_tests(child, tested)));
            mapped.expect("no child fails")
        }
    }
}

/// Unlike a scan program, a condition may match a constant regular expression. That takes time linear in the text.
fn is_bounded(condition: &Expr, levels: usize, version: ClusterVersion) -> bool {
    fn without_patterns(expr: Expr, version: ClusterVersion) -> Result<Expr, SqlError> {
        Ok(match expr.map_children(&mut |child| without_patterns(child, version))? {
            Expr::Call(function, arguments)
                if version >= ClusterVersion::V25 && is_short_search(function, &arguments) =>
            {
                Expr::All(arguments)
            }
            Expr::Call(Function::Regexp, arguments)
                if Function::Regexp.takes(arguments.len())
                    && arguments[1..].iter().all(Expr::is_constant) =>
            {
                Expr::All(arguments)
            }
            other => other,
        })
    }
    without_patterns(condition.clone(), version)
        .is_ok_and(|rest| is_pushable_within(&rest, ClusterVersion::NEWEST, levels))
}
