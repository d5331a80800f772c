//! What things take, in µs of a core's time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use twofold_proto::{ids::NodeId, message::Kind};

/// What a turn of a thread takes beside what its machine does, whatever that is. From `docs/reference/benchmarks.md`: a message there and back
/// between two threads takes 43 µs when they sleep in between, and 10 when they do not, by one read and one write each.
pub const SYSTEM: [(&str, f64); 3] = [
    ("waking a sleeping thread", WAKE),
    ("socket read or write, once per connection and event-loop iteration", CALL),
    ("message from another thread of the same process", TOLD),
];
const WAKE: f64 = 9.0;
const CALL: f64 = 2.5;
const TOLD: f64 = 0.3;

/// What it takes to handle a message, and each byte of it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Cost {
    /// What.
    pub what: What,
    /// Each.
    pub each: f64,
    /// Each byte.
    pub byte: f64,
}

/// What takes time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum What {
    /// A message is handled, with all that comes of it at once.
    Message(Kind),
    /// A write set is known to be where it was sent: its rows are put where all see them, and its client is answered.
    Confirmed,
}

impl fmt::Display for What {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            What::Message(kind) => write!(f, "{kind:?}"),
            What::Confirmed => f.write_str("write set confirmed"),
        }
    }
}

const fn cost(what: What, each: f64, byte: f64) -> Cost {
    Cost { what, each, byte }
}

const fn message(kind: Kind, each: f64, byte: f64) -> Cost {
    cost(What::Message(kind), each, byte)
}

/// Of single rows in batches. What clients have is all that they do for an operation, as `docs/reference/benchmarks.md` has it.
pub const LOOKUP: &[Cost] = &[
    message(Kind::ReadReq, 0.38, 0.0),
    message(Kind::WriteReq, 1.3, 0.0),
    message(Kind::CommitOrd, 0.55, 0.0),
    cost(What::Confirmed, 0.5, 0.0),
    message(Kind::OperationConf, 0.35, 0.0),
    message(Kind::WriteConf, 0.55, 0.0),
];

/// Of DBT2's transactions. Clients make the next statement or transaction of an answer.
pub const DBT2: &[Cost] = &[
    message(Kind::TransactionReq, 7.0, 0.022),
    message(Kind::ReadReq, 0.45, 0.0),
    message(Kind::RangeReq, 6.0, 0.0),
    message(Kind::ExecuteReq, 6.0, 0.015),
    message(Kind::ExecuteConf, 10.0, 0.0),
    message(Kind::PrepareReq, 9.0, 0.0),
    message(Kind::PrepareConf, 8.0, 0.0),
    message(Kind::DecideReq, 8.0, 0.0),
    message(Kind::DecideConf, 6.0, 0.0),
    message(Kind::WriteSetReq, 2.0, 0.0045),
    message(Kind::DecideOrd, 15.0, 0.0),
    message(Kind::CommitOrd, 5.0, 0.0055),
    cost(What::Confirmed, 4.0, 0.0063),
    message(Kind::TransactionConf, 50.0, 0.0),
    message(Kind::OperationConf, 1.5, 0.0),
    message(Kind::RangeConf, 45.0, 0.0),
];

/// Of lookups and ranges by index. They are those of [`DBT2`], except that a client only merges the reply to a range request, which
/// `--clock` shows to take about 0.8 times as long as the request.
pub const QUERIES: &[Cost] = &[
    message(Kind::RangeReq, 6.0, 0.0),
    message(Kind::ReadReq, 0.45, 0.0),
    message(Kind::RangeConf, 5.0, 0.0),
    message(Kind::OperationConf, 1.5, 0.0),
];

/// Whatever is in no table: it is rare.
const OTHER: f64 = 1.0;

/// What a turn takes.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Bill {
    /// All of it, in µs.
    pub time: f64,
    /// Of that, what is not the machine's.
    pub system: f64,
}

impl Bill {
    /// The thread had slept.
    pub fn woken(&mut self) {
        self.system(WAKE);
    }

    /// A link was read or written. Those of one `trunk` share a call, and `served` has the trunks of this turn so far.
    pub fn transferred(&mut self, trunk: Option<&NodeId>, served: &mut BTreeSet<NodeId>) {
        if trunk.is_none_or(|&node| served.insert(node)) {
            self.system(CALL);
        }
        if trunk.is_some() {
            self.told();
        }
    }

    /// Another thread has said something.
    pub fn told(&mut self) {
        self.system(TOLD);
    }

    fn system(&mut self, time: f64) {
        self.time += time;
        self.system += time;
    }

    /// Adds what is done with a frame.
    pub fn frame(&mut self, costs: &[Cost], frame: &[Done]) {
        self.time += frame.iter().map(|done| done.charged(costs)).sum::<f64>();
    }
}

/// What is done in the step with a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Done {
    /// What.
    pub what: What,
    /// How many.
    pub count: u64,
    /// Of how many bytes in all.
    pub bytes: usize,
}

impl Done {
    /// What the table has for it.
    fn charged(&self, costs: &[Cost]) -> f64 {
        let count = self.count as f64;
        match costs.iter().find(|cost| cost.what == self.what) {
            Some(cost) => cost.each * count + cost.byte * self.bytes as f64,
            None => OTHER * count,
        }
    }
}

/// What steps take by this machine's clock, by which tables are made: a frame's time is shared among what was done with it in
/// proportion to what the table says, so a table is right where it says the same.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Clocked(BTreeMap<What, Sum>);

#[derive(Clone, Copy, PartialEq, Debug, Default)]
struct Sum {
    count: u64,
    bytes: usize,
    charged: f64,
    time: f64,
}

impl Clocked {
    /// The step with this frame has taken so long.
    pub fn frame(&mut self, costs: &[Cost], frame: &[Done], time: Duration) {
        let all: f64 = frame.iter().map(|done| done.charged(costs)).sum();
        for done in frame {
            let (sum, charged) = (self.0.entry(done.what).or_default(), done.charged(costs));
            sum.count += done.count;
            sum.bytes += done.bytes;
            sum.charged += charged;
            sum.time += time.as_secs_f64() * 1e6 * charged / all;
        }
    }
}

impl fmt::Display for Clocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<20} {:>9} {:>7} {:>9} {:>9}", "µs each", "count", "bytes", "model", "clock")?;
        for (what, sum) in &self.0 {
            let each = |of: f64| of / sum.count as f64;
            let (bytes, charged, time) = (each(sum.bytes as f64), each(sum.charged), each(sum.time));
            writeln!(f, "{:<20} {:>9} {bytes:>7.0} {charged:>9.2} {time:>9.2}", what.to_string(), sum.count)?;
        }
        let sum = |of: fn(&Sum) -> f64| self.0.values().map(of).sum::<f64>() / 1000.0;
        writeln!(f, "total ms  {:>37.1} {:>9.1}", sum(|sum| sum.charged), sum(|sum| sum.time))
    }
}
