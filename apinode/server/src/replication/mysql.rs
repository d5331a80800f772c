//! Gives the link from a MySQL server its SQL session, and runs the writer of the binary log.

use std::{
    borrow::Cow,
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use futures_util::future::LocalBoxFuture;
use twofold_apinode_mysql::{Place, Server, Thread};
use twofold_client_driver::handle::Handle;
use twofold_expr::error::{SqlError, codes};
use twofold_mysql::{
    inbound::{Console, RowSink, Session, apply::apply},
    log,
};
use twofold_proto::error::{Error, ErrorClass, ErrorCode};
use twofold_runtime::panics::contain;
use twofold_sql_runner::{Outcome, Runner, Stop};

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

    /// Runs a link until it fails, and also returns the least pause before the next attempt. Its sessions are in the process list,
    /// and KILL of the first makes it start again. `stored` are its settings before their decryption.
    pub async fn follow(
        &self,
        handle: &Handle,
        name: &str,
        stored: &[u8],
        settings: &[u8],
    ) -> (Error, Duration) {
        let thread = self.thread.get_or_init(|| self.server.clone().thread(handle.clone()));
        let first = self.server.connections.enter(None);
        let presence = first.presence.clone();
        let console = LinkConsole {
            server: &self.server,
            thread,
            handle,
            name,
            first: Cell::new(Some(first)),
            places: RefCell::default(),
        };
        let error = tokio::select! {
            result = contain(apply(&console, name, stored, settings)) => match result {
                Ok(error) => error,
                Err(panicked) => return (panicked.into(), Duration::ZERO),
            },
            () = presence.ended() => twofold_mysql::Error::new("its session was killed"),
        };
        let code =
            error.code.filter(|code| *code == ErrorCode::ConditionFalse).unwrap_or(ErrorCode::Replication);
        (Error::new(code, error.text), error.backoff)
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

struct LinkConsole<'a> {
    server: &'a Server,
    thread: &'a Rc<Thread>,
    handle: &'a Handle,
    name: &'a str,
    /// The entry in the process list for the first session.
    first: Cell<Option<Place<'a>>>,
    places: RefCell<Vec<Place<'a>>>,
}

impl Console for LinkConsole<'_> {
    fn handle(&self) -> &Handle {
        self.handle
    }

    fn session(&self) -> LocalBoxFuture<'_, twofold_mysql::Result<Box<dyn Session>>> {
        let place = self.first.take().unwrap_or_else(|| self.server.connections.enter(None));
        let runner = self.thread.runner(place.presence.clone());
        place.presence.is_of(&runner.session.identity.account);
        self.places.borrow_mut().push(place);
        Box::pin(async { Ok(Box::new(Applier(runner)) as _) })
    }

    fn progress(&self, _: &'static str, _: u64, _: u64) {}

    fn note(&self, text: &str) {
        tracing::info!("replication link `{}`: {text}", self.name);
    }

    fn warn(&self, text: &str) {
        tracing::warn!("replication link `{}`: {text}", self.name);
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
