//! Writes at their primary.

mod batch;
mod constraints;
mod large;
mod memory;
mod operation;
mod stamps;

pub(super) use self::{
    batch::Batches,
    constraints::{Checks, KEY_CHANGE, cannot_expire},
    memory::may_grow,
};
