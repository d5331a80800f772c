#!/usr/bin/env python3
"""Makes weights.bin, by which text is compared (crate::collation), of the tables that the collations are defined by.

    weights.py allkeys.txt general_ci.tsv > weights.bin

`allkeys.txt` is that of Unicode 9.0.0 (https://www.unicode.org/Public/UCA/9.0.0/allkeys.txt; licence: https://www.unicode.org/license.txt):
utf8mb4_0900_ai_ci is defined by it. `general_ci.tsv` has the weights of utf8mb4_general_ci, which stand in no standard, as a server tells them:

    SELECT seq, HEX(WEIGHT_STRING(CONVERT(CHAR(seq USING ucs2) USING utf8mb4) COLLATE utf8mb4_general_ci))
    FROM seq_0_to_65535 WHERE seq NOT BETWEEN 55296 AND 57343

Rows on disk are in the order of these weights: what is made has to stay the same for ever. Python's own tables are asked only for the
combining classes of characters that Unicode 9.0.0 has, which never change.

A weight becomes a code of one byte where an ASCII character has it, else of two; none begins another, none has a zero, and they compare as
the weights do. Sections, each behind its length (u32, all little-endian):

    pages        u16 for each 128 code points: their page
    values       u16 for each code point of a page
    strings      u32 each: offset of its codes << 8 | their bytes << 1 | 1 if a contraction may begin with it
    codes        bytes
    contractions u32 code points, three (0: there is none); u32 value; ascending
    general      u16 code point, u16 weight, of those that are not their own; ascending

A value is 0 of what does not count, a code, or:
"""

import re
import sys
import unicodedata
from struct import pack

PAGE = 128
STRING = 0xE000  # + the place among the strings
MARK = 0xFE00  # + the combining class: does not count, but contractions reach over it
IMPLICIT = 0xFFFF  # its code follows from the code point
# The first byte of codes that follow from code points: Tangut, ideographs, more of them, all others.
LEADS = {0xFB00: 0xDB, 0xFB40: 0xDC, 0xFB80: 0xDD, 0xFBC0: 0xDE}
# The weight of U+FFFD, behind all others.
REPLACEMENT = 0xFFFD


def digits(number, count):
    """The number by bytes of which none is zero."""
    return bytes(number // 255**place % 255 + 1 for place in reversed(range(count)))


def read_keys(path):
    """Primary weights by code points."""
    keys = {}
    for line in open(path, encoding="utf-8"):
        points, _, elements = line.partition("#")[0].partition(";")
        if elements and not points.startswith("@"):
            weights = [int(weight, 16) for weight in re.findall(r"\[[.*]([0-9A-F]{4})", elements)]
            keys[tuple(int(point, 16) for point in points.split())] = [weight for weight in weights if weight]
    return keys


def codes_of_weights(keys):
    """The code of each weight that is in the table."""
    all_weights = sorted({weight for weights in keys.values() for weight in weights if weight < 0x8000})
    short = {weight for point in range(128) for weight in keys[(point,)]}
    codes, lead, trail = {}, 0, 255
    for weight in all_weights:
        if weight in short:
            lead, trail = lead + 1, 255
            codes[weight] = bytes([lead])
            continue
        if trail == 255:
            lead, trail = lead + 1, 0
        trail += 1
        codes[weight] = bytes([lead, trail])
    assert lead < LEADS[0xFB00]
    codes[REPLACEMENT] = bytes([LEADS[0xFBC0] + 1])
    return codes


def encode(weights, codes):
    out, rest = b"", list(weights)
    while rest:
        weight = rest.pop(0)
        if weight in codes:
            out += codes[weight]
            continue
        # Two weights that stand for a code point.
        base = max(base for base in LEADS if base <= weight)
        point = (weight - base) << 15 | rest.pop(0) & 0x7FFF
        assert base != 0xFB00
        out += bytes([LEADS[base]]) + digits(point, 2 if base == 0xFB40 else 3)
    return out


def main():
    keys = read_keys(sys.argv[1])
    codes = codes_of_weights(keys)
    # What begins a contraction of three is one, too.
    for points in [points for points in keys if len(points) == 3]:
        keys.setdefault(points[:2], keys[points[:1]] + keys[points[1:2]])
    is_own = lambda points: keys[points] != [weight for point in points for weight in keys[(point,)]]
    begins_others = {points[:2] for points in keys if len(points) == 3}
    contractions = sorted(points for points in keys if len(points) > 1 and (is_own(points) or points in begins_others))
    starters = {points[0] for points in contractions}
    strings, pool = [], b""

    def value(weights, begins=False):
        nonlocal pool
        code = encode(weights, codes)
        if len(code) <= 2 and len(weights) <= 1 and not begins:
            return int.from_bytes(code, "big")
        at = pool.find(code)
        if at < 0:
            at = len(pool)
            pool += code
        string = at << 8 | len(code) << 1 | begins
        if string not in strings:
            strings.append(string)
        return STRING + strings.index(string)

    def value_of(point):
        if (point,) not in keys:
            return IMPLICIT
        weights = keys[(point,)]
        if not weights and unicodedata.combining(chr(point)):
            return MARK + unicodedata.combining(chr(point))
        return value(weights, point in starters)

    pages, page_of = [], []
    for start in range(0, 0x110000, PAGE):
        page = [value_of(point) for point in range(start, start + PAGE)]
        if page not in pages:
            pages.append(page)
        page_of.append(pages.index(page))
    listed = [pack("<4I", *(points + (0,))[:3], value(keys[points])) for points in contractions]
    general = []
    for line in open(sys.argv[2], encoding="ascii"):
        point, weight = line.split()
        if int(point) != int(weight, 16):
            general.append(pack("<2H", int(point), int(weight, 16)))
    assert STRING + len(strings) <= MARK
    sections = [
        b"".join(pack("<H", page) for page in page_of),
        b"".join(pack("<H", value) for page in pages for value in page),
        b"".join(pack("<I", string) for string in strings),
        pool,
        b"".join(listed),
        b"".join(general),
    ]
    print([len(section) for section in sections], file=sys.stderr)
    for section in sections:
        sys.stdout.buffer.write(pack("<I", len(section)) + section)


main()
