"""Builds nested queries over random schemas. Every statement has exactly one right answer, whatever its plan."""
