"""Servers, faulty links, a write load and a comparison of all data, for the migration tests."""

import contextlib
import os
import random
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

PORT = int(os.environ["REDIS_PORT"])
GRPC_PORT = int(os.environ["GRPC_PORT"])
PATIENCE = 300
DATABASES = (0, 1, 2)


class Error(str):
    """An error reply."""


class Client:
    """Returns replies as they are on the wire."""

    def __init__(self, port):
        self.port = port
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.file = self.socket.makefile("rb")

    def __call__(self, *command):
        [reply] = self.pipeline([command])
        assert not isinstance(reply, Error), (command[:2], reply)
        return reply

    def pipeline(self, commands):
        parts = []
        for command in commands:
            words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
            parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)]
        self.socket.sendall(b"".join(parts))
        return [self.read() for _ in commands]

    def read(self):
        line = self.file.readline()
        assert line, "connection closed"
        kind, text = line[:1], line[1:-2].decode()
        if kind in b"+-:":
            return {b"+": str, b"-": Error, b":": int}[kind](text)
        if text == "-1":
            return None
        return self.file.read(int(text) + 2)[:-2] if kind == b"$" else [self.read() for _ in range(int(text))]

    def info(self, field):
        return self("INFO").decode().split(f"\n{field}:")[1].split()[0]


def address(port):
    return f"127.0.0.1:{port}"


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def empty_cluster():
    cluster = Client(PORT)
    cluster("FLUSHALL")
    return cluster


class Process:
    def __init__(self, *command):
        self.command = [str(word) for word in command]

    def __enter__(self):
        self.log = tempfile.TemporaryFile()
        self.process = subprocess.Popen(self.command, stdout=self.log, stderr=self.log)
        return self

    def __exit__(self, kind, *_):
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(10)
        self.process.kill()
        if kind:
            print(self.output()[-2000:])
        self.log.close()

    def output(self):
        return os.pread(self.log.fileno(), 1 << 20, 0).decode()

    def until(self, condition):
        wait_until(lambda: self.process.poll() is not None or condition())
        assert self.process.poll() is None, "the process has exited"

    def prints(self, text):
        self.until(lambda: text in self.output())

    def exits(self, code=0, text=""):
        assert self.process.wait(PATIENCE) == code and text in self.output(), (code, text)
        return self.output()

    def run(self, code=0, text=""):
        with self:
            return self.exits(code, text)


def twofold(*arguments):
    return Process(os.environ["TWOFOLD"], "redis", *arguments)


def importing(port, *options, to=PORT):
    return twofold("import", "--from", address(port), "--to", address(to), *options)


def exporting(port, *options, api=GRPC_PORT):
    return twofold("export", "--to", address(port), "--api", address(api), *options)


def cutover(*options):
    return twofold("cutover", "--to", address(PORT), *options)


@contextlib.contextmanager
def redis_server(*options, port=None, program=None):
    program, port = program or os.environ.get("REDIS_SERVER", "redis-server"), port or free_port()
    settings = ["--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", 0, "--repl-backlog-size", "64mb"]
    with (
        tempfile.TemporaryDirectory() as directory,
        Process(program, "--port", port, "--dir", directory, *settings, *options) as server,
    ):
        server.prints("Ready to accept")
        yield Client(port)


class Link:
    """A TCP proxy. `cut` breaks a connection in the middle of a reply, and clearing `flowing` delays replies."""

    def __init__(self, port):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port, self.trigger, self.flowing = self.listener.getsockname()[1], None, threading.Event()
        self.flowing.set()
        threading.Thread(target=self.accept, args=[port], daemon=True).start()

    def accept(self, port):
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            for ends in [(near, far, False), (far, near, True)]:
                threading.Thread(target=self.relay, args=ends, daemon=True).start()

    def relay(self, source, sink, is_reply):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if is_reply and self.flowing.wait() and (trigger := self.trigger) and trigger in data:
                    self.trigger = None
                    sink.sendall(data[: data.index(trigger) + 1])
                    break
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def cut(self, trigger, process):
        self.trigger = trigger
        process.until(lambda: self.trigger is None)


def groups(client, key):
    """The state of a stream, and the progress, consumers and pending entries of each of its groups."""
    state = [client("XINFO", "STREAM", key)[6:12]]
    for group in client("XINFO", "GROUPS", key):
        pending = client("XPENDING", key, group[1], "-", "+", 10**6)
        state += [group[:8], [(*entry[:2], entry[3]) for entry in pending]]
    return state


def contents(port):
    """The type, value and expiry time of every key. Before Redis 7, the time is only True or False."""
    client, data = Client(port), {}
    readers = {
        "string": (["GET"], bytes),
        "list": (["LRANGE", 0, -1], list),
        "set": (["SMEMBERS"], sorted),
        "hash": (["HGETALL"], lambda items: sorted(zip(items[::2], items[1::2], strict=True))),
        "zset": (["ZRANGE", 0, -1, "WITHSCORES"], lambda items: (items[::2], list(map(float, items[1::2])))),
        "stream": (["XRANGE", "-", "+"], list),
    }
    for db in range(16):
        client("SELECT", db)
        for key in client("KEYS", "*"):
            kind, expiry = client.pipeline([("TYPE", key), ("PEXPIRETIME", key)])
            (name, *arguments), decode = readers[kind]
            expiry = client("PTTL", key) > 0 if isinstance(expiry, Error) else expiry
            value = decode(client(name, key, *arguments))
            if kind == "stream":
                value += groups(client, key)
            elif kind == "string" and value.startswith(b"HYLL"):
                value = client("PFCOUNT", key)
            elif kind == "hash" and key.startswith(b"expiring"):
                value += client("HPEXPIRETIME", key, "FIELDS", len(value), *dict(value))
            data[db, key] = kind, value, expiry
    return data


def assert_same(redis):
    theirs, ours = contents(redis.port), contents(PORT)
    assert theirs and theirs.keys() == ours.keys(), theirs.keys() ^ ours.keys()
    for key, (kind, value, expiry) in ours.items():
        assert theirs[key][:2] == (kind, value), key
        assert theirs[key][2] == (expiry > 0 if isinstance(theirs[key][2], bool) else expiry), key


def populate(client):
    """Gives each type its compact and its general encodings. The keys that end in 0 have pages in Twofold."""
    numbers = [sign * (2**bits - 1) for bits in (0, 3, 7, 12, 15, 23, 31, 63) for sign in (1, -1)]
    large, long = [f"{n:020}" for n in range(1500)], ["", b"\0\xff\r\n", "ab" * 50, "x" * 16378, "y" * 5000]
    for n, items in enumerate([large, numbers, [*numbers, "a"], long]):
        scores = ["-inf", "inf", 0.1, 1e300, 5e-324, *range(len(items))]
        client("RPUSH", f"list{n}", *items)
        client("SADD", f"set{n}", *items)
        client("HSET", f"hash{n}", *(word for item in items for word in (item, item)))
        client("ZADD", f"zset{n}", *(word for pair in zip(scores, items, strict=False) for word in pair))
    for n, item in enumerate(numbers + long):
        client("SET", b"\0\xff %d" % n, item, "EX", 9000 + n)
    client("SETRANGE", "string0", 50_000, "end")
    client("SET", "", "empty name")
    client("EXPIRE", "hash0", 9000)
    for n, items in enumerate([large, numbers + long, []]):
        client("XGROUP", "CREATE", f"stream{n}", "group", 0, "MKSTREAM")
        client.pipeline([("XADD", f"stream{n}", "*", "text", item, item, n) for item in items])
        client("XREADGROUP", "GROUP", "group", "first", "COUNT", 200, "STREAMS", f"stream{n}", ">")
        client("PFADD", f"sketch{n}", *items, "one")


ACKNOWLEDGE = """
local id = redis.call('XPENDING', KEYS[1], 'group')[2]
if id then
    redis.call('XACK', KEYS[1], 'group', id)
    redis.pcall(ARGV[1], KEYS[1], id)
end
"""


def random_write(rng):
    n, item, other = rng.choice([0, 0, 1, 2]), f"{rng.randrange(2000):020}", rng.randrange(1, 4)
    kind, index = rng.choice(["string", "list", "set", "hash", "zset"]), rng.randrange(1500)
    many = [f"{rng.randrange(3000):020}" for _ in range(rng.choice([2, 2, 2, 60]))]
    commands = [
        (rng.choice(["LPUSH", "RPUSH"]), f"list{n}", *many),
        (rng.choice(["LPOP", "RPOP"]), f"list{n}", len(many)),
        ("LSET", f"list{n}", index, item),
        ("LINSERT", f"list{n}", "AFTER", item, many[0]),
        ("LREM", f"list{n}", 0, item),
        ("RPOPLPUSH", f"list{n}", f"list{other}"),
        (rng.choice(["SADD", "SREM"]), f"set{n}", *many),
        ("SPOP", f"set{n}"),
        ("SUNIONSTORE", "union", "set1", "set2"),
        (rng.choice(["HSET", "HDEL"]), f"hash{n}", *many),
        ("HINCRBYFLOAT", f"hash{n}", "float", 0.1),
        (rng.choice(["ZADD", "ZREM"]), f"zset{n}", *many),
        ("ZINCRBY", f"zset{n}", rng.random(), item),
        ("ZREMRANGEBYRANK", f"zset{n}", index, index + len(many)),
        ("APPEND", f"string{n}", item),
        ("SETBIT", f"string{n}", index * 400, index % 2),
        ("SET", f"string{other}", item, *rng.choice([["NX"], ["KEEPTTL"], ["EX", 9000], ["GET"]])),
        ("SETEX", f"string{other}", 9000, item),
        ("MSET", "first", item, "second", item),
        ("EXPIRE", f"{kind}{n}", 9000 + index),
        ("PERSIST", f"{kind}{n}"),
        ("DEL", f"{kind}{other}", "second"),
        ("RENAME", f"{kind}{other}", "renamed"),
        ("COPY", f"{kind}{n}", "copy", "DB", rng.choice(DATABASES), "REPLACE"),
        ("MOVE", f"{kind}{other}", rng.choice(DATABASES)),
        ("EVAL", "redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], 9000)", 1, "scripted"),
        ("PUBLISH", "channel", item),
        ("XADD", f"stream{n}", "*", *many),
        ("XADD", "capped", "MAXLEN", *rng.choice([["~", 20], [30]]), "*", "text", item * 9),
        ("XREADGROUP", "GROUP", "group", f"reader{other}", "COUNT", 3, "STREAMS", f"stream{n}", ">"),
        ("XAUTOCLAIM", f"stream{n}", "group", f"reader{other}", 0, 0, "COUNT", other),
        ("EVAL", ACKNOWLEDGE, 1, f"stream{n}", rng.choice(["XLEN", "XDEL"])),
        ("PFADD", f"sketch{n}", *many),
        ("GEOADD", "places", rng.random(), rng.random(), item),
    ]
    return rng.choice(commands)


@contextlib.contextmanager
def write_load(source, target):
    """Writes to one port, and checks at the other that two counters which change together never differ."""
    stop = threading.Event()

    def write():
        writer, reader, rng = Client(source), Client(target), random.Random(1)
        while not stop.wait(0.01):
            writes = [("SELECT", rng.choice([0, 0, *DATABASES])), *(random_write(rng) for _ in range(8)), ("SELECT", 0)]
            writer.pipeline([*writes, ["MULTI"], ("INCR", "left"), random_write(rng), ("INCR", "right"), ["EXEC"]])
            pair = reader.pipeline([["MULTI"], ("GET", "left"), ("GET", "right"), ["EXEC"]])[-1]
            # The initial copy is not atomic.
            assert None in pair or pair[0] == pair[1], pair

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
            writing.result()


def catch_up(process, source, target):
    mark = os.urandom(8)
    source("SET", "mark", mark)
    process.until(lambda: target("GET", "mark") == mark)
