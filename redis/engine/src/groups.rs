//! Group commit for scripts that share keys.
//!
//! A script holds its locks until its commit, so those with a common key could only run one after another, at several round trips
//! each. Instead, the scripts that arrive while one of them runs wait here, and then run together in one transaction.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

use futures_channel::oneshot;

/// The most jobs in a group, unless one caller brings more.
const GROUP_JOBS: usize = 64;

/// How callers share the queues. A server shares them between its threads, with a lock that this crate must not use.
pub trait Sharing {
    /// A handle to a value.
    type Shared<T>: Clone;
    /// The first handle to a value.
    fn share<T>(value: T) -> Self::Shared<T>;
    /// Has exclusive access to a value for a moment.
    fn with<T, U>(shared: &Self::Shared<T>, access: impl FnOnce(&mut T) -> U) -> U;
}

/// The callers are on one thread.
pub struct OneThread;

impl Sharing for OneThread {
    type Shared<T> = Rc<RefCell<T>>;

    fn share<T>(value: T) -> Rc<RefCell<T>> {
        Rc::new(RefCell::new(value))
    }

    fn with<T, U>(shared: &Rc<RefCell<T>>, access: impl FnOnce(&mut T) -> U) -> U {
        access(&mut shared.borrow_mut())
    }
}

/// The jobs that wait for others. `J` is a job and `R` its result.
pub struct Groups<J, R, S: Sharing = OneThread>(S::Shared<Queues<J, R, S>>);

type QueueId = u64;

/// Each running group has a queue behind it.
struct Queues<J, R, S: Sharing> {
    /// The queue of the group that has claimed each key.
    claims: BTreeMap<u64, QueueId>,
    followers: BTreeMap<QueueId, VecDeque<Follower<J, R, S>>>,
    latest: QueueId,
}

impl<J, R, S: Sharing> Queues<J, R, S> {
    /// Returns the keys that were free. One that another group has claimed stays with it, and the two then meet at the key's lock.
    fn claim(&mut self, queue: QueueId, mut claims: Vec<u64>) -> Vec<u64> {
        claims
            .retain(|claim| !self.claims.contains_key(claim) && self.claims.insert(*claim, queue).is_none());
        claims
    }
}

struct Follower<J, R, S: Sharing> {
    claims: Vec<u64>,
    jobs: Vec<J>,
    turn: TurnSender<J, R, S>,
}

type TurnSender<J, R, S> = oneshot::Sender<Turn<J, R, S>>;

enum Turn<J, R, S: Sharing> {
    /// The follower runs the next group, starting with its own jobs.
    Lead(Lead<J, R, S>, Vec<J>),
    Done(Vec<R>),
}

/// The right to run a queue's next group. Dropping it passes it on.
struct Lead<J, R, S: Sharing> {
    all: S::Shared<Queues<J, R, S>>,
    queue: QueueId,
    claims: Vec<u64>,
}

impl<J, R, S: Sharing> Drop for Lead<J, R, S> {
    fn drop(&mut self) {
        let next = S::with(&self.all, |all| {
            self.claims.iter().for_each(|claim| _ = all.claims.remove(claim));
            let followers = all.followers.entry(self.queue).or_default();
            let Some(next) =
                std::iter::from_fn(|| followers.pop_front()).find(|next| !next.turn.is_canceled())
            else {
                all.followers.remove(&self.queue);
                return None;
            };
            Some(Follower { claims: all.claim(self.queue, next.claims), ..next })
        });
        // If the follower has gone meanwhile, this drops the new lead, which needs the queues again.
        if let Some(Follower { claims, jobs, turn }) = next {
            _ = turn.send(Turn::Lead(Lead { all: self.all.clone(), queue: self.queue, claims }, jobs));
        }
    }
}

/// The jobs that run in one transaction.
pub struct Group<'a, J, R, S: Sharing = OneThread> {
    lead: Lead<J, R, S>,
    jobs: Vec<J>,
    /// The index of each follower's first job.
    followers: Vec<(usize, TurnSender<J, R, S>)>,
    can_run: &'a dyn Fn(&J) -> bool,
}

impl<J, R, S: Sharing> Group<'_, J, R, S> {
    /// Its jobs, in the order in which they must run.
    pub fn jobs(&self) -> &[J] {
        &self.jobs
    }

    /// The number of jobs in the queue behind it.
    pub fn waiting(&self) -> usize {
        S::with(&self.lead.all, |all| {
            all.followers.get(&self.lead.queue).into_iter().flatten().map(|next| next.jobs.len()).sum()
        })
    }

    /// Adds the jobs that have arrived meanwhile, for example while the group waited for its locks. Returns whether there were any.
    pub fn admit(&mut self) -> bool {
        let (before, queue) = (self.jobs.len(), self.lead.queue);
        S::with(&self.lead.all, |all| {
            loop {
                let joins = |next: &mut Follower<J, R, S>| {
                    self.jobs.len() + next.jobs.len() <= GROUP_JOBS && next.jobs.iter().all(self.can_run)
                };
                let Some(next) = all.followers.get_mut(&queue).and_then(|all| all.pop_front_if(joins)) else {
                    return self.jobs.len() > before;
                };
                self.lead.claims.extend(all.claim(queue, next.claims));
                self.followers.push((self.jobs.len(), next.turn));
                self.jobs.extend(next.jobs);
            }
        })
    }
}

impl<J, R, S: Sharing> Default for Groups<J, R, S> {
    fn default() -> Self {
        Groups(S::share(Queues { claims: BTreeMap::new(), followers: BTreeMap::new(), latest: 0 }))
    }
}

impl<J, R, S: Sharing> Groups<J, R, S> {
    /// Runs jobs in order, in a group with those of other callers that share one of the `claims`.
    ///
    /// A claim is the hash of a key, and of whatever else the jobs of a group must have in common. The caller that leads a group
    /// takes only the waiting jobs that it `can_run`, and its `execute` returns a result for each job of the group. `None`
    /// means that the leader has gone, so the outcome is unknown.
    pub async fn run(
        &self,
        claims: Vec<u64>,
        jobs: Vec<J>,
        can_run: impl Fn(&J) -> bool,
        execute: impl AsyncFnOnce(&mut Group<'_, J, R, S>) -> Vec<R>,
    ) -> Option<Vec<R>> {
        let (turn, receiver) = oneshot::channel();
        let first = S::with(&self.0, |all| match claims.iter().find_map(|claim| all.claims.get(claim)) {
            Some(&queue) => {
                all.followers.entry(queue).or_default().push_back(Follower { claims, jobs, turn });
                None
            }
            None => {
                all.latest += 1;
                let (queue, claims) = (all.latest, all.claim(all.latest, claims));
                Some((Lead { all: self.0.clone(), queue, claims }, jobs))
            }
        });
        let (lead, jobs) = match first {
            Some(first) => first,
            None => match receiver.await.ok()? {
                Turn::Lead(lead, jobs) => (lead, jobs),
                Turn::Done(results) => return Some(results),
            },
        };
        let mut group = Group { lead, jobs, followers: Vec::new(), can_run: &can_run };
        group.admit();
        let mut results = execute(&mut group).await;
        for (first, turn) in group.followers.into_iter().rev() {
            _ = turn.send(Turn::Done(results.split_off(first)));
        }
        Some(results)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        future::poll_fn,
        task::{Context, Poll, Waker},
    };

    use super::*;
    use crate::Pending;

    #[test]
    fn jobs_that_share_a_key_run_in_one_group() {
        let (groups, executed, is_open) =
            (Groups::<u64, u64>::default(), RefCell::new(Vec::new()), Cell::new(false));
        let execute = async |group: &mut Group<'_, u64, u64>| {
            poll_fn(|_| if is_open.get() { Poll::Ready(()) } else { Poll::Pending }).await;
            if group.jobs() == [3] {
                assert!(group.admit());
            }
            executed.borrow_mut().push(group.jobs().to_vec());
            group.jobs().iter().map(|job| 10 * job).collect()
        };
        let callers = [(1, 7), (2, 7), (3, 8), (4, 7), (5, 8), (6, 8)];
        let mut running: Vec<Pending<'_, Option<Vec<u64>>>> = callers
            .map(|(job, key)| Box::pin(groups.run(vec![key], vec![job], |_| true, execute)) as _)
            .into();
        let mut outcomes = Vec::new();
        while !running.is_empty() {
            running.retain_mut(|caller| {
                match caller.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(Some(numbers)) => {
                        outcomes.extend(numbers);
                        false
                    }
                    _ => true,
                }
            });
            is_open.set(true);
        }
        assert_eq!(*executed.borrow(), [vec![1], vec![2, 4], vec![3, 5, 6]]);
        assert_eq!(outcomes, [10, 20, 30, 40, 50, 60]);
        assert!(groups.0.borrow().claims.is_empty() && groups.0.borrow().followers.is_empty());
    }
}
