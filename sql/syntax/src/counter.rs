//! What sessions count for SHOW STATUS and the metrics. Their host keeps the values.

use std::ops::Index;

macro_rules! counters {
    ($($(#[$doc:meta])* $counter:ident $(= $name:literal)?,)*) => {
        /// An event that a session counts.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Counter {
            $($(#[$doc])* $(#[doc = $name])? $counter,)*
        }

        impl Counter {
            /// The number of counters.
            pub const COUNT: usize = [$(Counter::$counter),*].len();

            /// The status variables that have both a session and a global value.
            pub const VARIABLES: &[(&str, Counter)] = &[$($(($name, Counter::$counter),)?)*];
        }
    };
}

counters! {
    /// A connection ended after its login, and not at the client's request.
    AbortedClients,
    /// A connection ended without a login.
    AbortedConnects,
    /// An execution of a statement failed.
    Errors,
    /// The prepared statements that exist. This one also decreases.
    Prepared,
    /// A stored program ran a statement.
    ProgramStatements,
    /// A statement deleted a row.
    RowsDeleted,
    /// A statement inserted a row.
    RowsInserted,
    /// A statement changed a row.
    RowsUpdated,
    BytesReceived = "Bytes_received",
    BytesSent = "Bytes_sent",
    TimeLimitExceeded = "Max_execution_time_exceeded",
    PlanCacheMisses = "Twofold_plan_cache_misses",
    Questions = "Questions",
    RoundTrips = "Twofold_round_trips",
    SnapshotRestarts = "Twofold_snapshot_restarts",
    RowsSent = "Rows_sent",
    SlowQueries = "Slow_queries",

    // The kinds of statement, as MySQL distinguishes them.
    AdminCommands = "Com_admin_commands",
    AlterDb = "Com_alter_db",
    AlterFunction = "Com_alter_function",
    AlterInstance = "Com_alter_instance",
    AlterProcedure = "Com_alter_procedure",
    AlterTable = "Com_alter_table",
    AlterUser = "Com_alter_user",
    Analyze = "Com_analyze",
    Begin = "Com_begin",
    CallProcedure = "Com_call_procedure",
    ChangeDb = "Com_change_db",
    Check = "Com_check",
    Commit = "Com_commit",
    CreateDb = "Com_create_db",
    CreateFunction = "Com_create_function",
    CreateIndex = "Com_create_index",
    CreateProcedure = "Com_create_procedure",
    CreateTable = "Com_create_table",
    CreateTrigger = "Com_create_trigger",
    CreateUser = "Com_create_user",
    CreateView = "Com_create_view",
    DeallocSql = "Com_dealloc_sql",
    Delete = "Com_delete",
    DeleteMulti = "Com_delete_multi",
    Do = "Com_do",
    DropDb = "Com_drop_db",
    DropFunction = "Com_drop_function",
    DropIndex = "Com_drop_index",
    DropProcedure = "Com_drop_procedure",
    DropTable = "Com_drop_table",
    DropTrigger = "Com_drop_trigger",
    DropUser = "Com_drop_user",
    DropView = "Com_drop_view",
    ExecuteSql = "Com_execute_sql",
    Flush = "Com_flush",
    GetDiagnostics = "Com_get_diagnostics",
    Grant = "Com_grant",
    Insert = "Com_insert",
    InsertSelect = "Com_insert_select",
    Kill = "Com_kill",
    Load = "Com_load",
    LockTables = "Com_lock_tables",
    Optimize = "Com_optimize",
    PrepareSql = "Com_prepare_sql",
    ReleaseSavepoint = "Com_release_savepoint",
    RenameTable = "Com_rename_table",
    Repair = "Com_repair",
    Replace = "Com_replace",
    ReplaceSelect = "Com_replace_select",
    Resignal = "Com_resignal",
    Revoke = "Com_revoke",
    Rollback = "Com_rollback",
    RollbackToSavepoint = "Com_rollback_to_savepoint",
    Savepoint = "Com_savepoint",
    Select = "Com_select",
    SetOption = "Com_set_option",
    SetPassword = "Com_set_password",
    ShowBinaryLogStatus = "Com_show_binary_log_status",
    ShowCharsets = "Com_show_charsets",
    ShowCollations = "Com_show_collations",
    ShowCreateDb = "Com_show_create_db",
    ShowCreateFunc = "Com_show_create_func",
    ShowCreateProc = "Com_show_create_proc",
    ShowCreateTable = "Com_show_create_table",
    ShowCreateTrigger = "Com_show_create_trigger",
    ShowCreateUser = "Com_show_create_user",
    ShowDatabases = "Com_show_databases",
    ShowEngineStatus = "Com_show_engine_status",
    ShowErrors = "Com_show_errors",
    ShowEvents = "Com_show_events",
    ShowFields = "Com_show_fields",
    ShowFunctionStatus = "Com_show_function_status",
    ShowGrants = "Com_show_grants",
    ShowKeys = "Com_show_keys",
    ShowOpenTables = "Com_show_open_tables",
    ShowPlugins = "Com_show_plugins",
    ShowPrivileges = "Com_show_privileges",
    ShowProcedureStatus = "Com_show_procedure_status",
    ShowProcesslist = "Com_show_processlist",
    ShowReplicaStatus = "Com_show_replica_status",
    ShowReplicas = "Com_show_replicas",
    ShowStatus = "Com_show_status",
    ShowStorageEngines = "Com_show_storage_engines",
    ShowTableStatus = "Com_show_table_status",
    ShowTables = "Com_show_tables",
    ShowTriggers = "Com_show_triggers",
    ShowVariables = "Com_show_variables",
    ShowWarnings = "Com_show_warnings",
    Signal = "Com_signal",
    StmtClose = "Com_stmt_close",
    StmtExecute = "Com_stmt_execute",
    StmtFetch = "Com_stmt_fetch",
    StmtPrepare = "Com_stmt_prepare",
    StmtReset = "Com_stmt_reset",
    StmtSendLongData = "Com_stmt_send_long_data",
    Truncate = "Com_truncate",
    UnlockTables = "Com_unlock_tables",
    Update = "Com_update",
    UpdateMulti = "Com_update_multi",
}

/// The values of all counters.
#[derive(Clone, Debug)]
pub struct Counts(pub [u64; Counter::COUNT]);

impl Counts {
    /// The statements of clients and of stored programs.
    pub fn statements(&self) -> u64 {
        self[Counter::Questions] + self[Counter::ProgramStatements]
    }
}

impl Default for Counts {
    fn default() -> Counts {
        Counts([0; Counter::COUNT])
    }
}

impl Index<Counter> for Counts {
    type Output = u64;

    fn index(&self, counter: Counter) -> &u64 {
        &self.0[counter as usize]
    }
}
