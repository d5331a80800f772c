//! Reads that take no locks.

mod key;
mod observers;
mod query_scan;
mod scan;
mod snapshot;
mod stream;

pub(super) use self::{
    observers::Observer, query_scan::QueryScans, snapshot::Snapshots, stream::CatalogMarks,
};
