//! The `Snapshot` stream: reads and scans of one moment.

use std::{sync::Arc, time::Duration};

use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::Status;
use twofold_apinode_common::auth::access::Principal;
use twofold_grpc::v1::{self as pb, snapshot_request::Read};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableSet,
};

use super::{Twofold, encoded::Encoded, identity, intake::Messages, replies::SNAPSHOT_RESULTS, scan::within};
use crate::service::{
    execute::Batch,
    responses::{Item, RESPONSES, Unwritten, contained},
    scan::Scan,
    status::{error_status, status},
};

/// Opens a snapshot and serves the requests on it until the stream ends, fails or exceeds its time limit.
pub(super) fn open(
    twofold: Twofold,
    known: Arc<Principal>,
    requests: Messages<pb::SnapshotRequest>,
    limit: Option<Duration>,
) -> Unwritten<Encoded> {
    let (sender, receiver) = mpsc::channel(RESPONSES);
    tokio::spawn(contained(sender.clone(), async move {
        let ended = tokio::select! {
            biased;
            error = known.watch.ended() => Err(error_status(error)),
            () = sender.closed() => Ok(()),
            ended = within(limit, serve(twofold, &known, requests, &sender)) => ended,
        };
        if let Err(status) = ended {
            // The client may be gone.
            let _ = sender.send((Err(status), None)).await;
        }
    }));
    Unwritten::new(ReceiverStream::new(receiver))
}

async fn serve(
    twofold: Twofold,
    known: &Principal,
    mut requests: Messages<pb::SnapshotRequest>,
    sender: &mpsc::Sender<Item<Encoded>>,
) -> Result<(), Status> {
    known.share.take(1).await.map_err(error_status)?;
    let (handle, epoch) =
        known.handle.open_snapshot(TableSet::ALL, true).await.map_err(|failure| status(&failure))?;
    let last = pb::SnapshotResponse { epoch: epoch.0, done: true, ..Default::default() };
    let last = |results| Encoded::new(&last, results);
    let (mut response, mut held) = (last(Vec::new()), None);
    while sender.send((Ok(response), held)).await.is_ok()
        && let Some(request) = requests.next().await.transpose()?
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
                let executed = twofold.service.run_once(&batch, (&*identity(known)?, None)).await;
                let executed = executed.map_err(|failure| status(&failure))?;
                (last(twofold.encode(&executed, SNAPSHOT_RESULTS, known)), executed.held)
            }
            Some(Read::Scan(request)) => {
                known.share.take(1).await.map_err(error_status)?;
                let scan = Scan::new(&handle, known, &request).map_err(error_status)?;
                let wrap = |scan| {
                    let part =
                        pb::SnapshotResponse { epoch: epoch.0, scan: Some(scan), ..Default::default() };
                    Encoded(part.encode_to_vec().into())
                };
                scan.send(sender, wrap, &mut 0).await?;
                (last(Vec::new()), None)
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
