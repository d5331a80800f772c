//! `twofold redis import`: replicates a Redis into the cluster, through the cluster's Redis port.

mod cutover;
mod expiry;
mod follow;
mod load;
mod notifications;
mod rewrite;
mod skipped;
mod source;
mod spool;
mod state;
mod target;

use std::time::Duration;

use clap::Args;

pub use self::{cutover::Cutover, state::STATE_KEY};
use self::{
    follow::Follower,
    skipped::Skipped,
    source::Source,
    state::{Phase, State},
    target::Target,
};
use super::{
    connection::Connection,
    endpoint::{ClusterAccess, Endpoint, RedisAccess},
    report,
    stop::{Result, fail, retry},
};

const START_OVER: &str = "import again with --replace, which deletes the cluster's Redis keys";

/// A command and its arguments.
type Words = Vec<Vec<u8>>;

fn words(args: &[&[u8]]) -> Words {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// Copies all keys of a Redis server, then follows its writes as a replica until `twofold redis cutover`.
///
/// Do not use the cluster's Redis port before the cut-over. An interrupted import resumes when the command is run again.
#[derive(Args)]
pub struct Import {
    /// The Redis server, as `HOST[:PORT]`, or `rediss://HOST[:PORT]` for TLS
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    #[command(flatten)]
    cluster: ClusterAccess,
    #[command(flatten)]
    redis: RedisAccess,
    /// Delete all Redis keys in the cluster and start over
    #[arg(long)]
    replace: bool,
    /// List and omit the keys and notification settings that cannot be imported, instead of stopping
    #[arg(long)]
    skip_unsupported: bool,
    /// Cut over as soon as the import has caught up; for a source that receives no writes
    #[arg(long)]
    cutover: bool,
    /// How long to try to restore a broken connection
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    retry_for: u64,
}

impl Import {
    pub(super) fn run(self) -> Result<()> {
        let (endpoint, patience) = (self.redis.endpoint(&self.from)?, Duration::from_secs(self.retry_for));
        let mut target = Target::open(self.cluster.endpoint()?, patience)?;
        let (mut connection, mut skipped) =
            (Connection::open(&endpoint)?, Skipped::new(self.skip_unsupported));
        connection.expect_redis("--from")?;
        let events = notifications::read(&mut connection, &skipped)?;
        drop(connection);
        let source = if self.replace || target.is_empty()? {
            report::note("waiting for a snapshot from Redis");
            let (link, position, snapshot) = retry(patience, || source::download(&endpoint))?;
            let source = Source::start(endpoint, link, &position, patience);
            let db = load::check(&snapshot, &mut skipped)?;
            if self.replace {
                target.take_over()?;
                target.run_alone(0, &["FLUSHALL"])?;
            }
            target.state = State { phase: Phase::Loading, position, db, expiries: Default::default() };
            load::load(&snapshot, &skipped, &mut target)?;
            target.enter(Phase::Following)?;
            source
        } else {
            let link = match resume(&mut target, &mut skipped, &endpoint, patience) {
                // The last transaction of an import that was killed can commit after its state was read.
                Err(_) if target.take_over().unwrap_or(false) => {
                    resume(&mut target, &mut skipped, &endpoint, patience)?
                }
                link => link?,
            };
            Source::start(endpoint, link, &target.state.position, patience)
        };
        notifications::write(&mut target, &events)?;
        Follower::new(source, target, skipped).run(self.cutover)
    }
}

/// Continues the replication stream of an earlier import, and takes its place.
fn resume(
    target: &mut Target,
    skipped: &mut Skipped,
    endpoint: &Endpoint,
    patience: Duration,
) -> Result<Connection> {
    match target.state.phase {
        Phase::Absent => return fail("the cluster already has Redis keys; specify --replace to delete them"),
        Phase::Loading | Phase::Failed => {
            return fail(format!("the previous import cannot be resumed; {START_OVER}"));
        }
        Phase::Finishing => {
            return fail("a cut-over has begun; `twofold redis cutover --force` completes it");
        }
        Phase::Following => {}
    }
    skipped.restore(target)?;
    let link = retry(patience, || source::resume(endpoint, &mut target.state.position))?;
    target.enter(Phase::Following).map(|()| link)
}
