"""One browser, one `serve` and one cluster for all tests. `store` is `serve` unless a test asks for both."""

import os
import shutil
import uuid

import pytest
from lab import ROOT, Cluster, Serve
from lab.browser import Tab, launch
from playwright.sync_api import sync_playwright


@pytest.fixture(scope="session")
def browser():
    if not shutil.which("chromium-headless-shell") and os.environ.get("CI") != "true":
        pytest.skip("chromium-headless-shell is not installed")
    with sync_playwright() as playwright:
        yield launch(playwright)


@pytest.fixture(scope="session")
def serve():
    with Serve() as store:
        yield store


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as store:
        yield store


@pytest.fixture
def store(request):
    return request.getfixturevalue(getattr(request, "param", "serve"))


@pytest.fixture
def new_tab(browser, store, request):
    """Opens tabs that are not signed in. After a failure each is saved as a picture in target/test-logs."""
    tabs = []

    def new_tab(of=store, **options):
        tabs.append(Tab(browser, of, **options))
        return tabs[-1]

    failures = request.session.testsfailed
    yield new_tab
    for number, tab in enumerate(tabs):
        if request.session.testsfailed > failures:
            tab.page.screenshot(path=ROOT / f"target/test-logs/console-{request.node.name}-{number}.png")
        tab.context.close()
    assert [problem for tab in tabs for problem in tab.problems] == []


@pytest.fixture
def tab(new_tab):
    return new_tab().sign_in()


@pytest.fixture
def bucket(store):
    name = f"test-{uuid.uuid4().hex[:12]}"
    store.s3.create_bucket(Bucket=name)
    return name
