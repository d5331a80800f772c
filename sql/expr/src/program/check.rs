//! Validation of a program without the schemas of its tables.

use twofold_proto::{format::ClusterVersion, row::collation::Collation, wire::Malformed};

use super::{
    JOINS_MAX, JoinKind,
    cost::{KEY_GROWTH, Linear, Meter, UNIT, is_valid, longest_string},
    sink::ROW_BYTES_MAX,
    tree::{Inner, Join, Output, Program},
};
use crate::{
    aggregate::AggregateKind, expression::tree::Expr, group::aggregate::Grouping, key::Fold, types::SqlType,
};

/// Columns of the joined row.
const WIDTH_MAX: usize = 8192;
/// Operators and function calls in a program.
const OPERATORS_MAX: u64 = 16_384;
/// The cost of a program for one row, and of building the hash tables of its joins.
pub(super) const COST_MAX: u64 = 1 << 26;

/// The most that a program costs for one row with one partner in each join.
#[derive(Debug)]
pub(super) struct Costs {
    pub total: Linear,
    pub output: Linear,
    /// The first cluster version that has all of its functions.
    pub version: Option<ClusterVersion>,
}

impl Program {
    /// Checks what a worker requires of a program, apart from its encoded size and its agreement with the schemas.
    ///
    /// # Errors
    /// If an expression cannot be pushed down or reads a column that does not exist, or the program exceeds a limit.
    pub fn check(&self) -> Result<(), Malformed> {
        self.costs().map(drop)
    }

    /// Like [`Program::check`], and also whether no row that its tables can hold would be too expensive for the workers of a cluster
    /// of this version. Half of the allowed cost is left for key filters and sort keys.
    pub fn suits_any_row_at(&self, version: ClusterVersion) -> bool {
        let mut longest = longest_string(self.columns.iter().map(|(_, sql_type)| *sql_type));
        for join in &self.joins {
            longest = longest.max(match &join.inner {
                Inner::Table { columns, .. } => longest_string(columns.iter().map(|(_, sql_type)| *sql_type)),
                Inner::Rows { rows, .. } => rows
                    .values()
                    .iter()
                    .filter_map(|value| value.as_bytes())
                    .map(<[u8]>::len)
                    .max()
                    .unwrap_or(0),
            });
        }
        self.costs()
            .is_ok_and(|costs| costs.version <= Some(version) && costs.total.at(longest) <= COST_MAX / 2)
    }

    /// Whether a program that only returns columns of these types would [suit any row](Program::suits_any_row_at).
    pub fn can_return(types: impl Iterator<Item = SqlType> + Clone) -> bool {
        let strings = types.clone().filter(|sql_type| sql_type.is_string()).count();
        (strings * longest_string(types)) as u64 <= COST_MAX / 4
    }

    pub(super) fn costs(&self) -> Result<Costs, Malformed> {
        let multiplies =
            |join: &&Join| join.extends() && matches!(join.inner, Inner::Table { index: Some(_), .. });
        require(self.joins.len() <= JOINS_MAX, "program: too many joins")?;
        require(self.joins.iter().filter(multiplies).count() <= 1, "program: several joins multiply rows")?;
        let mut checker = Checker::default();
        checker.add_columns(&self.columns)?;
        checker.measure(&self.filter)?;
        checker.measure(self.key_filters.iter().flat_map(|filter| &filter.values))?;
        self.joins.iter().try_for_each(|join| checker.join(join))?;
        let selection = checker.take_cost();
        checker.output(&self.output)?;
        let output = checker.take_cost();
        let costs = Costs { total: selection + output, output, version: checker.meter.version };
        require(checker.meter.operators <= OPERATORS_MAX, "program: too many operators")?;
        require(costs.total.fixed.max(checker.build_cost) <= COST_MAX, "program: too expensive")?;
        Ok(costs)
    }
}

impl Join {
    /// Whether the join's result has the partner's columns.
    pub(super) fn extends(&self) -> bool {
        matches!(self.kind, JoinKind::Inner | JoinKind::Left)
    }
}

impl Inner {
    /// For each column of a partner, whether it can hold strings.
    pub(super) fn strings(&self) -> Vec<bool> {
        match self {
            Inner::Rows { rows, .. } => {
                (0..rows.width()).map(|column| rows.rows().any(|row| row[column].is_string())).collect()
            }
            Inner::Table { columns, .. } => {
                columns.iter().map(|(_, sql_type)| sql_type.is_string()).collect()
            }
        }
    }
}

pub(super) fn require(condition: bool, otherwise: &'static str) -> Result<(), Malformed> {
    if condition { Ok(()) } else { Err(Malformed(otherwise)) }
}

#[derive(Default)]
struct Checker {
    /// For each column of the row so far, whether it can hold strings.
    strings: Vec<bool>,
    meter: Meter,
    build_cost: u64,
}

impl Checker {
    fn take_cost(&mut self) -> Linear {
        std::mem::take(&mut self.meter.cost)
    }

    fn add_columns(&mut self, columns: &[(u16, SqlType)]) -> Result<(), Malformed> {
        require(self.strings.len() + columns.len() <= WIDTH_MAX, "program: too many columns")?;
        self.strings.reserve(columns.len());
        for &(_, sql_type) in columns {
            require(is_valid(sql_type), "program: invalid type")?;
            self.strings.push(sql_type.is_string());
        }
        Ok(())
    }

    fn measure<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<Linear, Malformed> {
        let mut total = Linear::default();
        for expr in exprs {
            let size = self.meter.measure(expr, &|index, _| self.strings.get(index).copied());
            total += size.ok_or(Malformed("program: an expression cannot run on a data node"))?;
        }
        Ok(total)
    }

    fn join(&mut self, join: &Join) -> Result<(), Malformed> {
        let width = self.strings.len();
        self.measure(&join.keys)?;
        match &join.inner {
            Inner::Table { columns, .. } => self.add_columns(columns)?,
            Inner::Rows { rows, keys } => {
                require(keys.len() == join.keys.len(), "program: join keys differ in number")?;
                require(width + rows.width() <= WIDTH_MAX, "program: too many columns")?;
                let mut inner = Checker { strings: join.inner.strings(), ..Checker::default() };
                inner.measure(keys)?;
                let cost = inner.take_cost() + Linear::fixed(UNIT);
                let bytes = rows.values().iter().filter_map(|value| value.as_bytes()).map(<[u8]>::len).sum();
                let build = Linear { fixed: cost.fixed.saturating_mul(rows.len() as u64), ..cost };
                self.build_cost = self.build_cost.saturating_add(build.at(bytes));
                self.meter.operators += inner.meter.operators;
                self.meter.version = self.meter.version.max(inner.meter.version);
                self.strings.append(&mut inner.strings);
            }
        }
        self.meter.cost += Linear::fixed(UNIT) * (self.strings.len() - width) as u64;
        self.measure(&join.on)?;
        if !join.extends() {
            self.strings.truncate(width);
        }
        self.measure(&join.filter).map(drop)
    }

    fn output(&mut self, output: &Output) -> Result<(), Malformed> {
        let size = match output {
            Output::Rows(values) => self.values(values)?,
            Output::Top { values, order, .. } => {
                let is_valid = order.len() <= WIDTH_MAX && order.iter().all(|key| key.column < values.len());
                require(is_valid, "program: invalid sort key")?;
                self.measure(order.iter().map(|key| &values[key.column]))?;
                self.values(values)?
            }
            Output::Groups(grouping) => self.grouping(grouping)?,
        };
        require(size.fixed <= ROW_BYTES_MAX as u64, "program: result rows are too large")
    }

    /// Copies of columns are counted by their actual length as they are made. The bound for the longest string would refuse a
    /// wide table that has one long value.
    fn values(&mut self, values: &[Expr]) -> Result<Linear, Malformed> {
        let is_column = |value: &&Expr| matches!(value, Expr::Column(..));
        let per_byte = self.meter.cost.per_byte;
        let size = self.measure(values.iter().filter(is_column))?;
        self.meter.cost.per_byte = per_byte;
        Ok(size + self.measure(values.iter().filter(|value| !is_column(value)))?)
    }

    fn measure_collated(&mut self, expr: &Expr, collation: Collation) -> Result<Linear, Malformed> {
        let size = self.meter.measure_collated(expr, collation, &|index, _| self.strings.get(index).copied());
        size.ok_or(Malformed("program: an expression cannot run on a data node"))
    }

    fn grouping(&mut self, grouping: &Grouping) -> Result<Linear, Malformed> {
        require(grouping.partial_width() <= WIDTH_MAX, "program: too many columns")?;
        let mut total = Linear::default();
        for (key, folding) in &grouping.keys {
            let size = self
                .measure_collated(key, if let Fold::Text(by) = folding { *by } else { Collation::Binary })?;
            if *folding != Fold::None {
                self.meter.cost += Linear { fixed: 0, ..size } * KEY_GROWTH;
            }
            total += size;
        }
        for aggregate in &grouping.aggregates {
            let is_valid = aggregate.concat.is_some() == (aggregate.kind == AggregateKind::GroupConcat)
                && (aggregate.argument.is_some() || aggregate.kind == AggregateKind::Count);
            require(is_valid, "program: invalid aggregate")?;
            self.meter.cost += Linear::fixed(UNIT);
            if aggregate.kind == AggregateKind::Rank {
                self.meter.version = Some(ClusterVersion::V25);
            }
            if let Some(argument) = &aggregate.argument {
                total += self.measure_collated(argument, aggregate.collation)?;
            }
            if let Some(concat) = &aggregate.concat {
                total += self.measure(concat.order.iter().map(|(key, _)| key).chain(&concat.parts))?;
            }
        }
        Ok(total)
    }
}
