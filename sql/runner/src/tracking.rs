//! Session state tracking, by which a proxy or driver learns what a statement has changed in its session.

use std::collections::BTreeSet;

use twofold_sql_bind::{
    Transaction,
    session::variables::CHARACTER_SET,
    tree::{Setting, Statement},
};
use twofold_sql_wire::packet::Put;

use super::{Runner, run::uses_tables};
use crate::context::SessionContext;

/// The types of entries in an OK.
const VARIABLE: u8 = 0;
const DATABASE: u8 = 1;
const STATE_CHANGE: u8 = 2;
const CHARACTERISTICS: u8 = 4;
const TRANSACTION_STATE: u8 = 5;

const NO_TRANSACTION: &str = "________";
const CHARACTER_SETS: [&str; 3] =
    ["character_set_client", "character_set_connection", "character_set_results"];
/// Pairs of names for one variable.
const ALIASES: [[&str; 2]; 2] =
    [["transaction_isolation", "tx_isolation"], ["transaction_read_only", "tx_read_only"]];

/// The changes that a client has not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// Whether there is anything to look at.
    is_pending: bool,
    /// Whether a variable, the database, a temporary table or a named prepared statement has changed.
    has_changed: bool,
    has_new_database: bool,
    variables: BTreeSet<String>,
    /// `None` while `session_track_transaction_info` is OFF.
    transaction: Option<TransactionInfo>,
}

#[derive(Debug, Default)]
struct TransactionInfo {
    has_characteristics: bool,
    activity: Activity,
    /// The state and the characteristics that were sent last.
    sent: Option<(String, String)>,
}

/// The history of the open transaction.
#[derive(Debug, Default)]
struct Activity {
    is_explicit: bool,
    /// The clauses of its START TRANSACTION.
    snapshot: bool,
    read_only: Option<bool>,
    has_read: bool,
    has_written: bool,
    has_sent_rows: bool,
}

fn put_entry(out: &mut Vec<u8>, kind: u8, strings: &[&str]) {
    let mut data = Vec::new();
    strings.iter().for_each(|string| data.put_string(string.as_bytes()));
    out.push(kind);
    out.put_string(&data);
}

impl SessionContext {
    /// Begins to collect changes for [`Runner::take_changes`].
    pub fn track_changes(&mut self) {
        self.tracker = Some(Box::default());
    }

    pub(crate) fn note_change(&mut self) -> Option<&mut Tracker> {
        let tracker = self.tracker.as_mut()?;
        (tracker.is_pending, tracker.has_changed) = (true, true);
        Some(tracker)
    }

    pub(super) fn note_database(&mut self) {
        self.note_change().into_iter().for_each(|tracker| tracker.has_new_database = true);
    }

    /// Called after the setting has been applied.
    pub(super) fn note_setting(&mut self, setting: &Setting) {
        let names = match setting {
            Setting::Local(..) | Setting::Discard(_) | Setting::Transaction { session: false, .. } => return,
            Setting::User(..) => Vec::new(),
            Setting::Variable(name, _) if name != CHARACTER_SET => vec![&name[..]],
            Setting::Variable(..) | Setting::Names(..) => CHARACTER_SETS.to_vec(),
            Setting::Transaction { isolation, read_only, .. } => {
                let (isolation, read_only) =
                    (isolation.map(|_| ALIASES[0][0]), read_only.map(|_| ALIASES[1][0]));
                isolation.into_iter().chain(read_only).collect()
            }
        };
        let info =
            self.tracker.is_some().then(|| self.session.shown_variable("session_track_transaction_info"));
        let (Some(tracker), Some(info)) = (self.note_change(), info) else { return };
        tracker.variables.extend(names.into_iter().map(str::to_lowercase));
        let known = tracker.transaction.take().unwrap_or_default();
        let has_characteristics = info.eq_ignore_ascii_case("characteristics");
        let sent = known.sent.filter(|_| has_characteristics == known.has_characteristics);
        tracker.transaction = (!info.eq_ignore_ascii_case("off")).then_some(TransactionInfo {
            has_characteristics,
            sent,
            activity: known.activity,
        });
    }
}

impl Runner {
    /// Called after each statement, also within stored programs.
    #[inline]
    pub(super) fn note_statement(&mut self, statement: &Statement, has_sent_rows: bool) {
        let Some(tracker) = &mut self.cx.tracker else { return };
        let Some(TransactionInfo { activity, .. }) = &mut tracker.transaction else { return };
        tracker.is_pending = true;
        match statement {
            _ if !self.transaction.is_open() => *activity = Activity::default(),
            &Statement::Transaction(Transaction::Begin { read_only, snapshot }) => {
                *activity = Activity {
                    is_explicit: true,
                    snapshot,
                    read_only,
                    has_read: snapshot,
                    ..Activity::default()
                }
            }
            // AND CHAIN has begun another.
            Statement::Transaction(Transaction::Commit { .. } | Transaction::Rollback { .. }) => {
                *activity =
                    Activity { is_explicit: true, read_only: activity.read_only, ..Activity::default() }
            }
            Statement::Select(_) => activity.has_read |= uses_tables(statement),
            _ => activity.has_written |= uses_tables(statement),
        }
        activity.has_sent_rows |= has_sent_rows && self.transaction.is_open();
    }

    /// The entries for the next OK; empty if nothing that the client tracks has changed.
    #[inline]
    pub fn take_changes(&mut self) -> Vec<u8> {
        let Some(mut tracker) = self.tracker.take_if(|tracker| tracker.is_pending) else { return Vec::new() };
        let entries = self.entries(&mut tracker);
        *tracker = Tracker { transaction: tracker.transaction.take(), ..Tracker::default() };
        self.tracker = Some(tracker);
        entries
    }

    fn entries(&self, tracker: &mut Tracker) -> Vec<u8> {
        let (mut out, shown) = (Vec::new(), |name| self.session.shown_variable(name));
        let list = shown("session_track_system_variables").to_lowercase();
        let tracked: Vec<&str> = list.split(',').map(str::trim).collect();
        for name in &tracker.variables {
            let aliases = ALIASES.iter().find(|names| names.contains(&&name[..])).into_iter().flatten();
            let own = (tracked.contains(&"*") || tracked.contains(&&name[..])).then_some(&name[..]);
            for name in aliases.copied().filter(|alias| alias != name && tracked.contains(alias)).chain(own) {
                put_entry(&mut out, VARIABLE, &[name, &shown(name)]);
            }
        }
        if tracker.has_new_database && shown("session_track_schema") == "ON" {
            put_entry(&mut out, DATABASE, &[self.session.database.as_deref().unwrap_or_default()]);
        }
        let is_own_change = tracker.variables.iter().eq(["session_track_state_change"]);
        if tracker.has_changed && !is_own_change && shown("session_track_state_change") == "ON" {
            out.extend([STATE_CHANGE, 1, b'1']);
        }
        if let Some(info) = &mut tracker.transaction {
            let (state, characteristics) =
                (self.transaction_state(&info.activity), self.characteristics(&info.activity));
            let sent = info.sent.as_ref();
            if sent.map_or(NO_TRANSACTION, |sent| &sent.0) != state {
                put_entry(&mut out, TRANSACTION_STATE, &[&state]);
            }
            if info.has_characteristics && sent.is_none_or(|sent| sent.1 != characteristics) {
                put_entry(&mut out, CHARACTERISTICS, &[&characteristics]);
            }
            info.sent = Some((state, characteristics));
        }
        out
    }

    /// MySQL's eight flags. Those for tables without transactions and for statements that are unsafe to log are never set.
    fn transaction_state(&self, activity: &Activity) -> String {
        let is_open = self.transaction.is_open();
        let flags = [
            (is_open, if activity.is_explicit { 'T' } else { 'I' }),
            (false, 'r'),
            (is_open && activity.has_read, 'R'),
            (false, 'w'),
            (is_open && activity.has_written, 'W'),
            (false, 's'),
            (is_open && activity.has_sent_rows, 'S'),
            (self.session.locked_tables, 'L'),
        ];
        flags.into_iter().map(|(is_set, flag)| if is_set { flag } else { '_' }).collect()
    }

    /// The statements that give another session's transaction the characteristics of the open or the next one.
    fn characteristics(&self, activity: &Activity) -> String {
        let (isolation, read_only) = match self.transaction.characteristics() {
            Some((level, read_only)) => (
                Some(level).filter(|level| *level != self.session.isolation),
                activity
                    .read_only
                    .or(Some(read_only).filter(|read_only| *read_only != self.session.read_only)),
            ),
            None => (self.session.next_isolation, self.session.next_read_only),
        };
        let access = read_only.map(|read_only| if read_only { " READ ONLY" } else { " READ WRITE" });
        let level = isolation
            .map(|level| format!("SET TRANSACTION ISOLATION LEVEL {};", level.name().replace('-', " ")));
        let begin = if activity.is_explicit && self.transaction.is_open() {
            let clauses: Vec<_> =
                activity.snapshot.then_some(" WITH CONSISTENT SNAPSHOT").into_iter().chain(access).collect();
            Some(format!("START TRANSACTION{};", clauses.join(",")))
        } else {
            access.map(|access| format!("SET TRANSACTION{access};"))
        };
        level.into_iter().chain(begin).collect::<Vec<_>>().join(" ")
    }
}
