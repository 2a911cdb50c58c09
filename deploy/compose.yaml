# One agent on this host: SWELL_TOKEN=... docker compose -f deploy/compose.yaml up -d
name: groundswell
services:
  agent:
    image: ${SWELL_IMAGE:-localhost/groundswell}
    # Add --component=web,db and --labels=zone=a here.
    command: [join, --run, --config=/var/lib/groundswell/agent.toml, --data=/var/lib/groundswell]
    environment:
      SWELL_TOKEN: ${SWELL_TOKEN:?run swell fleet token for one}
    # Peers, mDNS and the services' clients reach it at the host's own addresses.
    network_mode: host
    volumes:
      # On the host, `swell` and `--agent ssh://` find the socket at this path.
      - ${SWELL_DATA:-/var/lib/groundswell}:/var/lib/groundswell
    # After an update the new agent takes over its services' sockets.
    cap_add: [SYS_PTRACE]
    # Reaps the services that outlived an agent.
    init: true
    restart: unless-stopped
    stop_grace_period: 120s
    healthcheck:
      test: [CMD, swell, status]
      interval: 30s
