# A product on one machine, to try it or to develop with: a proxy, a metadata group of one member, and two groups of
# servers, a master and a replica each. docs/operating/install.md says how to start it.
name: codis

x-codis: &codis
  image: codis
  build:
    context: ../..
    dockerfile: packaging/docker/Dockerfile
    args: [CODIS_COMMIT]
  environment:
    CODIS_META: meta:18080
    CODIS_AUTH: ${CODIS_AUTH:?set it to a password of your own}
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped

x-server: &server
  image: docker.io/valkey/valkey:8.1
  command: valkey-server --requirepass ${CODIS_AUTH} --masterauth ${CODIS_AUTH}
  restart: unless-stopped

services:
  proxy:
    <<: *codis
    command: codis-proxy --ncpu=1 --meta=meta:18080 --host-proxy=proxy:19000 --host-admin=proxy:11080
      --product_auth=${CODIS_AUTH}
    # Clients need no password: only this machine reaches the port.
    ports: ["127.0.0.1:19000:19000"]
    volumes: ["proxy:/var/lib/codis"]
    # Docker's own profile forbids io_uring, with which the proxy is fastest.
    security_opt: ["no-new-privileges:true", "seccomp:../seccomp.json"]
    # 512 KB are needed per shard.
    ulimits: {memlock: 67108864, nofile: 65536}
    stop_grace_period: 30s

  meta:
    <<: *codis
    command: codis-meta --host-admin=meta:18080 --product_auth=${CODIS_AUTH}
    volumes: ["meta:/var/lib/codis"]
    security_opt: ["no-new-privileges:true"]

  server-1: {<<: *server, volumes: ["server-1:/data"]}
  server-2: {<<: *server, volumes: ["server-2:/data"]}
  server-3: {<<: *server, volumes: ["server-3:/data"]}
  server-4: {<<: *server, volumes: ["server-4:/data"]}

volumes: {proxy: , meta: , server-1: , server-2: , server-3: , server-4: }
