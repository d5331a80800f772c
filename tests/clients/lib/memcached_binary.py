"""memcached's binary protocol: a comparison with a real memcached, SASL, and eviction."""

import os
import random
import socket
import struct
import sys
from collections import namedtuple
from functools import partial

import suite
from sql_client import connect, fresh, number, run

GET, SET, ADD, REPLACE, DELETE, INCR, DECR, QUIT, FLUSH, GETQ, NOOP, VERSION, GETK, GETKQ, APPEND = range(15)
STAT, SETQ, TOUCH, GAT, MECHANISMS, AUTH = 0x10, 0x11, 0x1C, 0x1D, 0x20, 0x21
HEADER = struct.Struct(">BBHBBHIIQ")
END = 0xFFFFFFFF
EVICT = "COMMENT='twofold=EVICT_LRU'"
Response = namedtuple("Response", "opcode status opaque cas extras key value")


def packet(opcode, key=b"", value=b"", extras=b"", cas=0, opaque=0):
    body = extras + key + value
    return HEADER.pack(0x80, opcode, len(key), len(extras), 0, 0, len(body), opaque, cas) + body


def store(key, value, opcode=SET, cas=0):
    return packet(opcode, key, value, bytes(8), cas)


class Client:
    def __init__(self, is_reference=False):
        if is_reference:
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.connect(os.environ["REFERENCE_SOCKET"])
        else:
            self.socket = socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"])))
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(60)
        self.input = self.socket.makefile("rb")

    def read(self):
        """The next response, or None if the connection is closed."""
        try:
            header = self.input.read(HEADER.size)
        except ConnectionResetError:
            return None
        if not header:
            return None
        magic, opcode, key, extras, _, status, length, opaque, cas = HEADER.unpack(header)
        assert magic == 0x81
        body = self.input.read(length)
        return Response(opcode, status, opaque, cas, body[:extras], body[extras : extras + key], body[extras + key :])

    def call(self, request):
        self.socket.sendall(request)
        return self.read()

    def batch(self, requests, piece=1 << 30):
        """The responses to a pipeline. They end with None if the connection is closed."""
        data, responses = b"".join(requests) + packet(NOOP, opaque=END), []
        for start in range(0, len(data), piece):
            self.socket.sendall(data[start : start + piece])
        while (response := self.read()) and response.opaque != END:
            responses.append(response)
        return responses if response else [*responses, None]

    def stats(self, kind=b""):
        return {response.key: response.value for response in self.batch([packet(STAT, kind)])}


def compare(clients, requests, piece=1 << 30):
    ours, theirs = ([r and r._replace(cas=r.cas != 0) for r in c.batch(requests, piece)] for c in clients)
    for own, other in zip(ours, theirs):
        assert own == other, (own, other)
    assert len(ours) == len(theirs), (ours, theirs)


def random_request(rng, opaque):
    key = rng.choice([b"a", b"b", b"c", b"with space\r\n\0", b"k" * 250])
    value = rng.choice([b"", b"0", b"99", b"18446744073709551615", b"text", b"\x80\xff" * 200])
    expiry, cas = rng.choice([0, 1000]), rng.choice([0] * 7 + [1 << 62])
    counter = struct.pack(">QQI", rng.choice([0, 1, 95, 2**64 - 1]), rng.randrange(200), rng.choice([expiry, END]))
    opcodes, *fields = rng.choice([
        ([GET, GETQ, GETK, GETKQ], key),
        ([SET, ADD, REPLACE, SETQ, 0x12, 0x13], key, value, struct.pack(">II", rng.getrandbits(32), expiry), cas),
        ([APPEND, 0x0F, 0x19, 0x1A], key, value, b"", cas),
        ([DELETE, 0x14], key, b"", b"", cas),
        # For an empty value with another CAS value, memcached reports the former problem and Twofold the latter.
        ([INCR, DECR, 0x15, 0x16], b"number" if cas else key, b"", counter, cas),
        ([TOUCH, GAT, 0x1E, 0x23, 0x24], key, b"", struct.pack(">I", expiry)),
        ([NOOP, 0x1B, 0x30, 0xFF],),
    ])
    return packet(rng.choice(opcodes), *fields, opaque=opaque)


def test_pipelines_agree_with_memcached():
    rng, clients = random.Random(os.environ.get("TWOFOLD_SEED", "1")), [Client(), Client(True)]
    compare(clients, [packet(FLUSH)])
    for _ in range(60):
        requests = [random_request(rng, opaque) for opaque in range(rng.randrange(40))]
        compare(clients, requests, rng.choice([23, 1000, 1 << 30]))


def test_invalid_requests_agree_with_memcached():
    huge = bytes(2 << 20)
    for requests in [
        [packet(GET)], [packet(GET, b"k" * 251)], [packet(GET, b"k", b"value")], [packet(SET, b"k", b"v")],
        [packet(INCR, b"k", extras=bytes(8))], [packet(NOOP, b"k")], [packet(FLUSH, extras=b"x")],
        [HEADER.pack(0x80, SET, 1, 8, 0, 0, 0, 0, 0) + bytes(9)], [packet(QUIT)], [packet(0x17)], [b"get k\r\n"],
        [packet(STAT, b"nonsense")], [packet(0x55, value=huge)],
        [store(b"k", huge, REPLACE), packet(GET, b"k")], [store(b"k", huge, SETQ), packet(GET, b"k")],
    ]:
        clients = [Client(), Client(True)]
        compare(clients, [store(b"k", b"old")])
        compare(clients, requests)


def test_each_write_returns_the_cas_value_of_its_item():
    c = Client()
    for request in [
        packet(INCR, b"counter", extras=bytes(20)), store(b"counter", b"1"), packet(APPEND, b"counter", b"0"),
        packet(DECR, b"counter", extras=struct.pack(">QQI", 1, 0, 0)), packet(GAT, b"counter", extras=bytes(4)),
        packet(TOUCH, b"counter", extras=bytes(4)),
    ]:
        cas = c.call(request).cas
        assert [c.call(store(b"counter", b"10", cas=cas)).status for _ in range(2)] == [0, 2], request


def test_sasl_applies_the_users_privileges():
    run(connect(), "CREATE USER reader IDENTIFIED BY 'secret'")
    run(connect(), "GRANT SELECT ON twofold.memcached TO reader")
    c = Client()
    assert c.call(store(b"k", b"v")).status == 0
    assert c.call(packet(MECHANISMS)).value == b"PLAIN"
    for wrong in [b"\0reader\0wrong", b"root\0reader\0secret", b"reader"]:
        assert c.call(packet(AUTH, b"PLAIN", wrong)).status == 0x20
    assert c.call(packet(AUTH, b"CRAM-MD5", b"\0reader\0secret")).status == 0x20
    login = packet(AUTH, b"PLAIN", b"\0reader\0secret")
    responses = c.batch([login, store(b"k", b"w", SETQ), packet(FLUSH), packet(GET, b"k")])
    assert [r.status for r in responses] == [0, 0x84, 0x84, 0] and responses[3].value == b"v", responses
    # A failed login does not fall back to the previous user, or to the local root.
    responses = c.batch([packet(AUTH, b"PLAIN", b"\0reader\0wrong"), packet(GET, b"k")])
    assert [r and r.status for r in responses] == [0x20, 0x20, None]


def test_eviction_is_refused_where_other_rows_depend_on_a_row():
    c = fresh("id INT PRIMARY KEY, u INT UNIQUE, data LONGBLOB")
    assert number(lambda: run(c, f"ALTER TABLE t {EVICT}")) == 1235
    run(c, "ALTER TABLE t DROP INDEX u")
    run(c, f"ALTER TABLE t {EVICT}")
    run(c, "ALTER TABLE t FORCE")
    for statement in [
        "ALTER TABLE t ADD UNIQUE (u)",
        "CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id))",
        "INSERT INTO t VALUES (1, 1, REPEAT('x', 2000000))",
        f"CREATE TEMPORARY TABLE scratch (id INT PRIMARY KEY) {EVICT}",
    ]:
        assert number(partial(run, c, statement)) == 1235, statement
    assert run(c, "SHOW CREATE TABLE t")[0][1].endswith(EVICT)


def test_a_cache_takes_more_than_data_memory():
    """Needs a data_memory of 16 MiB."""
    sql, c = fresh("id INT PRIMARY KEY"), Client()
    run(sql, "INSERT INTO t VALUES (1)")
    run(sql, "TRUNCATE twofold.memcached")
    run(sql, f"ALTER TABLE twofold.memcached {EVICT}, ALGORITHM=INSTANT")
    hot = [b"hot%d" % n for n in range(20)]
    assert c.batch(store(key, key, SETQ) for key in hot) == []
    written = len(hot)
    for size in [7000, 50_000, 5000]:
        for _ in range(16):
            keys = range(written, written + (1 << 20) // size)
            assert c.batch(store(b"%d" % key, bytes(size), SETQ) for key in keys) == []
            written += len(keys)
            assert [r.value for r in c.batch(packet(GETQ, key) for key in hot)] == hot
    assert c.stats(b"settings")[b"evictions"] == b"on"
    assert written // 3 < int(c.stats()[b"evictions"]) < written - 1000
    assert run(sql, "SELECT id FROM t") == ((1,),)
    run(sql, "ALTER TABLE twofold.memcached COMMENT=''")
    assert any(c.call(store(b"more%d" % n, bytes(100_000))).status == 0x82 for n in range(200))


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
