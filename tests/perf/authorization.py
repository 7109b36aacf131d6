#!/usr/bin/env python3
"""The server's CPU time for a GET of 4 KiB: by the root key, and by a user whose rights come from policies.

The user has five policies of four statements each, and the bucket has a policy of ten conditional Denies. The two take
turns on one `holdfast serve`, and the run that took the least CPU time counts. Needs boto3, as tests/run installs it:

    cargo build --profile dist && target/venv/bin/python tests/perf/authorization.py [--binary PATH]
"""

import argparse
import json
from typing import Any

from servers import (
    KEYS,
    ROOT,
    Server,
)

LOAD = "get --objects 1000 --size 4KiB --concurrency 16 --count 20000"


def document(statements: list[dict[str, Any]]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def create_user(server: Server) -> dict[str, str]:
    """Stores the policies, and returns the user's key as the environment of `holdfast bench`."""
    iam, s3 = server.client("iam"), server.s3
    iam.create_user(UserName="reader")
    for policy in range(5):
        buckets = [f"other-{policy}-{statement}" for statement in range(4)]
        if policy == 4:
            buckets[-1] = "guarded"
        allows = [{"Effect": "Allow", "Action": ["s3:Get*", "s3:List*"],
                   "Resource": [f"arn:aws:s3:::{name}", f"arn:aws:s3:::{name}/*"]} for name in buckets]
        arn = iam.create_policy(PolicyName=f"p{policy}", PolicyDocument=document(allows))["Policy"]["Arn"]
        iam.attach_user_policy(UserName="reader", PolicyArn=arn)
    denies = [{"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::guarded/*",
               "Condition": {"IpAddress": {"aws:SourceIp": f"192.0.2.{host}"}}} for host in range(10)]
    s3.put_bucket_policy(Bucket="guarded", Policy=document(denies))
    key = iam.create_access_key(UserName="reader")["AccessKey"]
    return {"HOLDFAST_ACCESS_KEY": key["AccessKeyId"], "HOLDFAST_SECRET_KEY": key["SecretAccessKey"]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/dist/holdfast"))
    parser.add_argument("--repeat", type=int, default=5, help="runs of each caller (default: 5)")
    options = parser.parse_args()
    with Server(options.binary) as server:
        for bucket in ["plain", "guarded"]:
            server.bench("prepare", f"{LOAD} --bucket {bucket} --prepare")
        callers = {"plain": KEYS, "guarded": create_user(server)}
        least = dict.fromkeys(callers, float("inf"))
        for bucket in [*callers] * options.repeat:
            server.environment = callers[bucket]
            run = server.bench(bucket, f"{LOAD} --bucket {bucket}")
            least[bucket] = min(least[bucket], run["server"]["cpu_ms_per_operation"])
    root, user = least["plain"], least["guarded"]
    print(f"CPU-ms per GET: root key {root:.4f}, user {user:.4f}, ratio {user / root:.3f}")


if __name__ == "__main__":
    main()
