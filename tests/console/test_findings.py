"""The overview during failures of one machine."""

import contextlib

from botocore.exceptions import ClientError
from lab import wait
from lab.advice import findings
from lab.machines import Machines
from playwright.sync_api import expect


def test_one_failing_machine_is_one_card_and_does_not_fail_the_store(new_tab):
    with Machines("[alerts]\ndelay_seconds = 3") as cluster:
        _, failing = cluster.add("m1"), cluster.add("m2")
        cluster.console = f"{cluster.admin_url}/console/"
        cluster.s3.create_bucket(Bucket="films")
        tab = new_tab(cluster).sign_in()
        tab.open("overview")
        cluster.sql("ALTER TABLE versions ADD CONSTRAINT mistake CHECK (size < 0)")
        s3 = cluster.client("s3", url=failing.s3_url, retries={"total_max_attempts": 1})

        def shows_failures():
            with contextlib.suppress(ClientError):
                s3.put_object(Bucket="films", Key="film", Body=b"film")
            return "Writes fail at one of two gateways" in tab.region("Health").inner_text()

        wait("the badge", shows_failures)
        expect(tab.region("Health")).to_contain_text("Reads work")

        failing.kill()
        wait("its heartbeats have stopped", lambda: findings(cluster, "process-offline"))
        tab.open("overview")
        card = tab.region("Findings").locator(".notice").filter(has_text="m2")
        expect(card).to_have_count(1)
        expect(card.locator("strong").first).to_contain_text("Node m2")
        expect(card.get_by_text("Next step")).to_have_count(1)
        expect(card).to_contain_text("docs/runbooks/dead-machine.md")
        expect(card.get_by_role("listitem").filter(has_text="The gateway and worker on m2")).to_have_count(1)
        expect(tab.main).to_contain_text("1 gateway did not respond")
        tab.page.goto("about:blank")
