#!/usr/bin/env python3
"""Writes the secondary and tertiary weights that levels.rs reads, from WEIGHT_STRING on a MySQL 8.4 server.

    levels.py PORT > levels.bin

The weights are those of the Unicode Collation Algorithm 9.0.0. Stored keys depend on them, so the output must never
change. The file has three sections, each after its length (u32). All numbers are little-endian.

    pages    u16 for each 128 code points: their page
    values   u16 for each code point of a page: its offset in `weights`
    weights  for each of the two levels: a count, and that many bytes

A byte is a weight minus the common weight of its level, which unaccented lowercase letters have.
"""

import subprocess
import sys
from struct import pack, unpack

PAGE = 128
COMMON = (0x20, 0x02)
QUERY = """
    WITH RECURSIVE byte (b) AS (SELECT 0 UNION ALL SELECT b + 1 FROM byte WHERE b < 255),
        number (n) AS (SELECT x.b * 65536 + y.b * 256 + z.b FROM byte x, byte y, byte z WHERE x.b <= 16)
    SELECT n, HEX(WEIGHT_STRING(CONVERT(CHAR(n USING utf32) USING utf8mb4) COLLATE utf8mb4_0900_as_cs))
    FROM number WHERE n NOT BETWEEN 55296 AND 57343"""


def entry(key: bytes) -> bytes:
    """Converts a character's weight string, in which zeros separate the levels."""
    levels: list[list[int]] = [[]]
    for weight in unpack(f">{len(key) // 2}H", key):
        if weight:
            levels[-1].append(weight)
        else:
            levels.append([])
    pairs = zip(levels[1:], COMMON, strict=True)
    return b"".join(bytes([len(level), *(weight - common for weight in level)]) for level, common in pairs)


def main() -> None:
    command = ["mysql", "--host=127.0.0.1", f"--port={sys.argv[1]}", "--user=root", "-BNe", QUERY]
    rows = (line.split() for line in subprocess.check_output(command, text=True).splitlines())
    entries = {int(point): entry(bytes.fromhex(digits)) for point, digits in rows}
    offsets, weights = {}, b""
    for distinct in sorted(set(entries.values())):
        offsets[distinct] = len(weights)
        weights += distinct
    pages: dict[tuple[int, ...], int] = {}
    page_of = []
    for start in range(0, 0x110000, PAGE):
        page = tuple(offsets[entries.get(point, entries[0])] for point in range(start, start + PAGE))
        page_of.append(pages.setdefault(page, len(pages)))
    values = b"".join(pack(f"<{PAGE}H", *page) for page in pages)
    for section in (pack(f"<{len(page_of)}H", *page_of), values, weights):
        sys.stdout.buffer.write(pack("<I", len(section)) + section)


if __name__ == "__main__":
    main()
