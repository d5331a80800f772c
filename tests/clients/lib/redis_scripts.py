"""EVAL, EVALSHA and SCRIPT on a cluster with two API nodes. Replies are compared as RESP bytes."""

import hashlib
import json
import os
import random
import select
import socket
import sys
import time
from pathlib import Path

import pymysql
import suite

OK, NULL = b"+OK\r\n", b"$-1\r\n"
INTERPRETERS = 16

ENDLESS = [
    "while true do pcall(function() while true do end end) end",
    "local function spin() while true do end end while true do xpcall(spin, spin) end",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
    "while true do load(function() while true do end end) end",
    "return ('a'):rep(100):find(('a*'):rep(50) .. 'b')",
    "local s, t = ('a'):rep(1e4):rep(300), {} for i = 1, 1e5 do t[i] = s end table.sort(t)",
    "while true do redis.pcall('ping') end",
]
MEGABYTE = "local s = ('x'):rep(1024):rep(1024) local function grow() return s" + " .. s" * 70 + " end "
GREEDY = [
    "grow()",
    "pcall(grow)",
    "xpcall(grow, type)",
    "coroutine.resume(coroutine.create(grow))",
    "pcall(function() local t = {} for i = 1, 100 do t[i] = cmsgpack.pack(s, i) end end)",
    "local t = {s} t[2] = t return t",
    "local t = {s} t[2], t[3] = t, t pcall(cmsgpack.pack, t)",
    "local t = {} for i = 1, 100 do t[i] = s end redis.pcall('del', unpack(t))",
]
REFUSED = {
    b"nonexistent global": [
        f"return {name}"
        for name in ["os", "io", "debug", "require", "dofile", "loadfile", "print", "newproxy", "getfenv", "setfenv"]
    ],
    b"readonly table": [
        "rawset(_G, 'x', 1)",
        "table.insert(math, 1)",
        "setmetatable(_G, {})",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index.len = 1",
        "select(2, pairs(string)).len = 1",
        "loadstring('x = 1')()",
    ],
    b"binary chunk": ["\x1bLua", "assert(loadstring('\\27Lua'))"],
    b"too many results": ["unpack({}, 0, 2^31 - 1)", "cmsgpack.unpack(('a'):rep(9000))"],
    b"out of bounds": ["table.insert({}, -2^31, 1)"],
    b"too complex": ["('a'):rep(1e5):find(('a?'):rep(1e5))"],
    b"nested": ["cmsgpack.unpack(('\\145'):rep(1e5))"],
    b"syntax levels": ["return " + "(" * 10000],
    b"stack overflow": ["return setmetatable({}, {__index = function(t) return t.x end}).x"],
    b"stack limit": ["local t = {} t[1] = t return t"],
    b"512 KiB": [" " * 600_000],
}


class Connection:
    def __init__(self, node=0, stream=None):
        self.socket = stream or socket.create_connection(("127.0.0.1", int(os.environ["REDIS_PORT"]) + node))
        self.socket.settimeout(120)
        self.input = self.socket.makefile("rb")

    def send(self, *args):
        self.socket.sendall(b"*%d\r\n" % len(args) + b"".join(map(bulk, args)))
        return self

    def read(self):
        reply, missing = b"", 1
        while missing:
            line = self.input.readline()
            assert line, "the connection was closed"
            reply, missing = reply + line, missing - 1
            if line[0] in b"$=" and line != NULL:
                reply += self.input.read(int(line[1:]) + 2)
            elif line[0] in b"*~%":
                missing += max(int(line[1:]), 0) * (2 if line.startswith(b"%") else 1)
        return reply

    def __call__(self, *args):
        return self.send(*args).read()

    def expect(self, part, *args):
        reply = self(*args)
        assert part in reply, (str(args)[:200], reply)


def bulk(value):
    data = str(value).encode()
    return b"$%d\r\n%s\r\n" % (len(data), data)


def sha(script):
    return hashlib.sha1(script.encode()).hexdigest()


def eventually(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def compare(commands, protocol=2):
    stream = socket.socket(socket.AF_UNIX)
    eventually(lambda: stream.connect_ex(os.environ["REFERENCE_SOCKET"]) == 0)
    ours, theirs = Connection(), Connection(stream=stream)
    for connection in ours, theirs:
        connection.expect(b"proto", "HELLO", protocol)
    replies = [(command, ours(*command), theirs(*command)) for command in commands]
    differences = [f"{command}\n  Twofold {a}\n  Redis   {b}" for command, a, b in replies if a != b]
    assert not differences, "\n".join(differences[:20])


def test_scripts_agree_with_redis():
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    for protocol in 2, 3:
        compare([("EVAL", line, 1, "key", "argument") for line in lines if line and line[0] != "-"], protocol)


def test_commands_agree_with_redis():
    write = "return redis.call('incr', 'flagged')"
    shebangs = ["", "#!lua\n", "#!lua flags=no-writes,allow-stale\n", "#!lua", "#!js\n", "#!lua a\n", "#!lua flags=a\n"]
    compare([(name, shebang + write, 0) for name in ("EVAL", "EVAL_RO") for shebang in shebangs])
    compare([("EVAL", "", count) for count in (0, 1, -1, "x")])
    compare([(name, digest, 0) for name in ("EVALSHA", "EVALSHA_RO") for digest in (sha(write).upper(), "0" * 40, "")])
    subcommands = ["LOAD", "LOAD ?", "LOAD return", f"EXISTS {sha('return')} {sha('?')}", "KILL", "FLUSH x", "x"]
    compare([("SCRIPT", *words.split()) for words in subcommands])
    compare(
        [("MULTI",), ("EVAL", write, 0), ("EVAL", "error('x')", 0), ("EVALSHA", "", 0), ("GET", "flagged"), ("EXEC",)]
    )


def test_random_patterns_agree_with_redis():
    script = """
        local s, p, from = unpack(ARGV)
        local function try(...) local r = {pcall(...)} return r[1] and r end
        local function all() local r = {} for a, b in s:gmatch(p) do r[#r + 1] = {a, b} end return r end
        return {try(s.find, s, p, from), try(s.match, s, p, from), try(s.gsub, s, p, '<%1>'),
                try(s.gsub, s, p, s.upper, from + 3), try(all)}"""
    pieces = "a b . . * + - ? ^ $ ( ) () (.) (a*) %1 %a %D %s %p [ab] [^a] [%d-] [a-c] []] [ % %b() %f[%w]"
    rng = random.Random(1)

    def text(parts, most):
        return "".join(rng.choices(parts, k=rng.randint(0, most)))

    compare(
        [("EVAL", script, 0, text("aaab1 ()]^", 9), text(pieces.split(), 4), rng.randint(-3, 4)) for _ in range(600)]
    )


def test_load_and_flush_reach_every_api_node():
    first, second, script = Connection(0), Connection(1), "return 'shared'"
    assert first("SCRIPT", "LOAD", script) == bulk(sha(script))
    assert second("EVALSHA", sha(script), 0) == bulk("shared")
    assert first("SCRIPT", "FLUSH") == OK
    first.expect(b"-NOSCRIPT", "EVALSHA", sha(script), 0)
    eventually(lambda: second("EVALSHA", sha(script), 0).startswith(b"-NOSCRIPT"))


def test_the_oldest_scripts_are_evicted():
    redis = Connection()
    scripts = [f"return {number} --".ljust(512 << 10) for number in range(33)]
    for script in scripts:
        assert redis("SCRIPT", "LOAD", script) == bulk(sha(script))
    assert Connection(1)("SCRIPT", "EXISTS", sha(scripts[0]), sha(scripts[1])) == b"*2\r\n:0\r\n:1\r\n"
    assert redis("SCRIPT", "FLUSH") == OK


def test_deadlocked_scripts_take_effect_and_publish_once():
    script = """
        redis.call('publish', 'runs', 'once')
        for _, key in ipairs(ARGV) do redis.call('set', key, (redis.call('get', key) or 0) + 1) end"""
    orders = ["ba"] * 3 + ["ab"] * (INTERPRETERS + 2)
    listener, clients = Connection(), [Connection(int(order == "ba")) for order in orders]
    listener("SUBSCRIBE", "runs")
    for client, order in zip(clients, orders, strict=True):
        client.send("EVAL", script, 0, *order)
    for client, order in zip(clients, orders, strict=True):
        # A slow machine can use up the server's time for retries.
        while (reply := client.read()).startswith(b"-TRYAGAIN"):
            client.send("EVAL", script, 0, *order)
        assert reply == NULL, reply
        assert b"once" in listener.read()
    assert clients[0]("MGET", "a", "b") == b"*2\r\n" + 2 * bulk(len(clients))
    clients[0]("PUBLISH", "runs", "end")
    assert b"end" in listener.read()


def test_the_sandbox_refuses():
    redis = Connection()
    for error, scripts in REFUSED.items():
        for script in scripts:
            redis.expect(error, "EVAL", script, 0)


def test_settings_last_for_one_run():
    redis = Connection()
    assert redis("EVAL", "cjson.encode_max_depth(1) redis.setresp(3) collectgarbage('setpause', 900)", 0) == NULL
    script = "return {cjson.encode_max_depth(), false, collectgarbage('setpause', 200)}"
    assert redis("EVAL", script, 0) == b"*3\r\n:1000\r\n$-1\r\n:200\r\n"


def test_exceeding_memory_rolls_back():
    redis = Connection()
    for script in GREEDY:
        redis.expect(b"memory limit", "EVAL", "redis.call('incr', 'greedy') " + MEGABYTE + script, 0)
    redis("MULTI")
    redis("INCR", "greedy")
    redis("EVAL", MEGABYTE + GREEDY[0], 0)
    redis.expect(b"memory limit", "EXEC")
    assert redis("GET", "greedy") == NULL


def test_endless_scripts_stop_and_roll_back():
    def start(node, key, script):
        return Connection(node).send("EVAL", "redis.call('incr', KEYS[1]) " + script, 1, key)

    redis, timed = Connection(), start(1, "endless", ENDLESS[0])
    clients = [start(0, f"endless{number}", script) for number, script in enumerate(ENDLESS)]
    assert redis("EVAL", "return 1", 0) == b":1\r\n"
    for client in clients:
        while not select.select([client.socket], [], [], 0.1)[0]:
            redis("SCRIPT", "KILL")
    replies = [client.read() for client in clients]
    assert all(b"rolled back" in reply for reply in replies) and b"SCRIPT KILL" in b"".join(replies), replies
    assert b"time limit" in timed.read()
    assert redis("KEYS", "endless*") == b"*0\r\n"

    # The replies do not wait for the interpreters, so check that those have stopped too.
    status = json.loads(os.environ["CLUSTER_STATUS"])
    threads = [path for node in status["nodes"] for path in Path(f"/proc/{node['pid']}/task").glob("*/stat")]
    interpreters = [path for path in threads if "(lua)" in path.read_text()]
    assert 0 < len(interpreters) <= 2 * INTERPRETERS
    eventually(lambda: all("(lua) S" in path.read_text() for path in interpreters))


def test_scripts_have_their_users_privileges():
    with pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root") as sql:
        sql.query("CREATE USER reader IDENTIFIED BY 'secret'")
        sql.query("GRANT SELECT ON redis.db0 TO reader")
    redis = Connection()
    assert redis("SET", "guarded", "a") == redis("AUTH", "reader", "secret") == OK
    assert redis("EVAL", "return redis.call('get', KEYS[1])", 1, "guarded") == bulk("a")
    assert redis("EVAL", "return redis.acl_check_cmd('del', 'guarded')", 0) == NULL
    for script in "redis.call('del', 'guarded')", "redis.call('select', 1) redis.call('get', 'a')":
        redis.expect(b"-NOPERM", "EVAL", script, 0)
    redis.expect(b"-NOPERM", "SCRIPT", "FLUSH")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
