//! The client side of replication between clusters, which API nodes and `twofold replication` share.

mod connection;
mod settings;

pub use connection::{Connection, Events};
pub use settings::SourceSettings;

/// The replication interface.
#[allow(missing_docs, clippy::allow_attributes_without_reason, reason = "generated from the .proto file")]
pub mod v1 {
    tonic::include_proto!("twofold.replication.v1");
}
