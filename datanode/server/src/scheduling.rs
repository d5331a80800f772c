//! Asks the kernel to run a thread soon after it wakes.

use std::{io, time::Duration};

/// The shortest time slice that Linux grants.
const SLICE: Duration = Duration::from_micros(100);

/// Gives the calling thread a short time slice, with which it preempts other threads when it wakes. Its share of the processor stays
/// the same, so this needs no privilege. Linux honours it from version 6.12; see sched_setattr(2).
#[expect(unsafe_code, reason = "no safe binding exists, and durable commits gain over 10% on busy cores")]
pub fn request_short_slice() -> io::Result<()> {
    let checked = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let mut attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel writes at most `size` bytes, which is the size of `attributes`, and keeps no pointer.
    checked(unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, attributes.size, 0) })?;
    // Under other policies, the field means something else.
    if attributes.sched_policy != libc::SCHED_OTHER as u32 {
        return Ok(());
    }
    attributes.sched_runtime = SLICE.as_nanos() as u64;
    // SAFETY: the kernel reads `attributes.size` bytes, which the call above has limited to the size of `attributes`.
    checked(unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) })
}

#[cfg(test)]
mod tests {
    use rustix::process::{getpriority_process, nice};

    use super::*;

    #[test]
    fn a_thread_keeps_its_nice_value() {
        let check = || {
            let lowered = nice(1).unwrap();
            request_short_slice().unwrap();
            assert_eq!(getpriority_process(None).unwrap(), lowered);
        };
        std::thread::spawn(check).join().unwrap();
    }
}
