"""Caches on the page of imports and links."""

import re

from lab import ROOT_KEY, Serve
from playwright.sync_api import expect


def test_a_cache_shows_its_hits_its_savings_and_its_pins(store, tab, bucket):
    name = f"{bucket}-cache"
    with Serve() as source:
        source.s3.create_bucket(Bucket=name)
        source.s3.put_object(Bucket=name, Key="key", Body=bytes(1024))
        (store.folder / "source-secret").write_text(ROOT_KEY[1])
        store.admin(f"cache create {name} --from {source.s3_url} --allow-loopback --remote-access-key {ROOT_KEY[0]} "
                    "--remote-secret-file source-secret --budget 1MiB")
        store.shell(f"holdfast pin create s3://{name}/ --endpoint {store.s3_url} --wait")
        for _ in range(3):
            store.read(name, "key")
        tab.open("links")
        expect(tab.region("Caches")).to_contain_text(re.compile(f"{name}.*serving.*3 of 3.*1.0 KiB.*2.0 KiB"))
        expect(tab.region("Pins")).to_contain_text(re.compile(f"{name}/.*Ready"))
        tab.click("Release")
        tab.click("Release", tab.dialog)
        expect(tab.region("Pins")).to_have_count(0)
        store.admin(f"cache remove {name}")
