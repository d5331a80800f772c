//! Large programs, kept between the steps of a scan. Sending and compiling one can take longer than a step.

use std::{collections::VecDeque, fmt, sync::Arc};

use twofold_expr::program::Prepared;
use twofold_proto::{
    catalog::schema::Schema,
    link::links::LinkId,
    message::{QueryReq, QueryTarget},
    time::{ClusterTime, Duration, Time},
};

/// Memory of the cached programs. The newest is kept even if it is larger.
const BYTES_MAX: usize = 32 << 20;
/// An estimate of the memory of expressions and Bloom filters per encoded byte.
const GROWTH: usize = 4;
const PROGRAMS_MAX: usize = 128;
/// Clients do not report the end of a scan, so a program is dropped when it has been unused for this long.
const UNUSED_MAX: Duration = Duration::from_secs(1);

/// A program that is ready to run, and the schemas that it was compiled for.
pub(super) struct Compiled {
    pub prepared: Prepared,
    pub schema: Arc<Schema>,
    /// For each join, its table if it reads one.
    pub joined: Vec<Option<(QueryTarget, Arc<Schema>)>>,
    /// Rows expire by this time if it is later than the worker's.
    pub client_time: ClusterTime,
    /// Set if it scans a search index.
    pub search: Option<twofold_proto::search::Search>,
}

impl Compiled {
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.joined.iter().flatten().map(|(_, schema)| schema).chain([&self.schema])
    }
}

impl fmt::Debug for Compiled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "program for table {}", self.schema.name)
    }
}

#[derive(Debug)]
struct Cached {
    key: (LinkId, u64),
    compiled: Arc<Compiled>,
    bytes: usize,
    used: Time,
}

/// Programs by client and ID, least recently used first.
#[derive(Debug, Default)]
pub(super) struct Cache(VecDeque<Cached>);

impl Cache {
    pub fn get(&mut self, client: LinkId, id: u64, now: Time) -> Option<Arc<Compiled>> {
        let cached = self.0.remove(self.0.iter().position(|cached| cached.key == (client, id))?)?;
        let compiled = cached.compiled.clone();
        self.0.push_back(Cached { used: now, ..cached });
        Some(compiled)
    }

    pub fn insert(&mut self, client: LinkId, step: &QueryReq<'_>, compiled: Arc<Compiled>, now: Time) {
        let key = (client, step.program_id);
        self.0.retain(|cached| cached.key != key);
        let bytes = GROWTH * step.program.len() + compiled.prepared.joined_bytes();
        let mut total = bytes + self.0.iter().map(|cached| cached.bytes).sum::<usize>();
        while (self.0.len() >= PROGRAMS_MAX || total > BYTES_MAX)
            && let Some(evicted) = self.0.pop_front()
        {
            total -= evicted.bytes;
        }
        self.0.push_back(Cached { key, compiled, bytes, used: now });
    }

    pub fn expire(&mut self, now: Time) {
        self.0.retain(|cached| now.since(cached.used) < UNUSED_MAX);
    }
}
