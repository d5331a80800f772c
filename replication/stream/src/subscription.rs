//! Decodes a [`Feed`] into the changes that users subscribe to. See `docs/reference/changes.md`.

mod batch;
mod schema;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, fmt, str::FromStr, sync::Arc};

use twofold_proto::{
    catalog::{Purpose, constraint::split_name, delta::CatalogDelta},
    error::{Error, ErrorCode},
    ids::Epoch,
    message::Catalog,
    placement::KeyHash,
    time::ClusterTime,
};

use self::schema::Tables;
pub use self::{
    batch::{ChangedRow, Field, RowBatch, RowKind},
    schema::{Action, Object, SchemaChange, StreamTable},
};
use crate::{Event, Feed, Host, Position, Start, host::unexpected};

/// The databases and tables that one subscription can name.
pub(crate) const NAMES_MAX: usize = 1000;

/// Decides by a table's name whether the subscriber may read it. The result for a name must not change.
pub type MayRead = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Chooses tables, views and stored programs by name. An empty filter chooses all databases except `mysql`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Filter {
    /// Whole databases. They need not exist yet.
    pub databases: Vec<String>,
    /// Further tables, as `database.table`. The default database is `twofold`.
    pub tables: Vec<String>,
}

impl Filter {
    /// Adds a database.
    #[must_use]
    pub fn database(mut self, name: impl Into<String>) -> Filter {
        self.databases.push(name.into());
        self
    }

    /// Adds a table.
    #[must_use]
    pub fn table(mut self, name: impl Into<String>) -> Filter {
        self.tables.push(name.into());
        self
    }

    fn check(&self) -> Result<(), Error> {
        if self.databases.len() + self.tables.len() > NAMES_MAX {
            let text = format!("a subscription can name at most {NAMES_MAX} databases and tables");
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        match self.databases.iter().find(|name| name.is_empty() || name.contains('.')) {
            Some(name) => Err(Error::new(ErrorCode::Malformed, format!("invalid database name `{name}`"))),
            None => Ok(()),
        }
    }

    fn has_database(&self, name: &str) -> bool {
        let is_empty = self.databases.is_empty() && self.tables.is_empty();
        (is_empty && name != "mysql") || self.databases.iter().any(|chosen| chosen == name)
    }

    fn has_table(&self, name: &str) -> bool {
        let parts = split_name(name);
        let is_chosen =
            self.has_database(parts.0) || self.tables.iter().any(|chosen| split_name(chosen) == parts);
        is_chosen && !Purpose::of(name).is_hidden() && !Purpose::of(name).is_cluster_local()
    }
}

/// The point at which a subscription can be resumed. Store its text form.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResumeToken {
    position: Position,
    /// A digest of the subscribed tables. A table that joined at a resume would lack its earlier rows.
    tables: u64,
}

impl ResumeToken {
    /// The last epoch before the point.
    pub fn epoch(&self) -> Epoch {
        self.position.epoch
    }
}

impl fmt::Display for ResumeToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.position, self.tables)
    }
}

/// Ignores the signature that API nodes append after a dot.
impl FromStr for ResumeToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<ResumeToken, Error> {
        let parse = || {
            let (position, tables) =
                text.split('.').next()?.rsplit_once('-').filter(|(_, tables)| tables.len() == 16)?;
            Some(ResumeToken {
                position: position.parse().ok()?,
                tables: u64::from_str_radix(tables, 16).ok()?,
            })
        };
        parse().ok_or_else(|| Error::new(ErrorCode::Malformed, "invalid resume token"))
    }
}

/// Where a subscription begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// After every commit that has been acknowledged.
    Now,
    /// Likewise, with a copy of the existing rows.
    Copy,
    /// After a checkpoint of a subscription to the same tables.
    After(ResumeToken),
}

/// An item of a subscription.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Change {
    /// A definition. A subscription begins with an [`Action::Existing`] for each of its objects.
    Schema(SchemaChange),
    /// Follows the existing definitions. It has no token if an initial copy follows.
    Started(Option<ResumeToken>),
    /// Copied or changed rows.
    Rows(RowBatch),
    /// The preceding changes add up to a consistent, durable state.
    Checkpoint {
        /// Where to resume.
        token: ResumeToken,
        /// A time by which that state was reached.
        time: ClusterTime,
    },
}

/// A reader of the changes of some tables.
pub struct Subscription<H> {
    host: H,
    feed: Feed<H>,
    filter: Arc<Filter>,
    is_chosen: MayRead,
    catalog: Catalog,
    tables: Arc<Tables>,
    /// See [`ResumeToken::tables`].
    digest: u64,
    ready: VecDeque<Change>,
    /// Rows whose large values have not been read.
    unresolved: Option<RowBatch>,
}

impl<H: Host> Subscription<H> {
    /// Starts a subscription. It includes every commit that begins after this returns.
    ///
    /// # Errors
    /// `NoSuchTable` if a new subscription names a missing table, `StreamGap` if the token is for other tables, and those of
    /// [`Feed::open`].
    pub async fn open(
        host: H,
        filter: Filter,
        origin: Origin,
        may_read: MayRead,
    ) -> Result<Subscription<H>, Error> {
        filter.check()?;
        let filter = Arc::new(filter);
        let names = filter.clone();
        let is_chosen: MayRead = Arc::new(move |name| names.has_table(name) && may_read(name));
        let start = match origin {
            Origin::Now => Start::Now,
            Origin::Copy => Start::Copy,
            Origin::After(token) => Start::After(token.position),
        };
        let mut feed = Feed::open(host.clone(), start, selection(is_chosen.clone())).await?;
        feed.copies_after_drops = true;
        let position = feed.position();
        let Event::Schema { epoch, time, delta } = feed.next().await? else { return Err(unexpected()) };
        let (catalog, tables, digest, ready, unresolved) = Default::default();
        let mut subscription =
            Subscription { host, feed, filter, is_chosen, catalog, tables, digest, ready, unresolved };
        subscription.adopt(&delta, epoch, time)?;
        subscription.check_tables(origin)?;
        let token = ResumeToken { position, tables: subscription.digest };
        subscription.ready.push_back(Change::Started((origin != Origin::Copy).then_some(token)));
        Ok(subscription)
    }

    fn check_tables(&self, origin: Origin) -> Result<(), Error> {
        if let Origin::After(token) = origin {
            let text = "the subscription no longer has the same tables, because its filter or the user's privileges have changed";
            return if token.tables == self.digest {
                Ok(())
            } else {
                Err(Error::new(ErrorCode::StreamGap, text))
            };
        }
        let exists =
            |name: &str| self.tables.values().any(|table| split_name(table.name()) == split_name(name));
        let Some(name) = self.filter.tables.iter().find(|name| !exists(name)) else { return Ok(()) };
        let problem = match self.catalog.view(name) {
            Some(_) => "is a view; subscribe to its tables",
            None if Purpose::of(name).is_cluster_local() => "is internal, and has no change stream",
            None => "does not exist",
        };
        Err(Error::new(ErrorCode::NoSuchTable, format!("table `{name}` {problem}")))
    }

    /// Waits for the next change. After an error, or if the future is dropped, the subscription must be opened again.
    ///
    /// # Errors
    /// As [`Feed::next`].
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            if let Some(mut batch) = self.unresolved.take() {
                self.unresolved = batch.resolve(&self.host).await?;
                return Ok(Change::Rows(batch));
            }
            match self.feed.next().await? {
                Event::Schema { epoch, time, delta } => self.adopt(&delta, epoch, time)?,
                Event::Copy(rows) => {
                    self.unresolved = Some(RowBatch::new(&self.tables, None, self.feed.join_copies(rows)));
                }
                Event::Changes { epoch, time, rows } => {
                    self.unresolved = Some(RowBatch::new(&self.tables, Some((epoch, time)), rows));
                }
                Event::Checkpoint { position, time, .. } => {
                    return Ok(Change::Checkpoint {
                        token: ResumeToken { position, tables: self.digest },
                        time,
                    });
                }
                Event::Applied { .. } => {}
            }
        }
    }

    fn adopt(&mut self, delta: &CatalogDelta, epoch: Epoch, time: ClusterTime) -> Result<(), Error> {
        let before = schema::stored_objects(&self.catalog, &self.filter);
        delta.apply(&mut self.catalog)?;
        let mut tables = Tables::clone(&self.tables);
        for id in delta.removed.iter().chain(delta.tables.iter().map(|entry| &entry.table.id)) {
            tables.remove(id);
        }
        for entry in delta.tables.iter().filter(|entry| (self.is_chosen)(&entry.table.name)) {
            tables.insert(entry.table.id, Arc::new(StreamTable::new(&self.catalog, &entry.table)?));
        }
        let mut changes = schema::table_changes(&self.tables, &tables);
        changes.extend(schema::object_changes(before, schema::stored_objects(&self.catalog, &self.filter)));
        // A drop can free a name for an object of another kind. A trigger is dropped before its table, and created after it.
        changes.sort_by_key(|(action, _, object)| match (action, object) {
            (Action::Dropped, Object::Table(_)) => 1,
            (Action::Dropped, _) => 0,
            _ => 2,
        });
        for (action, name, object) in changes {
            let action = if delta.from == 0 { Action::Existing } else { action };
            self.ready.push_back(Change::Schema(SchemaChange { epoch, time, action, name, object }));
        }
        let ids: Vec<u8> = tables.keys().flat_map(|id| id.0.to_le_bytes()).collect();
        (self.digest, self.tables) = (u128::from_le_bytes(KeyHash::of(&ids).0) as u64, Arc::new(tables));
        Ok(())
    }
}

fn selection(is_chosen: MayRead) -> crate::feed::Selection {
    Box::new(move |catalog| {
        catalog.tables.iter().filter(|table| is_chosen(&table.name)).map(|table| table.id).collect()
    })
}
