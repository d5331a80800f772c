//! Compares both sides in snapshots that have the same transactions: under a link, or after the cutover against the way back.

mod definitions;
mod rows;
mod snapshots;

use std::collections::BTreeSet;

use twofold_binlog::read::Scope;
use twofold_stream::host;

pub use self::rows::NAMED_ROWS_MAX;
use self::snapshots::Opened;
use super::{
    Console, inventory, link,
    source::{Settings, Source},
    way_back,
};
use crate::{Error, Result};

/// The result of a comparison. Each line starts with the name of an object.
#[derive(Debug, Default)]
pub struct Verified {
    /// Where the side that takes the writes was.
    pub position: String,
    /// The source's tables.
    pub tables: usize,
    /// Its rows.
    pub rows: u64,
    /// The differences through which rows are lost or wrong.
    pub wrong_rows: Vec<String>,
    /// The other differences.
    pub wrong_definitions: Vec<String>,
    /// What differs for a harmless reason, or could not be compared.
    pub warnings: Vec<String>,
}

impl Verified {
    /// Whether the sides agree.
    pub fn agrees(&self) -> bool {
        self.wrong_rows.is_empty() && self.wrong_definitions.is_empty()
    }

    /// One line about all of it.
    pub fn summary(&self) -> String {
        let counted = twofold_proto::error::counted;
        let (rows, tables) = (counted(self.rows as usize, "row"), counted(self.tables, "table"));
        format!(
            "compared {rows} in {tables} at {}: {}",
            self.position,
            if self.agrees() { "all agree" } else { "some differ" }
        )
    }
}

/// Which side takes the writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Writer {
    Source,
    Cluster,
}

/// Compares all databases of a link, with so many connections on each side. The link pauses while they are opened.
pub async fn verify(console: &dyn Console, name: &str, settings: &Settings, jobs: usize) -> Result<Verified> {
    let handle = console.handle();
    let (state, applied) = link::following(handle, name).await?;
    let (mut source, scope) = (Source::open(settings).await?, state.origin.scope());
    state.origin.check_server(&mut source, &applied).await?;
    let opened = snapshots::of_link(console, name, settings, &scope, jobs).await?;
    let own = link::State::read(handle, name).await?.origin.databases;
    compare(console, opened, &scope, own, Writer::Source).await
}

/// Whether there is a way back to compare with.
pub async fn has_way_back(console: &dyn Console) -> Result<bool> {
    Ok(way_back::moved(console.handle()).await?.is_some())
}

/// Compares the databases that the way back carries with those of the old server.
pub async fn verify_way_back(console: &dyn Console, settings: &Settings, jobs: usize) -> Result<Verified> {
    let moved =
        way_back::moved(console.handle()).await?.ok_or_else(|| Error::new("this cluster has no way back"))?;
    let opened = snapshots::of_way_back(console, settings, jobs).await?;
    let own = if let Scope::Named(names) = &moved { names.clone() } else { BTreeSet::new() };
    compare(console, opened, &moved, own, Writer::Cluster).await
}

/// `own` are databases that are compared even if the source lacks them.
async fn compare(
    console: &dyn Console,
    opened: Opened,
    scope: &Scope,
    own: BTreeSet<String>,
    writer: Writer,
) -> Result<Verified> {
    let Opened { position, pairs, mut source } = opened;
    let databases =
        Vec::from_iter(&own | &inventory::databases(&mut source, scope).await?.into_iter().collect());
    host::patch(console.handle(), |_| Ok(())).await?;
    let mut session = crate::inbound::open(console).await?;
    let tables = [
        inventory::tables(&mut source, &databases).await?,
        inventory::tables(&mut *session, &databases).await?,
    ];
    let mut verified = Verified { position, tables: tables[0].len(), ..Verified::default() };
    // The rows come first, because an idle snapshot expires.
    rows::compare(console, pairs, &tables, writer, &mut verified).await?;
    let sides =
        definitions::Sides { source: &mut source, session: &mut *session, databases: &databases, writer };
    sides.compare(console.handle(), &tables, &mut verified).await?;
    Ok(verified)
}
