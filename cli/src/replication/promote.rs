//! Makes a standby writable.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use twofold_client_driver::handle::Handle;
use twofold_encryption::Keys;
use twofold_grpc::replication::{Connection, SourceSettings};
use twofold_proto::error::{Error, ErrorCode};
use twofold_stream::{
    Position,
    replication::{Link, Mode, admin, link, sources},
};

use super::{find, refusal, source, utc};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A link can take this long to notice that its source is silent, and applies what it has received meanwhile.
const DETECTION_SECONDS: u64 = 7;
/// A source that refuses the link is running, and may have transactions that would be lost needlessly.
const REFUSALS: [ErrorCode; 3] = [ErrorCode::NotKnown, ErrorCode::AccessDenied, ErrorCode::TooMany];

#[derive(Args)]
pub struct Promote {
    /// How long to wait for the standby to catch up, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u64,
    /// Promote at once, with the transactions applied so far. An unfinished copy is discarded, and the source stays writable
    #[arg(long, conflicts_with = "timeout")]
    force: bool,
    /// For a drill: catch up, but leave the source writable. The two clusters then diverge
    #[arg(long, conflicts_with = "force")]
    keep_source_writable: bool,
}

fn not_promoted(reason: &str) -> Error {
    refusal(format!("not promoted: {reason}; --force promotes the standby as it is"))
}

impl Promote {
    pub async fn run(self, host: &Handle, keys: &Keys) -> Result<(), Error> {
        let mut progress = String::new();
        if let Some(link) = link::list(host).await?.iter().find(|link| link.mode == Mode::Standby) {
            let has_caught_up = !self.force && self.catch_up(host, link, keys).await?;
            // Pausing fences the applier, so the time that is reported is final.
            link::set_paused(host, &link.name, true).await?;
            progress = match find(host, &link.name).await?.source_time {
                time if time.0 == 0 => "it has none of the source's data\n".into(),
                time if has_caught_up => format!("it caught up with the source at {}\n", utc(time)),
                time => format!(
                    "it has the source's transactions up to {}; any later ones are missing\n",
                    utc(time)
                ),
            };
        }
        admin::promote(host).await?;
        print!("promoted: the cluster now accepts writes\n{progress}");
        sources::remove_unused(host).await
    }

    /// Ends the source's writes, and waits for its commits. Returns false if the source is unavailable.
    async fn catch_up(&self, host: &Handle, link: &Link, keys: &Keys) -> Result<bool, Error> {
        let settings = source::stored(host, link, keys).await.map_err(|error| not_promoted(&error.text))?;
        let (connection, head) = match source::reach(host, &settings, link).await {
            Ok(reached) => reached,
            Err(error) if REFUSALS.contains(&error.code) => return Err(not_promoted(&error.text)),
            Err(error) if link.source_time.0 == 0 => {
                return Err(not_promoted(&format!("the initial copy is incomplete ({})", error.text)));
            }
            Err(error) => {
                if !self.keep_source_writable
                    && let Some(doubt) = self.doubt_failure(host, link).await?
                {
                    return Err(not_promoted(&format!("{}, but link `{}` {doubt}", error.text, link.name)));
                }
                eprintln!("warning: cannot catch up, or make the source read-only: {}", error.text);
                return Ok(false);
            }
        };
        // Catching up first keeps the time without a writable cluster short, and leaves the source alone if the link is stuck.
        self.wait_for(host, link, head).await.map_err(|error| not_promoted(&error.text))?;
        if !self.keep_source_writable {
            self.take_over(host, link, &settings, &connection)
                .await
                .map_err(|error| not_promoted(&error.text))?;
        }
        Ok(true)
    }

    /// Waits until the link has lost its source too. Otherwise, returns why the source may still be running.
    async fn doubt_failure(&self, host: &Handle, link: &Link) -> Result<Option<&'static str>, Error> {
        let (start, mut before) = (Instant::now(), link.source_time);
        loop {
            let Link { is_paused, error, source_time, .. } = find(host, &link.name).await?;
            let waited = start.elapsed().as_secs();
            if is_paused {
                return Ok(Some("is paused, so it cannot confirm that the source has failed"));
            }
            if !error.is_empty() && !REFUSALS.iter().any(|code| error.starts_with(&code.to_string())) {
                return Ok(None);
            }
            if waited >= self.timeout || waited >= DETECTION_SECONDS && source_time > before {
                return Ok(Some("has not lost it; run this command on a machine that reaches the source"));
            }
            before = source_time;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes the source read-only and waits for its last commits. After a failure, the source gets its former setting back.
    async fn take_over(
        &self,
        host: &Handle,
        link: &Link,
        settings: &SourceSettings,
        connection: &Connection,
    ) -> Result<(), Error> {
        let was_writable =
            connection.execute("SELECT 1 FROM DUAL WHERE @@global.read_only LIMIT 1").await? == 0;
        let stopped =
            if was_writable { connection.execute("SET GLOBAL read_only = ON").await } else { Ok(0) };
        if stopped.as_ref().is_err_and(|error| error.code == ErrorCode::AccessDenied) {
            return Err(refusal(format!(
                "user `{}` needs SUPER on *.* to make the source read-only; grant that, or run `twofold config set read_only true` \
                 at the source, or use --keep-source-writable for a drill",
                settings.user
            )));
        }
        let drained = async {
            stopped?;
            println!("the source is read-only");
            self.wait_for(host, link, source::reach(host, settings, link).await?.1).await
        };
        match drained.await {
            Err(error) if was_writable => {
                Err(refusal(match connection.execute("SET GLOBAL read_only = OFF").await {
                    Ok(_) => format!("{}; the source accepts writes again", error.text),
                    Err(_) => format!(
                        "{}; the source may be read-only until `twofold config set read_only false`",
                        error.text
                    ),
                }))
            }
            result => result,
        }
    }

    /// Waits until the link has applied the source's changes up to `head`.
    async fn wait_for(&self, host: &Handle, link: &Link, head: Position) -> Result<(), Error> {
        let (start, mut first) = (Instant::now(), link.position);
        loop {
            let Link { name, position, is_paused, error, .. } = find(host, &link.name).await?;
            // The tables of a copy become visible between its first two checkpoints.
            first = position.and(first).or(position);
            if position != first
                && position.is_some_and(|at| at.epoch >= head.epoch && at.catalog >= head.catalog)
            {
                return Ok(());
            }
            if is_paused {
                return Err(refusal(format!("link `{name}` is paused, so it cannot catch up")));
            }
            if start.elapsed().as_secs() >= self.timeout {
                let cause = if error.is_empty() { error } else { format!(" ({error})") };
                return Err(refusal(format!(
                    "link `{name}` did not catch up within {} s{cause}",
                    self.timeout
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
