//! The C binding. `client/c/header` generates `include/twofold.h` from this file and `types.rs`.
//!
//! All `unsafe` here rests on the header's contract: a pointer is null or valid for its stated length during the call, and an error
//! or result is freed once. Handles and enumerations are plain numbers, which are checked.

#![expect(unsafe_code, clippy::missing_safety_doc, reason = "a C interface; see above")]

mod input;
mod output;
#[expect(non_camel_case_types, missing_docs, reason = "the names and comments are those of the C header")]
pub mod types;

use std::{
    ffi::{CStr, c_char, c_void},
    ptr,
};

use output::{OwnedError, OwnedResult, report};
use twofold_bindings::{
    Batch, Call, Connection, Error, ErrorClass, Handle, Mode, Outcomes, Result, Scan, Table, Transaction,
    guard,
};
use types::*;

/// Stores the result of `work` in `out`, which is all zeros after an error.
unsafe fn produce<T>(out: *mut T, work: impl FnOnce() -> Result<T>) -> *mut tf_error {
    report(|| {
        if out.is_null() {
            return Err(Error::misuse("the output argument is NULL"));
        }
        unsafe { out.write_bytes(0, 1) };
        work().map(|value| unsafe { out.write(value) })
    })
}

fn succeeded(outcomes: Outcomes) -> Result<Outcomes> {
    outcomes.iter().try_for_each(|outcome| outcome.map(drop))?;
    Ok(outcomes)
}

/// Like [`produce`], but `out` can be null. The first failed operation is then the error.
unsafe fn produce_rows(out: *mut *mut tf_result, work: impl FnOnce() -> Result<Outcomes>) -> *mut tf_error {
    match out.is_null() {
        true => report(|| succeeded(work()?).map(drop)),
        false => unsafe { produce(out, || work().map(output::result)) },
    }
}

unsafe fn request(target: u64, mode: Mode, operations: *const tf_operation, count: usize) -> Call<Outcomes> {
    Call::prepare(|| unsafe { input::batch(operations, count) }?.run(Handle(target), mode))
}

fn commit(transaction: Handle) -> Result<()> {
    Batch::new(0)?.run(transaction, Mode::Commit)?.wait().map(drop)
}

fn release(id: u64) {
    _ = guard(|| {
        Handle(id).release();
        Ok(())
    });
}

/// Connects to management nodes: "host" or "host:port", separated by commas. `options` can be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_connect(
    addresses: *const c_char,
    options: *const tf_options,
    cluster: *mut tf_cluster,
) -> *mut tf_error {
    let connect = || Connection::open(unsafe { input::options(addresses, options) }?).wait();
    unsafe { produce(cluster, || Ok(tf_cluster { id: Handle::new(connect()?).0 })) }
}

/// Waits for the requests in flight and their callbacks, rolls back open transactions, and disconnects.
#[unsafe(no_mangle)]
pub extern "C" fn tf_close(cluster: tf_cluster) {
    _ = guard(|| Connection::close(Handle(cluster.id)).wait());
}

/// Opens "database.table". Reads return the named columns, or those of SELECT * if `count` is 0.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_table_open(
    cluster: tf_cluster,
    name: *const c_char,
    columns: *const *const c_char,
    count: usize,
    table: *mut tf_table,
) -> *mut tf_error {
    unsafe {
        produce(table, || {
            let columns =
                input::array(columns, count)?.iter().map(|&column| input::name(column).map(String::from));
            let columns = columns.collect::<Result<Vec<_>>>()?;
            Ok(tf_table {
                id: Handle::new(Table::open(Handle(cluster.id).get()?, input::name(name)?, &columns)?).0,
            })
        })
    }
}

/// Returns a row for each column that reads return, with its name and its SQL type.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_table_columns(table: tf_table, result: *mut *mut tf_result) -> *mut tf_error {
    unsafe { produce(result, || Ok(output::columns(&*Handle(table.id).get()?))) }
}

/// Frees the table. Its results and scans stay valid.
#[unsafe(no_mangle)]
pub extern "C" fn tf_table_close(table: tf_table) {
    release(table.id);
}

/// Runs one operation as its own transaction. `result` can be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_run(
    cluster: tf_cluster,
    operation: *const tf_operation,
    result: *mut *mut tf_result,
) -> *mut tf_error {
    unsafe {
        produce_rows(result, || succeeded(request(cluster.id, Mode::Independent, operation, 1).wait()?))
    }
}

/// Runs each operation as its own transaction, in any order. An operation that fails has its error in its row.
/// If `result` is NULL, the first such error is returned.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_batch(
    cluster: tf_cluster,
    operations: *const tf_operation,
    count: usize,
    result: *mut *mut tf_result,
) -> *mut tf_error {
    unsafe { produce_rows(result, || request(cluster.id, Mode::Independent, operations, count).wait()) }
}

/// Starts tf_batch, and returns at once. Unless this returns an error, the connection's thread calls `callback` once.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_batch_async(
    cluster: tf_cluster,
    operations: *const tf_operation,
    count: usize,
    callback: tf_callback,
    context: *mut c_void,
) -> *mut tf_error {
    report(|| {
        let callback = callback.ok_or_else(|| Error::misuse("the callback is NULL"))?;
        let (batch, context) = (unsafe { input::batch(operations, count) }?, context.expose_provenance());
        batch.run(Handle(cluster.id), Mode::Independent)?.start(move |outcomes| unsafe {
            let mut result = ptr::null_mut();
            let error = produce_rows(&mut result, || outcomes);
            callback(ptr::with_exposed_provenance_mut(context), error, result);
        });
        Ok(())
    })
}

/// Runs all operations or none, in one round trip. `result` can be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_atomic(
    cluster: tf_cluster,
    operations: *const tf_operation,
    count: usize,
    result: *mut *mut tf_result,
) -> *mut tf_error {
    unsafe { produce_rows(result, || request(cluster.id, Mode::Atomic, operations, count).wait()) }
}

/// Begins a READ COMMITTED or SERIALIZABLE transaction. End it with tf_commit or tf_rollback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_begin(
    cluster: tf_cluster,
    serializable: bool,
    transaction: *mut tf_transaction,
) -> *mut tf_error {
    let begin = || Transaction::begin(Handle(cluster.id).get()?, serializable);
    unsafe { produce(transaction, || Ok(tf_transaction { id: Handle::new(begin()?).0 })) }
}

/// Runs operations as one statement: all or none. `result` can be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_execute(
    transaction: tf_transaction,
    operations: *const tf_operation,
    count: usize,
    result: *mut *mut tf_result,
) -> *mut tf_error {
    unsafe { produce_rows(result, || request(transaction.id, Mode::Statement, operations, count).wait()) }
}

/// Commits. The handle is closed even after an error.
#[unsafe(no_mangle)]
pub extern "C" fn tf_commit(transaction: tf_transaction) -> *mut tf_error {
    let error = report(|| commit(Handle(transaction.id)));
    release(transaction.id);
    error
}

/// Rolls back and closes the handle, unless it is closed.
#[unsafe(no_mangle)]
pub extern "C" fn tf_rollback(transaction: tf_transaction) {
    _ = guard(|| Handle(transaction.id).get::<Transaction>()?.rollback()?.wait());
    release(transaction.id);
}

/// Calls `body` in a transaction and commits. After a retryable error, it repeats both until the connection's timeout.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_transact(
    cluster: tf_cluster,
    serializable: bool,
    body: tf_body,
    context: *mut c_void,
) -> *mut tf_error {
    let body = match body {
        Some(body) => body,
        None => return output::error(Error::misuse("the body is NULL")),
    };
    let mut transaction = tf_transaction { id: 0 };
    let mut error = unsafe { tf_begin(cluster, serializable, &mut transaction) };
    while error.is_null() {
        let attempt = Handle(transaction.id);
        error = unsafe { body(context, transaction) };
        if error.is_null() {
            error = report(|| commit(attempt));
        }
        let is_retryable = unsafe { error.as_ref() }.is_some_and(|error| error.kind == TF_RETRYABLE);
        let next = is_retryable.then(|| guard(|| attempt.get::<Transaction>()?.retry()?.wait()));
        tf_rollback(transaction);
        match next {
            Some(Ok(Some(next))) => transaction.id = Handle::new(next).0,
            _ => break,
        }
        unsafe { tf_error_free(std::mem::take(&mut error)) };
    }
    error
}

/// Stores the outcome of the commit that an error's token names, from TF_COMMITTED to TF_FORGOTTEN.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_status(cluster: tf_cluster, token: tf_string, status: *mut u32) -> *mut tf_error {
    let ask = || Handle(cluster.id).get::<Connection>()?.status(unsafe { input::bytes(token) }?)?.wait();
    let error = unsafe { produce(status, || Ok(ask()? as u32)) };
    if !error.is_null() && !status.is_null() {
        // Zero would mean TF_COMMITTED.
        unsafe { status.write(TF_PENDING) };
    }
    error
}

/// Opens a scan of committed rows. `range` can be NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_scan_open(
    table: tf_table,
    range: *const tf_range,
    scan: *mut tf_scan,
) -> *mut tf_error {
    let open = || Scan::open(Handle(table.id).get()?, &unsafe { input::range(range) }?);
    unsafe { produce(scan, || Ok(tf_scan { id: Handle::new(open()?).0 })) }
}

/// Returns the next rows, or a result without rows at the end.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_scan_read(scan: tf_scan, result: *mut *mut tf_result) -> *mut tf_error {
    unsafe { produce(result, || Handle(scan.id).get::<Scan>()?.read()?.wait().map(output::result)) }
}

/// Frees the scan. Its results stay valid.
#[unsafe(no_mangle)]
pub extern "C" fn tf_scan_close(scan: tf_scan) {
    release(scan.id);
}

/// Accepts NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_result_free(result: *mut tf_result) {
    if !result.is_null() {
        drop(unsafe { Box::from_raw(result.cast::<OwnedResult>()) });
    }
}

/// An error with code 0, by which the body of tf_transact rolls back. It is retried only if it is `retryable` and a statement
/// of the transaction has had such an error too.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_error_new(retryable: bool, message: *const c_char) -> *mut tf_error {
    let class = if retryable { ErrorClass::Temporary } else { ErrorClass::Permanent };
    report(|| {
        Err(Error {
            class,
            code: 0,
            message: unsafe { input::name(message) }?.into(),
            operation: None,
            token: Vec::new(),
        })
    })
}

/// Accepts NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_error_free(error: *mut tf_error) {
    if !error.is_null() {
        drop(unsafe { Box::from_raw(error.cast::<OwnedError>()) });
    }
}

/// SQL's NULL.
#[unsafe(no_mangle)]
pub extern "C" fn tf_null() -> tf_value {
    tf_value { r#type: TF_NULL, ..tf_int(0) }
}

/// A signed integer.
#[unsafe(no_mangle)]
pub extern "C" fn tf_int(integer: i64) -> tf_value {
    tf_value { r#type: TF_INT, r#as: tf_data { integer } }
}

/// An unsigned integer.
#[unsafe(no_mangle)]
pub extern "C" fn tf_uint(unsigned_integer: u64) -> tf_value {
    tf_value { r#type: TF_UINT, r#as: tf_data { unsigned_integer } }
}

/// A floating-point number.
#[unsafe(no_mangle)]
pub extern "C" fn tf_double(real: f64) -> tf_value {
    tf_value { r#type: TF_DOUBLE, r#as: tf_data { real } }
}

/// Refers to a zero-terminated string, without copying it. NULL gives SQL's NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn tf_text(text: *const c_char) -> tf_value {
    if text.is_null() {
        return tf_null();
    }
    tf_value { r#type: TF_TEXT, ..tf_bytes(text.cast(), unsafe { CStr::from_ptr(text) }.count_bytes()) }
}

/// Refers to bytes, without copying them.
#[unsafe(no_mangle)]
pub extern "C" fn tf_bytes(data: *const c_void, size: usize) -> tf_value {
    tf_value { r#type: TF_BYTES, r#as: tf_data { string: tf_string { data: data.cast(), size } } }
}
