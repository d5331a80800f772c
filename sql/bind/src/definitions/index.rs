//! The errors about the names of indexes.

use twofold_expr::error::{SqlError, codes};

/// There is no such index.
pub fn cannot_drop(name: &str) -> SqlError {
    SqlError::new(codes::CANNOT_DROP_KEY, format!("Can't DROP '{name}'; check that column/key exists"))
}

/// There is such an index already.
pub fn duplicate_name(name: &str) -> SqlError {
    SqlError::new(codes::DUPLICATE_KEY_NAME, format!("Duplicate key name '{name}'"))
}
