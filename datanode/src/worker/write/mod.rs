//! Writes at their primary. A table's `plan` says what they need. `operation` is the path of one write, and `batch` the shortcut for
//! single-row autocommit writes that meet no other transaction. The other modules implement single steps of that path.

mod batch;
mod before_image;
mod constraints;
mod former_key;
mod large;
mod memory;
mod operation;
mod plan;
mod rules;
mod stamps;
mod way_back;

pub(super) use self::{
    batch::Batches,
    constraints::{KEY_CHANGE, cannot_expire},
    former_key::former_key,
    memory::may_grow,
    plan::{WritePlan, index_bytes},
};
