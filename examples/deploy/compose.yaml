# Three nodes that find each other through their service name. Pack Tsunagi first, as the Dockerfile describes.
#
#   export TSUNAGI_COOKIE=$(openssl rand -hex 20)
#   docker compose -f examples/deploy/compose.yaml up --build --scale app=3
#   curl "$(docker compose -f examples/deploy/compose.yaml port app 8080)"
services:
  app:
    build: .
    ports:
      # Replicas cannot share a host port, so Docker picks a free one for each.
      - "127.0.0.1::8080"
    environment:
      # Compose stops old containers before it starts new ones, so the store's directory must be on a volume.
      XDG_STATE_HOME: /data
      TSUNAGI_PEERS: app
      TSUNAGI_COOKIE: ${TSUNAGI_COOKIE:?the secret that all nodes share}
    volumes:
      - data:/data
    healthcheck:
      test:
        [
          "CMD",
          "node",
          "-e",
          "fetch('http://127.0.0.1:8080/ready').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))",
        ]
      interval: 5s
      start_period: 60s
    # node.leave() may need 25 s to hand over its data. The default is 10 s.
    stop_grace_period: 35s
    restart: unless-stopped

volumes:
  data:
