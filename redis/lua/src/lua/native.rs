//! Support for library functions written in Rust: the state of a run, arguments and limits.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use mlua::{BorrowedBytes, Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value, WeakLua};
use twofold_redis::resp::Protocol;
use twofold_runtime::panics::catch;

use super::super::fiber::{Allowance, Exchange};
use super::super::limits::{Abort, BUFFER_BYTES, FIBER_BYTES};
use super::super::pool::{Event, Link};
use super::super::source::Script;
use super::errors;
use super::heap::Heap;
use crate::lock;

/// Lua's limit on the results of a C function.
const MAX_RESULTS: usize = 8000;

/// A fiber reads the clock once in this many checks, unless the hook makes the check.
const CHECKS_PER_READING: u32 = 16;

/// The state of one run of a script.
pub(super) struct Run {
    pub link: Link,
    pub script: Arc<Script>,
    /// Set by `redis.setresp`.
    pub protocol: Cell<Protocol>,
    /// The state of `math.random`.
    pub random: Cell<u64>,
    pub log_lines: Cell<u64>,
    lua: WeakLua,
    heap: RefCell<Heap>,
    /// In a fiber, the way to its transaction and the time that the script may take.
    fiber: Option<(Rc<Exchange>, Allowance)>,
    checks: Cell<u32>,
}

impl Run {
    pub fn new(link: Link, script: Arc<Script>, lua: &Lua) -> Run {
        let random = Cell::new(RandomState::new().hash_one(0));
        let heap = RefCell::new(Heap::new(lua, link.headroom));
        Run {
            link,
            script,
            protocol: Cell::default(),
            random,
            log_lines: Cell::new(0),
            lua: lua.weak(),
            heap,
            fiber: lua.app_data_ref::<Rc<Exchange>>().map(|exchange| (exchange.clone(), Allowance::new())),
            checks: Cell::new(0),
        }
    }

    pub fn current(lua: &Lua) -> Result<Rc<Run>> {
        let run = lua.app_data_ref::<Rc<Run>>().ok_or_else(|| Error::runtime("no script is running"))?;
        Ok(Rc::clone(&run))
    }

    /// Fails if the script has to stop. Every loop that is not linear in one argument must call this.
    pub fn check(&self) -> Result<()> {
        if self.checks.replace(self.checks.get().wrapping_add(1)).is_multiple_of(CHECKS_PER_READING) {
            self.check_time();
        }
        self.link.signal.get().map_or(Ok(()), |abort| Err(self.abort(*abort)))
    }

    /// Makes the next check fail if the script has run too long for its fiber.
    pub fn check_time(&self) {
        if self.fiber.as_ref().is_some_and(|(_, allowance)| allowance.is_spent()) {
            let _ = self.link.signal.set(Abort::NeedsThread);
        }
    }

    /// Sends an event to the transaction, and waits for the reply.
    pub fn exchange(&self, event: Event) -> Option<Vec<u8>> {
        let Some((exchange, allowance)) = &self.fiber else {
            let (events, replies) = self.link.channels.as_ref()?;
            return events.send(event).ok().and_then(|()| replies.recv().ok());
        };
        let suspended = Instant::now();
        let reply = exchange.ask(event);
        allowance.extend(suspended.elapsed());
        if reply.is_none() {
            // Suspending needs room on Lua's stack, which the arguments may have filled.
            let _ = self.link.signal.set(Abort::NeedsThread);
        }
        reply
    }

    /// Like `check`, and also reserves memory: for `buffers` bytes outside the heap, and if possible for `expected` more inside it.
    pub fn reserve(&self, lua: &Lua, buffers: usize, expected: usize) -> Result<()> {
        self.check()?;
        let mut heap = self.heap.borrow_mut();
        if heap.is_settled(lua, buffers, expected) {
            return Ok(());
        }
        if self.fiber.is_some()
            && heap.growth(lua).saturating_add(buffers).saturating_add(expected) > FIBER_BYTES
        {
            return Err(self.abort(Abort::NeedsThread));
        }
        heap.adjust(lua, &mut lock(&self.link.memory), buffers, expected).map_err(|abort| self.abort(abort))
    }

    /// Like `check`, and also keeps the reservation ahead of the heap. For places where no library function has a buffer.
    pub fn check_heap(&self, lua: &Lua) -> Result<()> {
        self.reserve(lua, 0, 0)
    }

    /// Like `check`, before a library function allocates this many bytes in the heap. Without it, the script may have to run again.
    pub fn expect(&self, lua: &Lua, bytes: usize) -> Result<()> {
        let buffers = self.heap.borrow().buffers();
        self.reserve(lua, buffers, bytes)
    }

    /// Like `check`, and also charges a buffer of this size until the library function has returned.
    pub fn check_size(&self, bytes: usize) -> Result<()> {
        match bytes {
            _ if bytes > BUFFER_BYTES => Err(self.abort(Abort::Buffer)),
            _ if self.heap.borrow().covers(bytes) => self.check(),
            _ => self.reserve(&self.lua.upgrade(), bytes, 0),
        }
    }

    /// See [`Heap::pause`].
    pub fn pause(&self, lua: &Lua) {
        self.heap.borrow_mut().pause(lua, &mut lock(&self.link.memory));
    }

    /// Stops the script after a failed allocation.
    pub fn out_of_memory(&self) -> Error {
        self.abort(self.heap.borrow().failure())
    }

    pub fn append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.check_size(buffer.len() + bytes.len())?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    pub fn abort(&self, reason: Abort) -> Error {
        let _ = self.link.signal.set(reason);
        Error::runtime("the script was stopped")
    }

    /// Stops the script if the error is a failed allocation.
    pub fn note(&self, error: Error) -> Error {
        if matches!(errors::cause(&error), Error::MemoryError(_)) { self.out_of_memory() } else { error }
    }
}

/// A table of functions under construction.
pub(super) struct Library<'a> {
    lua: &'a Lua,
    pub table: Table,
}

impl<'a> Library<'a> {
    pub fn new(lua: &'a Lua) -> Result<Self> {
        Ok(Library { lua, table: lua.create_table()? })
    }

    /// Opens or creates a global table. `sandbox.lua` decides whether scripts see it.
    pub fn global(lua: &'a Lua, name: &str) -> Result<Self> {
        if !lua.globals().contains_key(name)? {
            lua.globals().set(name, lua.create_table()?)?;
        }
        Ok(Library { lua, table: lua.globals().get(name)? })
    }

    pub fn add<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        body: impl Fn(&Call<'_>) -> Result<R> + 'static,
    ) -> Result<()> {
        self.add_boxed(name, Box::new(move |call| body(call)?.into_lua_multi(call.lua)))
    }

    fn add_boxed(&self, name: &'static str, body: Body) -> Result<()> {
        self.table.raw_set(name, self.lua.create_function(move |lua, args| invoke(lua, name, &*body, args))?)
    }

    /// Adds a handler for `xpcall`, which returns nothing instead of failing. Lua passes the error of a handler to the same
    /// handler, 200 levels deep, and the handler of a script that has been stopped would fail at each level.
    pub fn add_handler(&self, name: &'static str, body: fn(&Call<'_>) -> Result<Value>) -> Result<()> {
        let body = move |call: &Call<'_>| body(call)?.into_lua_multi(call.lua);
        let function = self
            .lua
            .create_function(move |lua, args| Ok(invoke(lua, name, &body, args).unwrap_or_default()))?;
        self.table.raw_set(name, function)
    }
}

fn invoke(
    lua: &Lua,
    name: &'static str,
    body: &dyn Fn(&Call<'_>) -> Result<MultiValue>,
    args: MultiValue,
) -> Result<MultiValue> {
    let run = Run::current(lua)?;
    run.check_heap(lua)?;
    // Otherwise `pcall` could catch a panic, and the script would go on to commit.
    catch(|| body(&Call { lua, run: &run, name, args }))
        .map_err(|_| run.abort(Abort::Panicked))?
        .map_err(|error| run.note(error))
}

type Body = Box<dyn Fn(&Call<'_>) -> Result<MultiValue>>;

/// One call of a library function. Argument positions start at 1.
pub(super) struct Call<'a> {
    pub lua: &'a Lua,
    pub run: &'a Run,
    pub args: MultiValue,
    name: &'static str,
}

impl Call<'_> {
    pub fn value(&self, position: usize) -> &Value {
        self.args.get(position - 1).unwrap_or(&Value::Nil)
    }

    pub fn bytes(&self, position: usize) -> Result<BorrowedBytes> {
        let text = self.lua.coerce_string(self.value(position).clone())?;
        text.map(|text| text.as_bytes()).ok_or_else(|| self.wrong_type(position, "string"))
    }

    pub fn number(&self, position: usize) -> Result<f64> {
        self.lua
            .coerce_number(self.value(position).clone())?
            .ok_or_else(|| self.wrong_type(position, "number"))
    }

    pub fn integer(&self, position: usize) -> Result<i64> {
        Ok(self.number(position)? as i64)
    }

    pub fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        if self.value(position).is_nil() { Ok(default) } else { self.integer(position) }
    }

    pub fn string(&self, bytes: &[u8]) -> Result<Value> {
        self.run.expect(self.lua, bytes.len())?;
        self.lua.create_string(bytes).map(Value::String)
    }

    pub fn push_result(&self, results: &mut MultiValue, value: Value) -> Result<()> {
        if results.len() >= MAX_RESULTS {
            return Err(self.error("stack overflow (too many results)"));
        }
        results.push_back(value);
        Ok(())
    }

    /// An error that starts with the script's current line, like those of Lua's own libraries.
    pub fn error(&self, message: impl Display) -> Error {
        Error::runtime(errors::located(errors::line(self.lua), message))
    }

    pub fn bad_argument(&self, position: usize, problem: impl Display) -> Error {
        self.error(format_args!("bad argument #{position} to '{}' ({problem})", self.name))
    }

    fn wrong_type(&self, position: usize, expected: &str) -> Error {
        let found = self.args.get(position - 1).map_or("no value", type_name);
        self.bad_argument(position, format_args!("{expected} expected, got {found}"))
    }
}

/// The result of Lua's `type`.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        _ => value.type_name(),
    }
}

/// Lua 5.1 has only doubles, but mlua presents whole ones as integers.
pub(super) fn as_number(value: &Value) -> Option<f64> {
    value.as_number().or(value.as_integer().map(|integer| integer as f64))
}

/// The number of keys and the largest key, if all keys are positive integers.
pub(super) fn array_shape(run: &Run, table: &Table) -> Result<Option<(i64, i64)>> {
    let (mut count, mut largest) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        run.check()?;
        let (Value::Integer(key @ 1..), _) = pair? else { return Ok(None) };
        (count, largest) = (count + 1, largest.max(key));
    }
    Ok(Some((count, largest)))
}
