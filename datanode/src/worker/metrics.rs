//! The worker's counters and gauges.

use twofold_proto::{counters, figure::Figure};

use super::Worker;

counters! {
    /// What a worker has done since its start.
    "worker":
    /// Committed reads answered.
    reads;
    /// Single-row autocommit writes attempted.
    writes;
    /// Single-row autocommit writes that were replicated in a batch, without a lock.
    batched_writes;
    /// Batched writes that were given a lock and a write set because something else needed them.
    promoted_writes;
    /// Statements of transactions coordinated by this worker.
    statements;
    /// Rows of fully replicated tables that statements read from this node group's copies.
    copies_read;
    /// Committed transactions coordinated by this worker, including single-row autocommit writes.
    commits;
    /// Aborted transactions coordinated by this worker.
    aborts;

    /// Transactions aborted to resolve a deadlock.
    deadlocks;
    /// Times that a statement gave up its later locks to wait for an earlier one.
    ordered_waits;
    /// Times that the rest of a large request was left to a later event-loop iteration.
    postponed;
    /// Committed write sets that were applied in later event-loop iterations.
    applied_later;
    /// Large commits that were logged ahead of their epochs, so that other commits did not wait for them.
    reserved_epochs;
    /// Snapshots pinned.
    pins;
    /// Reads and scan steps in a snapshot that waited for a commit decision.
    snapshot_waits;
    /// Reads and scan steps in a snapshot that a backup answered.
    backup_reads;
    /// Operations that had to wait for a lock.
    lock_waits;
    /// Lock waits that timed out.
    lock_timeouts;
    /// Statements and writes cancelled by their clients before completion.
    cancelled;
    /// Scan steps served.
    scans;
    /// Rows returned by scans.
    scanned_rows;
    /// Steps of query scans that had to wait for other steps.
    scans_queued;
    /// Index builds on existing rows; indexes added to a table together count as one build.
    index_builds;
    /// Existing rows backfilled into a unique index.
    rows_entered;
    /// Write sets sent to replicas.
    write_sets;
    /// Write sets received as a replica.
    replicated;
    /// Rows copied to joining nodes.
    rows_copied;
    /// Rows sent to the nodes of another group, counted for each node.
    rows_moved;
    /// Rows that joining nodes already had.
    rows_kept;
    /// Rows removed from a joining node because they were deleted while it was down.
    strays;
    /// Partitions copied in full because a joining node lacked rows that it was expected to have.
    holes;
    /// Membership views adopted.
    views;
    /// Catalogs adopted.
    catalogs;
    /// Partitions taken over.
    takeovers;
    /// Transactions found in doubt.
    in_doubt;
    /// Refusals recorded to prevent an in-doubt transaction from being prepared later.
    planted;
    /// Requests refused because the partition was not served here.
    not_serving;
    /// Writes refused because a data node's disk could not keep up.
    disk_busy;
    /// Writes refused because commits from 2 s earlier were not yet on all disks.
    not_durable;
    /// Rows freed because they had expired.
    purged;
    /// Pages of deleted Redis values that were freed.
    pages_swept;
    /// Unexpired rows of cache tables deleted to free memory.
    evicted;
    /// Clients disconnected for not reading their responses.
    clients_dropped;
    /// Late acknowledgements for a decided write set whose slot and number another partition had reused.
    strayed;
}

impl Worker {
    pub(super) fn report_figures(&self, tell: &mut dyn FnMut(Figure)) {
        self.cx.counters.figures().into_iter().for_each(&mut *tell);
        let mut counter = |name, help, value| {
            tell(Figure {
                kind: twofold_proto::figure::FigureKind::Counter,
                ..Figure::gauge("worker", name, help, value)
            })
        };
        counter(
            "nearby_reads",
            "Committed reads of READ_BACKUP tables answered as a backup",
            self.cx.nearby_reads,
        );
        counter("idle_periods", "Times that the worker has become idle", self.idleness.periods);
        let mut gauge = |name, help, value| tell(Figure::gauge("worker", name, help, value));
        let serves = self.cx.partitions.served().len();
        let has = self.table_sums.borrow_mut().replicas(&self.cx);
        let longest = self.coordinator.oldest().map(|began| self.cx.now.since(began));
        gauge("rows", "Rows of all tables, as primary or replica", self.cx.store.rows());
        gauge(
            "used_bytes",
            "Memory used by rows and indexes, without the row cache",
            self.cx.store.resident_bytes(),
        );
        gauge("cache_bytes", "Memory of the rows of cache tables", self.eviction.cache_bytes());
        gauge("data_memory_bytes", "Memory limit for rows and indexes", self.cx.store.data_memory());
        gauge(
            "pending_bytes",
            "Size of the pending writes of open transactions",
            self.cx.memory.pending_bytes() as u64,
        );
        gauge(
            "transaction_bytes",
            "Memory of the locks and pending writes of open transactions",
            self.transaction_bytes() as u64,
        );
        gauge("snapshots", "Open snapshots", self.snapshots.len() as u64);
        gauge(
            "snapshot_bytes",
            "Memory of the row versions retained for snapshots",
            self.cx.store.versions().bytes() as u64,
        );
        gauge(
            "statement_bytes",
            "Memory held by in-flight statements",
            self.cx.memory.statement_bytes() as u64,
        );
        gauge("partitions", "Partitions with a replica on this worker", has as u64);
        gauge("partitions_served", "Partitions served by this worker as primary", serves as u64);
        gauge("coordinated", "Open transactions coordinated by this worker", self.coordinator.len() as u64);
        let longest = longest.map_or(0, |longest| longest.as_millis() as u64);
        gauge(
            "longest_transaction_ms",
            "Age of the oldest open transaction coordinated by this worker",
            longest,
        );
        gauge(
            "transactions",
            "Open transactions in which this worker participates",
            self.participant.locals().len() as u64,
        );
        gauge(
            "write_sets",
            "Prepared, undecided write sets, as primary or replica",
            (self.write_sets.len() + self.batches.len()) as u64,
        );
        gauge("locks", "Locked keys", self.participant.locks().len() as u64);
        gauge("range_locks", "Locked row ranges", self.participant.ranges().len() as u64);
        gauge("waiting_reads", "Reads waiting for a commit decision", self.waiting_requests() as u64);
        gauge("outcomes", "Transaction outcomes retained for status queries", self.cx.outcomes.len() as u64);
        gauge(
            "reply_bytes",
            "Size of the results retained with transaction outcomes",
            self.cx.outcomes.reply_bytes() as u64,
        );
        gauge("view", "Current membership view number", self.cx.membership.view().number.counter());
        gauge("epoch", "Current epoch", self.cx.epoch.counter());
        gauge("complete_epoch", "Latest known complete epoch", self.cx.complete.counter());
        self.redo.figures(tell);
        self.table_figures(tell);
        self.disk_table_figures(tell);
    }
}
