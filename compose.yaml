# A dfs node in a container; see docs/other-installations.md. Only the first start needs DFS_START:
#   DFS_START=init docker compose up -d --wait              creates a new cluster
#   DFS_START='join dfs1-…' docker compose up -d --wait     joins a cluster
# Do not write it into a file: without it, an empty volume is an error instead of the start of a second cluster.
name: dfs
services:
  dfs:
    image: localhost/dfs
    pull_policy: never
    build:
      context: .
      dockerfile: Containerfile
    command: ${DFS_START:-node}
    network_mode: host # the node announces this machine's addresses, and finds other nodes by mDNS
    volumes:
      - data:/data
    restart: unless-stopped
    stop_grace_period: 1m
    init: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
volumes:
  data:
