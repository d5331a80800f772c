-- The sysbench script of `scripts/compare disk`. Each event is one prepared autocommit statement.

sysbench.cmdline.options = {
   operation = {"load, overwrite, read or update", "read"},
   table = {"Table name", "t"},
   rows = {"Keys are below this number", 0},
   value_bytes = {"Size of a value", 0},
   batch = {"Rows per statement of load and overwrite", 0},
   stride = {"Coprime with rows; scatters the ranks over the keys", 1},
   hot = {"Use only this many ranks, uniformly; 0 uses all, with a Zipfian distribution", 0},
   exponent = {"Exponent of the Zipfian distribution", 0.99},
   zeta = {"Sum of rank ^ -exponent over all ranks", 1},
}

local POOL_BYTES = 1048576
local uniform = sysbench.rand.uniform_double
local options, connection, statement, urandom, pool, eta, next_row
local keys, values = {}, {}

local function below(bound)
   return math.floor(uniform() * bound)
end

-- Gray et al.'s approximation, as in bench/src/keys.rs.
local function zipfian()
   local unit = uniform()
   if unit * options.zeta < 1 then return 0 end
   if unit * options.zeta < 1 + 0.5 ^ options.exponent then return 1 end
   return math.floor(options.rows * (eta * unit - eta + 1) ^ (1 / (1 - options.exponent)))
end

local function key_of(rank)
   return tonumber(1ULL * rank * options.stride % options.rows)
end

local function random_key()
   return key_of(options.hot > 0 and below(options.hot) or zipfian())
end

-- Cheaper than fresh random bytes, which matters because the client shares the servers' cores.
local function pooled_value()
   local start = below(POOL_BYTES - options.value_bytes)
   return pool:sub(start + 1, start + options.value_bytes)
end

function thread_init()
   options = sysbench.opt
   eta = (1 - (2 / options.rows) ^ (1 - options.exponent)) / (1 - (1 + 0.5 ^ options.exponent) / options.zeta)
   urandom = assert(io.open("/dev/urandom", "rb"))
   pool = urandom:read(POOL_BYTES)
   next_row = 0
   local tuples = string.rep("(:key, :value)", options.batch, ", ")
   local text = ({
      load = "INSERT INTO %s VALUES " .. tuples,
      overwrite = "REPLACE INTO %s VALUES " .. tuples,
      read = "SELECT v FROM %s WHERE id = :key",
      update = "UPDATE %s SET v = :value WHERE id = :key",
   })[options.operation]:format(options.table)
   connection = sysbench.sql.driver():connect()
   connection:query("SET NAMES binary")
   statement = connection:prepare((text:gsub(":%a+", "?")))
   local parameters = {}
   for name in text:gmatch(":(%a+)") do
      local parameter = name == "key" and statement:bind_create(sysbench.sql.type.INT)
         or statement:bind_create(sysbench.sql.type.VARCHAR, options.value_bytes)
      table.insert(parameters, parameter)
      table.insert(name == "key" and keys or values, parameter)
   end
   statement:bind_param(unpack(parameters))
end

local operations = {}

-- Needs a single thread. The large table is loaded in key order, which gives InnoDB full pages.
function operations.load()
   for index, key in ipairs(keys) do
      local row = next_row + index - 1
      key:set(options.hot > 0 and key_of(row) or row)
      values[index]:set(urandom:read(options.value_bytes))
   end
   statement:execute()
   next_row = next_row + options.batch
end

-- Threads have disjoint keys, so that they cannot deadlock.
function operations.overwrite(thread)
   for index, key in ipairs(keys) do
      key:set(below(math.floor(options.rows / options.threads)) * options.threads + thread)
      values[index]:set(pooled_value())
   end
   statement:execute()
end

function operations.read()
   keys[1]:set(random_key())
   statement:execute()
end

function operations.update()
   keys[1]:set(random_key())
   values[1]:set(pooled_value())
   statement:execute()
end

function event(thread)
   operations[options.operation](thread)
end

function thread_done()
   statement:close()
   connection:disconnect()
end
