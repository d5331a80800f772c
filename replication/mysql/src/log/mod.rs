//! This cluster's binary log.
//!
//! One API node turns the change stream into events ([`write`](write())), and stores them in a disk table. Any API node can
//! then send them ([`Dump`]).

mod changes;
mod dump;
mod epoch;
mod store;
mod writer;

use std::time::{Duration, Instant};

use twofold_binlog::write::file_name;
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::{
        mysql_replication::{BinaryLog, LOG_DATA_TABLE, LOG_TABLE, LogPoint, LogStatus, is_logged},
        way_back::{WAY_BACK_TABLE, WayBacks},
    },
    operation::{Operation, range_lock::LockedRange},
    placement::KeyHash,
};
use twofold_stream::{Position, feed, host, rows};

use self::store::{Reach, Store};
pub use self::{dump::Dump, store::Retention, writer::write};
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a position is waited for while the log makes no progress.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn random_number() -> Result<u128> {
    let mut bytes = [0; size_of::<u128>()];
    let random = twofold_runtime::tls::provider().secure_random;
    random.fill(&mut bytes).map_err(|_| Error::new("the system has no random numbers"))?;
    Ok(u128::from_le_bytes(bytes))
}

/// Enables the log, or changes its retention. It has every transaction that begins after this returns.
pub async fn enable(handle: &Handle, bytes: Option<u64>, seconds: Option<u64>) -> Result<BinaryLog> {
    if host::initialized_catalog(handle).await?.replication.standby.is_some() {
        return Err(Error::new("a standby cannot have a binary log"));
    }
    let store = Store::create(handle, random_number()?).await?;
    if store.head().await?.is_none() {
        // These locks wait for the transactions that have written without before-images.
        let all = LockedRange { everywhere: true, of_index: None };
        for table in host::patch(handle, |_| Ok(()))
            .await?
            .tables
            .into_iter()
            .filter(|table| is_logged(table.purpose(), &table.name))
        {
            let lock = Operation::lock_range(
                &rows::schema(table.clone())?,
                KeyHash::of(table.name.as_bytes()),
                &all,
            );
            match rows::transact(handle, &[lock]).await {
                Err(error) if error.code != twofold_proto::error::ErrorCode::NoSuchTable => {
                    return Err(Error::from(error)
                        .within(format_args!("cannot wait for the writers of table `{}`", table.name)));
                }
                _ => {}
            }
        }
        store.begin(feed::head(handle).await?).await?;
    }
    store.set_retention(bytes, seconds).await?;
    Ok(store.log)
}

/// Disables the log, discards it, and ends all ways back. Returns whether it was enabled.
pub async fn disable(handle: &Handle) -> Result<bool> {
    let was_enabled = host::catalog(handle).await?.table(LOG_TABLE).is_some();
    host::patch(handle, |catalog| {
        for name in [WAY_BACK_TABLE, LOG_TABLE, LOG_DATA_TABLE] {
            if let Some(table) = catalog.table(name) {
                catalog.remove(table.id);
            }
        }
        Ok(())
    })
    .await?;
    Ok(was_enabled)
}

/// The old servers that read the log.
pub async fn way_backs(handle: &Handle) -> Result<WayBacks> {
    Ok(WayBacks::of(&*host::catalog(handle).await?))
}

/// The log and its retention, if it is enabled.
pub async fn settings(handle: &Handle) -> Result<Option<(BinaryLog, Retention)>> {
    if host::catalog(handle).await?.table(LOG_TABLE).is_none() {
        return Ok(None);
    }
    let store = Store::open(handle)?;
    Ok(Some((store.log, store.existing_head().await?.retention)))
}

/// A durable position in the log, once the log has reached it.
pub async fn status(handle: &Handle, point: LogPoint) -> Result<LogStatus> {
    let store = Store::open(handle)?;
    let acknowledged = if point == LogPoint::Acknowledged { Some(feed::head(handle).await?) } else { None };
    let is_behind = |reach: &Reach| match (point, acknowledged) {
        (LogPoint::Epoch(epoch), _) => reach.epoch < epoch.0,
        // A change of the catalog can take effect after the latest commit.
        (_, Some(Position { epoch, catalog, .. })) => {
            reach.epoch < epoch.0
                || reach.catalog.is_some_and(|version| version < catalog)
                || reach.counters_owed_from.is_some_and(|first| first <= epoch.0)
        }
        _ => false,
    };
    let (mut head, mut progressed) = (store.existing_head().await?, Instant::now());
    while is_behind(&head.state.durable) {
        if progressed.elapsed() > PATIENCE {
            return Err(Error::new("the binary log makes no progress; see the logs of the API nodes"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let earlier = std::mem::replace(&mut head, store.existing_head().await?);
        progressed = if earlier.state.durable == head.state.durable { progressed } else { Instant::now() };
    }
    let (state, end) = (&head.state, head.state.durable.last);
    let found = match point {
        LogPoint::Epoch(epoch) => store.last_point(state, |point| point.epoch <= epoch.0).await?,
        _ => Some(end),
    };
    let found = found.ok_or_else(|| Error::new("the snapshot is older than the binary log"))?;
    let files = state.files.iter().filter(|file| file.number <= end.file);
    Ok(LogStatus {
        file: file_name(found.file),
        offset: found.offset,
        executed: found.gtid,
        purged: state.files[0].previous_gtid,
        files: files
            .map(|file| {
                (file_name(file.number), if file.number == end.file { end.offset } else { file.size })
            })
            .collect(),
    })
}
