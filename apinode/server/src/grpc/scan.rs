//! Scans, as streams of responses.

use std::{net::SocketAddr, time::Instant};

use tokio::{
    sync::mpsc,
    time::{Duration, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use twofold_apinode_common::durations::{self, Slow};
use twofold_client_driver::scan::Step;
use twofold_grpc::v1 as pb;

use crate::service::{
    responses::{Item, RESPONSES, Unwritten, contained},
    results::scanned,
    scan::{Scan, too_late},
    status::{error_status, status},
};

/// Runs a scan, for no longer than this.
pub(super) async fn within(
    limit: Option<Duration>,
    scan: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    let Some(limit) = limit else { return scan.await };
    timeout(limit, scan).await.unwrap_or_else(|_| Err(error_status(too_late())))
}

impl Scan {
    /// Runs it until it is through, nobody reads it, or its time is up.
    pub(super) fn run(
        self,
        limit: Option<Duration>,
        peer: Option<SocketAddr>,
    ) -> Unwritten<pb::ScanResponse> {
        let (sender, receiver) = mpsc::channel(RESPONSES);
        tokio::spawn(contained(sender.clone(), async move {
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
