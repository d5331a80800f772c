//! Checks the memory settings against this process's memory limit.
//!
//! A node cannot simply use less `data_memory` than is configured, because it must store every row that its buddies accept.

use twofold_proto::{config::ClusterConfig, figure::Figure};
use twofold_runtime::memory::{
    self, Limit,
    sizing::{self, MIB},
};

/// The data node's share of the memory limit: all of it, except in a combined node.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    workers: u16,
    /// The bytes that the frontends were given at the start.
    frontends: Option<u64>,
}

impl Share {
    pub fn new(data_memory: u64, workers: u16, has_frontends: bool) -> Result<Share, String> {
        let limit = memory::limit()?.filter(|_| has_frontends);
        Ok(Share {
            workers,
            frontends: limit.map(|limit| sizing::frontend_share(limit.bytes, data_memory, workers)),
        })
    }

    /// The limit of the frontends, if there are any and the process has one.
    pub(crate) fn of_frontends(self) -> Option<Limit> {
        Some(memory::limit().ok()??.split(self.frontends?).0)
    }

    fn limit(self) -> Result<Option<Limit>, String> {
        Ok(memory::limit()?.map(|limit| self.frontends.map_or(limit.clone(), |bytes| limit.split(bytes).1)))
    }

    /// Checks that this node would fit in its current limit when full.
    pub fn check(self, data_memory: u64) -> Result<(), String> {
        let workers = self.workers;
        let needed = sizing::data_node(data_memory, workers);
        let Some(limit) = self.limit()?.filter(|limit| limit.bytes < needed) else { return Ok(()) };
        let alternative = match sizing::data_memory_max(limit.bytes, workers) / MIB {
            // Below the setting's minimum.
            ..16 => String::new(),
            most => format!(", or lower data_memory to {most}MiB if the data fits in that"),
        };
        Err(format!(
            "with a data_memory of {} MiB this node needs {} MiB, but its memory limit is {limit}; raise the \
         limit{alternative}",
            data_memory / MIB,
            needed.div_ceil(MIB),
        ))
    }

    /// Returns `config` with `transaction_memory` and `snapshot_memory` lowered to fit in the current limit, or `None` if they fit.
    pub(crate) fn lower_budgets(self, config: &ClusterConfig, data_memory: u64) -> Option<ClusterConfig> {
        let limit = self.limit().ok()??;
        let (transactions, snapshots) =
            sizing::transaction_and_snapshot_memory_max(limit.bytes, data_memory, self.workers);
        if config.transaction_memory <= transactions && config.snapshot_memory <= snapshots {
            return None;
        }
        let mut lowered = config.clone();
        lowered.transaction_memory = config.transaction_memory.min(transactions);
        lowered.snapshot_memory = config.snapshot_memory.min(snapshots);
        tracing::warn!(
            "using a transaction_memory of {} MiB and a snapshot_memory of {} MiB, because this node's memory limit is {limit}",
            lowered.transaction_memory / MIB,
            lowered.snapshot_memory / MIB,
        );
        Some(lowered)
    }

    /// Reports the largest possible `data_memory`. Management nodes read it before they change the setting.
    pub fn figures(self, tell: &mut dyn FnMut(Figure)) {
        if let Ok(Some(limit)) = self.limit() {
            let help = "Largest data_memory that fits in the node's memory limit";
            tell(Figure::gauge(
                "node",
                "data_memory_max_bytes",
                help,
                sizing::data_memory_max(limit.bytes, self.workers),
            ));
        }
    }
}
