//! Lets other threads use a machine between the steps of its driver.
//!
//! The driver takes the machine out of the latch to work with it, and lends it whenever it makes a system call or sleeps.

use std::{
    hint, mem,
    ops::{Deref, DerefMut},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use twofold_proto::link::links::{Linked, Links};

use crate::{clock::Clock, panics};

/// How long a borrower spins for the driver. It is less than a request through the machine's links would cost.
const PATIENCE: Duration = Duration::from_micros(5);
/// How long it spins for another borrower. One that takes longer has probably lost its core.
const BORROWER_PATIENCE: Duration = Duration::from_micros(20);
/// The spins between two looks at the clock.
const SPINS: u32 = 8;

/// The place where a driver leaves its machine.
#[derive(Debug)]
pub struct Latch<M> {
    machine: Mutex<Option<Box<M>>>,
    /// The driver has the machine or is waiting for it. New borrowers then leave the mutex alone.
    is_claimed: AtomicBool,
}

impl<M> Default for Latch<M> {
    fn default() -> Latch<M> {
        Latch { machine: Mutex::new(None), is_claimed: AtomicBool::new(true) }
    }
}

impl<M> Latch<M> {
    /// Runs `work` on the machine, unless the driver keeps it for a few microseconds. The work must be short and must not block.
    /// It may find the machine without its links. A panic in it aborts the process.
    #[inline]
    pub fn try_with<T>(&self, work: impl FnOnce(&mut M) -> T) -> Option<T> {
        let mut guard = self.try_lock().or_else(|| self.spin())?;
        let machine = guard.as_deref_mut()?;
        Some(panics::uncontained(|| work(machine)))
    }

    #[inline]
    fn try_lock(&self) -> Option<MutexGuard<'_, Option<Box<M>>>> {
        if self.is_claimed.load(Ordering::Acquire) { None } else { self.machine.try_lock().ok() }
    }

    #[cold]
    fn spin(&self) -> Option<MutexGuard<'_, Option<Box<M>>>> {
        let began = Clock.now();
        loop {
            (0..SPINS).for_each(|_| hint::spin_loop());
            if let Some(guard) = self.try_lock() {
                return Some(guard);
            }
            let waited = Clock.now().since(began);
            match self.is_claimed.load(Ordering::Acquire) {
                true if waited >= PATIENCE => return None,
                // A request would wait for that borrower too, because the driver must.
                false if waited >= BORROWER_PATIENCE => return Some(self.lock()),
                _ => {}
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Box<M>>> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A driver's machine. It cannot be dereferenced while it is lent.
pub(crate) struct Lendable<M> {
    machine: Option<Box<M>>,
    /// With the empty links that stand in for the machine's own during [`Lendable::with_links`].
    latch: Option<(Arc<Latch<M>>, Links)>,
}

impl<M: Linked> Lendable<M> {
    pub fn new(machine: M) -> Lendable<M> {
        Lendable { machine: Some(Box::new(machine)), latch: None }
    }

    pub fn set_latch(&mut self, latch: Arc<Latch<M>>) {
        let links = self.links();
        let empty = Links::new(links.own(), links.incarnation(), "");
        self.latch = Some((latch, empty));
    }

    /// Lets other threads use the machine until [`Lendable::reclaim`], if it has a latch.
    #[inline(always)]
    pub fn lend(&mut self) {
        if self.latch.is_some() {
            self.put_into_latch();
        }
    }

    #[inline(never)]
    fn put_into_latch(&mut self) {
        if let Some((latch, _)) = &self.latch
            && let Some(machine) = self.machine.take()
        {
            *latch.lock() = Some(machine);
            latch.is_claimed.store(false, Ordering::Release);
        }
    }

    /// Takes the machine back, after at most one use by each borrower.
    #[inline(always)]
    pub fn reclaim(&mut self) {
        if self.machine.is_none() {
            self.take_from_latch();
        }
    }

    #[inline(never)]
    fn take_from_latch(&mut self) {
        if let Some((latch, _)) = &self.latch {
            latch.is_claimed.store(true, Ordering::Release);
            self.machine = latch.lock().take();
        }
    }

    /// Runs `work` on the machine's links, and lends the rest of it meanwhile.
    #[inline(always)]
    pub fn with_links(&mut self, work: impl FnOnce(&mut Links)) {
        let links = match self.latch.is_some() {
            true => self.lend_without_links(),
            false => self.links(),
        };
        work(links);
        if self.latch.is_some() {
            self.reclaim();
            self.swap_links();
        }
    }

    #[inline(never)]
    fn lend_without_links(&mut self) -> &mut Links {
        self.swap_links();
        self.lend();
        &mut self.latch.as_mut().expect("the caller has checked").1
    }

    #[inline(never)]
    fn swap_links(&mut self) {
        if let (Some(machine), Some((_, links))) = (&mut self.machine, &mut self.latch) {
            mem::swap(machine.links(), links);
        }
    }
}

impl<M> Deref for Lendable<M> {
    type Target = M;

    #[inline]
    fn deref(&self) -> &M {
        self.machine.as_deref().expect("the machine is not lent")
    }
}

impl<M> DerefMut for Lendable<M> {
    #[inline]
    fn deref_mut(&mut self) -> &mut M {
        self.machine.as_deref_mut().expect("the machine is not lent")
    }
}
