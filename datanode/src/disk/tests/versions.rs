//! Migrating the manifest, and refusing the files of a newer release.

use std::collections::BTreeSet;

use super::*;

pub(super) fn read(tested: &mut Tested, name: &str) -> Vec<u8> {
    match tested.files.carry_out(&Request::Read(name.into())) {
        Ok(Answer::Bytes(bytes)) => bytes,
        other => panic!("{name}: {other:?}"),
    }
}

pub(super) fn manifest(tested: &mut Tested) -> (Manifest, ClusterVersion) {
    Manifest::read(&read(tested, MANIFEST)).unwrap()
}

#[test]
fn a_migration_survives_power_loss_at_any_point() {
    let mut outcomes = Vec::new();
    for seed in 0..40 {
        let mut tested = written(seed);
        assert_eq!(manifest(&mut tested).1, ClusterVersion::V24);
        tested.change();
        tested.end_epoch();
        tested.tell(ToDisk::Upgrade(ClusterVersion::V25));
        for _ in 0..seed % 5 {
            tested.io();
        }
        tested.lose_power();
        let version = manifest(&mut tested).1;
        // Compares every row, and rewrites the manifest.
        tested.restart();
        assert_eq!(manifest(&mut tested).1, version, "a restart must not change the version");
        outcomes.push(version);
    }
    assert!(outcomes.contains(&ClusterVersion::V24) && outcomes.contains(&ClusterVersion::V25));
}

#[test]
fn a_newer_file_is_refused_and_nothing_changes() {
    for (kind, unknown_record) in [(MANIFEST, false), (PART, false), (SEGMENT, false), (SEGMENT, true)] {
        let mut tested = written(1);
        let (manifest, _) = manifest(&mut tested);
        let name = match kind {
            PART => part_name(manifest.checkpoints[0].parts.start),
            SEGMENT => segment_name(manifest.redo.segment()),
            _ => MANIFEST.into(),
        };
        let mut bytes = read(&mut tested, &name);
        if kind == MANIFEST {
            bytes = manifest.encode_for(ClusterVersion(99));
        } else {
            // The first frame's format, or the type of its first record.
            bytes[if unknown_record { HEADER } else { HEADER - 4 }] = 99;
            let length = u32::from_le_bytes(bytes[4..8].try_into().unwrap()) as usize;
            let checksum = crc32fast::hash(&bytes[4..HEADER + length]);
            bytes[..4].copy_from_slice(&checksum.to_le_bytes());
        }
        tested.files.carry_out(&Request::Replace(name.clone(), bytes)).unwrap();
        let contents = |tested: &mut Tested| -> Vec<_> {
            tested.files.names().into_iter().map(|name| (read(tested, &name), name)).collect()
        };
        let before = contents(&mut tested);

        let word = tested.start(2);
        assert!(matches!(&word, Word::Unreadable(text) if text.contains(&name)), "{name}: {word:?}");
        tested.tell(ToDisk::Restore(None));
        tested.io_all();
        assert!(contents(&mut tested) == before, "{name}");
    }
}

#[test]
fn catalog_changes_are_appended_and_survive_power_loss_at_any_point() {
    let remember = |version| ToDisk::Remember {
        view: Arc::default(),
        catalog: Arc::new(Catalog { version, ..Catalog::default() }),
    };
    let mut lost = BTreeSet::new();
    for seed in 0..48 {
        let mut tested = written(seed % 4);

        tested.io_all();
        // The log has room for 32 records, so later seeds cross the start of a second one.
        for version in 1..=seed {
            tested.tell(remember(version));
            tested.io_all();
        }
        assert_eq!(manifest(&mut tested).0.catalog.version, if seed < 33 { 0 } else { 33 });
        tested.tell(remember(seed + 1));
        for _ in 0..seed % 3 {
            tested.io();
        }
        tested.lose_power();
        let Word::Found(Some(found)) = tested.start(2) else { panic!("seed {seed}") };
        lost.insert(seed + 1 - found.catalog.version);
    }
    assert_eq!(lost, [0, 1].into());
}
