use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use tempfile::TempDir;
use tokio::time::timeout;
use twofold_datanode::disk::row_file_name;
use twofold_proto::random::Random;
use twofold_runtime::thread;

use super::{span::Buffer, *};

/// Not a multiple of any sector size.
const FILE_BYTES: u32 = 300_001;

fn contents(RowRead { file, offset, length, .. }: RowRead) -> Vec<u8> {
    (offset..offset + length).map(|at| (at % 251 + at / 251 + file) as u8).collect()
}

fn row_files(count: u32) -> (TempDir, Arc<OpenFiles>) {
    let directory = tempfile::tempdir().unwrap();
    for file in 0..count {
        let bytes = contents(RowRead { id: 0, file, offset: 0, length: FILE_BYTES });
        fs::write(directory.path().join(row_file_name(file)), bytes).unwrap();
    }
    let files = Arc::new(OpenFiles::new(directory.path()));
    (directory, files)
}

fn read_all(
    files: &Arc<OpenFiles>,
    use_io_uring: bool,
    batches: &[&[RowRead]],
) -> BTreeMap<u64, Result<Vec<u8>, String>> {
    let body = async || {
        let (sender, mut delivered) = unbounded_channel();
        let reader = RowReader::start(files.clone(), use_io_uring, move |batch| sender.send(batch).unwrap());
        batches.iter().for_each(|batch| reader.read(batch.to_vec()));
        let mut results = BTreeMap::new();
        while results.len() < batches.iter().map(|batch| batch.len()).sum() {
            for (id, result) in timeout(Duration::from_secs(60), delivered.recv()).await.unwrap().unwrap() {
                assert!(results.insert(id, result).is_none(), "read {id} has two results");
            }
        }
        results
    };
    thread::run(body).unwrap()
}

fn descriptors_in(directory: &Path) -> usize {
    let targets = fs::read_dir("/proc/self/fd").unwrap().flat_map(|entry| fs::read_link(entry?.path()));
    targets.filter(|target| target.starts_with(directory)).count()
}

#[test]
fn thousands_of_unaligned_reads_share_a_few_descriptors() {
    let (directory, files) = row_files(6);
    files.capacity.set(4).unwrap();
    let mut random = Random::new(1);
    let mut below = |bound: u32| random.below(bound.into()) as u32;
    let read = |id| {
        let length = if id % 500 == 0 { FILE_BYTES } else { below(3000) };
        RowRead { id, file: below(6), offset: below(FILE_BYTES - length + 1), length }
    };
    let reads: Vec<RowRead> = (0..3000).map(read).collect();
    let batches: Vec<&[RowRead]> = [&[], &reads[..1000]].into_iter().chain(reads[1000..].chunks(3)).collect();
    for use_io_uring in [false, true] {
        let results = read_all(&files, use_io_uring, &batches);
        reads.iter().for_each(|&read| assert!(results[&read.id] == Ok(contents(read)), "{read:?}"));
        assert!((1..=4).contains(&descriptors_in(directory.path())));
    }
    (0..6).for_each(|file| files.close(file));
    assert_eq!(descriptors_in(directory.path()), 0);
}

#[test]
fn a_short_or_missing_file_fails_only_the_affected_reads() {
    let (_directory, files) = row_files(1);
    let reads = [(0, 0, FILE_BYTES - 100), (1, 0, FILE_BYTES - 99), (2, 0, u32::MAX), (3, 1, 0)]
        .map(|(id, file, offset)| RowRead { id, file, offset, length: 100 });
    for use_io_uring in [false, true] {
        let results = read_all(&files, use_io_uring, &[&reads]);
        assert_eq!(results[&0], Ok(contents(reads[0])));
        for (id, text) in [(1, "shorter than 300002 bytes"), (2, "shorter"), (3, "No such file")] {
            assert!(results[&id].as_ref().unwrap_err().contains(text), "{:?}", results[&id]);
        }
    }
}

#[test]
fn a_key_read_starts_while_a_scan_waits_for_slots() {
    let (_directory, files) = row_files(0);
    let read = |file| RowRead { id: 0, file, offset: 0, length: 100 };
    let body = async || {
        let mut scheduler = Scheduler::new(files, false);
        for batch in [(0..1000).map(read).collect(), vec![read(0)]] {
            scheduler.enqueue(batch);
            scheduler.dispatch();
        }
        scheduler.queues.map(|queue| (queue.used_slots, queue.batches.len()))
    };
    assert_eq!(thread::run(body).unwrap(), [(THREAD_SLOTS, 0), (SLOTS[1], 1)]);
}

#[test]
fn neighbours_are_merged_up_to_a_limit() {
    let rows =
        (0..100).rev().chain([200]).map(|row| RowRead { id: 0, file: 0, offset: row * 2048, length: 2048 });
    let rows_per_span: Vec<usize> =
        Span::merge(rows.collect()).iter().map(|span| span.length() / 2048).collect();
    assert_eq!(rows_per_span, [64, 36, 1]);
}

#[test]
fn buffers_suit_large_sectors() {
    let mut buffer = Buffer::new(&(8000..10_000), 4096);
    assert_eq!((buffer.offset, buffer.needed, buffer.target().len()), (4096, 5904, 8192));
    assert_eq!(buffer.target().as_ptr().addr() % 4096, 0);
}
