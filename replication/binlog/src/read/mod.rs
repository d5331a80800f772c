//! Turns the events of a MySQL or MariaDB server into statements for this cluster.

mod changes;
mod dialect;
mod query;
mod rows;
mod statement;
mod transaction;
pub mod words;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
};

use twofold_cluster_client::tables::Tables;
use twofold_proto::wire::Reader;
use twofold_sql_accounts::name::TableName;

pub use self::{changes::Write, dialect::shown_definition, statement::Definition};
use self::{
    changes::{Changes, Target},
    query::Query,
    rows::{Kind, TableMap},
    statement::Statement,
};
use crate::{
    Header, Invalid,
    bytes::Read,
    format::{CHECKSUM_BYTES, IGNORABLE, NO_FOREIGN_KEY_CHECKS, TABLE_ID_BYTES, event, known_flags},
    position::{Gtids, Position, read_uuid},
};

/// The databases of a server that are never copied.
pub(crate) const SYSTEM_DATABASES: [&str; 4] = ["information_schema", "mysql", "performance_schema", "sys"];
/// A flag of MariaDB's GTID event: one statement follows, without a COMMIT.
const STANDALONE: u8 = 1;
/// Further ones, for its optional fields.
const HAS_COMMIT_ID: u8 = 2;
const HAS_XID: u8 = 0xc0;

/// The databases that are followed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scope {
    /// All but the `SYSTEM_DATABASES`, including those that are created later.
    All,
    /// These.
    Named(BTreeSet<String>),
}

impl Scope {
    /// Whether it includes a database.
    pub fn has(&self, database: &str) -> bool {
        match self {
            Scope::All => !database.is_empty() && !SYSTEM_DATABASES.contains(&database),
            Scope::Named(names) => names.contains(database),
        }
    }
}

/// The server that is followed.
#[derive(Clone, Debug)]
pub struct Upstream {
    /// Its databases that are followed.
    pub scope: Scope,
    /// Whether it is MariaDB.
    pub is_mariadb: bool,
    /// Whether it stores the names of databases and tables in lowercase.
    pub folds_names: bool,
    /// Whether a program or view in another database may write a followed one.
    pub has_outside_writers: bool,
}

impl Upstream {
    fn stored_name(&self, written: &str) -> String {
        if self.folds_names { written.to_lowercase() } else { written.into() }
    }
}

/// The cluster's side of the followed databases.
#[derive(Clone)]
pub struct Local {
    /// Its catalog.
    pub tables: Arc<Tables>,
    /// The tables and views that will be copied again. Their changes are skipped.
    pub stale: BTreeSet<TableName>,
    /// The tables whose definitions have changed, and have not been compared with the source's.
    pub unchecked: BTreeSet<TableName>,
}

/// What the caller must do after an event.
#[derive(Clone, PartialEq, Debug)]
pub enum Step {
    /// Nothing: a transaction is open.
    Continue,
    /// It can commit the writes so far with [`Follower::position`].
    Boundary,
    /// The same, and the source has nothing further to send.
    Idle,
    /// It must commit likewise, make the change, and then call [`Follower::defined`]. An error says why a person has to do that.
    Define(Result<Box<Definition>, Invalid>),
    /// Like [`Step::Boundary`], after a statement about accounts.
    Account,
    /// Like [`Step::Boundary`], after the XA transaction with this ID was prepared. It has no rows of followed tables.
    Prepared(String),
    /// Like [`Step::Boundary`], after the end of a prepared XA transaction. One that no [`Step::Prepared`] has named can have any rows.
    Resolved {
        /// Its ID.
        xid: String,
        /// Whether it was committed.
        commits: bool,
    },
    /// It must roll back, and start again with these tables stale, because it has taken rows that the source has rolled back.
    Undo(BTreeSet<TableName>),
    /// It must stop, or start again with this table stale, because its rows cannot be read.
    Unreadable(TableName, Invalid),
}

enum Gtid {
    Anonymous,
    Mysql(u128, Range<u64>),
    Mariadb { domain: u32, server: u32, number: u64 },
}

/// A transaction of the source, from its GTID event on.
struct Open {
    gtid: Gtid,
    /// Whether only a commit ends it. Otherwise it is one statement.
    has_begun: bool,
    /// Whether it has rows of followed tables, including stale ones.
    has_writes: bool,
    rows: transaction::Rows,
    xid: String,
    time_ms: u64,
}

/// What a table map has announced.
enum Mapped {
    Other,
    Stale,
    Followed(Rc<Target>, TableMap),
    /// This matters only if rows follow. A server also maps the tables that a statement might write.
    Unreadable(TableName, Invalid),
}

/// Follows a server's log.
pub struct Follower {
    upstream: Upstream,
    position: Position,
    /// The end of the last event.
    offset: u64,
    time_ms: u64,
    open: Option<Open>,
    local: Local,
    targets: BTreeMap<TableName, Rc<Target>>,
    /// By table ID, for the open transaction.
    maps: BTreeMap<u64, Mapped>,
    changes: Changes,
}

impl Follower {
    /// Starts at a position.
    pub fn new(upstream: Upstream, position: Position, local: Local) -> Follower {
        let (targets, maps, changes) = Default::default();
        Follower {
            upstream,
            offset: position.offset,
            position,
            time_ms: 0,
            open: None,
            local,
            targets,
            maps,
            changes,
        }
    }

    /// The position after the last whole transaction.
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// The source's time of that transaction, in milliseconds since 1970; 0 before the first.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// About the memory of the changes that have not been taken.
    pub fn pending_bytes(&self) -> usize {
        self.changes.bytes() + self.open.as_ref().map_or(0, |open| open.rows.bytes())
    }

    /// The statements that apply the changes since the last call, in their order.
    pub fn take_writes(&mut self) -> Vec<Write> {
        if let Some(open) = &mut self.open {
            open.rows.release(&mut self.changes);
        }
        self.changes.take()
    }

    /// Adopts a change of the cluster's side, between transactions.
    pub fn adopt(&mut self, local: Local) {
        (self.local, self.targets) = (local, BTreeMap::new());
    }

    /// Continues after a [`Step::Define`].
    pub fn defined(&mut self, local: Local) -> Step {
        self.adopt(local);
        self.end_statement()
    }

    /// Takes the next event, without its checksum.
    ///
    /// # Errors
    /// If it is malformed, or cannot be applied. The follower must not be used further.
    pub fn event(&mut self, header: Header, body: &[u8]) -> Result<Step, Invalid> {
        let mut reader = Reader::new(body, "event");
        check_flags("an event", header.flags, known_flags::HEADER)?;
        self.advance(header);
        match header.kind {
            event::ROTATE if self.open.is_none() => {
                let mut reader = Reader::new(without_checksum(header, body), "event");
                self.offset = reader.u64()?;
                self.position.file = String::from_utf8_lossy(reader.rest()).into();
            }
            event::HEARTBEAT if self.open.is_none() => {
                self.position.offset = self.offset;
                return Ok(Step::Idle);
            }
            event::GTID | event::ANONYMOUS_GTID | event::MARIADB_GTID => self.begin(header, &mut reader)?,
            event::QUERY => return self.query(&Query::parse(header, body, self.upstream.is_mariadb)?),
            event::TABLE_MAP => self.map(&mut reader)?,
            event::WRITE_ROWS | event::WRITE_ROWS_V1 => return self.rows(Kind::Insert, header, &mut reader),
            event::UPDATE_ROWS | event::UPDATE_ROWS_V1 | event::PARTIAL_UPDATE_ROWS => {
                return self.rows(Kind::Update, header, &mut reader);
            }
            event::DELETE_ROWS | event::DELETE_ROWS_V1 => {
                return self.rows(Kind::Delete, header, &mut reader);
            }
            event::XID => return Ok(self.commit()),
            // Its first byte is set for XA COMMIT … ONE PHASE.
            event::XA_PREPARE if reader.u8()? != 0 => return Ok(self.commit()),
            event::XA_PREPARE => {
                self.check_no_writes("prepared with XA PREPARE")?;
                let xid = std::mem::take(&mut self.open()?.xid);
                self.commit();
                return Ok(Step::Prepared(xid));
            }
            _ => check_ignorable(header)?,
        }
        if self.open.is_some() {
            return Ok(Step::Continue);
        }
        self.position.offset = self.offset;
        Ok(Step::Boundary)
    }

    /// Events inside a compressed transaction have no offset, and a repeated format description has an earlier one. A header has
    /// only 32 bits of it, but a large transaction can take its file past 4 GiB.
    fn advance(&mut self, header: Header) {
        let next = self.offset.saturating_add(header.length.into());
        self.offset = if next as u32 == header.end { next } else { self.offset.max(header.end.into()) };
    }

    fn begin(&mut self, header: Header, reader: &mut Reader<'_>) -> Result<(), Invalid> {
        if self.open.is_some() {
            return Err(Invalid::new("a transaction has no end"));
        }
        let (mut time_ms, mut has_begun) = (u64::from(header.time) * 1000, false);
        let gtid = if header.kind == event::MARIADB_GTID {
            let (number, domain, flags) = (reader.u64()?, reader.u32()?, reader.u8()?);
            has_begun = flags & STANDALONE == 0;
            check_flags(
                "a transaction",
                extra_flags(flags, reader)?.into(),
                known_flags::MARIADB_GTID.into(),
            )?;
            Gtid::Mariadb { domain, server: header.server, number }
        } else {
            let (flags, uuid, number) = (reader.u8()?, read_uuid(reader)?, reader.u64()?);
            check_flags("a transaction", flags.into(), known_flags::GTID.into())?;
            // The logical clock precedes the commit time, whose highest bit is a flag.
            if let Ok(micros) = reader.bytes(17).and_then(|_| reader.little(7)) {
                time_ms = (micros & ((1 << 55) - 1)) / 1000;
            }
            match header.kind {
                event::GTID => Gtid::Mysql(uuid, number..number.saturating_add(1)),
                _ => Gtid::Anonymous,
            }
        };
        let (rows, xid) = Default::default();
        self.open = Some(Open { gtid, has_begun, has_writes: false, rows, xid, time_ms });
        Ok(())
    }

    fn open(&mut self) -> Result<&mut Open, Invalid> {
        self.open.as_mut().ok_or_else(|| Invalid::new("an event is outside a transaction"))
    }

    fn commit(&mut self) -> Step {
        if let Some(Open { gtid, time_ms, mut rows, .. }) = self.open.take() {
            rows.release(&mut self.changes);
            match (gtid, &mut self.position.gtids) {
                (Gtid::Mysql(uuid, number), Gtids::Mysql(set)) => set.insert(uuid, number),
                (Gtid::Mariadb { domain, server, number }, Gtids::Mariadb(domains)) => {
                    domains.insert(domain, (server, number));
                }
                _ => {}
            }
            self.time_ms = time_ms;
        }
        self.maps.clear();
        self.position.offset = self.offset;
        Step::Boundary
    }

    fn end_statement(&mut self) -> Step {
        if self.open.as_ref().is_some_and(|open| open.has_begun) { Step::Continue } else { self.commit() }
    }

    fn check_no_writes(&mut self, what: &str) -> Result<(), Invalid> {
        match self.open()?.has_writes {
            true => Err(Invalid(format!(
                "a transaction was {what}, which is not supported; import the databases again"
            ))),
            false => Ok(()),
        }
    }

    fn query(&mut self, query: &Query) -> Result<Step, Invalid> {
        let statement = statement::classify(query, &self.upstream, &self.local.stale);
        let open = self.open()?;
        Ok(match statement {
            Statement::Begin => {
                open.has_begun = true;
                Step::Continue
            }
            Statement::Commit => self.commit(),
            Statement::Rollback => open.rows.roll_back(None).map_or_else(Step::Undo, |()| self.commit()),
            Statement::Savepoint(name) => {
                open.rows.savepoint(name);
                self.end_statement()
            }
            Statement::RollbackTo(name) => {
                open.rows.roll_back(Some(&name)).map_or_else(Step::Undo, |()| Step::Continue)
            }
            Statement::XaEnd(xid) => {
                open.xid = xid;
                Step::Continue
            }
            // MariaDB ends XA COMMIT … ONE PHASE like any transaction, so this one has no rows.
            Statement::XaResolve { xid, commits } => {
                self.check_no_writes("logged with XA COMMIT or XA ROLLBACK after its rows")?;
                self.commit();
                Step::Resolved { xid, commits }
            }
            Statement::Irrelevant => self.end_statement(),
            Statement::OutsideWriter => {
                self.upstream.has_outside_writers = true;
                self.end_statement()
            }
            Statement::Account => match self.end_statement() {
                Step::Boundary => Step::Account,
                other => other,
            },
            Statement::Define(Err(refusal)) if open.has_writes => return Err(refusal),
            Statement::Define(definition) => {
                self.check_no_writes("logged with a schema change after its rows")?;
                Step::Define(definition)
            }
        })
    }

    fn map(&mut self, reader: &mut Reader<'_>) -> Result<(), Invalid> {
        let (id, flags) = (reader.little(TABLE_ID_BYTES)?, reader.u16()?);
        let mut name = || {
            let name = self.upstream.stored_name(&String::from_utf8_lossy(reader.prefixed(1)?));
            reader.u8().map(|_| name)
        };
        let name = TableName { database: name()?, table: name()? };
        self.open()?;
        let mapped = match () {
            () if !self.upstream.scope.has(&name.database) => Mapped::Other,
            () if self.local.stale.contains(&name) => Mapped::Stale,
            () => self
                .read_map(&name, flags, reader)
                .unwrap_or_else(|problem| Mapped::Unreadable(name, problem)),
        };
        self.maps.insert(id, mapped);
        Ok(())
    }

    fn read_map(&mut self, name: &TableName, flags: u16, reader: &mut Reader<'_>) -> Result<Mapped, Invalid> {
        check_flags("its table map", flags, known_flags::TABLE_MAP)?;
        let target = match self.targets.get(name) {
            Some(target) => target.clone(),
            None => {
                let target = Rc::new(Target::find(&self.local.tables, name)?);
                self.targets.entry(name.clone()).or_insert(target).clone()
            }
        };
        let map = TableMap::parse(reader, &target.table, self.local.unchecked.contains(name))?;
        Ok(Mapped::Followed(target, map))
    }

    fn rows(&mut self, kind: Kind, header: Header, reader: &mut Reader<'_>) -> Result<Step, Invalid> {
        let (id, flags) = (reader.little(TABLE_ID_BYTES)?, reader.u16()?);
        if header.kind >= event::WRITE_ROWS {
            let extra = reader.u16()?;
            reader.bytes(usize::from(extra).saturating_sub(size_of::<u16>()))?;
        }
        let open = self.open.as_mut().ok_or_else(|| Invalid::new("an event is outside a transaction"))?;
        match self.maps.get(&id) {
            Some(Mapped::Followed(target, map)) => {
                let changes =
                    check_flags("a row", flags, known_flags::ROWS).and_then(|()| match header.kind {
                        event::PARTIAL_UPDATE_ROWS => Err(Invalid::new(
                            "an update has partial JSON values; set binlog_row_value_options to ''",
                        )),
                        _ => map.rows(kind, reader, &target.table),
                    });
                match changes {
                    Ok(changes) => open.rows.add(target.clone(), changes, flags & NO_FOREIGN_KEY_CHECKS == 0),
                    Err(problem) => return Ok(Step::Unreadable(target.table.name.clone(), problem)),
                }
                open.has_writes = true;
            }
            Some(Mapped::Stale) => open.has_writes = true,
            Some(Mapped::Other) => {}
            Some(Mapped::Unreadable(name, problem)) => {
                return Ok(Step::Unreadable(name.clone(), problem.clone()));
            }
            // An event without columns only ends a statement.
            None if reader.packed()? == 0 => {}
            None => return Err(Invalid::new("rows have no table map")),
        }
        Ok(Step::Continue)
    }
}

/// The second byte of flags in MariaDB's GTID event. The first has no unknown bit.
fn extra_flags(flags: u8, reader: &mut Reader<'_>) -> Result<u8, Invalid> {
    if flags & HAS_COMMIT_ID != 0 {
        reader.u64()?;
    }
    if flags & HAS_XID != 0 {
        let (_format, lengths) = (reader.u32()?, [reader.u8()?, reader.u8()?]);
        reader.bytes(lengths.map(usize::from).iter().sum())?;
    }
    Ok(reader.u8().unwrap_or(0))
}

fn check_flags(subject: &str, flags: u16, known: u16) -> Result<(), Invalid> {
    match flags & !known {
        0 => Ok(()),
        other => Err(Invalid(format!(
            "{subject} has the unknown flags {other:#x}; the source's version is not supported"
        ))),
    }
}

/// The first event of a stream precedes the format description, which says whether events have checksums.
fn without_checksum(header: Header, body: &[u8]) -> &[u8] {
    let is_checksum = |(rest, last): &(&[u8], &[u8; CHECKSUM_BYTES])| {
        crc32fast::hash(&[&header.to_bytes(), *rest].concat()) == u32::from_le_bytes(**last)
    };
    body.split_last_chunk().filter(is_checksum).map_or(body, |(rest, _)| rest)
}

/// Accepts an event that has no effect on rows.
fn check_ignorable(header: Header) -> Result<(), Invalid> {
    let remedy = match header.kind {
        event::STOP
        | event::ROTATE
        | event::HEARTBEAT
        | event::FORMAT_DESCRIPTION
        | event::INTVAR
        | event::RAND
        | event::USER_VAR
        | event::ROWS_QUERY
        | event::PREVIOUS_GTIDS
        | event::TRANSACTION_CONTEXT
        | event::VIEW_CHANGE
        | event::TRANSACTION_PAYLOAD
        | event::MARIADB_ANNOTATE_ROWS
        | event::MARIADB_CHECKPOINT
        | event::MARIADB_GTID_LIST
        | event::MARIADB_START_ENCRYPTION => return Ok(()),
        event::INCIDENT => "it says that the log lacks some changes, so import the databases again",
        event::TAGGED_GTID => "avoid tags in gtid_next, and import the databases again",
        kind if event::MARIADB_COMPRESSED.contains(&kind) => {
            "set log_bin_compress to OFF, and import the databases again"
        }
        _ if header.flags & IGNORABLE != 0 => return Ok(()),
        _ => "check that all sessions have binlog_format = ROW, and import the databases again",
    };
    Err(Invalid(format!("an event of type {} is not supported; {remedy}", header.kind)))
}
