//! The client of a Twofold cluster, for programs that want no API node between: it knows where every row is, and sends
//! operations there.
//!
//! ```no_run
//! use twofold_client::{Cluster, Column, ColumnType, Comparison, Condition, NewTable};
//!
//! # async fn example() -> Result<(), twofold_client::Error> {
//! let cluster = Cluster::connect(["127.0.0.1:1186"]).await?;
//! let name = Column::new("name", ColumnType::Text { max_chars: 30 });
//! let fruit = NewTable::new("fruit").column(name).column(Column::new("price", ColumnType::I32));
//! let fruit = cluster.create_table(fruit.primary_key(["name"])).await?;
//!
//! // One operation, and many in one request, each on its own.
//! cluster.run(fruit.write([("name", "pear".into()), ("price", 4.into())])).await?;
//! for outcome in cluster.batch(["apple", "pear"].map(|name| fruit.read([name]))).await? {
//!     println!("{:?}", outcome?.row.map(|row| row["price"].clone()));
//! }
//!
//! // All or none, and only if there is enough of it.
//! let enough = Condition::compare("price", Comparison::GreaterOrEqual, 1);
//! let change = [fruit.update(["pear"]).add("price", -1).when(enough), fruit.update(["apple"]).add("price", 1)];
//! match cluster.transaction(change).await {
//!     Ok(commit) => println!("committed in epoch {}", commit.epoch),
//!     Err(error) if error.is_temporary() => println!("try again: {error}"),
//!     Err(error) => match error.token() {
//!         Some(token) => println!("{:?}", cluster.status(&token).await?),
//!         None => return Err(error),
//!     },
//! }
//!
//! // Row by row, no faster than they are read.
//! let mut rows = cluster.scan(&fruit).columns(["name"]).rows()?;
//! while let Some(row) = rows.next().await? {
//!     println!("{:?}", row["name"]);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # What it promises
//!
//! - **Asynchronous**: all calls are futures, of a tokio runtime. The protocol is spoken in [threads](Builder::threads) of its
//!   own; what is asked at about the same time travels together.
//! - **Nothing is lost in silence**: what fails for a moment, with the loss of a node or for a lock, is tried again until the
//!   [deadline](Cluster::with_deadline); an [`Error`] says by its [class](Error::class) whether to try again, not to, or to
//!   ask. An outcome whose answer was lost can be [asked for](Cluster::status).
//! - **It connects again** by itself, to nodes that come back and to those that take over.
//! - **Backpressure**: more than [so many operations](Builder::in_flight) at a time wait, so that a program that asks too much
//!   slows down and does not fail. A [scan](Cluster::scan) fetches no more than is read.
//! - **Cancellation**: a [`Transaction`] that is dropped, in a statement too, ends and lets go of its locks. A call whose future
//!   is dropped may have been done.

// The derive macro names this crate.
#[cfg(test)]
extern crate self as twofold_client;

pub mod changes;
mod cluster;
pub mod embed;
mod error;
mod operation;
#[doc(hidden)]
pub mod record;
mod row;
mod scan;
mod snapshot;
#[cfg(test)]
mod tests;
mod transaction;
mod typed;

pub use cluster::{Builder, Cluster, TransactionOutcome};
pub use error::{Error, Token};
pub use operation::{Condition, Lock, NewTable, Operation, Table};
pub use record::{Field, Record};
pub use row::{Outcome, Row};
pub use scan::{Rows, Scan};
pub use snapshot::Snapshot;
pub use transaction::{Commit, Savepoint, Transaction};
pub use twofold_client_derive::Record;
pub use twofold_cluster_client::request::Isolation;
pub use twofold_proto::{
    Durability,
    catalog::{Column, disk_table::Storage, schema::ColumnType},
    error::{ErrorClass, ErrorCode},
    ids::{Epoch, Version},
    operation::filter::Comparison,
    row::value::{Value, ValueRef},
    time::ClusterTime,
};
pub use typed::TypedTable;

/// The definition of a table, as [`Table::definition`] returns it.
pub mod schema {
    pub use twofold_proto::catalog::{
        Column, Index, Table,
        schema::{ColumnType, IndexState},
    };
}
