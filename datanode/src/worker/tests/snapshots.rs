//! Snapshots across schema changes.

use twofold_proto::{
    catalog::hidden::hidden_name,
    format::ClusterVersion,
    ids::TableSet,
    message::{PinReq, put_control},
};

use super::*;
use crate::worker::read::SnapshotRef;

#[test]
fn a_snapshot_cannot_read_a_table_whose_publication_only_its_client_knows() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].worker.cx.version = ClusterVersion::NEWEST;
    let mut loading = Catalog { version: 2, ..catalog() };
    loading.tables[0].name = hidden_name(1, 1);
    cluster.tell(0, ToWorker::Catalog(Arc::new(loading)));
    let mut pin = Vec::new();
    put_control(&mut pin, &PinReq { pin: 1, view: cluster.view.number, catalog: 2, tables: TableSet::ALL });
    cluster.send(0, Kind::PinReq, &pin);
    let client = cluster.link(0, Endpoint::new(NodeId(0), WorkerId(0))).unwrap();
    let check = |cluster: &Cluster| {
        let worker = &cluster.nodes[0].worker;
        worker
            .snapshots
            .check_target(&worker.cx, client, SnapshotRef::Pinned(1), schema().id, None)
            .map_err(|error| error.code)
    };
    assert_eq!(check(&cluster), Ok(()));

    cluster.send(0, Kind::ClientCatalogOrd, &3u64.to_le_bytes());
    assert_eq!(check(&cluster), Err(ErrorCode::NotServing));
    cluster.tell(0, ToWorker::Catalog(Arc::new(Catalog { version: 3, ..catalog() })));
    assert_eq!(check(&cluster), Err(ErrorCode::TableChanged));
}
