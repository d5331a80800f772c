//! A SQL session over gRPC, for tests that need several at once.

use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Streaming, transport::Endpoint};
use twofold_cluster_tests::{Cluster, PATIENCE};
use twofold_grpc::v1::{self as pb, twofold_client::TwofoldClient, value::Kind};

/// The error number that stands for the end of the session: MySQL's "Lost connection".
pub const CLOSED: u32 = 2013;

pub struct Session {
    requests: mpsc::Sender<pb::SqlRequest>,
    responses: Streaming<pb::SqlResponse>,
    /// The message of the last error.
    message: String,
}

impl Session {
    pub async fn open(cluster: &Cluster, node: &str) -> Session {
        let address = format!("http://127.0.0.1:{}", cluster.port(node, "grpc_port"));
        let mut client = TwofoldClient::new(Endpoint::try_from(address).unwrap().connect().await.unwrap());
        let (requests, receiver) = mpsc::channel(1);
        let responses = client.query_session(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        let mut session = Session { requests, responses, message: String::new() };
        session.done("USE twofold").await;
        session
    }

    /// Sends one statement without waiting for it.
    pub async fn send(&self, sql: &str) {
        // If the session has ended, `result` reports it.
        _ = self.requests.send(pb::SqlRequest { sql: sql.into(), ..Default::default() }).await;
    }

    /// All values of the next result, separated by commas, or MySQL's number of its error.
    pub async fn result(&mut self) -> Result<String, u32> {
        let mut values = Vec::new();
        loop {
            let response = timeout(PATIENCE, self.responses.message()).await.expect("a response in time");
            let Ok(Some(response)) = response else { return Err(CLOSED) };
            values.extend(response.rows.into_iter().flat_map(|row| row.values).map(
                |value| match value.kind {
                    Some(Kind::IntValue(number)) => number.to_string(),
                    Some(Kind::UintValue(number)) => number.to_string(),
                    Some(Kind::TextValue(text)) => text,
                    Some(Kind::NullValue(_)) | None => "NULL".into(),
                    other => panic!("{other:?}"),
                },
            ));
            if let Some(outcome) = response.outcome {
                let Some(error) = outcome.error else { return Ok(values.join(",")) };
                self.message = error.message;
                return Err(error.mysql_number);
            }
        }
    }

    pub async fn query(&mut self, sql: &str) -> Result<String, u32> {
        self.send(sql).await;
        self.result().await
    }

    /// Runs a statement that must not fail.
    pub async fn done(&mut self, sql: &str) -> String {
        self.query(sql).await.unwrap_or_else(|number| panic!("{sql}: error {number}: {}", self.message))
    }
}
