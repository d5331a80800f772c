//! Checks stored files without a cluster.

use futures_util::StreamExt;

use crate::{
    Backup, Error, Inventory, Observer,
    reader::{self, Files},
};

/// Reads the backup `id`, or else all backups and the log. Reports each problem as a warning, and returns their number.
///
/// # Errors
/// If the location cannot be read, or has no such backup.
pub async fn verify(
    inventory: &Inventory,
    id: Option<&str>,
    observer: &dyn Observer,
) -> Result<usize, Error> {
    if let Some(id) = id {
        return verify_backup(inventory, inventory.backup(id)?, observer).await;
    }
    inventory.require_backups()?;
    let mut problems = 0;
    for id in inventory.damaged.keys().chain(inventory.unfinished.keys()) {
        observer.warn(&inventory.problem(id).to_string());
        problems += 1;
    }
    for backup in &inventory.backups {
        problems += verify_backup(inventory, backup, observer).await?;
    }
    for range in inventory.ranges() {
        let Some((next, hole)) = inventory.hole_after(&range) else { continue };
        // A follower that begins at a backup leaves a hole without any file having been lost.
        if !inventory
            .backups_of(next.id.cluster)
            .any(|backup| backup.manifest.position.epoch == next.id.after)
        {
            observer.warn(&hole);
            problems += 1;
        } else if range.first != range.last {
            observer.note(&format!("{hole}, where it resumes from a backup"));
        }
    }
    Ok(problems
        + check(reader::read(&inventory.location, None, &inventory.log), "verifying the log", observer)
            .await?)
}

pub async fn verify_backup(
    inventory: &Inventory,
    backup: &Backup,
    observer: &dyn Observer,
) -> Result<usize, Error> {
    let problems = check(reader::read(&inventory.location, Some(backup), &[]), "verifying", observer).await?;
    if problems == 0 {
        observer.note(&format!("backup {} is intact", backup.id));
    }
    Ok(problems)
}

async fn check(files: Files<'_>, phase: &'static str, observer: &dyn Observer) -> Result<usize, Error> {
    let (mut contents, mut problems) = (files.contents.enumerate(), 0);
    while let Some((number, file)) = contents.next().await {
        match file.and_then(|file| file.events().try_for_each(|event| event.map(drop))) {
            Err(Error::Invalid(problem)) => {
                observer.warn(&problem);
                problems += 1;
            }
            other => other?,
        }
        observer.progress(phase, number + 1, files.count);
    }
    Ok(problems)
}
