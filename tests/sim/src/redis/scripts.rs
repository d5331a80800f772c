//! A script with undeclared keys, which runs in groups and with learned habits as Lua scripts do.
//!
//! It increments a counter, pushes to a list, and increments a *job* key that is named after the counter. The first jobs of a group
//! are new keys, and new members of a large set, so the transaction comes to assume that. Later ones exist.

use std::cell::{Cell, RefCell};

use twofold_redis::resp::{Output, Reply};
use twofold_redis_engine::{Engine, Group, Groups, Habits, Hooks, Stop, Transaction};

use super::{
    Shared,
    connection::{command, replies},
    oracle::{Key, element, key_name},
};

pub const COUNTER: Key = 0;
pub const LIST: Key = 1;
/// The number of job keys in a group.
pub const JOBS: i64 = 50;
const ELEMENT_BYTES: usize = 120;
const MEMBER_BYTES: usize = 500;

/// A call of the script.
#[derive(Clone, Copy)]
pub struct Job {
    pub group: usize,
    pub number: i64,
    /// Whether it takes the list before the counter, which can deadlock.
    pub is_reversed: bool,
}

/// The scripts of one client.
#[derive(Default)]
pub struct Scripts {
    groups: Groups<Job, Result<Reply, Stop>>,
    habits: RefCell<Habits>,
}

impl Scripts {
    /// Returns the counter, the length of the list, the job's count and whether it is a new member.
    pub async fn run(&self, shared: &Shared, engine: &Engine, job: Job) -> Result<Reply, Stop> {
        let has_misjudged = Cell::new(false);
        let execute = async |group: &mut Group<'_, Job, _>| {
            let replies = engine.transact(async |tx| {
                if tx.has_misjudged() && !has_misjudged.replace(true) {
                    shared.mark("a script's key was wrongly assumed to be absent");
                    self.habits.borrow_mut().record_mistake();
                }
                let usual: Vec<_> =
                    self.habits.borrow().usual_keys(&[""; 0]).map(|(db, key)| (db, key.to_vec())).collect();
                tx.lock(usual.iter().map(|(db, key)| (*db, &key[..], true))).await?;
                let mut replies = Vec::new();
                if group.admit() {
                    shared.mark("scripts ran in a group");
                }
                for (job, index) in group.jobs().iter().zip(1..) {
                    tx.expect_runs(group.jobs().len() - index);
                    replies.push(Ok(self.script(shared, tx, *job).await?));
                }
                Ok(replies)
            });
            replies.await.unwrap_or_else(|stop| vec![Err(stop); group.jobs().len()])
        };
        let results = self.groups.run(vec![job.group as u64], vec![job], |_| true, execute).await;
        results.and_then(|mut results| results.pop()).expect("no task is dropped")
    }

    async fn script(&self, shared: &Shared, tx: &mut Transaction<'_>, job: Job) -> Result<Reply, Stop> {
        let ([counter, list], value) =
            ([COUNTER, LIST].map(|key| key_name(job.group, key)), element(job.number, ELEMENT_BYTES));
        let mut used = Vec::new();
        let mut call = async |name: &'static str, key: &str, argument: &str| {
            used.push((0, key.into()));
            tx.lock_for_script((0, key.as_bytes()), name, &self.habits).await?;
            let (words, mut out) = ([name, key, argument].map(String::from), Output::default());
            if !tx.try_execute(0, &command(&words), &mut out)? {
                let before = shared.scheduler.requests.get();
                tx.execute_for_script(0, &command(&words), &self.habits, &mut out).await?;
                if shared.scheduler.requests.get() == before {
                    shared.mark("a script's command was deferred");
                }
            }
            Ok::<Reply, Stop>(replies(&out.bytes).remove(0))
        };
        let pushed = if job.is_reversed { Some(call("rpush", &list, &value).await?) } else { None };
        let count = call("incrby", &counter, "1").await?;
        let number = (count.as_integer().unwrap_or(0) - 1) % JOBS;
        let runs = call("decrby", &format!("{}:job{number}", job.group), "-1").await?;
        let added = call("sadd", &format!("{}:jobs", job.group), &element(number, MEMBER_BYTES)).await?;
        let length = match pushed {
            Some(length) => length,
            None => call("rpush", &list, &value).await?,
        };
        self.habits.borrow_mut().record_run(&[], used);
        Ok(Reply::Array(vec![count, length, runs, added]))
    }
}

/// Makes every write note its keyspace events.
pub struct NotingHooks;

impl Hooks for NotingHooks {
    fn origin(&self) -> Option<u32> {
        Some(1)
    }

    fn orders_by_key(&self) -> bool {
        false
    }

    fn count_reads(&self, _: usize, _: usize) {}

    fn written(&self, _: u8, _: &[u8], _: bool) {}
}
