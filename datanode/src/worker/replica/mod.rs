//! The partitions of a worker, as their primary or backup.
//!
//! | module | responsibility |
//! |---|---|
//! | `membership`, `partition` | the adopted view, and the worker's role in each partition |
//! | `view`, `takeover` | a new view, and the change of primaries |
//! | `write_sets` | prepared writes |
//! | `replication`, `backup` | sending them and their decisions, and receiving them |
//! | `settle`, `apply` | committing them, at once or in slices |
//! | `outcomes`, `doubt`, `status` | what became of transactions, for participants and clients that ask |
//! | `copy` | partitions that are copied to a joining node or to another group |
//! | `redo` | the log, closed and safe epochs, checkpoints and loading |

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
    copy::{Copies, on_copy_begin},
    membership::Membership,
    outcomes::Outcomes,
    partition::{Parked, Part, Partitions},
    redo::{Closing, Redo, Safety},
    status::Disowned,
    takeover::Takeover,
    view::on_counted,
    write_sets::{WriteSet, WriteSets},
};
#[cfg(test)]
pub(super) use self::{outcomes::OUTCOMES_IN_MESSAGE, takeover::split_words};
