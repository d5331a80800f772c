"""Compares the rows that Twofold and MySQL 8.4 examine; see tests/sql/README.md."""
