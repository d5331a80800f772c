//! Copies tables again while the link runs.
//!
//! A *stale* table is dropped, and the link skips everything that concerns its name. Once the link has caught up, it opens snapshots
//! at the source, advances to exactly their position, and copies whatever has that name there. A name can therefore be marked at any
//! position before the change that requires it.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use twofold_binlog::{
    object::{Kind, Object},
    position::Position,
};
use twofold_sql_accounts::name::TableName;
use twofold_stream::replication::link::LINKS_TABLE;

use super::Applier;
use crate::{
    Error, Result,
    inbound::{
        copy::{STAGING_PREFIX, copy},
        inventory,
        link::{self, Hold, superseded},
        marks::{self, Mark},
        objects, recopy,
        snapshot::Snapshots,
        source::DEADLOCK,
    },
};

const READERS: usize = 2;
/// The errors for a table that has been changed or dropped after the snapshot.
const TABLE_CHANGED: [u16; 3] = [1054, 1146, 1412];
/// After a failed copy, the link waits three times as long as that took, within these bounds.
const BACKOFF: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(300)];

/// The next step of a copy, if there are stale tables.
pub(super) enum Recopy {
    /// Open snapshots after this position. They block the source's schema changes, so they should not wait through a backlog.
    After(Position),
    /// Copy from these at their position.
    From(Box<Snapshots>),
}

fn listed(names: &BTreeSet<TableName>) -> String {
    format!("{:.200}", names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", "))
}

impl Applier<'_> {
    /// Whether an earlier copy may have the effects of the next schema change.
    pub(super) fn is_unblocked(&self) -> bool {
        let end = self.state.origin.unblocked_until.as_deref().and_then(|end| Position::decode(end).ok());
        end.is_some_and(|end| !self.follower.position().has_reached(&end))
    }

    /// Makes tables stale. The session must have no uncommitted rows. If one cannot be copied, this fails and changes nothing.
    pub(super) async fn discard(&mut self, names: BTreeSet<TableName>, reason: &str) -> Result<()> {
        let names = &recopy::with_dependents(&self.handle.tables().newest(), names) - &self.marks.stale;
        if names.is_empty() {
            return Ok(());
        }
        recopy::definitions(self.handle, &mut self.source, &self.state.origin.scope(), &names).await?;
        self.console.note(&format!("{} will be copied again, because {reason}", listed(&names)));
        if let Recopy::After(end) = &mut self.recopy {
            *end = self.source.position().await?;
        }
        let is_first = self.marks.stale.is_empty();
        for name in names {
            self.mark(Mark::Stale(name), true).await?;
        }
        // If the link had stopped at these tables, it no longer does.
        if is_first {
            self.fence(", error = ''").await?;
        }
        self.record().await?;
        self.drop_stale().await
    }

    pub(super) async fn drop_stale(&mut self) -> Result<()> {
        let tables = self.handle.tables().newest();
        let is_staged = |name: &TableName| {
            name.table.starts_with(STAGING_PREFIX) && self.state.origin.databases.contains(&name.database)
        };
        let staged: Vec<_> = tables.names().map(TableName::from_catalog).filter(is_staged).collect();
        for name in self.marks.stale.iter().chain(&staged) {
            let kind = match () {
                () if tables.table(&name.catalog()).is_ok() => Kind::Table,
                () if tables.view(&name.catalog()).is_some() => Kind::View,
                () => continue,
            };
            objects::drop_object(&mut *self.session, &Object { kind, name: name.clone() }).await?;
        }
        self.follower.adopt(self.local());
        Ok(())
    }

    /// Rolls back the batch, and makes tables stale. Returns the error with which the applier ends.
    pub(super) async fn restart_without(&mut self, names: BTreeSet<TableName>, reason: &str) -> Error {
        let restart = async {
            self.session.execute("ROLLBACK").await?;
            self.reset_session().await?;
            self.marks = marks::Marks::read(self.handle, &self.link.name).await?;
            self.discard(names, reason).await
        };
        match restart.await {
            Err(error) if error != superseded() => error.within(reason),
            _ => superseded(),
        }
    }

    /// Makes all tables stale, unless they are already.
    pub(super) async fn distrust_all(&mut self, reason: &str) -> Result<()> {
        let (tables, databases) = (self.handle.tables().newest(), &self.state.origin.databases);
        let names: BTreeSet<_> = tables
            .names()
            .map(TableName::from_catalog)
            .filter(|name| databases.contains(&name.database))
            .collect();
        if names.is_empty() { Ok(()) } else { Err(self.restart_without(names, reason).await) }
    }

    /// Returns the error with which the applier ends because a table does not take the source's rows. If a recent schema change can
    /// explain that, the table is copied again. Otherwise the cause is unknown, and an operator decides.
    pub(super) async fn table_failed(&mut self, table: &TableName, problem: Error) -> Error {
        let error = problem.within(format_args!("cannot write table `{table}`"));
        match () {
            () if error.is_temporary => error,
            () if self.marks.unchecked.contains(&Object::table(table)) || self.is_unblocked() => {
                self.restart_without([table.clone()].into(), &error.text).await
            }
            () => Error {
                text: format!(
                    "{error}; to copy the table again, run `twofold mysql recopy {}.{}`",
                    table.database, table.table
                ),
                ..error
            },
        }
    }

    pub(super) fn is_recopy_due(&self) -> bool {
        let position = match &self.recopy {
            _ if self.marks.stale.is_empty() => None,
            // Whoever holds the link has snapshots too, and MariaDB allows only one backup lock.
            Recopy::After(end) => Some(end).filter(|_| self.state.hold == Hold::None),
            Recopy::From(snapshots) => snapshots.position.as_ref(),
        };
        position.is_some_and(|position| self.follower.position().has_reached(position))
    }

    pub(super) async fn advance_recopy(&mut self) -> Result<()> {
        let (start, scope) = (Instant::now(), self.state.origin.scope());
        let result = match std::mem::replace(&mut self.recopy, Recopy::After(self.committed.clone())) {
            Recopy::After(_) => {
                let opened = async {
                    let stale = &self.marks.stale;
                    recopy::definitions(self.handle, &mut self.source, &scope, stale).await?;
                    Snapshots::open(self.console, &self.settings, &scope, READERS, true, |name| {
                        stale.contains(name)
                    })
                    .await
                };
                opened.await.map(|snapshots| self.recopy = Recopy::From(Box::new(snapshots)))
            }
            Recopy::From(snapshots) => {
                let is_blocked = snapshots.blocks_schema_changes;
                match self.copy_stale(*snapshots).await {
                    Err(error) if is_blocked || !TABLE_CHANGED.contains(&error.number) => Err(error),
                    // Even after success, the stream may have timed out.
                    _ => Err(superseded()),
                }
            }
        };
        result.map_err(|error| match error.code {
            code if code == superseded().code || error.number == DEADLOCK => superseded(),
            _ => Error {
                backoff: (3 * start.elapsed()).clamp(BACKOFF[0], BACKOFF[1]),
                ..Error::new(format!(
                    "cannot copy a table again: {error}{}",
                    if error.is_temporary {
                        ""
                    } else {
                        "; correct or drop it at the source, and the link will continue"
                    }
                ))
            },
        })
    }

    async fn copy_stale(&mut self, mut snapshots: Snapshots) -> Result<()> {
        let names = self.marks.stale.clone();
        let definitions =
            recopy::definitions(self.handle, &mut self.source, &self.state.origin.scope(), &names).await?;
        let databases = objects::databases_of(definitions.iter().map(|definition| &definition.object));
        let mut tables = inventory::tables(&mut self.source, &databases).await?;
        tables.retain(|table| names.contains(&table.name));
        self.fence("").await?;
        self.session.execute("COMMIT").await?;
        let fence = format!("SELECT 1 FROM {LINKS_TABLE} WHERE {} FOR SHARE", self.own_row());
        let applier = Some((self.link.generation, &*fence));
        let (rows, omitted) =
            copy(self.console, &mut *self.session, &mut snapshots, &definitions, &tables, applier).await?;
        // The comparison before the cutover finds them missing.
        omitted.iter().for_each(|text| self.console.warn(text));
        self.reset_session().await?;
        if !snapshots.blocks_schema_changes {
            self.state.origin.unblocked_until = Some(self.source.position().await?.encode());
            link::set_origin(self.handle, &self.link.name, &self.state.origin).await?;
        }
        for name in &names {
            self.mark(Mark::Stale(name.clone()), false).await?;
            self.mark(Mark::Unchecked(Object::table(name)), false).await?;
        }
        self.fence(", error = ''").await?;
        self.record().await?;
        self.console.note(&format!("{rows} rows of {} were copied again", listed(&names)));
        Ok(())
    }
}
