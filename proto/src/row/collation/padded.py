#!/usr/bin/env python3
"""Writes the weight tables that padded.rs reads, from the WEIGHT_STRING of every character on a MySQL 8.4 server.

    padded.py PORT DIRECTORY

The `unicode_ci` and `unicode_520_ci` weights are the primary weights of the Unicode Collation Algorithm 4.0.0 and 5.2.0, without
contractions. Stored keys are in the order of these tables, so the output must never change.

A weight becomes a code of one byte if an ASCII character has it, and of two bytes otherwise. No code begins another, and codes
compare as their weights do. The byte of the space occurs in no other code, and its two neighbours begin none.

The file has the sections `pages`, `values`, `strings` and `codes` of weights.py, with these differences: the last entry of
`pages` also applies to all later code points, and the values from IMPLICIT on select a code that follows from the code point.
"""

import sys
from pathlib import Path
from struct import pack, unpack

import mysql.connector

COLLATIONS = ["utf8mb4_unicode_ci", "utf8mb4_unicode_520_ci", "latin1_swedish_ci", "latin1_general_ci", "latin1_bin"]
COLLATIONS += ["latin1_general_cs"]
PAGE = 128
STRING = 0xE000
IMPLICIT = 0xFFF0
# The first weights of common ideographs, of other ideographs, and of characters without a weight of their own.
BASES = [0xFB40, 0xFB80, 0xFBC0]
FIRST_IMPLICIT_LEAD = 0xDC
FIRST_IDEOGRAPH = 0x4E00
REPLACEMENT = 0xFFFD


def read_weights(cursor, collation):
    """The weights of each character that the collation's character set has."""
    is_latin1 = collation.startswith("latin1")
    text = "CHAR(n USING latin1)" if is_latin1 else "CONVERT(CHAR(n USING utf32) USING utf8mb4)"
    cursor.execute(
        f"""WITH RECURSIVE byte (b) AS (SELECT 0 UNION ALL SELECT b + 1 FROM byte WHERE b < 255),
            number (n) AS (SELECT x.b * 65536 + y.b * 256 + z.b FROM byte x, byte y, byte z WHERE x.b <= 16)
        SELECT HEX(CONVERT({text} USING utf32)), HEX(WEIGHT_STRING({text} COLLATE {collation}))
        FROM number WHERE {"n < 256" if is_latin1 else "n NOT BETWEEN 55296 AND 57343"}"""
    )
    weights = {}
    for point, digits in cursor:
        key = bytes.fromhex(digits)
        weights[int(point, 16)] = tuple(key) if is_latin1 else unpack(f">{len(key) // 2}H", key)
    return weights


class Encoder:
    def __init__(self, weights):
        (space,) = weights[ord(" ")]
        short = {weight for point in range(128) for weight in weights[point]}
        listed = sorted({weight for key in weights.values() for weight in key if weight < 0x8000})
        numbers, lead, trail = {}, 0, None
        for weight in listed:
            if weight in short:
                lead, trail = lead + 1 + (weight == space), None
                numbers[weight] = (lead, None)
                lead += weight == space
                continue
            lead, trail = (lead + 1, 0) if trail in (None, 253) else (lead, trail + 1)
            numbers[weight] = (lead, trail)
        assert lead < FIRST_IMPLICIT_LEAD
        self.space = numbers[space][0]
        self.codes = {w: bytes([lead]) + (b"" if trail is None else self.digits(trail, 1)) for w, (lead, trail) in numbers.items()}
        self.codes[REPLACEMENT] = bytes([FIRST_IMPLICIT_LEAD + len(BASES)])

    def digits(self, number, count):
        """The number to the base 254, in bytes other than zero and the space."""
        digits = (number // 254**place % 254 + 1 for place in reversed(range(count)))
        return bytes(digit + (digit >= self.space) for digit in digits)

    def encode(self, key):
        out, rest = b"", list(key)
        while rest:
            weight = rest.pop(0)
            if weight in self.codes:
                out += self.codes[weight]
                continue
            base = max(base for base in BASES if base <= weight)
            point = (weight - base) << 15 | rest.pop(0) & 0x7FFF
            out += bytes([FIRST_IMPLICIT_LEAD + BASES.index(base)])
            out += self.digits(point - FIRST_IDEOGRAPH, 2) if base == BASES[0] else self.digits(point, 3)
        return out


def table(weights):
    encoder, strings, pool = Encoder(weights), {}, b""

    def value(point):
        nonlocal pool
        key = weights.get(point)
        for kind, base in enumerate(BASES):
            if key == (base + (point >> 15), point & 0x7FFF | 0x8000):
                return IMPLICIT + kind
        if key is None:
            return IMPLICIT + len(BASES) - 1
        code = encoder.encode(key)
        if len(key) <= 1:
            return int.from_bytes(code, "big")
        if code not in strings:
            strings[code] = (len(strings), len(pool) << 8 | len(code) << 1)
            pool += code
        return STRING + strings[code][0]

    pages, page_of = {}, []
    for start in range(0, 0x110000, PAGE):
        page_of.append(pages.setdefault(tuple(map(value, range(start, start + PAGE))), len(pages)))
    while page_of[-1] == page_of[-2]:
        page_of.pop()
    assert STRING + len(strings) <= IMPLICIT and max(next(iter(pages))) < 0x100
    sections = [
        pack(f"<{len(page_of)}H", *page_of),
        b"".join(pack(f"<{PAGE}H", *page) for page in pages),
        b"".join(pack("<I", string) for _, string in strings.values()),
        pool,
    ]
    return b"".join(pack("<I", len(section)) + section for section in sections)


def main():
    connection = mysql.connector.connect(host="127.0.0.1", port=int(sys.argv[1]), user="root")
    cursor = connection.cursor()
    for collation in COLLATIONS:
        name = collation.removeprefix("utf8mb4_")
        Path(sys.argv[2], f"{name}.bin").write_bytes(table(read_weights(cursor, collation)))


main()
