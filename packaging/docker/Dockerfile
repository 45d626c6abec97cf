# All programs in one image. docs/operating/install.md says how to run it.
#
#   docker build -t codis --build-arg CODIS_COMMIT="$(git rev-parse HEAD)" -f packaging/docker/Dockerfile .
ARG SERVER_IMAGE=docker.io/valkey/valkey:9.1
FROM docker.io/library/rust:1-bookworm AS build
WORKDIR /src
COPY . .
# The context has no .git, so the commit that the programs show has to be passed in.
ARG CODIS_COMMIT
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    CARGO_PROFILE_RELEASE_LTO=fat cargo build --release --locked \
    --bin codis-proxy --bin codis-meta --bin codis-fe --bin codis-admin --bin codis-loadtest \
    && mkdir /programs \
    && cd target/release \
    && cp codis-proxy codis-meta codis-fe codis-admin codis-loadtest /programs/ \
    && ln -s codis-meta /programs/codis-dashboard

# For `codis-admin backup restore`, which needs a server to replay writes: --target restore.
FROM $SERVER_IMAGE AS restore
COPY --from=build /programs/codis-admin /usr/local/bin/
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
USER 10001:10001
ENTRYPOINT ["codis-admin"]

FROM docker.io/library/debian:bookworm-slim
RUN groupadd --gid 10001 codis \
    && useradd --uid 10001 --gid codis --home-dir /var/lib/codis --shell /usr/sbin/nologin codis \
    && install -d -o codis -g codis -m 700 /var/lib/codis
COPY --from=build /programs/ /usr/local/bin/
# For backups to S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --chmod=755 packaging/docker/healthy /usr/local/bin/

# With the default settings, nothing else is written: the root can be read-only.
# data_dir is relative to here unless it is absolute.
VOLUME /var/lib/codis
WORKDIR /var/lib/codis
USER 10001:10001
# Clients, the proxy's admin pages, the metadata group.
EXPOSE 19000 11080 18080
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["healthy"]
CMD ["codis-proxy"]
