# The image of a dfs node. Run 'make packages FORMATS=archive' first; see docs/other-installations.md.
# The base needs a shell, glibc 2.28 or newer, and libstdc++. No step runs a program, so any machine can build for arm64.
ARG BASE=debian:stable-slim
FROM ${BASE}
ARG TARGETARCH

# Docker sets TARGETARCH only with BuildKit. Without it, the image gets the archive for the machine that built it.
ADD dist/dfs-linux${TARGETARCH:+-$TARGETARCH}.tar.gz /opt/
COPY tools/container/entrypoint /opt/dfs/bin/dfs-entrypoint
# This also creates /data with its owner, which a new volume inherits.
COPY --chown=1000:1000 tools/container/README /data/

ENV PATH=/opt/dfs/bin:/usr/local/bin:/usr/bin:/bin \
    LANG=C.UTF-8 \
    HOME=/data \
    DFS_HOME=/data \
    SSL_CERT_FILE=/opt/dfs/lib/cacert.pem
USER 1000:1000
VOLUME /data
EXPOSE 7420
HEALTHCHECK --interval=30s --timeout=20s --start-period=5m CMD ["dfs-core", "status", "--json"]
ENTRYPOINT ["dfs-entrypoint"]
CMD ["node"]
