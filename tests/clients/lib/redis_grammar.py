"""Random Redis commands, valid and invalid, whose effects do not depend on timing or chance.

In a template, `{a|b}` is a choice, `[a]` is optional, `<a>` occurs one to four times, and a lower-case word names an
entry of `Grammar.words`.
"""

import re

DATA = """
{GET|STRLEN|GETDEL|INCR|DECR} string
{SET|SETNX|GETSET|APPEND} string value
SET string value [{NX|XX}] [GET] [{EX ttl|PX ttl|EXAT time|PXAT time|KEEPTTL}]
{SETEX|PSETEX} string ttl value
GETEX string [{EX ttl|PX ttl|EXAT time|PXAT time|PERSIST}]
{GETRANGE|SUBSTR} string position position
SETRANGE string offset value
{SET|INCRBY|DECRBY} counter integer
{SET|INCRBYFLOAT|INCRBYFLOAT} counter float
{MSET|MSETNX} <string value>
MGET <string>
{GETBIT string offset|SETBIT string offset {0|1}}
BITCOUNT string [position position [{BIT|BYTE}]]
BITPOS string {0|1} {|position|position position [{BIT|BYTE}]}
BITOP {AND|OR|XOR|NOT} string <string>
BITFIELD string <[OVERFLOW {WRAP|SAT|FAIL}] {GET width field|{SET|INCRBY} width field integer}>
BITFIELD_RO string <GET width field> [SET u8 0 1]
{DEL|UNLINK|EXISTS|TOUCH} key [key]
{TYPE|TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST} key
{{EXPIRE|PEXPIRE} key ttl|{EXPIREAT|PEXPIREAT} key time} [{NX|XX|GT|LT} [{GT|LT}]]
{{RENAME|RENAMENX} key key|COPY key key [DB 1] [REPLACE]|MOVE key {0|1|16}}
{HSET|HMSET} hash <member value>
HSETNX hash member value
{HGET|HEXISTS|HSTRLEN} hash member
{HDEL|HMGET} hash <member>
{HLEN|HKEYS|HVALS|HGETALL} hash
{HINCRBY hash member integer|HINCRBYFLOAT hash member float}
HRANDFIELD hash [count [WITHVALUES]]
{LPUSH|RPUSH} list <member> <member>
{LPUSHX|RPUSHX} list <value>
{LPOP|RPOP} list [count]
{LLEN list|LINDEX list index|LSET list index value}
{LRANGE|LRANGE|LTRIM} list index index
LINSERT list {BEFORE|AFTER} member value
LREM list count member
LPOS list member [RANK {1|2|-1|-2}] [COUNT count] [MAXLEN index]
{LMOVE list list {LEFT|RIGHT} {LEFT|RIGHT}|RPOPLPUSH list list}
LMPOP {1 list|2 list list} {LEFT|RIGHT} [COUNT count]
SADD set <member>
{SREM|SMISMEMBER} set <member>
{SCARD set|SMEMBERS set|SISMEMBER set member}
{SRANDMEMBER set [count]|SPOP set {0|-1|4294967296}}
SMOVE set set member
{SINTER|SUNION|SDIFF} <set>
{SINTERSTORE|SUNIONSTORE|SDIFFSTORE} set <set>
SINTERCARD {1 set|2 set set} [LIMIT count]
ZADD zset <score member> <score member>
ZADD zset [{NX|XX}] [{GT|LT}] [CH] [INCR] score member [score member]
ZINCRBY zset score member
{ZREM|ZMSCORE} zset <member>
{{ZSCORE|ZRANK|ZREVRANK} zset member|ZCARD zset}
{ZPOPMIN|ZPOPMAX} zset [count]
ZMPOP {1 zset|2 zset zset} {MIN|MAX} [COUNT count]
ZRANDMEMBER zset [count [WITHSCORES]]
ZRANGE zset {index index|bound bound BYSCORE [LIMIT count count]} [REV] [WITHSCORES]
ZRANGESTORE zset zset {index index|bound bound BYSCORE [LIMIT count count]} [REV]
{ZREVRANGE zset index index [WITHSCORES]|ZREMRANGEBYRANK zset index index}
{ZRANGEBYSCORE|ZREVRANGEBYSCORE} zset bound bound [WITHSCORES] [LIMIT count count]
{ZCOUNT|ZREMRANGEBYSCORE} zset bound bound
ZADD LEX <0 member>
{ZRANGEBYLEX|ZREVRANGEBYLEX} LEX lex lex [LIMIT count count]
{ZRANGE|ZRANGESTORE zset} LEX lex lex BYLEX [REV] [LIMIT count count]
{ZLEXCOUNT|ZREMRANGEBYLEX} LEX lex lex
{ZUNION|ZINTER} 2 zset {zset|set} [WEIGHTS score score] [AGGREGATE {SUM|MIN|MAX}] [WITHSCORES]
{ZUNIONSTORE|ZINTERSTORE} zset {1 zset|3 zset set zset [WEIGHTS score score score]} [AGGREGATE {SUM|MIN|MAX}]
{ZDIFF 2 zset {zset|set} [WITHSCORES]|ZDIFFSTORE zset 2 zset zset|ZINTERCARD 2 zset zset [LIMIT count]}
{SORT|SORT_RO} {list|set|zset} [LIMIT count count] [{ASC|DESC}] [ALPHA] [STORE list]
KEYS pattern
""".strip().splitlines()

# Explicit IDs, and idle times that are either 0 or never reached, keep these independent of the clock.
STREAMS = """
XADD stream [NOMKSTREAM] [{MAXLEN [=] index|MINID [=] id}] newid <member value>
XADD stream newid member value
XADD stream newid member value
XADD stream newid member value
{XLEN stream|XDEL stream <id>|XTRIM stream {MAXLEN [=] index|MINID id} [LIMIT count]}
{XRANGE|XREVRANGE} stream {edge edge|- +|+ -} [COUNT count]
XSETID stream id [ENTRIESADDED index] [MAXDELETEDID id]
XREAD [COUNT count] STREAMS {stream {id|$}|stream stream id {id|>}}
XGROUP CREATE stream group {id|$|0} [MKSTREAM] [ENTRIESREAD count]
XGROUP {SETID stream group {edge|$} [ENTRIESREAD count]|DESTROY stream group}
XGROUP {CREATECONSUMER|CREATECONSUMER|DELCONSUMER} stream group consumer
XREADGROUP GROUP group consumer [COUNT count] [NOACK] STREAMS {stream {id|$|0}|stream stream > {id|0}}
XREADGROUP GROUP group consumer COUNT count STREAMS stream >
XREADGROUP GROUP group consumer COUNT count STREAMS {stream >|stream stream > >}
XACK stream group <id>
XPENDING stream group [[IDLE idle] {edge edge|- +} count [consumer]]
XCLAIM stream group consumer idle <id> [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]
XAUTOCLAIM stream group consumer idle edge [COUNT count] [JUSTID]
XINFO {STREAM stream [FULL [COUNT count]]|GROUPS stream|CONSUMERS stream group}
{{DEL|TYPE|GET} stream|RENAME stream stream|COPY stream stream REPLACE}
""".strip().splitlines()

GEO_AND_SKETCHES = """
PFADD sketch <member> <value>
{PFCOUNT|PFMERGE} <sketch>
GEOADD places [{NX|XX}] [CH] <longitude latitude member>
GEOADD places <longitude latitude member>
{GEOPOS|GEOHASH} places <member>
GEODIST places member member [unit]
{GEORADIUS[_RO] places longitude latitude|GEORADIUSBYMEMBER[_RO] places member} radius unit [WITHDIST] [WITHCOORD] [WITHHASH] [COUNT count [ANY]] [{ASC|DESC}]
{GEORADIUS places longitude latitude|GEORADIUSBYMEMBER places member} radius unit [COUNT count] STORE places
GEOSEARCH places {FROMMEMBER member|FROMLONLAT longitude latitude} {BYRADIUS radius|BYBOX radius radius} unit [{ASC|DESC}] [COUNT count] [WITHDIST]
GEOSEARCHSTORE {places|zset} places {FROMMEMBER member|FROMLONLAT longitude latitude} {BYRADIUS radius|BYBOX radius radius} unit [COUNT count]
GEOSEARCHSTORE zset places FROMLONLAT longitude latitude BYRADIUS radius unit STOREDIST
""".strip().splitlines()

# These need Redis 8. A time is either far ahead or has passed.
FIELD_EXPIRY = """
{HSET|HSET|HSETNX} hash member value
{HDEL|HMGET} hash <member>
{HLEN|HKEYS|HGETALL|EXISTS|PEXPIRETIME|PERSIST} hash
{HINCRBY hash member 1|PEXPIREAT hash deadline|RENAME hash hash|COPY hash hash REPLACE}
{{HEXPIRE|HPEXPIRE} hash {0|1000000000}|{HEXPIREAT|HPEXPIREAT} hash deadline} fields
HPEXPIREAT hash deadline [{NX|XX|GT|LT}] fields
{HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL} hash fields
HGETEX hash [{EX 1000000000|PX 0|PXAT deadline|EXAT deadline|PERSIST}] fields
HSETEX hash [{FNX|FXX}] [{PX 1000000000|PXAT deadline|KEEPTTL}] FIELDS {1 member value|2 member value member value}
""".replace("fields", "FIELDS {1 member|2 member member|3 member member member}").strip().splitlines()

# These take too long on large values, or return only a part of them.
SMALL_ONLY = """
LCS string string [{LEN|IDX [MINMATCHLEN count] [WITHMATCHLEN]}]
SORT {list|set} {BY counter*|ALPHA} <GET {#|string*}> [DESC] [STORE list]
{HSCAN hash|SSCAN set|ZSCAN LEX} 0 [MATCH pattern] COUNT 4294967296
""".strip().splitlines()

# They never block in a transaction.
BLOCKING = """
{{BLPOP|BRPOP} <list>|{BZPOPMIN|BZPOPMAX} <zset>} 0.5
{BLMOVE list list {LEFT|RIGHT} {LEFT|RIGHT}|BRPOPLPUSH list list} 0
{BLMPOP 1 2 list list {LEFT|RIGHT}|BZMPOP 1 2 zset zset {MIN|MAX}} [COUNT count]
""".strip().splitlines()

KINDS = ["string", "counter", "hash", "list", "set", "zset"]
KEYS_PER_KIND = 3
INTEGERS = [str(n) for n in (0, 1, -1, 2, 64, 2**32, -(2**32), 2**53 + 1, 2**62, 2**63 - 1, 1 - 2**63, -(2**63), 2**63)]
FLOATS = ["0.1", "0.2", "-0", ".5", "5.", "1e17", "1e-5", "0x1.8p3"]
FLOATS += ["1e308", "-1e308", "1e309", "5e-324", "1e-400", "1e5000", "inf", "-inf", "+Infinity", "nan"]
JUNK = ["", " 1", "1 ", "+1", "01", "1e", "-", "(", "[", "x"]
JUNK += ["NX", "XX", "GET", "LIMIT", "COUNT", "WITHSCORES", "REV", "PERSIST"]
IDS = ["0-0", "0-1", "1-", "01-1", f"5-{2**64 - 1}", f"{2**64}-0"]
PATTERNS = ["*", "*1", "?", "[a-m]*", "[^s]*t?", "*[2-0]", "\\m*", "[m", "**e*t*", ""]
GROUP = re.compile(r"([{\[])([^{}\[\]]*)[}\]]")
REPEATED = re.compile(r"<(.*?)>")


class Grammar:
    """Generates commands for collections of about `size` members, of which some have up to `padding` extra bytes."""

    def __init__(self, random, size, padding, templates=None):
        self.random, self.size, self.padding = random, size, padding
        self.templates = templates or DATA + (SMALL_ONLY if size < 100 and not padding else [])
        self.is_special, self.last_id = templates is not None, size
        self.is_numeric = random.random() < 0.3
        self.string_bytes = size * 20 if size >= 100 else size
        choice, between, either = random.choice, random.randint, self.either
        self.words = {kind: lambda kind=kind: self.key(either(kind, KINDS)) for kind in KINDS} | {
            "key": lambda: self.key(choice(KINDS)),
            "member": lambda: self.member(random.randrange(size)),
            "value": lambda: self.word(choice(["member", "member", "integer", "float"])),
            "integer": lambda: either(between(-300, 300) << choice([0, 0, between(0, 54)]), INTEGERS),
            "float": lambda: either(f"{random.uniform(-9, 9):.{between(0, 22)}f}e{between(-20, 20)}", FLOATS),
            "score": lambda: either(between(-size, size) / choice([1, 1, 10]), FLOATS),
            "bound": lambda: choice(["", "("]) + self.word("score"),
            "lex": lambda: either(choice("[(") + self.word("member"), "-+"),
            "index": lambda: either(between(-size, size), INTEGERS),
            "count": lambda: either(between(-1, 4), [size // 3, -size, size]),
            "position": lambda: either(between(-self.string_bytes, self.string_bytes) * choice([1, 7]), INTEGERS),
            "offset": lambda: between(0, self.string_bytes * choice([1, 8])),
            "width": lambda: choice("iu") + str(either(between(1, 64), [1, 63, 64])),
            "field": lambda: choice([self.word("offset"), f"#{between(0, 3)}"]),
            "ttl": lambda: either(between(10**9, 10**12), INTEGERS),
            "time": lambda: either(10**13 + between(0, 5) * 250, INTEGERS),
            "pattern": lambda: choice(PATTERNS),
            "stream": lambda: self.key(either("stream", ["stream"] * 3 + ["hash"])),
            "sketch": lambda: self.key(either("sketch", ["sketch", "list", "counter"])),
            "places": lambda: self.key(either("places", ["places", "set"])),
            "id": lambda: either(f"{between(0, self.last_id)}{choice(['', '-0', '-0', '-1'])}", IDS),
            "edge": lambda: either(choice(["", "("]) + self.word("id"), "-+"),
            "newid": self.new_id,
            "group": lambda: either("g0", ["g1", ""]),
            "consumer": lambda: f"c{between(0, 2)}",
            "idle": lambda: either(0, [-1, 10**9]),
            "longitude": lambda: either(random.uniform(8, 12), [-180, 179.999, 181, random.uniform(-180, 180)]),
            "latitude": lambda: either(random.uniform(48, 52), [85.05, -86, random.uniform(-85, 85)]),
            "radius": lambda: either(random.uniform(0, 9) * 10 ** between(0, 5), [0, -1]),
            "unit": lambda: choice(["m", "km", "KM", "ft", "mi"]),
            "deadline": lambda: either(4 * 10**12 + between(0, 5) * 250, [1, 10**10, 2**46 - 1, 2**46]),
        }

    def either(self, usual, unusual):
        return self.random.choice(unusual) if self.random.random() < 0.12 else usual

    def key(self, kind):
        return f"{kind}{self.random.randrange(KEYS_PER_KIND)}"

    def new_id(self):
        self.last_id += self.random.choice([0, 1, 1])
        return self.either(f"{self.last_id}{self.random.choice(['', '-*', '-*', '-1'])}", IDS)

    def member(self, number):
        if self.is_numeric and not self.padding or number % 4 == 0:
            return str(number - 2)
        if number < 3:
            return ["", "\xff\r\n\0\x80"][number - 1]
        return "m" * (1 + (number * 7919 % (self.padding + 1) if number % 4 == 1 else 0)) + str(number)

    def word(self, name):
        return str(self.words[name]()) if name in self.words else name

    def expand(self, template):
        def choose(match):
            return self.random.choice(match[2].split("|") if match[1] == "{" else [match[2], ""])

        template = REPEATED.sub(lambda match: f" {match[1]} " * self.random.randint(1, 4), template)
        while GROUP.search(template):
            template = GROUP.sub(choose, template)
        return [self.word(name) for name in template.split()]

    def damage(self, command):
        """Inserts, replaces or removes an argument."""
        at = self.random.randint(1, len(command))
        word = self.random.choice(self.random.choice([INTEGERS, FLOATS, JUNK]))
        removed, added = self.random.choice([(0, [word]), (1, [word]), (1, [word]), (1, [])])
        command[at : at + removed] = added

    def command(self, in_transaction=False):
        while True:
            command = self.expand(self.random.choice(self.templates + (BLOCKING if in_transaction and not self.is_special else [])))
            while command[:2] != ["ZADD", "LEX"] and self.random.random() < 0.15:
                self.damage(command)
            if is_comparable(command):
                return command

    def fill_special(self):
        """Commands that create large streams, sketches and geo indexes, or hashes with expiring fields."""
        for number in range(KEYS_PER_KIND - 1):
            members = [self.member(n) for n in range(self.size)]
            yield ["HSET", f"hash{number}", *(word for member in members for word in (member, "1"))]
            if self.templates is FIELD_EXPIRY:
                chosen = members[:: number + 1]
                yield ["HPEXPIREAT", f"hash{number}", str(4 * 10**12), "FIELDS", str(len(chosen)), *chosen]
                continue
            yield from (["XADD", f"stream{number}", str(n), "f", member] for n, member in enumerate(members, 1))
            yield ["XGROUP", "CREATE", f"stream{number}", "g0", "0"]
            yield f"XREADGROUP GROUP g0 c0 COUNT {self.size // 2} STREAMS stream{number} >".split()
            yield ["PFADD", f"sketch{number}", *(f"{number} {n}" for n in range(self.size * 8))]
            yield from (["GEOADD", f"places{number}", *self.expand("longitude latitude"), member] for member in members)

    def fill(self):
        """Commands that give each collection most of the possible members."""
        for number in range(KEYS_PER_KIND - 1):
            yield ["SET", f"string{number}", self.random.randbytes(self.string_bytes).decode("latin-1")]
            members = [self.member(n) for n in self.random.sample(range(self.size), self.size * 3 // 4)]
            step = self.random.choice([100, 1000, self.size])
            for batch in (members[start : start + step] for start in range(0, len(members), step)):
                scores = [str(self.random.randint(-self.size, self.size)) for _ in batch]
                yield ["RPUSH", f"list{number}", *self.random.choices(batch, k=len(batch))]
                yield ["SADD", f"set{number}", *batch]
                yield ["HSET", f"hash{number}", *(word for pair in zip(batch, scores) for word in pair)]
                yield ["ZADD", f"zset{number}", *(word for pair in zip(scores, batch) for word in pair)]
                yield ["ZADD", "LEX", *(word for member in batch for word in ("0", member))]


def is_comparable(command):
    """Whether Redis's behaviour is defined, repeatable and affordable."""
    name, words = command[0], set(command)
    numbers = [int(word) for word in command[2:] if re.fullmatch(r"-?[0-9]{1,20}", word)]
    if name in ("XCLAIM", "XAUTOCLAIM", "XPENDING"):
        # The idle time must not be reached during the test.
        idle = command[4:5] if name != "XPENDING" or "IDLE" in words else []
        return not any(re.fullmatch(r"[1-9][0-9]{0,8}", word) for word in idle) and not any(n > 2**40 for n in numbers)
    if name.startswith("H") and ("EXPIRE" in name or name.endswith("EX")):
        relative = [b for a, b in zip([name, *command[2:]], command[2:], strict=False) if a.endswith(("EX", "PX", "EXPIRE"))]
        return not any(re.fullmatch(r"[1-9][0-9]{0,8}", word) for word in relative)
    if words & {"EX", "PX", "SETEX", "PSETEX", "EXPIRE", "PEXPIRE"}:
        # The key must outlive the test, and two equal relative times compare by the clock.
        return not any(0 < n < 10**9 for n in numbers) and not (words & {"GT", "LT"} and words & set(INTEGERS))
    if "RAND" in name:
        return not any(-(2**63) < n < -(10**7) for n in numbers)
    if name == "SPOP":
        return len(command) != 2 and not any(0 < n < 2**32 for n in numbers)
    if name.endswith("SCAN"):
        return not any(n not in (0, 2**32) for n in numbers) and numbers.count(2**32) == 1 == numbers.count(0)
    if "LEX" in name or "BYLEX" in words:
        # Only this key has equal scores.
        return "LEX" in command[2:3] if name == "ZRANGESTORE" else "LEX" in command[1:2]
    if name in ("SETBIT", "SETRANGE", "BITFIELD") and any(10**8 < n < 2**32 for n in numbers):
        return False
    if name in ("BITFIELD", "LPOS", "LREM"):
        # Redis's own arithmetic overflows here.
        return all(n > -(2**62) for n in numbers)
    if name.startswith("SORT") and "BY" in words:
        return command[2:4] == ["BY", "counter*"]
    return True
