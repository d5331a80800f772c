//! Threads with a runtime each.

use std::{future::Future, io, thread};

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// Tasks that run between two looks at the sockets. A thread with a driver alone passes here only when it has more to
/// read than a turn takes; then the other sockets come first.
const TASKS_PER_POLL: u32 = 32;

/// A current-thread runtime that runs tasks that are not `Send`, first come first served.
///
/// # Errors
/// If the system has no more descriptors for it.
pub fn runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .event_interval(TASKS_PER_POLL)
        .build_local(LocalOptions::default())
}

/// Runs the future that `main` makes to its end. What cannot be stopped then, as the look-up of a host's name, is not waited for.
///
/// # Errors
/// As [`runtime`].
pub fn run<F: Future>(main: impl FnOnce() -> F) -> io::Result<F::Output> {
    let runtime = runtime()?;
    let output = runtime.block_on(async { main().await });
    runtime.shutdown_background();
    Ok(output)
}

/// The stack of a thread. The deepest SQL statement that is accepted needs more than the default 2 MiB, above all in an unoptimized
/// build. Pages that are never touched take no memory.
const STACK_BYTES: usize = 32 << 20;

/// Starts a thread and runs the future that `main` makes in it to its end, as [`run`] does.
///
/// # Errors
/// If the system cannot start a thread with a runtime.
pub fn spawn<T, F>(
    name: &str,
    main: impl FnOnce() -> F + Send + 'static,
) -> io::Result<thread::JoinHandle<io::Result<T>>>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(move || run(main))
}

#[cfg(test)]
mod tests {
    use std::{
        sync::mpsc,
        time::{Duration, Instant},
    };

    use super::*;

    #[test]
    fn what_cannot_be_stopped_is_not_waited_for() {
        let (end, ended) = mpsc::channel::<()>();
        let begin = Instant::now();
        let stuck = move || ended.recv_timeout(Duration::from_secs(60)).is_ok();
        run(|| async { drop(tokio::task::spawn_blocking(stuck)) }).unwrap();
        assert!(begin.elapsed() < Duration::from_secs(30));
        drop(end);
    }
}
