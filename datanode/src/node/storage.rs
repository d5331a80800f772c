//! What the node has to do with its disk: what is restored, and when the disk counts. See `docs/internals/disk.md`.

use twofold_proto::{
    catalog::Definitions,
    format::ClusterVersion,
    ids::{Epoch, ViewNumber},
    limits::REBUILD_WITHIN,
    message::{Catalog, RegisterConf, Restorable},
    time::Time,
    view::{MemberState, View},
};

use super::{Effect, Event, Handoff, Node, departure::Exit};
use crate::{
    disk::{Found, Horizon, ToDisk, Word},
    local::ToWorker,
};

/// How far the disk is.
#[derive(Debug, Default)]
#[expect(clippy::large_enum_variant, reason = "the large variant occurs once, at startup")]
enum Stage {
    /// What stands there is being looked through. Until then the node reports to nobody.
    #[default]
    Opening,
    /// This was found.
    Found(Option<Found>),
    /// Nothing of it is to be restored.
    Initial,
    /// It is being loaded, or removed.
    Restoring,
    Running,
    /// Nothing can be written, and why.
    Failed(String),
}

/// The disk, as the node knows it.
#[derive(Debug, Default)]
pub(super) struct Storage {
    stage: Stage,
    /// The manifest says that what stands on disk is this life's, and whole.
    whole: bool,
    /// It was asked to say so.
    asked: bool,
    /// The latest view that it was asked to record.
    asked_view: ViewNumber,
    congested: bool,
    /// What was copied is of this epoch at the latest: an older state of the cluster is not here.
    oldest: Epoch,
    /// What the life whose data this was knew of the register.
    remembered: (View, Catalog),
    /// The view and the version of the catalog that stand on disk as this life's.
    known: (ViewNumber, u64),
    /// The view that was told for a register that is to be rebuilt, and until when that may be done.
    told: Option<(ViewNumber, Time)>,
    /// The version of the manifest found at startup.
    found_version: ClusterVersion,
    /// The highest cluster version that a management node has published.
    published_version: ClusterVersion,
}

impl Storage {
    /// The highest cluster version known here. A rebuilt metadata store continues from it.
    pub(super) fn version(&self) -> ClusterVersion {
        self.found_version.max(self.published_version)
    }

    /// Whether it is known what can be restored.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.stage, Stage::Opening)
    }

    /// Whether all that this life has to hold is on disk, and the disk says so.
    pub(super) fn is_whole(&self) -> bool {
        self.whole
    }

    /// Whether what is committed gets to disk.
    pub(super) fn is_writing(&self) -> bool {
        matches!(self.stage, Stage::Running)
    }

    /// The error after which nothing is written.
    pub(super) fn failure(&self) -> Option<&str> {
        match &self.stage {
            Stage::Failed(text) => Some(text),
            _ => None,
        }
    }

    /// The earliest epoch that this disk can restore.
    pub(super) fn oldest(&self) -> Epoch {
        self.oldest
    }

    /// The latest view that the manifest records.
    pub(super) fn stored_view(&self) -> ViewNumber {
        // A failed disk stands in for all views, so that nothing waits for it.
        self.known.0.min(self.asked_view)
    }

    /// Whether a view is on its way to the manifest.
    pub(super) fn awaits_manifest(&self) -> bool {
        self.known.0 < self.asked_view
    }

    pub(super) fn is_congested(&self) -> bool {
        self.congested
    }

    pub(super) fn is_initial(&self) -> bool {
        matches!(self.stage, Stage::Initial)
    }

    pub(super) fn restorable(&self) -> Option<Restorable> {
        let Stage::Found(found) = &self.stage else { return None };
        let (view, catalog) = &self.remembered;
        found.as_ref().map(|found| Restorable {
            life: found.life,
            complete: found.closed,
            view: view.number,
            catalog: catalog.version,
        })
    }
}

impl Node {
    pub(super) fn on_disk(&mut self, now: Time, word: Word, effects: &mut Vec<Effect>) {
        match word {
            Word::Found(found) => {
                if let Some(found) = &found {
                    self.storage.remembered = (found.view.clone(), found.catalog.clone());
                    self.epochs.time.restored = found.time;
                }
                self.storage.stage = Stage::Found(found);
                self.restore(effects);
            }
            Word::Initial => {
                self.storage.stage = Stage::Initial;
                self.restore(effects);
            }
            Word::Damaged(text) => {
                effects.push(Effect::Event(Event::Damaged(text)));
                self.storage.stage = Stage::Found(None);
                self.restore(effects);
            }
            Word::Restored => {
                self.storage.stage = Stage::Running;
                self.remember(effects);
            }
            Word::Remembered { life, view, catalog } => {
                if life == self.life.incarnation {
                    self.storage.whole = true;
                    self.is_known((view, catalog), effects);
                }
                self.refresh_lease(now, effects);
            }
            Word::Version(version) => {
                self.announce_version(version, effects);
                self.storage.found_version = version;
            }
            Word::Unreadable(text) => {
                let reason = format!("cannot open the data directory: {text}. No file was changed");
                self.leave(now, Exit { restart: false, refused: true, reason }, effects);
            }
            Word::Congested(congested) => self.storage.congested = congested,
            Word::Failed(text) => self.on_disk_failed(now, text, effects),
        }
        self.news = true;
    }

    /// Adopts the cluster version that came with a catalog. The disk must have it before it stores that catalog.
    pub(super) fn learn_version(&mut self, version: ClusterVersion, effects: &mut Vec<Effect>) {
        #[cfg(feature = "mutations")]
        let version = match self.epochs.mutation {
            Some(crate::mutation::Mutation::MigrateBeforeFinalize) => self.links.supported(),
            _ => version,
        };
        if version > self.storage.published_version {
            self.announce_version(version, effects);
            self.storage.published_version = version;
            effects.push(Effect::Disk(ToDisk::Upgrade(version)));
        }
    }

    /// Sends `version` to the workers if it is higher than any recorded so far.
    fn announce_version(&self, version: ClusterVersion, effects: &mut Vec<Effect>) {
        if version > self.storage.version() {
            self.tell(&ToWorker::Version(version), effects);
        }
    }

    /// The first view with this life says what is to be loaded: all up to the epoch that the cluster went back to, or nothing.
    pub(super) fn restore(&mut self, effects: &mut Vec<Effect>) {
        let Some(state) = self.state() else { return };
        let found = match &self.storage.stage {
            Stage::Found(found) => found.as_ref(),
            Stage::Initial => None,
            _ => return,
        };
        let (complete, closed) = found.map_or_else(Default::default, |found| (found.complete, found.closed));
        let limit = match state {
            MemberState::Up => {
                let cut = self.view.cuts.last().filter(|cut| cut.restart == self.view.restart);
                let limit = cut.map_or(Epoch::default(), |cut| cut.epoch);
                assert!(closed >= limit, "{closed} is on disk, and the cluster goes back to {limit}");
                limit
            }
            // All that it has, up to the first restart that went back behind it. What is newer is copied. It may be of a cluster
            // that was given up when the register was rebuilt.
            MemberState::Syncing | MemberState::Ready => {
                let counts = self.view.knows_cuts_since(complete)
                    && self.view.descends_from(self.storage.remembered.0.number);
                if counts { self.view.last_kept(complete) } else { Epoch::default() }
            }
        };
        let horizon = (limit > Epoch::default()).then(|| Horizon { limit, view: self.view.clone() });
        self.storage.stage = Stage::Restoring;
        effects.push(Effect::Disk(ToDisk::Restore(horizon)));
    }

    /// Whether it has ever been in a view, as far as it remembers.
    pub fn took_part(&self) -> bool {
        self.state().is_some() || self.storage.restorable().is_some()
    }

    /// What this node knows of the register, for one that is to be rebuilt. That goes on from what it is told, so what this node
    /// learns from now on of the lost one does not get to disk before it is known whether it was.
    pub(super) fn tell_register(&mut self, now: Time) -> RegisterConf {
        let (view, catalog) = &self.storage.remembered;
        let is_former = view.number.is_of_former_cluster(self.view.number);
        let view = if view.number > self.view.number { view } else { &*self.view };
        let newer = self.catalog.as_ref().filter(|known| is_former || known.version >= catalog.version);
        // The management nodes may agree on it later than whoever asked for it is answered.
        self.storage.told = Some((view.number, now + REBUILD_WITHIN * 4));
        RegisterConf {
            view: view.clone(),
            catalog: newer.map_or_else(|| catalog.clone(), Definitions::to_catalog),
            took_part: self.took_part(),
            config: (*self.config).clone(),
        }
    }

    /// Has the disk remember what was adopted, once what it has is whole.
    pub(super) fn remember(&mut self, effects: &mut Vec<Effect>) {
        let whole = self.state() == Some(MemberState::Up) || self.workers.all_copied();
        let number = self.view.number;
        let may_be_void =
            |(told, _): (ViewNumber, Time)| number > told && number.generation() == told.generation();
        if !self.storage.is_writing()
            || !(whole || self.storage.asked)
            || self.storage.told.is_some_and(may_be_void)
        {
            return;
        }
        (self.storage.asked, self.storage.asked_view) = (true, number);
        if self.state() == Some(MemberState::Up) {
            let copied = self.storage.oldest;
            #[cfg(feature = "mutations")]
            let copied = match self.epochs.mutation {
                Some(crate::mutation::Mutation::StreamCopiedEpochs) => Epoch::default(),
                _ => copied,
            };
            effects.push(Effect::Disk(ToDisk::LogsAfter(copied)));
        }
        let (view, catalog) = (self.view.clone(), self.catalog.clone().unwrap_or_default());
        self.hand_off(Handoff::Disk(view, catalog), effects);
    }

    /// What is done under these will be known whatever becomes of this life.
    fn is_known(&mut self, known: (ViewNumber, u64), effects: &mut Vec<Effect>) {
        if std::mem::replace(&mut self.storage.known, known).0 != known.0 {
            self.tell(&ToWorker::Remembered(known.0), effects);
        }
    }

    /// The newest version of the catalog that all workers have, and, while this node serves, its disk: a table that people were
    /// told of has to be known after a restart, too.
    pub(super) fn known_catalog(&self) -> u64 {
        match self.state() {
            Some(MemberState::Up) => self.workers.catalog().min(self.storage.known.1),
            _ => self.workers.catalog(),
        }
    }

    /// What was told for a register that was to be rebuilt binds no longer than that could be done.
    pub(super) fn expire_told(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.storage.told.take_if(|(_, until)| now >= *until).is_some() {
            self.remember(effects);
        }
    }

    /// A worker has copied everything: once all have, the disk is to say so.
    pub(super) fn on_copied(&mut self, epoch: Epoch, effects: &mut Vec<Effect>) {
        self.storage.oldest = self.storage.oldest.max(epoch);
        if !self.storage.asked {
            self.remember(effects);
        }
    }

    /// The newest epoch that is on its disk, whole, as this life's.
    pub(super) fn own_durable(&self) -> Epoch {
        if self.storage.whole { self.workers.durable() } else { Epoch::default() }
    }

    /// Whether the cluster could restart from this disk: what is durable elsewhere is so here, as far as the president has said under
    /// this view, and it would not have to go back further than it can here.
    pub(super) fn has_durable(&self) -> bool {
        let (own, durable) = (self.own_durable(), self.epochs.durable);
        own > Epoch::default()
            && self.epochs.ordered == self.view.number
            && durable <= own
            && (self.storage.oldest <= durable || self.decides_cut_alone())
    }

    /// Whether no other group's disks can force a cut before this node's copy, so that it need not wait for a buddy whose disk may have
    /// failed. From cluster version 25, the leader replaces such a buddy instead, with any number of groups.
    fn decides_cut_alone(&self) -> bool {
        let group = |node| self.view.group_of(&self.config, node);
        self.storage.version() < ClusterVersion::V25
            && self.view.members.iter().all(|member| group(member.node) == group(self.life.node))
    }

    /// Tells the disk what is durable in the cluster, as far as it is here.
    pub(super) fn tell_durable(&self, effects: &mut Vec<Effect>) {
        let durable = self.epochs.durable.min(self.workers.durable());
        if self.storage.is_writing() && durable > Epoch::default() {
            effects.push(Effect::Disk(ToDisk::Durable(durable)));
        }
    }

    /// Rather leave than lie. The last of its group stays: nothing becomes durable any more, so writes are refused. What is under way
    /// does not wait for a disk that never answers.
    fn on_disk_failed(&mut self, now: Time, text: String, effects: &mut Vec<Effect>) {
        self.is_known((ViewNumber(u64::MAX), u64::MAX), effects);
        effects.push(Effect::Event(Event::DiskFailed(text.clone())));
        self.storage.stage = Stage::Failed(text);
        self.leave_disk(now, effects);
    }

    /// Leaves if nothing can be written, as soon as another one of the group has the rows.
    pub(super) fn leave_disk(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if let Stage::Failed(reason) = &self.storage.stage
            && self.is_running()
            && !self.is_last_of_group()
        {
            let exit = Exit { restart: true, refused: false, reason: reason.clone() };
            self.leave(now, exit, effects);
        }
    }
}
