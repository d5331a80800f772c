//! Presents a connection to the runner.

use std::{
    cell::Cell,
    rc::Rc,
    sync::{Arc, Mutex},
};

use twofold_apinode_common::{
    durations::{self, Slow},
    lock,
};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    ids::{IndexId, TableId},
    time::Time,
};
use twofold_runtime::clock::Clock;
use twofold_sql_runner::{self as runner, Audited, Counter, Counts, Digest, Executed};

use crate::{
    connections::Presence,
    digests::{DigestTable, Totals},
    status::SessionCounters,
};

/// A connection, and the statement statistics of its thread.
pub(crate) struct Connected {
    pub presence: Arc<Presence>,
    pub digests: Arc<Mutex<DigestTable>>,
    pub counters: Rc<SessionCounters>,
    /// The API node's `long_query_time`.
    pub long_query_ns: u64,
    /// See [`Totals::local_lookup`].
    pub local_lookup: Cell<Option<(TableId, IndexId)>>,
}

impl runner::Presence for Connected {
    fn number(&self) -> u32 {
        self.presence.number
    }

    fn begins(&self, since: Time, command: &'static str, database: &Option<String>, text: &str) {
        self.presence.begins(since, command, database, text);
    }

    fn set_state(&self, state: String) {
        self.presence.set_state(state);
    }

    fn check(&self) -> Result<(), SqlError> {
        self.presence.check()
    }

    fn end(&self) {
        self.presence.end();
    }

    fn count(&self, counter: Counter, amount: i64) {
        self.counters.add(counter, amount);
    }

    fn note_local_lookup(&self, table: TableId, index: IndexId) {
        self.local_lookup.set(Some((table, index)));
    }

    fn counts(&self) -> Counts {
        self.counters.counts()
    }

    fn audit(&self, audited: &Audited, database: &str) {
        let text = format!("/* attempted by a stored procedure */ {}", audited.text);
        self.presence.audit(&Audited { event: audited.event, text }, Some(database), None);
    }

    fn record(&self, executed: &Executed) {
        let ns = Clock.now().since(executed.began).as_nanos() as u64;
        let own_limit = executed.long_query_time.map(|time| time.as_nanos() as u64);
        if !executed.is_nested {
            let mut execution = Totals::one(executed.began, ns);
            execution.local_lookup = self.local_lookup.take();
            match executed.end {
                Some(Ok(rows)) if executed.sent_rows => execution.rows_sent = rows,
                Some(Ok(rows)) => execution.rows_affected = rows,
                _ => execution.errors = 1,
            }
            self.counters.add(Counter::RowsSent, execution.rows_sent as i64);
            if ns > own_limit.unwrap_or(self.long_query_ns) {
                self.counters.add(Counter::SlowQueries, 1);
            }
            if matches!(&executed.end, Some(Err(error)) if error.code == codes::QUERY_TIMEOUT) {
                self.counters.add(Counter::TimeLimitExceeded, 1);
            }
            lock(&self.digests).record(executed.digest.as_deref(), execution);
        }
        let error = |unfinished: &str| match &executed.end {
            Some(end) => end.as_ref().err().map(SqlError::summary),
            None => Some(unfinished.into()),
        };
        if let Some(Digest { audited: Some(audited), key, .. }) = executed.digest.as_deref() {
            self.presence.audit(audited, key.database.as_deref(), error("the outcome is unknown").as_deref());
        }
        durations::SQL.record(ns, own_limit, || Slow {
            what: executed.digest.as_ref().map_or_else(|| "...".into(), |digest| digest.key.text.clone()),
            rows: executed.end.as_ref().and_then(|end| end.as_ref().ok().copied()),
            error: error("cancelled: the client disconnected or the statement was killed"),
            ..self.presence.slow()
        });
    }
}
