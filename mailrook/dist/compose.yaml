# A three-node test cluster that is set up by hand. For new deployments, use the files in deploy/compose.
#
#   docker compose run --rm node1 setup --cluster --account alice@example.org
#   docker compose up -d --wait node1
#   docker compose exec -T node1 mailrook node token | docker compose run --rm -T node2 setup --join -
#   docker compose exec -T node1 mailrook node token | docker compose run --rm -T node3 setup --join -
#   docker compose up -d --wait
name: mailrook

x-node: &node
  image: mailrook
  build:
    context: ../..
    dockerfile: mailrook/dist/Containerfile
  restart: unless-stopped
  # Time for a node to transfer leadership of its shards and close its sessions.
  stop_grace_period: 2m
  # A node sizes its caches from this limit. Remove it if the node has the machine to itself.
  mem_limit: 2g
  # Lets an unprivileged user bind ports below 1024. Docker sets this by default; Podman does not.
  sysctls:
    net.ipv4.ip_unprivileged_port_start: 0
  ulimits:
    nofile: 262144
  configs:
    - source: mailrook.toml
      target: /etc/mailrook/mailrook.toml

services:
  node1:
    <<: *node
    hostname: node1.example.org
    networks: { default: { aliases: [node1.example.org] } }
    volumes: ["node1:/var/lib/mailrook", "tls1:/etc/mailrook/tls"]
    ports: ["25:25", "465:465", "587:587", "993:993"]
  node2:
    <<: *node
    hostname: node2.example.org
    networks: { default: { aliases: [node2.example.org] } }
    volumes: ["node2:/var/lib/mailrook", "tls2:/etc/mailrook/tls"]
    ports: ["2025:25", "2465:465", "2587:587", "2993:993"]
  node3:
    <<: *node
    hostname: node3.example.org
    networks: { default: { aliases: [node3.example.org] } }
    volumes: ["node3:/var/lib/mailrook", "tls3:/etc/mailrook/tls"]
    ports: ["3025:25", "3465:465", "3587:587", "3993:993"]

volumes: { node1: {}, node2: {}, node3: {}, tls1: {}, tls2: {}, tls3: {} }

configs:
  # Shared by all nodes; each takes its name from `hostname` above. `docker compose run --rm node1 config example` shows all settings.
  mailrook.toml:
    file: compose.toml
