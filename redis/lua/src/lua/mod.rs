//! A sandboxed Lua 5.1 interpreter with Redis's libraries. `sandbox.lua` states the rules of the sandbox.

mod api;
mod bit;
mod errors;
mod heap;
mod json;
mod json_parser;
mod msgpack;
mod native;
mod numbers;
mod pattern;
mod replies;
mod strings;
mod structs;

use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::debug::HookTriggers;
use mlua::{Error, Function, Lua, LuaOptions, Result, StdLib, Table, Value, VmState};
use twofold_apinode_common::memory::{Purpose, Reservation, own_account};
use twofold_redis::resp::Output;

use self::native::{Call, Library, Run};
use super::limits::{HEAP_BYTES, HEAP_STEP};
use super::pool::{Input, Job};
use super::source::{self, Script};

/// Instructions between checks of the signal. They are few because one can copy or compare megabytes.
const HOOK_INSTRUCTIONS: u32 = 200;
/// An interpreter with a larger heap is discarded after its run. This also bounds the compiled scripts.
const REUSABLE_BYTES: usize = 8 << 20;
/// The size of an array element in the heap.
const SLOT_BYTES: usize = 16;
/// The heap that compiling takes for each byte of source, at most in usual scripts.
const COMPILED_BYTES: usize = 16;
const SCRIPT_NAME: &str = "@user_script";

/// A Lua state with the sandbox and the scripts that it has compiled.
pub struct Interpreter {
    environment: Table,
    enter: Function,
    /// Functions by digest.
    compiled: Table,
    json: json::SharedSettings,
    lua: Lua,
    /// The heap as it was after the last run.
    retained: Reservation,
}

impl Interpreter {
    /// Creates the state and its sandbox.
    pub fn new() -> Result<Interpreter> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let json = json::SharedSettings::default();
        api::install(&Library::global(&lua, "redis")?)?;
        bit::install(&Library::global(&lua, "bit")?)?;
        json::install(&Library::global(&lua, "cjson")?, &json)?;
        msgpack::install(&Library::global(&lua, "cmsgpack")?)?;
        numbers::install(&Library::global(&lua, "math")?)?;
        strings::install(&Library::global(&lua, "string")?)?;
        structs::install(&Library::global(&lua, "struct")?)?;

        let native = Library::new(&lua)?;
        native.add("check", |call| call.run.check())?;
        native.add("expect_growth", |call| call.run.expect(call.lua, call.number(1)? as usize))?;
        native.add("caught", errors::caught)?;
        native.add_handler("describe", errors::describe)?;
        native.add("find_pattern", |call| strings::find(call, false))?;
        native.add("compile", load_string)?;
        let sandbox = compile(&lua, include_bytes!("sandbox.lua"), "=sandbox", lua.globals())?;
        let (environment, enter) = sandbox.call(native.table)?;

        lua.set_memory_limit(HEAP_BYTES)?;
        // Coroutines inherit only the global hook.
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), |lua, _| {
            let run = Run::current(lua)?;
            run.check_time();
            run.check_heap(lua).map(|()| VmState::Continue)
        })?;
        let retained = Reservation::new(own_account(), Purpose::Interpreters);
        Ok(Interpreter { environment, enter, compiled: lua.create_table()?, json, lua, retained })
    }

    /// Another handle to its state.
    pub fn lua(&self) -> Lua {
        self.lua.clone()
    }

    /// Charges the heap to the node until the next call. Returns false if the interpreter must be discarded instead.
    pub fn retain(&mut self) -> bool {
        let heap = self.lua.used_memory();
        heap <= REUSABLE_BYTES && self.retained.resize(heap / HEAP_STEP * HEAP_STEP).is_ok()
    }

    /// Returns the content of `Event::Finished`.
    pub fn run(&self, job: Job) -> std::result::Result<Vec<u8>, String> {
        let run = Rc::new(Run::new(job.link, job.script.clone(), &self.lua));
        self.lua.set_app_data(run.clone());
        self.json.take();
        let result = self.function(&run, &job.script).and_then(|function| match job.input {
            Some(input) => self.call(&run, function, input),
            None => Ok(Vec::new()),
        });
        self.lua.remove_app_data::<Rc<Run>>();
        result.map_err(|error| match run.note(error) {
            Error::SyntaxError { message, .. } => {
                format!("ERR Error compiling script (new function): {message}")
            }
            error => format!("ERR {}", errors::message(&error)),
        })
    }

    fn function(&self, run: &Run, script: &Script) -> Result<Function> {
        run.check_heap(&self.lua)?;
        if let Some(function) = self.compiled.raw_get(script.sha.as_str())? {
            return Ok(function);
        }
        run.expect(&self.lua, COMPILED_BYTES * script.code().len())?;
        let function = compile(&self.lua, script.code(), SCRIPT_NAME, self.environment.clone())?;
        self.compiled.raw_set(script.sha.as_str(), &function)?;
        Ok(function)
    }

    fn call(&self, run: &Run, function: Function, input: Input) -> Result<Vec<u8>> {
        let list = |items: Vec<Vec<u8>>| -> Result<Table> {
            run.expect(&self.lua, items.len() * SLOT_BYTES)?;
            let table = self.lua.create_table_with_capacity(items.len(), 0)?;
            for item in items {
                run.expect(&self.lua, item.len())?;
                table.raw_push(self.lua.create_string(item)?)?;
            }
            Ok(table)
        };
        let (keys, arguments) = (list(input.keys)?, list(input.arguments)?);
        drop(input.memory);
        let (ok, result): (bool, Value) = self.enter.call((function, keys, arguments))?;
        let mut out = Output::new(input.protocol);
        match result {
            // Lua skips the error handler when it is out of memory or stack.
            _ if !ok && errors::is_out_of_memory(&result) => return Err(run.out_of_memory()),
            _ if !ok && !result.is_table() => out.error("ERR stack overflow in script"),
            _ => run.check_heap(&self.lua).and_then(|()| replies::write(run, &result, 0, &mut out))?,
        }
        Ok(out.bytes)
    }
}

/// Compiles text. Bytecode is refused, because Lua does not verify it.
fn compile(lua: &Lua, code: &[u8], name: &str, environment: Table) -> Result<Function> {
    // The parser of Lua 5.1.5 does not protect the name from the collector (CVE-2025-49844). Strings are interned,
    // so this reference does.
    let _name = lua.create_string(name)?;
    lua.load(code).set_name(name).set_mode(ChunkMode::Text).set_environment(environment).into_function()
}

/// `loadstring`, with the environment as a third argument.
fn load_string(call: &Call<'_>) -> Result<mlua::MultiValue> {
    let (code, name) = (call.bytes(1)?, call.bytes(2)?);
    let name = errors::excerpt(&name).replace('\0', " ");
    if let Err(fault) = source::check_length(&code) {
        return call.lua.pack_multi((Value::Nil, fault.text()));
    }
    call.run.expect(call.lua, COMPILED_BYTES * code.len())?;
    match compile(call.lua, &code, &name, call.lua.convert(call.value(3))?) {
        Ok(function) => call.lua.pack_multi(function),
        Err(Error::SyntaxError { message, .. }) => call.lua.pack_multi((Value::Nil, message)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::{Arc, Mutex};

    use super::super::limits::Signal;
    use super::super::pool::Link;
    use super::*;

    #[test]
    fn a_stopped_script_calls_its_error_handler_once() {
        let (interpreter, calls) = (Interpreter::new().unwrap(), Rc::new(Cell::new(0)));
        let counted = calls.clone();
        let count = move |_: &Lua, _: &mlua::debug::Debug<'_>| {
            counted.set(counted.get() + 1);
            Ok(VmState::Continue)
        };
        interpreter.lua.set_global_hook(HookTriggers::ON_CALLS, count).unwrap();
        let (memory, signal) =
            (|| Reservation::new(own_account(), Purpose::Scripts), Arc::new(Signal::new()));
        // Without channels, the first command stops the script.
        let link = Link {
            channels: None,
            signal: signal.clone(),
            memory: Arc::new(Mutex::new(memory())),
            headroom: 0,
        };
        let input =
            Input { keys: Vec::new(), arguments: Vec::new(), protocol: Default::default(), memory: memory() };
        let script = Arc::new(Script::parse(b"return redis.call('PING')").ok().unwrap());
        let _ = interpreter.run(Job { script, input: Some(input), link });
        assert!(signal.get().is_some());
        assert!((3..20).contains(&calls.get()), "{} calls", calls.get());
    }
}
