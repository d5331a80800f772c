//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

use twofold_proto::{error::Error, message::Catalog};

use crate::{
    Host,
    restore::{Choice, Restore},
};

impl<H: Host> Restore<H> {
    /// Creates empty hidden tables. `source` is the catalog at the stream's last applied epoch. The caller must hold the
    /// [lease](twofold_proto::hidden) `owner` until the restore ends; if it dies, API nodes drop the tables.
    ///
    /// # Errors
    /// `TableExists` if something would be overwritten without permission, and `NoSuchTable` if a chosen table is not in `source`.
    #[deprecated(note = "it cannot rename")]
    pub async fn begin(host: H, source: &Catalog, choice: Choice, owner: u64) -> Result<Restore<H>, Error> {
        Restore::begin_as(host, source, choice, None, owner).await
    }
}
