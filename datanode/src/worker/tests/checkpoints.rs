//! A worker and a disk with simulated files, whose power is cut at every step of a chain of checkpoints.

use twofold_proto::{random::Random, time::Duration};
use twofold_storage::{disk::manifest::Manifest, store::RowContent};

use super::*;
use crate::disk::{self, Disk, Horizon, Lane, MANIFEST, Request, Settings, simulated::Files};

const ROWS: u64 = 600;
const ROW_BYTES: usize = 1000;
const HOT_ROWS: u64 = 8;
const REDO_BYTES: u64 = 1 << 20;

/// The only node of a cluster.
struct Host {
    cluster: Cluster,
    disk: Disk,
    files: Files,
    requests: VecDeque<(Lane, Request)>,
    words: Vec<disk::Word>,
}

impl Host {
    /// Starts an incarnation, and loads all complete epochs. Returns the last of them too.
    fn start(life: u64, files: Files) -> (Host, Epoch) {
        let mut cluster = Cluster::with_memory(1, 64 << 20);
        let settings = Settings {
            cluster: "test".into(),
            node: NodeId(1),
            life: Incarnation(life),
            key: life,
            workers: 1,
            segment_bytes: 128 << 10,
            redo_bytes: REDO_BYTES,
            flush: Duration::ZERO,
        };
        cluster.for_disk = Some(VecDeque::new());
        let (requests, words) = Default::default();
        let mut host = Host { cluster, disk: Disk::new(settings), files, requests, words };
        host.step(disk::Input::Timer);
        host.settle(|_| ());
        let complete = match host.words.pop() {
            Some(disk::Word::Found(found)) => found.map(|found| found.complete),
            other => panic!("{other:?}"),
        };
        let (view, catalog) = (Arc::new(host.cluster.view.clone()), Arc::new(catalog()));
        host.tell(ToDisk::Restore(complete.map(|limit| Horizon { limit, view: view.clone() })));
        host.settle(|_| ());
        host.tell(ToDisk::Remember { view, catalog });
        host.settle(|_| ());
        (host, complete.unwrap_or_default())
    }

    fn tell(&mut self, message: ToDisk) {
        self.step(disk::Input::Local(message));
    }

    fn step(&mut self, input: disk::Input) {
        let mut effects = Vec::new();
        self.disk.step(self.cluster.now, input, &mut effects);
        for effect in effects {
            match effect {
                disk::Effect::Io(lane, request) => self.requests.push_back((lane, request)),
                disk::Effect::Worker(_, message) => self.cluster.tell(0, ToWorker::Disk(message)),
                disk::Effect::Node(word) => self.words.push(word),
            }
        }
    }

    /// Runs until nothing is left to do, and calls `before_request` while each request is in flight.
    fn settle(&mut self, mut before_request: impl FnMut(&Host)) {
        loop {
            self.cluster.settle();
            if let Some(message) = self.cluster.for_disk.as_mut().and_then(VecDeque::pop_front) {
                self.tell(message);
            } else if !self.requests.is_empty() {
                before_request(self);
                let (lane, request) = self.requests.pop_front().expect("it is in flight");
                let result = self.files.carry_out(&request);
                self.step(disk::Input::Io(lane, result));
            } else {
                return;
            }
        }
    }

    fn rows(&self) -> Vec<RowContent> {
        let store = &self.cluster.nodes[0].worker.cx.store;
        (0..4).flat_map(|partition| store.contents(PartitionId(partition))).collect()
    }

    fn manifest(&self) -> Manifest {
        Manifest::decode(self.files.bytes(MANIFEST).unwrap()).unwrap()
    }

    fn checkpoint_bytes(&self) -> usize {
        let parts = self.files.names().into_iter().filter(|name| name.starts_with("part-"));
        parts.map(|name| self.files.bytes(&name).unwrap().len()).sum()
    }

    /// Writes a row, or deletes it.
    fn change(&mut self, number: u32, id: u64, is_deletion: bool) {
        let (name, data) = (id.to_be_bytes().to_vec(), vec![number as u8; ROW_BYTES]);
        let (key, body) = encode_row(&blobs(), &[name.into(), data.into()]).unwrap();
        let kind = if is_deletion { OperationKind::Delete } else { OperationKind::Write };
        let mut operation = Operation::new(kind, &blobs(), key).unwrap();
        operation.row = (!is_deletion).then_some(body);
        self.cluster.write(number, &operation);
        self.cluster.hear(0);
    }
}

#[test]
fn a_power_cut_at_any_step_of_a_chain_loses_nothing_durable() {
    let (mut random, (mut host, _)) = (Random::new(1), Host::start(1, Files::default()));
    let (mut states, mut number) = (BTreeMap::from([(Epoch::default(), Vec::new())]), 0);
    let (mut cuts, mut longest_chain, mut most_bytes, mut durable) = (0, 0, 0, Epoch::default());
    for _ in 0..260 {
        for change in 0..20 {
            number += 1;
            match (u64::from(number), change) {
                (id @ ..ROWS, _) => host.change(number, id, false),
                (_, 0) => host.change(number, random.below(ROWS), random.one_in(2)),
                _ => host.change(number, random.below(HOT_ROWS), random.one_in(50)),
            }
        }
        let epoch = host.cluster.nodes[0].worker.cx.epoch;
        states.insert(epoch, host.rows());
        host.cluster.order(epoch.next(), epoch, durable, Epoch::default());
        host.tell(ToDisk::Durable(durable));
        host.settle(|host| {
            let (_, request) = host.requests.front().expect("it is in flight");
            // Other tests cut flushes of redo short.
            if matches!(request, Request::Write(..) | Request::Sync(_) | Request::WriteThrough(..))
                && !random.one_in(8)
            {
                return;
            }
            let mut files = host.files.clone();
            files.lose_power(std::slice::from_ref(request), &mut random);
            let (restarted, complete) = Host::start(2, files);
            assert!(complete >= durable, "{complete} is on disk, and {durable} was durable");
            let (found, expected) = (restarted.rows(), &states[&complete]);
            let differs = |row: &usize| found.get(*row) != expected.get(*row);
            if let Some(row) = (0..found.len().max(expected.len())).find(differs) {
                let describe = |rows: &[RowContent]| rows.get(row).map(|row| (row.key.clone(), row.version));
                panic!("at {complete}, row {row} is {:?}, not {:?}", describe(&found), describe(expected));
            }
            cuts += 1;
        });
        states.retain(|known, _| *known >= epoch);
        durable = epoch;
        longest_chain = longest_chain.max(host.manifest().checkpoints.len());
        most_bytes = most_bytes.max(host.checkpoint_bytes());
    }
    assert!(cuts > 100 && longest_chain > 4, "{cuts} cuts, chains of {longest_chain}");
    assert!(most_bytes < 2 * ROWS as usize * ROW_BYTES, "{most_bytes} bytes of checkpoints");
    let first_part = host.manifest().checkpoints[0].parts.start;
    assert!(first_part > 8, "the sweep has not replaced the earlier parts: {first_part}");
}
