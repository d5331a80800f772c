//! The ways in which a statement needs fewer requests or operators than on the general path. See `docs/internals/sql-planner.md`.
//!
//! The [plan's shape](twofold_sql_plan::shape::Shape) says which of them can apply, and the values of an execution whether one does.
//! A shortcut that declines has had no effect, and the general path runs the statement.
//!
//! | Module | Shape | Statement |
//! |---|---|---|
//! | `key_read` | `Scan` | A SELECT of stored columns by an integer primary key |
//! | `point` | `Scan` | Any other SELECT by a primary key |
//! | `short_range` | `Scan`, `SortedScan` | A SELECT whose rows all arrive in one reply |
//! | `pushed_write` | | An UPDATE or DELETE by key that the primary can evaluate |
//! | `range_write` | `Scan` | The same for a range |
//! | `upsert` | | An autocommit upsert of one row, with unique indexes |
//! | `locked_rows` | | A read or update of a row that the transaction has locked |

pub(crate) mod key_read;
pub(crate) mod locked_rows;
pub(crate) mod point;
pub(crate) mod pushed_write;
pub(crate) mod range_write;
pub(crate) mod short_range;
pub(crate) mod upsert;
