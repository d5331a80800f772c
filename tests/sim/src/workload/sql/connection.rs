//! Runs the text of a statement through the parser, the binder and the executor.

use std::{future::ready, io, rc::Rc, sync::Arc};

use twofold_apinode::sql::{
    bind::{Binder, Define, Statement},
    budget::{Allowance, Kept, STATEMENT_MIN},
    error::SqlError,
    exec::{Execution, Halt, Pending, ResultWriter, execute},
    expression::Context,
    parse::parse,
    session::{Identity, Session},
    value::Datum,
    wire::result::ResultColumn,
};
use twofold_proto::{
    error::Error,
    schema::{Schema, Table},
};

use super::backend::SimulatedBackend;

/// A result whose values are all integers.
pub type Rows = Vec<Vec<i64>>;

fn bind(text: &str, schemas: &[Arc<Schema>]) -> Statement {
    let mut session = Session::new(1, Identity::root());
    session.database = Some("d".into());
    let tables = |name: &str| schemas.iter().find(|schema| schema.name == name).cloned();
    let bound = parse(text).and_then(|parsed| Binder::new(&tables, &session, 0, &parsed).bind());
    bound.unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The table that a CREATE TABLE statement defines.
pub fn table(text: &str) -> Table {
    let Statement::Define(define) = bind(text, &[]) else { panic!("{text} defines nothing") };
    let Define::CreateTable { table, .. } = *define else { panic!("{text} creates no table") };
    table
}

/// The context of a statement with the least `query_memory`.
pub fn context() -> Context<'static> {
    Context::new(&[], Kept::with_limit(Rc::new(NoQuota), STATEMENT_MIN))
}

/// A session whose statements have the least `query_memory`.
pub struct Connection {
    pub backend: SimulatedBackend,
    pub schemas: Vec<Arc<Schema>>,
}

impl Connection {
    /// Runs a statement. The result of a write is one row with the number of affected rows.
    pub async fn run(&mut self, text: &str) -> Result<Rows, SqlError> {
        let statement = bind(text, &self.schemas).into();
        let context = context();
        let mut rows = Collector(Vec::new());
        match execute(&statement, Execution::default(), &context, &mut self.backend, &mut rows).await {
            Ok(Some(done)) => Ok(vec![vec![done.affected as i64]]),
            Ok(None) => Ok(rows.0),
            Err(Halt::Failed(error)) => Err(SqlError { text: format!("{text}: {}", error.text), ..error }),
            Err(other) => panic!("{text}: {other:?}"),
        }
    }
}

#[derive(Debug)]
struct NoQuota;

impl Allowance for NoQuota {
    fn grant(&self, _: usize) -> Result<(), Error> {
        Ok(())
    }

    fn give_back(&self, _: usize) {}

    fn most(&self) -> usize {
        usize::MAX
    }

    fn free(&self) -> usize {
        usize::MAX
    }
}

struct Collector(Rows);

impl ResultWriter for Collector {
    fn begin(&mut self, _: &[ResultColumn]) {}

    fn row(&mut self, _: &[ResultColumn], row: &[Datum]) -> bool {
        let integer = |value: &Datum| value.text().parse().unwrap_or_else(|_| panic!("{value:?} in {row:?}"));
        self.0.push(row.iter().map(integer).collect());
        false
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(ready(Ok(())))
    }
}
