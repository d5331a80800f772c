//! A session at an API node.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use twofold_grpc::v1::{SqlOutcome, SqlRequest, SqlResponse};

use crate::{client::Failure, data::Api};

use super::print::Printer;

/// A session. To drop it gives up what runs, and rolls back what is open.
pub struct Session {
    requests: mpsc::Sender<SqlRequest>,
    responses: Streaming<SqlResponse>,
}

fn broken(status: &Status) -> Failure {
    // Without a code it is no word of the server's.
    match status.metadata().contains_key("twofold-code") {
        true => Failure(format!("{}; the session was closed", status.message())),
        false => Failure(format!("session lost; any open transaction is rolled back: {}", status.message())),
    }
}

impl Session {
    /// Opens one.
    pub async fn open(api: &Api) -> Result<Session, Failure> {
        let (requests, receiver) = mpsc::channel(1);
        let responses = api.connect().await?.query_session(ReceiverStream::new(receiver)).await?.into_inner();
        Ok(Session { requests, responses })
    }

    /// Runs a statement and prints what it gives. That it has failed is an outcome.
    ///
    /// # Errors
    /// If the session is over.
    pub async fn run(
        &mut self,
        sql: String,
        database: String,
        printer: &mut Printer,
    ) -> Result<SqlOutcome, Failure> {
        // That it has ended is told by its answers.
        let _ = self.requests.send(SqlRequest { sql, database, ..SqlRequest::default() }).await;
        loop {
            let response = self.responses.message().await.map_err(|status| broken(&status))?;
            let response = response.ok_or_else(|| Failure("the API node closed the session".into()))?;
            let outcome = response.outcome.clone();
            print!("{}", printer.take(response));
            if let Some(outcome) = outcome {
                return Ok(outcome);
            }
        }
    }
}
