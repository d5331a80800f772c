//! Checks a routine against the schemas of its tables, and keeps the result.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use twofold_proto::{
    catalog::{Column, schema::Schema},
    ids::TableId,
    operation::{LockMode, OperationKind},
    wire::Malformed,
};

use super::{Assignments, Call, Digest, Instruction, Procedure, Routine, RowStatement};
use crate::{
    decimal::SCALE_MAX,
    declared::Declared,
    expression::tree::Expr,
    program::{
        check::require,
        cost::{Linear, Meter, UNIT, is_valid},
    },
    types::SqlType,
};

/// The encoded size of the routines that a worker keeps, and their number.
const CACHED_BYTES_MAX: usize = 1 << 20;
const CACHED_MAX: usize = 256;
/// The tables of a routine.
const TABLES_MAX: usize = 64;
/// The cost of any instruction, and of storing one value.
const STEP_COST: u64 = 4 * UNIT;

/// Finds the current schema of a table.
pub type Schemas<'s> = &'s dyn Fn(TableId) -> Option<Arc<Schema>>;

/// Whether a routine can convert values for a variable of this type, given only the type and a collation.
pub fn is_variable_type(sql_type: SqlType) -> bool {
    match sql_type {
        SqlType::Null | SqlType::Enum(_) | SqlType::Bit(_) | SqlType::Timestamp(_) => false,
        SqlType::Binary(length) => length <= 255,
        SqlType::Decimal { precision, scale } => {
            is_valid(sql_type) && precision > 0 && scale <= precision.min(SCALE_MAX)
        }
        _ => is_valid(sql_type),
    }
}

#[derive(Debug)]
pub(super) struct Table {
    pub schema: Arc<Schema>,
    pub columns: Vec<Declared>,
}

#[derive(Debug)]
pub(super) struct PreparedProcedure {
    /// Each behaves like a column.
    pub variables: Vec<(Column, SqlType)>,
    /// Each with its cost.
    pub instructions: Vec<(Instruction, Linear)>,
}

/// A routine whose positions, types and expressions are valid.
#[derive(Debug)]
pub struct PreparedRoutine {
    pub(super) procedures: Vec<PreparedProcedure>,
    pub(super) tables: BTreeMap<TableId, Table>,
    /// Whether it has a write or an exclusive lock.
    pub may_write: bool,
}

impl PreparedRoutine {
    /// Decodes and checks a routine.
    ///
    /// # Errors
    /// If it is malformed, or was made for another version of a table.
    pub fn new(bytes: &[u8], schemas: Schemas<'_>) -> Result<PreparedRoutine, Malformed> {
        let routine = Routine::decode(bytes)?;
        let mut checker = Checker { routine: &routine, schemas, tables: BTreeMap::new(), may_write: false };
        let costs: Vec<Vec<Linear>> = routine
            .procedures
            .iter()
            .map(|procedure| checker.procedure(procedure))
            .collect::<Result<_, _>>()?;
        let Checker { tables, may_write, .. } = checker;
        let variable = |(sql_type, collation): (SqlType, _)| {
            (Column { nullable: true, collation, ..Column::new("", sql_type.column_type()) }, sql_type)
        };
        let prepared = |(procedure, costs): (Procedure, Vec<Linear>)| PreparedProcedure {
            variables: procedure.variables.into_iter().map(variable).collect(),
            instructions: procedure.instructions.into_iter().zip(costs).collect(),
        };
        let procedures = routine.procedures.into_iter().zip(costs).map(prepared).collect();
        Ok(PreparedRoutine { procedures, tables, may_write })
    }

    /// The tables of its statements.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.tables.values().map(|table| &table.schema)
    }
}

struct Checker<'c> {
    routine: &'c Routine,
    schemas: Schemas<'c>,
    tables: BTreeMap<TableId, Table>,
    may_write: bool,
}

/// The cost of expressions that read these variables, followed by columns of these types.
fn measure<'e>(
    exprs: impl IntoIterator<Item = &'e Expr>,
    procedure: &Procedure,
    columns: &[SqlType],
) -> Result<Linear, Malformed> {
    let type_at = |index: usize| match index.checked_sub(procedure.variables.len()) {
        Some(column) => columns.get(column).copied(),
        None => Some(procedure.variables[index].0),
    };
    let mut meter = Meter::default();
    for expr in exprs {
        let size = meter.measure(expr, &|index, _| type_at(index).map(SqlType::is_string));
        meter.cost += size.ok_or(Malformed("routine: an expression cannot run on a data node"))?;
        meter.cost += Linear::fixed(STEP_COST);
    }
    Ok(meter.cost)
}

/// The values of assignments, if all have one of so many targets.
fn values_of(assignments: &Assignments, targets: usize) -> Result<impl Iterator<Item = &Expr>, Malformed> {
    require(assignments.iter().all(|(target, _)| *target < targets), "routine: invalid assignment")?;
    Ok(assignments.iter().map(|(_, value)| value))
}

impl Checker<'_> {
    /// Returns the cost of each instruction.
    fn procedure(&mut self, procedure: &Procedure) -> Result<Vec<Linear>, Malformed> {
        let variables = &procedure.variables;
        let is_valid = variables.first().is_some_and(|(clock, _)| *clock == SqlType::DateTime(0))
            && variables.iter().all(|(sql_type, _)| is_variable_type(*sql_type));
        require(is_valid, "routine: invalid variable")?;
        let cost = |instruction| Ok(self.instruction(instruction, procedure)? + Linear::fixed(STEP_COST));
        procedure.instructions.iter().map(cost).collect()
    }

    /// A target beyond the last instruction ends its procedure.
    fn instruction(&mut self, instruction: &Instruction, own: &Procedure) -> Result<Linear, Malformed> {
        match instruction {
            Instruction::Exit | Instruction::Jump(_) => Ok(Linear::default()),
            Instruction::Unless(value, _) | Instruction::Switch(value, _) => measure([value], own, &[]),
            Instruction::Assign(assignments) => {
                measure(values_of(assignments, own.variables.len())?, own, &[])
            }
            Instruction::Call { procedure, arguments, outputs } => {
                let callee =
                    self.routine.procedures.get(*procedure).ok_or(Malformed("routine: invalid call"))?;
                Ok(measure(values_of(arguments, callee.variables.len())?, own, &[])?
                    + measure(values_of(outputs, own.variables.len())?, callee, &[])?
                    + Linear::fixed(UNIT) * callee.variables.len() as u64)
            }
            Instruction::Row(statement) => self.row_statement(statement, own),
        }
    }

    fn row_statement(&mut self, statement: &RowStatement, own: &Procedure) -> Result<Linear, Malformed> {
        let RowStatement { kind, key, columns, filter, assignments, .. } = statement;
        self.may_write |= kind.writes() || statement.lock == LockMode::Exclusive;
        let table = self.table(statement)?;
        let is_whole = match kind {
            OperationKind::Insert => key.is_empty() && columns.is_empty() && filter.is_empty(),
            _ => key.len() == table.schema.primary_key.len() && columns.is_sorted_by(|a, b| a < b),
        };
        let types = columns.iter().map(|column| Some(table.columns.get(usize::from(*column))?.sql_type));
        let types = types.collect::<Option<Vec<_>>>().filter(|_| is_whole);
        let types = types.ok_or(Malformed("routine: invalid columns"))?;
        let targets = match kind {
            OperationKind::Read => own.variables.len(),
            OperationKind::Delete => 0,
            _ => table.columns.len(),
        };
        Ok(measure(key, own, &[])?
            + measure(values_of(assignments, targets)?.chain(filter), own, &types)?
            + Linear::fixed(UNIT) * table.columns.len() as u64)
    }

    fn table(&mut self, statement: &RowStatement) -> Result<&Table, Malformed> {
        let other_version = Malformed("routine: a table has another version");
        if !self.tables.contains_key(&statement.table) {
            require(self.tables.len() < TABLES_MAX, "routine: too many tables")?;
            let Some(schema) = (self.schemas)(statement.table) else { return Err(other_version) };
            let columns = schema.columns.iter().map(Declared::of).collect();
            self.tables.insert(statement.table, Table { schema, columns });
        }
        let table = &self.tables[&statement.table];
        if table.schema.version == statement.schema_version { Ok(table) } else { Err(other_version) }
    }
}

/// The routines that a worker has received.
#[derive(Debug, Default)]
pub struct RoutineCache {
    routines: BTreeMap<Digest, Arc<PreparedRoutine>>,
    /// Their digests and encoded sizes, oldest first.
    order: VecDeque<(Digest, usize)>,
    bytes: usize,
}

impl RoutineCache {
    /// The routine of a call; `None` if it is neither known nor included in a valid form.
    pub fn find(&mut self, call: &Call, schemas: Schemas<'_>) -> Option<Arc<PreparedRoutine>> {
        if let Some(known) = self.routines.get(&call.digest) {
            return Some(known.clone());
        }
        if Routine::digest(&call.routine) != call.digest {
            return None;
        }
        let routine = Arc::new(PreparedRoutine::new(&call.routine, schemas).ok()?);
        self.bytes += call.routine.len();
        while (self.bytes > CACHED_BYTES_MAX || self.order.len() == CACHED_MAX)
            && let Some((digest, bytes)) = self.order.pop_front()
        {
            self.routines.remove(&digest);
            self.bytes -= bytes;
        }
        self.order.push_back((call.digest, call.routine.len()));
        self.routines.insert(call.digest, routine.clone());
        Some(routine)
    }
}
