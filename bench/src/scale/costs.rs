//! What things take, in µs of a core's time.

use std::{collections::BTreeMap, fmt, time::Duration};

use twofold_proto::message::Kind;

/// What a turn of a thread takes beside what its machine does. They are fitted to real processes; see `docs/reference/benchmarks.md`.
pub const SYSTEM: [(&str, f64); 3] = [
    ("waking a sleeping thread", WAKE),
    ("socket read or write, once per connection and event-loop iteration", CALL),
    ("message or frame from or to another thread of the same process", TOLD),
];
const WAKE: f64 = 22.0;
const CALL: f64 = 12.0;
const TOLD: f64 = 1.0;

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

/// Of single rows in batches. They add up to the CPU time of real workers and clients, and `--clock` gives their proportions.
pub const LOOKUP: &[Cost] = &[
    message(Kind::ReadReq, 0.95, 0.0),
    message(Kind::WriteReq, 2.5, 0.0),
    message(Kind::CommitOrd, 1.1, 0.0),
    cost(What::Confirmed, 0.6, 0.0),
    message(Kind::OperationConf, 0.6, 0.0),
    message(Kind::WriteConf, 1.1, 0.0),
];

/// Of DBT2's transactions, from `--clock`. Clients make the next statement or transaction of an answer.
pub const DBT2: &[Cost] = &[
    message(Kind::TransactionReq, 13.0, 0.042),
    message(Kind::ReadReq, 1.0, 0.0),
    message(Kind::RangeReq, 11.0, 0.0),
    message(Kind::ExecuteReq, 10.0, 0.026),
    message(Kind::ExecuteConf, 25.0, 0.0),
    message(Kind::PrepareReq, 19.0, 0.0),
    message(Kind::PrepareConf, 22.0, 0.0),
    message(Kind::DecideReq, 18.0, 0.0),
    message(Kind::DecideConf, 12.0, 0.0),
    message(Kind::WriteSetReq, 3.4, 0.0076),
    message(Kind::DecideOrd, 30.0, 0.0),
    message(Kind::CommitOrd, 6.4, 0.007),
    cost(What::Confirmed, 4.0, 0.006),
    message(Kind::TransactionConf, 70.0, 0.0),
    message(Kind::OperationConf, 2.2, 0.0),
    message(Kind::RangeConf, 45.0, 0.0),
];

/// Of lookups and ranges by index, from `--clock`.
pub const QUERIES: &[Cost] = &[
    message(Kind::RangeReq, 9.5, 0.0),
    message(Kind::ReadReq, 1.4, 0.0),
    message(Kind::RangeConf, 5.0, 0.0023),
    message(Kind::OperationConf, 3.3, 0.0),
];

/// Whatever is in no table: it is rare.
const OTHER: f64 = 1.0;

/// How the bytes of one write travel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Way {
    pub is_trunk: bool,
    /// The links that share a trunk's write also share its system calls, which are charged to the first of them.
    pub pays_call: bool,
}

impl Way {
    pub const SOCKET: Way = Way { is_trunk: false, pays_call: true };
}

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

    /// A link was read or written.
    pub fn transferred(&mut self, way: Way) {
        if way.pays_call {
            self.system(CALL);
        }
        if way.is_trunk {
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
