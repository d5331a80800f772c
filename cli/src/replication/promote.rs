//! Makes a standby writable.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use twofold_client::handle::Handle;
use twofold_encryption::Keys;
use twofold_proto::error::{Error, ErrorCode};
use twofold_stream::replication::{Link, Mode, admin, link, sources};

use super::{find, refusal, source, utc};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub struct Promote {
    /// How long to wait for the standby to catch up, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u64,
    /// Promote at once, with the transactions applied so far. An unfinished copy is discarded
    #[arg(long, conflicts_with = "timeout")]
    force: bool,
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

    /// Waits for the commits that the source has acknowledged so far. Returns false if the source is unavailable.
    async fn catch_up(&self, host: &Handle, link: &Link, keys: &Keys) -> Result<bool, Error> {
        let settings = source::stored(host, link, keys).await.map_err(|error| not_promoted(&error.text))?;
        let head = match source::head(host, &settings, link).await {
            Ok(head) => head,
            // The source is running, and may have transactions that would be lost needlessly.
            Err(error)
                if matches!(
                    error.code,
                    ErrorCode::NotKnown | ErrorCode::AccessDenied | ErrorCode::TooMany
                ) =>
            {
                return Err(not_promoted(&error.text));
            }
            Err(error) if link.source_time.0 == 0 => {
                return Err(not_promoted(&format!("the initial copy is incomplete ({})", error.text)));
            }
            Err(error) => {
                eprintln!("warning: cannot catch up: {}", error.text);
                return Ok(false);
            }
        };
        let (start, mut first) = (Instant::now(), link.position);
        loop {
            let Link { name, position, is_paused, error, .. } = find(host, &link.name).await?;
            // The tables of a copy become visible between its first two checkpoints.
            first = position.and(first).or(position);
            if position != first
                && position.is_some_and(|at| at.epoch >= head.epoch && at.catalog >= head.catalog)
            {
                return Ok(true);
            }
            if is_paused {
                return Err(not_promoted(&format!("link `{name}` is paused, so it cannot catch up")));
            }
            if start.elapsed().as_secs() >= self.timeout {
                let cause = if error.is_empty() { error } else { format!(" ({error})") };
                return Err(not_promoted(&format!(
                    "link `{name}` did not catch up within {} s{cause}",
                    self.timeout
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
