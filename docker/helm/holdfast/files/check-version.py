"""Fails if this image has another major version of PostgreSQL than the running servers, which the arguments name.

A server that does not respond is skipped, so that an upgrade can repair it. database.sh checks its volume at its start.
"""

import http.client
import json
import re
import ssl
import subprocess
import sys
from pathlib import Path

AUTHORITY = Path("/tls/ca.crt")


def running_version(host: str) -> int | None:
    connection = http.client.HTTPConnection(host, 8008, timeout=5)
    if AUTHORITY.exists():
        connection = http.client.HTTPSConnection(host, 8008, timeout=5, context=ssl.create_default_context(cafile=AUTHORITY))
    try:
        connection.request("GET", "/patroni")
        return int(json.load(connection.getresponse())["server_version"]) // 10000
    except (OSError, http.client.HTTPException, KeyError, ValueError):
        return None


new = int(re.findall(r"\d+", subprocess.check_output(["postgres", "--version"], text=True))[0])
for server in sys.argv[1:]:
    if (old := running_version(server)) not in [None, new]:
        sys.exit(
            f"{server} runs PostgreSQL {old}, and the new image has PostgreSQL {new}, which can't read its data. Nothing was changed.\n"
            "To upgrade Holdfast alone, set database.patroni.imageTag to the tag that the servers run.\n"
            "To change the version, stop the gateways and workers, dump the database, and load it into new servers:\n"
            'the commands are under "A new major version of PostgreSQL" in docs/kubernetes.md.'
        )
