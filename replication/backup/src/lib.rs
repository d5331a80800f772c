//! Backups and the archived log, which are recordings of the change stream. See `docs/operating/backup.md`.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `create`, `follow`, `restore`, `verify`, `prune` | The commands |
//! | `inventory`, `plan` | What a location holds, and which of it a restore needs |
//! | `writer`, `reader` | Convert between events and files, several files at a time |
//! | `file`, `manifest`, `segment` | The stored format |
//! | `location` | Directories and S3 |

mod control;
mod create;
mod error;
mod file;
mod follow;
mod inventory;
mod location;
mod manifest;
mod plan;
mod prune;
mod reader;
mod restore;
mod segment;
#[cfg(test)]
mod tests;
pub mod time;
mod verify;
mod writer;

pub use control::{Observer, Stop};
pub use create::create;
pub use error::Error;
pub use follow::follow;
pub use inventory::{Backup, Inventory, Range};
pub use location::Location;
pub use manifest::Manifest;
pub use plan::{Plan, Target};
pub use prune::{Pruned, prune};
pub use restore::{Restored, restore_as};
pub use verify::verify;
