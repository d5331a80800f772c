//! Keeps a read-only cluster equal to its source at some epoch.

use twofold_cluster_client::request::{End, Operations};
use twofold_proto::{
    catalog::{
        Index,
        replication::{STANDBY_OWNER, Standby},
        schema::IndexState,
    },
    error::Error,
    ids::Epoch,
    message::Catalog,
};

use super::link::{Link, Progress, superseded};
use crate::{
    Event,
    host::{self, Host, patch},
    load::{Loader, NetChanges},
    mirror::{self, Mirror},
    rows::Transaction,
};

/// The changes after which a transaction ends at the next checkpoint.
const TRANSACTION_BYTES: usize = 2 << 20;
/// The timestamp of a transaction that wins every deadlock.
const OLDEST: Option<u64> = Some(0);

fn owned(catalog: &mut Catalog, generation: u64) -> Result<&mut Standby, Error> {
    catalog
        .replication
        .standby
        .as_mut()
        .filter(|standby| standby.generation <= generation)
        .ok_or_else(superseded)
}

/// Fences earlier appliers from the catalog, and reconciles the link with it.
pub(super) async fn take_over(host: &impl Host, link: &mut Link) -> Result<(), Error> {
    patch(host, |catalog| {
        let standby = owned(catalog, link.generation)?;
        standby.generation = link.generation;
        match &mut link.position {
            // A schema change is applied before the rows of its epoch.
            Some(position) => position.catalog = position.catalog.max(standby.source_version),
            None => standby.ids.clear(),
        }
        Ok(())
    })
    .await
    .map(drop)
}

pub(super) struct StandbyApplier<H: Host> {
    host: H,
    progress: Progress,
    source: Catalog,
    mirror: Mirror,
    /// Set until the first checkpoint of a copy. The tables are hidden meanwhile.
    loader: Option<Loader<H>>,
    changes: NetChanges,
    /// Open if an epoch did not fit in `changes`.
    transaction: Option<Transaction<H>>,
}

impl<H: Host> StandbyApplier<H> {
    pub fn new(host: H, progress: Progress) -> StandbyApplier<H> {
        let loader = progress.link.position.is_none().then(|| Loader::new(host.clone()));
        let (source, mirror, changes) = Default::default();
        StandbyApplier { host, progress, source, mirror, loader, changes, transaction: None }
    }

    pub async fn apply(&mut self, event: Event) -> Result<(), Error> {
        match (event, &mut self.loader) {
            (Event::Schema { delta, .. }, loader) => {
                if let Some(loader) = loader {
                    loader.flush(&mut self.mirror).await?;
                }
                delta.apply(&mut self.source)?;
                self.update_catalog().await?;
            }
            (Event::Checkpoint { position, time, .. }, Some(loader)) => {
                loader.finish(&mut self.mirror).await?;
                self.loader = None;
                self.progress.reach(position, time);
                self.update_catalog().await?;
            }
            (event, Some(loader)) => loader.add(&event, &mut self.mirror).await?,
            (Event::Checkpoint { position, time, has_more }, None) => {
                self.progress.reach(position, time);
                let is_large = self.transaction.is_some() || self.changes.bytes >= TRANSACTION_BYTES;
                if is_large || !has_more && (self.changes.bytes > 0 || self.progress.is_stale()) {
                    self.commit().await?;
                }
            }
            (Event::Copy(rows) | Event::Changes { rows, .. }, None) => {
                self.changes.add(&rows, &self.mirror)?;
                if self.changes.is_full() {
                    self.transaction = Some(self.write().await?);
                }
            }
            (Event::Applied { .. }, None) => {}
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<Transaction<H>, Error> {
        let batch = self.changes.take(&mut self.mirror)?;
        let mut transaction = self.transaction.take().unwrap_or_else(|| Transaction::new(&self.host, OLDEST));
        transaction.write(&self.host, batch).await?;
        self.mirror.raise_hidden_keys(&self.host).await?;
        Ok(transaction)
    }

    async fn commit(&mut self) -> Result<Epoch, Error> {
        let update = Operations::encode([self.progress.update(0)?]);
        let (epoch, _) = self.write().await?.run(&self.host, update, End::Commit).await?;
        self.progress.committed();
        Ok(epoch)
    }

    async fn update_catalog(&mut self) -> Result<(), Error> {
        // A system restart rolls back rows but not the catalog.
        let committed = self.commit().await?;
        host::await_durable(&self.host, committed).await?;
        let (source, generation, is_loading) =
            (&self.source, self.progress.link.generation, self.loader.is_some());
        let before = host::catalog(&self.host).await?;
        let mut local = patch(&self.host, |local| reflect(source, local, generation, is_loading)).await?;
        let ids = std::mem::take(&mut owned(&mut local, generation)?.ids);
        self.mirror = Mirror::new(&self.host, source, &local, &ids).await?;
        mirror::discard_counters(&self.host, &before, &local).await;
        Ok(())
    }
}

/// Makes the replicated part of `local` equal to `source`. During a copy, the previous tables stay and the new ones are hidden.
fn reflect(source: &Catalog, local: &mut Catalog, generation: u64, is_loading: bool) -> Result<(), Error> {
    let tables = source.tables.iter().filter(|table| !table.purpose().is_cluster_local());
    let mut entries: Vec<_> = tables.map(|table| mirror::settled(source, table)).collect();
    let known = std::mem::take(&mut owned(local, generation)?.ids);
    let ids = mirror::renumber(&mut entries, &known, &mut local.next_table);
    local.replication.standby = Some(Standby { generation, source_version: source.version, ids });
    for entry in &mut entries {
        let existing = local.table_by_id(entry.table.id);
        let table = &mut entry.table;
        // If an index could not be built here, a disk table may since have moved its columns out of memory.
        let reflected = table.clone();
        let can_index = |column: &u16| existing.is_none_or(|it| it.can_index_later(&reflected, *column));
        table.indexes.retain(|index| index.entry_table_id().is_some() || index.columns.iter().all(can_index));
        for index in &mut table.indexes {
            index.state = match index.entry_table_id().is_some() {
                true if index.is_public() => IndexState::Public,
                // Its entries come with the stream. After a promotion, the build continues from this state.
                true => IndexState::DeleteOnly,
                false => local_state(index, existing.map(|table| &table.indexes[..]), local.version + 1),
            };
        }
        if is_loading || table.purpose().is_hidden() {
            *entry = mirror::hidden(entry, STANDBY_OWNER);
        }
    }
    mirror::remove_tables(local, |local, table| {
        local.is_read_only(&table.name) && (!is_loading || table.purpose().is_hidden())
    });
    entries.into_iter().for_each(|entry| local.insert(entry));
    if !is_loading {
        (local.views, local.programs) = (source.views.clone(), source.programs.clone());
        local.globals.clone_from(&source.globals);
    }
    Ok(())
}

/// The local state of a source's index without an entry table. `existing` has the table's local indexes, unless the table is new.
fn local_state(index: &Index, existing: Option<&[Index]>, version: u64) -> IndexState {
    match existing.map(|all| all.iter().find(|other| other.id == index.id)) {
        None => IndexState::Public,
        Some(None) => IndexState::Building { since: version },
        Some(Some(known)) => known.state,
    }
}
