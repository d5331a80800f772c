"""Reads the error codes, and their translations for each protocol, from the Rust source."""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from markup import Block, Row

CLUSTER_CODES = Path("proto/src/error.rs")
SQL_CODES = Path("sql/expr/src/error.rs")
PROGRAM_CODES = Path("sql/syntax/src/program/codes.rs")
GRPC_STATUSES = Path("apinode/server/src/service/status.rs")
HTTP_STATUSES = Path("apinode/server/src/http/problem.rs")

ENTRY = re.compile(
    r'((?: +///.*\n)+)(?: +#\[doc\(hidden\)\]\n)? +(\w+) = (\d+),(?: (\w+),)?\s+"((?:[^"\\]|\\.|\\\n)*)";\n'
)


@dataclass(frozen=True)
class Code:
    name: str
    number: int
    meaning: str
    error_class: str
    """Empty for a SQL error."""
    literal: str
    """The advice of a cluster error, or the SQLSTATE of a SQL error."""


def item_of(path: Path, start: str) -> str:
    """Returns the rest of the top-level item whose first line begins with `start`."""
    item = re.search(rf"^{re.escape(start)}[^\n]*\n(.*?)^}}", path.read_text(), re.MULTILINE | re.DOTALL)
    if not item:
        raise ValueError(f"{path} has no item that begins with `{start}`")
    return item[1]


def codes_of(path: Path) -> list[Code]:
    body = item_of(path, "codes! {")
    if rest := re.sub(r"(?m)^ *//(?!/).*", "", ENTRY.sub("", body)).strip():
        raise ValueError(f"{path}: cannot read this entry of `codes!`: {rest.splitlines()[0]}")
    return [
        Code(
            name, int(number), " ".join(comment.replace("///", "").split()), error_class, re.sub(r"\\\n *", "", literal)
        )
        for comment, name, number, error_class, literal in ENTRY.findall(body)
    ]


def arms_of(item: str, result_prefix: str) -> dict[str, str]:
    """Maps each variant in the arms `A | B => PREFIX::C` to C."""
    arms = re.findall(rf"^ +((?:[\w:]+\s+\|\s+)*[\w:]+) => (?:{{\s+)?{result_prefix}::(\w+)", item, re.MULTILINE)
    return {pattern.strip().split("::")[-1]: result for patterns, result in arms for pattern in patterns.split("|")}


def http_status(name: str) -> str:
    # Python knows this status by an older name.
    return str(HTTPStatus[name.replace("PAYLOAD_TOO_LARGE", "REQUEST_ENTITY_TOO_LARGE")].value)


def cluster_rows() -> Iterator[Row]:
    sql_numbers = {code.name: str(code.number) for code in codes_of(SQL_CODES)}
    to_sql = arms_of(item_of(SQL_CODES, "impl From<Failure> for SqlError"), "codes")
    to_grpc = arms_of(item_of(GRPC_STATUSES, "pub fn code("), "Code")
    http = item_of(HTTP_STATUSES, "fn status_of(")
    grpc_to_http = arms_of(http, "StatusCode")
    to_http = dict(re.findall(r"== ErrorCode::(\w+)\.to_string\(\) => StatusCode::(\w+)", http))
    yield "Code", "Class", "Meaning", "Advice", "SQL", "gRPC", "HTTP"
    for code in sorted(codes_of(CLUSTER_CODES), key=lambda code: code.number):
        if code.name not in to_sql or code.name not in to_grpc:
            raise ValueError(f"cannot find the match arms for {code.name} in {SQL_CODES} and {GRPC_STATUSES}")
        grpc = to_grpc[code.name]
        yield (
            f"`TF-{code.number}`",
            code.error_class,
            code.meaning,
            f"{code.literal[0].upper()}{code.literal[1:]}.",
            sql_numbers[to_sql[code.name]],
            re.sub(r"(?<=.)[A-Z]", r"_\g<0>", grpc).upper(),
            http_status(to_http.get(code.name) or grpc_to_http.get(grpc, grpc_to_http["_"])),
        )


def sql_rows() -> Iterator[Row]:
    meanings: dict[tuple[int, str], list[str]] = defaultdict(list)
    for code in codes_of(SQL_CODES) + codes_of(PROGRAM_CODES):
        meanings[code.number, code.literal].append(code.meaning)
    yield "Number", "SQLSTATE", "Meaning"
    for (number, state), texts in sorted(meanings.items()):
        first, *others = (text.removesuffix(".") for text in dict.fromkeys(texts))
        others = [re.sub(r"^[A-Z](?![A-Z])", lambda initial: initial[0].lower(), text) for text in others]
        yield str(number), state, ", or ".join([first, *others]) + "."


def regions() -> dict[str, list[Block]]:
    return {"cluster errors": [list(cluster_rows())], "SQL errors": [list(sql_rows())]}
