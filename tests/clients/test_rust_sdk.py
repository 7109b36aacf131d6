"""AWS's SDK for Rust, as a program of its own."""

import os
import shutil
import subprocess
import urllib.request

import pytest
from conftest import ROOT

STORY = ROOT / "tests/clients/rust_sdk"
# Building it takes half the time of all clients. tests/run sets this by the sources that it tests.
IS_ITS_TURN = int(os.environ.get("HOLDFAST_SEED_SHARE", "0")) % 4 == 0


@pytest.mark.skipif(not IS_ITS_TURN, reason="it is run for one in four changes of the sources")
@pytest.mark.skipif(shutil.which("cargo") is None, reason="cargo is not there")
def test_the_sdk_for_rust(holdfast, bucket):
    build = {**os.environ, "CARGO_TARGET_DIR": str(ROOT / "target/rust-sdk"), "MALLOC_CONF": "thp:always"}
    subprocess.run(["cargo", "build", "-q", "--locked"], cwd=STORY, env=build, check=True)
    story = subprocess.run(
        [ROOT / "target/rust-sdk/debug/rust-sdk-story"], capture_output=True, text=True,
        env={**holdfast.environment(), "ENDPOINT": holdfast.endpoint, "BUCKET": bucket}, check=False)
    assert story.returncode == 0, story.stdout + story.stderr
    signed = next(line.split()[1] for line in story.stdout.splitlines()
                  if line.startswith("PRESIGNED"))
    assert len(urllib.request.urlopen(signed, timeout=30).read()) == 300_000
