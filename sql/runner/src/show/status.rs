//! The status variables. See `docs/reference/sql-introspection.md`.

use twofold_sql_syntax::counter::Counter;

use super::{Rows, named_values};
use crate::context::SessionContext;

impl SessionContext {
    /// The rows of SHOW STATUS. Global values are those of this API node.
    pub(super) fn status_rows(&self, is_global: bool, pattern: &Option<String>) -> Rows {
        let (node, tables) = (self.handle().status(), self.handle().tables());
        let (all, mut own) = (&node.counts, self.presence.counts());
        for (count, flushed) in own.0.iter_mut().zip(self.flushed_counts.iter().flat_map(|counts| counts.0)) {
            *count = count.saturating_sub(flushed);
        }
        let scoped = if is_global { all } else { &own };
        let global = [
            ("Aborted_clients", all[Counter::AbortedClients]),
            ("Aborted_connects", all[Counter::AbortedConnects]),
            ("Connection_errors_max_connections", node.refused),
            ("Connections", node.accepted),
            ("Created_tmp_files", node.spill_files),
            ("Flush_commands", all[Counter::Flush]),
            ("Innodb_rows_deleted", all[Counter::RowsDeleted]),
            ("Innodb_rows_inserted", all[Counter::RowsInserted]),
            ("Innodb_rows_updated", all[Counter::RowsUpdated]),
            ("Max_used_connections", node.most_connected as u64),
            ("Open_tables", tables.held() as u64),
            ("Opened_tables", tables.loaded()),
            ("Prepared_stmt_count", all[Counter::Prepared]),
            ("Queries", all.statements()),
            ("Threads_connected", node.connected as u64),
            ("Threads_running", node.running as u64),
            ("Uptime_since_flush_status", self.handle().uptime().as_secs()),
            ("Uptime", self.handle().uptime().as_secs()),
        ];
        let numbers = Counter::VARIABLES.iter().map(|&(name, counter)| (name, scoped[counter])).chain(global);
        let [version, cipher] = self.cipher.clone().unwrap_or_default();
        let mut values = vec![("Ssl_cipher", cipher), ("Ssl_version", version)];
        let (algorithm, level) = self.compression.map_or(("", 0), |algorithm| algorithm.name_and_level());
        values.push(("Compression", if algorithm.is_empty() { "OFF" } else { "ON" }.to_owned()));
        values.extend([
            ("Compression_algorithm", algorithm.to_owned()),
            ("Compression_level", level.to_string()),
        ]);
        values.extend(numbers.map(|(name, value)| (name, value.to_string())));
        values.sort_unstable_by_key(|(name, _)| *name);
        named_values(values, pattern)
    }

    /// The reply to COM_STATISTICS, which `mysqladmin status` prints.
    pub fn status_summary(&self) -> String {
        let (node, tables) = (self.handle().status(), self.handle().tables());
        let (uptime, questions) = (self.handle().uptime(), node.counts[Counter::Questions]);
        format!(
            "Uptime: {}  Threads: {}  Questions: {questions}  Slow queries: {}  Opens: {}  Open tables: {}  \
             Queries per second avg: {:.3}",
            uptime.as_secs(),
            node.connected,
            node.counts[Counter::SlowQueries],
            tables.loaded(),
            tables.held(),
            questions as f64 / uptime.as_secs_f64().max(1.0),
        )
    }
}
