//! The backups and log segments of a location, from its listing and manifests.

use std::{collections::BTreeMap, time::SystemTime};

use twofold_proto::time::ClusterTime;
use twofold_stream::Position;

use crate::{
    Error, Location, Manifest,
    file::check_size,
    manifest::{BACKUPS, backup_of, data_name, manifest_name},
    segment::{LOG, Segment},
    time,
};

/// A backup whose files all exist.
#[derive(Clone, Debug)]
pub struct Backup {
    /// Begins with the time at which the backup started.
    pub id: String,
    /// Its description.
    pub manifest: Manifest,
}

/// A period to any time of which a cluster can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// The position and time of a backup.
    pub first: (Position, ClusterTime),
    /// The end of the unbroken log after that backup.
    pub last: (Position, ClusterTime),
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Range { first: (first, from), last: (last, until) } = *self;
        write!(
            f,
            "{} to {} (epochs {} to {})",
            time::format(from),
            time::format(until),
            first.epoch,
            last.epoch
        )
    }
}

/// The contents of a location. Only the checksums of manifests have been verified.
pub struct Inventory {
    pub(crate) location: Location,
    /// The complete backups, oldest first.
    pub backups: Vec<Backup>,
    /// The backups without a manifest, with the time of their last write.
    pub unfinished: BTreeMap<String, SystemTime>,
    /// The backups with an invalid manifest, or with a file that is missing or has the wrong size.
    pub damaged: BTreeMap<String, Error>,
    /// Sorted by ID.
    pub(crate) log: Vec<Segment>,
}

impl Inventory {
    /// Reads a location. A missing directory is empty.
    ///
    /// # Errors
    /// If the location cannot be read.
    pub async fn read(location: &Location) -> Result<Inventory, Error> {
        let (mut sizes, mut written) = (BTreeMap::new(), BTreeMap::new());
        for (id, file) in
            location.list(BACKUPS, |file| Some((backup_of(&file.name)?.to_owned(), file))).await?
        {
            written.entry(id).and_modify(|time| *time = file.modified.max(*time)).or_insert(file.modified);
            sizes.insert(file.name, file.bytes);
        }
        let (finished, unfinished): (BTreeMap<_, _>, _) =
            written.into_iter().partition(|(id, _)| sizes.contains_key(&manifest_name(id)));
        let (mut backups, mut damaged) = (Vec::new(), BTreeMap::new());
        for id in finished.into_keys() {
            match read_manifest(location, &id, &sizes).await {
                Ok(manifest) => backups.push(Backup { id, manifest }),
                Err(error @ Error::Invalid(_)) => _ = damaged.insert(id, error),
                Err(error) => return Err(error),
            }
        }
        backups.sort_by_key(|backup| (backup.manifest.time, backup.manifest.position.epoch));
        let mut log = location.list(LOG, |file| Segment::from_last_file(&file)).await?;
        log.sort_unstable_by_key(|segment| segment.id);
        Ok(Inventory { location: location.clone(), backups, unfinished, damaged, log })
    }

    /// Guards against a mistyped location.
    ///
    /// # Errors
    /// If it has no backup in any state.
    pub fn require_backups(&self) -> Result<(), Error> {
        if self.backups.is_empty() && self.unfinished.is_empty() && self.damaged.is_empty() {
            return Err(Error::Invalid(format!(
                "{} has no backups; specify the location that was given to `--to`",
                self.location
            )));
        }
        Ok(())
    }

    /// The recoverable periods, oldest first. A backup without a log is a period of one instant.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        for backup in &self.backups {
            let Position { cluster, epoch, .. } = backup.manifest.position;
            if !ranges.iter().any(|Range { first, last }| {
                first.0.cluster == cluster && (first.0.epoch..=last.0.epoch).contains(&epoch)
            }) {
                ranges.push(self.range(backup));
            }
        }
        ranges
    }

    pub(crate) fn range(&self, backup: &Backup) -> Range {
        let first = (backup.manifest.position, backup.manifest.time);
        Range {
            first,
            last: self.chain(first).last().map_or(first, |segment| (segment.end, segment.time.max(first.1))),
        }
    }

    pub(crate) fn backup(&self, id: &str) -> Result<&Backup, Error> {
        self.backups.iter().find(|backup| backup.id == id).ok_or_else(|| self.problem(id))
    }

    /// Why there is no complete backup with this ID.
    pub(crate) fn problem(&self, id: &str) -> Error {
        if self.unfinished.contains_key(id) {
            return self.location.invalid(&manifest_name(id), "is missing: the backup is unfinished");
        }
        self.damaged
            .get(id)
            .cloned()
            .unwrap_or_else(|| Error::Invalid(format!("{} has no backup {id}", self.location)))
    }

    pub(crate) fn backups_of(&self, cluster: u64) -> impl DoubleEndedIterator<Item = &Backup> {
        self.backups.iter().filter(move |backup| backup.manifest.position.cluster == cluster)
    }

    pub(crate) fn log_of(&self, cluster: u64) -> impl Iterator<Item = &Segment> {
        self.log.iter().filter(move |segment| segment.id.cluster == cluster)
    }

    /// The log without the segments that are older than a backup. They can have later epochs, if the cluster was restored from a
    /// physical backup in between. Neither times nor catalog versions agree exactly between readers, so both must be older.
    fn log_since(&self, (position, time): (Position, ClusterTime)) -> impl Iterator<Item = &Segment> {
        self.log_of(position.cluster)
            .filter(move |segment| segment.time >= time || segment.end.catalog >= position.catalog)
    }

    /// The segments that continue from a backup's position and time, up to the first hole.
    pub(crate) fn chain(&self, first: (Position, ClusterTime)) -> impl Iterator<Item = &Segment> {
        let mut position = first.0;
        self.log_since(first).filter(move |segment| {
            let continues = (segment.id.after..segment.end.epoch).contains(&position.epoch);
            if continues {
                position = segment.end;
            }
            continues
        })
    }

    /// If the log resumes after the end of a range, returns the next segment and a description of the hole.
    pub(crate) fn hole_after(&self, range: &Range) -> Option<(&Segment, String)> {
        let (end, until) = range.last;
        let next = self.log_since(range.first).find(|segment| segment.id.after > end.epoch)?;
        let (until, name) = (time::format(until), next.last_name());
        Some((
            next,
            format!("the log has a hole between epoch {} ({until}) and {}/{name}", end.epoch, self.location),
        ))
    }
}

async fn read_manifest(
    location: &Location,
    id: &str,
    sizes: &BTreeMap<String, u64>,
) -> Result<Manifest, Error> {
    let name = manifest_name(id);
    let manifest = Manifest::decode(&location.read(&name).await?)
        .map_err(|problem| location.invalid(&name, &problem))?;
    for (number, file) in manifest.files.iter().enumerate() {
        let name = data_name(id, number);
        let size = sizes.get(&name).ok_or_else(|| location.invalid(&name, "is missing"))?;
        check_size(*size, file.bytes.into()).map_err(|problem| location.invalid(&name, &problem))?;
    }
    Ok(manifest)
}
