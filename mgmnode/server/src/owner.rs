//! Between the machine and the rest of the process: its disk thread, its log, and those who wait for answers.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
};

use tokio::sync::{oneshot, watch};
use twofold_mgmnode::{
    log::LogWrite,
    node::{AdminCommand, AdminReply, Effect, Input, ManagementNode},
    notice::Notice,
    topology::{GroupLayout, HomeChange, LoadStatus, ReplicaChange},
};
use twofold_proto::{
    config::{Address, CertificateId, ClusterConfig},
    ids::NodeId,
    machine::Machine,
    time::Time,
};
use twofold_runtime::{Directory, EXIT_DO_NOT_RESTART, Mailbox, Owner, clock::wall_clock_ms, revocation};

use crate::store::Store;

/// What other threads tell the machine.
#[derive(Debug)]
pub enum Message {
    /// Writes up to this one are on disk.
    Persisted(u64),
    /// Somebody asks.
    Admin(u64, AdminCommand),
    /// Like `Admin`, for a change of the number of replicas.
    Replicas { request: u64, change: ReplicaChange, dry_run: bool },
    /// Likewise for a change of a group's home.
    Home { request: u64, change: HomeChange },
    /// Asks for the homes and the combined nodes.
    Layouts(oneshot::Sender<Vec<GroupLayout>>),
    /// Asks for the latest measured load.
    Load(oneshot::Sender<LoadStatus>),
    /// A node has presented this certificate at this address.
    Certificate(NodeId, Address, CertificateId),
    /// Milliseconds since 1970.
    WallClock(u64),
}

/// Asks the machine on behalf of people.
#[derive(Clone, Debug)]
pub struct Administration {
    mailbox: Mailbox<Message>,
    waiting: Waiting,
    next: Arc<AtomicU64>,
    /// Changes when the cluster's log does.
    logged: watch::Sender<()>,
    config: watch::Sender<Arc<ClusterConfig>>,
    token_key: watch::Sender<Option<Vec<u8>>>,
}

type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<AdminReply>>>>;

impl Administration {
    /// Asks by this mailbox.
    pub fn new(mailbox: Mailbox<Message>, config: ClusterConfig) -> Administration {
        Administration {
            mailbox,
            waiting: Waiting::default(),
            next: Arc::default(),
            logged: watch::Sender::new(()),
            config: watch::Sender::new(Arc::new(config)),
            token_key: watch::Sender::new(None),
        }
    }

    /// The key that signs requests to API nodes, once one of them has created it.
    pub fn token_key(&self) -> Option<Vec<u8>> {
        self.token_key.borrow().clone()
    }

    /// This node's file, with the current node lists.
    pub fn config(&self) -> Arc<ClusterConfig> {
        self.config.borrow().clone()
    }

    /// Says when the cluster's log has something new.
    pub fn logged(&self) -> watch::Receiver<()> {
        self.logged.subscribe()
    }

    /// The machine's answer; none if it has ended.
    pub async fn ask(&self, command: AdminCommand) -> Option<AdminReply> {
        self.request(|request| Message::Admin(request, command)).await
    }

    /// Likewise.
    pub async fn change_replicas(&self, change: ReplicaChange, dry_run: bool) -> Option<AdminReply> {
        self.request(|request| Message::Replicas { request, change, dry_run }).await
    }

    /// Likewise.
    pub async fn change_home(&self, change: HomeChange) -> Option<AdminReply> {
        self.request(|request| Message::Home { request, change }).await
    }

    /// Likewise.
    pub async fn layouts(&self) -> Option<Vec<GroupLayout>> {
        let (sender, receiver) = oneshot::channel();
        self.mailbox.send(Message::Layouts(sender)).ok()?;
        receiver.await.ok()
    }

    /// Likewise.
    pub async fn load(&self) -> Option<LoadStatus> {
        let (sender, receiver) = oneshot::channel();
        self.mailbox.send(Message::Load(sender)).ok()?;
        receiver.await.ok()
    }

    /// Reports the certificate that a node has presented on its metrics port.
    pub fn observe_certificate(&self, node: NodeId, address: Address, id: CertificateId) {
        // A machine that has ended needs it no more.
        _ = self.mailbox.send(Message::Certificate(node, address, id));
    }

    async fn request(&self, message: impl FnOnce(u64) -> Message) -> Option<AdminReply> {
        let request = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).insert(request, sender);
        if self.mailbox.send(message(request)).is_err() {
            self.waiting.lock().unwrap_or_else(PoisonError::into_inner).remove(&request);
            return None;
        }
        receiver.await.ok()
    }
}

/// Carries out what the machine wants that is not about links.
pub struct Process {
    disk: mpsc::Sender<(u64, LogWrite)>,
    waiting: Waiting,
    logged: watch::Sender<()>,
    config: watch::Sender<Arc<ClusterConfig>>,
    token_key: watch::Sender<Option<Vec<u8>>>,
    directory: Directory,
}

impl Process {
    /// With a thread of its own for the disk, which ends the process if the disk fails: a voter that forgets is worse
    /// than one that is gone.
    ///
    /// # Errors
    /// If the system cannot start the thread.
    pub fn new(
        store: Store,
        mailbox: Mailbox<Message>,
        administration: &Administration,
        directory: Directory,
    ) -> io::Result<Process> {
        // The machine knows the time before its first step.
        let _ = mailbox.send(Message::WallClock(wall_clock_ms()));
        let (disk, writes) = mpsc::channel();
        thread::Builder::new().name("disk".into()).spawn(move || serve_disk(store, &writes, &mailbox))?;
        let (waiting, logged) = (administration.waiting.clone(), administration.logged.clone());
        let (config, token_key) = (administration.config.clone(), administration.token_key.clone());
        Ok(Process { disk, waiting, logged, config, token_key, directory })
    }
}

/// Writes what comes, all that is there at once with one sync.
fn serve_disk(mut store: Store, writes: &mpsc::Receiver<(u64, LogWrite)>, mailbox: &Mailbox<Message>) {
    while let Ok(first) = writes.recv() {
        let (ids, batch): (Vec<u64>, Vec<LogWrite>) = std::iter::once(first).chain(writes.try_iter()).unzip();
        if let Err(error) = store.write(&batch) {
            tracing::error!("cannot write the metadata store, exiting: {error}");
            std::process::exit(1);
        }
        if let Some(&last) = ids.last() {
            // A machine that has ended needs it no more.
            let _ = mailbox.send(Message::Persisted(last));
        }
    }
}

impl Owner<ManagementNode> for Process {
    type Message = Message;

    fn input(message: Message) -> Input<'static> {
        match message {
            Message::Persisted(id) => Input::Persisted { id },
            Message::WallClock(millis) => Input::WallClock(millis),
            Message::Admin(request, command) => Input::Admin { request, command },
            Message::Replicas { .. }
            | Message::Home { .. }
            | Message::Layouts(_)
            | Message::Load(_)
            | Message::Certificate(..) => {
                unreachable!("`deliver` handles {message:?}")
            }
        }
    }

    fn deliver(message: Message, machine: &mut ManagementNode, now: Time, effects: &mut Vec<Effect>) {
        match message {
            Message::Replicas { request, change, dry_run } => {
                machine.change_replicas(now, request, change, dry_run, effects)
            }
            Message::Home { request, change } => machine.change_home(now, request, change, effects),
            Message::Layouts(reply) => _ = reply.send(machine.layouts(now)),
            Message::Load(reply) => _ = reply.send(machine.load_status(now)),
            Message::Certificate(node, address, id) => machine.observe_certificate(node, address, id),
            message => machine.step(now, Self::input(message), effects),
        }
    }

    fn timer() -> Input<'static> {
        Input::Timer
    }

    fn stepped(&mut self, machine: &mut ManagementNode) {
        if let Some(config) = machine.register().config() {
            revocation::refuse(&config.certificates.refused);
        }
        let key = machine.register().definitions().token_key();
        if self.token_key.borrow().as_deref() != key {
            self.token_key.send_replace(key.map(<[u8]>::to_vec));
        }
    }

    fn effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist { id, write } => {
                self.disk.send((id, write)).expect("the disk thread lives as long as the process");
            }
            Effect::Admin { request, reply } => {
                let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).remove(&request);
                if let Some(sender) = waiting {
                    // Whoever asked may have gone.
                    let _ = sender.send(reply);
                }
            }
            Effect::Notice(notice) => {
                match notice.is_warning() {
                    true => tracing::warn!("{notice}"),
                    false => tracing::info!("{notice}"),
                }
                match notice {
                    Notice::Logged(_) => self.logged.send_replace(()),
                    Notice::NodeLists { config, .. } => {
                        self.directory.publish(&config);
                        self.config.send_replace(config.into());
                    }
                    Notice::Retired(_) => std::process::exit(EXIT_DO_NOT_RESTART.into()),
                    _ => {}
                }
            }
            Effect::Link(effect) => unreachable!("the driver carries out {effect:?}"),
        }
    }
}
