//! Other languages refer to objects by numbers that are never reused, so a stale or inherited handle is only an error.

use std::{
    any::Any,
    collections::BTreeMap,
    process,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use crate::{Error, Result};

/// The bits of a handle that count objects. Those above count forks, and all fit a JavaScript number.
const SERIAL_BITS: u32 = 46;

/// A type that has handles.
pub trait Object: Any + Send + Sync {
    /// Its name in error messages.
    const NAME: &str;
}

/// Refers to an object until it is released. Zero is never valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handle(pub u64);

/// The objects of one process. A forked child appends a registry of its own, and never touches or drops what it has inherited:
/// their locks may be held by threads that it lacks.
struct Registry {
    process: u32,
    forks: u64,
    objects: Mutex<Objects>,
    child: OnceLock<Box<Registry>>,
}

#[derive(Default)]
struct Objects {
    serial: u64,
    by_handle: BTreeMap<u64, Arc<dyn Any + Send + Sync>>,
}

impl Registry {
    fn current() -> &'static Registry {
        static FIRST: OnceLock<Box<Registry>> = OnceLock::new();
        let (process, mut next, mut forks) = (process::id(), &FIRST, 0);
        loop {
            let new = || Registry { process, forks, objects: Mutex::default(), child: OnceLock::new() };
            let registry = next.get_or_init(|| Box::new(new()));
            // An ancestor can have had the same process ID.
            if registry.process == process && registry.child.get().is_none() {
                return registry;
            }
            (next, forks) = (&registry.child, forks + 1);
        }
    }
}

/// No mutex of this crate guards state that a panic could leave invalid.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Handle {
    /// Keeps the object until [`Handle::release`].
    pub fn new(object: impl Object) -> Handle {
        let registry = Registry::current();
        let mut objects = lock(&registry.objects);
        objects.serial += 1;
        let handle = registry.forks << SERIAL_BITS | objects.serial;
        objects.by_handle.insert(handle, Arc::new(object));
        Handle(handle)
    }

    /// The object, unless it is released, of another type or of a parent process.
    pub fn get<T: Object>(self) -> Result<Arc<T>> {
        let (registry, name) = (Registry::current(), T::NAME);
        if self.0 != 0 && self.0 >> SERIAL_BITS < registry.forks {
            return Err(Error::misuse(format!(
                "a {name} cannot be used after fork; connect again in the child"
            )));
        }
        let object = lock(&registry.objects).by_handle.get(&self.0).cloned();
        let object = object.ok_or_else(|| Error::misuse(format!("the {name} is closed")))?;
        object.downcast().map_err(|_| Error::misuse(format!("the handle is not that of a {name}")))
    }

    /// Drops the object once its calls in flight have ended. An invalid handle is ignored.
    pub fn release(self) {
        let object = lock(&Registry::current().objects).by_handle.remove(&self.0);
        // Outside the lock.
        drop(object);
    }
}
