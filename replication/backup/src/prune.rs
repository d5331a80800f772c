//! Deletes old backups, and the log that only they need.

use std::{collections::BTreeSet, num::NonZeroUsize, time::Duration};

use twofold_stream::Position;

use crate::{
    Error, Inventory, Observer,
    manifest::{BACKUPS, backup_of, manifest_name},
    segment::{LOG, Segment, SegmentId},
    verify::verify_backup,
};

/// An unfinished backup that has not been written to for this long is no longer running.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);
const SEGMENTS_AT_ONCE: usize = 10_000;

/// What was deleted.
#[derive(Debug)]
pub struct Pruned {
    /// The number of backups, including abandoned ones.
    pub backups: usize,
    /// The number of log files.
    pub log_files: usize,
}

/// Keeps the newest `keep` backups of each cluster, and the log from the oldest of those on.
///
/// # Errors
/// If the location cannot be changed. Nothing is deleted if a backup is known to be damaged, or the newest fails verification.
pub async fn prune(
    inventory: &Inventory,
    keep: NonZeroUsize,
    observer: &dyn Observer,
) -> Result<Pruned, Error> {
    inventory.require_backups()?;
    let refusal = |id| {
        Error::Invalid(format!("nothing was deleted, because backup {id} is damaged; repair or remove it"))
    };
    if let Some((id, problem)) = inventory.damaged.first_key_value() {
        observer.warn(&problem.to_string());
        return Err(refusal(id));
    }
    let abandoned = inventory
        .unfinished
        .iter()
        .filter(|(_, written)| written.elapsed().is_ok_and(|age| age > ABANDONED_AFTER));
    let mut ids: BTreeSet<String> = abandoned.map(|(id, _)| id.clone()).collect();
    let mut oldest_kept = Vec::new();
    for cluster in
        inventory.backups.iter().map(|backup| backup.manifest.position.cluster).collect::<BTreeSet<_>>()
    {
        let backups: Vec<_> = inventory.backups_of(cluster).rev().collect();
        let (kept, old) = backups.split_at(backups.len().min(keep.get()));
        if !old.is_empty() && verify_backup(inventory, kept[0], observer).await? > 0 {
            return Err(refusal(&kept[0].id));
        }
        ids.extend(old.iter().map(|backup| backup.id.clone()));
        oldest_kept
            .extend(kept.iter().map(|backup| backup.manifest.position).min_by_key(|position| position.epoch));
    }

    // Manifests go first, so that an interruption leaves nothing that looks complete.
    let (location, mut pruned) = (&inventory.location, Pruned { backups: ids.len(), log_files: 0 });
    location.delete(ids.iter().map(|id| manifest_name(id)).collect()).await?;
    let files =
        location.list(BACKUPS, move |file| ids.contains(backup_of(&file.name)?).then_some(file.name)).await?;
    location.delete(files).await?;
    for position in oldest_kept {
        pruned.log_files += prune_log(inventory, position).await?;
    }
    Ok(pruned)
}

/// Deletes the segments that end at or before a position. Returns the number of files.
async fn prune_log(inventory: &Inventory, Position { cluster, epoch, .. }: Position) -> Result<usize, Error> {
    let (old, kept): (Vec<&Segment>, Vec<_>) =
        inventory.log_of(cluster).partition(|segment| segment.end.epoch <= epoch);
    let Some(end) = old.iter().map(|segment| segment.end.epoch).max() else { return Ok(0) };
    for segments in old.chunks(SEGMENTS_AT_ONCE) {
        inventory.location.delete(segments.iter().map(|segment| segment.last_name()).collect()).await?;
    }
    // The segment that a follower is writing begins at `end` or later.
    let overlapping: BTreeSet<SegmentId> =
        kept.iter().map(|segment| segment.id).filter(|id| id.after < end).collect();
    let is_old = move |id: SegmentId| id.cluster == cluster && id.after < end && !overlapping.contains(&id);
    let leading = inventory
        .location
        .list(LOG, move |file| is_old(SegmentId::of_file(&file.name)?).then_some(file.name))
        .await?;
    let count = old.len() + leading.len();
    inventory.location.delete(leading).await?;
    Ok(count)
}
