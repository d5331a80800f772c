//! A program that is ready to run on the rows of a table.

use twofold_proto::{
    catalog::schema::{ColumnType, Schema},
    ids::TableId,
    row::Accessor,
    search::vector::Probe,
    wire::Malformed,
};

use super::{
    check::{COST_MAX, require},
    condition::Condition,
    cost::{Linear, Meter, UNIT},
    source::{Form, Source},
    stored_test::StoredTest,
    tree::{Inner, Join, Output, Program},
};
use crate::{
    batch::Batch,
    expression::{Context, tree::Expr},
    key::KeyTable,
    types::SqlType,
    value::Datum,
};

/// The memory of the keys of one [`Inner::Rows`].
const JOIN_TABLE_BYTES_MAX: usize = 64 << 20;
/// Most stages load at most so many columns.
const USUAL_LOADS: usize = 12;

/// A program that was checked against the schemas and compiled. It is immutable, so a worker can keep it between steps.
///
/// Each stage lists the columns of the scanned table that no earlier stage reads. A row that a stage discards is therefore never
/// decoded any further.
#[derive(Debug)]
pub struct Prepared {
    pub(super) program: Program,
    pub(super) filter: Vec<Filter>,
    /// One for each of [`Program::key_filters`].
    pub(super) key_filters: Vec<PreparedKeyFilter>,
    pub(super) joins: Vec<PreparedJoin>,
    pub(super) output: Stage,
    /// Set if the output is the first rows of an order whose further keys read only the scanned row. It has their columns.
    pub(super) tie_loads: Option<Vec<Source>>,
    /// Set if the first key of such an order is a distance: the table's column, and the vector.
    pub(super) probe: Option<(u16, Probe<Vec<u8>>)>,
    /// The most columns that the row has at any stage.
    pub(super) width: usize,
    /// The length of the longest string for which the cost of a row stays within [`COST_MAX`].
    pub(super) string_max: usize,
}

/// The columns that some expressions are the first to read, and their cost.
#[derive(Debug)]
pub(super) struct Stage {
    pub loads: Vec<Source>,
    pub cost: Linear,
}

#[derive(Debug)]
pub(super) struct Filter {
    /// Tried first. If it decides, nothing is loaded.
    pub stored: Option<StoredTest>,
    pub loads: Vec<Source>,
    pub condition: Condition,
}

#[derive(Debug)]
pub(super) struct PreparedKeyFilter {
    /// Set if the key is one integer column. If that can be read directly, nothing is loaded.
    pub integer: Option<Accessor>,
    pub stage: Stage,
}

#[derive(Debug)]
pub(super) struct PreparedJoin {
    /// Also loads the columns for `on`.
    pub keys: Stage,
    pub lookup: Lookup,
    /// The positions of the partner's columns in the row.
    pub columns: std::ops::Range<usize>,
    pub on: Vec<Condition>,
    pub filter: Vec<Filter>,
}

#[derive(Debug)]
pub(super) enum Lookup {
    /// `rows` maps the number of a key to the position of its row.
    Rows {
        table: KeyTable,
        rows: Vec<usize>,
    },
    Table {
        key_types: Vec<(ColumnType, SqlType)>,
        sources: Vec<Source>,
        by_index: bool,
    },
}

impl Prepared {
    /// Compiles a program for a table. `partner_schema` returns the schema of a joined table at a version.
    ///
    /// # Errors
    /// If the program fails [`Program::check`] or does not fit the schemas.
    pub fn compile<'s>(
        program: Program,
        schema: &Schema,
        partner_schema: impl Fn(TableId, u32) -> Option<&'s Schema>,
    ) -> Result<Prepared, Malformed> {
        let costs = program.costs()?;
        let mut compiler = Compiler {
            sources: Source::all(schema, &program.columns, 0)?,
            is_loaded: vec![false; program.columns.len()],
            strings: program.columns.iter().map(|(_, sql_type)| sql_type.is_string()).collect(),
        };
        let (tie_loads, probe) = ranking(&program, &compiler.sources);
        let filter = compiler.filters(&program.filter);
        let key_filters =
            program.key_filters.iter().map(|filter| compiler.key_filter(&filter.values)).collect();
        let joins = program.joins.iter().map(|join| compiler.join(join, &partner_schema));
        let joins = joins.collect::<Result<Vec<_>, _>>()?;
        let output = Stage { loads: compiler.loads(output_exprs(&program.output)), cost: costs.output };
        let width = joins.iter().map(|join| join.columns.end).fold(program.columns.len(), usize::max);
        let string_max =
            (COST_MAX - costs.total.fixed).checked_div(costs.total.per_byte).unwrap_or(COST_MAX) as usize;
        Ok(Prepared { program, filter, key_filters, joins, output, tie_loads, probe, width, string_max })
    }

    /// The program.
    pub fn source(&self) -> &Program {
        &self.program
    }

    /// The memory of the rows that travel with the program, and of their hash tables.
    pub fn joined_bytes(&self) -> usize {
        let bytes = |(join, prepared): (&Join, &PreparedJoin)| match (&join.inner, &prepared.lookup) {
            (Inner::Rows { rows: batch, .. }, Lookup::Rows { table, rows }) => {
                batch.bytes() + table.bytes() + size_of_val(&rows[..])
            }
            _ => 0,
        };
        self.program.joins.iter().zip(&self.joins).map(bytes).sum()
    }
}

type Ranking = (Option<Vec<Source>>, Option<(u16, Probe<Vec<u8>>)>);

/// See [`Prepared::tie_loads`] and [`Prepared::probe`].
fn ranking(program: &Program, sources: &[Source]) -> Ranking {
    let Output::Top { values, order, .. } = &program.output else { return (None, None) };
    let Some((first, further)) = order.split_first() else { return (None, None) };
    let of_key = |key: &crate::sort::SortKey| match values[key.column].split_sort_key().0 {
        Expr::Column(column, _) => sources.get(*column).cloned(),
        _ => None,
    };
    let probe = values[first.column].as_distance().and_then(|(metric, column, vector)| {
        Some((sources.get(column)?.column, Probe::new(metric, vector.to_vec())))
    });
    (further.iter().map(of_key).collect(), probe)
}

fn output_exprs(output: &Output) -> Vec<&Expr> {
    match output {
        Output::Rows(values) | Output::Top { values, .. } => values.iter().collect(),
        Output::Groups(grouping) => {
            let aggregates = grouping.aggregates.iter().flat_map(|aggregate| {
                let order = aggregate.concat.iter().flat_map(|concat| &concat.order);
                aggregate.argument.iter().chain(order.map(|(key, _)| key))
            });
            grouping.keys.iter().map(|(key, _)| key).chain(aggregates).collect()
        }
    }
}

struct Compiler {
    /// The columns of the scanned table.
    sources: Vec<Source>,
    /// For each of them, whether a stage so far always loads it.
    is_loaded: Vec<bool>,
    /// For each column of the row so far, whether it can hold strings.
    strings: Vec<bool>,
}

impl Compiler {
    fn loads<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Source> {
        let mut loads = Vec::new();
        for expr in exprs {
            expr.each_column(&mut |column| {
                if let Some(is_loaded @ false) = self.is_loaded.get_mut(column) {
                    *is_loaded = true;
                    if loads.is_empty() {
                        loads.reserve(self.sources.len().min(USUAL_LOADS));
                    }
                    loads.push(self.sources[column].clone());
                }
            });
        }
        loads
    }

    fn cost(&self, expr: &Expr) -> Linear {
        let mut meter = Meter::default();
        meter.measure(expr, &|column, _| self.strings.get(column).copied());
        meter.cost
    }

    fn stage(&mut self, exprs: &[Expr]) -> Stage {
        let cost = exprs.iter().fold(Linear::fixed(2 * UNIT), |cost, expr| cost + self.cost(expr));
        Stage { loads: self.loads(exprs), cost }
    }

    fn key_filter(&mut self, values: &[Expr]) -> PreparedKeyFilter {
        let source = if let [Expr::Column(column, _)] = values { self.sources.get(*column) } else { None };
        let integer = source
            .filter(|source| matches!(source.form, Form::Int | Form::UInt))
            .map(|source| source.accessor);
        let stage = self.stage(values);
        stage.loads.iter().for_each(|source| self.is_loaded[source.target] = integer.is_none());
        PreparedKeyFilter { integer, stage }
    }

    fn condition(&self, expr: &Expr) -> Condition {
        Condition::new(expr, &|expr| self.cost(expr))
    }

    fn filters(&mut self, exprs: &[Expr]) -> Vec<Filter> {
        let filter = |expr| {
            let (loads, condition) = (self.loads([expr]), self.condition(expr));
            let stored = StoredTest::new(expr, &condition, &self.sources);
            loads.iter().for_each(|source| self.is_loaded[source.target] = stored.is_none());
            Filter { stored, loads, condition }
        };
        exprs.iter().map(filter).collect()
    }

    fn join<'s>(
        &mut self,
        join: &Join,
        partner_schema: &impl Fn(TableId, u32) -> Option<&'s Schema>,
    ) -> Result<PreparedJoin, Malformed> {
        let mut keys = self.stage(&join.keys);
        keys.loads.extend(self.loads(&join.on));
        let start = self.strings.len();
        let lookup = match &join.inner {
            Inner::Rows { rows, keys } => hashed(rows, keys)?,
            Inner::Table { table, schema_version, index, columns } => {
                let schema =
                    partner_schema(*table, *schema_version).ok_or(Malformed("program: no such table"))?;
                let key_columns = match index {
                    // The entries of an index end with the primary key.
                    Some(index) => schema.index(*index).map(|index| {
                        index
                            .columns
                            .iter()
                            .chain(&schema.primary_key)
                            .copied()
                            .take(join.keys.len())
                            .collect()
                    }),
                    None => Some(schema.primary_key.clone()),
                };
                let key_columns = key_columns
                    .filter(|columns| columns.len() == join.keys.len())
                    .ok_or(Malformed("program: the join keys do not fit the index"))?;
                let key_columns = key_columns.iter().map(|column| schema.column(*column));
                Lookup::Table {
                    key_types: key_columns.map(|column| (column.column_type, SqlType::of(column))).collect(),
                    sources: Source::all(schema, columns, start)?,
                    by_index: index.is_some(),
                }
            }
        };
        self.strings.extend(join.inner.strings());
        let columns = start..self.strings.len();
        let on = join.on.iter().map(|expr| self.condition(expr)).collect();
        if !join.extends() {
            self.strings.truncate(start);
        }
        Ok(PreparedJoin { keys, lookup, columns, on, filter: self.filters(&join.filter) })
    }
}

fn hashed(batch: &Batch, keys: &[Expr]) -> Result<Lookup, Malformed> {
    let (mut table, mut rows) = (KeyTable::new(keys.len()), Vec::new());
    let (context, mut key) = (Context::default(), vec![Datum::Null; keys.len()]);
    for (index, row) in batch.rows().enumerate() {
        for (expr, value) in keys.iter().zip(&mut key) {
            expr.evaluate_into(row, &context, value).map_err(|_| Malformed("program: a join key fails"))?;
        }
        if !key.iter().any(Datum::is_null) {
            require(table.insert(&key).1, "program: joined rows have equal keys")?;
            require(table.bytes() <= JOIN_TABLE_BYTES_MAX, "program: join keys are too large")?;
            rows.push(index);
        }
    }
    Ok(Lookup::Rows { table, rows })
}
