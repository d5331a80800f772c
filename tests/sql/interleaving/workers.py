"""Worker processes, each with its own connections and databases."""

import multiprocessing
import multiprocessing.util
from concurrent.futures import ProcessPoolExecutor

from .player import Player
from .servers import MySql, Twofold

players = []


def open_player(ports):
    """Connects to MySQL, or to the API nodes of a Twofold cluster."""
    server = Twofold(ports)
    ((version,),) = server.monitors[ports[0]].query("SELECT CONCAT(@@version, @@version_comment)")
    return Player(server if "twofold" in version.lower() else MySql(ports[0]))


def start_worker(servers):
    for ports in servers:
        players.append(open_player(ports))
        multiprocessing.util.Finalize(None, players[-1].close, exitpriority=0)


def pool(jobs, *servers):
    """Returns an executor in whose processes `players` has a Player for each list of ports."""
    return ProcessPoolExecutor(jobs, multiprocessing.get_context("fork"), start_worker, [servers])
