//! Gives the link from a MySQL server its SQL session, and runs the writer of the binary log.

use std::{borrow::Cow, cell::OnceCell, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::LocalBoxFuture;
use twofold_apinode::sql::{
    error::{SqlError, codes},
    runner::{Outcome, Runner, Stop},
};
use twofold_client::handle::Handle;
use twofold_mysql::{
    inbound::{RowSink, Session, apply::apply},
    log,
};
use twofold_proto::error::{Error, ErrorClass, ErrorCode};
use twofold_runtime::panics::contain;

use crate::sql::{Server, Thread};

/// The pause before the log's writer starts again.
const WRITER_PAUSE: Duration = Duration::from_secs(1);

/// The SQL frontend, for the thread that runs links.
pub(super) struct Sql {
    server: Arc<Server>,
    thread: OnceCell<Rc<Thread>>,
}

impl Sql {
    pub fn new(server: Arc<Server>) -> Sql {
        Sql { server, thread: OnceCell::new() }
    }

    /// Runs a link until it fails. Its session is in the process list, and KILL makes it start again.
    pub async fn follow(&self, handle: &Handle, name: &str, settings: &[u8]) -> Error {
        let thread = self.thread.get_or_init(|| self.server.clone().thread(handle.clone()));
        let place = self.server.connections.enter(None);
        let runner = thread.runner(place.presence.clone());
        place.presence.is_of(&runner.session.identity.account);
        let error = tokio::select! {
            result = contain(apply(handle, name, settings, Box::new(Applier(runner)))) => match result {
                Ok(error) => error,
                Err(panicked) => return panicked.into(),
            },
            () = place.presence.ended() => twofold_mysql::Error::new("its session was killed"),
        };
        Error::new(
            error.code.filter(|code| *code == ErrorCode::ConditionFalse).unwrap_or(ErrorCode::Replication),
            error.text,
        )
    }

    /// Writes the binary log until this is dropped.
    pub async fn write_log(&self, handle: &Handle) {
        let mut logged = String::new();
        loop {
            let result = contain(log::write(handle, self.server.spill.directory().into())).await;
            let text = result.map_or_else(|panicked| Error::from(panicked).text, |error| error.text);
            if text != logged {
                tracing::warn!("the writer of the binary log will start again: {text}");
            }
            logged = text;
            tokio::time::sleep(WRITER_PAUSE).await;
        }
    }
}

struct Applier(Runner);

fn converted(error: SqlError) -> twofold_mysql::Error {
    let is_passing =
        error.failure.as_ref().is_some_and(|failure| failure.error.code.class() != ErrorClass::Permanent);
    let is_temporary =
        is_passing || [codes::DEADLOCK, codes::TEMPORARY, codes::TABLE_CHANGED].contains(&error.code);
    twofold_mysql::Error { number: error.number(), is_temporary, ..twofold_mysql::Error::new(error.text) }
}

impl Session for Applier {
    fn run<'a>(
        &'a mut self,
        sql: String,
        sink: RowSink<'a>,
    ) -> LocalBoxFuture<'a, twofold_mysql::Result<u64>> {
        Box::pin(async move {
            let (outcome, rows) = self.0.collect(&sql).await.map_err(|stop| match stop {
                Stop::Failed(error) => converted(error),
                Stop::Gone(error) => twofold_mysql::Error::new(error.to_string()),
            })?;
            for row in rows {
                let cells =
                    row.iter().map(|value| (!value.is_null()).then(|| Cow::Owned(value.text().into_bytes())));
                sink(&cells.collect::<Vec<_>>());
            }
            Ok(if let Outcome::Done(done) = outcome { done.affected } else { 0 })
        })
    }
}
