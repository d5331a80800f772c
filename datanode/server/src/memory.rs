//! Checks `data_memory` against this process's memory limit.
//!
//! A node cannot simply use less than is configured, because it must store every row that its buddies accept.

use twofold_proto::figure::Figure;
use twofold_runtime::memory::{
    self,
    sizing::{self, MIB},
};

/// Checks that this node would fit in its current limit when full.
pub fn check(data_memory: u64, workers: u16) -> Result<(), String> {
    let needed = sizing::data_node(data_memory, workers);
    let Some(limit) = memory::limit()?.filter(|limit| limit.bytes < needed) else { return Ok(()) };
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

/// Reports the largest possible `data_memory`. Management nodes read it before they change the setting.
pub fn figures(workers: u16, tell: &mut dyn FnMut(Figure)) {
    if let Ok(Some(limit)) = memory::limit() {
        let help = "Largest data_memory that fits in the node's memory limit";
        tell(Figure::gauge(
            "node",
            "data_memory_max_bytes",
            help,
            sizing::data_memory_max(limit.bytes, workers),
        ));
    }
}
