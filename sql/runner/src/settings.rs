//! The cluster settings that sessions follow.

use std::time::Duration;

use twofold_cluster_client::request::{Answer, Request};
use twofold_proto::{catalog::sql_profile::SqlSettings, time::Time};
use twofold_sql_bind::session::{ClusterSettings, ReplicationRole};

use crate::context::SessionContext;

/// How long a thread's running sessions use the settings before one of them reads them again.
const LIFETIME: Duration = Duration::from_millis(100);

impl SessionContext {
    /// Updates the session's copy of the cluster settings before a statement that begins at `now`.
    pub(super) async fn update_settings(&mut self, now: Time) {
        self.session.cluster_version = self.handle().cluster_version();
        let is_fresh = self.thread.settings.get().is_some_and(|(read_at, ..)| now < read_at + LIFETIME);
        if !is_fresh || self.session.cluster.is_none() {
            Box::pin(self.read_settings(now)).await;
        }
        let tables = self.handle().tables();
        let sql = if self.session.is_internal() { SqlSettings::default() } else { tables.sql_settings() };
        (self.session.binary_log, self.session.has_link_targets) =
            (tables.binary_log(), tables.has_link_targets());
        self.session.contracting.follow(&tables.contracting);
        self.session.follow_profile(sql);
        self.session.follow_globals(&tables.definitions().globals);
        if let Some((_, mut settings, replication)) = self.thread.settings.get() {
            settings.snapshot_repeatable_read |= sql.reads_snapshots();
            self.session.follow(settings);
            self.session.replication = replication;
        }
    }

    /// The thread's own client answers this. If it has lost the cluster, the earlier settings remain.
    async fn read_settings(&self, now: Time) {
        if let Answer::Inspected(inspected) = self.handle().submit(Request::Inspect(None)).await {
            let settings = ClusterSettings {
                lock_wait_timeout: Duration::from_millis(inspected.config.lock_wait_timeout_ms.into()),
                idle_transaction: Duration::from_millis(inspected.config.idle_transaction_ms.into()),
                snapshot_repeatable_read: inspected.config.snapshot_repeatable_read,
                durability: inspected.config.durability,
            };
            let replication = ReplicationRole::of(&self.handle().tables().definitions().replication);
            self.thread.settings.set(Some((now, settings, replication)));
        }
    }
}
