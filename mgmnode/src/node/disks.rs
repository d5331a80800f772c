//! Collects the data nodes' reports on their disks, and describes failed and hung disks to the operator.

use twofold_proto::{
    ids::{Epoch, NodeId},
    message::{DiskRep, Life, control},
    time::{Duration, Time},
    wire::Malformed,
};

use super::ManagementNode;
use crate::{events::Event, status::DiskProblem};

/// A wait is shown from this length on, at which writes begin to be delayed.
const SHOWN_WAIT: Duration = Duration::from_secs(2);
/// The stored length of an error's text.
const FAILURE_BYTES_MAX: usize = 400;

impl ManagementNode {
    pub(super) fn on_disk_report(&mut self, now: Time, life: Life, body: &[u8]) -> Result<(), Malformed> {
        let mut disk: DiskRep = control(body)?;
        if disk.wait.max(disk.longest_wait).as_secs() > u32::MAX.into() {
            return Err(Malformed("DiskRep: wait is out of range"));
        }
        let Some(reporter) = self.reporters.get_mut(&life) else { return Ok(()) };
        if let Some(failure) = &mut disk.failure {
            failure.truncate(failure.floor_char_boundary(FAILURE_BYTES_MAX));
        }
        reporter.disk = Some(disk.clone());
        // A problem outlasts its incarnation, so that it still explains why the node is down or keeps restarting.
        if disk.failure.is_some() || disk.wait >= SHOWN_WAIT {
            let has_failed = disk.failure.is_some();
            let before = self.bad_disks.insert(life.node, (life, disk));
            if before.is_none_or(|(_, before)| before.failure.is_some() != has_failed)
                && let Some(DiskProblem { text, .. }) = self.disk_problem(now, life.node)
            {
                self.tell(Event::warning(text));
            }
        } else if self.bad_disks.get(&life.node).is_some_and(|(_, bad)| disk.flushed > bad.flushed) {
            // The end of a wait is no proof, because a dropped node stops measuring.
            self.bad_disks.remove(&life.node);
            self.tell(Event::news(format!("the disk of {} works again", self.name(life.node))));
        }
        Ok(())
    }

    /// What is wrong with a node's disk, if anything.
    pub(super) fn disk_problem(&self, now: Time, node: NodeId) -> Option<DiskProblem> {
        let ((life, disk), name) = (self.bad_disks.get(&node)?, self.name(node));
        let (text, repair) = match &disk.failure {
            Some(failure) => (
                format!("the disk of {name} has failed: {failure}"),
                format!("Free space in the file system of {name}, or repair its disk."),
            ),
            None => (
                format!("the disk of {name} hangs: it completed no flush for {} s", disk.wait.as_secs()),
                format!("Check the storage of {name}, and the kernel log of its host."),
            ),
        };
        let view = self.register.view();
        let is_serving =
            view.is_up(node) && view.contains(node, life.incarnation) && self.is_fresh(now, *life);
        let buddies: Vec<NodeId> = view.buddies(self.config(), node).collect();
        let restart = format!(
            "run `twofold node restart {name} --force`, which restarts the cluster from disk and loses the commits \
             that are not durable."
        );
        let then = if !is_serving {
            "The node rejoins by itself once its disk works.".into()
        } else if disk.failure.is_none() {
            "Writes resume when the disk responds, or when a buddy with a working disk has taken over.".into()
        } else if buddies.iter().any(|&buddy| view.is_up(buddy)) {
            "The node restarts, and rejoins by itself once its disk works.".into()
        } else if buddies.is_empty() || disk.flushed == Epoch::default() {
            format!("Writes are refused until you then {restart}")
        } else {
            let names: Vec<String> = buddies.iter().map(|&buddy| self.name(buddy)).collect();
            format!(
                "Writes are refused until {} runs and has taken over, which loses nothing. If it cannot, {restart}",
                names.join(" or ")
            )
        };
        Some(DiskProblem { text, remedy: format!("{repair} {then}") })
    }
}
