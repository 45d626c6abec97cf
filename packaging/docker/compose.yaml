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
    CODIS_PRODUCT_AUTH: ${CODIS_AUTH:?set it to a password of your own}
    CODIS_SESSION_AUTH: ${CODIS_SESSION_AUTH:?set it to the password for clients}
    # For codis-admin.
    CODIS_META: meta:18080
    CODIS_AUTH: ${CODIS_AUTH}
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped

x-server: &server
  image: docker.io/valkey/valkey:9.1
  environment:
    REDISCLI_AUTH: ${CODIS_AUTH}
  # The password goes through standard input, because a command line is public. As \xNN, it can have any character.
  command:
    - sh
    - -c
    - |
      password=$$(printf %s "$$REDISCLI_AUTH" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')
      exec docker-entrypoint.sh valkey-server - <<END
      requirepass "$$password"
      masterauth "$$password"
      replica-announce-ip "$${HOSTNAME:-}"
      END
  restart: unless-stopped

services:
  proxy:
    <<: *codis
    command: codis-proxy --ncpu=1 --meta=meta:18080 --host-proxy=proxy:19000 --host-admin=proxy:11080
    # `docker compose up` returns when the groups exist. If they were changed by hand, the proxy starts anyway.
    depends_on:
      create: {condition: service_completed_successfully, required: false}
    ports: ["127.0.0.1:19000:19000"]
    volumes: ["proxy:/var/lib/codis"]
    # Docker's own profile forbids io_uring, with which the proxy is fastest.
    security_opt: ["no-new-privileges:true", "seccomp:../seccomp.json"]
    # 512 KB are needed per shard.
    ulimits: {memlock: 67108864, nofile: 65536}
    stop_grace_period: 30s

  meta:
    <<: *codis
    command: codis-meta --host-admin=meta:18080
    # `codis-admin import` spools in /tmp.
    volumes: ["meta:/var/lib/codis", /tmp]
    security_opt: ["no-new-privileges:true"]

  # Forms the groups, and exits.
  create:
    <<: *codis
    command: codis-admin --timeout=60 create server-1:6379 server-2:6379 server-3:6379 server-4:6379
      --replicas=1 --confirm
    depends_on: [meta, server-1, server-2, server-3, server-4]
    restart: "no"
    healthcheck: {disable: true}
    security_opt: ["no-new-privileges:true"]

  # docker compose run --rm restore backup restore --from file:///var/lib/codis/backups
  restore:
    <<: *codis
    profiles: [restore]
    image: codis-restore
    build:
      context: ../..
      dockerfile: packaging/docker/Dockerfile
      target: restore
      args: [CODIS_COMMIT]
    volumes: ["meta:/var/lib/codis:ro", /tmp]
    restart: "no"
    security_opt: ["no-new-privileges:true"]

  server-1: {<<: *server, hostname: server-1, volumes: ["server-1:/data"]}
  server-2: {<<: *server, hostname: server-2, volumes: ["server-2:/data"]}
  server-3: {<<: *server, hostname: server-3, volumes: ["server-3:/data"]}
  server-4: {<<: *server, hostname: server-4, volumes: ["server-4:/data"]}

volumes: {proxy: , meta: , server-1: , server-2: , server-3: , server-4: }
