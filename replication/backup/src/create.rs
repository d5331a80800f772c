//! Takes a backup: the change stream from the start of a copy to its first checkpoint.

use std::{num::NonZeroU64, time::Duration};

use tokio::time::{Instant, sleep_until, timeout};
use twofold_proto::{error::ErrorCode, message::Catalog, operation::change::row_changes, time::ClusterTime};
use twofold_stream::{
    Event, Feed, Host, Start,
    backups::{self, Kind},
    feed,
};

use crate::{
    Backup, Error, Location, Manifest, Observer, Stop,
    file::STORED_BYTES_MAX,
    manifest::{data_name, manifest_name, new_id},
    writer::Writer,
};

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a delay a throttled copy may make up for.
const BURST: Duration = Duration::from_millis(250);

/// Takes a consistent backup. `max_rate` limits the copy, in uncompressed bytes per second.
///
/// # Errors
/// If the location cannot be written, the cluster stays unavailable, or a stop is requested.
pub async fn create(
    host: &impl Host,
    location: &Location,
    max_rate: Option<NonZeroU64>,
    observer: &dyn Observer,
    stop: &Stop,
) -> Result<Backup, Error> {
    loop {
        let feed = stop.cancels(Feed::open(host.clone(), Start::Copy, Box::new(feed::everything))).await?;
        let id = new_id(host.time());
        let directory = id.clone();
        let mut writer = Writer::new(location, move |number| data_name(&directory, number));
        let error = match stop.cancels(copy(feed, &mut writer, max_rate, observer)).await {
            Ok(manifest) => {
                let (name, bytes) = (manifest_name(&id), manifest.encode());
                if bytes.len() as u64 > STORED_BYTES_MAX {
                    return Err(location.invalid(&name, "cannot be written: the backup has too many files"));
                }
                // The files stay if this fails, because the manifest may have been stored nevertheless.
                location.write(&name, bytes).await?;
                record(host, Kind::Backup, location, manifest.time, observer).await;
                return Ok(Backup { id, manifest });
            }
            Err(error) => error,
        };
        writer.discard().await;
        match error {
            Error::Cluster(error) if error.code == ErrorCode::SnapshotTooOld => {
                observer.warn(&format!("{}; starting the backup again", error.text));
            }
            error => return Err(error),
        }
    }
}

async fn copy(
    mut feed: Feed<impl Host>,
    writer: &mut Writer,
    max_rate: Option<NonZeroU64>,
    observer: &dyn Observer,
) -> Result<Manifest, Error> {
    let (mut catalog, mut rows, mut changes, mut due) = (Catalog::default(), 0, 0, Instant::now());
    loop {
        let (event, is_first) = (feed.next().await?, writer.is_empty());
        writer.push(&event).await?;
        if is_first {
            // Finds an unwritable location before any row is read.
            writer.cut();
            writer.drain().await?;
        }
        let (done, total) = feed.copy_progress();
        observer.progress("copying", done, total);
        match event {
            Event::Schema { delta, .. } => delta.apply(&mut catalog)?,
            Event::Copy(page) => {
                rows += count_rows(&catalog, &page)?;
                // Changes are never throttled, or the backup could fall behind the retained redo.
                if let Some(rate) = max_rate {
                    due += due.elapsed().saturating_sub(BURST)
                        + Duration::from_secs_f64(page.len() as f64 / rate.get() as f64);
                    sleep_until(due).await;
                }
            }
            Event::Changes { rows, .. } => changes += count_rows(&catalog, &rows)?,
            Event::Checkpoint { position, time, .. } => {
                writer.cut();
                let files = writer.drain().await?.to_vec();
                return Ok(Manifest {
                    position,
                    time,
                    rows,
                    changes,
                    files,
                    is_encrypted: writer.encrypts(),
                });
            }
            Event::Applied { .. } => {}
        }
    }
}

/// Omits index entries, parts of large values and counters.
fn count_rows(catalog: &Catalog, rows: &[u8]) -> Result<u64, Error> {
    let (mut count, mut previous, mut is_counted) = (0, None, false);
    for change in row_changes(rows) {
        let table = change?.image.table;
        if previous.replace(table) != Some(table) {
            is_counted = catalog.table_by_id(table).is_some_and(|table| !table.purpose().is_cluster_local());
        }
        count += u64::from(is_counted);
    }
    Ok(count)
}

/// Updates the cluster's backup metrics. The stored files are valid even if that fails.
pub async fn record(
    host: &impl Host,
    kind: Kind,
    location: &Location,
    time: ClusterTime,
    observer: &dyn Observer,
) {
    let reason = match timeout(RECORD_TIMEOUT, backups::record(host, kind, &location.to_string(), time)).await
    {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.text,
        Err(_) => "the cluster did not respond".into(),
    };
    observer.warn(&format!("cannot update the cluster's backup metrics: {reason}"));
}
