-- Builds the environment of scripts, and returns it with the function that runs one.
--
-- Three rules hold:
-- 1. A script cannot change any table that outlives its run. It sees such tables only through empty proxies.
-- 2. Whatever catches an error passes it to `caught`, which raises it again if the script has to stop.
-- 3. No C function loops for longer than the heap limit implies, because the hook runs only between instructions.

local native = ...
local caught, check, compile, describe = native.caught, native.check, native.compile, native.describe
local expect_growth = native.expect_growth
local error, next, pairs, pcall, rawget, rawset = error, next, pairs, pcall, rawget, rawset
local select, setmetatable, tonumber, type, unpack = select, setmetatable, tonumber, type, unpack
local concat, insert, remove, sort, getn = table.concat, table.insert, table.remove, table.sort, table.getn
local create, resume, rep, sub = coroutine.create, coroutine.resume, string.rep, string.sub

local MAX_RESULTS = 8000
-- No longer array fits the heap, but a sparse table can claim any length.
local MAX_SHIFT = 2 ^ 22
-- A long string is built from ever longer pieces, which take this many times its size.
local BUILD_FACTOR = 5

local globals = {}
for _, name in ipairs {
  "_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "rawequal", "select",
  "tonumber", "tostring", "type",
} do
  globals[name] = _G[name]
end

local function expect(value, wanted, position, name)
  if type(value) ~= wanted then
    error(("bad argument #%d to '%s' (%s expected, got %s)"):format(position, name, wanted, type(value)))
  end
  return value
end

-- C would wrap larger numbers around, past the checks below.
local function integer(value, position, name)
  value = expect(tonumber(value) or value, "number", position, name)
  if not (value >= -2 ^ 31 and value < 2 ^ 31) then
    error(("bad argument #%d to '%s' (number out of range)"):format(position, name))
  end
  return value
end

-- Read-only tables

local contents = {}

local function refuse_change()
  error("Attempt to modify a readonly table")
end

local function read_only(content, visible_metatable)
  local proxy = setmetatable({}, { __index = content, __newindex = refuse_change, __metatable = visible_metatable })
  contents[proxy] = content
  return proxy
end

local opaque = read_only({}, false)

function globals.rawset(t, ...)
  if contents[t] then refuse_change() end
  return rawset(t, ...)
end

function globals.setmetatable(t, ...)
  if contents[t] then refuse_change() end
  return setmetatable(t, ...)
end

function globals.rawget(t, ...)
  return rawget(contents[t] or t, ...)
end

function globals.next(t, key)
  return next(contents[t] or t, key)
end

function globals.pairs(t)
  if contents[t] then return globals.next, t, nil end
  return pairs(t)
end

-- Catching errors

local function checked(ok, ...)
  if ok then return true, ... end
  return false, caught((...))
end

local function with_error_text(ok, ...)
  if ok then return true, ... end
  local problem = caught((...))
  if type(problem) == "table" and type(problem.err) == "string" then problem = problem.err end
  return false, problem
end

local function with_handler(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, checked(pcall(handler, caught((...))))))
end

local function or_raise(ok, ...)
  if ok then return ... end
  error(caught((...)), 0)
end

function globals.pcall(...)
  return with_error_text(pcall(...))
end

-- The real xpcall would run the handler of the hook's error with the hook disabled.
function globals.xpcall(body, handler)
  return with_handler(handler, pcall(body))
end

-- Each coroutine counts its own instructions, so short ones never reach the hook.
function coroutine.resume(...)
  check()
  return checked(resume(...))
end

function coroutine.wrap(body)
  local thread = create(body)
  return function(...)
    check()
    return or_raise(resume(thread, ...))
  end
end

-- Tables

-- The range check of Lua 5.1.5 overflows (CVE-2025-46817).
function globals.unpack(t, ...)
  local first, last = ...
  expect(t, "table", 1, "unpack")
  first, last = integer(first or 1, 2, "unpack"), integer(last or #t, 3, "unpack")
  if last - first >= MAX_RESULTS or (last >= 2 ^ 31 - 1 and first <= last) then
    error("too many results to unpack")
  end
  return unpack(t, ...)
end

local function check_shift(t, position, name)
  local length = #expect(t, "table", 1, name)
  if length > MAX_SHIFT or length - integer(position, 2, name) > MAX_SHIFT then
    error(("bad argument #2 to '%s' (position out of bounds)"):format(name))
  end
  check()
end

function table.insert(t, ...)
  if contents[t] then refuse_change() end
  if select("#", ...) == 2 then check_shift(t, (...), "insert") end
  return insert(t, ...)
end

function table.remove(t, position)
  if position then check_shift(t, position, "remove") end
  return remove(t, position)
end

local function ascending(a, b)
  return a < b
end

function table.sort(t, before)
  if before == nil then return sort(t, ascending) end
  expect(before, "function", 2, "sort")
  return sort(t, function(a, b) return before(a, b) end)
end

function table.foreach(t, visit)
  for key, value in globals.pairs(t) do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(t, visit)
  for index = 1, getn(t) do
    local result = visit(index, rawget(t, index))
    if result ~= nil then return result end
  end
end

-- Strings

local find, substitute = native.find_pattern, string.gsub

local function text_of(value, position, name)
  if type(value) == "number" then return value .. "" end
  return expect(value, "string", position, name)
end

function string.rep(text, count)
  count = integer(count, 2, "rep")
  expect_growth(type(text) == "string" and BUILD_FACTOR * #text * count or 0)
  return rep(text, text == "" and 0 or count)
end

function string.gmatch(text, pattern)
  text, pattern = text_of(text, 1, "gmatch"), text_of(pattern, 2, "gmatch")
  if sub(pattern, 1, 1) == "^" then pattern = "%" .. pattern end
  local position = 1
  local function advance(first, last, ...)
    if not first then return end
    position = (last < first and first or last) + 1
    if ... then return ... end
    return sub(text, first, last)
  end
  return function()
    if position <= #text + 1 then return advance(find(text, pattern, position)) end
  end
end

-- Callbacks are made from here, so that Rust code never calls a script's code and partial results are on the heap.
function string.gsub(text, pattern, replacement, limit)
  local kind = type(replacement)
  if kind ~= "function" and kind ~= "table" then return substitute(text, pattern, replacement, limit) end
  text, pattern = text_of(text, 1, "gsub"), text_of(pattern, 2, "gsub")
  limit = limit and math.floor(integer(limit, 4, "gsub")) or math.huge
  if limit > 1 and sub(pattern, 1, 1) == "^" then limit = 1 end
  local lookup = kind == "function" and replacement or function(key) return replacement[key] end
  local pieces, copied, position, count = {}, 0, 1, 0
  local function replace(first, last, ...)
    if not first then return false end
    local value
    if ... then value = lookup(...) else value = lookup(sub(text, first, last)) end
    if value then
      if type(value) ~= "string" and type(value) ~= "number" then
        error("invalid replacement value (a " .. type(value) .. ")")
      end
      pieces[#pieces + 1], copied = sub(text, copied + 1, first - 1) .. value, last
    end
    position = (last < first and first or last) + 1
    return true
  end
  while count < limit and position <= #text + 1 and replace(find(text, pattern, position)) do
    count = count + 1
  end
  pieces[#pieces + 1] = sub(text, copied + 1)
  return concat(pieces), count
end

string.gfind = string.gmatch
string.dump = nil

-- The environment

local environment = read_only(globals, opaque)
local collector_used = false

function globals.collectgarbage(...)
  check()
  collector_used = true
  return collectgarbage(...)
end

function globals.loadstring(code, name)
  return compile(code, name or code, environment)
end

function globals.load(reader, name)
  expect(reader, "function", 1, "load")
  local ok, code = checked(pcall(function()
    local pieces = {}
    for piece in reader do
      if piece == "" then break end
      pieces[#pieces + 1] = piece
    end
    return concat(pieces)
  end))
  if not ok then return nil, code end
  return compile(code, name or "=(load)", environment)
end

for _, name in ipairs { "bit", "cjson", "cmsgpack", "coroutine", "math", "redis", "string", "struct", "table" } do
  globals[name] = read_only(_G[name], opaque)
end
globals._G = environment
getmetatable("").__metatable = read_only({ __index = globals.string }, opaque)
setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

return environment, function(script, keys, arguments)
  globals.KEYS, globals.ARGV = keys, arguments
  local ok, result = xpcall(script, describe)
  globals.KEYS, globals.ARGV = nil, nil
  if collector_used then
    collector_used = false
    collectgarbage("setpause", 200)
    collectgarbage("setstepmul", 200)
    collectgarbage("restart")
  end
  return ok, result
end
