//! The `Snapshot` stream: reads and scans of one moment.

use std::{sync::Arc, time::Duration};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use twofold_grpc::v1::{self as pb, snapshot_request::Read};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableSet,
};

use super::{
    Twofold,
    execute::Batch,
    identity, results,
    scan::{RESPONSES, Scan, within},
    status::{error_status, status},
    unwritten::{Item, Unwritten},
};
use crate::access::Principal;

/// Opens a snapshot and serves the requests on it until the stream ends, fails or exceeds its time limit.
pub(super) fn open(
    service: Twofold,
    known: Arc<Principal>,
    requests: Streaming<pb::SnapshotRequest>,
    limit: Option<Duration>,
) -> Unwritten<pb::SnapshotResponse> {
    let (sender, receiver) = mpsc::channel(RESPONSES);
    tokio::spawn(super::contained::stream(sender.clone(), async move {
        let ended = tokio::select! {
            biased;
            error = known.watch.ended() => Err(error_status(error)),
            () = sender.closed() => Ok(()),
            ended = within(limit, serve(service, &known, requests, &sender)) => ended,
        };
        if let Err(status) = ended {
            // The client may be gone.
            let _ = sender.send((Err(status), None)).await;
        }
    }));
    Unwritten::new(ReceiverStream::new(receiver))
}

async fn serve(
    service: Twofold,
    known: &Principal,
    mut requests: Streaming<pb::SnapshotRequest>,
    sender: &mpsc::Sender<Item<pb::SnapshotResponse>>,
) -> Result<(), Status> {
    known.share.take(1).await.map_err(error_status)?;
    let (handle, epoch) =
        known.handle.open_snapshot(TableSet::ALL, true).await.map_err(|failure| status(&failure))?;
    let last = pb::SnapshotResponse { epoch: epoch.0, done: true, ..Default::default() };
    let (mut response, mut held) = (last.clone(), None);
    while sender.send((Ok(response), held)).await.is_ok()
        && let Some(request) = requests.message().await?
    {
        (response, held) = match request.read {
            Some(Read::Rows(pb::snapshot_request::Rows { operations })) => {
                known.share.take(operations.len()).await.map_err(error_status)?;
                let batch = Batch {
                    handle: &handle,
                    operations: &operations,
                    mode: pb::Mode::Independent,
                    options: None,
                    deadline: None,
                };
                let executed = service.run_once(&batch, &*identity(known)?).await;
                let executed = executed.map_err(|failure| status(&failure))?;
                (pb::SnapshotResponse { results: results::all(&executed), ..last.clone() }, executed.held)
            }
            Some(Read::Scan(request)) => {
                known.share.take(1).await.map_err(error_status)?;
                let scan = Scan::new(&handle, known, &request).map_err(error_status)?;
                let wrap =
                    |scan| pb::SnapshotResponse { epoch: epoch.0, scan: Some(scan), ..Default::default() };
                scan.send(sender, wrap, &mut 0).await?;
                (last.clone(), None)
            }
            None => {
                return Err(error_status(Error::new(
                    ErrorCode::Malformed,
                    "the request has neither rows nor a scan",
                )));
            }
        };
    }
    Ok(())
}
