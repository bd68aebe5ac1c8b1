# The container images. `docker compose up --build` builds and starts them (docs/guides/compose.md).
#
# scripts/write-images defines the files of each layer. It reads the layers and settings of each
# image from the `FROM scratch` stages below, so both ways to build give the same images.

FROM debian:13 AS build
# Debian 13 has no GCC 16.
ENV CC=clang-22
WORKDIR /source
# The dependencies come first, so that a change of the source does not install them again.
COPY scripts/bootstrap scripts/build-raft scripts/fetch-npm scripts/
COPY scripts/raft scripts/raft
RUN scripts/bootstrap toolchain build
COPY . .
RUN COMPRESSION=gzip scripts/package --format image && \
    scripts/write-images --unpack build/packages/nodelink-images.tar /layers

FROM scratch AS nodelinkd
COPY --from=build /layers/base /
COPY --from=build /layers/nodelinkd /
USER 10001:10001
ENV PATH=/usr/local/bin:/usr/bin:/bin
ENTRYPOINT ["nodelinkd"]
CMD ["--config", "/etc/nodelink/nodelinkd.conf"]
# The node keeps renewed certificates in /var/lib/nodelinkd.tls, beside its data directory.
VOLUME /etc/nodelink /var/lib
EXPOSE 7000/tcp 7001/tcp 7002/tcp
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s --retries=3 \
    CMD ["nodelinkd", "ready", "/etc/nodelink/nodelinkd.conf"]

FROM scratch AS nodelink-agent
COPY --from=build /layers/base /
COPY --from=build /layers/shell /
COPY --from=build /layers/nodelink-agent /
ENV PATH=/usr/local/bin:/usr/bin:/bin NODELINK_AGENT_HTTP_LISTEN=127.0.0.1:7003
# tini reaps orphans and forwards signals.
ENTRYPOINT ["tini", "--"]
CMD ["nodelink-agent", "--config", "/etc/nodelink/agent.conf"]
WORKDIR /root
VOLUME /etc/nodelink /var/lib/nodelink-agent
# Commands end with their container. After SIGTERM, the agent would leave them running, and they
# would be killed without a result.
STOPSIGNAL SIGPWR
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s --retries=3 \
    CMD ["sh", "-c", "exec wget -q -Y off -O - \"http://$NODELINK_AGENT_HTTP_LISTEN/healthz\""]

FROM scratch AS nodelink
COPY --from=build /layers/base /
COPY --from=build /layers/nodelinkd /
COPY --from=build /layers/shell /
COPY --from=build /layers/nodelink /
USER 10001:10001
ENV PATH=/usr/local/bin:/usr/bin:/bin
ENTRYPOINT ["tini", "--"]
CMD ["nodelink", "--help"]
WORKDIR /home/nodelink
