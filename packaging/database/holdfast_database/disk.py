"""Reports low space on this server's disk, and gives up the lead when the disk is full.

PostgreSQL on a full disk fails most writes but may keep running, so Patroni sees no reason to replace it. Nothing here writes
a file. The report goes to every server, because this one may stop. admin/src/findings/database/disks.rs reads it.
"""

import logging
import time

from .clients import Cluster, attempt
from .server import Report, Server

log = logging.getLogger("holdfast-monitor")

# Enough for the checkpoint of an orderly stop, and for etcd's next log file of 64 MB.
FULL_MIB = 256
# Space is low below this, or below a tenth of the disk. A new leader needs this much, so the lead does not move back and forth.
LOW_MIB = 1024
# Each attempt may interrupt requests.
RETRY_SECONDS = 60
PREFIX = "holdfast-disk="
REPORTS = "SELECT array_agg(application_name) FROM pg_stat_activity WHERE usename = current_user AND starts_with(application_name, %s)"


class DiskWatch:
    def __init__(self, server: Server) -> None:
        self.server, self.due = server, 0.0
        self.reports = {server.address: Report(server, server.address)}

    def publish(self) -> None:
        # The last known servers stay in use if a full disk stops Patroni.
        if cluster := attempt(self.server.patroni.cluster):
            addresses = {self.server.address, *cluster.addresses().values()}
            self.reports = {it: self.reports.get(it) or Report(self.server, it) for it in addresses}
        free, total = self.server.disk_mib()
        for report in self.reports.values():
            if free < max(LOW_MIB, total // 10):
                report.publish(f"{PREFIX}{free}/{total}/{self.server.name}")
            else:
                report.withdraw()

    def hand_over(self) -> None:
        if self.server.disk_mib()[0] >= FULL_MIB or time.monotonic() < self.due:
            return
        cluster = self.server.patroni.cluster()
        if cluster.members.get(self.server.name, {}).get("role") != "leader":
            return
        if obstacle := self.obstacle(cluster):
            log.error("the disk is full, but this server keeps the lead: %s", obstacle)
        else:
            log.warning("the disk is full: handing the lead to a standby")
            self.request_election()
        self.due = time.monotonic() + RETRY_SECONDS

    def request_election(self) -> None:
        # Without a candidate, the standbys compare their logs as after a crash. So this needs no change of the
        # settings, which `move_leader` makes and a full disk can't store.
        request = {"leader": self.server.name}
        if not self.server.etcd_hosts:
            # Patroni responds only after the election, which may take longer than the client's timeout.
            attempt(self.server.patroni.request, "POST", "/switchover", request)
        elif not (etcd := self.server.working_etcd()).get("failover", stale=False):
            etcd.put("failover", request)

    def obstacle(self, cluster: Cluster) -> str | None:
        if cluster.is_paused:
            return "Patroni is paused"
        standbys = {name: it for name, it in cluster.addresses().items() if cluster.members[name]["state"] == "streaming"}
        # This server may not start again, and a new leader without a standby would not even serve reads.
        if len(standbys) < 2:
            return "a new leader would have no other standby"
        for name, address in standbys.items():
            for report in self.server.sql(address, REPORTS, PREFIX) or []:
                free, _, machine = report.removeprefix(PREFIX).split("/", 2)
                if machine == name and int(free) < LOW_MIB:
                    return f"{name} has too little space as well"
        return None
