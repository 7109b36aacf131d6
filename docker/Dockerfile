# Compiles Holdfast and builds its image: docker build -f docker/Dockerfile -t holdfast .
FROM rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends python3
WORKDIR /holdfast
COPY . .
RUN packaging/notices.py target/dist/third-party-licenses
RUN cargo build --profile dist --locked --no-default-features --bin holdfast && strip target/dist/holdfast

FROM debian:bookworm-slim
# ca-certificates is for HTTPS to other servers, curl is for health checks, and the others are for docker/prepare.
RUN apt-get update && apt-get install --yes --no-install-recommends acl ca-certificates curl opendoas openssl \
    && rm -rf /var/lib/apt/lists/*
RUN groupadd --gid 10001 holdfast \
    && useradd --uid 10001 --gid holdfast --home-dir /data --no-create-home --shell /usr/sbin/nologin holdfast \
    && install --directory --owner=holdfast --group=holdfast --mode=1777 /data \
    && chmod 0711 /root \
    && install --directory --mode=1777 /run/holdfast \
    && echo 'permit nopass nolog holdfast as root cmd /usr/local/libexec/holdfast-prepare' >/etc/doas.conf \
    && ln -s holdfast /usr/local/sbin/mkdir \
    && ln -s ../sbin/holdfast /usr/local/bin/holdfast \
    && for name in minio mc docker-entrypoint.sh; do ln -s /usr/local/sbin/holdfast "/usr/bin/$name"; done
COPY docker/entrypoint /usr/local/sbin/holdfast
COPY docker/prepare /usr/local/libexec/holdfast-prepare
# Not in PATH: a server that skipped the entry point could still use doas.
COPY --from=build /holdfast/target/dist/holdfast /usr/local/libexec/holdfast
COPY LICENSE /usr/share/doc/holdfast/LICENSE
COPY --from=build /holdfast/target/dist/third-party-licenses /usr/share/doc/holdfast/third-party-licenses
# A number, because a kubelet can't check runAsNonRoot against a name.
USER 10001
# Loopback is not reachable from outside a container. Admin requests from outside need a signature.
ENV HOLDFAST_DATA=/data \
    HOLDFAST_LISTEN=0.0.0.0:9000 \
    HOLDFAST_ADMIN_LISTEN=0.0.0.0:9001
VOLUME /data
EXPOSE 9000 9001
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 CMD ["holdfast", "admin", "ready"]
# Requests in flight get 30 seconds: give `docker stop` a little more than that.
STOPSIGNAL SIGTERM
ENTRYPOINT ["holdfast"]
# `serve`, unless MinIO's credentials are set.
CMD ["default"]
