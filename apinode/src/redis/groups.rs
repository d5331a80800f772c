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

/// The jobs of one thread that wait for others. `J` is a job and `R` its result.
pub struct Groups<J, R>(Rc<Claims<J, R>>);

/// The queue behind the running group that has claimed each key.
type Claims<J, R> = RefCell<BTreeMap<u64, Rc<Queue<J, R>>>>;
type Queue<J, R> = RefCell<VecDeque<Follower<J, R>>>;

struct Follower<J, R> {
    claims: Vec<u64>,
    jobs: Vec<J>,
    turn: oneshot::Sender<Turn<J, R>>,
}

enum Turn<J, R> {
    /// The follower runs the next group, starting with its own jobs.
    Lead(Lead<J, R>, Vec<J>),
    Done(Vec<R>),
}

/// The right to run a queue's next group. Dropping it passes it on.
struct Lead<J, R> {
    all: Rc<Claims<J, R>>,
    queue: Rc<Queue<J, R>>,
    claims: Vec<u64>,
}

impl<J, R> Lead<J, R> {
    fn new(all: Rc<Claims<J, R>>, queue: Rc<Queue<J, R>>, claims: Vec<u64>) -> Lead<J, R> {
        let mut lead = Lead { all, queue, claims: Vec::new() };
        lead.claim(claims);
        lead
    }

    /// A key that another group has claimed stays with it. The two then meet at the key's lock.
    fn claim(&mut self, mut claims: Vec<u64>) {
        let mut all = self.all.borrow_mut();
        claims.retain(|claim| !all.contains_key(claim) && all.insert(*claim, self.queue.clone()).is_none());
        self.claims.append(&mut claims);
    }
}

impl<J, R> Drop for Lead<J, R> {
    fn drop(&mut self) {
        self.claims.iter().for_each(|claim| _ = self.all.borrow_mut().remove(claim));
        let next =
            std::iter::from_fn(|| self.queue.borrow_mut().pop_front()).find(|next| !next.turn.is_canceled());
        if let Some(Follower { claims, jobs, turn }) = next {
            _ = turn.send(Turn::Lead(Lead::new(self.all.clone(), self.queue.clone(), claims), jobs));
        }
    }
}

/// The jobs that run in one transaction.
pub struct Group<'a, J, R> {
    lead: Lead<J, R>,
    jobs: Vec<J>,
    /// The index of each follower's first job.
    followers: Vec<(usize, oneshot::Sender<Turn<J, R>>)>,
    can_run: &'a dyn Fn(&J) -> bool,
}

impl<J, R> Group<'_, J, R> {
    /// Its jobs, in the order in which they must run.
    pub fn jobs(&self) -> &[J] {
        &self.jobs
    }

    /// Adds the jobs that have arrived meanwhile, for example while the group waited for its locks. Returns whether there were any.
    pub fn admit(&mut self) -> bool {
        let before = self.jobs.len();
        loop {
            let joins = |next: &mut Follower<J, R>| {
                self.jobs.len() + next.jobs.len() <= GROUP_JOBS && next.jobs.iter().all(self.can_run)
            };
            let Some(next) = self.lead.queue.borrow_mut().pop_front_if(joins) else {
                return self.jobs.len() > before;
            };
            self.lead.claim(next.claims);
            self.followers.push((self.jobs.len(), next.turn));
            self.jobs.extend(next.jobs);
        }
    }
}

impl<J, R> Default for Groups<J, R> {
    fn default() -> Self {
        Groups(Rc::default())
    }
}

impl<J, R> Groups<J, R> {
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
        execute: impl AsyncFnOnce(&mut Group<'_, J, R>) -> Vec<R>,
    ) -> Option<Vec<R>> {
        let busy = claims.iter().find_map(|claim| self.0.borrow().get(claim).cloned());
        let (lead, jobs) = match busy {
            None => (Lead::new(self.0.clone(), Rc::default(), claims), jobs),
            Some(queue) => {
                let (turn, receiver) = oneshot::channel();
                queue.borrow_mut().push_back(Follower { claims, jobs, turn });
                drop(queue);
                match receiver.await.ok()? {
                    Turn::Lead(lead, jobs) => (lead, jobs),
                    Turn::Done(results) => return Some(results),
                }
            }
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
    use crate::redis::Pending;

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
        assert!(groups.0.borrow().is_empty());
    }
}
