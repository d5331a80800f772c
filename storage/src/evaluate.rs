//! The evaluation of operations, which clients share for [large values](twofold_proto::large).

pub use twofold_proto::evaluate::*;

use crate::arena::StoredRow;

impl<'a> From<StoredRow<'a>> for RawRow<'a> {
    #[inline]
    fn from(stored: StoredRow<'a>) -> RawRow<'a> {
        RawRow {
            schema_version: stored.schema_version(),
            version: stored.version(),
            expiry: stored.expiry(),
            key: stored.key(),
            body: stored.body(),
        }
    }
}
