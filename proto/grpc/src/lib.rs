//! The gRPC interfaces, compiled from the `.proto` files in `proto/grpc`.

pub mod codec;
pub mod conditions;
pub mod replication;
pub mod show;
pub mod topology;
pub mod transport;

/// All interfaces, for the reflection service.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Shortens a status message to about `most` bytes by dropping its middle; the end often holds the advice.
///
/// The message travels in a header, up to three times as long once encoded. Clients replace a status whose headers exceed 8 KiB with
/// an error of their own.
pub fn abridged(mut message: String, most: usize) -> String {
    if message.len() > most {
        let middle =
            message.floor_char_boundary(most / 2)..message.ceil_char_boundary(message.len() - most / 2);
        message.replace_range(middle, " ... ");
    }
    message
}

/// The public interface of an API node.
#[allow(
    missing_docs,
    clippy::allow_attributes_without_reason,
    reason = "generated; the comments of the .proto file say what they have to"
)]
pub mod v1 {
    tonic::include_proto!("twofold.v1");
}

/// The management interface.
#[allow(
    missing_docs,
    clippy::allow_attributes_without_reason,
    reason = "generated; the comments of the .proto file say what they have to"
)]
pub mod management {
    tonic::include_proto!("twofold.management.v1");
}
