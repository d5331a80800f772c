//! A connection: one thread that runs a Rust client and the calls in the background.

use std::{
    mem::MaybeUninit,
    pin::Pin,
    ptr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    runtime,
    sync::{mpsc, oneshot},
    task::spawn_local,
};
use twofold_client::{Builder, Cluster, Durability, ErrorCode, Token, TransactionOutcome};
use twofold_expr::program::RowExpressions;

use crate::{Call, Error, Handle, Object, Result, handle::lock};

/// How to connect. Empty strings and zeros select the defaults.
#[derive(Clone, Default, Debug)]
pub struct Options {
    /// Management nodes, as `host` or `host:port`, separated by commas.
    pub addresses: String,
    /// The directory of the client's certificate.
    pub tls: String,
    /// The file with the cluster's secret.
    pub secret_file: String,
    /// The client's availability zone.
    pub zone: String,
    /// How long to wait for a cluster that serves.
    pub connect_timeout_ms: u32,
    /// How long a request is retried.
    pub timeout_ms: u32,
    /// When commits are acknowledged; `None` leaves that to the tables and the cluster.
    pub durability: Option<Durability>,
    /// See [`Cluster::skipping_triggers`].
    pub skip_triggers: bool,
}

impl Options {
    /// The choice that the bindings pass as 0 (none), 1 (disk) or 2 (memory).
    ///
    /// # Errors
    /// For any other number.
    pub fn durability_of(number: u8) -> Result<Option<Durability>> {
        let choice =
            [None, Some(Durability::Disk), Some(Durability::Memory)].get(usize::from(number)).copied();
        choice.ok_or_else(|| Error::misuse(format!("{number} is not a valid durability")))
    }

    fn builder(&self) -> Builder {
        let mut builder = Cluster::builder(self.addresses.split(',').map(str::trim)).zone(&self.zone);
        if !self.tls.is_empty() {
            builder = builder.tls(&self.tls);
        }
        if !self.secret_file.is_empty() {
            builder = builder.secret_file(&self.secret_file);
        }
        if self.connect_timeout_ms > 0 {
            builder = builder.patience(Duration::from_millis(self.connect_timeout_ms.into()));
        }
        if self.timeout_ms > 0 {
            builder = builder.deadline(Duration::from_millis(self.timeout_ms.into()));
        }
        builder
    }
}

/// Keeps the thread running. The connection and each call in flight have a reference.
pub(crate) struct Live {
    pub cluster: Cluster,
    pub runtime: runtime::Handle,
    has_failed: Arc<AtomicBool>,
    /// Tasks for the thread, which ends when this is dropped. Tokio would run tasks that another thread has spawned one at a time,
    /// each with its own write to the socket.
    pub tasks: mpsc::UnboundedSender<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Live {
    /// Whether the client has panicked.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }
}

/// A connection to a cluster.
pub struct Connection {
    /// With a channel that closes when the thread has ended. `None` once it is closed.
    open: Mutex<Option<(Arc<Live>, oneshot::Receiver<()>)>>,
}

impl Object for Connection {
    const NAME: &str = "connection";
}

impl Connection {
    /// Connects, and waits until the cluster serves.
    pub fn open(options: Options) -> Call<Connection> {
        Call::new(None, async move {
            let (sender, connected) = oneshot::channel();
            twofold_runtime::thread::spawn("twofold", move || serve(options, sender))
                .map_err(|error| Error::new(ErrorCode::TooMany, format!("cannot start a thread: {error}")))?;
            let failed =
                |_| Error::new(ErrorCode::TooMany, "cannot start the client; check the limit on open files");
            connected.await.map_err(failed)?
        })
    }

    /// A connection without a thread, for [`Cluster::by_hand`].
    pub fn by_hand(cluster: Cluster, runtime: runtime::Handle) -> Connection {
        let (tasks, ended) = (mpsc::unbounded_channel().0, oneshot::channel().1);
        let live = Live { cluster, runtime, has_failed: Arc::default(), tasks };
        Connection { open: Mutex::new(Some((Arc::new(live), ended))) }
    }

    /// Refuses new calls, waits for those in flight, and rolls back open transactions. An invalid handle is ignored.
    pub fn close(handle: Handle) -> Call<()> {
        let Ok(connection) = handle.get::<Connection>() else { return Call::ready(Ok(())) };
        handle.release();
        let ended = lock(&connection.open).take().map(|(_, ended)| ended);
        Call::new(None, async move {
            if let Some(ended) = ended {
                _ = ended.await;
            }
            Ok(())
        })
    }

    /// The outcome of the commit that an [`Error::token`] names.
    pub fn status(&self, token: &[u8]) -> Result<Call<TransactionOutcome>> {
        let token = Token::from_bytes(token)?;
        self.call(|live| async move { Ok(live.cluster.status(&token).await?) })
    }

    pub(crate) fn live(&self) -> Result<Arc<Live>> {
        match &*lock(&self.open) {
            Some((live, _)) if live.has_failed() => {
                Err(Error::new(ErrorCode::Internal, "the client has stopped after a panic; connect again"))
            }
            Some((live, _)) => Ok(live.clone()),
            None => Err(Error::misuse("the connection is closed")),
        }
    }

    pub(crate) fn call<T, F>(&self, request: impl FnOnce(Arc<Live>) -> F) -> Result<Call<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let live = self.live()?;
        Ok(Call::new(Some(live.clone()), request(live)))
    }
}

async fn serve(options: Options, connected: oneshot::Sender<Result<Connection>>) {
    block_signals();
    let cluster =
        match options.builder().connect_here_with(Some(|| Box::new(RowExpressions::default()))).await {
            Ok(cluster) if let Some(durability) = options.durability => cluster.with_durability(durability),
            Ok(cluster) => cluster,
            Err(error) => return drop(connected.send(Err(error.into()))),
        };
    let cluster = if options.skip_triggers { cluster.skipping_triggers() } else { cluster };
    let ((tasks, mut started), (_running, ended)) = (mpsc::unbounded_channel(), oneshot::channel());
    let (has_failed, runtime) = (Arc::new(AtomicBool::new(false)), runtime::Handle::current());
    let live = Live { cluster: cluster.clone(), runtime, has_failed: has_failed.clone(), tasks };
    drop(connected.send(Ok(Connection { open: Mutex::new(Some((Arc::new(live), ended))) })));
    let run_tasks = async {
        while let Some(task) = started.recv().await {
            spawn_local(task);
        }
    };
    tokio::select! {
        () = run_tasks => cluster.close().await,
        () = cluster.ended() => has_failed.store(true, Ordering::Release),
    }
}

/// Leaves signals to the application's threads. Above all, writing to a failed node must not end a C program with SIGPIPE.
#[expect(unsafe_code, reason = "the standard library has no signal masks")]
fn block_signals() {
    let mut signals = MaybeUninit::uninit();
    // SAFETY: `sigfillset` initializes the set before it is read, and the mask affects only this thread and those that it starts.
    unsafe {
        libc::sigfillset(signals.as_mut_ptr());
        for fault in [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE] {
            libc::sigdelset(signals.as_mut_ptr(), fault);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, signals.as_ptr(), ptr::null_mut());
    }
}
