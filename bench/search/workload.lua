-- The sysbench script of the search benchmarks. Each event sends one record of a file: a statement, or the binary
-- parameter of a prepared statement.

sysbench.cmdline.options = {
   records = {"File of records, each preceded by a line with its length", ""},
   total = {"Records to send over all threads; the file repeats", 0},
   warm_up = {"Records that each thread sends before the clock starts", 0},
   setup = {"Statement that each connection runs first", ""},
   prepare = {"Statement with one parameter; without it, the records are statements", ""},
   postgres = {"Connection string of PostgreSQL; without it, the MySQL options apply", ""},
}

-- sysbench's own PostgreSQL driver sends parameters only as text, and truncates them.
local ffi = require("ffi")
ffi.cdef [[
void *PQconnectdb(const char *);
void *PQexec(void *, const char *);
void *PQprepare(void *, const char *, const char *, int, const void *);
void *PQexecPrepared(void *, const char *, int, const char **, const int *, const int *, int);
const char *PQerrorMessage(void *);
int PQresultStatus(void *);
void PQclear(void *);
]]
local COMMAND_OK, TUPLES_OK, BINARY = 1, 2, 1
local records, send, position, started = {}

ffi.cdef "int clock_gettime(int, long *);"
local function thread_cpu_seconds()
   local CLOCK_THREAD_CPUTIME_ID, time = 3, ffi.new("long[2]")
   ffi.C.clock_gettime(CLOCK_THREAD_CPUTIME_ID, time)
   return tonumber(time[0]) + tonumber(time[1]) / 1e9
end

local function postgres(options)
   local pq = ffi.C
   local connection = pq.PQconnectdb(options.postgres)
   local function check(result)
      local status = pq.PQresultStatus(result)
      if status ~= COMMAND_OK and status ~= TUPLES_OK then error(ffi.string(pq.PQerrorMessage(connection))) end
      pq.PQclear(result)
   end
   check(pq.PQexec(connection, options.setup))
   check(pq.PQprepare(connection, "search", options.prepare, 1, nil))
   local values, lengths, formats = ffi.new("const char *[1]"), ffi.new("int[1]"), ffi.new("int[1]", BINARY)
   return function(record)
      values[0], lengths[0] = record, #record
      check(pq.PQexecPrepared(connection, "search", 1, values, lengths, formats, BINARY))
   end
end

local function mysql(options)
   -- Global, because the garbage collector would close it.
   connection = sysbench.sql.driver():connect()
   if options.setup ~= "" then connection:query(options.setup) end
   if options.prepare == "" then
      return function(record) connection:query(record) end
   end
   connection:query("SET NAMES binary")
   local statement = connection:prepare(options.prepare)
   local parameter = statement:bind_create(sysbench.sql.type.VARCHAR, #records[1])
   statement:bind_param(parameter)
   return function(record)
      parameter:set(record)
      statement:execute()
   end
end

function thread_init(thread)
   local options = sysbench.opt
   local file = assert(io.open(options.records, "rb"))
   for length in file:lines() do
      records[#records + 1] = file:read(tonumber(length))
   end
   file:close()
   send = (options.postgres ~= "" and postgres or mysql)(options)
   for index = 1, options.warm_up do send(records[index % #records + 1]) end
   position, started = thread, thread_cpu_seconds()
end

function thread_done()
   io.write(("client CPU %f\n"):format(thread_cpu_seconds() - started))
end

-- A true result ends the thread.
function event()
   if position >= sysbench.opt.total then return true end
   send(records[position % #records + 1])
   position = position + sysbench.opt.threads
end
