//! The types of the C header. Their comments appear there.

use std::ffi::{c_char, c_void};

/// A connection. Handles can be copied and shared between threads. Using a closed one is an error.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_cluster {
    pub id: u64,
}

/// A table, and the columns that its reads return.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_table {
    pub id: u64,
}

/// An interactive transaction.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_transaction {
    pub id: u64,
}

/// A scan.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_scan {
    pub id: u64,
}

/// NULL and zero select the defaults.
#[repr(C)]
pub struct tf_options {
    /// The directory of the client's certificate.
    pub tls: *const c_char,
    /// The file with the cluster's secret.
    pub secret_file: *const c_char,
    /// The client's availability zone.
    pub zone: *const c_char,
    /// How long to wait for the cluster; 10 s by default.
    pub connect_timeout_ms: u32,
    /// How long a request is retried; 5 s by default.
    pub timeout_ms: u32,
    /// TF_DURABILITY_DEFAULT (false), TF_DURABILITY_DISK (true) or TF_DURABILITY_MEMORY.
    pub durable: u8,
    /// Lets writes to tables with triggers succeed without firing them.
    pub skip_triggers: u8,
}

/// The tables and the cluster decide when commits are acknowledged. By default they wait for the disks.
pub const TF_DURABILITY_DEFAULT: u8 = 0;
/// Commits wait until every replica has them on disk.
pub const TF_DURABILITY_DISK: u8 = 1;
/// Commits wait until every replica has them in memory.
pub const TF_DURABILITY_MEMORY: u8 = 2;

/// Bytes or UTF-8 text, without a terminating zero.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_string {
    pub data: *const c_char,
    pub size: usize,
}

pub const TF_NULL: u32 = 0;
/// `integer`.
pub const TF_INT: u32 = 1;
/// `unsigned_integer`. Only BIGINT UNSIGNED and BIT(64) return it.
pub const TF_UINT: u32 = 2;
/// `real`.
pub const TF_DOUBLE: u32 = 3;
/// `string`: text or JSON. Decimals, dates and times accept it too.
pub const TF_TEXT: u32 = 4;
/// `string`.
pub const TF_BYTES: u32 = 5;
/// `string`, such as "-12.50".
pub const TF_DECIMAL: u32 = 6;
/// `integer`: days since 1970.
pub const TF_DATE: u32 = 7;
/// `integer`: microseconds since 1970, without a time zone.
pub const TF_DATETIME: u32 = 8;
/// `integer`: microseconds since 1970, in UTC.
pub const TF_TIMESTAMP: u32 = 9;
/// `integer`: microseconds.
pub const TF_TIME: u32 = 10;

#[repr(C)]
#[derive(Clone, Copy)]
pub union tf_data {
    pub integer: i64,
    pub unsigned_integer: u64,
    pub real: f64,
    pub string: tf_string,
}

/// A SQL value. `type`, from TF_NULL to TF_TIME, selects the member of `as`.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct tf_value {
    pub r#type: u32,
    pub r#as: tf_data,
}

pub const TF_SET: u32 = 0;
pub const TF_ADD: u32 = 1;
/// With NULL, this means IS NULL.
pub const TF_EQ: u32 = 2;
/// With NULL, this means IS NOT NULL.
pub const TF_NE: u32 = 3;
pub const TF_LT: u32 = 4;
pub const TF_LE: u32 = 5;
pub const TF_GT: u32 = 6;
pub const TF_GE: u32 = 7;

/// An assignment or a condition. `role` is from TF_SET to TF_GE.
#[repr(C)]
pub struct tf_term {
    pub column: *const c_char,
    pub role: u32,
    pub value: tf_value,
}

/// Returns the row, if it exists.
pub const TF_GET: u32 = 0;
/// The same, with a shared lock. Only in a transaction.
pub const TF_GET_FOR_SHARE: u32 = 1;
/// The same, with an exclusive lock. Only in a transaction.
pub const TF_GET_FOR_UPDATE: u32 = 2;
/// Inserts a row that must not exist. It has no key: its terms set all columns.
pub const TF_INSERT: u32 = 3;
/// Like TF_INSERT, but replaces an existing row.
pub const TF_PUT: u32 = 4;
/// Changes a row that must exist.
pub const TF_UPDATE: u32 = 5;
/// The same, and returns the new row.
pub const TF_UPDATE_RETURNING: u32 = 6;
/// Deletes a row that must exist.
pub const TF_DELETE: u32 = 7;

/// An operation on one row. `kind` is from TF_GET to TF_DELETE.
#[repr(C)]
pub struct tf_operation {
    pub kind: u32,
    pub table: tf_table,
    /// The columns of the primary key, in its order.
    pub key: *const tf_value,
    pub key_count: usize,
    pub terms: *const tf_term,
    pub term_count: usize,
}

/// The rows of a scan. All zeros select every row, in no particular order.
#[repr(C)]
pub struct tf_range {
    /// An ordered index, such as "PRIMARY".
    pub index: *const c_char,
    /// The values of its leading columns.
    pub prefix: *const tf_value,
    pub prefix_count: usize,
    /// The inclusive lower bound of the next column, or NULL.
    pub start: *const tf_value,
    /// Its exclusive upper bound, or NULL.
    pub end: *const tf_value,
    pub descending: bool,
    pub conditions: *const tf_term,
    pub condition_count: usize,
    /// The most rows, or 0 for all.
    pub limit: u64,
}

/// Nothing was applied, and a retry may succeed.
pub const TF_RETRYABLE: u32 = 0;
/// Nothing was applied, and a retry would fail too.
pub const TF_FAILED: u32 = 1;
/// The write may have been applied. Pass the token to tf_status.
pub const TF_UNKNOWN_OUTCOME: u32 = 2;

/// Only the library creates errors.
#[repr(C)]
pub struct tf_error {
    /// TF_RETRYABLE, TF_FAILED or TF_UNKNOWN_OUTCOME.
    pub kind: u32,
    /// The number in TF-nnnn.
    pub code: u32,
    pub message: *const c_char,
    /// The position of the operation at fault, or -1.
    pub operation: i32,
    /// Empty unless the outcome of a commit is unknown.
    pub token: tf_string,
}

pub const TF_COMMITTED: u32 = 0;
pub const TF_ABORTED: u32 = 1;
/// Not decided yet: ask again.
pub const TF_PENDING: u32 = 2;
/// Decided too long ago.
pub const TF_FORGOTTEN: u32 = 3;

/// The result of one operation, or a row of a scan.
#[repr(C)]
pub struct tf_row {
    /// Why this operation of an independent batch failed, or NULL. It belongs to the result.
    pub error: *const tf_error,
    /// The table's columns, or NULL if there is no row.
    pub values: *const tf_value,
    pub count: usize,
}

/// Everything that it points to is valid until tf_result_free.
#[repr(C)]
pub struct tf_result {
    pub rows: *const tf_row,
    pub count: usize,
}

/// Receives either an error or a result, and must free it. It must not block or throw.
pub type tf_callback =
    Option<unsafe extern "C" fn(context: *mut c_void, error: *mut tf_error, result: *mut tf_result)>;

/// Returns NULL to commit. It must not throw.
pub type tf_body =
    Option<unsafe extern "C" fn(context: *mut c_void, transaction: tf_transaction) -> *mut tf_error>;
