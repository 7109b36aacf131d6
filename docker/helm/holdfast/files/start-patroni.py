"""Starts Patroni, but makes a former leader compete with the other servers first.

A lock in a ConfigMap outlives its holder, and Patroni promotes the holder without an election. It also promotes the last leader if no
other server responds. If the ConfigMaps or this volume came from a backup, the other servers would then lose their newer writes.
"""

import logging
import os
import signal
import sys
import time

from holdfast_database.clients import Patroni, Unavailable, attempt
from holdfast_database.server import Server

log = logging.getLogger("holdfast-start")

# One standby may lag, so both must respond. This long after the first, the other counts as dead, or the store would stay down.
THIRD_SERVER_SECONDS = 120


def release_lock(server: Server) -> bool:
    """Returns whether Patroni could elect this server without another server's vote."""
    api, folder = server.kubernetes()
    scope, leaders = server.config["scope"], {}
    for item in api.request("GET", f"{folder}?labelSelector=holdfast/database={scope}")["items"]:
        metadata = item["metadata"]
        leaders[metadata["name"]] = leader = metadata.get("annotations", {}).get("leader")
        if (metadata["name"], leader) == (f"{scope}-leader", server.name):
            # With the version, it fails if another server has taken the lock since.
            change = {"metadata": {"resourceVersion": metadata["resourceVersion"], "annotations": {"leader": None}}}
            api.request("PATCH", f"{folder}/{metadata['name']}", change, "application/merge-patch+json")
    # Just after a failover the two differ. If both servers waited, each would wait for the other.
    return bool(server.name == (leaders.get(f"{scope}-sync") or leaders.get(f"{scope}-leader")))


def await_others(server: Server) -> None:
    names = sorted({f"{server.config['scope']}-{it}" for it in range(3)} - {server.name})
    others = [Patroni(it, f"{it}:8008", server.tls, server.timeout_seconds) for it in names]
    log.info("this server was the leader, and waits for %s, which may have newer writes. One of them is enough once it leads or has run for %d s",
             " and ".join(names), THIRD_SERVER_SECONDS)
    deadline = time.monotonic() + THIRD_SERVER_SECONDS
    while True:
        states = [attempt(it.get, "/patroni") or {} for it in others]
        roles = [it.get("role") for it in states if "xlog" in it or it.get("role") == "uninitialized"]
        if not roles:
            deadline = time.monotonic() + THIRD_SERVER_SECONDS
        elif len(roles) == len(others) or "primary" in roles or time.monotonic() >= deadline:
            return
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
