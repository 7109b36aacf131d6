"""Rules and status of webhooks, and the check of what a broker has received."""

import json
from collections.abc import Sequence
from typing import Any

from lab import Store, wait
from lab.brokers import Message

WRITES = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]


def subscribe(s3: Any, bucket: str, arn: str = "", events: Sequence[str] = WRITES) -> None:
    """By default the bucket's events go to the webhook of the same name."""
    rule = {"QueueArn": arn or f"arn:holdfast:sqs::{bucket}:webhook", "Events": list(events)}
    s3.put_bucket_notification_configuration(Bucket=bucket, SkipDestinationValidation=True,
                                             NotificationConfiguration={"QueueConfigurations": [rule]})


def connect(store: Store, name: str, url: str, options: str = "", events: Sequence[str] = WRITES) -> None:
    """Creates a webhook, and a bucket of the same name that sends to it."""
    store.admin(f"webhook create {name} --url {url} --allow-loopback {options}")
    store.s3.create_bucket(Bucket=name)
    subscribe(store.s3, name, events=events)


def delivery(store: Store, name: str) -> dict[str, Any]:
    """Empty while no worker delivers."""
    status = store.admin(f"webhook status {name} --json || true")
    return (json.loads(status or "{}").get("webhook") or {}).get("delivery") or {}


def received(broker: Any, name: str, count: int) -> list[Message]:
    """Waits for `count` different events, and returns the first delivery of each."""
    def first_deliveries() -> list[Message] | None:
        first: dict[str, Message] = {}
        for message in broker.messages(name):
            first.setdefault(message.id, message)
        return list(first.values()) if len(first) >= count else None

    return list(wait(f"{count} events of {name}", first_deliveries))


def record(message: Message) -> dict[str, Any]:
    return dict(message.body["Records"][0])


def etags_by_key(messages: list[Message]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for message in messages:
        assert record(message)["responseElements"]["x-amz-id-2"] == message.id
        written = record(message)["s3"]["object"]
        found.setdefault(written["key"], []).append(written["eTag"])
    return found


class Writer:
    """Overwrites a few keys, and remembers the ETags of each in order."""

    def __init__(self, store: Store, bucket: str) -> None:
        self.store, self.bucket, self.count = store, bucket, 0
        self.etags: dict[str, list[str]] = {}

    def write(self, count: int = 20) -> None:
        for _ in range(count):
            self.count += 1
            key = f"k{self.count % 7}"
            response = self.store.s3.put_object(Bucket=self.bucket, Key=key, Body=str(self.count))
            self.etags.setdefault(key, []).append(response["ETag"].strip('"'))

    def check(self, broker: Any) -> list[Message]:
        """Each write has its event, and the first deliveries of each key are in order."""
        messages = received(broker, self.bucket, self.count)
        assert etags_by_key(messages) == self.etags
        return messages
