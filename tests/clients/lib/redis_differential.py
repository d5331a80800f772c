"""Sends the same random commands to Twofold and to Redis 7.0 or 8, and compares the replies and the resulting data."""

import argparse
import os
import socket
import sys
import time
from collections import Counter
from contextlib import closing
from random import Random

import suite
from redis_grammar import FIELD_EXPIRY, GEO_AND_SKETCHES, STREAMS, Grammar

UNORDERED = {"KEYS", "HKEYS", "HVALS", "SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"}
# Each server reads its own clock.
TIME_TOLERANCE = {"TTL": 300, "EXPIRETIME": 300, "PTTL": 300_000, "PEXPIRETIME": 300_000}
TIME_TOLERANCE |= {f"H{name}": tolerance for name, tolerance in TIME_TOLERANCE.items()}
# These fields of XINFO depend on the clock or on the internals of Redis.
UNSTABLE_FIELDS = {"idle", "seen-time", "radix-tree-keys", "radix-tree-nodes"}
READ_ALL = {
    "string": ["GET"],
    "list": ["LRANGE", "0", "-1"],
    "hash": ["HGETALL"],
    "set": ["SMEMBERS"],
    "zset": ["ZRANGE", "0", "-1", "WITHSCORES"],
    "stream": ["XRANGE", "-", "+"],
}


class Server:
    """A connection whose replies are (type marker, content) pairs, so that no difference in type is lost."""

    def __init__(self, family, address):
        self.socket = socket.socket(family)
        self.socket.settimeout(300)
        deadline = time.monotonic() + 60
        while self.socket.connect_ex(address):
            assert time.monotonic() < deadline, f"cannot connect to {address}"
            time.sleep(0.05)
        self.input = self.socket.makefile("rb")

    def pipeline(self, commands):
        requests = (f"*{len(words)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in words) for words in commands)
        self.socket.sendall("".join(requests).encode("latin-1"))
        return [self.read() for _ in commands]

    def call(self, *command):
        marker, content = self.pipeline([command])[0]
        assert marker != "-", content
        return content

    def read(self):
        line = self.input.readline().decode("latin-1")
        assert line, "the server closed the connection"
        marker, text = line[0], line[1:-2]
        if marker not in "$*~%":
            return marker, text
        if text == "-1":
            return marker + text, ""
        if marker == "$":
            return marker, self.input.read(int(text) + 2)[:-2].decode("latin-1")
        return marker, [self.read() for _ in range(int(text) * (2 if marker == "%" else 1))]


def pairs(items):
    return list(zip(items[::2], items[1::2], strict=True))


def map_leaves(reply, change):
    marker, content = reply
    return marker, [map_leaves(item, change) for item in content] if isinstance(content, list) else change(content)


def without_times(reply):
    marker, content = reply
    if not isinstance(content, list):
        return (marker, "") if marker == ":" and 10**12 < int(content) < 10**13 else reply
    names = ["", *(item[1] if isinstance(item[1], str) else "" for item in content)]
    return marker, [without_times(item) for name, item in zip(names, content, strict=False) if name not in UNSTABLE_FIELDS]


def normalize(name, reply):
    """Removes what Redis leaves to chance or to a value's internal encoding."""
    marker, content = reply
    if marker == "-":
        # Redis quotes such an argument up to its first control character.
        return marker, content.partition("unknown argument: ")[0]
    if name == "XINFO":
        return without_times(reply)
    if name == "XPENDING" and all(isinstance(entry[1], list) for entry in content):
        return [[*entry[:2], entry[3]] for _, entry in content]
    if name in UNORDERED and isinstance(content, list):
        return marker, sorted(content)
    if name == "HGETALL":
        return marker, sorted(pairs(content))
    if name.endswith("SCAN"):
        return content[0], normalize("SMEMBERS" if name == "SSCAN" else "HGETALL", content[1])
    if "RAND" in name:
        return map_leaves(reply, lambda _: "")
    if name.startswith(("Z", "BZ")):
        return map_leaves(reply, lambda text: "0" if text == "-0" else text)
    return reply


def compare(command, expected, actual):
    name = command[0]
    if expected == actual:
        return
    if name.startswith("SORT") and "ALPHA" in command:
        # Redis compares elements only up to a zero byte, and leaves the order of ties open.
        shortened = [map_leaves(reply, lambda text: text.partition("\0")[0]) for reply in (expected, actual)]
        if shortened[0] == shortened[1] and sorted(expected[1]) == sorted(actual[1]):
            return
    if name in TIME_TOLERANCE and expected[0] == actual[0] == "*":
        for pair in zip(expected[1], actual[1], strict=True):
            compare(command, *pair)
        return
    if name in TIME_TOLERANCE and expected[0] == actual[0] == ":" and int(expected[1]) > 0:
        agrees = abs(int(expected[1]) - int(actual[1])) <= TIME_TOLERANCE[name]
    else:
        agrees = normalize(name, expected) == normalize(name, actual)
    assert agrees, f"{command!r:.500}\n  Redis:   {expected!r:.500}\n  Twofold: {actual!r:.500}"


def with_errno_cleared(command):
    """Redis's SORT fails on the stale `errno` of any number that was out of range. Parsing a valid score clears it."""
    if not command[0].startswith("SORT") or len(command) < 2:
        return [command]
    # The first SORT of a small sorted set parses its stored scores.
    return [["SORT", command[1], "ALPHA", "LIMIT", "0", "0"], ["ZADD", "absent", "XX", "0.5", "member"], command]


class Comparison:
    """Both servers, emptied."""

    def __init__(self, protocol, reference="REFERENCE_SOCKET"):
        self.redis = Server(socket.AF_UNIX, os.environ[reference])
        self.twofold = Server(socket.AF_INET, ("127.0.0.1", int(os.environ["REDIS_PORT"])))
        for server in (self.redis, self.twofold):
            server.call("HELLO", str(protocol))
        for keys in self.databases():
            for server in (self.redis, self.twofold):
                server.pipeline([["DEL", key] for key in keys])

    def close(self):
        for server in (self.redis, self.twofold):
            server.input.close()
            server.socket.close()

    def databases(self):
        """Selects each database that the grammar can reach, ending with 0, and yields the keys of both servers."""
        for number in "210":
            self.run([["SELECT", number]])
            yield sorted({key for s in (self.redis, self.twofold) for _, key in s.call("KEYS", "*")})

    def run(self, commands):
        """Compares a pipeline, which may be one transaction. Returns the contents of Redis's replies."""
        if options.verbose:
            print(*(f"{command!r:.200}" for command in commands), sep="\n")
        replies = self.redis.pipeline(commands)
        for command, expected, actual in zip(commands, replies, self.twofold.pipeline(commands)):
            if command == ["EXEC"] and expected[0] == actual[0] == "*":
                for queued in zip(commands[1:-1], expected[1], actual[1], strict=True):
                    compare(*queued)
            else:
                compare(command, expected, actual)
        return [content for _, content in replies]

    def step(self, grammar):
        """Runs one pipeline or transaction, and returns the number of generated commands."""
        choice = grammar.random.choice
        in_transaction = choice([False, False, True])
        commands = [grammar.command(in_transaction) for _ in range(choice([1, 2, 5, 12]))]
        count = len(commands)
        commands = [each for command in commands for each in with_errno_cleared(command)]
        if in_transaction and choice([False, True]):
            self.run([["WATCH", "watched"], choice([["GET", "watched"]] * 4 + [["INCR", "watched"]])])
        self.run([["MULTI"], *commands, [choice(["EXEC"] * 19 + ["DISCARD"])]] if in_transaction else commands)
        return count

    def scan(self, *command, count):
        items, cursor = [], "0"
        while True:
            (_, cursor), (_, found) = self.twofold.call(*command, cursor, "COUNT", str(count))
            items += [item for _, item in found]
            if cursor == "0":
                return items

    def compare_data(self):
        for keys in self.databases():
            commands = []
            for key, kind in zip(keys, self.run([["TYPE", key] for key in keys])):
                # The bytes of a HyperLogLog depend on the order of its changes.
                is_sketch = kind == "string" and self.redis.call("GETRANGE", key, "0", "3") == "HYLL"
                name, *arguments = ["PFCOUNT"] if is_sketch else READ_ALL[kind]
                commands += [["XINFO", "STREAM", key, "FULL", "COUNT", "0"]] if kind == "stream" else []
                commands += [[name, key, *arguments], ["PEXPIRETIME", key]]
            self.run([*commands, ["KEYS", "*"]])
            assert sorted(set(self.scan("SCAN", count=100))) == keys
            assert int(self.twofold.call("DBSIZE")) == len(keys)


def run_seed(seed, size, padding, commands, templates):
    grammar = Grammar(Random(f"{seed} {size} {padding}"), size, padding, templates)
    reference = "REDIS_8_SOCKET" if templates is FIELD_EXPIRY else "REFERENCE_SOCKET"
    with closing(Comparison(2 + seed % 2, reference)) as both:
        for batch in [list(grammar.fill_special())] if templates else ([command] for command in grammar.fill()):
            both.run(batch)
        while commands > 0:
            commands -= both.step(grammar)
        both.compare_data()


def run_seeds(count, size, padding=0, commands=200, templates=None):
    for seed in range(options.seed, options.seed + count):
        try:
            run_seed(seed, size, padding, commands, templates)
        except (AssertionError, OSError) as error:
            raise AssertionError(f"repeat with --seed {seed} --verbose: {error}") from error


def test_small_values():
    run_seeds(12 * options.scale, size=10)


def test_values_near_the_size_of_a_head_row():
    run_seeds(2 * options.scale, size=24, padding=1600)


def test_trees_of_several_levels():
    run_seeds(options.scale, size=4000)
    # These exceed what one operation at a data node may read or write.
    run_seeds(options.scale // 50, size=250_000)
    run_seeds(options.scale // 20, size=400, padding=250_000)


def run_at_both_sizes(templates):
    run_seeds(2 * options.scale, size=8, templates=templates)
    run_seeds(options.scale, size=300, templates=templates)


def test_streams():
    run_at_both_sizes(STREAMS)


def test_geo_commands_and_hyperloglog():
    run_at_both_sizes(GEO_AND_SKETCHES)


def test_expiring_hash_fields():
    run_at_both_sizes(FIELD_EXPIRY)


def compare_script(script, reference="REFERENCE_SOCKET"):
    with closing(Comparison(2, reference)) as both:
        both.run([command.split() for command in script.split(";")])
        both.compare_data()


def test_a_timeout_has_the_range_of_a_long_double():
    timeouts = "1e-400", "-1e-400", "1e400", "1e-5000", "1e5000"
    compare_script(";".join(f"RPUSH list a; BLPOP list {timeout}" for timeout in timeouts))


def test_stream_counters_remain_signed_integers():
    largest = 2**63 - 1
    compare_script(
        f"XADD s 1 a b; XSETID s 1 ENTRIESADDED {largest}; XADD s 2 a b; XGROUP CREATE s g 0;"
        f"XCLAIM s g c 0 1 FORCE RETRYCOUNT {largest}; XCLAIM s g c 0 1; XPENDING s g - + 9"
    )


def test_a_list_of_fields_ends_early():
    commands = "HGETEX h PX 5", "HSETEX h FNX PX 5", "HEXPIRE h 5 NX"
    script = ";".join(f"{command} FIELDS {count}" for command in commands for count in ("", "0", "1", "x"))
    compare_script(script, "REDIS_8_SOCKET")


def test_expired_fields_vanish_from_every_command():
    fields = [f"field{number}" for number in range(400)]
    reads = [["HLEN"], ["HGETALL"], ["HGET", "field0"], ["HTTL", "FIELDS", "1", "field0"], ["HRANDFIELD", "999"]]
    with closing(Comparison(2, "REDIS_8_SOCKET")) as both:
        for key, expiring in [("some", fields[:-3]), ("all", fields)]:
            both.run([["HSET", key, *(word for field in fields for word in (field, "1"))]])
            both.run([["HPEXPIRE", key, "50", "FIELDS", str(len(expiring)), *expiring]])
        # Redis counts a field until it has removed it.
        while both.redis.call("DBSIZE") != "1" or both.redis.call("HLEN", "some") != "3":
            time.sleep(0.05)
        time.sleep(0.1)
        both.run([[name, key, *rest] for key in ("some", "all") for name, *rest in [*reads, ["HINCRBY", "field1", "5"]]])
        both.compare_data()


def test_small_collections_have_the_order_of_redis():
    members = [str(number) for number in Random(options.seed).sample(range(-(10**9), 10**9), 512)]
    with closing(Comparison(protocol=2)) as both:
        both.run([["SADD", "set", *members], ["HSET", "hash", *members[:100]]])
        reads = [["SMEMBERS", "set"], ["SSCAN", "set", "0"], ["HGETALL", "hash"], ["HSCAN", "hash", "0"]]
        assert both.twofold.pipeline(reads) == both.redis.pipeline(reads)


def test_scans_and_samples_return_real_members():
    scores = {f"member{number}": str(number) for number in range(600)}
    flat = [word for pair in scores.items() for word in pair]
    with closing(Comparison(protocol=2)) as both:

        def texts(*command):
            return [text for _, text in both.twofold.call(*command)]

        both.run([["SADD", "set", *scores], ["HSET", "hash", *flat], ["ZADD", "zset", *reversed(flat)]])
        assert set(both.scan("SSCAN", "set", count=50)) == set(scores)
        for key, scan, sample, option in [
            ("hash", "HSCAN", "HRANDFIELD", "WITHVALUES"),
            ("zset", "ZSCAN", "ZRANDMEMBER", "WITHSCORES"),
        ]:
            assert dict(pairs(both.scan(scan, key, count=50))) == scores
            assert len(scores.items() & pairs(texts(sample, key, "500", option))) == 500
        popped = texts("SPOP", "set", "595") + [both.twofold.call("SPOP", "set")]
        counts = Counter(texts("SRANDMEMBER", "set", "-4000"))
        assert sorted([*popped, *counts]) == sorted(scores)
        assert min(counts.values()) > 750, counts


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--seed", type=int, default=1, help="the first seed")
parser.add_argument("--scale", type=int, default=1, help="multiplies the number of seeds; 50 adds the largest values")
parser.add_argument("--verbose", action="store_true", help="print every command")
options = parser.parse_args()

if __name__ == "__main__":
    suite.run(sys.modules[__name__])
