//! Deliberate faults of the protocol, one at a time: the simulator's checkers must find each of them.
//!
//! Rules that another rule covers are not here, as nothing shows without them: that an open write set is put to the
//! replicas of a new view (a buddy is not counted before it has all), and that a wounded transaction is remembered (its
//! operations do not add up any more). The model tells which these are, and why they are kept.

/// A fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mutation {
    /// A primary serves without a lease.
    IgnoreLease,
    /// A new primary does not wait until the old one's lease is over.
    SkipFence,
    /// A new primary serves before the other replicas have told what they have open.
    ServeBeforeReconciling,
    /// A write set is confirmed although no replica has it.
    CommitWithoutReplicas,
    /// Each replica commits what comes alone as soon as it has it, though there are others.
    CommitAtFirstReplica,
    /// The TC commits when the first participant is prepared.
    CommitOnFirstConfirmation,
    /// Who does not know a transaction says «aborted», and does not make sure of it.
    NotFoundMeansAborted,
    /// A new primary does not tell the other replicas what was decided.
    ForgetOutcomes,
    /// A participant prepares with fewer operations than the TC sent: read locks lost at a change of the primary.
    SkipOperationCount,
    /// An outcome is forgotten as soon as it is applied.
    ForgetOutcomeEarly,
    /// What a failed statement did at other participants stays.
    SkipUndo,
    /// Reads of a SERIALIZABLE transaction take no locks.
    SkipReadLocks,
    /// A row is put into a range that another transaction has locked.
    InsertIntoRanges,
    /// Range locks count as held when a partition has gone to another worker.
    LoseRangeLocks,
    /// A joining node keeps rows that were deleted while it was away.
    KeepStrays,
    /// A committed read does not wait for a writer that may be committed already.
    ReadThroughPrepared,
    /// A step of a scan by index is answered whatever the view that the client knows.
    ScanUnderAnyView,
    /// An update leaves a row's entries in indexes as they are.
    SkipIndexAtUpdate,
    /// What a row had in a unique index stays there when it changes or goes.
    ForgetOldEntries,
    /// An update leaves the copies of a fully replicated table's row as they are.
    SkipCopiesAtUpdate,
    /// An index is asked before all rows are in it.
    AskUnbuiltIndex,
    /// Rows that were there before a unique index get no entries in it.
    SkipOldRows,
    /// What confirms a write set counts for another partition's with an equal number, which has got its slot.
    ConfirmBySlotAlone,
    /// An epoch is called durable once it is logged, flushed or not.
    DurableBeforeFlush,
    /// A client is told that an epoch is durable when it asks.
    AnswerBeforeDurable,
    /// What is restored goes one epoch too far.
    RestorePastCut,
    /// A checkpoint is valid though something in it is not durable.
    CheckpointTooNew,
    /// What a node copies counts as durable there once it is copied, flushed or not.
    UpBeforeDurable,
    /// What is committed without a buddy does not wait until the disk knows that it is gone.
    CommitUnheardOf,
    /// A backup answers reads of rows that an open write set changes.
    BackupIgnoresWriteSets,
    /// A backup that answers reads applies a write before its primary.
    BackupCommitsFirst,
    /// A backup keeps outcomes without their replies.
    ForgetReplies,
    /// A backup records every single write that returns no row as having created its row.
    GuessReplies,
    /// Cluster time follows the president's wall clock forward at any rate.
    FollowClockJumps,
    /// An upgraded data node writes its newest format before the upgrade is finalized.
    MigrateBeforeFinalize,
    /// A step of a query scan reads every partition that the worker serves, not only those of its stream.
    QueryAllPartitions,
    /// A step of a query scan does not wait for write sets that may be committed already.
    QueryThroughPrepared,
    /// A snapshot does not wait for a single-partition write set that its worker coordinates.
    SnapshotPassesLocalWrite,
    /// A seal does not raise the worker's epoch.
    SealKeepsEpoch,
    /// A worker answers for a snapshot whose pin it has dropped.
    AnswerWithoutPin,
    /// Deleted rows are not retained for snapshots.
    ForgetVersions,
    /// Retained row versions get no index entries.
    ForgetVersionEntries,
    /// A snapshot can read an index that is newer than its pin.
    ReadNewIndex,
    /// A blocked statement keeps the locks of its later operations.
    SkipYield,
    /// A deadlock victim is aborted without a second visit to the other waits of its cycle.
    SkipCycleConfirmation,
    /// Deadlock probes do not follow waits that involve range locks.
    IgnoreRangeWaits,
    /// A write keeps the lock on its key while it waits for a range.
    KeepBarredKey,
    /// A worker does all the work of a large transaction at once.
    SkipPacing,
    /// A replica applies a small write set before an earlier large one.
    OvertakeUnapplied,
    /// A partition is copied to a joining node although a committed write set is not applied yet.
    CopyUnapplied,
    /// The parts of a large value stay when its reference leaves the row.
    KeepParts,
    /// A range that is locked for update is only locked in shared mode.
    ShareRanges,
    /// Workers do not tell their node of the epochs that seals have begun.
    HideSealedEpochs,
    /// The decision of a large transaction waits until the redo has room.
    WaitForCongestion,
    /// An SQL scan takes its own statement's writes for those of earlier statements. The SQL runner has this fault.
    RevisitOwnWrites,
    /// A rebuild's catch-up omits the changes of the first epoch after its snapshot.
    SkipFirstChanges,
    /// A table accepts writes between its closing and its swap.
    WriteClosedTable,
    /// A rebuild swaps its table before the copy is durable. The simulator's host has this fault.
    SwapBeforeDurable,
    /// A rebuild swaps its table although the lock was lost. The simulator's host has this fault.
    SwapWithoutLock,
    /// A child row's parent is read without a lock.
    SkipParentLock,
    /// A search for child rows does not wait for other writers, so it relies on shared locks that a failover loses.
    SearchPastWriters,
    /// A search for child rows misses those that its own transaction has written.
    ForgetOwnChildren,
    /// A key is locked although a batch has written it.
    LockPastBatch,
    /// Batched writes are not promoted when the view changes.
    KeepBatchesAtView,
    /// A node that has rejoined serves the epochs that it missed to change streams.
    StreamCopiedEpochs,
    /// Workers do not send their catalog marks to each other.
    KeepCatalogMarks,
    /// A copy counts as consistent before the stream has the rows that it omitted.
    EndCopyEarly,
    /// A stamp ignores the one that it replaces.
    StampByClock,
    /// A step of a move does not wait for earlier transactions to be replicated and durable.
    SkipMoveBarrier,
    /// A returning partition is copied over its old rows on disk.
    SkipPartitionReset,
    /// The source of a move frees rows that a snapshot needs.
    FreePinnedPartitions,
    /// Change streams get the commits of a moving partition from both groups.
    StreamMirroredCommits,
    /// The copies of a fully replicated table are read while they get a new layout.
    ReadUnfilledCopies,
    /// The sweeper deletes the staged pages of a Redis key that is locked.
    SweepLockedKeys,
    /// An unlocked read reports an absent Redis key as never modified.
    IgnoreDeletionEpochs,
    /// An unlocked read reports an existing Redis key as never modified.
    IgnoreModificationEpochs,
    /// The WATCH token of an absent key survives a write of that key.
    KeepWatchTokens,
    /// A checkpoint becomes valid although the row files of its stubs are not flushed.
    SkipRowFileFlush,
    /// A row file is deleted before every worker has a new checkpoint.
    DeleteRowFilesEarly,
    /// A version that is retained for a snapshot does not hold its row file.
    ReleaseRetainedRows,
    /// A pending read does not hold its row file.
    ReleaseUnderReads,
    /// A spilled or relocated row gets its address although it has changed meanwhile.
    InstallStaleAddress,
    /// A fetched row enters the row cache although it has changed meanwhile.
    PromoteStaleRow,
    /// An update of a cold row is evaluated on its stub.
    UpdateStubs,
    /// The checksum of a cold row is not verified.
    SkipRowChecksum,
    /// A row without an intact copy is treated as absent.
    DropLostRows,
    /// A worker does not note that a table has changed, and so accepts statements that were bound before.
    AcceptStaleBindings,
    /// A transaction that holds a table survives a change of it.
    KeepHolders,
    /// A read in an optimistic snapshot overlooks deleted rows and removed index entries.
    OptimisticIgnoresRemovals,
    /// The statements of a routine share one number, so that the failure of one undoes the earlier ones.
    UndoWholeRoutine,
    /// A range write does not wait for prepared transactions that put rows into its range.
    WriteRangePastPrepared,
    /// A statement's read in a snapshot returns the latest row, even if that has changed since.
    StatementIgnoresSnapshot,
    /// An optimistic snapshot includes an epoch that other workers have not closed.
    OptimisticReadsOpenEpoch,
    /// A worker does not share its epoch with the other workers of its node.
    KeepEpochFromNode,
    /// A commit ends while another node group can still add later ones to a snapshot that lacks it.
    CommitWithoutWitnesses,
    /// A range write at REPEATABLE READ does not lock its ranges.
    WriteRangeUnlocked,
    /// A read in an optimistic snapshot ignores the gates that stop readers.
    OptimisticPassesGates,
    /// The children of a unique key are searched before its entry is locked.
    SearchBeforeEntryLock,
    /// A TC that has locked an entry of a unique index reads its row without a lock.
    ReadNamedRowUnlocked,
    /// An early hold succeeds although a gate has stopped readers since its query began.
    EarlyHoldIgnoresGates,
    /// A worker accepts requests that were built before a column was dropped.
    AcceptOldColumnNumbers,
    /// A direct read judges the lease by the time of the worker's last step.
    DirectReadIgnoresLease,
    /// A direct scan passes write sets whose commit may have been acknowledged.
    DirectReadPassesWriteSets,
    /// A direct read that has overtaken the seal of its snapshot reads the latest rows.
    ReadBeforeSeal,
    /// A worker closes an epoch although a write set with that stamp is undecided.
    ClosePastOpenStamp,
    /// A worker closes an epoch without the word of the workers that share its partitions.
    CloseWithoutPeers,
    /// An epoch counts as safe when one node has flushed it.
    TrustOneDisk,
    /// A `CloseOrd` of an earlier view still counts. Too rare for [`Mutation::ALL`].
    CloseAcrossViews,
    /// A worker does not report the epochs that a read depends on.
    HideDependencies,
    /// A joining node claims that it can restore epochs from before its copy. Only a scripted scenario finds this, so it is not in
    /// [`Mutation::ALL`].
    HideCopiedEpoch,
}

impl Mutation {
    /// Those that random scenarios find, each within a hundred seeds.
    pub const ALL: &[Mutation] = &[
        Mutation::IgnoreLease,
        Mutation::SkipFence,
        Mutation::ServeBeforeReconciling,
        Mutation::CommitWithoutReplicas,
        Mutation::CommitAtFirstReplica,
        Mutation::CommitOnFirstConfirmation,
        Mutation::NotFoundMeansAborted,
        Mutation::ForgetOutcomes,
        Mutation::SkipOperationCount,
        Mutation::ForgetOutcomeEarly,
        Mutation::SkipUndo,
        Mutation::SkipReadLocks,
        Mutation::InsertIntoRanges,
        Mutation::LoseRangeLocks,
        Mutation::KeepStrays,
        Mutation::ReadThroughPrepared,
        Mutation::ScanUnderAnyView,
        Mutation::SkipIndexAtUpdate,
        Mutation::ForgetOldEntries,
        Mutation::SkipCopiesAtUpdate,
        Mutation::AskUnbuiltIndex,
        Mutation::SkipOldRows,
        Mutation::ConfirmBySlotAlone,
        Mutation::DurableBeforeFlush,
        Mutation::AnswerBeforeDurable,
        Mutation::RestorePastCut,
        Mutation::CheckpointTooNew,
        Mutation::UpBeforeDurable,
        Mutation::CommitUnheardOf,
        Mutation::ForgetReplies,
        Mutation::GuessReplies,
        Mutation::FollowClockJumps,
        Mutation::MigrateBeforeFinalize,
        Mutation::QueryAllPartitions,
        Mutation::QueryThroughPrepared,
        Mutation::SnapshotPassesLocalWrite,
        Mutation::SealKeepsEpoch,
        Mutation::AnswerWithoutPin,
        Mutation::ForgetVersions,
        Mutation::ForgetVersionEntries,
        Mutation::ReadNewIndex,
        Mutation::SkipYield,
        Mutation::SkipCycleConfirmation,
        Mutation::IgnoreRangeWaits,
        Mutation::KeepBarredKey,
        Mutation::SkipPacing,
        Mutation::OvertakeUnapplied,
        Mutation::CopyUnapplied,
        Mutation::KeepParts,
        Mutation::ShareRanges,
        Mutation::HideSealedEpochs,
        Mutation::WaitForCongestion,
        Mutation::RevisitOwnWrites,
        Mutation::SkipFirstChanges,
        Mutation::WriteClosedTable,
        Mutation::SwapBeforeDurable,
        Mutation::SwapWithoutLock,
        Mutation::SkipParentLock,
        Mutation::SearchPastWriters,
        Mutation::ForgetOwnChildren,
        Mutation::LockPastBatch,
        Mutation::KeepBatchesAtView,
        Mutation::StreamCopiedEpochs,
        Mutation::KeepCatalogMarks,
        Mutation::EndCopyEarly,
        Mutation::StampByClock,
        Mutation::SkipMoveBarrier,
        Mutation::SkipPartitionReset,
        Mutation::FreePinnedPartitions,
        Mutation::StreamMirroredCommits,
        Mutation::ReadUnfilledCopies,
        Mutation::SweepLockedKeys,
        Mutation::IgnoreDeletionEpochs,
        Mutation::IgnoreModificationEpochs,
        Mutation::KeepWatchTokens,
        Mutation::SkipRowFileFlush,
        Mutation::DeleteRowFilesEarly,
        Mutation::ReleaseRetainedRows,
        Mutation::ReleaseUnderReads,
        Mutation::InstallStaleAddress,
        Mutation::PromoteStaleRow,
        Mutation::UpdateStubs,
        Mutation::SkipRowChecksum,
        Mutation::DropLostRows,
        Mutation::AcceptStaleBindings,
        Mutation::KeepHolders,
        Mutation::OptimisticIgnoresRemovals,
        Mutation::UndoWholeRoutine,
        Mutation::WriteRangePastPrepared,
        Mutation::StatementIgnoresSnapshot,
        Mutation::BackupIgnoresWriteSets,
        Mutation::BackupCommitsFirst,
        Mutation::OptimisticReadsOpenEpoch,
        Mutation::KeepEpochFromNode,
        Mutation::CommitWithoutWitnesses,
        Mutation::WriteRangeUnlocked,
        Mutation::OptimisticPassesGates,
        Mutation::SearchBeforeEntryLock,
        Mutation::ReadNamedRowUnlocked,
        Mutation::EarlyHoldIgnoresGates,
        Mutation::AcceptOldColumnNumbers,
        Mutation::DirectReadIgnoresLease,
        Mutation::DirectReadPassesWriteSets,
        Mutation::ReadBeforeSeal,
        Mutation::ClosePastOpenStamp,
        Mutation::CloseWithoutPeers,
        Mutation::TrustOneDisk,
        Mutation::HideDependencies,
    ];
}
