//! The worker's counters and gauges.

use twofold_proto::counters;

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
    /// Transactions that lost their locks to an older one.
    wounds;
    /// Transactions aborted to resolve a deadlock.
    deadlocks;
    /// Times that a statement gave up its later locks to wait for an earlier one.
    ordered_waits;
    /// Times that the rest of a large request was left to a later event-loop iteration.
    postponed;
    /// Committed write sets that were applied in later event-loop iterations.
    applied_later;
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
