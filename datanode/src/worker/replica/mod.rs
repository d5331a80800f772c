//! The partitions of a worker, as their primary or backup.

mod apply;
mod backup;
mod copy;
mod doubt;
mod membership;
mod outcomes;
mod partition;
mod redo;
mod replication;
mod settle;
mod status;
mod takeover;
mod view;
mod write_sets;

pub(super) use self::{
    apply::Unapplied,
    copy::{CopyIn, CopyOut},
    outcomes::{OUTCOMES_IN_MESSAGE, Outcomes},
    partition::{Parked, Part, Partition},
    redo::Redo,
    status::Disowned,
    takeover::split_words,
    write_sets::WriteSet,
};
