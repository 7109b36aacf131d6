"""The usage page, for an administrator and for a member of another account."""

import json
import re

from lab import wait
from playwright.sync_api import expect


def test_an_administrator_sees_all_accounts_and_a_team_its_own(store, new_tab, bucket):
    team = f"team-{bucket}"
    created = json.loads(store.admin(f"--json iam account create {team}"))
    key = created["access_key"], created["secret_key"]
    theirs = store.client("s3", key)
    theirs.create_bucket(Bucket=team)
    for name in ["hot/a", "<b>cold/a", "<b>cold/b"]:
        theirs.put_object(Bucket=team, Key=name, Body=bytes(1 << 20))
    store.s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    member = new_tab().sign_in(key)
    # A download through the console counts like any other.
    assert member.api("GET", f"s3?bucket={team}&key=hot/a")[0] == 200

    def is_counted():
        store.admin("worker run usage-history")
        total = json.loads(store.admin(f"usage --json --bucket {team}"))["total"]
        return (total["stored_bytes"], total["sent_bytes"]) == (3 << 20, 1 << 20)

    wait("the usage", is_counted)
    tab = new_tab(viewport={"width": 1360, "height": 900}).sign_in()
    tab.open("usage")
    expect(tab.region("Who uses it").get_by_role("row").filter(has_text=team).first).to_contain_text(re.compile("3.0 MiB.*4.5 MiB"))
    space = tab.region("Where the space is")
    expect(space).to_contain_text("Objects")
    expect(space.get_by_role("cell", name="0 B", exact=True)).to_have_count(0)
    assert tab.page.evaluate("[document.documentElement, ...document.querySelectorAll('.table')].every(it => it.scrollWidth <= it.clientWidth)")
    for page in [{"page": "usage"}, {"page": "work", "all": 1}]:
        tab.open(**page)
        expect(tab.main).not_to_contain_text(re.compile("safe.point|fallback|spool", re.IGNORECASE))

    member.page.get_by_role("link", name="Usage").click()
    expect(member.region("Stored")).to_contain_text("3.0 MiB")
    expect(member.main.get_by_role("img")).to_have_count(4)
    expect(member.region("Who uses it").locator("tbody tr")).to_have_text([re.compile(f"^{team}3.0"), re.compile("^No bucket")])
    member.main.get_by_role("link", name=team).click()
    folders = member.region("Folders by last read").locator("tbody tr")
    expect(folders).to_have_text(["<b>cold/Never", re.compile(r"hot/\d{4}-\d\d-\d\d$")])
    member.click("Count sizes")
    expect(folders.first).to_have_text("<b>cold/Never22.0 MiB")
    member.main.get_by_role("link", name="Last hour").click()
    member.main.get_by_role("link", name="Keys").click()
    expect(member.region("Who uses it")).to_contain_text(key[0])
    expect(member.region("Each minute")).to_be_visible()
