//! Runs one incoming link: connects to its source, applies the stream, and starts again after a failure.

use std::{
    convert::Infallible,
    path::Path,
    sync::OnceLock,
    time::{Duration, Instant},
};

use tokio::{task::coop::consume_budget, time::sleep};
use twofold_client_driver::handle::Handle;
use twofold_encryption::Keys;
use twofold_grpc::replication::{Connection, SourceSettings, v1::FollowRequest};
use twofold_proto::{
    error::{Error, ErrorCode},
    wire::Reader,
};
use twofold_stream::{
    Event, Position, host,
    replication::{Applier, Link, Mode, link, sources},
};

use super::{describe::describe, mysql::Sql};

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

static KEYS: OnceLock<Keys> = OnceLock::new();

/// Makes this process decrypt the settings of links with the keys in a file.
///
/// # Errors
/// If the file has no private key.
pub fn decrypt_with(path: &Path) -> Result<(), String> {
    let keys = Keys::read(Some(path))?;
    if !keys.can_decrypt() {
        return Err(format!("--key-file {}: the file has no private key", path.display()));
    }
    KEYS.get_or_init(|| keys);
    Ok(())
}

pub(super) struct Receiver<'a> {
    handle: &'a Handle,
    name: &'a str,
    settings: &'a [u8],
    sql: Option<&'a Sql>,
    /// The pause before the next attempt.
    pause: Duration,
    /// The last failure that was logged since the link made progress.
    logged: Option<Error>,
}

impl<'a> Receiver<'a> {
    pub fn new(handle: &'a Handle, name: &'a str, settings: &'a [u8], sql: Option<&'a Sql>) -> Receiver<'a> {
        Receiver { handle, name, settings, sql, pause: FIRST_PAUSE, logged: None }
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        loop {
            let Err(error) = self.follow().await;
            if let Err(error) = self.report(error).await {
                tracing::debug!("cannot record the failure of replication link `{}`: {error}", self.name);
            }
            sleep(self.pause).await;
            self.pause = (2 * self.pause).min(LONGEST_PAUSE);
        }
    }

    async fn link(&self) -> Result<Link, Error> {
        let found =
            link::list(self.handle).await?.into_iter().find(|link| link.name == self.name && !link.is_paused);
        // The supervisor ends this task only some time after the link has been replaced by another of the same name.
        sources::check(self.handle, self.name, self.settings).await?;
        found.ok_or_else(|| Error::new(ErrorCode::NoSuchRow, "the link was paused or removed"))
    }

    fn decrypted_settings(&self) -> Result<Vec<u8>, Error> {
        KEYS.get().unwrap_or(&Keys::default()).decrypt(self.settings.to_vec()).map_err(|problem| {
            Error::new(ErrorCode::Replication, format!("on the API node, the link's configuration {problem}"))
        })
    }

    async fn follow(&mut self) -> Result<Infallible, Error> {
        let (link, receiver) = (self.link().await?, host::catalog(self.handle).await?.identity);
        let settings = self.decrypted_settings()?;
        if let Some(sql) = self.sql.filter(|_| link.is_from_mysql()) {
            let start = Instant::now();
            let (error, backoff) = sql.follow(self.handle, self.name, self.settings, &settings).await;
            if !backoff.is_zero() {
                self.pause = backoff;
            } else if start.elapsed() > LONGEST_PAUSE || error.code == ErrorCode::ConditionFalse {
                (self.pause, self.logged) = (FIRST_PAUSE, None);
            }
            return Err(error);
        }
        let request = |after: Option<Position>| FollowRequest {
            active: link.mode == Mode::Active,
            after: after.map(|position| position.to_string()).unwrap_or_default(),
            receiver,
        };
        // Starting an applier commits and can change the catalog, so the source must have accepted the link first.
        let connection = Connection::open(&SourceSettings::parse(&settings)?, &request(link.start())).await?;
        let mut applier = Applier::start(self.handle.clone(), self.name, describe).await?;
        sources::check(self.handle, self.name, self.settings).await?;
        let mut unannounced = Some(connection.address.clone());
        let mut events = connection.follow(request(applier.position())).await?;
        loop {
            let message = events.next().await?;
            let mut reader = Reader::new(&message, "replication message");
            while !reader.is_empty() {
                let event = Event::parse(&mut reader)?;
                let is_progress = matches!(event, Event::Checkpoint { has_more: false, .. });
                applier.apply(event).await?;
                if let Some(address) = unannounced.take_if(|_| is_progress) {
                    tracing::info!("replication link `{}` is streaming from {address}", self.name);
                    (self.pause, self.logged) = (FIRST_PAUSE, None);
                }
                // This thread also serves clients.
                consume_budget().await;
            }
        }
    }

    async fn report(&mut self, error: Error) -> Result<(), Error> {
        let (name, text) = (self.name, format!("{}: {}", error.code, error.text));
        // The text can quote rows.
        let cause = format!("{}; `twofold replication status` has the message", error.code);
        match error.code {
            // An operator or another API node has interrupted the applier.
            ErrorCode::ConditionFalse | ErrorCode::NoSuchRow => return Ok(()),
            // The failure may be that of a removed link.
            _ if self.link().await.is_err_and(|other| other.code == ErrorCode::ConditionFalse) => {
                return Ok(());
            }
            // A copy also gets past an epoch that does not fit in one transaction here.
            ErrorCode::StreamGap | ErrorCode::TooLarge => {
                tracing::warn!("replication link `{name}` must copy all rows again: {cause}");
                link::close_gap(self.handle, name).await?;
            }
            _ if self.logged.as_ref() == Some(&error) => {}
            _ => tracing::warn!("replication link `{name}` failed and will retry: {cause}"),
        }
        self.logged = Some(error);
        if self.link().await?.error == text {
            Ok(())
        } else {
            link::set_error(self.handle, name, &text).await
        }
    }
}
