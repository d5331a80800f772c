//! Archives the change stream, for point-in-time recovery.

use std::{cell::Cell, future::pending, num::NonZeroU64, pin::pin, time::Duration};

use tokio::time::{Instant, sleep_until, timeout};
use twofold_proto::{
    error::{ErrorClass, ErrorCode},
    ids::Epoch,
    time::ClusterTime,
};
use twofold_stream::{Feed, Host, Position, Start, backups::Kind, feed};

use crate::{
    Error, Inventory, Location, Observer, Stop,
    create::{create, record},
    segment::LogWriter,
};

/// The time between segments while there are changes, and while there are none.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_FLUSH_INTERVAL: Duration = Duration::from_secs(60);
const RECORD_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How long a follower that was asked to stop waits for an unavailable cluster.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Archives changes until a stop is requested and all earlier commits are archived. Returns the time that the log has reached.
///
/// Takes a backup at `max_rate` if the location has none that the stream can continue.
///
/// # Errors
/// If the location cannot be written at the start, or a stop is requested during a backup or an outage.
pub async fn follow(
    host: &impl Host,
    location: &Location,
    max_rate: Option<NonZeroU64>,
    observer: &dyn Observer,
    stop: &Stop,
) -> Result<ClusterTime, Error> {
    let goal = &Cell::new(None);
    let set_goal = async {
        stop.requested().await;
        let Ok(head) = timeout(STOP_TIMEOUT, feed::head(host)).await else {
            return Err(Error::Invalid(
                "the cluster is unavailable, so its latest changes may not be archived".into(),
            ));
        };
        goal.set(Some(head?.epoch));
        pending().await
    };
    let mut follower = Follower {
        host,
        location,
        max_rate,
        observer,
        stop,
        goal,
        position: None,
        lost: None,
        time: None,
        record_due: Instant::now(),
    };
    tokio::select! {
        result = follower.run() => result,
        result = set_goal => result,
    }
}

struct Follower<'a, H> {
    host: &'a H,
    location: &'a Location,
    max_rate: Option<NonZeroU64>,
    observer: &'a dyn Observer,
    stop: &'a Stop,
    /// The epoch to reach before stopping.
    goal: &'a Cell<Option<Epoch>>,
    /// The end of what is stored, once it is known.
    position: Option<Position>,
    /// The last position that the stream could not continue.
    lost: Option<Position>,
    /// The time of the last backup or segment that this follower has stored. From then on, storage errors are retried.
    time: Option<ClusterTime>,
    record_due: Instant,
}

impl<H: Host> Follower<'_, H> {
    async fn run(&mut self) -> Result<ClusterTime, Error> {
        loop {
            let is_last_attempt = *self.stop.0.borrow();
            let error = match self.attempt().await {
                Ok(time) => return Ok(time),
                Err(error) => error,
            };
            match &error {
                Error::Cluster(gap) if gap.code == ErrorCode::StreamGap => {
                    self.observer.warn(&format!(
                        "{}; the time between the end of the log and the next backup CANNOT BE RECOVERED",
                        gap.text
                    ));
                    self.lost = self.position.take().or(self.lost);
                }
                Error::Cluster(cause) if cause.code == ErrorCode::Stopping => return Err(error),
                Error::Cluster(cause) if cause.code.class() != ErrorClass::Permanent => {
                    self.observer.warn(&format!("{}; retrying", cause.text))
                }
                Error::Storage(text) if self.time.is_some() => {
                    self.observer.warn(&format!("{text}; retrying"))
                }
                _ => return Err(error),
            }
            if is_last_attempt {
                return Err(error);
            }
            _ = timeout(RETRY_PAUSE, self.stop.requested()).await;
        }
    }

    async fn attempt(&mut self) -> Result<ClusterTime, Error> {
        let start = match self.position {
            Some(position) => position,
            None => self.find_start().await?,
        };
        self.position = Some(start);
        let feed = Feed::open(self.host.clone(), Start::After(start), Box::new(feed::everything)).await?;
        self.observer
            .note(&format!("archiving the changes after epoch {} to {}", start.epoch, self.location));
        let mut log = LogWriter::new(self.location, start);
        let result = self.archive(feed, &mut log).await;
        log.discard().await;
        result
    }

    async fn find_start(&mut self) -> Result<Position, Error> {
        let cluster = feed::head(self.host).await?.cluster;
        let inventory = Inventory::read(self.location).await?;
        let log_end = inventory.log_of(cluster).max_by_key(|segment| segment.time).map(|last| last.end);
        let mut stored: Vec<_> =
            inventory.backups_of(cluster).map(|backup| backup.manifest.position).chain(log_end).collect();
        stored.dedup_by_key(|position| position.catalog);
        for position in stored {
            // Epochs repeat, so a restore would mix the segments of both histories.
            if feed::is_abandoned(self.host, position).await? {
                return Err(Error::Invalid(format!(
                    "{} has changes that the restore of a physical backup has undone; use a new location",
                    self.location
                )));
            }
        }
        if let Some(newest) = inventory.backups_of(cluster).next_back()
            && newest.manifest.is_encrypted
            && self.location.keys.is_empty()
        {
            return Err(Error::Invalid(format!(
                "backup {} is encrypted, but its log would not be: specify --key-file",
                newest.id
            )));
        }
        if let Some(position) = resume_position(&inventory, cluster, self.lost) {
            return Ok(position);
        }
        self.observer.note(&format!("{} has no backup that the log can continue; taking one", self.location));
        let backup = create(self.host, self.location, self.max_rate, self.observer, self.stop).await?;
        self.observer.note(&format!("created backup {}", backup.id));
        self.time = Some(backup.manifest.time);
        Ok(backup.manifest.position)
    }

    async fn archive(&mut self, mut feed: Feed<H>, log: &mut LogWriter) -> Result<ClusterTime, Error> {
        let mut flushed = Instant::now();
        loop {
            // Changes must be stored on time even if the cluster has just failed, and `next` cannot be cancelled.
            let mut next = pin!(feed.next());
            let event = loop {
                let due = flushed + if log.has_changes() { FLUSH_INTERVAL } else { IDLE_FLUSH_INTERVAL };
                tokio::select! {
                    biased;
                    () = sleep_until(due), if log.boundary().is_some() => {}
                    event = &mut next => break event,
                }
                self.flush(log).await?;
                flushed = Instant::now();
            };
            if event.is_err() {
                self.flush(log).await?;
            }
            log.push(event?).await?;
            if self.goal.get().is_some_and(|goal| log.boundary() >= Some(goal)) {
                self.record_due = Instant::now();
                self.flush(log).await?;
                return Ok(self.time.unwrap_or_default());
            }
        }
    }

    async fn flush(&mut self, log: &mut LogWriter) -> Result<(), Error> {
        let Some(segment) = log.flush().await? else { return Ok(()) };
        (self.position, self.time) = (Some(segment.end), Some(segment.time));
        if Instant::now() >= self.record_due {
            record(self.host, Kind::Archive, self.location, segment.time, self.observer).await;
            self.record_due = Instant::now() + RECORD_INTERVAL;
        }
        Ok(())
    }
}

/// Prefers the end of a log that stops before the newest backup, so that the time between them becomes recoverable.
pub fn resume_position(inventory: &Inventory, cluster: u64, lost: Option<Position>) -> Option<Position> {
    let newest = inventory.range(inventory.backups_of(cluster).next_back()?).last.0;
    let log_end = inventory.log_of(cluster).map(|segment| segment.end).max_by_key(|end| end.epoch);
    let mut candidates = log_end.filter(|end| end.epoch < newest.epoch).into_iter().chain([newest]);
    candidates.find(|start| lost.is_none_or(|lost| lost.cluster != cluster || start.epoch > lost.epoch))
}
