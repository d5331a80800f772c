//! Checks that the catalogs which nodes and clients have built from deltas equal that of the metadata store.

use twofold_datanode::disk::{CATALOG_LOG, MANIFEST};
use twofold_proto::{catalog::Definitions, message::Catalog};
use twofold_storage::disk::{catalog_log::Base, manifest::Manifest};

use super::{Process, World};

impl World {
    /// Panics if a client or a data directory has another catalog under the version of the leader's.
    pub fn check_catalogs(&self) {
        let Some(leader) =
            self.leader().and_then(|leader| self.processes[leader.process].management_machine())
        else {
            return;
        };
        let expected = leader.register().catalog();
        for process in &self.processes {
            let of_client = process.client_machine().map(|client| Catalog::clone(client.catalog()));
            let of_node = process.node_machine().and_then(|_| stored_catalog(process));
            for catalog in
                of_client.iter().chain(&of_node).filter(|catalog| catalog.version == expected.version)
            {
                assert_eq!(catalog, expected, "the catalog of node {}", process.node);
            }
        }
    }
}

/// `None` if the files are missing or damaged.
fn stored_catalog(process: &Process) -> Option<Catalog> {
    let manifest = process.files.bytes(MANIFEST)?;
    let mut catalog = Definitions::from(&Manifest::decode(manifest).ok()?.catalog);
    Base::of(manifest).replay(process.files.bytes(CATALOG_LOG).unwrap_or_default(), &mut catalog).ok()?;
    Some(catalog.to_catalog())
}
