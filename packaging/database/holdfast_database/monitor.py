"""Reports the state of Patroni, its etcd or Kubernetes API, and the disk to Holdfast. Rebuilds a standby that fell too far behind.

The report is the `application_name` of a connection to the local PostgreSQL server. So Holdfast needs no access to etcd, a
standby can report too, and no report outlives its monitor. admin/src/findings/database/failover.rs reads it. It has at most 63 bytes.
"""

import logging
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .clients import Json, Unavailable, attempt
from .disk import DiskWatch
from .machine import Machine
from .promotion import PromotionWatch
from .rebuild import Rebuilder
from .server import Report, Server

log = logging.getLogger("holdfast-monitor")


class Monitor:
    def __init__(self, server: Server) -> None:
        self.server, self.rebuilder = server, Rebuilder(server)
        self.voters = {it: it for it in server.etcd_hosts}
        self.published = Report(server, server.address)
        self.observed, self.report = "", "starting"

    def etcd_problems(self) -> dict[str, str | None]:
        """The problem of each voting member, or None if it works."""
        for address in filter(None, [*self.server.etcd_hosts, *self.voters.values()]):
            if voters := attempt(self.server.etcd_at(address).voters):
                self.voters = voters
                break

        def status(address: str) -> Json | None:
            return attempt(self.server.etcd_at(address).call, "maintenance/status") if address else None

        with ThreadPoolExecutor() as pool:
            statuses = dict(zip(self.voters, pool.map(status, self.voters.values()), strict=True))
        # In a minority, every member reports that it has no leader. That is not its own fault.
        has_majority = 2 * sum(map(bool, statuses.values())) > len(statuses)
        problems = {name: None if it else "does not respond" for name, it in statuses.items()}
        return problems | {name: "; ".join(it["errors"]) for name, it in statuses.items() if has_majority and it and it.get("errors")}

    def election_state(self) -> str:
        """Of the service in which Patroni elects the leader."""
        if not self.server.etcd_hosts:
            return "api=ok" if self.server.reaches_kubernetes() else "api=down"
        problems = list(self.etcd_problems().values())
        return f"etcd={problems.count(None)}/{len(problems)}"

    def observe(self) -> None:
        patroni = "paused" if self.server.applied_config().get("pause") else "ok"
        if attempt(self.server.patroni.get, "/liveness") is None:
            patroni = "down"
        observed = f"{self.election_state()} patroni={patroni}"
        # A state counts when it is seen twice, so an election or one slow response raises no alert.
        if observed == self.observed != self.report:
            log.info(observed)
            self.report = observed
        self.observed = observed

    def publish(self) -> None:
        rebuild = f" rebuild={state}" if (state := self.rebuilder.state) else ""
        self.published.publish(f"holdfast-monitor {self.report}{rebuild}")


def repeat(task: Callable[[], None]) -> None:
    while True:
        try:
            task()
        except Unavailable as error:
            log.debug(error)
        except Exception:
            log.exception("%s failed", task.__name__)
        time.sleep(5)


def main(config_file: str | None = None) -> None:
    logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")
    server = Server(config_file) if config_file else Machine()
    monitor, disk, promotion = Monitor(server), DiskWatch(server), PromotionWatch(server)
    on_machines = [server.remember, promotion.enable_check] if isinstance(server, Machine) else []
    for task in [monitor.observe, monitor.rebuilder.check, disk.publish, disk.hand_over, promotion.note_caught_up, *on_machines]:
        threading.Thread(target=repeat, args=[task], daemon=True).start()
    repeat(monitor.publish)


if __name__ == "__main__":
    main(*sys.argv[1:])
