//! The runner's requests and scans, through the thread's cluster client.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use twofold_apinode_common::monitor;
use twofold_client_driver::{
    handle::{self, Handle},
    query::QueryScan,
    scan::Steps,
};
use twofold_cluster_client::{
    query::Query,
    request::{Answer, CatalogVersion, Dependency, Request, Results, Scope},
    tables::Tables,
};
use twofold_expr::value::Datum;
use twofold_proto::{
    Durability,
    catalog::mysql_replication::{LogPoint, LogStatus},
    error::{Error, ErrorCode},
    failure::Failure,
    format::ClusterVersion,
    ids::{Epoch, ViewNumber},
    time::ClusterTime,
};
use twofold_sql_exec::{IndexScan, Pending, Replies};
use twofold_sql_runner::{Admission, Cluster, Name, Ticket};

use super::ThreadHost;

/// A request in flight.
enum InFlight {
    Sent(handle::Pending),
    /// It could not go to the client at once.
    Queued(Pending<'static, Answer>),
}

async fn answer(handle: Rc<Handle>, request: Request, admission: Admission) -> Answer {
    match admission {
        Admission::Wait => handle.begin(request).await,
        Admission::Bypass => handle.begin_admitted(request, Ok(None)).await,
    }
    .answer()
    .await
}

/// The requests in flight.
#[derive(Default)]
pub(super) struct Requests {
    /// By ticket.
    slots: RefCell<Vec<Option<InFlight>>>,
    free: RefCell<Vec<Ticket>>,
}

impl ThreadHost {
    fn in_snapshot<T>(&self, snapshot: Option<&Name>, start: impl FnOnce(&Handle) -> T) -> T {
        match snapshot {
            Some(name) => start(&self.handle.within(Scope::Snapshot(name.handle()))),
            None => start(&self.handle),
        }
    }
}

impl Cluster for ThreadHost {
    fn start(&self, request: Request, admission: Admission) -> Ticket {
        let in_flight = match self.handle.try_begin(request, admission == Admission::Bypass) {
            Ok(pending) => InFlight::Sent(pending),
            Err(request) => InFlight::Queued(Box::pin(answer(self.handle.clone(), request, admission))),
        };
        let mut slots = self.requests.slots.borrow_mut();
        let ticket = self.requests.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(None);
            Ticket(slots.len() as u64 - 1)
        });
        slots[ticket.0 as usize] = Some(in_flight);
        ticket
    }

    fn poll(&self, ticket: Ticket, task: &mut Context<'_>) -> Poll<Answer> {
        let mut slots = self.requests.slots.borrow_mut();
        let answer = match slots[ticket.0 as usize].as_mut().expect("the ticket has not ended") {
            InFlight::Sent(pending) => ready!(pending.poll_delivery(task)).0,
            InFlight::Queued(future) => ready!(future.as_mut().poll(task)),
        };
        drop(slots);
        self.forget(ticket);
        Poll::Ready(answer)
    }

    fn forget(&self, ticket: Ticket) {
        self.requests.slots.borrow_mut()[ticket.0 as usize] = None;
        self.requests.free.borrow_mut().push(ticket);
    }

    fn dependency(&self) -> Dependency {
        self.handle.dependency()
    }

    fn take_dependency(&self) -> Dependency {
        self.handle.take_dependency()
    }

    fn default_durability(&self) -> Durability {
        self.handle.default_durability()
    }

    fn new_handle(&self) -> u64 {
        self.handle.new_id()
    }

    fn abandon(&self, handle: u64) {
        self.handle.abandon(handle);
    }

    fn scan(&self, scan: IndexScan, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Results>> {
        let steps = self
            .in_snapshot(snapshot.as_deref(), |handle| Steps::new(handle, &scan.schema, scan.program, 0, 0));
        let steps = match scan.ranges {
            Some(ranges) => steps.by_index(ranges),
            None => steps,
        };
        Box::new(Scan { steps, _snapshot: snapshot })
    }

    fn query(&self, query: Query, snapshot: Option<Rc<Name>>) -> Box<dyn Replies<Vec<u8>>> {
        let steps = self.in_snapshot(snapshot.as_deref(), |handle| QueryScan::new(handle, query));
        Box::new(Scan { steps, _snapshot: snapshot })
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.handle.cluster_version()
    }

    fn system_restart(&self) -> u16 {
        self.handle.system_restart()
    }

    fn epoch(&self) -> Epoch {
        self.handle.local_epoch()
    }

    fn view_number(&self) -> ViewNumber {
        self.handle.view_number()
    }

    fn has_only_local_primaries(&self) -> bool {
        self.handle.has_only_local_primaries()
    }

    fn cluster_time(&self) -> ClusterTime {
        self.handle.cluster_time()
    }

    fn tables(&self) -> Arc<Tables> {
        self.handle.tables().newest()
    }

    fn wait_for(&self, version: CatalogVersion) -> Pending<'_, ()> {
        Box::pin(async move { drop(self.handle.tables().wait_for(version).await) })
    }

    fn backup_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(monitor::backup_rows(&self.handle))
    }

    fn link_rows(&self) -> Pending<'_, Result<Vec<Vec<Datum>>, Error>> {
        Box::pin(monitor::link_rows(&self.handle))
    }

    fn log_status(&self, point: LogPoint) -> Pending<'_, Result<LogStatus, Error>> {
        Box::pin(async move {
            let status = twofold_mysql::log::status(&self.handle, point).await;
            status.map_err(|error| Error::new(error.code.unwrap_or(ErrorCode::Replication), error.text))
        })
    }
}

/// A scan, which keeps its snapshot open.
struct Scan<S> {
    steps: S,
    _snapshot: Option<Rc<Name>>,
}

impl Replies<Results> for Scan<Steps> {
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<Results>, Failure>> {
        self.steps.set_batch(rows);
        Box::pin(async move { Ok(self.steps.next().await?.map(|step| step.rows)) })
    }

    fn set_program(&mut self, program: &[u8]) -> bool {
        self.steps.set_program(program)
    }

    fn is_finished(&self) -> bool {
        self.steps.is_finished()
    }
}

impl Replies<Vec<u8>> for Scan<QueryScan> {
    fn next(&mut self, _rows: u32) -> Pending<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(self.steps.next())
    }

    fn round_trips(&self) -> Option<u64> {
        Some(self.steps.round_trips())
    }

    fn is_finished(&self) -> bool {
        self.steps.is_finished()
    }
}
