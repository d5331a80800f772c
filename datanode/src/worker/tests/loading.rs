//! Loading checkpoints and redo.

use twofold_proto::{ids::Version, message::Image};
use twofold_storage::disk::redo::put_images;

use super::*;
use crate::disk::Horizon;

#[test]
fn an_iteration_loads_one_large_block() {
    const ROWS: u64 = 6000;
    let Cluster { config, view, now, .. } = Cluster::new(1);
    let (mut worker, mut effects) =
        (Worker::new(config, endpoint(0), Incarnation(100), 64 << 20), Vec::new());
    worker.step(now, Input::Node(ToWorker::Catalog(Arc::new(catalog()))), &mut effects);
    let (schema, epoch) = (schema(), Epoch::new(1, 1));
    let horizon = Arc::new(Horizon { limit: epoch, view: Arc::new(view) });
    for number in 0..4 {
        let mut block = Vec::new();
        put_images(PartitionId(number as u16), Version { epoch, number }, &mut block, |out| {
            for id in 0..ROWS {
                let (key, body) = encode_row(&schema, &[ValueRef::UInt(id), ValueRef::Int(0)]).unwrap();
                let (tag, row) = ((id as u32).reverse_bits(), Some((ClusterTime(0), &body[..])));
                Image { table: schema.id, schema_version: 1, tag, key: &key, row }.encode(out);
            }
        });
        worker.step(
            now,
            Input::Node(ToWorker::Disk(FromDisk::Load(block.into(), horizon.clone()))),
            &mut effects,
        );
    }
    for blocks in 1..=4 {
        worker.end_turn(now, &mut effects);
        let acknowledged = effects.iter().filter(|effect| matches!(effect, Effect::Disk(ToDisk::Loaded(_))));
        assert_eq!((worker.cx.store.rows(), acknowledged.count() as u64), (blocks * ROWS, blocks));
        assert!(blocks == 4 || worker.next_timeout() == Some(now));
        worker.step(now, Input::Timer, &mut effects);
    }
}
