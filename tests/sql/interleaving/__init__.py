"""Interleaved statements of several connections, run on Twofold and MySQL 8.4."""
