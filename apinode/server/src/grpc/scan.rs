//! Scans, as streams of responses.

use std::{net::SocketAddr, ops::Bound, sync::Arc, time::Instant};

use tokio::{
    sync::mpsc,
    time::{Duration, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use twofold_apinode_common::{
    auth::{
        access::{Permitted, Principal, require},
        logins::AccountWatch,
    },
    durations::{self, Slow},
};
use twofold_client_driver::{
    handle::Handle,
    scan::{ByIndex, Step, Steps},
};
use twofold_cluster_client::{scan::program, tables::Tables};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    row::value::ValueRef,
};
use twofold_sql_accounts::{account::Identity, privilege::Privilege};

use super::{
    convert::{columns, conditions, value},
    results::scanned,
    status::{error_status, status},
    unwritten::{Item, Unwritten},
};

/// Responses that wait for the client to read them.
pub(super) const RESPONSES: usize = 2;

/// Runs a scan, for no longer than this.
pub(super) async fn within(
    limit: Option<Duration>,
    scan: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    let Some(limit) = limit else { return scan.await };
    timeout(limit, scan).await.unwrap_or_else(|_| Err(error_status(too_late())))
}

pub(crate) fn too_late() -> Error {
    Error::new(ErrorCode::Timeout, "the scan exceeded its deadline")
}

/// What is to be gone through.
fn by_index(range: &pb::IndexRange) -> Result<ByIndex, Error> {
    let owned = |given: &pb::Value| value(given).map(ValueRef::into_owned);
    let bound = |given: &Option<pb::Value>| given.as_ref().map(owned).transpose();
    Ok(ByIndex {
        name: range.index.clone(),
        equal: range.equal.iter().map(owned).collect::<Result<_, _>>()?,
        lower: bound(&range.from)?.map_or(Bound::Unbounded, Bound::Included),
        upper: bound(&range.before)?.map_or(Bound::Unbounded, Bound::Excluded),
        descending: range.descending,
    })
}

/// A scan that has been checked.
pub(crate) struct Scan {
    pub schema: Arc<Schema>,
    pub columns: Vec<u16>,
    steps: Steps,
    identity: Identity,
    watch: AccountWatch,
}

impl Scan {
    pub(super) fn new(handle: &Handle, known: &Principal, request: &pb::ScanRequest) -> Result<Scan, Error> {
        Scan::with_tables(handle, &handle.tables().newest(), known, request)
    }

    /// For a request whose values were converted for these table definitions.
    pub(crate) fn with_tables(
        handle: &Handle,
        tables: &Tables,
        known: &Principal,
        request: &pb::ScanRequest,
    ) -> Result<Scan, Error> {
        let (mut identity, mut watch) = (known.identity.clone(), known.watch.clone());
        watch.update(&mut identity)?;
        let schema =
            Permitted { tables, identity: &identity }.table_for(&request.table, Privilege::Select)?.clone();
        let columns = columns(&schema, request.columns.as_ref())?;
        let filter = conditions(&schema, &request.filter)?;
        let program = program(&columns, &filter, None);
        let mut steps = Steps::new(handle, &schema, program, request.limit, request.batch_rows);
        if let Some(range) = &request.by_index {
            steps = steps.by_index(by_index(range)?.ranges(&schema, tables.partitions)?);
        }
        Ok(Scan { schema, columns, steps, identity, watch })
    }

    /// The next rows, if the user may still read them.
    pub(crate) async fn step(&mut self) -> Result<Option<Step>, Failure> {
        let step = self.steps.next_following().await?;
        if step.is_some() && self.watch.update(&mut self.identity)? {
            require(&self.identity, &self.schema.name, Privilege::Select)?;
        }
        Ok(step)
    }

    /// Runs it until it is through, nobody reads it, or its time is up.
    pub(super) fn run(
        self,
        limit: Option<Duration>,
        peer: Option<SocketAddr>,
    ) -> Unwritten<pb::ScanResponse> {
        let (sender, receiver) = mpsc::channel(RESPONSES);
        tokio::spawn(super::contained::stream(sender.clone(), async move {
            let (began, schema, mut sent) = (Instant::now(), self.schema.clone(), 0);
            let ended = within(limit, self.send(&sender, |response| response, &mut sent)).await;
            durations::GRPC.ended(began, || {
                let error = ended.as_ref().err().map(|status| status.code().description().into());
                Slow {
                    peer,
                    rows: Some(sent),
                    error,
                    what: format!("Scan {}", schema.name),
                    ..Slow::default()
                }
            });
            if let Err(status) = ended {
                // Nobody may be there to hear it.
                let _ = sender.send((Err(status), None)).await;
            }
        }));
        Unwritten::new(ReceiverStream::new(receiver))
    }

    /// Sends the names of the columns and then the rows, each response as `wrap` makes it. Counts the rows in `sent`.
    pub(super) async fn send<T>(
        mut self,
        sender: &mpsc::Sender<Item<T>>,
        wrap: impl Fn(pb::ScanResponse) -> T,
        sent: &mut u64,
    ) -> Result<(), Status> {
        let names = self.columns.iter().map(|&index| self.schema.columns[usize::from(index)].name.clone());
        let head = pb::ScanResponse { columns: names.collect(), rows: Vec::new() };
        if sender.send((Ok(wrap(head)), None)).await.is_err() {
            return Ok(());
        }
        while let Some(Step { rows, count, held }) = self.step().await.map_err(|failure| status(&failure))? {
            if sender.is_closed() {
                break;
            }
            if rows.is_empty() {
                continue;
            }
            let mut rows = scanned(self.columns.len(), &rows).map_err(error_status)?;
            rows.truncate(count);
            *sent += rows.len() as u64;
            let response = pb::ScanResponse { columns: Vec::new(), rows };
            if sender.send((Ok(wrap(response)), held)).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}
