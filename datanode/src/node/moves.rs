//! Reports the progress of topology changes, and the sizes of partitions. See `docs/internals/partition-moves.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::{Epoch, ViewNumber},
    link::links::LinkId,
    load::Load,
    message::{Awaiting, Kind, StepOrd, Usage, put_control},
};

use super::{Effect, Node};
use crate::local::ToWorker;

#[derive(Debug, Default)]
pub(super) struct MoveReports {
    reported: Option<(ViewNumber, Awaiting)>,
    /// The requests that the current measurement answers, and those that arrived after it began.
    measuring: BTreeMap<LinkId, u64>,
    queued: BTreeMap<LinkId, u64>,
    /// The answers of the workers so far.
    measured: Vec<Usage>,
    load: Option<Load>,
}

impl Node {
    /// Reports the current step to the management nodes: `always`, or if it has advanced.
    pub(super) fn send_step(&mut self, always: bool) {
        if self.view.topology.as_ref().is_none_or(|topology| topology.is_settled()) {
            return;
        }
        // No worker may still hold a lease that the other groups of a move did not grant.
        let is_bound = self.workers.all_answered(self.lease_question);
        let (view, awaiting) =
            (self.view.number, if is_bound { self.workers.awaiting() } else { Awaiting::View });
        if self.moves.reported.replace((view, awaiting)) == Some((view, awaiting)) && !always {
            return;
        }
        let step = StepOrd { view, awaiting, durable: self.epochs.durable };
        for id in self.management.values().copied().collect::<Vec<_>>() {
            if let Some(link) = self.line(id) {
                link.send_control(Kind::StepOrd, &step);
            }
        }
    }

    /// Asks the president to make an epoch durable without waiting for `flush_ms`.
    pub(super) fn expedite(&mut self, epoch: Epoch) {
        self.is_wanted(epoch);
        let president = self.peers.iter().find(|(life, _)| Some(life.node) == self.view.president());
        if let Some(link) = president.and_then(|(_, peer)| peer.link).and_then(|id| self.line(id)) {
            link.send_control(Kind::ExpediteOrd, &epoch);
        }
    }

    pub(super) fn on_usage_req(&mut self, link: LinkId, round: u64, effects: &mut Vec<Effect>) {
        self.moves.queued.insert(link, round);
        self.start_measurement(effects);
    }

    fn start_measurement(&mut self, effects: &mut Vec<Effect>) {
        if self.moves.measuring.is_empty() && !self.moves.queued.is_empty() {
            self.moves.measuring = std::mem::take(&mut self.moves.queued);
            self.tell(&ToWorker::Measure, effects);
        }
    }

    pub(super) fn on_measured(&mut self, usage: Usage, load: &Load, effects: &mut Vec<Effect>) {
        self.moves.load.get_or_insert_default().add(load);
        self.moves.measured.push(usage);
        if self.moves.measured.len() < self.workers.count().into() {
            return;
        }
        let used_bytes = self.moves.measured.iter().map(|usage| usage.used_bytes).sum();
        let partitions = self.moves.measured.drain(..).flat_map(|usage| usage.partitions).collect();
        let usage = Usage { used_bytes, partitions };
        let load = self.moves.load.take();
        let load = load.map(|load| Load { zone: self.links.zone().into(), ..load });
        for (id, round) in std::mem::take(&mut self.moves.measuring) {
            if let Some(link) = self.line(id) {
                link.send(Kind::UsageConf as u8, 0, |out| {
                    put_control(out, &(round, &usage));
                    load.iter().for_each(|load| put_control(out, load));
                });
            }
        }
        self.start_measurement(effects);
    }
}
