//! What a worker does besides serving requests: it follows the catalog and the topology, frees memory, and reports on itself.

mod api_nodes;
mod catalog;
mod eviction;
mod idle;
mod inspect;
mod marker;
mod moves;
mod purge;
mod reclaim;
mod steps;
mod table_metrics;
mod tick;
mod usage;

pub(super) use self::{
    api_nodes::ApiNodes,
    catalog::{TableChanges, Tables},
    eviction::Eviction,
    idle::Idleness,
    marker::Marker,
    moves::Moves,
    purge::Purge,
    reclaim::Reclaim,
    steps::Steps,
    table_metrics::TableSums,
    tick::Ticker,
    usage::Measuring,
};
