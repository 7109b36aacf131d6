"""Two regions of one machine each, of which the first is lost with writes that were not copied."""

import json
import re

from .host import wait
from .machines import Machines


class RegionLoss(Machines):
    """`admin` and `s3` use the west."""

    def start(self) -> None:
        super().start()
        self.east = self.add("east")
        self.admin("region add west")
        self.west = self.add("west", "west")
        self.s3_url, self.admin_url = self.west.s3_url, self.west.admin_url

    def point(self, bucket: str) -> dict[str, object]:
        points = json.loads(self.admin("replication status --json")).get("safe_points", [])
        return next((it for it in points if (it["bucket"], it["region"]) == (bucket, "west")), {})

    def await_current_point(self, bucket: str) -> None:
        wait("the safe point", lambda: (it := self.point(bucket)).get("as_of_ms") and it["changes"] == 0)

    def stop_copying(self) -> None:
        self.admin("worker pause copy")
        wait("the pause", lambda: re.search(r"(?m)^ *copy +paused", self.admin("worker list")))

    def kill_east(self) -> None:
        self.east.kill()
        wait("the outage", lambda: re.search(r"us-east-1 +offline", self.admin("region list")))
        self.admin("worker resume copy")
        # Skips the minute for which a region's processes must have been silent before it is given up.
        self.sql("""UPDATE processes SET seen_ms = seen_ms - 60000 WHERE detail NOT LIKE '%"region":"west"%'""")
