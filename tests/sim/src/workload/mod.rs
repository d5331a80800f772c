//! What clients do. A workload is a set of [`users`] who each do one thing after the other; it records what they saw, and
//! judges it in the end. They see [`rows`], and go through them by [`cursor`].
//!
//! | module | what its users do | judged by |
//! |---|---|---|
//! | [`registers`] | read, write, delete, compare-and-set few rows, alone and in transactions; the values can be [`large`] | linearizability |
//! | [`lists`] | append to and read lists over many partitions, with savepoints and failing statements | serializability |
//! | [`bank`] | move money under locks | the total |
//! | [`ids`] | draw ids from a counter and store them | uniqueness |
//! | [`scans`] | insert and delete rows that others scan | each row once |
//! | [`queries`] | run query scans in tiny steps, while rows change | each row once; acknowledged writes are seen |
//! | [`remade`] | drop a table, and make it anew | no row of the dropped one |
//! | [`swaps`] | write to a name whose table is exchanged under metadata locks | no write misses a swap or spans one |
//! | [`duties`] | look at ranges under locks, change them, and look again | how many there are |
//! | [`uniques`] | give rows values of which a unique index has each once | what was acknowledged; who had what others were refused |
//! | [`snapshots`] | read snapshots in every way, while rows and indexes change | the committed history at the snapshot's epoch |
//! | [`seals`] | open and close snapshots, so that epochs advance quickly | the other workloads |
//! | [`locks`] | lock rows and ranges in order and out of order, with all lock options | no false deadlock or timeout; the total |
//! | [`range_updates`] | lock one range for update, and change its rows | no deadlock |
//! | [`bulk`] | run transactions of many slices | atomicity; the work of each turn |
//! | [`families`] | insert children while their parents are deleted or change their keys | no orphan; no lost child |
//! | [`expiry`] | write rows that expire | none comes back |

pub mod bank;
pub mod bulk;
pub mod cursor;
pub mod duties;
pub mod expiry;
pub mod families;
pub mod ids;
pub mod large;
pub mod lists;
pub mod locks;
pub mod queries;
pub mod range_updates;
pub mod registers;
pub mod remade;
pub mod replies;
pub mod rows;
pub mod scans;
pub mod seals;
pub mod snapshots;
pub mod swaps;
pub mod uniques;
pub mod users;

use std::collections::BTreeMap;

use twofold_cluster_client::{
    client::Client,
    request::{Answer, Request},
};
use twofold_proto::{
    catalog::{Table, constraint::Constraints},
    format::ClusterVersion,
    ids::Incarnation,
    message::Catalog,
    random::Random,
    time::{Duration, Time},
};

use crate::{checkers::Verdict, history::SystemRestart};

/// For how long an answered commit may be on no disk: writes are refused when that takes 2 s, and what is answered then takes
/// its time.
pub(crate) const WINDOW: Duration = Duration::from_millis(2500);

/// What a user wants.
#[derive(Debug)]
pub enum Step {
    /// An answer to this.
    Ask(Request),
    /// An answer to this single encoded operation.
    Operate(Vec<u8>),
    /// To close its snapshots, and then to rest.
    CloseSnapshot,
    /// To go on at once, or after a while: its transaction is over.
    Rest,
}

/// What a user knows.
#[derive(Debug)]
pub struct Context<'a> {
    /// True time, for the record.
    pub now: Time,
    /// True while the run draws to its end: nothing new, only questions.
    pub ending: bool,
    /// For choices.
    pub random: &'a mut Random,
    /// The user's client.
    pub session: Incarnation,
    /// What the client knows of the tables.
    pub catalog: &'a Catalog,
    /// The cluster version that the client knows.
    pub version: ClusterVersion,
    /// The client, unless it has died.
    pub client: Option<&'a Client>,
    /// The cluster's default.
    pub durability: twofold_proto::Durability,
    /// Grows; no number is used twice in a run.
    pub number: &'a mut u64,
}

/// What a table holds in the end, by the number of the row: version, and the columns but the key.
pub type Rows = BTreeMap<String, BTreeMap<u64, rows::Row>>;

/// Users with something to do.
pub trait Workload: std::fmt::Debug {
    /// The tables it needs.
    fn tables(&self) -> Vec<Table>;
    /// The constraints of one of them.
    fn constraints(&self, _table: &str) -> Constraints {
        Constraints::default()
    }
    /// What an idle user does next.
    fn next(&mut self, user: usize, context: Context<'_>) -> Step;
    /// What the user asked is answered; what it does then.
    fn answered(&mut self, user: usize, answer: Answer, context: Context<'_>) -> Step;
    /// The user's client died: no answer comes.
    fn died(&mut self, user: usize, context: Context<'_>);
    /// Whether the user owes nothing: no outcome is unknown to it.
    fn is_settled(&self, user: usize) -> bool;
    /// The cluster died as a whole and came back: what users wait for is forgotten, what they know may not be so any more.
    fn restarted(&mut self, restart: SystemRestart);
    /// How many transactions were committed.
    fn finished(&self) -> u64;
    /// The rare paths that its users have taken, and how often.
    fn marks(&self) -> &BTreeMap<&'static str, u64>;
    /// Judges what was seen, with what is there in the end.
    fn judge(&mut self, rows: &Rows, now: Time) -> Verdict;
}
