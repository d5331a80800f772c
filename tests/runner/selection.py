"""Decides which jobs a command line asks for. Performs no I/O."""

from __future__ import annotations

import argparse
import zlib
from dataclasses import dataclass, field

from layers import LAYERS
from policy import CLUSTER_UNITS, QUICK, SOAK_ONLY, matches
from schedule import Schedule


@dataclass
class Selection:
    options: argparse.Namespace
    schedule: Schedule
    commit_rotation: int
    # The jobs that run ahead of their rotation.
    advanced: set[str] = field(default_factory=set)

    @property
    def rotation(self) -> int | None:
        """None if the options select jobs in another way."""
        it = self.options
        is_default = not (it.layers or it.quick or it.rotation or it.all or it.soak or it.job or it.record)
        return self.commit_rotation if is_default else it.rotation

    @property
    def layers(self) -> set[str]:
        """The layers that need to be built."""
        layers = set(self.options.layers or LAYERS)
        named = {pattern.partition(" ")[0] for pattern in self.options.job or LAYERS}
        return layers & named if named <= LAYERS.keys() else layers

    def includes(self, name: str) -> bool:
        options, (part, parts) = self.options, self.options.part
        # A hash keeps a job in its part when other jobs are added.
        if name.split()[0] not in self.layers or zlib.crc32(name.encode()) % parts != part - 1:
            return False
        if options.job:
            return matches(name, options.job)
        if options.quick:
            return matches(name, QUICK) and not matches(name, CLUSTER_UNITS)
        if self.rotation:
            return self.schedule.is_due(name, self.rotation) or name in self.advanced
        return bool(options.soak) or not matches(name, SOAK_ONLY)
