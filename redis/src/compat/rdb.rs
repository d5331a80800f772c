//! Readers of serialized values that know only [`Item`]s.

use std::io::Read;

use crate::rdb::{Error, Item, Key, Payload, Piece, Snapshot, Unsupported};

impl Payload<'_> {
    /// Visits the items. If the value is unsupported, discard them.
    ///
    /// # Errors
    /// Those of `visit`, or if the value is damaged, or decompresses to more than `bytes_max`.
    #[deprecated(note = "it lacks streams and expiring hash fields")]
    pub fn read<E: From<Error>>(
        &self,
        bytes_max: usize,
        visit: impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<Option<Unsupported>, E> {
        read_items(|visit| self.read_pieces(bytes_max, visit), visit)
    }
}

impl<R: Read> Snapshot<R> {
    /// Visits the items of the key that was just returned. If the value is unsupported, discard them.
    ///
    /// # Errors
    /// Those of `visit` and of [`Snapshot::record`].
    #[deprecated(note = "it lacks streams and expiring hash fields")]
    pub fn value<E: From<Error>>(
        &mut self,
        key: &Key,
        visit: impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<Option<Unsupported>, E> {
        read_items(|visit| self.pieces(key, visit), visit)
    }
}

/// Reads a value for a visitor of items, to which a value with other pieces is unsupported.
fn read_items<E>(
    read: impl FnOnce(&mut dyn FnMut(Piece<'_>) -> Result<(), E>) -> Result<Option<Unsupported>, E>,
    mut visit: impl FnMut(Item<'_>) -> Result<(), E>,
) -> Result<Option<Unsupported>, E> {
    let mut unsupported = None;
    let other = read(&mut |piece| {
        unsupported = match piece {
            Piece::Item(item) => return visit(item),
            Piece::ExpiringField(..) => Some("expiring hash fields"),
            Piece::Entry(..) | Piece::Stream(_) | Piece::Group(_) => Some("streams"),
        };
        Ok(())
    })?;
    Ok(unsupported.or(other))
}
