//! A session at an API node.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use twofold_grpc::v1::{SqlOutcome, SqlRequest, SqlResponse, Value, value::Kind};
use twofold_sql_runner::tool::TOOL_SETTINGS;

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

    /// Opens one for a command's own statements, which does not depend on the cluster's defaults.
    pub async fn open_for_tool(api: &Api) -> Result<Session, Failure> {
        let mut session = Session::open(api).await?;
        session.rows(TOOL_SETTINGS.into()).await?;
        Ok(session)
    }

    /// Runs a statement and prints what it gives. That it has failed is an outcome.
    ///
    /// # Errors
    /// If the session is over.
    pub(super) async fn run(
        &mut self,
        sql: String,
        database: String,
        printer: &mut Printer,
    ) -> Result<SqlOutcome, Failure> {
        // After DELIMITER, the text can be several statements, each with an outcome. The error of an empty request marks their end.
        let may_be_several = sql.contains(';');
        self.send(SqlRequest { sql, database, ..SqlRequest::default() }).await;
        let mut last = self.outcome(printer).await?;
        if may_be_several {
            self.send(SqlRequest::default()).await;
            loop {
                let next = self.outcome(printer).await?;
                if next.error.as_ref().is_some_and(|error| error.operation.unwrap_or(0) == 0) {
                    break;
                }
                last = next;
            }
        }
        Ok(last)
    }

    /// Prints responses up to the next outcome.
    async fn outcome(&mut self, printer: &mut Printer) -> Result<SqlOutcome, Failure> {
        loop {
            let response = self.receive().await?;
            let outcome = response.outcome.clone();
            print!("{}", printer.take(response));
            if let Some(outcome) = outcome {
                return Ok(outcome);
            }
        }
    }

    /// Starts a statement. If the session has ended, [`Session::receive`] reports why.
    pub async fn send(&mut self, request: SqlRequest) {
        let _ = self.requests.send(request).await;
    }

    /// The next part of the statement's result. The last one has an outcome.
    pub async fn receive(&mut self) -> Result<SqlResponse, Failure> {
        let response = self.responses.message().await.map_err(|status| broken(&status))?;
        response.ok_or_else(|| Failure("the API node closed the session".into()))
    }

    /// Runs a statement that returns no rows. Its error is part of the outcome.
    pub async fn execute(&mut self, request: SqlRequest) -> Result<SqlOutcome, Failure> {
        self.send(request).await;
        loop {
            if let Some(outcome) = self.receive().await?.outcome {
                return Ok(outcome);
            }
        }
    }

    /// Runs a statement that must succeed, and returns its few rows. Values other than text are `None`.
    pub async fn rows(&mut self, sql: String) -> Result<Vec<Vec<Option<String>>>, Failure> {
        let text =
            |value: Value| if let Some(Kind::TextValue(text)) = value.kind { Some(text) } else { None };
        let mut rows = Vec::new();
        self.send(SqlRequest { sql, ..SqlRequest::default() }).await;
        loop {
            let response = self.receive().await?;
            rows.extend(response.rows.into_iter().map(|row| row.values.into_iter().map(text).collect()));
            if let Some(outcome) = response.outcome {
                return outcome.error.map_or(Ok(rows), |error| Err(Failure(error.message)));
            }
        }
    }
}
