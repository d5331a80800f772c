"""Compares the generated tables of the references for settings and errors with the source, or rewrites them."""

import argparse
import difflib
import re
import sys
from pathlib import Path

import errors
import settings

REGENERATE = "tests/manual/run reference --write"
REGION = re.compile(r"(<!-- generated: (.+?) -->\n).*?(<!-- end -->\n)", re.DOTALL)

Tables = dict[str, list[tuple[str, ...]]]


def cell(text: str) -> str:
    parts = text.split("`")
    parts[::2] = [re.sub(r"[*<]", r"\\\g<0>", outside_code) for outside_code in parts[::2]]
    return "`".join(parts).replace("|", r"\|")


def markdown(rows: list[tuple[str, ...]]) -> str:
    header, *body = ("|" + "".join(f" {cell(text)} |" if text else " |" for text in row) for row in rows)
    return "\n".join([header, "|---" * len(rows[0]) + "|", *body])


def regenerated(page: Path, tables: Tables) -> str:
    text = page.read_text()
    if unmatched := {region[2] for region in REGION.finditer(text)} ^ set(tables):
        raise ValueError(f"{page} must have one `<!-- generated: NAME -->` for each table; check {sorted(unmatched)}")
    return REGION.sub(lambda region: f"{region[1]}\n{markdown(tables[region[2]])}\n\n{region[3]}", text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of the built programs")
    parser.add_argument("--write", action="store_true", help="rewrite the pages")
    options = parser.parse_args()
    status = 0
    for page, tables in (
        (Path("docs/reference/settings.md"), settings.tables(options.programs)),
        (Path("docs/reference/errors.md"), errors.tables()),
    ):
        old, new = page.read_text(), regenerated(page, tables)
        if options.write:
            page.write_text(new)
        elif old == new:
            print(f"test {page} ... ok")
        else:
            sys.stdout.writelines(
                difflib.unified_diff(old.splitlines(True), new.splitlines(True), str(page), "source", n=0)
            )
            print(f"{page} differs from the source. Run `{REGENERATE}` and commit the result.")
            print(f"test {page} ... FAILED")
            status = 1
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ValueError as error:
        sys.exit(str(error))
