//! Stored procedures, functions, triggers and events as the catalog stores them. Only API nodes interpret their text.

use minicbor::{Decode, Encode};

use crate::{
    format::{
        ClusterVersion,
        definition::{self, Current},
    },
    operation::OperationKind,
};

/// Stored programs of a cluster.
pub const PROGRAMS_MAX: usize = 20_000;
/// Bytes of text in one program's definition.
pub const PROGRAM_BYTES_MAX: usize = 1 << 20;

/// The kinds of stored program. Each has its own namespace in a database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub enum ProgramKind {
    /// Runs when CALL names it.
    #[default]
    #[n(0)]
    Procedure,
    /// Runs when an expression names it.
    #[n(1)]
    Function,
    /// Runs when an SQL statement writes a row of its table.
    #[n(2)]
    Trigger,
    /// Runs on a schedule.
    #[n(3)]
    Event,
}

impl ProgramKind {
    /// The SQL keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            ProgramKind::Procedure => "PROCEDURE",
            ProgramKind::Function => "FUNCTION",
            ProgramKind::Trigger => "TRIGGER",
            ProgramKind::Event => "EVENT",
        }
    }

    /// Whether it runs as a part of another statement, and so cannot commit, return rows or run prepared statements.
    pub fn is_substatement(self) -> bool {
        matches!(self, ProgramKind::Function | ProgramKind::Trigger)
    }
}

/// The kinds of write that fire triggers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub enum TriggerEvent {
    /// A row is added.
    #[n(0)]
    Insert,
    /// A row is changed.
    #[n(1)]
    Update,
    /// A row is removed.
    #[n(2)]
    Delete,
}

impl TriggerEvent {
    /// The SQL keyword.
    pub fn keyword(self) -> &'static str {
        match self {
            TriggerEvent::Insert => "INSERT",
            TriggerEvent::Update => "UPDATE",
            TriggerEvent::Delete => "DELETE",
        }
    }
}

/// The events for which a table has triggers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TriggerEvents(u8);

impl TriggerEvents {
    /// Whether there is none.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether it has this one.
    #[inline]
    pub fn contains(self, event: TriggerEvent) -> bool {
        self.0 & 1 << event as u8 != 0
    }

    /// Whether an operation of this kind can fire a trigger. A write inserts a missing row, and updates an existing one.
    #[inline]
    pub fn concern(self, kind: OperationKind) -> bool {
        match kind {
            OperationKind::Insert => self.contains(TriggerEvent::Insert),
            OperationKind::Update => self.contains(TriggerEvent::Update),
            OperationKind::Write => {
                self.contains(TriggerEvent::Insert) || self.contains(TriggerEvent::Update)
            }
            OperationKind::Delete => self.contains(TriggerEvent::Delete),
            OperationKind::Read | OperationKind::LockRange => false,
        }
    }
}

impl FromIterator<TriggerEvent> for TriggerEvents {
    fn from_iter<I: IntoIterator<Item = TriggerEvent>>(events: I) -> TriggerEvents {
        TriggerEvents(events.into_iter().fold(0, |all, event| all | 1 << event as u8))
    }
}

/// When a trigger fires.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Activation {
    /// The table's name in the catalog. It follows renames.
    #[n(0)]
    pub table: String,
    /// The kind of write.
    #[n(1)]
    pub event: TriggerEvent,
    /// AFTER instead of BEFORE.
    #[n(2)]
    pub after: bool,
}

/// The time between two runs.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Period {
    /// The value and the unit as they were declared.
    #[n(0)]
    pub declared: (String, String),
    /// The same as a number of the smallest unit.
    #[n(1)]
    pub count: i64,
    /// The unit of its interval.
    #[n(2)]
    pub unit: String,
}

/// When an event runs. Times are microseconds in UTC.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Schedule {
    /// The time zone in which it was defined.
    #[n(0)]
    pub time_zone: String,
    /// ENABLE.
    #[n(1)]
    pub is_enabled: bool,
    /// ON COMPLETION PRESERVE.
    #[n(2)]
    pub is_preserved: bool,
    /// The time of the first run.
    #[n(3)]
    pub starts: i64,
    /// ENDS.
    #[n(4)]
    pub ends: Option<i64>,
    /// `None` for an event that runs once.
    #[n(5)]
    pub period: Option<Period>,
}

impl Schedule {
    /// Whether no run comes after `now`.
    pub fn is_over(&self, now: i64) -> bool {
        if self.period.is_some() { self.ends } else { Some(self.starts) }.is_some_and(|last| last <= now)
    }
}

/// Identifies a stored program.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
#[cbor(context_bound = "Current")]
pub struct ProgramKey {
    /// The database.
    #[n(0)]
    pub database: String,
    /// The namespace.
    #[n(1)]
    pub kind: ProgramKind,
    /// The name in lower case.
    #[n(2)]
    pub name: String,
}

impl ProgramKey {
    /// The key for a name in any case.
    pub fn new(kind: ProgramKind, database: &str, name: &str) -> ProgramKey {
        ProgramKey { database: database.to_owned(), kind, name: name.to_lowercase() }
    }
}

/// A procedure, function, trigger or event.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(context_bound = "Current")]
pub struct StoredProgram {
    /// Its kind.
    #[n(0)]
    pub kind: ProgramKind,
    /// Its database, which is also the default database of its statements.
    #[n(1)]
    pub database: String,
    /// Its name as it was written.
    #[n(2)]
    pub name: String,
    /// A routine's parameter list, without the parentheses.
    #[n(3)]
    pub parameters: String,
    /// A function's result type.
    #[n(4)]
    pub returns: String,
    /// The statement that it runs.
    #[n(5)]
    pub body: String,
    /// Present for a trigger.
    #[cbor(n(6), decode_with = "crate::format::strict")]
    pub activation: Option<Activation>,
    /// The user name of the definer's account.
    #[n(7)]
    pub definer_user: String,
    /// The host of the definer's account.
    #[n(8)]
    pub definer_host: String,
    /// SQL SECURITY INVOKER: the definer's privileges are not used.
    #[n(9)]
    pub invoker: bool,
    /// Whether it was declared DETERMINISTIC.
    #[n(10)]
    pub deterministic: bool,
    /// `CONTAINS SQL`, `NO SQL`, `READS SQL DATA` or `MODIFIES SQL DATA`.
    #[n(11)]
    pub data_access: String,
    /// Its COMMENT.
    #[n(12)]
    pub comment: String,
    /// The `sql_mode` in which its text is read and run.
    #[n(13)]
    pub sql_mode: String,
    /// The creating connection's `character_set_client`.
    #[n(14)]
    pub client_charset: String,
    /// The creating connection's `collation_connection`, which applies to its literals.
    #[n(15)]
    pub collation: String,
    /// The database's collation when it was created, which is the default for its variables.
    #[n(16)]
    pub database_collation: String,
    /// When it was created, in microseconds since 1970.
    #[n(17)]
    pub created: i64,
    /// When it was last altered, in microseconds since 1970.
    #[n(18)]
    pub altered: i64,
    /// Present for an event.
    #[n(19)]
    pub schedule: Option<Schedule>,
}

impl StoredProgram {
    /// Its identity.
    pub fn key(&self) -> ProgramKey {
        ProgramKey::new(self.kind, &self.database, &self.name)
    }

    /// Whether it has this identity.
    pub fn has_key(&self, key: &ProgramKey) -> bool {
        self.kind == key.kind && self.database == key.database && self.name.to_lowercase() == key.name
    }

    /// The size that [`PROGRAM_BYTES_MAX`] limits. It is the same at all cluster versions, so it counts a space after an event's name.
    pub fn bytes(&self) -> usize {
        [&self.name, &self.parameters, &self.returns, &self.body, &self.comment]
            .into_iter()
            .map(String::len)
            .sum::<usize>()
            + usize::from(self.schedule.is_some())
    }
}

/// A change of the catalog's stored programs.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub enum ProgramChange {
    /// Adds a program. Fails with `TableExists` if its key is taken, and with `NoSuchTable` if a trigger's table is missing.
    #[n(0)]
    Create {
        /// The program.
        #[cbor(n(0), with = "definition")]
        program: StoredProgram,
        /// The name of the trigger before which a new trigger fires. Without one, it fires last.
        #[n(1)]
        precedes: Option<String>,
    },
    /// Replaces a routine's characteristics. Fails with `TableChanged` unless the catalog still has `old`.
    #[n(1)]
    Replace {
        /// The present definition.
        #[cbor(n(0), with = "definition")]
        old: Box<StoredProgram>,
        /// The new one, with the same key.
        #[cbor(n(1), with = "definition")]
        new: StoredProgram,
    },
    /// Removes a program. Fails with `NoSuchTable` if there is none.
    #[n(2)]
    Drop(#[cbor(n(0), with = "definition")] ProgramKey),
    /// Removes all programs of the database with this name.
    #[n(3)]
    DropAll(#[n(0)] String),
}
