"""AWS's SDK for Rust, as a program of its own."""

import os
import shutil
import subprocess
import urllib.request

import pytest
from conftest import ROOT

STORY = ROOT / "tests/clients/rust_sdk"
BUILD = os.path.join(os.environ.get("HOLDFAST_TEST_CACHE", ROOT / "target"), "rust-sdk")


@pytest.mark.skipif(shutil.which("cargo") is None, reason="cargo is not there")
def test_the_sdk_for_rust(holdfast, bucket):
    build = {**os.environ, "CARGO_TARGET_DIR": BUILD, "MALLOC_CONF": "thp:always"}
    # Another checkout may have built its own story in the cache.
    subprocess.run(["cargo", "clean", "-q", "-p", "rust-sdk-story"], cwd=STORY, env=build, check=True)
    subprocess.run(["cargo", "build", "-q", "--locked"], cwd=STORY, env=build, check=True)
    story = subprocess.run(
        [f"{BUILD}/debug/rust-sdk-story"], capture_output=True, text=True,
        env={**holdfast.environment(), "ENDPOINT": holdfast.endpoint, "BUCKET": bucket}, check=False)
    assert story.returncode == 0, story.stdout + story.stderr
    signed = next(line.split()[1] for line in story.stdout.splitlines()
                  if line.startswith("PRESIGNED"))
    assert len(urllib.request.urlopen(signed, timeout=30).read()) == 300_000
