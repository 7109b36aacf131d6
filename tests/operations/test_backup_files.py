"""A backup that reports success is the one in its file."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lab import BareServe


def test_one_of_several_backups_to_a_file_succeeds():
    with BareServe("storage_node.reserve_bytes = 0") as store, ThreadPoolExecutor(8) as pool:
        store.wait_until_ready()
        folder = store.folder / "backups"
        folder.mkdir()

        def back_up(file):
            command = [store.binary, "admin", "--endpoint", store.admin_url, "--json", "metadata", "backup", "--to", file]
            return subprocess.run(command, env=store.environment, capture_output=True, text=True, check=False)

        files = [folder / str(it) for it in range(5)]
        for file in files:
            first, *others = sorted(pool.map(back_up, [file] * 8), key=lambda it: it.returncode)
            assert json.loads(first.stdout)["id"] in store.admin(f"--json metadata verify {file}").replace("-", "")
            assert all("never overwrites" in it.stderr for it in others), others
        assert sorted(folder.iterdir()) == files
