//! Runs the scripts of several connections, or of one pipeline, in one transaction. See [`Groups`].

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use twofold_cluster_client::request::Dependency;
use twofold_proto::error::{Error, ErrorCode};
use twofold_redis::resp::{Output, Protocol};
use twofold_redis::spec::{Args, Command};
use twofold_redis_engine::{Group, Groups, Habits, Sharing, Stop, Transaction};
use twofold_redis_lua::{lock, source::Script};
use twofold_sql_accounts::account::Identity;

use super::calls::may_write;
use super::{Attempt, Invocation};
use crate::{
    memory::{BufferMemory, SMALL_BUFFER},
    multi::Runner,
    session::Session,
};

/// The scripts of one pipeline that are submitted together.
const PIPELINED_JOBS: usize = 32;
/// A script with more declared keys, or larger arguments, runs on its own.
const KEYS_MAX: usize = 64;
const ARGUMENT_BYTES_MAX: usize = 256 << 10;
/// The scripts whose habits a thread remembers.
const HABITS_MAX: usize = 1024;

/// The scripts of a node that wait for each other. With a queue for each thread, the groups would be smaller, and would take turns at
/// their keys' locks.
#[derive(Default)]
pub(crate) struct Scheduler {
    groups: Groups<Job, Outcome, AllThreads>,
    hasher: RandomState,
}

struct AllThreads;

impl Sharing for AllThreads {
    type Shared<T> = Arc<Mutex<T>>;

    fn share<T>(value: T) -> Arc<Mutex<T>> {
        Arc::new(Mutex::new(value))
    }

    fn with<T, U>(shared: &Arc<Mutex<T>>, access: impl FnOnce(&mut T) -> U) -> U {
        access(&mut lock(shared))
    }
}

/// What a thread has learned from the scripts that it has run, by [`Job::habits`].
#[derive(Default)]
pub(crate) struct KnownHabits(RefCell<BTreeMap<u64, Rc<RefCell<Habits>>>>);

/// A call of a script, which a connection of any thread may run.
struct Job {
    script: Arc<Script>,
    by_digest: bool,
    /// The keys, and then the arguments.
    words: Vec<Vec<u8>>,
    keys: usize,
    protocol: Protocol,
    /// Identifies the calls that are likely to behave alike.
    habits: u64,
    /// The user and the database, which the leader of its group must share.
    caller: Arc<(Identity, u8)>,
}

#[derive(Clone)]
enum Outcome {
    /// The group's leader may not have waited for the disks yet.
    Replied(Vec<u8>, Dependency),
    Failed(Stop),
    /// The group was rolled back, so the script must run on its own.
    Returned,
}

impl Scheduler {
    /// Libraries use one script for all of their queues, and name the queue in the first key.
    fn habits_of(&self, db: u8, invocation: &Invocation<'_>) -> u64 {
        let first: Vec<u8> = invocation
            .keys
            .first()
            .into_iter()
            .flat_map(|key| key.iter().copied())
            .filter(|byte| !byte.is_ascii_digit())
            .collect();
        self.hasher.hash_one((&invocation.script.sha, db, first))
    }
}

impl KnownHabits {
    fn of(&self, job: &Job) -> Rc<RefCell<Habits>> {
        let (id, mut all) = (job.habits, self.0.borrow_mut());
        if all.len() >= HABITS_MAX && !all.contains_key(&id) {
            all.pop_first();
        }
        all.entry(id).or_default().clone()
    }
}

impl Job {
    /// Calls `visit` with each key to lock before it runs.
    fn each_key(&self, known: &KnownHabits, mut visit: impl FnMut(&[u8])) {
        self.words[..self.keys].iter().for_each(|key| visit(key));
        known
            .of(self)
            .borrow()
            .usual_keys(&self.words[..self.keys])
            .filter(|(db, _)| *db == self.caller.1)
            .for_each(|(_, key)| visit(&key));
    }
}

async fn lock_keys(tx: &mut Transaction<'_>, db: u8, jobs: &[Job], known: &KnownHabits) -> Result<(), Stop> {
    let mut keys = BTreeSet::new();
    for job in jobs {
        job.each_key(known, |key| {
            if !keys.contains(key) {
                keys.insert(key.to_vec());
            }
        });
    }
    tx.lock(keys.iter().map(|key| (db, &key[..], true))).await
}

/// Whether a command may run in a group.
pub(crate) fn is_eval(command: &Command<'_>) -> bool {
    matches!(command.spec.name, "eval" | "evalsha")
}

impl Session {
    /// Runs the first of some [scripts](is_eval), and any that can accompany it. Returns how many were answered. An error is the
    /// reply to the first.
    pub(crate) async fn run_scripts(&mut self, commands: &[Command<'_>]) -> Result<usize, Stop> {
        let outcomes = self.run_grouped(commands).await?;
        for (index, outcome) in outcomes.iter().enumerate() {
            let result = match outcome {
                Outcome::Replied(reply, dependency) => {
                    let safe = match dependency.must_wait() {
                        true => self.thread.engine.cluster().depend_on(*dependency).await,
                        false => Ok(()),
                    };
                    safe.map(|()| self.output.bytes.extend_from_slice(reply)).map_err(Stop::from)
                }
                Outcome::Failed(stop) => Err(stop.clone()),
                Outcome::Returned => Box::pin(self.transact(&commands[index..=index], &[], false)).await,
            };
            result.unwrap_or_else(|stop| self.fail(&stop));
            if self.is_closing() {
                break;
            }
        }
        Ok(outcomes.len())
    }

    async fn run_grouped(&self, commands: &[Command<'_>]) -> Result<Vec<Outcome>, Stop> {
        let (scheduler, user) = (&self.thread.server.scripts, self.user()?);
        let (caller, mut jobs, mut claims) =
            (Arc::new((user.identity.clone(), self.db)), Vec::new(), Vec::new());
        // Tracking must know which connection reads and writes a key.
        let can_group = self.tracker.is_none() && may_write(|command| user.permit(self.db, command));
        for command in commands.iter().take(if can_group { PIPELINED_JOBS } else { 0 }) {
            let is_small = |invocation: &Invocation<'_>| {
                invocation.keys.len() <= KEYS_MAX && invocation.bytes() <= ARGUMENT_BYTES_MAX
            };
            let invocation = Invocation::resolve(&self.thread.engine, command).await.ok();
            let Some(invocation) =
                invocation.filter(|own| !own.read_only && is_small(own) && own.script.suits_fiber())
            else {
                break;
            };
            let job = Job {
                habits: scheduler.habits_of(self.db, &invocation),
                words: command.args[3..].iter().map(|word| word.to_vec()).collect(),
                keys: invocation.keys.len(),
                protocol: self.output.protocol,
                by_digest: invocation.by_digest,
                script: invocation.script,
                caller: caller.clone(),
            };
            job.each_key(&self.thread.habits, |key| {
                claims.push(scheduler.hasher.hash_one((&user.identity.account.user, self.db, key)))
            });
            jobs.push(job);
        }
        if jobs.is_empty() {
            return Ok(vec![Outcome::Returned]);
        }
        let (own, db) = &*caller;
        let can_run = |job: &Job| matches!(&*job.caller, (other, its) if its == db && other.account == own.account && other.grants == own.grants);
        let outcomes =
            scheduler.groups.run(claims, jobs, can_run, async |group| self.execute_group(group).await).await;
        Ok(outcomes.ok_or_else(|| Error::new(ErrorCode::OutcomePending, "the script was abandoned"))?)
    }

    async fn execute_group(&self, group: &mut Group<'_, Job, Outcome, AllThreads>) -> Vec<Outcome> {
        let (attempt, running, has_misjudged) = (Attempt::default(), Cell::new(None), Cell::new(false));
        let habits = &self.thread.habits;
        let run = async |tx: &mut Transaction<'_>| {
            if tx.has_misjudged() && !has_misjudged.replace(true) {
                group.jobs().iter().for_each(|job| habits.of(job).borrow_mut().record_mistake());
            }
            let known = group.jobs().len();
            lock_keys(tx, self.db, group.jobs(), habits).await?;
            // Their keys take another request. Fewer of them had better form the next group, which runs while these clients are busy.
            if group.waiting() > known && group.admit() {
                lock_keys(tx, self.db, &group.jobs()[known..], habits).await?;
            }
            let jobs = group.jobs();
            let (mut runner, mut replies, mut memory) =
                (Runner::new(self, &attempt, true)?, Vec::new(), BufferMemory::default());
            for (index, job) in jobs.iter().enumerate() {
                running.set(Some(index));
                tx.expect_runs(jobs[index + 1..].iter().filter(|next| next.habits == job.habits).count());
                let (words, mut out): (Args<'_>, _) =
                    (job.words.iter().map(Vec::as_slice).collect(), Output::new(job.protocol));
                let (keys, arguments) = words.split_at(job.keys);
                let invocation = Invocation {
                    script: job.script.clone(),
                    keys,
                    arguments,
                    read_only: false,
                    by_digest: job.by_digest,
                };
                invocation.run(tx, self.db, &mut runner, Some(&habits.of(job)), &mut out).await?;
                memory.grow(&self.user()?.share, out.bytes.len().saturating_sub(SMALL_BUFFER))?;
                replies.push(out.bytes);
            }
            running.set(None);
            runner.publish(tx).await.map(|()| replies)
        };
        let stop = match self.thread.engine.transact(run).await {
            Ok(replies) => {
                let dependency = self.thread.engine.cluster().dependency();
                return replies.into_iter().map(|reply| Outcome::Replied(reply, dependency)).collect();
            }
            Err(stop) => stop,
        };
        // Trying each on its own would only multiply the wait for a cluster that is unavailable.
        if stop.is_in_doubt() || stop.text().starts_with("TRYAGAIN") {
            return vec![Outcome::Failed(stop); group.jobs().len()];
        }
        let mut outcomes = vec![Outcome::Returned; group.jobs().len()];
        if let Some(index) = running.get().filter(|_| attempt.is_killed.get()) {
            outcomes[index] = Outcome::Failed(stop);
        }
        outcomes
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn the_jobs_of_several_threads_run_in_one_group() {
        const THREADS: usize = 8;
        let (groups, executed) = (Groups::<usize, usize, AllThreads>::default(), AtomicUsize::new(0));
        let execute = async |group: &mut Group<'_, usize, usize, AllThreads>| {
            while group.jobs().len() < THREADS {
                group.admit();
                std::thread::yield_now();
            }
            executed.fetch_add(1, Ordering::Relaxed);
            group.jobs().iter().map(|job| 10 * job).collect()
        };
        let call = |job| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            assert_eq!(
                runtime.block_on(groups.run(vec![7], vec![job], |_| true, execute)),
                Some(vec![10 * job])
            );
        };
        std::thread::scope(|scope| (0..THREADS).for_each(|job| _ = scope.spawn(move || call(job))));
        assert_eq!(executed.into_inner(), 1);
    }
}
