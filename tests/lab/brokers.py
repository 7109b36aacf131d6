"""Message brokers on this machine, each with a consumer of its makers: Debian's NATS server, and librdkafka's mock of Kafka.

The mock has a process of its own, so that a test can freeze it.
"""

import asyncio
import ctypes
import json
import os
import pathlib
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from .host import ROOT, free_port, listens, wait
from .store import Store

NATS_SERVER = ROOT / "target/nats/usr/sbin/nats-server"


class Message(NamedTuple):
    """`key` and `partition` are Kafka's."""

    id: str
    body: dict[str, Any]
    key: str = ""
    partition: int = 0


class Nats:
    """A server with JetStream, which ends with `store`. `client` has the options of its consumer."""

    def __init__(self, store: Store, config: str = "", **client: Any) -> None:
        self.store, self.port, self.client = store, free_port(), client
        self.address, self.name = f"127.0.0.1:{self.port}", f"nats-{self.port}"
        (store.folder / f"{self.name}.conf").write_text(f'listen: "{self.address}"\njetstream {{ store_dir: "{self.name}" }}\n{config}')
        self.start()

    def start(self) -> None:
        self.process = self.store.run(self.name, NATS_SERVER, "-c", f"{self.name}.conf")
        wait("NATS", lambda: listens(self.port))

    def jetstream(self, use: Callable[[Any], Awaitable[Any]]) -> Any:
        import nats

        async def session() -> Any:
            connection = await nats.connect(f"nats://{self.address}", allow_reconnect=False, **self.client)
            try:
                return await use(connection.jetstream(timeout=60))
            finally:
                await connection.close()

        return asyncio.run(session())

    def create(self, name: str, **options: Any) -> str:
        """Creates a stream with one subject of the same name, and returns a webhook's URL for it."""
        self.jetstream(lambda it: it.add_stream(name=name, subjects=[name], **options))
        return f"nats://{self.address}/{name}"

    def count(self, name: str) -> int:
        return int(self.jetstream(lambda it: it.stream_info(name)).state.messages)

    def messages(self, name: str) -> list[Message]:
        async def read(jetstream: Any) -> list[Message]:
            count = (await jetstream.stream_info(name)).state.messages
            consumer = await jetstream.subscribe(name, ordered_consumer=True)
            found = [await consumer.next_msg(timeout=60) for _ in range(count)]
            return [Message((it.headers or {}).get("Nats-Msg-Id", ""), json.loads(it.data)) for it in found]

        return list(self.jetstream(read))


class MockKafka:
    """Three brokers in one process, which ends with `store`. Each topic has `PARTITIONS` partitions. `client` has the options of its consumer."""

    PARTITIONS = 4

    def __init__(self, store: Store) -> None:
        program = f"import sys; sys.path.insert(0, {str(ROOT / 'tests')!r}); import lab.brokers; lab.brokers.run_mock()"
        self.process = store.run("kafka", sys.executable, "-c", program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.address = self.process.stdout.readline().strip()
        self.client: dict[str, str] = {}

    def call(self, function: str, *arguments: str | int) -> None:
        """Calls `rd_kafka_mock_FUNCTION`."""
        print(json.dumps([function, *arguments]), file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "0\n", function

    def create(self, name: str) -> str:
        """Creates a topic, and returns a webhook's URL for it."""
        self.call("topic_create", name, self.PARTITIONS, 3)
        return f"kafka://{self.address}/{name}"

    def lead(self, name: str, broker: int) -> None:
        for partition in range(self.PARTITIONS):
            self.call("partition_set_leader", name, partition, broker)

    def messages(self, name: str) -> list[Message]:
        from confluent_kafka import (
            OFFSET_BEGINNING,
            Consumer,
            KafkaError,
            TopicPartition,
        )

        consumer = Consumer({"bootstrap.servers": self.address, "group.id": "test", "enable.auto.commit": False,
                             "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10, **self.client})
        consumer.assign([TopicPartition(name, it, OFFSET_BEGINNING) for it in range(self.PARTITIONS)])
        found, ended = [], set()
        while len(ended) < self.PARTITIONS:
            it = consumer.poll(60)
            if it.error():
                assert it.error().code() == KafkaError._PARTITION_EOF, it.error()
                ended.add(it.partition())
            else:
                found.append(Message(dict(it.headers())["holdfast-event-id"].decode(), json.loads(it.value()), it.key().decode(), it.partition()))
        consumer.close()
        return found


def freeze(broker: Nats | MockKafka) -> None:
    broker.process.send_signal(signal.SIGSTOP)
    os.waitpid(broker.process.pid, os.WUNTRACED)


def thaw(broker: Nats | MockKafka) -> None:
    broker.process.send_signal(signal.SIGCONT)


def run_mock() -> None:
    """Prints the brokers' addresses. Each line of input is a call, whose result is printed."""
    import confluent_kafka

    libraries = pathlib.Path(confluent_kafka.__file__).parents[1] / "confluent_kafka.libs"
    library = ctypes.CDLL(str(next(libraries.glob("librdkafka*"))))
    library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    library.rd_kafka_mock_broker_set_host_port.restype = None
    client = ctypes.c_void_p(library.rd_kafka_new(0, None, ctypes.create_string_buffer(512), ctypes.c_size_t(512)))
    cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(client, 3))
    print(library.rd_kafka_mock_cluster_bootstraps(cluster).decode(), flush=True)
    for function, *arguments in map(json.loads, sys.stdin):
        arguments = [it.encode() if isinstance(it, str) else it for it in arguments]
        print(getattr(library, f"rd_kafka_mock_{function}")(cluster, *arguments) or 0, flush=True)
