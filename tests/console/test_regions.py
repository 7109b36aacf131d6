"""Safe points and pins."""

import re

from lab import wait
from lab.region_loss import RegionLoss
from playwright.sync_api import expect


def test_a_point_is_kept_and_turned_off_and_a_pin_is_released(new_tab):
    with RegionLoss() as cluster:
        cluster.admin("policy create both --copies 2 --region-copy us-east-1 --region-copy west")
        cluster.admin("bucket create runs --policy both")
        cluster.client("s3", url=cluster.east.s3_url).put_object(Bucket="runs", Key="it's <a>/step-1", Body=b"1")
        pin = f"holdfast pin --endpoint {cluster.s3_url}"
        for name in ["one", "two"]:
            cluster.shell(f"""{pin} create "s3://runs/it's <a>/" --name {name} --wait""")
        cluster.await_current_point("runs")
        cluster.console = f"{cluster.admin_url}/console/"
        tab = new_tab(cluster).sign_in()

        tab.open("replication")
        expect(tab.region("Pins").locator("tbody tr")).to_contain_text(["runs/it's <a>/", "Ready"])
        tab.click("Release", tab.region("Pins"))
        command = tab.confirm()
        expect(tab.region("Pins").locator("tbody tr")).to_contain_text(["two"])
        cluster.shell(command.replace("--name one", "--name two"))
        assert cluster.shell(f"{pin} list s3://runs/") == "no pins\n"

        tab.click("Keep", tab.region("Safe points").get_by_role("row").filter(has_text="west"))
        cluster.shell(tab.confirm({"Name": "resume"}).replace("resume", "twin"))
        expect(tab.region("Snapshots")).to_contain_text("resume")
        for name in ["resume", "twin"]:
            assert cluster.s3.get_object(Bucket=f"runs--{name}-s3alias", Key="it's <a>/step-1")["Body"].read() == b"1"

        tab.open("settings", bucket="runs")
        tab.click("Turn safe points off")
        tab.confirm()
        wait("the end of the point", lambda: not cluster.point("runs"))
        tab.click("Turn safe points on")
        tab.confirm()
        cluster.await_current_point("runs")

        cluster.stop_copying()
        cluster.client("s3", url=cluster.east.s3_url).put_object(Bucket="runs", Key="it's <a>/step-1", Body=b"2")
        tab.open("history", bucket="runs")
        expect(tab.region("Automatic snapshots")).to_contain_text(re.compile("Safe point in west.*Fallbacks"))
        tab.page.goto("about:blank")
