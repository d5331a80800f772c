//! Measures the sizes and the load of partitions, for planning moves.

use twofold_proto::{
    ids::PartitionId,
    load::Load,
    message::{DataSize, Usage},
    row::key::key_text,
    view::MemberState,
};

use crate::{
    local::Word,
    worker::{context::Context, replica::Redo},
};

/// Fragments that are examined per tick.
const VISITED_MAX: usize = 16_384;

/// A measurement in progress.
#[derive(Debug, Default)]
struct Measurement {
    next: u16,
    sizes: Vec<(PartitionId, DataSize)>,
}

/// The measurement that the node has asked for, until it is reported.
#[derive(Debug, Default)]
pub(in crate::worker) struct Measuring {
    current: Option<Measurement>,
}

impl Measuring {
    pub fn is_active(&self) -> bool {
        self.current.is_some()
    }

    pub fn begin(&mut self) {
        self.current = Some(Measurement::default());
    }

    pub fn continue_measurement(&mut self, cx: &mut Context, redo: &Redo) {
        let Some(Measurement { mut next, mut sizes }) = self.current.take_if(|_| redo.is_loaded()) else {
            return;
        };
        let mut visited = 0;
        while next < cx.config.partitions {
            if visited >= VISITED_MAX {
                self.current = Some(Measurement { next, sizes });
                return;
            }
            let partition = PartitionId(next);
            let mut replicas = cx.membership.map().replicas(partition).iter();
            if replicas.any(|replica| replica.endpoint == cx.own && replica.state >= MemberState::Ready) {
                let fragments = cx.store.unsorted_fragments(partition).inspect(|_| visited += 1);
                sizes
                    .push((partition, fragments.map(|of| DataSize { rows: of.rows, bytes: of.bytes }).sum()));
            }
            next += 1;
        }
        // Ordered indexes span partitions, so their memory is divided by rows.
        let (index_bytes, rows) = (cx.store.indexes().map(|index| index.bytes).sum::<u64>(), cx.store.rows());
        // The row cache does not move with a partition.
        let cached = cx.store.cold_usage().cached_bytes;
        let total = sizes.iter().map(|(_, size)| size.bytes).sum::<u64>().max(cached).max(1);
        for (_, size) in &mut sizes {
            size.bytes -= (u128::from(size.bytes) * u128::from(cached) / u128::from(total)) as u64;
            size.bytes +=
                (u128::from(index_bytes) * u128::from(size.rows.min(rows)) / u128::from(rows.max(1))) as u64;
        }
        let usage = Usage { used_bytes: cx.store.resident_bytes(), partitions: sizes };

        let load = cx.sampler.load(cx.now, |table, key| Some(key_text(cx.tables.get(table)?, key)));
        cx.tell_node(Word::Usage(usage, Load { data_memory: cx.store.data_memory(), ..load }));
    }
}
