//! Merges another site's writes into the active-active tables. For each row, the greatest stamp wins.

use std::collections::{BTreeMap, btree_map::Entry};

use twofold_cluster_client::request::{End, Operations, Results};
use twofold_proto::{
    catalog::{replication::Stamp, schema::Schema},
    error::{Error, ErrorCode},
    ids::TableId,
    message::{Catalog, Image},
    operation::{
        Columns, LockMode, Operation, OperationKind,
        change::{RowChange, row_changes},
    },
};

use super::{
    conflicts::{self, Conflict, Describe},
    counters,
    link::{self, Progress},
    merge::{Content, Pair, is_conflict},
    refusal,
};
use crate::{
    Event,
    host::{self, Host, Retries},
    rows::{self, Batch, Transaction},
};

/// The rows of one transaction. Local writes of these rows wait for it.
const TRANSACTION_ROWS: usize = 512;
/// The changes that are collected before they are applied.
const BUFFER_BYTES: usize = 1 << 20;

pub(super) struct ActiveApplier<H> {
    host: H,
    progress: Progress,
    source: Catalog,
    site: u8,
    conflicts: Schema,
    describe: Describe,
    /// By the source's table ID, for the local catalog of version `local_version`.
    pairs: BTreeMap<TableId, Pair>,
    local_version: u64,
    buffer: Vec<u8>,
}

impl<H: Host> ActiveApplier<H> {
    pub async fn new(host: H, progress: Progress, describe: Describe) -> Result<ActiveApplier<H>, Error> {
        let conflicts = rows::ensure_table(&host, conflicts::definition()).await?;
        let site = host::catalog(&host).await?.replication.site;
        let (source, pairs, local_version, buffer) = Default::default();
        Ok(ActiveApplier { host, progress, source, site, conflicts, describe, pairs, local_version, buffer })
    }

    pub async fn apply(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Schema { delta, .. } => {
                self.flush().await?;
                delta.apply(&mut self.source)?;
                self.pairs.clear();
                self.check_site().await?;
            }
            Event::Copy(rows) | Event::Changes { rows, .. } => {
                self.buffer.extend(rows);
                if self.buffer.len() >= BUFFER_BYTES {
                    self.flush().await?;
                }
            }
            Event::Checkpoint { position, time, has_more } if !has_more || self.buffer.is_empty() => {
                let has_changes = !self.buffer.is_empty();
                self.flush().await?;
                self.progress.reach(position, time);
                if has_changes || self.progress.is_stale() {
                    rows::transact_in_memory(&self.host, &[self.progress.update(0)?]).await?;
                    self.progress.committed();
                }
            }
            Event::Checkpoint { .. } => {}
            Event::Applied { sites, time } => {
                (self.progress.link.peer_sites, self.progress.link.peer_time) = (sites, time)
            }
        }
        Ok(())
    }

    async fn check_site(&mut self) -> Result<(), Error> {
        let site = self.source.replication.site;
        if site == self.site {
            return Err(refusal(format!("this cluster and the source both have the site number {site}")));
        }
        if site != self.progress.link.site {
            if let Some(other) =
                link::list(&self.host).await?.iter().find(|other| other.site == site && site != 0)
            {
                return Err(refusal(format!("link `{}` already replicates from site {site}", other.name)));
            }
            self.progress.link.site = site;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let (buffer, local) = (std::mem::take(&mut self.buffer), host::catalog(&self.host).await?);
        if std::mem::replace(&mut self.local_version, local.version) != local.version {
            self.pairs.clear();
        }
        let mut by_key: BTreeMap<(TableId, &[u8]), Vec<RowChange<'_>>> = BTreeMap::new();
        for change in row_changes(&buffer) {
            let change = change?;
            let Some(table) = self.source.table_by_id(change.image.table) else { continue };
            if let Entry::Vacant(entry) = self.pairs.entry(table.id) {
                entry.insert(Pair::new(table, &local)?);
            }
            by_key.entry((table.id, change.image.key)).or_default().push(change);
        }
        let all: Vec<Vec<RowChange<'_>>> = by_key.into_values().collect();
        for rows in all.chunk_by(|a, b| a[0].image.table == b[0].image.table) {
            counters::pass(&self.host, &self.pairs[&rows[0][0].image.table], rows).await?;
        }
        let (mut left, mut size, mut retries) = (&all[..], TRANSACTION_ROWS, Retries::default());
        while !left.is_empty() {
            let (rows, rest) = left.split_at(size.min(left.len()));
            match self.merge(rows).await {
                Ok(()) => {
                    (left, size, retries) = (rest, (2 * size).min(TRANSACTION_ROWS), Retries::default())
                }
                // Fewer rows have smaller results and are less likely to deadlock.
                Err(error)
                    if rows.len() > 1 && matches!(error.code, ErrorCode::TooLarge | ErrorCode::Deadlock) =>
                {
                    size = rows.len() / 2
                }
                Err(error) => retries.after(&self.host, error).await?,
            }
        }
        Ok(())
    }

    /// Applies the changes of some rows in one transaction. Each row has at least one.
    async fn merge(&mut self, rows: &[Vec<RowChange<'_>>]) -> Result<(), Error> {
        let mut reads = Vec::new();
        for changes in rows {
            let (Image { table, key, .. }, pairs) = (changes[0].image, &self.pairs);
            // The same order as for a local write.
            for schema in [&pairs[&table].local, &pairs[&table].stamps] {
                let mut read = Operation::new(OperationKind::Read, schema, key.to_vec())?;
                (read.lock, read.before, read.version) = (LockMode::Exclusive, Columns::All, true);
                reads.push(read);
            }
        }
        let mut transaction = Transaction::new(&self.host, None);
        let (_, found) = transaction.run(&self.host, Operations::encode(reads), End::Stay).await?;
        let (mut writes, mut records, mut new_conflicts) = (Batch::default(), Batch::default(), 0);
        for (at, changes) in rows.iter().enumerate() {
            self.merge_row(changes, (&found, 2 * at), &mut writes, &mut records)?;
        }
        transaction.write(&self.host, writes).await?;
        for operations in records.requests {
            let (_, results) = transaction.run(&self.host, operations, End::Stay).await?;
            for at in 0..results.len() {
                new_conflicts += u64::from(!rows::result(&results, at)?.head.existed);
            }
        }
        transaction
            .run(&self.host, Operations::encode([self.progress.update(new_conflicts)?]), End::Commit)
            .await?;
        self.progress.committed();
        Ok(())
    }

    /// Decides one row, given the position of its local version and stamp in `found`.
    fn merge_row(
        &self,
        changes: &[RowChange<'_>],
        (found, at): (&Results, usize),
        writes: &mut Batch,
        records: &mut Batch,
    ) -> Result<(), Error> {
        let image = changes[0].image;
        let (pair, key, read) = (&self.pairs[&image.table], image.key, rows::result(found, at)?);
        let stamp = rows::whole_row(&pair.stamps, key, &rows::result(found, at + 1)?)?;
        let mut current: (Stamp, Content) = (
            stamp.as_ref().map_or(Ok(Stamp::NONE), Stamp::of)?,
            pair.content(rows::whole_row(&pair.local, key, &read)?, read.head.expiry)?,
        );
        let (mut winner, mut conflict) = (None, None);
        for change in changes {
            let remote = (change.notes.stamp, pair.remote_content(change)?);
            // Rows that predate replication have no stamps, and are ordered by their bytes.
            let are_unstamped = remote.0.max(current.0) == Stamp::NONE;
            let remote_wins = if are_unstamped { remote.1 > current.1 } else { remote.0 > current.0 };
            let collides = if are_unstamped {
                current.1.is_some()
            } else {
                is_conflict(current.0, &change.notes, self.site)
            };
            if collides && remote.1 != current.1 {
                let found = Conflict {
                    table: &pair.local,
                    key,
                    key_values: change.key_values(&pair.source)?,
                    local: current.0,
                    remote: remote.0,
                    remote_site: self.progress.link.site,
                    remote_wins,
                    loser: if remote_wins { &current.1 } else { &remote.1 },
                };
                conflict = Some(found.record(&self.conflicts, self.describe, self.host.time())?);
            }
            if remote_wins {
                (current, winner) = (remote, Some(change));
            }
        }
        conflict.into_iter().for_each(|record| record.encode(records.slot()));
        let Some(winner) = winner else { return Ok(()) };
        let (stamp, row) = (current.0, current.1.as_ref().map(|(expiry, body)| (*expiry, &body[..])));
        writes.put(&pair.local, &Image { schema_version: pair.local.version as u16, row, ..image })?;
        if stamp != Stamp::NONE {
            let body =
                stamp.body(&pair.stamps, winner.key_values(&pair.source)?, row.map(|(expiry, _)| expiry));
            let body = body.map_err(|refusal| refusal.error(&pair.local, Some(key)))?;
            writes.put(
                &pair.stamps,
                &Image { schema_version: 1, row: Some((Default::default(), &body)), ..image },
            )?;
        }
        Ok(())
    }
}
