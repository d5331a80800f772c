//! A panic aborts the process, unless it happens within [`contain`] or [`catch`].
//!
//! Without the abort, a panic would end only its thread or task, and leave a process that holds its ports and serves nothing.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    cell::Cell,
    fmt::Debug,
    future::poll_fn,
    io::{self, Write},
    panic::{self, AssertUnwindSafe, PanicHookInfo},
    pin::Pin,
    process,
    sync::atomic::{AtomicU64, Ordering},
    task::Poll,
    thread,
};

use twofold_proto::{
    error::{Error, ErrorCode},
    figure::{Figure, FigureKind},
};

/// The most bytes of a panic's message that are logged.
const MESSAGE_MAX: usize = 1024;

static CONTAINED: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static IS_CONTAINING: Cell<bool> = const { Cell::new(false) };
}

/// A contained panic. The hook of [`install`] has logged and counted it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Panicked;

impl From<Panicked> for Error {
    fn from(_: Panicked) -> Error {
        Error::new(ErrorCode::Internal, "the request was abandoned after a panic, and may have taken effect")
    }
}

/// Makes a panic in any thread report itself and the flight recorder, and then abort the process. A contained
/// panic is logged and counted instead. It replaces the hooks that are installed so far, because the usual one prints any message.
pub fn install() {
    panic::set_hook(Box::new(|panic| {
        if IS_CONTAINING.get() {
            return log(panic);
        }
        let (thread, backtrace) = (thread::current(), backtrace().map(|trace| trace.to_string()));
        // There is nowhere else to report that stderr is gone.
        _ = write!(
            io::stderr(),
            "thread '{}' panicked at {}:\n{}\n{}",
            thread.name().unwrap_or("<unnamed>"),
            panic.location().map(ToString::to_string).unwrap_or_default(),
            message(panic),
            backtrace.unwrap_or_default(),
        );
        crate::recorder::report();
        process::abort();
    }));
}

/// Only a literal is certain to quote no row or request.
fn message<'p>(panic: &'p PanicHookInfo<'_>) -> &'p str {
    if !panic.payload().is::<&str>() && !tracing::enabled!(tracing::Level::DEBUG) {
        return "the message can contain values; a node logs it with --log info,twofold_runtime::panics=debug";
    }
    let message = panic.payload_as_str().unwrap_or_default();
    &message[..message.floor_char_boundary(MESSAGE_MAX)]
}

fn backtrace() -> Option<Backtrace> {
    Some(Backtrace::capture()).filter(|trace| trace.status() == BacktraceStatus::Captured)
}

fn log(panic: &PanicHookInfo<'_>) {
    CONTAINED.fetch_add(1, Ordering::Relaxed);
    let (message, backtrace) = (message(panic), backtrace());
    tracing::error!(
        location = panic.location().map(tracing::field::display),
        backtrace = backtrace.map(tracing::field::display),
        "a request panicked and was abandoned: {message}",
    );
}

/// Runs the work of one request.
///
/// The caller must discard that request's state after a panic. State that it shares with others has to be valid wherever the
/// work can panic, and whatever the work holds has to be released by `Drop`.
///
/// # Errors
/// If the work panics.
#[inline]
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let was_containing = IS_CONTAINING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINING.set(was_containing);
    result.map_err(|_| Panicked)
}

/// Runs work on state that all requests share. A panic in it aborts the process, even within [`contain`] or [`catch`].
#[inline]
pub fn uncontained<T>(work: impl FnOnce() -> T) -> T {
    let was_containing = IS_CONTAINING.replace(false);
    let result = work();
    IS_CONTAINING.set(was_containing);
    result
}

/// Like [`catch`], for a future. Tasks that it spawns are not covered.
///
/// The future is pinned by the caller, because an `async fn` would hold it twice.
pub fn contain<F: Future + Unpin>(mut work: F) -> impl Future<Output = Result<F::Output, Panicked>> {
    poll_fn(move |context| match catch(|| Pin::new(&mut work).poll(context)) {
        Ok(polled) => polled.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
}

/// Reports the number of contained panics.
pub fn figures(report: &mut dyn FnMut(Figure)) {
    let (help, count) = ("Requests that were abandoned after a panic", CONTAINED.load(Ordering::Relaxed));
    report(Figure { kind: FigureKind::Counter, ..Figure::gauge("api", "panics", help, count) });
}

/// Lets tests cause a panic: in a development build that runs with `PROVOKE_PANICS` set, panics if `request` contains the bytes
/// of `marker`. A release build has no such code.
#[inline]
pub fn provoke(marker: &str, request: &dyn Debug) {
    static IS_ENABLED: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| std::env::var_os("PROVOKE_PANICS").is_some());
    if cfg!(debug_assertions) && *IS_ENABLED {
        let (request, bytes) = (format!("{request:?}"), format!("{:?}", marker.as_bytes()));
        assert!(!request.contains(bytes.trim_matches(['[', ']'])), "provoked by {marker}");
    }
}
