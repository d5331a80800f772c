//! Decides which certificates the cluster refuses after a host's replacement or a node's removal.

use twofold_proto::{
    config::{Address, CertificateId, Certificates, ClusterConfig},
    ids::NodeId,
};

use crate::status::web_addresses;

fn address_of(config: &ClusterConfig, node: NodeId) -> Option<Address> {
    config
        .nodes()
        .zip(web_addresses(config))
        .find_map(|((id, ..), (.., address))| (id == node).then_some(address))
}

/// The record after a node has presented `id` at `address`, or `None` if that changes nothing.
///
/// A new certificate at the same address is a renewal, and retires nothing.
pub(crate) fn observe(
    config: &ClusterConfig,
    node: NodeId,
    address: &Address,
    id: &CertificateId,
    refused_elsewhere: &[CertificateId],
) -> Option<Certificates> {
    address_of(config, node).filter(|configured| configured == address)?;
    let Certificates { mut presented, mut retired, mut refused } = config.certificates.clone();
    let replaced = presented.insert(node, (address.clone(), id.clone())).filter(|(at, _)| at != address);
    let removed = presented.extract_if(.., |&node, _| config.was_removed(node)).map(|(_, entry)| entry);
    retired.extend(removed.chain(replaced).map(|(_, id)| id));
    let is_used = |id: &CertificateId| {
        presented.iter().any(|(&node, (at, shown))| {
            shown == id && address_of(config, node).is_some_and(|address| address.host == at.host)
        })
    };
    refused.extend(retired.extract_if(.., |id| !is_used(id)).chain(refused_elsewhere.iter().cloned()));
    Some(Certificates { presented, retired, refused }).filter(|next| *next != config.certificates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config,
        nodes::{Location, NodeChange},
        register::{Command, Register},
    };

    const FILE: &str = "[[data]]\nid = 11\nhost = 'a'\n[[data]]\nid = 12\nhost = 'b'\n\
                        [[api]]\nid = 21\nhost = 'a'\n[[api]]\nid = 22\nhost = 'b'\n";

    struct Cluster(Register);

    impl Cluster {
        /// The nodes of host a share certificate 1, and those of host b share certificate 2.
        fn new() -> Cluster {
            let mut cluster = Cluster(Register::default());
            cluster.read(FILE);
            [(11, 1), (21, 1), (12, 2), (22, 2)]
                .into_iter()
                .for_each(|(node, serial)| cluster.present(node, serial));
            cluster
        }

        fn read(&mut self, file: &str) {
            assert!(self.0.apply(Command::Config(Box::new(config::read("", file).unwrap()))).is_done());
        }

        fn present(&mut self, node: u16, serial: u8) {
            let (node, id) = (NodeId(node), CertificateId { issuer: Vec::new(), serial: vec![serial] });
            let address = address_of(self.0.config().unwrap(), node).unwrap();
            self.0.apply(Command::Certificate { node, address, id, refused: Vec::new(), version: 0 });
        }

        fn change(&mut self, change: &NodeChange) {
            let next = change.apply(self.0.config().unwrap()).unwrap().config;
            assert!(self.0.apply(Command::Nodes(Box::new(next))).is_done());
        }

        fn replace(&mut self, node: u16) {
            self.change(&NodeChange::Replace(
                NodeId(node),
                Location { host: "c".into(), ..Location::default() },
            ));
        }

        fn refused(&self) -> Vec<u8> {
            self.0.config().unwrap().certificates.refused.iter().map(|id| id.serial[0]).collect()
        }
    }

    #[test]
    fn a_shared_certificate_is_refused_once_no_node_presents_it() {
        let mut cluster = Cluster::new();
        cluster.replace(11);
        cluster.present(11, 3);
        cluster.change(&NodeChange::Remove(NodeId(22)));
        cluster.present(12, 2);
        assert_eq!(cluster.refused(), [0; 0]);
        cluster.replace(21);
        cluster.present(12, 2);
        assert_eq!(cluster.refused(), [1]);
        cluster.present(12, 4);
        cluster.read(FILE);
        assert_eq!(cluster.refused(), [1, 2]);
    }

    #[test]
    fn a_file_cannot_remove_a_node_that_has_a_certificate() {
        let file = config::read("", FILE.rsplit_once("[[api]]").unwrap().0).unwrap();
        assert!(Cluster::new().0.config_of(&file).unwrap_err().contains("`twofold node remove`"));
    }

    #[test]
    fn a_new_host_can_have_the_same_address() {
        let mut cluster = Cluster::new();
        for node in [11, 21] {
            assert_eq!(cluster.refused(), [0; 0]);
            cluster.change(&NodeChange::Replace(
                NodeId(node),
                Location { host: "a".into(), ..Location::default() },
            ));
            cluster.present(node, 3);
        }
        assert_eq!(cluster.refused(), [1]);
    }

    #[test]
    fn renewals_and_moves_with_the_certificate_refuse_nothing() {
        let mut cluster = Cluster::new();
        cluster.present(12, 3);
        cluster.present(22, 4);
        cluster.replace(11);
        cluster.replace(21);
        cluster.present(11, 1);
        assert_eq!(cluster.refused(), [0; 0]);
    }
}
