//! The flags and ACL categories of commands, under the names that `COMMAND INFO` reports.

/// A set of flags and categories.
pub type Flags = u32;

/// May change data.
pub const WRITE: Flags = 1 << 0;
/// Reads data and never changes it.
pub const READONLY: Flags = 1 << 1;
/// May use more memory.
pub const DENYOOM: Flags = 1 << 2;
/// Administers the server.
pub const ADMIN: Flags = 1 << 3;
/// Belongs to publish/subscribe.
pub const PUBSUB: Flags = 1 << 4;
/// Is not allowed in scripts.
pub const NOSCRIPT: Flags = 1 << 5;
/// May wait for a key.
pub const BLOCKING: Flags = 1 << 6;
/// Is allowed while Redis loads its data.
pub const LOADING: Flags = 1 << 7;
/// Is allowed on a stale Redis replica.
pub const STALE: Flags = 1 << 8;
/// Takes constant or logarithmic time.
pub const FAST: Flags = 1 << 9;
/// Is allowed before authentication.
pub const NO_AUTH: Flags = 1 << 10;
/// Is not allowed after `MULTI`.
pub const NO_MULTI: Flags = 1 << 11;
/// Has keys whose positions depend on other arguments.
pub const MOVABLEKEYS: Flags = 1 << 12;

pub(super) const KEYSPACE: Flags = 1 << 16;
pub(super) const STRING: Flags = 1 << 17;
pub(super) const BITMAP: Flags = 1 << 18;
pub(super) const HASH: Flags = 1 << 19;
pub(super) const LIST: Flags = 1 << 20;
pub(super) const SET: Flags = 1 << 21;
pub(super) const SORTEDSET: Flags = 1 << 22;
pub(super) const CONNECTION: Flags = 1 << 23;
pub(super) const DANGEROUS: Flags = 1 << 24;
pub(super) const STREAM: Flags = 1 << 25;
pub(super) const GEO: Flags = 1 << 26;
pub(super) const HYPERLOGLOG: Flags = 1 << 27;

pub(super) const FLAG_NAMES: &[(Flags, &str)] = &[
    (WRITE, "write"),
    (READONLY, "readonly"),
    (DENYOOM, "denyoom"),
    (ADMIN, "admin"),
    (PUBSUB, "pubsub"),
    (NOSCRIPT, "noscript"),
    (BLOCKING, "blocking"),
    (LOADING, "loading"),
    (STALE, "stale"),
    (FAST, "fast"),
    (NO_AUTH, "no_auth"),
    (NO_MULTI, "no_multi"),
    (MOVABLEKEYS, "movablekeys"),
];

pub(super) const CATEGORY_NAMES: &[(Flags, &str)] = &[
    (KEYSPACE, "@keyspace"),
    (READONLY, "@read"),
    (WRITE, "@write"),
    (SET, "@set"),
    (SORTEDSET, "@sortedset"),
    (LIST, "@list"),
    (HASH, "@hash"),
    (STRING, "@string"),
    (BITMAP, "@bitmap"),
    (HYPERLOGLOG, "@hyperloglog"),
    (GEO, "@geo"),
    (STREAM, "@stream"),
    (PUBSUB, "@pubsub"),
    (ADMIN, "@admin"),
    (FAST, "@fast"),
    (BLOCKING, "@blocking"),
    (ADMIN | DANGEROUS, "@dangerous"),
    (CONNECTION, "@connection"),
];
