//! Query scans of a head table. A worker reads many partitions in one step, so a small database takes few requests.

use std::{collections::BTreeMap, sync::Arc};

use twofold_cluster_client::{
    query::{Query, QuerySource, StepId, StepLimits, Streams},
    request::{Request, Scope},
};
use twofold_expr::{
    expression::tree::Expr,
    program::{
        Reply,
        tree::{Output, Program},
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    placement::KeyHash,
    time::ClusterTime,
    wire::Malformed,
};
use twofold_redis::value::KeyType;

use crate::{Cluster, Stop};

const KEY: u16 = 0;
const KIND: u16 = 1;
/// Workers use the ID only to cache programs that are far longer than these.
const PROGRAM_ID: u64 = u64::MAX;
/// Up to this many rows are read to leave the expired ones out of a count.
const EXACT_COUNT_MAX: u64 = 4096;

pub(super) struct Key {
    /// See [`Streams::position_of`]. A cursor of SCAN is a position.
    pub position: u64,
    pub name: Vec<u8>,
    /// `None` if the row is damaged.
    pub kind: Option<KeyType>,
}

impl Key {
    fn new(cluster: &dyn Cluster, name: &[u8], kind: Option<KeyType>) -> Key {
        Key {
            position: Streams::position_of(&KeyHash::of(name), cluster.partitions()),
            name: name.to_vec(),
            kind,
        }
    }
}

/// The head table of a database, without the keys that have expired by `now`.
pub(crate) struct Heads<'e> {
    pub cluster: &'e dyn Cluster,
    pub schema: Arc<Schema>,
    /// The time that commands on single keys use too, so that they agree on which keys exist.
    pub now: ClusterTime,
    /// The handle of the snapshot that a [`Walk`] reads, if any.
    pub snapshot: Option<u64>,
}

/// The keys of a database from a position on, as a transaction sees them.
pub(super) struct Walk<'e> {
    cluster: &'e dyn Cluster,
    streams: Streams,
    snapshot: Option<u64>,
    step: usize,
    /// The keys whose committed rows do not count.
    own: BTreeMap<Vec<u8>, Option<KeyType>>,
    /// Keys that have not been returned yet, by position.
    ahead: BTreeMap<u64, Vec<Key>>,
}

impl<'e> Walk<'e> {
    pub fn new(
        heads: &Heads<'e>,
        own: BTreeMap<Vec<u8>, Option<KeyType>>,
        from: u64,
        step: u32,
    ) -> Result<Walk<'e>, Stop> {
        let (cluster, query) = (heads.cluster, query(heads, QuerySource::Table, &[KEY, KIND], step));
        let streams = Streams::from_position(PROGRAM_ID, query, cluster.partitions(), from)?;
        let mut ahead = BTreeMap::<u64, Vec<Key>>::new();
        let present =
            own.iter().filter(|(_, kind)| kind.is_some()).map(|(name, kind)| Key::new(cluster, name, *kind));
        present
            .filter(|key| key.position >= from)
            .for_each(|key| ahead.entry(key.position).or_default().push(key));
        Ok(Walk { cluster, streams, snapshot: heads.snapshot, step: step as usize, own, ahead })
    }

    /// Exactly the keys below this position have been returned.
    pub fn position(&self) -> u64 {
        self.streams.position().min(self.ahead.keys().next().copied().unwrap_or(Streams::END))
    }

    /// The next `step` keys, and any others at the position of the last. Returns fewer only at the end.
    pub async fn next(&mut self) -> Result<Vec<Key>, Stop> {
        let mut keys = Vec::new();
        loop {
            let complete = self.streams.position();
            while keys.len() < self.step
                && let Some(first) = self.ahead.first_entry().filter(|first| *first.key() < complete)
            {
                keys.extend(first.remove());
            }
            if keys.len() >= self.step {
                return Ok(keys);
            }
            let Some((id, mut request)) = self.streams.next_in_hash_order() else { return Ok(keys) };
            if let Some(snapshot) = self.snapshot {
                request = Request::Within(Scope::Snapshot(snapshot), Box::new(request));
            }
            for row in step(self.cluster, &mut self.streams, (id, request)).await?.rows.rows() {
                let [Datum::Binary(name), code] = row else { return Err(Malformed("head row").into()) };
                if !self.own.contains_key(name) {
                    let key = Key::new(
                        self.cluster,
                        name,
                        code.to_i128().and_then(|code| KeyType::of_kind(code as u8)),
                    );
                    self.ahead.entry(key.position).or_default().push(key);
                }
            }
        }
    }
}

fn query(heads: &Heads<'_>, source: QuerySource, columns: &[u16], limit: u32) -> Query {
    let columns: Vec<_> = columns.iter().map(|&at| (at, SqlType::of(heads.schema.column(at)))).collect();
    let output = Output::Rows(
        columns.iter().enumerate().map(|(at, (_, sql_type))| Expr::Column(at, *sql_type)).collect(),
    );
    let program =
        Program { columns, filter: vec![], key_filters: vec![], joins: vec![], output, strict: false };
    let mut encoded = Vec::new();
    program.encode_with_time(heads.now, &mut encoded);
    Query { schema: heads.schema.clone(), source, program: encoded, limit }
}

async fn step(
    cluster: &dyn Cluster,
    streams: &mut Streams,
    (id, request): (StepId, Request),
) -> Result<Reply, Stop> {
    // The transaction may hold locks that admitted requests wait for.
    let Some(reply) = streams.on_answer(id, cluster.submit_unmetered(request).await)? else {
        return Ok(Reply::default());
    };
    Ok(Reply::decode(&reply).map_err(|error| Error::new(ErrorCode::Internal, error.text))?)
}

/// The number of committed rows of a source. An empty sample counts a whole table without reading it.
pub(super) async fn count_rows(heads: &Heads<'_>, source: QuerySource) -> Result<u64, Stop> {
    let cluster = heads.cluster;
    let (is_sample, mut count) = (matches!(source, QuerySource::Sample { .. }), 0);
    let mut streams =
        Streams::new(PROGRAM_ID, query(heads, source, &[], 0), cluster.partitions(), StepLimits::default())?;
    while let Some(request) = streams.next_request() {
        let reply = step(cluster, &mut streams, request).await?;
        count += if is_sample { reply.examined } else { reply.rows.len() as u64 };
    }
    Ok(count)
}

/// The number of committed keys.
pub(crate) async fn count_live(heads: &Heads<'_>) -> Result<u64, Stop> {
    match count_rows(heads, QuerySource::Sample { rows: 0 }).await? {
        1..=EXACT_COUNT_MAX => count_rows(heads, QuerySource::Table).await,
        stored => Ok(stored),
    }
}
