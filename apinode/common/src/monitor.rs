//! Reports the age of backups and the state of replication links, as metrics and as system tables.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use twofold_client_driver::handle::Handle;
use twofold_expr::value::Datum;
use twofold_proto::{
    error::Error,
    figure::{Figure, FigureKind},
    time::ClusterTime,
};
use twofold_stream::{
    backups::{self, BACKUPS_TABLE, Kind, Record},
    replication::link::{self, LINKS_TABLE, Link},
};

use crate::lock;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

fn has_table(handle: &Handle, name: &str) -> bool {
    handle.tables().newest().table(name).is_ok()
}

async fn read_backups(handle: &Handle) -> Result<Vec<Record>, Error> {
    if has_table(handle, BACKUPS_TABLE) { backups::list(handle).await } else { Ok(Vec::new()) }
}

/// Sends no request in a cluster that has never had a link.
pub async fn read_links(handle: &Handle) -> Result<Vec<Link>, Error> {
    if has_table(handle, LINKS_TABLE) { link::list(handle).await } else { Ok(Vec::new()) }
}

fn age_seconds(record: &Record, now: ClusterTime) -> u64 {
    now.0.saturating_sub(record.time.0) / 1000
}

fn state(link: &Link) -> &'static str {
    match link.has_copied() {
        _ if link.is_paused => "paused",
        _ if !link.error.is_empty() => "failing",
        false => "copying",
        true => "streaming",
    }
}

fn datetime(time: ClusterTime) -> Datum {
    let microseconds = i64::try_from(time.0.saturating_mul(1000)).ok();
    microseconds.filter(|&at| at > 0).map_or(Datum::Null, Datum::DateTime)
}

/// The rows of `twofold.backups`.
pub async fn backup_rows(handle: &Handle) -> Result<Vec<Vec<Datum>>, Error> {
    let (records, now) = (read_backups(handle).await?, handle.cluster_time());
    let row = |record: &Record| {
        let age = Datum::UInt(age_seconds(record, now));
        vec![record.kind.name().into(), record.location.as_str().into(), datetime(record.time), age]
    };
    Ok(records.iter().map(row).collect())
}

/// The rows of `twofold.replication`.
pub async fn link_rows(handle: &Handle) -> Result<Vec<Vec<Datum>>, Error> {
    let (links, now) = (read_links(handle).await?, handle.cluster_time());
    let row = |link: &Link| {
        vec![
            link.name.as_str().into(),
            link.kind().into(),
            state(link).into(),
            datetime(link.source_time),
            link.lag_ms(now).map_or(Datum::Null, Datum::UInt),
            Datum::UInt(link.conflicts),
            if link.error.is_empty() { Datum::Null } else { link.error.as_str().into() },
        ]
    };
    Ok(links.iter().map(row).collect())
}

#[derive(Debug)]
struct Sample {
    backups: Vec<Record>,
    links: Vec<Link>,
    is_read_only: bool,
    time: ClusterTime,
    taken: Instant,
}

/// The latest state, so that a scrape never waits for the cluster.
#[derive(Clone, Debug, Default)]
pub struct Monitor(Arc<Mutex<Option<Sample>>>);

impl Monitor {
    /// Polls forever. Sends no request to a cluster that has never had a backup or a link.
    pub async fn follow(self, handle: Handle) {
        loop {
            match (read_backups(&handle).await, read_links(&handle).await) {
                (Ok(backups), Ok(links)) => {
                    let is_read_only = handle.tables().newest().sql_settings().is_read_only;
                    *lock(&self.0) = Some(Sample {
                        backups,
                        links,
                        is_read_only,
                        time: handle.cluster_time(),
                        taken: Instant::now(),
                    });
                }
                (Err(error), _) | (_, Err(error)) => {
                    tracing::debug!("cannot read the state of backups and links: {error}")
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reports the metrics.
    pub fn figures(&self, report: &mut dyn FnMut(Figure)) {
        let Some(sample) = &*lock(&self.0) else { return };
        // Ages keep growing while polls fail, so that alerts still fire.
        let overdue = sample.taken.elapsed().saturating_sub(POLL_INTERVAL);
        let now = ClusterTime(sample.time.0 + overdue.as_millis() as u64);
        report(Figure::gauge(
            "api",
            "read_only",
            "1 if the cluster setting read_only is on",
            sample.is_read_only.into(),
        ));
        for record in &sample.backups {
            let (name, help) = match record.kind {
                Kind::Backup => ("age_seconds", "Age of the data in the latest backup"),
                Kind::Archive => {
                    ("archive_age_seconds", "Age of the latest archived point of the change stream")
                }
            };
            report(Figure::gauge("backup", name, help, age_seconds(record, now)));
        }
        for link in &sample.links {
            let gauge = |name, help, value| Figure {
                label: Some(("link", link.name.as_str().into())),
                ..Figure::gauge("replication", name, help, value)
            };
            if let Some(lag) = link.lag_ms(now) {
                report(gauge("lag_ms", "Age of the source's latest applied state", lag));
            }
            for name in ["streaming", "copying", "paused", "failing"] {
                report(gauge(name, "1 if the link is in this state", (state(link) == name).into()));
            }
            report(Figure {
                kind: FigureKind::Counter,
                ..gauge("conflicts", "Conflicts resolved by the link", link.conflicts)
            });
        }
    }
}
