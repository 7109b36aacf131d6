"""Starts Patroni, but makes a former leader compete with the other servers first.

A lock in a ConfigMap outlives its holder, and Patroni promotes the holder without an election. It also promotes the last leader if no
other server responds. If the ConfigMaps or this volume came from a backup, the other servers would then lose their newer writes.
"""

import logging
import os
import signal
import sys
import time

from holdfast_database.clients import Json, Patroni, Unavailable, attempt
from holdfast_database.server import Server

log = logging.getLogger("holdfast-start")

# One standby may lag, so both must respond. After this time the third server counts as dead, or the store would stay down.
THIRD_SERVER_SECONDS = 120


def release_lock(server: Server) -> bool:
    """Returns whether this server was the last leader."""
    api, folder = server.kubernetes()
    scope, has_led = server.config["scope"], False
    for item in api.request("GET", f"{folder}?labelSelector=holdfast/database={scope}")["items"]:
        metadata = item["metadata"]
        if metadata.get("annotations", {}).get("leader") != server.name:
            continue
        has_led = True
        if metadata["name"] == f"{scope}-leader":
            # With the version, it fails if another server has taken the lock since.
            change = {"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {"leader": None}}}
            api.request("PATCH", f"{folder}/{metadata['name']}", change, "application/merge-patch+json")
    return has_led


def can_compare(others: list[Json], seconds: float) -> bool:
    responding = sum("xlog" in it or it.get("role") == "uninitialized" for it in others)
    return responding >= (len(others) if seconds < THIRD_SERVER_SECONDS else 1)


def await_others(server: Server) -> None:
    names = {f"{server.config['scope']}-{it}" for it in range(3)} - {server.name}
    others, began = [Patroni(it, f"{it}:8008", None, server.timeout_seconds) for it in sorted(names)], time.monotonic()
    log.info("this server was the leader, and waits for %s, which may have newer writes. After %d s one of them is enough",
             " and ".join(sorted(names)), THIRD_SERVER_SECONDS)
    while not can_compare([attempt(it.get, "/patroni") or {} for it in others], time.monotonic() - began):
        time.sleep(1)


def main(config_file: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")
    # A container's first process ignores signals for which it has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # Reading the configuration removes Patroni's variables.
    environment = os.environ.copy()
    server = Server(config_file)
    while (server.data / "PG_VERSION").exists():
        try:
            if release_lock(server):
                await_others(server)
            break
        except Unavailable as error:
            log.warning("can't check the leader's lock, and will try again: %s", error)
            time.sleep(2)
    os.execvpe("patroni", ["patroni", config_file], environment)


if __name__ == "__main__":
    main(sys.argv[1])
