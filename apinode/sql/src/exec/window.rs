//! Window functions.

use super::Opened;
use crate::{bind::Window, error::SqlError};

/// Appends one column for each of `windows`. The input is sorted by their common partition and order.
pub(super) fn open<'e>(_input: Opened<'e>, _windows: &'e [Window]) -> Opened<'e> {
    Opened::new(async |_, _| Err(SqlError::not_supported("window functions").into()))
}
