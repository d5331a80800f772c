//! Accounts and their privileges: CREATE USER, GRANT and their relatives.

mod grants;
mod roles;
pub mod user;
mod users;

use twofold_proto::error::{Error, ErrorCode};

/// The error for work begun before a revocation. It is temporary: a retry succeeds if the remaining grants suffice.
pub fn revoked() -> Error {
    Error::new(
        ErrorCode::TransactionFailed,
        "the transaction was rolled back because a privilege of its user was revoked",
    )
}
