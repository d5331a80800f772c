"""Compares the generated parts of the references with the programs and their source, or rewrites them."""

import argparse
import difflib
import sys
from pathlib import Path

import commands
import errors
import metrics
import settings
from markup import regenerated

REGENERATE = "tests/manual/run reference --write"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory of the built programs")
    parser.add_argument("cluster", type=Path, help="the directory of a running cluster, as tests/manual/run starts it")
    parser.add_argument("--write", action="store_true", help="rewrite the pages")
    options = parser.parse_args()
    status = 0
    for page, regions in (
        (Path("docs/reference/settings.md"), settings.regions(options.programs)),
        (Path("docs/reference/errors.md"), errors.regions()),
        (Path("docs/reference/commands.md"), commands.regions(options.programs)),
        (Path("docs/reference/metrics.md"), metrics.regions(options.cluster)),
    ):
        old, new = page.read_text(), regenerated(page, regions)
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
