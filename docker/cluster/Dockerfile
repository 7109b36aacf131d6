# What a cluster needs beside Holdfast: the targets `balancer`, `prometheus`, `etcd` and `database`.

# The Debian 12 image in which pip downloads Patroni. Name your own if pip needs a mirror or a private authority.
ARG PIP_IMAGE=debian:bookworm-slim

FROM debian:bookworm-slim AS base
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
# The same user everywhere, so that `setup` can give it the volumes.
RUN groupadd --gid 10001 cluster \
    && useradd --uid 10001 --gid cluster --home-dir /data --no-create-home --shell /usr/sbin/nologin cluster \
    && install --directory --owner=cluster --group=cluster --mode=0700 /data

FROM base AS balancer
RUN apt-get update && apt-get install --yes --no-install-recommends haproxy && rm -rf /var/lib/apt/lists/*
USER 10001
HEALTHCHECK --interval=10s --timeout=5s CMD ["bash", "-c", "</dev/tcp/127.0.0.1/9000"]
CMD ["haproxy", "-W", "-f", "/cluster/haproxy.cfg"]

FROM base AS prometheus
RUN apt-get update && apt-get install --yes --no-install-recommends prometheus && rm -rf /var/lib/apt/lists/*
USER 10001
VOLUME /data
HEALTHCHECK --interval=10s --timeout=5s CMD ["promtool", "query", "instant", "http://127.0.0.1:9090", "up"]
CMD ["prometheus", "--config.file=/cluster/monitoring/prometheus.yaml", "--storage.tsdb.path=/data/prometheus"]

FROM base AS etcd
RUN apt-get update && apt-get install --yes --no-install-recommends etcd-client etcd-server \
    && rm -rf /var/lib/apt/lists/*
USER 10001
VOLUME /data
HEALTHCHECK --interval=10s --timeout=5s CMD ["env", "ETCDCTL_API=3", "etcdctl", "endpoint", "health"]

FROM $PIP_IMAGE AS patroni
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv \
    && python3 -m venv /opt/patroni \
    && /opt/patroni/bin/pip install --no-cache-dir 'patroni[etcd3,psycopg2-binary]==4.1.6'

FROM base AS database
# No server of the package's own: Patroni makes it.
RUN mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
    && apt-get update && apt-get install --yes --no-install-recommends libnss-wrapper postgresql-15 python3 \
    && rm -rf /var/lib/apt/lists/*
COPY --from=patroni /opt/patroni /opt/patroni
# A dependency of PostgreSQL generates this unused certificate, and adds it to the trusted ones.
RUN find /etc/ssl \( -name "*snakeoil*" -o -lname "*snakeoil*" \) -delete
ENV PATH=/opt/patroni/bin:/usr/lib/postgresql/15/bin:$PATH
USER 10001
VOLUME /data
HEALTHCHECK --interval=3s --timeout=3s --start-period=60s --retries=10 CMD ["pg_isready", "--quiet", "--host=127.0.0.1"]
