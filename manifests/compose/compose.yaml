# Two sites, fra and ams, on one machine. docs/getting-started/installation.md shows how to start and connect them.
name: isthmus

x-site: &site
  image: isthmus:0.4.0
  pull_policy: never    # load or build it first
  environment:
    ISTHMUS_ACCESS_KEY: admin
    ISTHMUS_SECRET_KEY: ${ISTHMUS_SECRET_KEY:?set it in the file .env, with at least 8 characters}
  healthcheck:
    # `isthmus status` would also fail while only the other site is down.
    test: [CMD, isthmus, peer, list]
    interval: 10s
    start_period: 10m
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 1m    # transfers get 30 seconds to finish

services:
  fra:
    <<: *site
    command: serve /data --name fra --address fra --bucket photos --replace-secret-key
    volumes: ["fra:/data"]
    ports:
      - 127.0.0.1:9000:9000    # S3
      - 127.0.0.1:9080:9080    # console
  ams:
    <<: *site
    # S3 has the same port inside and outside, because the console puts it into the links that it shares.
    command: serve /data --name ams --address ams --listen :9100 --replace-secret-key
    volumes: ["ams:/data"]
    ports:
      - 127.0.0.1:9100:9100
      - 127.0.0.1:9180:9080

volumes:
  fra:
  ams:
