"""Compares Twofold with MySQL 8.4; see tests/sql/README.md."""
