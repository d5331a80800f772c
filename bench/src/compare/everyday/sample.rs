//! A fixed number of executions of each statement on one server, for counting its instructions.

use std::ops::Range;

use super::{
    data::{self, DATABASE, Size, TABLES},
    driver::{self, Pool},
    statements::{STATEMENTS, Statement},
};
use crate::{Failure, queries::Server};

/// Executions before those that are counted, after which the server has cached the plan.
const WARM_UP: u64 = 5;
const COUNTED: u64 = 40;

/// The tables, and one connection.
pub struct Sample<'a> {
    pool: Pool<'a>,
    size: Size,
    next_number: u64,
}

impl<'a> Sample<'a> {
    pub fn statements(selects: impl Fn(&str) -> bool) -> Vec<&'static Statement> {
        STATEMENTS.iter().filter(|statement| selects(statement.name)).collect()
    }

    /// Creates the database `everyday`, and fills its tables.
    pub fn load(server: &'a Server, posts: u64) -> Result<Sample<'a>, Failure> {
        let size = Size { posts };
        data::execute(server, None, &format!("CREATE DATABASE {DATABASE}"))?;
        TABLES.iter().try_for_each(|table| table.load(server, size))?;
        Ok(Sample { pool: Pool::new(server, 1)?, size, next_number: 0 })
    }

    /// Passes the executions of a statement to `measure`, and returns its result for one execution.
    pub fn average(
        &mut self,
        statement: &Statement,
        measure: impl FnOnce(&mut dyn FnMut() -> Result<(), Failure>) -> Result<f64, Failure>,
    ) -> Result<f64, Failure> {
        let (warm_up, counted) = if statement.is_exclusive { (1, 2) } else { (WARM_UP, COUNTED) };
        let (first, start) = (self.next_number, self.next_number + warm_up);
        self.next_number = start + counted;
        self.pool.supply(statement, self.size, first..start + counted)?;
        self.execute(statement, first..start)?;
        let total = measure(&mut || self.execute(statement, start..start + counted))?;
        self.pool.clean_up(statement, self.size)?;
        Ok(total / counted as f64)
    }

    fn execute(&mut self, statement: &Statement, mut numbers: Range<u64>) -> Result<(), Failure> {
        let execute = |number| self.pool.execute(&driver::steps(statement, self.size, number)).map(drop);
        numbers.try_for_each(execute).map_err(|error| format!("{}: {error}", statement.name).into())
    }
}
