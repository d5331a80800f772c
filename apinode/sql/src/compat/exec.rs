//! The released view of the executor.

#![deprecated = "a frozen view of an internal type, which lacks newer features"]

use std::{future::ready, ops::Deref, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{query::Query, request::Results};
use twofold_expr::{
    compat::{expression::Expr, released::Released},
    released,
};
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{TableId, TableSet},
    message::Swap,
    operation::Operation,
    schema::Schema,
};

use super::{
    bind::{Conversion, Statement},
    plan::query,
    system::SystemSource,
};
use crate::{
    budget::KeptRows,
    error::SqlError,
    exec::{
        ClusterState, Consistency, Entered, Execution, Firing, Halt, IndexScan, Locked, Pending, RebuildHost,
        Replies, ResultWriter, Route, Snapshot, TempFile, Transaction, backend, rebuild, rows, statement,
    },
    expression::{
        Context, Level,
        stored_call::{self, Request},
        tree,
    },
    plan::statistics::TableStatistics,
    system::table::SystemTable,
    value::Datum,
    wire::result::Done,
};

/// Presents a released backend to the executor.
struct Adapter<'b>(&'b mut dyn Backend);

/// Declares the released trait, and forwards the methods that have not changed to it.
macro_rules! backend {
    ($(fn $name:ident $(<$life:lifetime>)? [$($receiver:tt)*] $this:ident ($($argument:ident: $type:ty),*) $(-> $result:ty)? $(, or $default:expr)?;)*) => {
        /// One session's access to the cluster, to temporary files and to its scheduler.
        pub trait Backend {
            $(backend!(@method [fn $name $(<$life>)? ($($receiver)* $this, $($argument: $type),*) $(-> $result)?] $($default)?);)*

            fn retain_plan(&mut self, _plan: &Rc<query::Query>) {}

            fn system_rows<'a>(
                &'a mut self,
                source: SystemSource,
                filter: Option<&'a Expr>,
                context: &'a Context<'_>,
            ) -> Pending<'a, Result<KeptRows, SqlError>>;
        }

        impl backend::Backend for Adapter<'_> {
            $(fn $name $(<$life>)? ($($receiver)* $this, $($argument: $type),*) $(-> $result)? {
                $this.0.$name($($argument),*)
            })*

            fn retain_plan(&mut self, plan: &Rc<crate::plan::statement::Query>) {
                self.0.retain_plan(&Rc::new(query::Query::of(plan)));
            }

            fn system_rows<'a>(
                &'a mut self,
                table: SystemTable,
                _is_read: &'a [bool],
                filter: Option<&'a tree::Expr>,
                context: &'a Context<'_>,
            ) -> Pending<'a, Result<KeptRows, SqlError>> {
                let filter = filter.map(Expr::of);
                Box::pin(async move { self.0.system_rows(SystemSource::of(&table), filter.as_ref(), context).await })
            }
        }
    };
    (@method [$($signature:tt)*]) => { $($signature)*; };
    (@method [$($signature:tt)*] $default:expr) => { $($signature)* { $default } };
}

backend! {
    fn cluster [&] self () -> ClusterState;
    fn transaction [&] self () -> Option<Transaction<'_>>;
    fn locked [&mut] self () -> Option<Locked<'_>>, or None;
    fn consistency [&] self () -> Consistency, or Consistency::Latest;
    fn snapshot [&mut] self (_tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>>,
        or failed(Error::new(ErrorCode::NotSupported, "snapshots require cluster version 6").into());
    fn enter [&mut] self () -> Entered;
    fn leave [&mut] self (entered: Entered, succeeded: bool) -> Pending<'_, Result<(), SqlError>>;
    fn execute<'a> [&'a mut] self (operations: &'a [Operation], route: Route) -> Pending<'a, Result<Results, Failure>>;
    fn scan [&mut] self (scan: IndexScan) -> Box<dyn Replies<Results>>;
    fn query [&mut] self (query: Query) -> Box<dyn Replies<Vec<u8>>>;
    fn temp_file [&mut] self () -> Result<Box<dyn TempFile>, SqlError>;
    fn pause [&mut] self () -> Pending<'_, Result<(), SqlError>>;
    fn clock [&] self () -> Duration;
    fn statistics [&] self (table: TableId) -> Option<Arc<TableStatistics>>;
    fn store_statistics [&mut] self (statistics: Arc<TableStatistics>);
    fn site [&] self () -> Option<u8>, or None;
    fn reserve_ids<'a> [&'a mut] self (table: &'a Schema, count: u64) -> Pending<'a, Result<u64, SqlError>>;
    fn reserve_row_ids [&mut] self (count: u64) -> Pending<'_, Result<u64, SqlError>>;
    fn pass_id<'a> [&'a mut] self (table: &'a Schema, id: u64) -> Pending<'a, Result<(), SqlError>>;
    fn largest_id<'a> [&'a mut] self (table: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>>;
    fn runs_programs [&] self () -> bool, or false;
    fn call_function<'a> [&'a mut] self (_call: &'a Request, _context: &'a Context<'_>)
        -> Pending<'a, Result<Datum, SqlError>>, or failed(stored_call::misplaced());
    fn fire_triggers<'a> [&'a mut] self (_firing: Firing<'a>, _context: &'a Context<'_>)
        -> Pending<'a, Result<Vec<Datum>, SqlError>>, or failed(SqlError::not_supported("triggers"));
}

fn failed<'a, T: 'a, E: 'a>(error: E) -> Pending<'a, Result<T, E>> {
    Box::pin(ready(Err(error)))
}

/// A bound statement. Each execution plans it anew.
#[derive(Debug)]
pub struct Compiled {
    statement: Statement,
    pub warnings: Vec<(Level, SqlError)>,
    pub program_tables: Option<Rc<[String]>>,
}

impl Compiled {
    #[must_use]
    pub fn with_program_tables(self, program_tables: Option<Rc<[String]>>) -> Compiled {
        Compiled { program_tables, ..self }
    }
}

impl From<Statement> for Compiled {
    fn from(statement: Statement) -> Compiled {
        Compiled { statement, warnings: Vec::new(), program_tables: None }
    }
}

impl Deref for Compiled {
    type Target = Statement;

    fn deref(&self) -> &Statement {
        &self.statement
    }
}

pub async fn execute(
    compiled: &Compiled,
    execution: Execution,
    context: &Context<'_>,
    backend: &mut dyn Backend,
    writer: &mut dyn ResultWriter,
) -> Result<Option<Done>, Halt> {
    let mut current = statement::Compiled::from(compiled.statement.current());
    (current.warnings, current.program_tables) = (compiled.warnings.clone(), compiled.program_tables.clone());
    statement::execute(&current, execution, context, &mut Adapter(backend), writer).await
}

pub fn row_count(count: Option<&Expr>, context: &Context<'_>) -> Result<Option<u64>, SqlError> {
    rows::row_count(count.map(Expr::current).as_ref(), context)
}

released! {
    #[derive(Clone, Debug)]
    struct Rebuild = rebuild::Rebuild {
        conversion => Conversion,
        swap: Swap,
        blocks_writes: bool,
        last_pass_rows: usize,
        now: i64,
    }
}

impl Rebuild {
    pub async fn run(&self, context: &Context<'_>, host: &mut dyn RebuildHost) -> Result<usize, SqlError> {
        self.current().run_checking(None, context, host).await
    }
}
