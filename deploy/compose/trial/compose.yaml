# Three nodes on one machine, reachable only from it. See docs/guides/operations/containers.md.
#
#   docker compose up --wait
#   docker compose exec node1 cat /etc/mailrook/secrets/alice    # the password of alice@example.test
#   docker compose down --volumes                                # deletes all mail
name: mailrook-trial

x-container: &container
  image: mailrook
  # No image is published, so a registry's image of this name would be a stranger's.
  pull_policy: never
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-node: &node
  <<: *container
  depends_on:
    secrets: { condition: service_completed_successfully }
  restart: unless-stopped
  # Time to transfer leaderships and finish deliveries.
  stop_grace_period: 2m
  # A node sizes its caches from this limit, which is the minimum.
  mem_limit: 512m
  # Lets an unprivileged user bind ports below 1024. Docker sets this by default; Podman does not.
  sysctls:
    net.ipv4.ip_unprivileged_port_start: 0
  configs:
    - { source: settings, target: /etc/mailrook/mailrook.toml }
    - { source: site, target: /etc/mailrook/site.toml }

services:
  secrets:
    <<: *container
    build: { context: ../../.., dockerfile: mailrook/dist/Containerfile }
    entrypoint: [sh, /etc/mailrook/secrets.sh]
    healthcheck: { disable: true }
    configs: [{ source: secrets-script, target: /etc/mailrook/secrets.sh }]
    volumes: ["secrets:/etc/mailrook/secrets"]
  node1:
    <<: *node
    hostname: node1.example.test
    networks: { default: { aliases: [node1.example.test] } }
    volumes: ["node1:/var/lib/mailrook", "secrets:/etc/mailrook/secrets:ro"]
    ports: ["127.0.0.1:1025:25", "127.0.0.1:1443:443", "127.0.0.1:1465:465", "127.0.0.1:1993:993"]
  node2:
    <<: *node
    hostname: node2.example.test
    networks: { default: { aliases: [node2.example.test] } }
    volumes: ["node2:/var/lib/mailrook", "secrets:/etc/mailrook/secrets:ro"]
    ports: ["127.0.0.1:2025:25", "127.0.0.1:2443:443", "127.0.0.1:2465:465", "127.0.0.1:2993:993"]
  node3:
    <<: *node
    hostname: node3.example.test
    networks: { default: { aliases: [node3.example.test] } }
    volumes: ["node3:/var/lib/mailrook", "secrets:/etc/mailrook/secrets:ro"]
    ports: ["127.0.0.1:3025:25", "127.0.0.1:3443:443", "127.0.0.1:3465:465", "127.0.0.1:3993:993"]
    # The hook waits for the cluster, so this node starts last.
    depends_on: [node1, node2]
    post_start:
      - command: [mailrook, apply, --wait, 5m, /etc/mailrook/site.toml]

volumes: { node1: {}, node2: {}, node3: {}, secrets: {} }

configs:
  settings: { file: mailrook.toml }
  site: { file: site.toml }
  secrets-script: { file: secrets.sh }
