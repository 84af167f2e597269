# One server. See docs/guides/operations/containers.md.
name: mailrook-server

services:
  mailrook:
    image: mailrook
    # No image is published, so a registry's image of this name would be a stranger's.
    pull_policy: never
    build: { context: ../../.., dockerfile: mailrook/dist/Containerfile }
    environment:
      # Not `hostname:`, for which Docker's DNS would answer with the container's private address.
      MAILROOK__HOSTNAME: ${MAIL_HOST:?put the DNS name of this machine in .env, such as MAIL_HOST=mail.example.org}
    # Any setting can be given in .env, such as MAILROOK__LOG__FORMAT=json.
    env_file: [{ path: .env, required: false }]
    ports:
      - "25:25" # SMTP
      - "80:80" # ACME
      - "110:110" # POP3
      - "143:143" # IMAP
      - "443:443" # webmail, JMAP
      - "465:465" # submission with TLS
      - "587:587" # submission
      - "993:993" # IMAP with TLS
      - "995:995" # POP3 with TLS
      - "4190:4190" # ManageSieve
    volumes:
      - data:/var/lib/mailrook
      # The whole directory, so that the server sees replaced certificates and secrets.
      - ./config:/etc/mailrook:ro,z
    restart: unless-stopped
    # By default, Docker never rotates the log. Podman refuses the driver `local`, which would.
    logging: { driver: json-file, options: { max-size: 20m, max-file: "5" } }
    # Time to finish deliveries.
    stop_grace_period: 2m
    # The server sizes its caches from this limit. The minimum is 512m.
    mem_limit: ${MAIL_MEMORY:-2g}
    ulimits: { nofile: 262144 }
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    # Lets an unprivileged user bind ports below 1024. Docker sets this by default; Podman does not.
    sysctls:
      net.ipv4.ip_unprivileged_port_start: 0

networks:
  # Otherwise Docker hides the addresses of IPv6 clients, and their mail fails SPF.
  default: { enable_ipv6: true }

volumes: { data: {} }
