"""Random column types, their extreme values, and the types that a column can be changed to."""

import re
from dataclasses import dataclass
from random import Random

COMMON_COLLATIONS = [
    *[f"utf8mb{n}_{name}" for n in (3, 4) for name in ("bin", "general_ci", "unicode_ci", "unicode_520_ci")],
    *[f"latin1_{name}" for name in ("swedish_ci", "general_ci", "general_cs", "bin")],
    "ascii_general_ci",
    "ascii_bin",
]
MYSQL_COLLATIONS = [f"utf8mb4_0900_{name}" for name in ("ai_ci", "as_ci", "as_cs", "bin")]
INTEGER_BITS = {"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}
SHAPES = {
    "point": "POINT({} 13.000000000000002)",
    "linestring": "LINESTRING(0 0, {} 1e-300)",
    "polygon": "POLYGON((0 0, {} 0, 1 1, 0 0))",
    "multipoint": "MULTIPOINT(1 1, {} 2)",
    "multilinestring": "MULTILINESTRING((0 0, {} 1), (2 2, 3 3))",
    "multipolygon": "MULTIPOLYGON(((0 0, {} 0, 1 1, 0 0)))",
    "geometrycollection": "GEOMETRYCOLLECTION(POINT({} 1), LINESTRING(0 0, 1 1))",
}
SIZES = "tiny", "", "medium", "long"
# Types that are treated alike. Any other type is a family of its own.
FAMILIES = {
    **dict.fromkeys(INTEGER_BITS, "integer"),
    **dict.fromkeys(["float", "double"], "real"),
    **dict.fromkeys(["char", "varchar", *[f"{size}text" for size in SIZES]], "text"),
    **dict.fromkeys(["binary", "varbinary", *[f"{size}blob" for size in SIZES]], "bytes"),
    **dict.fromkeys(["geometry", "geomcollection", *SHAPES], "geometry"),
}
WORDS = ["", " ", "a", "A", "a ", " a", "á", "e", "É", "ß", "ss", "Straße", "NULL", "it's", '"', "\\", "a\0b", "a\tb\n"]
WORDS += ["%_", "12", "-1.5e3", "€ÿ", "Ωж", "日本語", "e\u0301", "\ufffd", "😀", "🙂", "\U0010ffff", "/*! x */", "-- ;"]
DOCUMENTS = [
    "'null'",
    "'[]'",
    "'{}'",
    "'1.0'",
    """'"text"'""",
    """'{"b":1.50,"a":"é","a":2}'""",
    """'{"a": [1e300, -0.0, 18446744073709551615, -9223372036854775808, -32769, 65536, 0.1], "": null}'""",
    """_utf8mb4 '{"a": {"aa": [true, false, [[]]], "b": 5e-324}}'""",
    "JSON_OBJECT('a', 19.90, 'sum', 12345678901234567.89, 'wei', 123456789012345678901234567890)",
    "JSON_ARRAY(0.000000000000000000000000000001, -1.10, 100.00, 1e2)",
    "JSON_ARRAY(DATE '2024-02-29', TIME '-01:02:03.4', TIMESTAMP '2024-07-01 12:00:00')",
    "JSON_OBJECT('a', _utf8mb4 x'f09f98800a225c01')",
    "JSON_OBJECT('a', 1, 'long', REPEAT('x', 70000))",
]
MOMENTS = ["2024-01-15 12:00:00", "2024-07-15 23:59:59.999999", "2024-10-27 02:30:00.5", "2000-02-29 00:00:00.000001"]


@dataclass
class Column:
    """A column as information_schema describes it. The comment `json` or `srid` says which values it takes."""

    name: str
    declared: str
    collation: str | None = None
    is_nullable: bool = True
    extra: str = ""
    comment: str = ""
    is_key: bool = False
    # The table and the column that it references.
    parent: tuple[str, str] | None = None

    @property
    def base(self) -> str:
        return re.match(r"\w+", self.declared)[0].lower()

    @property
    def family(self) -> str:
        return "json" if self.comment == "json" else FAMILIES.get(self.base, self.base)

    @property
    def sizes(self) -> list[int]:
        """The numbers in parentheses."""
        found = re.match(r"\w+\(([\d, ]+)\)", self.declared)
        return [int(number) for number in found[1].split(",")] if found else []

    @property
    def is_generated(self) -> bool:
        return "VIRTUAL" in self.extra or "STORED" in self.extra

    @property
    def is_large(self) -> bool:
        """Whether an index needs a prefix, and a default needs parentheses."""
        return self.base.endswith(("text", "blob")) or self.family in ("json", "geometry")

    def full_type(self) -> str:
        return self.declared + (f" COLLATE {self.collation}" if self.collation else "")


def quoted(text: str) -> str:
    """A literal that means the same in every SQL mode."""
    if any(char < " " or char == "\\" or char > "\uffff" for char in text):
        return f"_utf8mb4 x'{text.encode().hex()}'"
    return "'" + text.replace("'", "''") + "'"


def has_characters(charset: str, text: str) -> bool:
    if charset == "latin1":
        return text.encode("cp1252", "replace").decode("cp1252") == text
    return all(char <= {"ascii": "\x7f", "utf8mb3": "\uffff"}.get(charset, "\U0010ffff") for char in text)


class Columns:
    """Generates what both Twofold and this kind of server have."""

    def __init__(self, random: Random, is_mariadb: bool):
        self.random, self.pick, self.is_mariadb = random, random.choice, is_mariadb
        # The state of the session that will run the statements.
        self.is_in_twofold = self.allows_zero_dates = False

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def collation(self) -> str:
        own = [] if self.is_mariadb else MYSQL_COLLATIONS
        return self.pick(COMMON_COLLATIONS + own + ["utf8mb4_nopad_bin"] * (self.is_mariadb and not self.is_in_twofold))

    def charset_clause(self) -> str:
        collation = self.collation()
        charset = collation.split("_")[0]
        # MariaDB lacks Twofold's default collation of utf8mb4.
        if self.chance(0.3) and not (charset == "utf8mb4" and self.is_mariadb and self.is_in_twofold):
            return f"CHARACTER SET {charset}"
        return f"CHARACTER SET {charset} COLLATE {collation}"

    def declare(self, family: str | None = None) -> str:
        pick, between = self.pick, self.random.randint
        common = ["integer", "text", "text", "decimal", "real", "json", "datetime", "timestamp"]
        family = family or pick([*common, *common, "bytes", "bit", "date", "time", "year", "enum", "set", "geometry"])
        match family:
            case "integer":
                return pick([*INTEGER_BITS, "int(7)", "tinyint(1)"]) + pick(["", "", "", " unsigned", " zerofill"])
            case "decimal":
                digits = pick([1, 9, 10, 18, 19, 38, 39, 65, between(1, 65)])
                return f"decimal({digits},{pick([0, between(0, min(digits, 30)), min(digits, 30)])})"
            case "real":
                return pick(["float", "float", "double", "double", "float(7,3)", "double(16,4)", "double unsigned"])
            case "text":
                sized = f"{pick(['char', 'varchar', 'varchar'])}({pick([1, 8, 20, 63, 64, 255])})"
                kind = pick([sized, sized, sized, "varchar(300)", f"{pick(SIZES)}text"])
                return f"{kind} {self.charset_clause()}" if self.chance(0.6) else kind
            case "bytes":
                return pick([f"binary({pick([1, 4, 16])})", f"varbinary({pick([4, 255, 256])})", f"{pick(SIZES)}blob"])
            case "bit":
                return f"bit({pick([1, 7, 8, 9, 33, 64])})"
            case "datetime" | "timestamp" | "time":
                return family + pick(["", f"({between(1, 6)})", "(6)"])
            case "enum" | "set":
                members = ["'a'", "'B'", "'1'", "'0'", "'it''s'", "'x y'", "'NULL'"]
                many = [f"'m{number}'" for number in range(pick([0, 0, 0, 9, 57 if family == "set" else 260]))]
                return f"{family}({','.join(self.random.sample(members, between(1, 7)) + many)})"
            case "geometry":
                return pick(["geometry", "point", *SHAPES])
        return family

    def conversion(self, column: Column) -> str:
        """A type for ALTER TABLE. No conversion gives a date with a zero month, or the error value of an ENUM."""
        if column.family in ("enum", "set") and self.chance(0.6):
            member = f"'n{self.random.randrange(1000)}'"
            start, members = column.full_type().split("(", 1)
            return self.pick([f"{start}({member},{members}", f"{start}({members.replace(')', f',{member})')}"])
        moments = ["datetime", "timestamp", "date"]
        targets = {
            "integer": ["integer", "bigint", "decimal", "real", "varchar(30)", "bit(64)"],
            "decimal": ["decimal", "decimal(65,10)", "real", "varchar(80)", "bigint"],
            "real": ["real", "double", "float", "decimal(65,10)", "varchar(40)", "bigint"],
            "text": ["text", "text", "text", "longtext", "bytes", "int"],
            "bytes": ["bytes", "longblob", "longtext CHARACTER SET latin1"],
            "date": [*moments, "varchar(30)", "int"],
            "datetime": [*moments, "timestamp", "time", "varchar(30)", "decimal(20,6)"],
            "timestamp": [*moments, "datetime", "time", "varchar(30)", "bigint"],
            "time": ["time", "time", "datetime", "varchar(30)", "decimal(20,6)"],
            "json": ["longtext COLLATE utf8mb4_bin", "json"],
            "geometry": ["geometry", "longblob"],
        }
        return self.declare(self.pick(targets.get(column.family, ["bigint unsigned", "varchar(300)"])))

    def literal(self, column: Column) -> str:
        """A constant that fits the column."""
        pick, between, sizes = self.pick, self.random.randint, column.sizes
        is_unsigned = "unsigned" in column.declared or "zerofill" in column.declared
        sign = "" if is_unsigned else pick(["", "-"])
        match column.family:
            case "integer":
                bits = INTEGER_BITS[column.base]
                low, high = (0, 2**bits - 1) if is_unsigned else (-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)
                is_small = self.chance(0.95 if column.is_key else 0.3)
                return str(between(0, 127) if is_small else pick([low, high, 0, between(low, high)]))
            case "decimal":
                digits, scale = sizes
                text = str(pick([0, 1, 10**digits - 1, between(0, 10**digits - 1), between(0, 9)])).zfill(scale + 1)
                return sign + (f"{text[:-scale]}.{text[-scale:]}" if scale else text)
            case "real" if sizes:
                return sign + pick(["0", "0.1", "0.0005", "1234.5675", "9999.999"])
            case "real":
                single = ["3.4028234e38", "1.17549435e-38", "1.4e-45", "16777217", "1.0000001"]
                double = ["1.7976931348623157e308", "2.2250738585072014e-308", "5e-324", "9007199254740993"]
                common = ["0e0", "0.1", "2.5", repr(self.random.uniform(0, 1000))]
                return sign + pick(common + (single if column.base == "float" else double))
            case "text":
                charset = (column.collation or "ascii").split("_")[0]
                word = pick([word for word in WORDS if has_characters(charset, word)])
                word = f"{between(0, 40)}{word}" if column.is_key else word
                return quoted(word[: sizes[0]] if sizes else word)
            case "bytes":
                data = pick([b"", b"\0", b"a\0", b"a ", b"\xff\xfe", b"'\\", self.random.randbytes(16)])
                data = self.random.randbytes(1) + data if column.is_key else data
                return f"x'{(data[: sizes[0]] if sizes else data).hex()}'"
            case "bit":
                return f"b'{pick([0, 1, 2 ** sizes[0] - 1, self.random.getrandbits(sizes[0])]):b}'"
            case "year":
                return pick(["0", "1901", "2155", "2000", "1970"])
            case "time":
                return quoted(
                    pick(["00:00:00", "838:59:59", "-838:59:59", "-00:00:00.1", "-00:00:01.000001", "23:59:59.999999"])
                )
            case "date" | "datetime" | "timestamp":
                first, last = (
                    ("1970-01-02", "2038-01-18") if column.base == "timestamp" else ("1000-01-01", "9999-12-31")
                )
                any_time = f"20{between(10, 37)}-{between(1, 12):02}-{between(1, 28):02} 12:{between(0, 59):02}:00.{between(0, 999999)}"
                moment = pick([*MOMENTS, f"{first} 00:00:00", f"{last} 23:59:59", any_time, any_time])
                moment = any_time if column.is_key else moment
                return quoted(moment[:10] if column.base == "date" else moment)
            case "enum" | "set":
                return pick(self.members(column))
            case "json":
                return pick(DOCUMENTS)
        shape = SHAPES.get(column.base.replace("geomc", "geometryc")) or pick(list(SHAPES.values()))
        srid = 4326 if column.comment == "srid" else pick([0, 0, 4326])
        return f"ST_GeomFromText('{shape.format(between(2, 80))}', {srid})"

    @staticmethod
    def members(column: Column) -> list[str]:
        return re.findall(r"'(?:[^']|'')*'", column.declared)

    def value(self, column: Column) -> str:
        """An expression that usually fits the column."""
        if column.is_generated:
            return "DEFAULT"
        if "auto_increment" in column.extra:
            return self.pick(["NULL"] * 6 + ["0", str(self.random.randint(1, 100))])
        if column.is_nullable and self.chance(0.15):
            return "NULL"
        if column.parent:
            table, key = column.parent
            return (
                f"(SELECT k FROM (SELECT {key} AS k FROM {table} ORDER BY 1 LIMIT {self.random.randrange(6)}, 1) AS d)"
            )
        if column.is_key or self.chance(0.8):
            return self.literal(column)
        match column.family:
            case "text" if column.collation.startswith("latin1") and column.sizes != [1]:
                return "_latin1 x'818d80ff'"
            case "text" | "bytes":
                length = column.sizes[0] if column.sizes else {"tiny": 255, "medi": 70000}.get(column.base[:4], 3000)
                is_wide = column.sizes and (column.collation or "").startswith("utf8mb4")
                return f"REPEAT({quoted('😀' if is_wide else 'z')}, {length})"
            case "date" | "datetime" | "timestamp" if self.allows_zero_dates and self.chance(0.5):
                return "'0000-00-00'"
            case "timestamp" if self.is_in_twofold and self.chance(0.1):
                return self.pick(["'1969-07-20 20:17:40'", "'2040-01-01 00:00:00'"])
            case "timestamp":
                # The last two have the same local time in the servers' zone.
                return f"FROM_UNIXTIME({self.pick([1, 2**31 - 1, 1729989000, 1729992600])})"
            case "datetime":
                return self.pick(["NOW(6)", "'2024-03-31 02:30:00'", "'0001-01-01 00:00:00'"])
            case "set":
                return str(self.random.getrandbits(min(len(self.members(column)), 63)))
        return self.literal(column)

    def default(self, column: Column) -> str:
        """What follows DEFAULT."""
        precision = f"({column.sizes[0]})" if column.sizes else ""
        now = f"CURRENT_TIMESTAMP{precision}"
        computed = {
            "integer": ["(FLOOR(RAND() * 100))", "(7 * 6)"],
            "real": ["(RAND())"],
            "date": ["(CURRENT_DATE + INTERVAL 1 YEAR)"],
            "datetime": [now, f"{now} ON UPDATE {now}"],
            "timestamp": [now, f"{now} ON UPDATE {now}"],
            "text": ["(UUID())", "(CONCAT('a', 'b'))"] if column.sizes > [35] else [],
        }.get(column.family)
        if computed and self.chance(0.4):
            return self.pick(computed)
        return f"({self.literal(column)})" if column.is_large else self.literal(column)

    def derived(self, column: Column) -> str | None:
        """The definition of a generated column that reads this one."""
        name, storage = column.name, self.pick(["VIRTUAL", "STORED"])
        # Values that depend on the session or on the kind of server are stored.
        choices = {
            "integer": [f"BIGINT AS ({name} % 1000 + 1) {storage}", f"DECIMAL(40,9) AS ({name} / 7) STORED"],
            "decimal": [f"DECIMAL(65,0) AS (FLOOR({name})) {storage}"],
            "real": [f"DOUBLE AS ({name} / 2) {storage}"],
            "text": [
                f"INT AS (CHAR_LENGTH({name})) {storage}",
                f"VARCHAR(40) COLLATE utf8mb4_bin AS (UPPER(LEFT({name}, 9))) STORED",
            ],
            "bytes": [f"CHAR(32) AS (MD5({name})) {storage}"],
            "datetime": [f"INT AS (YEAR({name})) {storage}"],
            "timestamp": [f"INT AS (HOUR({name})) STORED"],
            "json": [f"LONGTEXT COLLATE utf8mb4_bin AS (JSON_UNQUOTE(JSON_EXTRACT({name}, '$.a'))) STORED"],
        }
        return self.pick(choices.get(column.family, [None]))

    def definition(self, name: str, declared: str) -> str:
        """A column with random attributes."""
        column, words = Column(name, declared), [name, declared]
        if column.family == "geometry" and not self.is_mariadb and self.chance(0.3):
            column.comment = "srid"
            words.append("SRID 4326")
        if column.family == "json":
            column.comment = "json"
        # Existing rows would get an empty geometry or document, which is invalid, or an ENUM's error value.
        if column.family not in ("geometry", "json", "enum"):
            words.append(self.pick(["", "", "NULL", "NOT NULL"]))
        if self.chance(0.6 if "NOT NULL" in words else 0.25) and column.family != "geometry":
            words.append(f"DEFAULT {self.default(column)}")
        if self.chance(0.07) and ("NOT NULL" not in words or "DEFAULT" in words[-1]):
            words.append("INVISIBLE")
        if column.comment:
            words.append(f"COMMENT '{column.comment}'")
        return " ".join(filter(None, words))
