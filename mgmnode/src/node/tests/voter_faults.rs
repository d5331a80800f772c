//! Random changes of the management nodes, interrupted by kills, network splits and lost directories.

use std::collections::BTreeMap;

use twofold_proto::random::Random;

use super::{
    nodes::{add_management, at, settle},
    *,
};
use crate::{events::Entry, nodes::NodeChange};

const SEEDS: u64 = 12;
const CHANGES: usize = 10;

struct Run {
    driver: Driver,
    random: Random,
    /// The file with which each node was first started. It is never updated.
    files: BTreeMap<NodeId, ClusterConfig>,
    /// Every revision that a node has applied.
    revisions: BTreeMap<u64, ClusterConfig>,
    leaders: BTreeMap<u64, NodeId>,
    /// The longest cluster log that a node has applied.
    history: Vec<Entry>,
    lost: usize,
}

impl Run {
    fn newest(&self) -> ClusterConfig {
        self.revisions.values().next_back().unwrap().clone()
    }

    fn listed(&self) -> Vec<NodeId> {
        self.newest().management_nodes.iter().map(|node| node.id).collect()
    }

    /// Runs, and checks that each term has one leader and that all nodes apply the same history.
    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 5 {
            self.driver.run(5);
            // An emptied node whose file lists only itself briefly has a log of its own, without a view.
            for node in self.driver.management().filter(|node| node.register.view().number.0 > 0) {
                if node.is_leading() {
                    assert_eq!(*self.leaders.entry(node.replica.term()).or_insert(node.id), node.id);
                }
                let config = node.config();
                assert_eq!(
                    self.revisions.entry(config.roster.revision).or_insert_with(|| config.clone()),
                    config
                );
                let log = node.register.log().since(0, usize::MAX);
                if !self.history.starts_with(&log) {
                    assert!(log.starts_with(&self.history), "{log:#?} contradicts {:#?}", self.history);
                    self.history = log;
                }
            }
        }
    }

    fn start_missing(&mut self) {
        let newest = self.newest();
        for node in &newest.management_nodes {
            if self.driver.find(node.id).is_some() {
                continue;
            }
            if self.files.get(&node.id).is_none_or(|file| file.management_node(node.id) != Some(node)) {
                self.files.insert(node.id, newest.clone());
            }
            self.driver.start(&self.files[&node.id], node.id);
        }
    }

    /// Requests a change without waiting for it. Returns the number of voters that remain in any case.
    fn request(&mut self) -> usize {
        let (listed, leader) = (self.listed(), NodeId(self.driver.leader().unwrap()));
        let node = *self.random.pick(&listed);
        let (change, voters) = if listed.len() >= 3 && node != leader && self.random.one_in(5) {
            self.driver.kill(node.0);
            (NodeChange::Replace(node, at(&format!("host{}", self.random.next_u64()))), listed.len())
        } else if self.random.between(1, 4) >= listed.len() as u64 {
            (add_management(), listed.len())
        } else {
            (NodeChange::Remove(node), listed.len() - 1)
        };
        let process = self.driver.find(leader).unwrap();
        self.driver.input(process, Input::Admin { request: 1, command: AdminCommand::Node(change) });
        voters
    }

    /// `may_lose`: a majority would be intact after the loss of one directory.
    fn fault(&mut self, may_lose: &mut bool) {
        let listed = self.listed();
        let leader = self.driver.leader().filter(|_| self.random.one_in(2));
        let victim = leader.map_or(*self.random.pick(&listed), NodeId);
        match self.random.below(5) {
            0 | 1 if self.driver.find(victim).is_some() => {
                self.driver.kill(victim.0);
                if self.random.one_in(2) && std::mem::take(may_lose) {
                    self.driver.stored.remove(&victim);
                    self.lost += 1;
                }
            }
            2 => {
                let side = [victim, *self.random.pick(&listed)];
                let others = listed.iter().filter(|node| !side.contains(node));
                self.driver.cut = others.flat_map(|&other| side.map(|node| (node, other))).collect();
            }
            _ => self.start_missing(),
        }
    }

    fn heal(&mut self) {
        self.driver.cut.clear();
        for _ in 0..6 {
            self.start_missing();
            self.run(500);
        }
        let ids: Vec<u16> = self.listed().iter().map(|id| id.0).collect();
        settle(&mut self.driver, &ids);
    }
}

#[test]
fn voters_change_safely_under_faults() {
    let (mut revisions, mut lost) = (0, 0);
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let (driver, config, _) = running(if seed % 2 == 0 { 1 } else { 3 });
        let mut run = Run {
            driver,
            random: Random::new(seed),
            files: config.voters().map(|id| (id, config.clone())).collect(),
            revisions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            history: Vec::new(),
            lost: 0,
        };
        run.run(1200);
        for _ in 0..CHANGES {
            let mut may_lose = run.request() >= 3;
            for _ in 0..5 {
                // One step of a change takes about 20 ms, and an election about 500 ms.
                let longest = *run.random.pick(&[30, 30, 200, 900]);
                let pause = run.random.between(5, longest);
                run.run(pause);
                run.fault(&mut may_lose);
            }
            run.heal();
        }
        revisions += run.newest().roster.revision;
        lost += run.lost as u64;
    }
    assert!(
        revisions >= SEEDS * CHANGES as u64 && lost >= SEEDS,
        "{revisions} revisions, {lost} lost directories"
    );
}
