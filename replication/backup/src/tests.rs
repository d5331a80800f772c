//! Locations with synthetic recordings. Epoch n has the time 10 n and one change, whose bytes are n.

use std::{cell::RefCell, fs, path::PathBuf, time::SystemTime};

use tempfile::TempDir;
use twofold_proto::{catalog::delta::CatalogDelta, ids::Epoch, message::Catalog, time::ClusterTime};
use twofold_stream::{Event, Position};

use crate::{
    file::FILE_BYTES,
    follow::resume_position,
    manifest::{data_name, manifest_name, new_id},
    segment::{LogWriter, Segment},
    writer::Writer,
    *,
};

struct Archive {
    directory: TempDir,
    location: Location,
    warnings: RefCell<String>,
}

impl Observer for Archive {
    fn progress(&self, _: &'static str, done: usize, total: usize) {
        assert!(done <= total);
    }

    fn note(&self, _: &str) {}

    fn warn(&self, text: &str) {
        self.warnings.borrow_mut().push_str(text);
    }
}

fn position(epoch: u64) -> Position {
    Position { cluster: 7, epoch: Epoch(epoch), catalog: 1 }
}

fn schema(epoch: u64, from: u64, to: u64) -> Event {
    let [from, to] = [from, to].map(|version| Catalog { version, ..Catalog::default() });
    Event::Schema {
        epoch: Epoch(epoch),
        time: ClusterTime(10 * epoch),
        delta: Box::new(CatalogDelta::between(&from, &to)),
    }
}

fn change(epoch: u64, bytes: usize) -> Event {
    Event::Changes { epoch: Epoch(epoch), time: ClusterTime(10 * epoch), rows: vec![epoch as u8; bytes] }
}

fn checkpoint(epoch: u64) -> Event {
    Event::Checkpoint { position: position(epoch), time: ClusterTime(10 * epoch), has_more: false }
}

async fn append(log: &mut LogWriter, events: impl IntoIterator<Item = Event>) -> Option<Segment> {
    for event in events {
        log.push(event).await.unwrap();
    }
    log.flush().await.unwrap()
}

impl Archive {
    fn new() -> Archive {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::open(directory.path().to_str().unwrap()).unwrap();
        Archive { directory, location, warnings: RefCell::default() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    async fn backup(&self, position: Position) -> String {
        let epoch = position.epoch.0;
        let id = new_id(ClusterTime(1000 * epoch));
        let mut writer = Writer::new(&self.location, |_| unreachable!());
        for event in [schema(epoch, 0, position.catalog), Event::Copy(vec![epoch as u8]), checkpoint(epoch)] {
            writer.push(&event).await.unwrap();
        }
        let files = vec![writer.finish_as(data_name(&id, 0)).await.unwrap()];
        let manifest = Manifest {
            position,
            time: ClusterTime(10 * epoch),
            rows: 1,
            changes: 0,
            files,
            is_encrypted: !self.location.keys.is_empty(),
        };
        self.location.write(&manifest_name(&id), manifest.encode()).await.unwrap();
        id
    }

    async fn segment(&self, after: u64, through: u64) -> Segment {
        let events = (after + 1..=through).flat_map(|epoch| [change(epoch, 1), checkpoint(epoch)]);
        append(&mut LogWriter::new(&self.location, position(after)), events).await.unwrap()
    }

    async fn inventory(&self) -> Inventory {
        Inventory::read(&self.location).await.unwrap()
    }

    /// The epochs of the replayed rows, and the final catalog version.
    async fn replay(&self, id: Option<&str>, target: Target) -> Result<(Vec<u8>, u64), Error> {
        let (plan, mut epochs) = (Plan::new(&self.inventory().await, id, target, self)?, Vec::new());
        let apply = async |event: &Event| {
            if let Event::Copy(rows) | Event::Changes { rows, .. } = event {
                epochs.push(rows[0]);
            }
            Ok(())
        };
        let end = plan.replay(|_, _| (), apply).await?;
        Ok((epochs, end.catalog.version))
    }

    async fn refuses(&self, target: Target, expected: &str) {
        let error = self.replay(None, target).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    async fn problems(&self) -> usize {
        verify(&self.inventory().await, None, self).await.unwrap()
    }
}

#[tokio::test]
async fn overlapping_backups_and_segments_replay_each_epoch_once() {
    let archive = Archive::new();
    let first = archive.backup(position(1)).await;
    let newest = archive.backup(position(5)).await;
    for (after, through) in [(1, 3), (1, 2), (2, 6), (3, 4), (4, 8)] {
        archive.segment(after, through).await;
    }
    for (id, target, epochs) in [
        (Some(&*newest), Target::Backup, 5..=5),
        (None, Target::Latest, 5..=8),
        (Some(&*first), Target::Latest, 1..=8),
        (None, Target::Time(ClusterTime(49)), 1..=4),
        (None, Target::Time(ClusterTime(70)), 5..=7),
        (None, Target::BeforeEpoch(Epoch(5)), 1..=4),
        (None, Target::BeforeEpoch(Epoch(9)), 5..=8),
    ] {
        assert_eq!(archive.replay(id, target).await.unwrap().0, Vec::from_iter(epochs), "{target:?}");
    }
    for target in
        [Target::Time(ClusterTime(9)), Target::Time(ClusterTime(81)), Target::BeforeEpoch(Epoch(10))]
    {
        archive.refuses(target, "1970-01-01T00:00:00.010Z to 1970-01-01T00:00:00.080Z").await;
    }
    archive.refuses(Target::Backup, "--until latest restores the state of 1970-01-01T00:00:00.080Z").await;
    archive
        .refuses(Target::Backup, &format!("{newest} restores the state of 1970-01-01T00:00:00.050Z"))
        .await;
    archive.segment(9, 10).await;
    archive.refuses(Target::Backup, "--until 1970-01-01T00:00:00.080Z restores the log up to there").await;
    archive.backup(Position { cluster: 8, ..position(2) }).await;
    archive.refuses(Target::Backup, "several clusters").await;
}

#[tokio::test]
async fn a_backup_ignores_the_later_epochs_of_an_earlier_history() {
    let archive = Archive::new();
    archive.backup(Position { catalog: 1000, ..position(4) }).await;
    let end = Event::Checkpoint { position: position(9), time: ClusterTime(1), has_more: false };
    append(&mut LogWriter::new(&archive.location, position(2)), [change(8, 1), end]).await;
    assert_eq!(archive.replay(None, Target::Latest).await.unwrap().0, [4]);
}

#[tokio::test]
async fn the_log_can_skip_the_catalog_version_of_a_backup() {
    let archive = Archive::new();
    archive.backup(Position { catalog: 3, ..position(2) }).await;
    let mut log = LogWriter::new(&archive.location, position(1));
    append(&mut log, [schema(1, 0, 1), checkpoint(2)]).await;
    append(&mut log, [schema(3, 1, 2), schema(4, 2, 4), schema(5, 4, 5), checkpoint(9)]).await;
    for (time, version) in [(30, 3), (40, 4), (60, 5)] {
        assert_eq!(archive.replay(None, Target::Time(ClusterTime(time))).await.unwrap().1, version);
    }
}

#[tokio::test]
async fn an_epoch_of_several_files_counts_only_when_it_is_complete() {
    let archive = Archive::new();
    archive.backup(position(1)).await;
    let mut log = LogWriter::new(&archive.location, position(1));
    assert!(append(&mut log, vec![change(2, FILE_BYTES); 3]).await.is_none());
    assert_eq!(archive.replay(None, Target::Latest).await.unwrap().0, [1]);
    let segment = append(&mut log, [checkpoint(2)]).await.unwrap();
    assert_eq!(archive.replay(None, Target::Latest).await.unwrap().0, [1, 2, 2, 2]);

    let name = segment.names().nth(1).unwrap();
    fs::remove_file(archive.path(&name)).unwrap();
    archive.refuses(Target::Latest, &format!("{name} is missing")).await;
    assert_eq!(archive.problems().await, 1);
}

#[tokio::test]
async fn a_hole_is_reported_and_a_follower_tries_to_fill_it() {
    let archive = Archive::new();
    archive.backup(position(1)).await;
    archive.segment(1, 2).await;
    archive.refuses(Target::Latest, &archive.segment(3, 4).await.last_name()).await;
    assert_eq!(archive.problems().await, 1);
    assert_eq!(resume_position(&archive.inventory().await, 7, None), Some(position(2)));

    archive.backup(position(6)).await;
    for (lost, start) in [(None, Some(4)), (Some(4), Some(6)), (Some(6), None)] {
        assert_eq!(resume_position(&archive.inventory().await, 7, lost.map(position)), start.map(position));
    }
    archive.segment(2, 3).await;
    archive.segment(6, 7).await;
    assert_eq!((archive.problems().await, archive.inventory().await.ranges().len()), (0, 2));
}

#[tokio::test]
async fn an_older_backup_is_never_used_silently() {
    let archive = Archive::new();
    archive.backup(position(1)).await;
    let path = archive.path(&manifest_name(&archive.backup(position(2)).await));
    let manifest = fs::read_to_string(&path).unwrap();
    for (from, to, problem) in
        [("rows\":1", "rows\":2", "is damaged"), ("format\":1", "format\":3", "has backup format 3")]
    {
        fs::write(&path, manifest.replace(from, to)).unwrap();
        archive.refuses(Target::Backup, &format!("manifest.json {problem}")).await;
    }
    fs::remove_file(path).unwrap();
    assert_eq!(archive.replay(None, Target::Backup).await.unwrap().0, [1]);
    assert!(archive.warnings.take().contains("unfinished"));
}

#[tokio::test]
async fn pruning_keeps_what_is_needed_running_or_foreign() {
    let (archive, keep) = (Archive::new(), 1.try_into().unwrap());
    archive.backup(position(1)).await;
    let (newest, other) =
        (archive.backup(position(4)).await, archive.backup(Position { cluster: 8, ..position(1) }).await);
    append(&mut LogWriter::new(&archive.location, position(1)), [change(2, FILE_BYTES), checkpoint(3)]).await;
    archive.segment(2, 6).await;
    let [running, abandoned] = [1, 2].map(|time| data_name(&new_id(ClusterTime(time)), 0));
    let names = [&*running, &*abandoned, "backups/photos/000000.zst", "log/7/1-2-3.zst"];
    for name in names {
        archive.location.write(name, Vec::new()).await.unwrap();
    }
    for name in &names[1..] {
        fs::File::open(archive.path(name)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }

    let path = archive.path(&data_name(&newest, 0));
    let intact = fs::read(&path).unwrap();
    fs::write(&path, vec![0; intact.len()]).unwrap();
    assert!(prune(&archive.inventory().await, keep, &archive).await.is_err());
    fs::write(&path, intact).unwrap();

    let pruned = prune(&archive.inventory().await, keep, &archive).await.unwrap();
    assert_eq!((pruned.backups, pruned.log_files), (2, 2));
    assert_eq!(names.map(|name| archive.path(name).exists()), [true, false, true, true]);
    assert_eq!(archive.replay(Some(&newest), Target::Latest).await.unwrap().0, [4, 5, 6]);
    assert_eq!(archive.replay(Some(&other), Target::Latest).await.unwrap().0, [1]);
}
