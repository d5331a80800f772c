"""Each check of lint.py must report its fault, and accept the correct form."""

import sys

import lint
import suite


def faults(check, files):
    return list(check(lint.Repository(files)))


def test_links_need_their_file_and_heading():
    target = "# The `sql_mode`, again\n\n## Limits\n\n## Limits\n\n```\n# Comment\n```\n"
    valid = "[a](b.md#the-sql_mode-again) [b](b.md#limits-1) [c](../src/) [d](https://example.org/x) `[e](none.md)`"
    invalid = "| A |\n|---|\n| [a](b.md#comment) |\n\n![b](none.png) [c\nd](#none)"
    assert faults(lint.links, {"docs/a.md": f"{valid}\n\n{invalid}", "docs/b.md": target, "src/x.rs": ""}) == [
        "docs/a.md:5: docs/b.md has no heading #comment",
        "docs/a.md:7: docs/none.png does not exist",
        "docs/a.md:7: docs/a.md has no heading #none",
    ]


def test_comments_must_name_existing_pages():
    source = "// See docs/a.md#title.\n// See `docs/b.md`, and /usr/share/doc/twofold/docs/a.md#none."
    assert faults(lint.manual_paths_in_source, {"docs/a.md": "# Title", "x.rs": source}) == [
        "x.rs:2: docs/b.md does not exist",
        "x.rs:2: docs/a.md has no heading #none",
    ]


def test_source_paths_must_exist():
    page = "`node/src/disk.rs` `src/disk.rs` `node/src/` `node/NAME.rs` `/metrics` `.proto` `isk.rs` `node/none`"
    page += " `mine.py`\n```python mine.py\n```"
    assert faults(lint.source_paths_in_pages, {"a.md": page, "node/src/disk.rs": ""}) == [
        "a.md:1: no file or directory matches isk.rs",
        "a.md:1: no file or directory matches node/none",
    ]


def test_every_page_must_be_listed():
    files = {"docs/README.md": "[x](x/README.md)", "docs/x/README.md": "[a](a.md)", "docs/x/a.md": "[b](b.md)"}
    assert faults(lint.contents, files | {"docs/x/b.md": ""}) == ["docs/x/b.md: not listed in docs/README.md"]


def test_version_history_is_confined():
    for history in ("It needs [cluster\nversion](upgrade.md) 7.", "## Before version 6", "Release 0.1.0 did so."):
        assert len(faults(lint.version_history, {"docs/a.md": history})) == 1, history
        assert not faults(lint.version_history, {"docs/operating/upgrade.md": history, "CHANGELOG.md": history})
    present = "Finalizing raises the cluster version. From version 1.6.40, memcached on 127.0.1.1 has the flag."
    assert not faults(lint.version_history, {"docs/a.md": present})


def test_user_pages_share_a_budget_of_words():
    files = {"docs/operating/a.md": "word " * (lint.WORDS_MAX - 1), "docs/reference/b.md": "word"}
    exempt = {"docs/reference/errors.md": "word", "docs/internals/c.md": "word", "docs/operating/d.png": "word"}
    assert not faults(lint.length, files | exempt)
    assert len(faults(lint.length, files | {"docs/getting-started/e.md": "word"})) == 1


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
