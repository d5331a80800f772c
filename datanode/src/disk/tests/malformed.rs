//! Files with valid checksums and invalid contents.

use twofold_proto::limits::KEY_BYTES_MAX;
use twofold_storage::disk::frame::frame_at;

use super::{
    versions::{manifest, read},
    *,
};

#[test]
fn malformed_rows_are_refused_before_workers_load_them() {
    let (mut image_cut, mut row_cut, mut long_key) = (Vec::new(), Vec::new(), Vec::new());
    put_images(PartitionId(0), Version::default(), &mut image_cut, |out| out.push(1));
    put_rows(PartitionId(0), &mut row_cut, |out| out.push(1));
    put_images(PartitionId(0), Version::default(), &mut long_key, |out| {
        image(&[0; KEY_BYTES_MAX + 1], None).encode(out)
    });
    for payload in [image_cut, row_cut, long_key, vec![99]] {
        for is_part in [true, false] {
            let mut tested = written(1);
            let (manifest, _) = manifest(&mut tested);
            let (part, segment) = (manifest.checkpoints[0].parts.start, manifest.redo.segment());
            let (number, name) =
                if is_part { (part, part_name(part)) } else { (segment, segment_name(segment)) };
            let header = frame_at(&read(&mut tested, &name), 0, manifest.mark(number)).unwrap().0;
            let mut bytes = Vec::new();
            put_frame(&header, &payload, &mut bytes);
            tested.files.carry_out(&Request::Replace(name.clone(), bytes)).unwrap();
            let word = tested.start(2);
            assert!(matches!(&word, Word::Unreadable(text) if text.contains(&name)), "{name}: {word:?}");
        }
    }
}

#[test]
fn a_huge_range_of_checkpoint_parts_is_reported_as_missing_files() {
    let mut tested = written(1);
    let (mut manifest, _) = manifest(&mut tested);
    manifest.checkpoints[0].parts.end = u64::MAX;
    tested
        .files
        .carry_out(&Request::Replace(
            MANIFEST.into(),
            manifest.encode_for(twofold_proto::format::ClusterVersion::FIRST),
        ))
        .unwrap();
    let word = tested.start(2);
    assert!(matches!(&word, Word::Damaged(text) if text.contains("missing")), "{word:?}");
}

#[test]
fn new_redo_is_never_written_before_the_start_in_the_manifest() {
    let mut tested = written(1);
    let redo = Position::new(1_000_000, 0);
    let manifest = Manifest { redo, checkpoints: Vec::new(), ..manifest(&mut tested).0 };
    tested
        .files
        .carry_out(&Request::Replace(
            MANIFEST.into(),
            manifest.encode_for(twofold_proto::format::ClusterVersion::FIRST),
        ))
        .unwrap();
    tested.start(2);
    tested.restore(Some(Horizon::default()));
    assert!(tested.disk.log.end() >= redo);
}
