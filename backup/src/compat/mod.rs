//! Released items that Twofold no longer uses. See "Change an interface" in `docs/internals/development.md`.

use twofold_stream::{Host, restore::Choice};

use crate::{Error, Observer, Plan, Restored, Stop, restore_as};

/// Verifies all files of the plan, and then restores the chosen objects.
///
/// # Errors
/// If a file is damaged, the cluster refuses, or a stop is requested before the last file is loaded.
#[deprecated(note = "it cannot rename; use `twofold backup restore`")]
pub async fn restore(
    host: &impl Host,
    plan: &Plan,
    choice: Choice,
    observer: &dyn Observer,
    stop: &Stop,
) -> Result<Restored, Error> {
    restore_as(host, plan, choice, None, observer, stop).await
}
