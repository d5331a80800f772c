//! A manifest without its checksum. If it decodes, it must round-trip, and a data directory is opened with it.
#![no_main]

use twofold_fuzz::directory::{Directory, INTACT, checksummed, manifest};
use twofold_proto::format::ClusterVersion;
use twofold_storage::disk::manifest::Manifest;

libfuzzer_sys::fuzz_target!(init: twofold_fuzz::init(seeds), |input: &[u8]| run(input));

const VERSIONS: [ClusterVersion; 2] = [ClusterVersion::FIRST, ClusterVersion::NEWEST];

fn run(input: &[u8]) {
    let bytes = checksummed(input);
    let Ok(manifest) = Manifest::decode(&bytes) else { return };
    for version in VERSIONS {
        let encoded = manifest.encode_for(version);
        assert_eq!(Manifest::decode(&encoded).unwrap().encode_for(version), encoded);
    }
    Directory { manifest: &bytes, ..*INTACT }.load();
}

fn seeds() -> Vec<Vec<u8>> {
    let manifests = [manifest(), Manifest { catalog: Default::default(), ..manifest() }];
    let encode = |manifest: &Manifest| {
        VERSIONS.map(|version| manifest.encode_for(version).split_off(size_of::<u32>()))
    };
    manifests.iter().flat_map(encode).collect()
}
