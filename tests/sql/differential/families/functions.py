"""Every deterministic function. To cover a new one, add it to CALLS."""

import re

from ..case import shuffled_forever
from ..values import OPERAND_TYPES, TYPES, Operand, operand
from .expressions import over_boundary_rows, select

# Function names, and their argument lists. Each <placeholder> is a key of TYPED or WORDS.
CALLS = {
    "ABS CEILING CEIL FLOOR SIGN ROUND FROM_UNIXTIME": ["<number>"],
    "ROUND TRUNCATE": ["<number>, <count>"],
    "FROM_UNIXTIME": ["<number>, <format>"],
    "MOD": ["<number>, <number>"],
    "COALESCE IFNULL NULLIF GREATEST LEAST": ["<any>, <any>", "<number>, <number>", "<time>, <time>", "<text>, <text>"],
    "COALESCE GREATEST LEAST CONCAT_WS IF": ["<any>, <any>, <any>"],
    "IF": ["<any>, <number>, <number>"],
    "CONCAT": ["<any>", "<text>, <any>"],
    "LENGTH OCTET_LENGTH CHAR_LENGTH CHARACTER_LENGTH UPPER UCASE LOWER LCASE": ["<text>"],
    "TRIM LTRIM RTRIM REVERSE UNHEX": ["<text>"],
    "HEX": ["<any>"],
    "SUBSTRING SUBSTR MID": ["<text>, <count>, <count>"],
    "SUBSTRING": ["<text>, <count>", "<text> FROM <count> FOR <count>"],
    "LEFT RIGHT REPEAT": ["<text>, <count>"],
    "LEFT RIGHT SUBSTRING": ["<text>, <number>"],
    "REPLACE": ["<text>, <text>, <text>"],
    "DATE LAST_DAY UNIX_TIMESTAMP YEAR QUARTER MONTH DAY DAYOFMONTH DAYOFYEAR WEEKDAY DAYOFWEEK": ["<time>"],
    "HOUR MINUTE SECOND MICROSECOND": ["<time>"],
    "EXTRACT": ["<unit> FROM <time>", "<compound> FROM <time>"],
    "DATEDIFF": ["<time>, <time>"],
    "DATE_FORMAT": ["<time>, <format>"],
    "DATE_ADD DATE_SUB ADDDATE SUBDATE": ["<time>, INTERVAL <count> <unit>"],
    "TIMESTAMPADD": ["<unit>, <count>, <time>"],
    "TIMESTAMPDIFF": ["<unit>, <time>, <time>"],
    "ASCII ORD BIT_LENGTH QUOTE SOUNDEX TO_BASE64 MD5 SHA1 SHA CRC32 ISNULL": ["<text>"],
    "FROM_BASE64": ["<base64>", "TO_BASE64(<text>)"],
    "CHAR": ["<number>", "<count>, <count>", "<code>, <code> USING utf8mb4"],
    "CONVERT": ["<text> USING <charset>"],
    "SPACE": ["<count>"],
    "LPAD RPAD": ["<text>, <count>, <text>"],
    "INSERT": ["<text>, <count>, <count>, <text>"],
    "TRIM": ["<side> <needle> FROM <text>"],
    "LOCATE": ["<needle>, <text>", "<needle>, <text>, <count>"],
    "POSITION": ["<needle> IN <text>"],
    "INSTR": ["<text>, <needle>", "<text>, <text>"],
    "STRCMP FIND_IN_SET": ["<text>, <text>"],
    "FIND_IN_SET": ["<text>, <list>"],
    "SUBSTRING_INDEX": ["<text>, <needle>, <count>"],
    "FIELD": ["<text>, <text>, <text>", "<number>, <number>, <number>"],
    "ELT MAKE_SET EXPORT_SET": ["<count>, <text>, <text>"],
    "EXPORT_SET": ["<number>, 'y', 'n', <needle>, <count>"],
    "INTERVAL": ["<number>, 0, 1.5, 100"],
    "REGEXP_LIKE": ["<text>, <regexp>", "<text>, <regexp>, <match>"],
    "REGEXP_INSTR": ["<text>, <regexp>", "<text>, <regexp>, 1, <count>, 1, <match>"],
    "REGEXP_SUBSTR": ["<text>, <regexp>", "<text>, <regexp>, <count>, <count>"],
    "REGEXP_REPLACE": ["<text>, <regexp>, <replacement>", "<text>, <regexp>, <replacement>, 1, <count>, <match>"],
    "SQRT EXP LN LOG LOG2 LOG10 SIN COS TAN COT ASIN ACOS ATAN DEGREES RADIANS BIT_COUNT BIN OCT": ["<number>"],
    "POW POWER LOG ATAN2": ["<number>, <number>"],
    "CONV": ["<text>, <base>, <base>", "<number>, <base>, <base>"],
    "FORMAT": ["<number>, <count>", "<number>, <count>, <locale>"],
    "RAND": ["<count>"],
    "DAYNAME MONTHNAME WEEK WEEKOFYEAR YEARWEEK TO_DAYS TO_SECONDS TIME TIMESTAMP TIME_TO_SEC": ["<time>"],
    "WEEK YEARWEEK": ["<time>, <mode>", "'2020-12-25' + INTERVAL <count> YEAR + INTERVAL <mode> * 2 DAY, <mode>"],
    "ADDTIME SUBTIME TIMESTAMP": ["<time>, <span>"],
    "ADDTIME TIMEDIFF": ["<time>, <time>"],
    "SEC_TO_TIME": ["<number>"],
    "FROM_DAYS": ["<days>"],
    "MAKEDATE": ["<year>, <count>"],
    "MAKETIME": ["<count>, <count>, <number>"],
    "PERIOD_ADD": ["<period>, <count>"],
    "PERIOD_DIFF": ["<period>, <period>"],
    "TIME_FORMAT": ["<time>, <format>"],
    "GET_FORMAT": ["<kind>, <standard>"],
    "STR_TO_DATE": ["<text>, <input>", "<written>", "DATE_FORMAT(<time>, '%Y-%m-%d %H:%i:%s.%f'), <input>"],
    "CONVERT_TZ": ["<time>, <zone>, <zone>"],
    "SHA2": ["<text>, <bits>"],
    "AES_ENCRYPT": ["<text>, <text>"],
    "AES_DECRYPT": ["AES_ENCRYPT(<text>, 'key'), 'key'", "<text>, <text>"],
    "UNCOMPRESS UNCOMPRESSED_LENGTH": ["COMPRESS(<text>)"],
    "IS_UUID UUID_TO_BIN": ["<uuid>"],
    "UUID_TO_BIN": ["<uuid>, <count>"],
    "BIN_TO_UUID": ["UNHEX(MD5(<text>)), <count>"],
    "INET_ATON INET6_ATON IS_IPV4 IS_IPV6": ["<address>"],
    "INET6_NTOA IS_IPV4_COMPAT IS_IPV4_MAPPED": ["INET6_ATON(<address>)"],
    "INET_NTOA": ["<number>"],
    "JSON_ARRAY": ["", "<any>, <json>"],
    "JSON_OBJECT": ["", "<needle>, <any>, <needle>, <json>"],
    "JSON_QUOTE JSON_UNQUOTE JSON_VALID": ["<text>", "<json>"],
    "JSON_TYPE JSON_DEPTH JSON_LENGTH JSON_KEYS JSON_PRETTY": ["<json>"],
    "JSON_EXTRACT JSON_LENGTH JSON_KEYS JSON_REMOVE JSON_VALUE": ["<json>, <path>"],
    "JSON_EXTRACT JSON_REMOVE": ["<json>, <path>, <path>"],
    "JSON_VALUE": ["<json>, <path> RETURNING <returned> <fallback>"],
    "JSON_CONTAINS JSON_OVERLAPS JSON_MERGE_PRESERVE JSON_MERGE_PATCH": ["<json>, <json>"],
    "JSON_MERGE JSON_MERGE_PATCH": ["<json>, <json>, <json>"],
    "JSON_CONTAINS": ["<json>, <json>, <path>"],
    "JSON_CONTAINS_PATH": ["<json>, <one>, <path>, <path>"],
    "JSON_SEARCH": ["<json>, <one>, <pattern>", "<json>, <one>, <pattern>, '!', <path>"],
    "JSON_SET JSON_INSERT JSON_REPLACE JSON_ARRAY_APPEND JSON_ARRAY_INSERT": [
        "<json>, <path>, <any>",
        "<json>, <path>, <json>, <path>, <count>",
    ],
}
OPERATORS = [
    ("CASE", "CASE WHEN <any> THEN <any> ELSE <any> END"),
    ("LIKE", "<text> LIKE <pattern>"),
    ("LIKE", "<text> LIKE <text>"),
    ("LIKE", "<text> NOT LIKE <pattern> ESCAPE '!'"),
    ("REGEXP", "<text> REGEXP <regexp>"),
    ("INTERVAL", "<time> + INTERVAL <number> <unit>"),
    ("INTERVAL", "<time> - INTERVAL <count> <unit>"),
    ("INTERVAL", "<time> + INTERVAL <fields> <compound>"),
    ("->", "c_json -> <path>"),
    ("->", "c_json ->> <path>"),
    ("JSON", "CAST(<any> AS JSON)"),
    ("JSON", "JSON_EXTRACT(<json>, <path>) = <count>"),
    ("MEMBER OF", "<count> MEMBER OF (<json>)"),
    ("MEMBER OF", "<needle> MEMBER OF (<json>)"),
]


def of_forms(*forms):
    return [name for name in OPERAND_TYPES if (TYPES[name].form if name in TYPES else name[1:]) in forms]


# The usual operand types of an argument. One argument in four has any type instead.
TYPED = {
    "any": OPERAND_TYPES,
    "number": of_forms("int", "decimal", "double"),
    "text": of_forms("text", "hex"),
    "time": [*of_forms("date", "datetime", "time"), "varchar", "=text"],
}
WORDS = {
    "count": ["0", "1", "2", "3", "-1", "-2", "13", "40", "-20", "1.5", "'2'", "NULL", "?{int 2}"],
    "unit": ["MICROSECOND", "SECOND", "MINUTE", "HOUR", "DAY", "WEEK", "MONTH", "QUARTER", "YEAR"],
    "pattern": ["'%'", "'_'", "''", "'a%'", "'%B%'", "'e_rou'", "'2024-%'", "'%0'", r"'a\%'", "'a!%'", "'%ss%'"],
    "regexp": ["'^a'", "'b|1'", "'^[[:alpha:]]+$'", "'[[:upper:]]'", r"'^\\d+$'", r"'\\w\\b'", "'^.$'", "'('", "''"],
    "format": ["'%Y-%m-%d'", "'%H:%i:%s.%f'", "'%a %b %c %D %e'", "'%h %I %k %l %p'", "'%j %M %W %w %y'", "'%r %T %S'"],
}
WORDS["format"] += ["'%U %u %V %v %X %x'", "'%% %q %'", "''"]


def strings(text):
    return [f"'{word}'" for word in text.split("|")]


WORDS |= {
    "needle": strings("a|B|c|1|0|-|:| ||e|É|ab|00"),
    "list": strings("|,|abc,B,1|0,,1, 7|ecrou,ABC|abc ,b"),
    "side": ["", "BOTH", "LEADING", "TRAILING"],
    "code": ["0", "65", "233", "50089", "4036991104", "NULL"],
    "charset": ["utf8mb4", "binary"],
    "base64": strings("|YQ==|YQ=|YQ|YR==|YW Jj|YWI=|YQ==YQ==|*"),
    "match": strings("|c|i|ci|m|n|u"),
    "replacement": strings(r"|-|[$0]|\\$|é"),
    "base": ["2", "8", "10", "16", "36", "-10", "-16", "1", "37"],
    "locale": strings("en_US|en_GB|de_DE|fr_FR|es_ES"),
    "bits": ["0", "224", "256", "384", "512", "1", "NULL"],
    "mode": [str(mode) for mode in range(9)],
    "days": ["366", "719528", "739281", "739281.5", "'730000'", "3652424", "NULL"],
    "year": ["0", "69", "70", "100", "2023", "2024", "9999", "10000", "-1"],
    "period": ["1", "6912", "7001", "202401", "199912", "202413", "0"],
    "span": strings("1|01:02:03|-1 2:03:04.5|838:59:59|23:59:59.999999|2024-01-31 10:20:30|x") + ["c_time6", "130"],
    "kind": ["DATE", "TIME", "DATETIME", "TIMESTAMP"],
    "standard": strings("USA|jis|ISO|EUR|INTERNAL|x"),
    "input": strings("%Y-%m-%d|%Y%m%d|%Y-%m-%d %T|%Y-%m-%d %H:%i:%s.%f|%H:%i:%s|%i|%Y-%c-%e %k|%y/%m/%d"),
    "written": [
        "'May 1, 2013', '%M %d,%Y'",
        "'3rd sep 69 12:05:09 am', '%D %b %y %r'",
        "'13:05 PM', '%h:%i %p'",
        "'2024 060', '%Y %j'",
        "'200442 Monday', '%X%V %W'",
        "'2021 1 sun', '%x %v %a'",
        "'2024 0 6', '%Y %U %w'",
        "'ab..2024-1-2', '%@%.%Y-%m-%d'",
        "'2023-02-29', '%Y-%m-%d'",
        "'Ju 1 2024', '%M %d %Y'",
        "'2024-01-31', CONCAT('%Y-%m-', IF(c_tiny, '%d', '%e'))",
    ],
    "compound": ["YEAR_MONTH", "DAY_HOUR", "DAY_MINUTE", "DAY_SECOND", "DAY_MICROSECOND", "HOUR_MINUTE", "HOUR_SECOND"]
    + ["HOUR_MICROSECOND", "MINUTE_SECOND", "MINUTE_MICROSECOND", "SECOND_MICROSECOND"],
    "fields": strings("1|1:2|-1 2|1 2:3:4|1 2:3:4.5|100-100|1.000001||x") + ["1.50", "-7"],
    # Zones with names need tables that a new MySQL server lacks. `cases/time_zones.slt` covers them.
    "zone": strings("+00:00|SYSTEM|+05:30|-13:59|+14:00|+14:01|nowhere"),
    "uuid": strings(
        "6ccd780c-baba-1026-9564-5b8c656024db|6CCD780CBABA102695645B8C656024DB|{6ccd780c-baba-1026-9564-5b8c656024db}"
        "|6ccd780cb-aba-1026-9564-5b8c656024db|{6ccd780cbaba102695645b8c656024db}|"
    ),
    "address": strings(
        "10.0.5.9|255.255.255.255|256.1.1.1|127.1|1.2.3|010.1.1.001|1..2|1.2.3.|1.2.3.4.5||::|::1|::1.2.3.4"
        "|::ffff:10.0.5.9|fdfe::5a55:caff:fefa:9089|1:0:2:0:0:3:0:0|1::2::3|1:2:3:4:5:6:7:8"
    ),
    "json": strings(
        '1|1.50|-1e2|"abc"|null|true|[]|{}|[1, 2]|[2, [1, "a"], {"a": 1}]|[[1, 2]]|{"a": 1}|{"a": null, "c": [2]}|[1,|'
        r'|{"bb": {"a": [1, "B"]}, "a": {"x y": "é\\n"}, "a": {"a": 2.0}}|{"a": [1, 2, 13], "b": "2024-01-31"}'
    )
    + ["c_json", "NULL", "?{text [1]}", "JSON_ARRAY(1, 'a', JSON_OBJECT('a', 2))", "JSON_OBJECT('a', JSON_ARRAY(1))"],
    "path": strings(
        '$|$.a|$.b|$.a.a|$.bb.a[1]|$."a"."x y"|$[0]|$[1]|$[5]|$[last]|$[last - 1]|$[1][0]|$.a[1]|$[2].a|$[*]|$.*|$**.a'
        "|$[0 to 1]|$.a[1 to last]|$ . a [ 0 ]|$.|a"
    ),
    "one": strings("one|ALL"),
    "returned": ["SIGNED", "UNSIGNED", "DOUBLE", "DECIMAL(5,2)", "CHAR(3)", "DATE", "JSON"],
    "fallback": ["", "NULL ON EMPTY", "ERROR ON EMPTY"],
}
PLACEHOLDER = re.compile(r"<(\w+)>")


def argument(rng, kind):
    if kind in WORDS:
        return Operand(rng.choice(WORDS[kind]), "")
    return operand(rng, rng.choice(TYPED[kind if rng.random() < 0.75 else "any"]))


@over_boundary_rows
def generate(rng):
    calls = [(name, f"{name}({one})") for names, lists in CALLS.items() for name in names.split() for one in lists]
    for name, template in shuffled_forever(rng, calls + OPERATORS):
        operands = [argument(rng, kind) for kind in PLACEHOLDER.findall(template)]
        yield select(rng, name, PLACEHOLDER.sub("{}", template), operands)
