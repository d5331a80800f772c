//! Asynchronous replication between clusters. See `docs/operating/replication.md`.
//!
//! A [`Link`] belongs to the cluster that receives. Its [`Applier`] consumes the events of a [`Source`] at the other cluster. After
//! any error, both are dropped and started again: the link's row has the position of the last applied transaction.

mod active;
pub mod admin;
pub mod conflicts;
pub mod counters;
pub mod election;
pub mod link;
mod merge;
pub mod sources;
mod standby;
mod tombstones;

use std::collections::BTreeSet;

pub use link::{Link, Mode};
pub use tombstones::purge_tombstones;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    time::ClusterTime,
};

use self::{active::ActiveApplier, link::Progress, standby::StandbyApplier};
use crate::{Event, Feed, Host, Position, Start, feed, host};

/// How often a site reports what it has applied, per grace period.
const REPORTS_PER_GRACE: u64 = 60;

fn refusal(text: impl Into<String>) -> Error {
    Error::new(ErrorCode::Replication, text)
}

fn active_tables(catalog: &Catalog) -> BTreeSet<TableId> {
    let ready = catalog.replication.active.iter().filter(|(_, active)| active.is_ready);
    ready.flat_map(|(&table, active)| [table, active.stamps]).collect()
}

/// The sending end of a link.
pub struct Source<H> {
    host: H,
    feed: Feed<H>,
    mode: Mode,
    next_report: ClusterTime,
}

impl<H: Host> Source<H> {
    /// Starts after [`Applier::position`], or with a copy. `receiver` is the [identity](Catalog::identity) of the applier's cluster.
    ///
    /// # Errors
    /// If this cluster cannot be the source of that link, and as [`Feed::open`].
    pub async fn open(
        host: H,
        mode: Mode,
        after: Option<Position>,
        receiver: u64,
    ) -> Result<Source<H>, Error> {
        let catalog = host::initialized_catalog(&host).await?;
        if catalog.identity == receiver {
            return Err(refusal("a cluster cannot replicate from itself"));
        }
        if catalog.replication.standby.is_some()
            && link::list(&host).await?.iter().filter_map(link::Link::start).any(|at| at.cluster == receiver)
        {
            return Err(refusal("the source is a standby of this cluster; promote it first"));
        }
        check_continuity(&host, mode, after).await?;
        let after = after.filter(|position| !link::asks_for_copy(position));
        let selection = match mode {
            Mode::Standby => feed::everything,
            Mode::Active if catalog.replication.site == 0 => {
                return Err(refusal("the source is not an active-active site"));
            }
            Mode::Active => active_tables,
        };
        let feed =
            Feed::open(host.clone(), after.map_or(Start::Copy, Start::After), Box::new(selection)).await?;
        Ok(Source { next_report: ClusterTime(u64::MAX), host, feed, mode })
    }

    /// Waits for the next event.
    ///
    /// # Errors
    /// As [`Feed::next`].
    pub async fn next(&mut self) -> Result<Event, Error> {
        if self.host.time() >= self.next_report {
            self.next_report = ClusterTime(u64::MAX);
            return tombstones::applied(&self.host).await;
        }
        loop {
            let next = self.feed.next().await;
            if next.is_err() {
                check_continuity(&self.host, self.mode, Some(self.feed.position())).await?;
            }
            match next? {
                Event::Changes { epoch, time, rows } if self.mode == Mode::Active => {
                    let rows = merge::local_writes(&rows)?;
                    if !rows.is_empty() {
                        return Ok(Event::Changes { epoch, time, rows });
                    }
                }
                event @ Event::Checkpoint { has_more: false, .. } if self.mode == Mode::Active => {
                    let interval = host::catalog(&self.host).await?.replication.grace_ms / REPORTS_PER_GRACE;
                    self.next_report = self.next_report.min(ClusterTime(self.host.time().0 + interval));
                    return Ok(event);
                }
                event => return Ok(event),
            }
        }
    }
}

/// Refuses to continue from a source that has lost its data. A gap would lead to an automatic copy, which could replace the last
/// remaining rows by empty tables.
async fn check_continuity(host: &impl Host, mode: Mode, position: Option<Position>) -> Result<(), Error> {
    let Some(position @ Position { cluster, epoch, .. }) = position else { return Ok(()) };
    if cluster != host::catalog(host).await?.identity {
        return Err(refusal("the source is not the cluster that this link was copied from"));
    }
    if mode == Mode::Standby
        && (!feed::is_kept(&host::topology(host).await?.view, epoch)
            || !link::asks_for_copy(&position) && feed::is_abandoned(host, position).await?)
    {
        return Err(refusal("the source has restarted without rows that this standby has"));
    }
    Ok(())
}

enum Kind<H: Host> {
    Standby(Box<StandbyApplier<H>>),
    Active(Box<ActiveApplier<H>>),
}

/// The receiving end of a link.
pub struct Applier<H: Host> {
    position: Option<Position>,
    kind: Kind<H>,
}

impl<H: Host> Applier<H> {
    /// Takes over a link. No earlier applier of it can commit after this.
    ///
    /// # Errors
    /// If the link does not exist or is paused.
    pub async fn start(host: H, name: &str, describe: conflicts::Describe) -> Result<Applier<H>, Error> {
        let mut progress = Progress::claim(&host, name).await?;
        if progress.link.mode == Mode::Standby {
            standby::take_over(&host, &mut progress.link).await?;
        }
        let position = progress.link.start();
        let kind = match progress.link.mode {
            Mode::Standby => Kind::Standby(Box::new(StandbyApplier::new(host, progress))),
            Mode::Active => Kind::Active(Box::new(ActiveApplier::new(host, progress, describe).await?)),
        };
        Ok(Applier { position, kind })
    }

    /// The position for [`Source::open`].
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// Applies the source's next event.
    ///
    /// # Errors
    /// `ConditionFalse` or `NoSuchRow` if the link was taken over, changed or removed; `Replication` if an operator must act.
    pub async fn apply(&mut self, event: Event) -> Result<(), Error> {
        match &mut self.kind {
            Kind::Standby(applier) => applier.apply(event).await,
            Kind::Active(applier) => applier.apply(event).await,
        }
    }
}
