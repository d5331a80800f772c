//! Chooses the files of a restore, and replays their events up to its target.

use futures_util::StreamExt;
use twofold_proto::{ids::Epoch, message::Catalog, time::ClusterTime};
use twofold_stream::Event;

use crate::{Backup, Error, Inventory, Location, Observer, Range, reader, segment::Segment, time};

/// The state to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    /// That of the backup, without the log. The backup must be named if the log goes beyond it.
    Backup,
    /// The end of the log.
    Latest,
    /// After the epochs that are known to have been complete at this time.
    Time(ClusterTime),
    /// After all epochs before this one.
    BeforeEpoch(Epoch),
}

impl Target {
    fn includes(self, epoch: Epoch, time: ClusterTime) -> bool {
        match self {
            Target::Backup | Target::Latest => true,
            Target::Time(limit) => time <= limit,
            Target::BeforeEpoch(limit) => epoch < limit,
        }
    }

    /// Whether a recording that ends here is long enough.
    fn is_reached(self, epoch: Epoch, time: ClusterTime) -> bool {
        match self {
            Target::Backup => true,
            Target::Latest => false,
            Target::Time(limit) => time >= limit,
            Target::BeforeEpoch(limit) => epoch >= limit.previous(),
        }
    }
}

/// A backup and the log segments that lead from it to a target.
pub struct Plan {
    location: Location,
    /// The backup to start from.
    pub backup: Backup,
    log: Vec<Segment>,
    target: Target,
}

/// The end of a replay.
pub(crate) struct Replayed {
    pub catalog: Catalog,
    pub epoch: Epoch,
    pub time: ClusterTime,
}

impl Plan {
    /// Starts from the backup `id`, or else from the newest one before the target.
    ///
    /// # Errors
    /// If the location does not cover the target, or the choice of a backup is unclear.
    pub fn new(
        inventory: &Inventory,
        id: Option<&str>,
        target: Target,
        observer: &dyn Observer,
    ) -> Result<Plan, Error> {
        let backup = match id {
            Some(id) => inventory.backup(id)?,
            None => choose(inventory, target, observer)?,
        };
        let range = inventory.range(backup);
        if id.is_none() && target == Target::Backup {
            require_no_later_log(inventory, backup, &range)?;
        }
        let (mut end, mut log) = ((range.first.0.epoch, range.first.1), Vec::new());
        if !target.includes(end.0, end.1) {
            let reason =
                format!("the requested point precedes backup {} of {}", backup.id, time::format(end.1));
            return Err(not_covered(inventory, &reason));
        }
        for segment in inventory.chain(range.first) {
            if target.is_reached(end.0, end.1) {
                break;
            }
            log.push(*segment);
            end = (segment.end.epoch, segment.time);
        }
        if !target.is_reached(end.0, end.1) {
            if let Some((_, hole)) = inventory.hole_after(&range) {
                return Err(not_covered(inventory, &hole));
            } else if target != Target::Latest {
                return Err(not_covered(inventory, "the archived log does not reach the requested point"));
            }
        }
        Ok(Plan { location: inventory.location.clone(), backup: backup.clone(), log, target })
    }

    /// Checks the files, and passes on the events of each epoch up to the target once.
    pub(crate) async fn replay(
        &self,
        progress: impl Fn(usize, usize),
        mut apply: impl AsyncFnMut(&Event) -> Result<(), Error>,
    ) -> Result<Replayed, Error> {
        let manifest = &self.backup.manifest;
        let mut end =
            Replayed { catalog: Catalog::default(), epoch: manifest.position.epoch, time: manifest.time };
        // The last epoch of the preceding backup or segment. The next segment can begin before it, with an older catalog.
        let mut covered = None;
        let (mut catalog, mut current) = (Catalog::default(), Epoch::default());
        let files = reader::read(&self.location, Some(&self.backup), &self.log);
        let mut contents = files.contents.enumerate();
        'files: while let Some((number, file)) = contents.next().await {
            let file = file?;
            for event in file.events() {
                let event = event?;
                if let Some((epoch, time)) = event.moment() {
                    current = epoch;
                    if epoch > end.epoch {
                        if !self.target.includes(epoch, time) {
                            break 'files;
                        }
                        (end.epoch, end.time) = (epoch, time);
                    }
                }
                match &event {
                    Event::Schema { delta, .. } => {
                        delta.apply(&mut catalog).map_err(|error| file.damaged(error))?
                    }
                    Event::Checkpoint { .. } => {
                        covered = Some(current);
                        end.adopt(std::mem::take(&mut catalog));
                    }
                    _ if Some(current) > covered => apply(&event).await?,
                    _ => {}
                }
            }
            progress(number + 1, files.count);
        }
        end.adopt(catalog);
        Ok(end)
    }
}

impl Replayed {
    fn adopt(&mut self, catalog: Catalog) {
        if catalog.version > self.catalog.version {
            self.catalog = catalog;
        }
    }
}

fn choose<'a>(
    inventory: &'a Inventory,
    target: Target,
    observer: &dyn Observer,
) -> Result<&'a Backup, Error> {
    inventory.require_backups()?;
    let Inventory { location, backups, unfinished, damaged, .. } = inventory;
    let newest =
        backups.iter().rfind(|backup| target.includes(backup.manifest.position.epoch, backup.manifest.time));
    let Some(chosen) = newest.or(backups.first()) else {
        return Err(
            inventory.problem(damaged.keys().chain(unfinished.keys()).max().map_or("", String::as_str))
        );
    };
    if inventory.backups_of(chosen.manifest.position.cluster).count() < backups.len() {
        return Err(Error::Invalid(format!(
            "{location} has backups of several clusters; choose one with --backup"
        )));
    }
    // IDs that begin with the same second have no order.
    let may_be_newer = |id: &&String| id.split('-').next() >= chosen.id.split('-').next();
    if let Some(id) = damaged.keys().rfind(may_be_newer) {
        return Err(Error::Invalid(format!(
            "{}; choose another backup with --backup",
            inventory.problem(id)
        )));
    }
    for id in unfinished.keys().filter(may_be_newer) {
        observer.warn(&format!("{}; using backup {}", inventory.problem(id), chosen.id));
    }
    Ok(chosen)
}

/// Neither choice is a safe default: the backup loses the later commits, and the log can end with the mistake that is to be undone.
fn require_no_later_log(inventory: &Inventory, backup: &Backup, range: &Range) -> Result<(), Error> {
    let (Range { first, last }, hole) = (range, inventory.hole_after(range));
    if last.0.epoch == first.0.epoch && hole.is_none() {
        return Ok(());
    }
    let (from, until) = (time::format(first.1), time::format(last.1));
    let log = match hole {
        Some((_, hole)) => format!("--until {until} restores the log up to there, because {hole}"),
        None => format!("--until latest restores the state of {until}, the end of the log"),
    };
    Err(Error::Invalid(format!(
        "the archived log goes beyond the newest backup; choose what to restore:\n  {log}\n  \
         --backup {} restores the state of {from}, without the later commits",
        backup.id
    )))
}

fn not_covered(inventory: &Inventory, reason: &str) -> Error {
    let ranges: Vec<String> = inventory.ranges().iter().map(ToString::to_string).collect();
    Error::Invalid(format!("{reason}; the recoverable ranges are:\n  {}", ranges.join("\n  ")))
}
