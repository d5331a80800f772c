//! Restores a backup into a cluster.

use tokio::time::timeout;
use twofold_proto::{ids::Epoch, time::ClusterTime};
use twofold_stream::{
    Host,
    lease::Lease,
    restore::{Choice, Renaming, Restore},
};

use crate::{
    Error, Observer, Plan, Stop,
    writer::{CLEANUP_TIMEOUT, random},
};

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The number of tables.
    pub tables: usize,
    /// The source's last restored epoch.
    pub epoch: Epoch,
    /// The time of that epoch.
    pub time: ClusterTime,
}

/// Verifies all files of the plan, and then restores the chosen objects. A `renaming` gives them other names.
///
/// # Errors
/// If a file is damaged, the cluster refuses, or a stop is requested before the last file is loaded.
pub async fn restore_as(
    host: &impl Host,
    plan: &Plan,
    choice: Choice,
    renaming: Option<Renaming>,
    observer: &dyn Observer,
    stop: &Stop,
) -> Result<Restored, Error> {
    let verified = plan.replay(|done, total| observer.progress("verifying", done, total), async |_| Ok(()));
    let (end, owner) = (stop.cancels(verified).await?, random());
    let lease = stop.cancels(Lease::acquire(host.clone(), owner)).await?;
    let begin = Restore::begin_as(host.clone(), &end.catalog, choice, renaming, owner);
    let tables = tokio::select! {
        tables = async { load(stop.cancels(begin).await?, plan, observer, stop).await } => tables,
        never = lease.keep() => match never {},
    };
    _ = timeout(CLEANUP_TIMEOUT, lease.release()).await;
    Ok(Restored { tables: tables?, epoch: end.epoch, time: end.time })
}

async fn load(
    mut restore: Restore<impl Host>,
    plan: &Plan,
    observer: &dyn Observer,
    stop: &Stop,
) -> Result<usize, Error> {
    let loaded = async {
        let progress = |done, total| observer.progress("restoring", done, total);
        stop.cancels(plan.replay(progress, async |event| Ok(restore.apply(event).await?))).await?;
        stop.cancels(restore.check_foreign_keys()).await?;
        // Interrupting this would leave it unknown whether the tables were replaced.
        restore.finish().await?.iter().for_each(|warning| observer.warn(warning));
        Ok(restore.tables().count())
    }
    .await;
    if loaded.is_err() && !matches!(timeout(CLEANUP_TIMEOUT, restore.abandon()).await, Ok(Ok(()))) {
        observer.warn("cannot drop the partly loaded tables now; an API node will drop them");
    }
    loaded
}
