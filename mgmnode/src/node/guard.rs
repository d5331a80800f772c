//! What a leader does when data nodes know more than its register: nothing.
//!
//! Views and catalogs reach data nodes only after they were agreed on, and a leader knows all that was. So a report that
//! names a later view or catalog shows that the register was lost: its directory is empty or an old copy, or a majority
//! of the directories are. Views and ids of tables that it gave out now would be others than those that are in use.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{NodeId, ViewNumber},
    message::Life,
    time::{Duration, Time},
};

use super::ManagementNode;
use crate::{
    choice::{self, known},
    events::Event,
};

/// After this it is the register that is behind. Before it this node may be one that leads no more and does not know
/// yet; Raft tells it sooner.
pub(super) const CERTAIN: Duration = Duration::from_secs(2);

/// Since when the register has been known to be behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Behind {
    since: Time,
    told: bool,
}

impl ManagementNode {
    /// As leader: the newest view and its catalog that somebody reports, and who, if that or the catalog is later than what the
    /// register has. What is known of another cluster of this name says nothing, where this one is known too.
    fn ahead(&self) -> Option<(ViewNumber, u64, NodeId)> {
        self.leading?;
        let (view, catalog) = (self.register.view().number, self.register.definitions().version);
        let is_known = self.is_known();
        let reports = self.reporters.iter().filter(|(life, _)| !self.gone.contains_key(life));
        reports
            .flat_map(|(life, reporter)| {
                known(&reporter.report).map(|(view, catalog)| (view, catalog, life.node))
            })
            .filter(|known| match known.0.is_of_cluster_of(view) {
                true => known.0 > view || known.1 > catalog,
                false => known.0 > view && !is_known,
            })
            .max()
    }

    /// Whether some data node knows the cluster of this register.
    pub(super) fn is_known(&self) -> bool {
        choice::is_known(self.register.view(), self.reporters.values().map(|reporter| &reporter.report))
    }

    /// Whether this node leads and may not decide.
    pub(super) fn is_behind(&self) -> bool {
        self.ahead().is_some()
    }

    /// Says so in the log, once it is certain.
    pub(super) fn note_behind(&mut self, now: Time) {
        if !self.is_behind() {
            self.behind = None;
            return;
        }
        let behind = self.behind.get_or_insert(Behind { since: now, told: false });
        if now.since(behind.since) >= CERTAIN && !std::mem::replace(&mut behind.told, true) {
            let error = self.loss(now).expect("it is certain");
            self.tell(Event::warning(error.to_string()));
        }
    }

    /// What people are told when the register is certain to be behind.
    pub(super) fn loss(&self, now: Time) -> Option<Error> {
        let (view, catalog, node) = self.ahead()?;
        let certain = self.behind.is_some_and(|behind| now.since(behind.since) >= CERTAIN);
        certain.then(|| {
            let text = format!(
                "the management nodes have lost their metadata store: node {} has view {view} and \
                 catalog {catalog}, but the store ends at view {} and catalog {}; the data nodes keep \
                 serving, but membership and schema cannot change",
                node,
                self.register.view().number,
                self.register.definitions().version
            );
            Error::new(ErrorCode::RegisterLost, text)
        })
    }

    /// Why this leader cannot take a change now: the register is behind; or there is no view, or a member that is `up`
    /// has not reported yet, so it might be.
    pub(super) fn objection_to_change(&self, now: Time) -> Option<Error> {
        if let Some(error) = self.loss(now) {
            return Some(error);
        }
        let not_yet = |text: String| Some(Error::new(ErrorCode::NoLeader, text));
        if let Some((.., node)) = self.ahead() {
            return not_yet(format!("node {node} has a newer membership view or catalog than this leader"));
        }
        let view = self.register.view();
        if view.members.is_empty() {
            return not_yet("the data nodes have not formed a membership view yet".into());
        }
        let up = view.up_members();
        let mut lives = up.map(|member| Life { node: member.node, incarnation: member.incarnation });
        let silent = lives.find(|life| !self.reporters.contains_key(life))?;
        not_yet(format!("node {} has not reported to this leader yet", silent.node))
    }
}
