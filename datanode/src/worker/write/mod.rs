//! Writes at their primary.

mod batch;
mod constraints;
mod former_key;
mod large;
mod memory;
mod operation;
mod plan;
mod stamps;

pub(super) use self::{
    batch::Batches,
    constraints::{KEY_CHANGE, cannot_expire},
    memory::may_grow,
    plan::WritePlan,
};
