//! Group commit for a busy key.
//!
//! A write holds its key's lock for a round trip to the replicas. So a thread has one autocommit write of a key in flight,
//! and the commands that arrive meanwhile form the next one.

use std::{cell::RefCell, collections::VecDeque, rc::Rc};

use futures_channel::oneshot;
use hashbrown::HashTable;
use smallvec::SmallVec;
use twofold_cluster_client::request::{Dependency, Operations, Options, Request, Results};
use twofold_proto::{
    error::{Error, ErrorCode},
    operation::{LockMode, reply::LONG_RESULTS_BYTES_MAX},
    placement::KeyHash,
};
use twofold_redis::operation::{Outcome, Program, RESULT_OVERHEAD, Target, Task};

use super::{Engine, Stop, stop::results};

/// The size of a combined write. That many integer replies are within what replicas retain for a failover.
const COMMANDS_MAX: usize = 1000;
const BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Lanes(RefCell<HashTable<Lane>>);

/// A key with a write in flight.
struct Lane {
    id: LaneId,
    queue: VecDeque<Follower>,
}

#[derive(Clone, PartialEq)]
struct LaneId {
    hash: u64,
    target: Target,
    key: SmallVec<[u8; 64]>,
}

struct Follower {
    commands: Vec<u8>,
    count: usize,
    turn: oneshot::Sender<Turn>,
}

enum Turn {
    /// The follower sends the next write, starting with its own commands.
    Lead(Lead, Vec<u8>),
    /// The leader may not have waited for the disks yet.
    Done(Result<(Share, Dependency), Stop>),
}

/// The result of a combined write, and the offset of one caller's replies in it.
pub(super) type Share = (Rc<Results>, usize);

/// The right to write a key. Dropping it passes it on.
struct Lead(Rc<Lanes>, LaneId);

impl Lead {
    fn with_queue<T>(&self, change: impl FnOnce(&mut VecDeque<Follower>) -> T) -> T {
        let mut lanes = self.0.0.borrow_mut();
        change(&mut lanes.find_mut(self.1.hash, |lane| lane.id == self.1).expect("a led lane exists").queue)
    }
}

impl Drop for Lead {
    fn drop(&mut self) {
        let mut lanes = self.0.0.borrow_mut();
        let Ok(mut lane) = lanes.find_entry(self.1.hash, |lane| lane.id == self.1) else { return };
        match std::iter::from_fn(|| lane.get_mut().queue.pop_front()).find(|next| !next.turn.is_canceled()) {
            Some(next) => {
                drop(lanes);
                _ = next.turn.send(Turn::Lead(Lead(self.0.clone(), self.1.clone()), next.commands));
            }
            None => _ = lane.remove(),
        }
    }
}

impl Engine {
    /// Runs `count` encoded commands on a key as one autocommit write, possibly with those of other connections.
    pub(super) async fn write_key(
        &self,
        target: Target,
        (key, hash): (&[u8], KeyHash),
        commands: Vec<u8>,
        count: usize,
    ) -> Result<Share, Stop> {
        let id = LaneId { hash: hash.index_seed(), target, key: SmallVec::from_slice(key) };
        let entered =
            match self.lanes.0.borrow_mut().entry(id.hash, |lane| lane.id == id, |lane| lane.id.hash) {
                hashbrown::hash_table::Entry::Occupied(lane) => {
                    let (turn, receiver) = oneshot::channel();
                    lane.into_mut().queue.push_back(Follower { commands, count, turn });
                    Err(receiver)
                }
                hashbrown::hash_table::Entry::Vacant(entry) => {
                    entry.insert(Lane { id: id.clone(), queue: VecDeque::new() });
                    Ok(commands)
                }
            };
        let (lead, mut commands, mut most) = match entered {
            Ok(commands) => (Lead(self.lanes.clone(), id), commands, count),
            Err(receiver) => match receiver.await {
                Ok(Turn::Lead(lead, commands)) => (lead, commands, COMMANDS_MAX),
                Ok(Turn::Done(done)) => {
                    let (share, dependency) = done?;
                    if dependency.must_wait() {
                        self.cluster().depend_on(dependency).await?;
                    }
                    return Ok(share);
                }
                Err(_) => return Err(Error::new(ErrorCode::OutcomePending, "the write was abandoned").into()),
            },
        };
        let own_bytes = commands.len();
        loop {
            let (mut followers, mut total) = (Vec::new(), count);
            commands.truncate(own_bytes);
            while total < most
                && let Some(next) = lead.with_queue(|queue| {
                    queue.pop_front_if(|next| {
                        total + next.count <= most && commands.len() + next.commands.len() <= BYTES_MAX
                    })
                })
            {
                commands.extend_from_slice(&next.commands);
                total += next.count;
                followers.push(next);
            }
            let mut all = Vec::with_capacity(8 + commands.len());
            self.options(target.0).encode(&mut all);
            all.extend_from_slice(&commands);
            let mut operations =
                Operations { count: 1, bytes: Vec::with_capacity(64 + key.len() + commands.len()) };
            let reply_limit = LONG_RESULTS_BYTES_MAX - RESULT_OVERHEAD;
            let program =
                Program { commands: &all, reply_limit, ..Program::new(Task::Run, self.cluster().time().0) };
            program.encode(target, (key, hash), LockMode::Exclusive, &mut operations.bytes);
            let answer =
                self.cluster().submit(Request::Independent { operations, options: Options::default() }).await;
            let dependency =
                if followers.is_empty() { Dependency::default() } else { self.cluster().dependency() };
            most = match results(answer)
                .and_then(|results| distribute(Rc::new(results), dependency, count, &mut followers))
            {
                Ok(Ok(share)) => {
                    let misses = Outcome::parse(share.0.get(0)?)?.misses();
                    self.hooks(target.0)
                        .filter(|_| misses > 0)
                        .inspect(|hooks| hooks.count_reads(0, misses.into()));
                    return Ok(share);
                }
                Ok(Err(fit)) => fit,
                Err(stop) if stop.is_about_size() && !followers.is_empty() => count,
                Err(stop) => {
                    followers
                        .into_iter()
                        .for_each(|follower| _ = follower.turn.send(Turn::Done(Err(stop.clone()))));
                    return Err(stop);
                }
            };
            lead.with_queue(|queue| {
                followers.into_iter().rev().for_each(|follower| queue.push_front(follower))
            });
            if most < count {
                return Err(Stop::overflow());
            }
        }
    }
}

/// Gives the followers their replies, and returns the leader's. After an overflow, returns how many commands would fit.
fn distribute(
    results: Rc<Results>,
    dependency: Dependency,
    mut skipped: usize,
    followers: &mut Vec<Follower>,
) -> Result<Result<Share, usize>, Stop> {
    let result = results.get(0)?;
    let mut replies = match Outcome::parse(result)? {
        Outcome::Overflow(fit) => return Ok(Err(fit as usize)),
        outcome => outcome.replies().ok_or_else(Stop::overflow)?,
    };
    let first = result.len() - replies.rest().len();
    for follower in followers.drain(..) {
        (0..std::mem::replace(&mut skipped, follower.count)).try_for_each(|_| replies.block().map(drop))?;
        let share = (results.clone(), result.len() - replies.rest().len());
        _ = follower.turn.send(Turn::Done(Ok((share, dependency))));
    }
    Ok(Ok((results, first)))
}
