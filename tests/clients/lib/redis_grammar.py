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
PATTERNS = ["*", "*1", "?", "[a-m]*", "[^s]*t?", "*[2-0]", "\\m*", "[m", "**e*t*", ""]
GROUP = re.compile(r"([{\[])([^{}\[\]]*)[}\]]")
REPEATED = re.compile(r"<(.*?)>")


class Grammar:
    """Generates commands for collections of about `size` members, of which some have up to `padding` extra bytes."""

    def __init__(self, random, size, padding):
        self.random, self.size, self.padding = random, size, padding
        self.templates = DATA + (SMALL_ONLY if size < 100 and not padding else [])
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
        }

    def either(self, usual, unusual):
        return self.random.choice(unusual) if self.random.random() < 0.12 else usual

    def key(self, kind):
        return f"{kind}{self.random.randrange(KEYS_PER_KIND)}"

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
            command = self.expand(self.random.choice(self.templates + (BLOCKING if in_transaction else [])))
            while command[:2] != ["ZADD", "LEX"] and self.random.random() < 0.15:
                self.damage(command)
            if is_comparable(command):
                return command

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
