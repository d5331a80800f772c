//! Hands the row operations that fire triggers to SQL sessions. Those cannot leave their tasks, whereas gRPC's futures must be `Send`.

use std::{cell::LazyCell, net::SocketAddr, pin::pin, rc::Rc, sync::Arc};

use tokio::{
    sync::{mpsc, oneshot},
    task::spawn_local,
};
use twofold_apinode_common::auth::{access::Principal, limits::Share};
use twofold_client_driver::handle::{Handle, Held};
use twofold_cluster_client::{
    request::{Answer, Operations, Options, Request, Results},
    tables::Tables,
};
use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    failure::Failure,
};
use twofold_runtime::panics::contain;
use twofold_sql_accounts::account::Identity;
use twofold_sql_runner::{NewRows, RowSession};

use crate as sql;

/// A request, the tables for which it was assembled, and what takes its answer.
type Submission = (Request, Arc<Tables>, oneshot::Sender<Answer>);

/// Opens sessions on one thread.
#[derive(Clone, Debug)]
pub struct Triggers(mpsc::UnboundedSender<Task>);

/// Dropping it rolls its transaction back, unless that is being committed.
#[derive(Debug)]
pub struct TriggerSession {
    /// Frontends bound the requests that they have not answered.
    requests: mpsc::UnboundedSender<Submission>,
    handle: Handle,
    _is_open: oneshot::Receiver<()>,
}

struct Task {
    identity: Identity,
    share: Share,
    durability: Option<Durability>,
    peer: Option<SocketAddr>,
    new_rows: NewRows,
    requests: mpsc::UnboundedReceiver<Submission>,
    is_open: oneshot::Sender<()>,
}

impl Triggers {
    /// Needs a runtime for local tasks.
    pub fn new(server: Arc<sql::Server>, handle: Handle) -> Triggers {
        let (sender, mut tasks) = mpsc::unbounded_channel::<Task>();
        spawn_local(async move {
            let thread = LazyCell::new(|| server.thread(handle));
            while let Some(task) = tasks.recv().await {
                spawn_local(task.run(Rc::clone(&thread)));
            }
        });
        Triggers(sender)
    }

    /// A session that writes rows for this user and fires their triggers.
    pub fn open(&self, user: &Principal, new_rows: NewRows) -> TriggerSession {
        let ((sender, requests), (is_open, _is_open)) = (mpsc::unbounded_channel(), oneshot::channel());
        let (identity, share, peer) =
            (user.identity.clone(), user.share.clone(), user.connection().label.peer);
        // Without its other end, the process is about to exit.
        _ = self.0.send(Task {
            identity,
            share,
            durability: user.durability,
            peer,
            new_rows,
            requests,
            is_open,
        });
        TriggerSession { requests: sender, handle: user.handle.clone(), _is_open }
    }
}

impl TriggerSession {
    /// Requests run in the order of their submission.
    pub fn submit(
        &self,
        request: Request,
        tables: Arc<Tables>,
    ) -> impl Future<Output = (Answer, Option<Held>)> + use<> {
        let ((reply, answer), handle) = (oneshot::channel(), self.handle.clone());
        _ = self.requests.send((request, tables, reply));
        async move {
            let ended = |_| {
                Answer::Failed(Error::new(ErrorCode::NoSuchTransaction, "the transaction has ended").into())
            };
            let answer = answer.await.unwrap_or_else(ended);
            let held = handle.hold(answer.result_bytes());
            (answer, Some(held))
        }
    }

    /// Runs operations, each on its own.
    pub async fn execute(
        self,
        operations: Operations,
        options: Options,
        tables: Arc<Tables>,
    ) -> (Results, Option<Held>) {
        let count = operations.count.into();
        match self.submit(Request::Independent { operations, options }, tables).await {
            (Answer::Operations(results), held) => (results, held),
            (Answer::Failed(failure), _) => (Results::failed(count, &failure), None),
            (other, _) => panic!("unexpected response to independent operations: {other:?}"),
        }
    }
}

impl Task {
    async fn run(self, thread: Rc<sql::Thread>) {
        let Task { identity, share, durability, peer, new_rows, mut requests, mut is_open } = self;
        let place = thread.server.connections.enter(peer);
        place.presence.is_of(&identity.account);
        let mut runner = thread.runner(place.presence.clone());
        runner.session.identity = identity;
        runner.session.set_node_durability(durability);
        thread.charge(&mut runner, &place.presence, Rc::new(share));
        let mut session = RowSession::new(runner, new_rows);
        loop {
            place.presence.rests(&None);
            let next = tokio::select! {
                next = requests.recv() => next,
                () = place.presence.ended() => None,
            };
            let Some((request, tables, reply)) = next else { return };
            let outcome = {
                let answer = pin!(session.run(request, &tables));
                tokio::select! {
                    biased;
                    () = is_open.closed() => return,
                    outcome = contain(answer) => outcome,
                }
            };
            let has_panicked = outcome.is_err();
            // The client may be gone.
            _ = reply.send(
                outcome.unwrap_or_else(|panicked| Answer::Failed(Failure::from(Error::from(panicked)))),
            );
            if has_panicked {
                return;
            }
        }
    }
}
