//! A real cluster of one data node, whose requests a test can count, delay and fail. SQL needs more than [`Fake`](super::Fake) does.

use std::{
    cell::RefCell,
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{oneshot, watch},
    task::spawn_local,
};
use twofold_client_driver::{
    connect::{Connect, connect},
    find::Found,
    handle::{HandedOut, Handle, SharedTables, Submission},
};
use twofold_cluster_client::request::{Answer, End, Request, Statement};
use twofold_cluster_tests::Cluster;
use twofold_expr::program::Reply;
use twofold_proto::{
    ids::{Endpoint, NodeId, WorkerId},
    message::CatalogChange,
};
use twofold_runtime::{Credentials, Mailbox, metrics::Metrics};

use super::{Faults, Sent, rows_in};

/// No test uses more clusters at once.
const CLUSTERS_MAX: usize = 2;

thread_local! {
    /// The clusters of the test that runs in this thread. They stop with it.
    static CLUSTERS: RefCell<VecDeque<(watch::Sender<()>, Cluster)>> = RefCell::default();
}

pub struct Real {
    management: String,
    /// Closes when the cluster stops. A server that outlived it would join the next cluster on the same ports.
    pub lifetime: watch::Receiver<()>,
    /// What a step of a scan takes.
    pub scan_time: Duration,
    /// The changes that are made before anything is served.
    pub changes: Vec<CatalogChange>,
    pub faults: Faults,
    /// Like `faults`, for the steps of scans only. A scan takes its metadata lock first.
    pub scan_faults: Faults,
    /// The results that have been answered and not written yet.
    pub handed_out: HandedOut,
    pub sent: Arc<Mutex<Sent>>,
    /// Counts the statements without operations, which only keep a transaction open.
    pub stays: Arc<AtomicUsize>,
    /// Tables that another API node truncates, one just before each of the next requests.
    pub truncations: Arc<Mutex<Vec<&'static str>>>,
    /// Whether the reports of the first worker are lost.
    pub is_worker_silent: Arc<AtomicBool>,
}

impl Real {
    /// Starts a cluster. Its API node creates the tables of other frontends, and then makes way for the test.
    pub fn new() -> Real {
        let cluster = Cluster::prepare();
        let options = ["--data-nodes", "1", "--replicas", "1", "--sql-profile", "twofold"];
        let started = cluster.try_start(&options);
        assert!(started.status.success(), "{}", String::from_utf8_lossy(&started.stderr));
        assert!(cluster.twofold(&["config", "set", "durability", "memory"]).status.success());
        cluster.done(&["kill", "api1", "--host"]);
        let (management, (running, lifetime)) = (cluster.management(), watch::channel(()));
        CLUSTERS.with_borrow_mut(|clusters| {
            clusters.push_front((running, cluster));
            clusters.truncate(CLUSTERS_MAX);
        });
        let (scan_faults, scan_time, changes, faults, handed_out, sent, stays, truncations, is_worker_silent) =
            Default::default();
        Real {
            management,
            scan_faults,
            lifetime,
            scan_time,
            changes,
            faults,
            handed_out,
            sent,
            stays,
            truncations,
            is_worker_silent,
        }
    }

    /// Replaces the cluster that this thread has started last by an empty one of the same name.
    pub fn begin_anew() {
        CLUSTERS.with_borrow(|clusters| {
            clusters[0].1.done(&["stop"]);
            for node in ["mgm1", "data1"] {
                std::fs::remove_dir_all(clusters[0].1.file(node)).unwrap();
                clusters[0].1.done(&["restart", node]);
            }
        });
    }

    /// Connects as the API node. The client gets a thread of its own, because requests from its thread would bypass the relay.
    pub async fn start(self) -> Handle {
        let (sender, receiver) = oneshot::channel();
        twofold_runtime::thread::spawn("client", move || async move {
            let mut lifetime = self.lifetime.clone();
            assert!(sender.send(self.connect().await).is_ok());
            lifetime.changed().await.unwrap_err();
        })
        .unwrap();
        receiver.await.unwrap()
    }

    async fn connect(mut self) -> Handle {
        let found = Found::find_blocking(
            &[self.management.clone()],
            &Credentials::default(),
            Duration::from_secs(60),
        );
        let Found { config, directory } = found.unwrap();
        let own = Endpoint::new(NodeId(21), WorkerId(0));
        let setup = Connect { own, config, directory, tables: SharedTables::new(), mailbox: Mailbox::new() };
        let (driver, client) = connect(setup, Metrics::new().driver("client"));
        spawn_local(driver.run());
        client.serving().subscribe().wait_for(|serves| *serves).await.unwrap();
        for change in self.changes.drain(..) {
            assert!(matches!(client.submit(Request::Change(change.into())).await, Answer::Catalog(_)));
        }
        let (handle, submissions) = client.intercepted(self.handed_out.clone());
        spawn_local(self.relay(submissions, client));
        handle
    }

    async fn relay(self, mut submissions: tokio::sync::mpsc::Receiver<Submission>, client: Handle) {
        while let Some(submission) = submissions.recv().await {
            let (request, reply) = match submission {
                Submission::Request(request, reply) => (request, reply),
                Submission::Abandon(handle) => {
                    let client = client.clone();
                    spawn_local(async move { client.abandon(handle) });
                    continue;
                }
            };
            let mut fault = None;
            let (requests, delay) = match unscoped(&request) {
                Request::Statement(Statement { operations, end: End::Stay, undo: false, .. })
                    if operations.count == 0 =>
                {
                    self.stays.fetch_add(1, Ordering::SeqCst);
                    (0, Duration::ZERO)
                }
                Request::Independent { operations, .. }
                | Request::Transaction { operations, .. }
                | Request::BlindTransaction(operations, _)
                | Request::Statement(Statement { operations, .. }) => {
                    (operations.count.into(), Duration::ZERO)
                }
                Request::ScanStep { .. } | Request::RangeStep(_) | Request::QueryStep(_) => {
                    fault = self.scan_faults.lock().unwrap().pop();
                    (1, self.scan_time)
                }
                Request::Change(_) => (1, Duration::ZERO),
                _ => (0, Duration::ZERO),
            };
            // A session refreshes its settings at any time, which must not use up a fault.
            if let Some(error) = fault.or_else(|| self.faults.lock().unwrap().pop_if(|_| requests > 0)) {
                reply.send(Answer::Failed(error.into()));
                continue;
            }
            let truncation = self.truncations.lock().unwrap().pop_if(|_| requests > 0);
            if let Some(name) = truncation {
                client.submit(Request::Change(CatalogChange::TruncateTable(name.into()).into())).await;
            }
            let (client, sent) = (client.clone(), self.sent.clone());
            let is_worker_silent = self.is_worker_silent.load(Ordering::SeqCst);
            spawn_local(async move {
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                let mut answer = client.submit(request).await;
                if let (Answer::Inspected(inspected), true) = (&mut answer, is_worker_silent) {
                    inspected.reports.values_mut().take(1).for_each(|report| *report = None);
                }
                let rows = match &answer {
                    Answer::Query(step) => Reply::decode(&step.reply).map_or(0, |reply| reply.rows.len()),
                    other => rows_in(other),
                };
                let mut sent = sent.lock().unwrap();
                (sent.requests, sent.rows) = (sent.requests + requests, sent.rows + rows);
                reply.send(answer);
            });
        }
    }
}

fn unscoped(request: &Request) -> &Request {
    if let Request::Within(_, inner) = request { unscoped(inner) } else { request }
}
