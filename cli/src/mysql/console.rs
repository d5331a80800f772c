//! Gives the steps of a move their SQL sessions and their output.

use std::borrow::Cow;

use futures_util::future::LocalBoxFuture;
use twofold_backup::Observer;
use twofold_client_driver::handle::Handle;
use twofold_grpc::v1::{SqlRequest, Value, value::Kind};
use twofold_mysql::{
    Error, Result,
    inbound::{self, Cell, RowSink},
};

use crate::{backup::Progress, client::Failure, data::Api, sql::Session};

pub struct Console {
    pub handle: Handle,
    pub api: Api,
    pub progress: Progress,
}

/// Another API node may take the next session.
fn lost(Failure(text): Failure) -> Error {
    Error { is_temporary: true, ..Error::new(text) }
}

impl inbound::Console for Console {
    fn handle(&self) -> &Handle {
        &self.handle
    }

    fn session(&self) -> LocalBoxFuture<'_, Result<Box<dyn inbound::Session>>> {
        Box::pin(async { Ok(Box::new(Session::open(&self.api).await.map_err(lost)?) as _) })
    }

    fn progress(&self, phase: &'static str, done: u64, total: u64) {
        self.progress.progress(phase, done.min(total) as usize, total as usize);
    }

    fn note(&self, text: &str) {
        self.progress.note(text);
    }

    fn warn(&self, text: &str) {
        self.progress.warn(text);
    }
}

fn cell(value: &Value) -> Cell<'_> {
    let owned = |text: String| Cow::Owned(text.into_bytes());
    Some(match value.kind.as_ref()? {
        Kind::NullValue(_) => return None,
        Kind::BoolValue(value) => owned(u8::from(*value).to_string()),
        Kind::IntValue(value) => owned(value.to_string()),
        Kind::UintValue(value) => owned(value.to_string()),
        Kind::FloatValue(value) => owned(format!("{value:e}")),
        Kind::TextValue(text) => text.as_bytes().into(),
        Kind::BytesValue(bytes) => bytes[..].into(),
    })
}

impl inbound::Session for Session {
    fn run<'a>(&'a mut self, sql: String, rows: RowSink<'a>) -> LocalBoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            self.send(SqlRequest { sql, ..SqlRequest::default() }).await;
            loop {
                let response = self.receive().await.map_err(lost)?;
                for row in &response.rows {
                    rows(&row.values.iter().map(cell).collect::<Vec<_>>());
                }
                let Some(outcome) = response.outcome else { continue };
                return outcome.error.map_or(Ok(outcome.affected_rows), |error| {
                    let (number, is_temporary) =
                        (error.mysql_number as u16, error.temporary || error.unknown);
                    Err(Error { number, is_temporary, ..Error::new(error.message) })
                });
            }
        })
    }
}
