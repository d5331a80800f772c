//! The conditions and assigned values that a write carries to its row's primary.
//!
//! A worker reports neither warnings nor errors for them. It declines the write, and the API node then evaluates them itself. A result
//! without a warning is the same in every SQL mode.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

use twofold_proto::{
    catalog::{constraint::Check, schema::Schema},
    error::Error,
    format::ClusterVersion,
    ids::TableId,
    operation::evaluate::Expressions,
    row::{RowRef, value::Value},
    wire::Reader,
};

use super::{
    cost::{DEPTH_MAX, Linear, Meter, is_pushable_at, is_valid},
    expr_codec::{put_expr, read_nested},
    row_check::columns_of,
    source::Source,
};
use crate::{
    expression::{Context, store::stored_value, tree::Expr},
    types::SqlType,
    value::Datum,
};

/// The [cost](super::cost) of all expressions of one write, with their compilation. A worker cannot interrupt a write.
const WRITE_COST_MAX: u64 = 256 << 10;
/// The length of an encoded expression.
const BYTES_MAX: usize = 8 << 10;
/// The cost of compiling one of its bytes.
const COMPILATION_COST: u64 = 8;
/// The compiled expressions that are kept. The rows of a statement share theirs.
const CACHED_MAX: usize = 16;

#[derive(Debug)]
struct Compiled {
    bytes: Box<[u8]>,
    /// The table, its schema version and the assigned column.
    place: (TableId, u32, Option<u16>),
    /// It reads the values of `sources`.
    expr: Expr,
    sources: Vec<Source>,
    /// The type of the assigned column.
    sql_type: SqlType,
    cost: Linear,
}

impl Compiled {
    fn new(bytes: &[u8], schema: &Schema, column: Option<u16>) -> Option<Compiled> {
        let mut reader = Reader::new(bytes, "expression");
        let expr = read_nested(&mut reader, DEPTH_MAX).ok().filter(|_| reader.is_empty())?;
        let (columns, mut meter) = (columns_of(&expr), Meter::default());
        let position = |column, sql_type| {
            columns.iter().position(|&(known, of)| (usize::from(known), of) == (column, sql_type))
        };
        meter.measure(&expr, &|column, sql_type| position(column, sql_type).map(|_| sql_type.is_string()))?;
        let sql_type = match column {
            Some(column) => SqlType::of(schema.columns.get(usize::from(column))?),
            None => SqlType::Bool,
        };
        if !is_valid(sql_type) || !columns.iter().all(|(_, sql_type)| is_valid(*sql_type)) {
            return None;
        }
        Some(Compiled {
            bytes: bytes.into(),
            place: (schema.id, schema.version, column),
            expr: expr.with_columns(&|column, sql_type| {
                Expr::Column(position(column, sql_type).expect("it was measured"), sql_type)
            }),
            sources: Source::all(schema, &columns, 0).ok()?,
            sql_type,
            cost: meter.cost,
        })
    }
}

/// Evaluates the expressions of one write after another.
#[derive(Debug, Default)]
pub struct RowExpressions {
    /// The newest comes first.
    cache: RefCell<VecDeque<Compiled>>,
    /// Incurred since [`RowExpressions::take_cost`].
    cost: Cell<u64>,
}

impl RowExpressions {
    /// Encodes an expression on a table's columns; `None` if the workers of this cluster version cannot evaluate it.
    pub fn encode(expr: &Expr, version: ClusterVersion) -> Option<Vec<u8>> {
        if !is_pushable_at(expr, version) {
            return None;
        }
        let mut bytes = Vec::new();
        put_expr(expr, &mut bytes);
        Some(bytes).filter(|bytes| bytes.len() <= BYTES_MAX)
    }

    /// Ends a write. Returns the cost of its expressions, which is about the bytes that they have processed.
    #[inline]
    pub fn take_cost(&self) -> usize {
        self.cost.take().min(WRITE_COST_MAX) as usize
    }

    fn charge(&self, cost: u64) -> Option<()> {
        self.cost.update(|total| total.saturating_add(cost));
        (self.cost.get() <= WRITE_COST_MAX).then_some(())
    }

    /// Loads the values that an expression reads, and returns the result of `run` unless that has warned.
    fn evaluate<T>(
        &self,
        bytes: &[u8],
        row: &RowRef<'_>,
        column: Option<u16>,
        run: impl FnOnce(&Compiled, &[Datum], &Context<'_>) -> Option<T>,
    ) -> Option<T> {
        // This is charged even if the cache has it, so that the outcome depends on the write and its row alone.
        self.charge(bytes.len() as u64 * COMPILATION_COST).filter(|()| bytes.len() <= BYTES_MAX)?;
        let (schema, mut cache) = (row.schema(), self.cache.borrow_mut());
        let place = (schema.id, schema.version, column);
        let compiled = match cache.iter().position(|known| known.place == place && *known.bytes == *bytes) {
            Some(at) => &cache[at],
            None => {
                cache.truncate(CACHED_MAX - 1);
                cache.push_front(Compiled::new(bytes, schema, column)?);
                &cache[0]
            }
        };
        let (mut values, mut longest) = (vec![Datum::Null; compiled.sources.len()], 0);
        for (source, value) in compiled.sources.iter().zip(&mut values) {
            let length = source.load(row, value).ok()?;
            self.charge(length as u64)?;
            longest = longest.max(length);
        }
        self.charge(compiled.cost.at(longest))?;
        let context = Context::default();
        context.strict.set(true);
        run(compiled, &values, &context).filter(|_| context.warnings.borrow().count == 0)
    }
}

impl Expressions for RowExpressions {
    fn check(&self, check: &Check, row: &RowRef<'_>) -> Option<Result<(), Error>> {
        Some(super::RowCheck::of_constraint(check, row.schema()).ok()?.enforce(check, row))
    }

    fn holds(&self, expression: &[u8], row: &RowRef<'_>) -> Option<bool> {
        self.evaluate(expression, row, None, |compiled, values, context| {
            compiled.expr.holds(values, context).ok()
        })
    }

    fn value(&self, expression: &[u8], row: &RowRef<'_>, column: u16) -> Option<Value> {
        self.evaluate(expression, row, Some(column), |compiled, values, context| {
            let value = compiled.expr.evaluate(values, context).ok()?;
            stored_value(&value, row.schema().column(column), compiled.sql_type, 1, context).ok()
        })
    }
}
