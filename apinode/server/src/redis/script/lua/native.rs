//! Support for library functions written in Rust: the state of a run, arguments and limits.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;

use mlua::{BorrowedBytes, Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};
use twofold_redis::resp::Protocol;
use twofold_runtime::panics::catch;

use super::super::limits::{Abort, BUFFER_BYTES, HEAP_STEP};
use super::super::pool::Link;
use super::super::source::Script;
use super::errors;
use crate::memory::{Purpose, Reservation};

/// Lua's limit on the results of a C function.
const MAX_RESULTS: usize = 8000;

/// The state of one run of a script.
pub(super) struct Run {
    pub link: Link,
    pub script: Arc<Script>,
    /// Set by `redis.setresp`.
    pub protocol: Cell<Protocol>,
    /// The state of `math.random`.
    pub random: Cell<u64>,
    pub log_lines: Cell<u64>,
    /// The size of the heap before the run, in bytes.
    initial_heap: usize,
    growth: RefCell<Reservation>,
}

impl Run {
    pub fn new(link: Link, script: Arc<Script>, initial_heap: usize) -> Run {
        let random = Cell::new(RandomState::new().hash_one(0));
        let growth = RefCell::new(Reservation::new(&link.account, Purpose::Scripts));
        Run { link, script, protocol: Cell::default(), random, log_lines: Cell::new(0), initial_heap, growth }
    }

    pub fn current(lua: &Lua) -> Result<Rc<Run>> {
        let run = lua.app_data_ref::<Rc<Run>>().ok_or_else(|| Error::runtime("no script is running"))?;
        Ok(Rc::clone(&run))
    }

    /// Fails if the script has to stop. Every loop that is not linear in one argument must call this.
    pub fn check(&self) -> Result<()> {
        self.link.signal.get().map_or(Ok(()), |abort| Err(self.abort(*abort)))
    }

    /// Like `check`, and also charges the heap's growth. If that is refused, garbage is collected before the script is stopped.
    pub fn check_heap(&self, lua: &Lua) -> Result<()> {
        self.check()?;
        let charge = || {
            let growth = lua.used_memory().saturating_sub(self.initial_heap);
            self.growth.borrow_mut().resize(growth / HEAP_STEP * HEAP_STEP)
        };
        if charge().is_ok() {
            return Ok(());
        }
        lua.gc_collect()?;
        charge().map_err(|refusal| self.abort(Abort::Memory(refusal)))
    }

    /// Like `check`, and also stops the script if a buffer of this size is too large.
    pub fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > BUFFER_BYTES { Err(self.abort(Abort::Buffer)) } else { self.check() }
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
        if matches!(errors::cause(&error), Error::MemoryError(_)) { self.abort(Abort::Heap) } else { error }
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
        let function = self.lua.create_function(move |lua, args| {
            let run = Run::current(lua)?;
            run.check_heap(lua)?;
            // Otherwise `pcall` could catch a panic, and the script would go on to commit.
            catch(|| body(&Call { lua, run: &run, name, args }))
                .map_err(|_| run.abort(Abort::Panicked))?
                .map_err(|error| run.note(error))
        })?;
        self.table.raw_set(name, function)
    }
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
