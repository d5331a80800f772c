use std::{
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{self, Poll, Waker},
    time::Duration,
};

use twofold_cluster_client::{query::Query as Scan, request::Results};
use twofold_expr::compat::{expression::Expr, released::Released};
use twofold_proto::{
    collation::Collation, failure::Failure, format::ClusterVersion, ids::TableId, operation::Operation,
    schema::Schema,
};

use super::{
    bind::{Show, Statement},
    exec::{Backend, Compiled, execute},
    plan::{band::Band, conditions, query::Query},
    system::SystemSource,
};
use crate::{
    bind::{Binder, tests::bind},
    budget::KeptRows,
    error::SqlError,
    exec::{
        ClusterState, Entered, Execution, IndexScan, Pending, Replies, ResultWriter, Route, TempFile,
        Transaction,
    },
    expression::Context,
    information::View,
    parse::parse,
    plan::statistics::TableStatistics,
    session::{Identity, Session},
    time_zone::TimeZone,
    value::Datum,
    wire::result::ResultColumn,
};

fn released(text: &str) -> Statement {
    Statement::of(&bind(text).unwrap())
}

fn filter(condition: &str) -> Expr {
    let Statement::Select(select) = released(&format!("SELECT 1 FROM t WHERE {condition}")) else { panic!() };
    select.filter.unwrap()
}

#[test]
fn statements_and_plans_survive_their_views() {
    for text in [
        "SELECT DISTINCT b, SUM(c), RANK() OVER (ORDER BY b) FROM t GROUP BY b ORDER BY 2 LIMIT 3",
        "SELECT t.a FROM t LEFT JOIN u ON u.id = t.a WHERE t.b IN (SELECT ci FROM f) AND format_bytes(t.c) > ''",
        "WITH RECURSIVE r (n) AS (SELECT 1 UNION SELECT n + 1 FROM r WHERE n < 3) SELECT * FROM r",
        "SELECT DISTINCT b COLLATE utf8mb4_0900_as_cs, MIN(b COLLATE utf8mb4_0900_as_ci) FROM t GROUP BY 1 ORDER BY 1",
        "SELECT a FROM t WHERE b IN (SELECT ci COLLATE utf8mb4_0900_as_cs FROM f) OR b < 'x' COLLATE utf8mb4_0900_as_ci",
        "INSERT INTO t (a, b) VALUES (1, 'x') ON DUPLICATE KEY UPDATE c = c + 1",
        "UPDATE t SET c = (SELECT MAX(id) FROM u) WHERE a = 1",
        "DELETE FROM t WHERE a > 1 ORDER BY b LIMIT 1",
    ] {
        let statement = released(text);
        assert_eq!(statement.current(), bind(text).unwrap(), "{text}");
        let (literals, zone) = (Collation::AiCi, TimeZone::default());
        let viewed = Query::new(&statement, &[], literals, &zone, false).unwrap();
        let direct =
            crate::plan::statement::Query::new(&statement.current(), &[], literals, &zone, false).unwrap();
        assert_eq!(
            format!("{:?}", Query::of(&viewed.current()).root),
            format!("{:?}", Query::of(&direct).root),
            "{text}"
        );
        assert_eq!(viewed.scans().len(), direct.scans().len(), "{text}");
    }
}

#[test]
fn parts_of_a_condition_are_borrowed_from_it() {
    let condition = filter("b = format_bytes(c)");
    let (Expr::Binary(_, left, right), Collation::AiCi) = conditions::uncollated(&condition) else {
        panic!()
    };
    let ([a, b], collation) = conditions::equality(&condition, &[]).unwrap();
    assert!(std::ptr::eq(a, &**left) && std::ptr::eq(b, &**right) && collation == Collation::AiCi);

    let condition = filter("a <= c");
    let Expr::Binary(_, _, bound) = &condition else { panic!() };
    let band = Band::of([&condition], |column| column == 0, &[]).unwrap();
    assert_eq!((band.column, band.bounds), (0, [None, Some(&**bound)]));
}

#[test]
fn a_newer_show_has_its_released_form() {
    let (session, parsed) = (Session::new(1, Identity::root()), parse("SHOW BINARY LOGS").unwrap());
    let binder = Binder::new(&|_| None, &session, 0, &parsed);
    let released = binder.bind().unwrap();
    assert_eq!(released, Statement::Show(Box::new(Show::Maintenance("binary logs", Vec::new()))));
    assert_eq!(released.current(), binder.bind_statement().unwrap());
}

/// Has only one row of `information_schema.ENGINES`.
struct Engines;

/// Implements methods that a read of a system table does not call.
macro_rules! unused {
    ($(fn $name:ident $(<$life:lifetime>)? ($($parameters:tt)*) $(-> $result:ty)?;)*) => {
        $(fn $name $(<$life>)? ($($parameters)*) $(-> $result)? { unreachable!(stringify!($name)) })*
    };
}

impl Backend for Engines {
    fn cluster(&self) -> ClusterState {
        ClusterState { partitions: 1, has_query_scans: true, version: ClusterVersion::NEWEST }
    }

    fn transaction(&self) -> Option<Transaction<'_>> {
        None
    }

    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async { Ok(()) })
    }

    fn clock(&self) -> Duration {
        Duration::ZERO
    }

    fn retain_plan(&mut self, plan: &Rc<Query>) {
        assert!(plan.scans().is_empty());
    }

    fn system_rows<'a>(
        &'a mut self,
        source: SystemSource,
        _: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        assert_eq!(source, SystemSource::Information(View::Engines));
        let mut rows = KeptRows::new(context.keep());
        Box::pin(async move { rows.push(vec!["a".into(); View::Engines.columns().len()]).map(|()| rows) })
    }

    unused! {
        fn enter(&mut self) -> Entered;
        fn leave(&mut self, _: Entered, _: bool) -> Pending<'_, Result<(), SqlError>>;
        fn execute<'a>(&'a mut self, _: &'a [Operation], _: Route) -> Pending<'a, Result<Results, Failure>>;
        fn scan(&mut self, _: IndexScan) -> Box<dyn Replies<Results>>;
        fn query(&mut self, _: Scan) -> Box<dyn Replies<Vec<u8>>>;
        fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError>;
        fn statistics(&self, _: TableId) -> Option<Arc<TableStatistics>>;
        fn store_statistics(&mut self, _: Arc<TableStatistics>);
        fn reserve_ids<'a>(&'a mut self, _: &'a Schema, _: u64) -> Pending<'a, Result<u64, SqlError>>;
        fn reserve_row_ids(&mut self, _: u64) -> Pending<'_, Result<u64, SqlError>>;
        fn pass_id<'a>(&'a mut self, _: &'a Schema, _: u64) -> Pending<'a, Result<(), SqlError>>;
        fn largest_id<'a>(&'a mut self, _: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>>;
    }
}

#[derive(Default)]
struct Rows(Vec<Vec<Datum>>);

impl ResultWriter for Rows {
    fn begin(&mut self, _: &[ResultColumn]) {}

    fn row(&mut self, _: &[ResultColumn], row: &[Datum]) -> bool {
        self.0.push(row.to_vec());
        false
    }

    fn send(&mut self) -> Pending<'_, std::io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

#[test]
fn a_released_backend_runs_a_statement() {
    let compiled = Compiled::from(released("SELECT UPPER(ENGINE) FROM information_schema.ENGINES"));
    let (context, mut backend, mut rows) = (Context::default(), Engines, Rows::default());
    {
        let running = pin!(execute(&compiled, Execution::default(), &context, &mut backend, &mut rows));
        assert!(matches!(running.poll(&mut task::Context::from_waker(Waker::noop())), Poll::Ready(Ok(None))));
    }
    assert_eq!(rows.0, [[Datum::from("A")]]);
}
