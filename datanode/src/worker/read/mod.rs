//! Reads that take no locks: of keys, by scans, in snapshots, and for the change stream.

mod backup;
mod direct;
mod key;
mod observers;
mod query_scan;
mod scan;
mod snapshot;
mod stream;

pub(super) use self::{
    observers::{Observer, Observers},
    query_scan::QueryScans,
    snapshot::{SnapshotRef, Snapshots},
    stream::{CatalogMarks, answer_stream},
};
