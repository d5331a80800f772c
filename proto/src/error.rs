//! What can go wrong, as users see it: a stable code, a class that says what the caller does, a sentence that names
//! the object.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// What a caller does about an error.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ErrorClass {
    /// Nothing was applied; the same may succeed if tried again.
    Temporary,
    /// Nothing was applied; the same will fail again.
    Permanent,
    /// It may have been applied: ask for the transaction's outcome.
    Unknown,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $class:ident, $advice:literal;)*) => {
        /// The stable codes, written `TF-1001`.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
        #[cbor(index_only)]
        #[repr(u16)]
        pub enum ErrorCode {
            $($(#[$doc])* #[n($number)] $name = $number,)*
        }

        impl ErrorCode {
            /// All codes. Messages encode a code by its position here, so new ones are appended.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$name),*];

            /// The code with this number.
            pub fn from_number(number: u16) -> Option<ErrorCode> {
                match number {
                    $($number => Some(ErrorCode::$name),)*
                    _ => None,
                }
            }

            /// What the caller does about it.
            pub fn class(self) -> ErrorClass {
                match self {
                    $(ErrorCode::$name => ErrorClass::$class,)*
                }
            }

            /// The same for people.
            pub fn advice(self) -> &'static str {
                match self {
                    $(ErrorCode::$name => $advice,)*
                }
            }
        }
    };
}

codes! {
    /// The request is invalid.
    Malformed = 1001, Permanent, "correct the request";
    /// The table does not exist.
    NoSuchTable = 1002, Permanent, "create the table, or correct its name";
    /// The operation was made for another version of the table.
    StaleSchema = 1003, Temporary, "fetch the catalog and try again";
    /// A request or transaction has too many operations or bytes.
    TooLarge = 1004, Permanent, "split the request";
    /// A row exceeds the size limit.
    RowTooLarge = 1005, Permanent, "reduce the size of the row";
    /// A key exceeds the size limit.
    KeyTooLarge = 1006, Permanent, "use a shorter key";
    /// A column does not exist, or the request names it twice.
    BadColumn = 1007, Permanent, "correct the column";
    /// A value does not fit its column.
    BadValue = 1008, Permanent, "correct the value";
    /// The table already exists.
    TableExists = 1009, Permanent, "use another name, or drop the table first";
    /// The table definition is invalid.
    BadTable = 1010, Permanent, "correct the definition";
    /// An insert found a row with the same primary key.
    DuplicateKey = 1011, Permanent, "use another key, or write instead of insert";
    /// An update or delete found no row.
    NoSuchRow = 1012, Permanent, "insert the row first";
    /// A condition of the operation was false.
    ConditionFalse = 1013, Permanent, "read the row again before retrying";
    /// The feature is not supported.
    NotSupported = 1014, Permanent, "this version does not support it";
    /// The table has an index of that name.
    IndexExists = 1015, Permanent, "use another name, or drop the index first";
    /// The index does not exist.
    NoSuchIndex = 1016, Permanent, "correct the index's name";
    /// Another row has the same values in a unique index.
    DuplicateEntry = 1017, Permanent, "use other values";
    /// The table has a column of that name.
    ColumnExists = 1018, Permanent, "use another name";
    /// The client is not authenticated.
    NotKnown = 1019, Permanent, "provide a user name and password, or a cluster certificate";
    /// The user lacks a privilege.
    AccessDenied = 1020, Permanent, "have an administrator grant it, for example: GRANT SELECT, INSERT ON database.* TO user";

    /// The transaction was aborted to resolve a deadlock.
    Deadlock = 2001, Temporary, "try the transaction again";
    /// A lock wait timed out.
    LockWaitTimeout = 2002, Temporary, "try the transaction again";
    /// A node that the transaction used has failed or handed over a partition.
    PrimaryChanged = 2003, Temporary, "try the transaction again";
    /// The transaction is not open. It may have been idle for too long.
    NoSuchTransaction = 2004, Temporary, "begin the transaction again";
    /// The transaction has already failed, and must be rolled back.
    TransactionFailed = 2005, Temporary, "roll back and try the transaction again";

    /// The worker does not serve the partition, or the client's membership view is outdated.
    NotServing = 3001, Temporary, "try again in a moment";
    /// The process is stopping.
    Stopping = 3002, Temporary, "try again with another node";
    /// Too many requests are waiting, or a quota is exhausted.
    Overloaded = 3003, Temporary, "try again at a lower request rate";
    /// The outcome of the request is unknown, usually after a timeout.
    OutcomePending = 3004, Unknown, "query the status of the transaction";
    /// The request timed out, and nothing was applied.
    Timeout = 3005, Temporary, "try again";

    /// A data node has no memory for more rows.
    TableFull = 4001, Temporary, "delete rows, or raise data_memory";
    /// A limit on connections, transactions or similar objects was reached.
    TooMany = 4002, Temporary, "close some, or raise the limit";

    /// The configuration is invalid.
    BadConfig = 5001, Permanent, "correct the config";
    /// The node is not allowed to join the cluster.
    JoinRefused = 5002, Permanent, "correct the id, the cluster name or the address";
    /// No management leader is known.
    NoLeader = 5003, Temporary, "try again in a moment; check that a majority of the management nodes is running";
    /// The action would leave a node group without a serving node.
    LastOfGroup = 5004, Permanent, "start its buddy first; with --force, the node group's rows are unavailable until the node is back";
    /// The node is not in the configuration.
    NoSuchNode = 5005, Permanent, "correct the name of the node";
    /// The management nodes have lost the metadata store, or have an outdated copy.
    RegisterLost = 5006, Permanent,
        "restart the management nodes with their original directories; if those are lost, run `twofold mgm \
         rebuild` to rebuild the metadata store from the data nodes";
    /// A required node is not running.
    NotRunning = 5007, Permanent, "run `twofold show` to see which nodes are running";
    /// The metadata store was not rebuilt.
    NotRebuilt = 5008, Permanent, "run `twofold show` to see the cluster's state";
    /// The setting cannot be changed as requested.
    BadSetting = 5009, Permanent, "run `twofold config explain` to list the settings";

    /// An internal error occurred.
    Internal = 9001, Permanent, "report this as a bug and include the log";

    /// The row versions that a snapshot needs are no longer available.
    SnapshotTooOld = 2006, Temporary, "try again with a new snapshot";
    /// A table or index is newer than the snapshot that reads it.
    TableChanged = 2007, Temporary, "try again with a new snapshot";

    /// The values of a foreign key match no row of its parent table.
    NoParentRow = 1021, Permanent, "insert the parent row first";
    /// Child rows refer to a row that was to be deleted, or whose key was to change.
    RowIsReferenced = 1022, Permanent, "delete or change the child rows first";
    /// A row does not satisfy a CHECK constraint, belongs to no partition, or is rejected by a trigger.
    CheckViolated = 1023, Permanent, "correct the values";
    /// Referential actions are nested too deeply.
    CascadeTooDeep = 1024, Permanent, "delete or change the deepest rows first";
    /// A foreign key needs the table or index.
    NeededByConstraint = 1025, Permanent, "drop the foreign key first";

    /// The cluster no longer has the changes that follow a stream position.
    StreamGap = 1026, Permanent, "start again from a new copy, and consider raising change_retention";
    /// The cluster is a standby, or `read_only` is set.
    ReadOnly = 1027, Permanent,
        "on a standby, write to its source or run `twofold replication promote`; otherwise run `twofold config set read_only false`";
    /// The request conflicts with the way in which the cluster is replicated.
    Replication = 1028, Permanent, "see `twofold replication --help`";

    /// Node groups cannot be changed, or partitions moved, as requested.
    TopologyRefused = 5011, Permanent, "`twofold rebalance status` shows the node groups";

    /// A disk table cannot grow, because a data node lacks disk space.
    DiskFull = 4003, Temporary, "delete rows, or free disk space on that node";
    /// A row of a disk table cannot be read, and no running replica has an intact copy.
    RowDamaged = 9002, Permanent, "start the node's buddies; otherwise delete the row, or restore the table from a backup";

    /// A native client cannot fire the trigger that the table has for this kind of write.
    HasTrigger = 1029, Permanent, "write through an API node, or let the client skip triggers";
}

impl ErrorCode {
    /// Whether a data node lacks memory or disk space. Such an error is temporary, but an immediate retry cannot succeed.
    pub fn is_out_of_space(self) -> bool {
        matches!(self, ErrorCode::TableFull | ErrorCode::DiskFull)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TF-{}", *self as u16)
    }
}

/// A number of things, in words: `1 table`, `2 tables`.
pub fn counted(count: usize, thing: &str) -> String {
    match count {
        1 => format!("1 {thing}"),
        _ => format!("{count} {thing}s"),
    }
}

/// An error as it travels: the code, and a sentence that names the object.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Error {
    /// What kind of thing went wrong.
    #[n(0)]
    pub code: ErrorCode,
    /// Which thing, and how; no newline, no full stop.
    #[n(1)]
    pub text: String,
}

impl Error {
    /// An error with this code and sentence.
    pub fn new(code: ErrorCode, text: impl Into<String>) -> Error {
        Error { code, text: text.into() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.code, self.text, self.code.advice())
    }
}

impl std::error::Error for Error {}

impl From<crate::wire::Malformed> for Error {
    fn from(malformed: crate::wire::Malformed) -> Error {
        Error::new(ErrorCode::Malformed, malformed.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_codes_keep_their_positions() {
        assert!(ErrorCode::ALL[..=41].is_sorted() && ErrorCode::ALL[41] == ErrorCode::Internal);
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_number(code as u16), Some(code));
        }
        assert_eq!(ErrorCode::from_number(0), None);
        assert_eq!(
            Error::new(ErrorCode::TableFull, "no memory for table users").to_string(),
            "TF-4001: no memory for table users; delete rows, or raise data_memory"
        );
    }
}
