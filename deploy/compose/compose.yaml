# A cluster of three nodes and two agents on one machine. See docs/guides/compose.md.
#
# The services init, setup-*, join-tokens and samples run at every `up` and then exit. They skip
# finished work, so another `up` completes an interrupted start. In their scripts, $$ is the
# shell's $.
#
# Only the first service that uses an image builds it, because parallel builds of one tag can fail.

x-restricted: &restricted
  pull_policy: never  # no registry has the images
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-setup: &setup
  <<: *restricted
  image: nodelink
  network_mode: none
  depends_on: {init: {condition: service_completed_successfully}}
  command:
    - sh
    - -ec
    - |
      if [ ! -e /etc/nodelink/nodelinkd.conf ]; then
          # With their original node files, two empty nodes would form a new, empty cluster.
          if [ -e "$$NODE.used" ]; then
              echo "$$NODE has lost its configuration volume; replace the node" \
                  "(docs/guides/compose.md), or delete the cluster with 'down -v'" >&2
              exit 1
          fi
          nodelinkd setup "demo/$$NODE.node" --no-start
      fi
      touch "$$NODE.used"

x-node: &node
  <<: *restricted
  image: nodelinkd
  restart: unless-stopped
  stop_grace_period: 30s  # longer than drain-notice plus drain-timeout
  env_file: node.env

x-agent: &agent
  image: nodelink-agent
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 90s  # commands get up to 75 s to end
  depends_on:
    join-tokens: {condition: service_completed_successfully}
    # The agents stop before the nodes, so that they can report their last results.
    n1: {condition: service_started}
    n2: {condition: service_started}
    n3: {condition: service_started}
  command:
    - sh
    - -ec
    - |
      token=/etc/nodelink/join.token
      if [ -e $$token ]; then
          nodelink-agent join n1,n2,n3 --token-file $$token --wait 10m --no-start
          rm $$token*
      fi
      exec nodelink-agent --config /etc/nodelink/agent.conf

services:
  # Creates the CA, the secrets, the node files and a certificate for https://localhost.
  init:
    <<: *restricted
    image: nodelink
    build: {context: ../.., target: nodelink}
    network_mode: none
    volumes: ["admin:/home/nodelink", "web:/mnt"]
    command:
      - sh
      - -ec
      - |
        if [ ! -e .config/nodelink/clusters/demo ]; then
            if [ -e /mnt/tls ]; then
                echo "the volume admin is empty, but the cluster already exists;" \
                    "restore that volume, or delete the cluster with 'down -v'" >&2
                exit 1
            fi
            touch samples.wanted
            nodelinkd init --name demo --node n1=n1:7001:7000:7002 \
                --node n2=n2:7001:7000:7012 --node n3=n3:7001:7000:7022 >/dev/null
        fi
        if [ ! -e /mnt/tls ]; then
            mkdir -p /mnt/new
            nodelink cert issue web localhost --ca demo/ca.pem --ca-key demo/ca.key \
                --days 825 --dir /mnt/new --replace >/dev/null
            mv /mnt/new /mnt/tls
        fi

  setup-n1:
    <<: *setup
    environment: {NODE: n1}
    volumes: ["admin:/home/nodelink", "n1-config:/etc/nodelink", "n1-data:/var/lib"]
  setup-n2:
    <<: *setup
    environment: {NODE: n2}
    volumes: ["admin:/home/nodelink", "n2-config:/etc/nodelink", "n2-data:/var/lib"]
  setup-n3:
    <<: *setup
    environment: {NODE: n3}
    volumes: ["admin:/home/nodelink", "n3-config:/etc/nodelink", "n3-data:/var/lib"]

  # A node has the same HTTP port inside and outside, because it tells browsers that port.
  n1:
    <<: *node
    build: {context: ../.., target: nodelinkd}
    depends_on: {setup-n1: {condition: service_completed_successfully}}
    ports: ["127.0.0.1:7002:7002"]
    volumes: ["web:/mnt:ro", "n1-config:/etc/nodelink", "n1-data:/var/lib"]
  n2:
    <<: *node
    depends_on: {setup-n2: {condition: service_completed_successfully}}
    ports: ["127.0.0.1:7012:7012"]
    volumes: ["web:/mnt:ro", "n2-config:/etc/nodelink", "n2-data:/var/lib"]
  n3:
    <<: *node
    depends_on: {setup-n3: {condition: service_completed_successfully}}
    ports: ["127.0.0.1:7022:7022"]
    volumes: ["web:/mnt:ro", "n3-config:/etc/nodelink", "n3-data:/var/lib"]

  # Gives a single-use token to each agent that has not joined. Root owns the agents' volumes.
  join-tokens:
    <<: *restricted
    image: nodelink
    user: root
    cap_add: [DAC_OVERRIDE]
    depends_on: [n1, n2, n3]
    environment: {HOME: /home/nodelink}
    volumes: ["admin:/home/nodelink:ro", "a1-config:/agents/a1", "a2-config:/agents/a2"]
    command:
      - sh
      - -ec
      - |
        for dir in /agents/*; do
            [ ! -e "$$dir/agent.conf" ] || continue
            nodelink status --wait quorum --timeout 5m >/dev/null
            new=$$(mktemp "$$dir/join.token.XXXXXX")
            # The request can fail if the starting nodes change their leader.
            attempts=0
            until nodelink agent join-token --label role=web >"$$new"; do
                [ $$((attempts += 1)) -lt 150 ] || exit 1
                sleep 2
            done
            mv -T "$$new" "$$dir/join.token"
        done

  # Gives a new cluster a job and a schedule. It does so once, so that later changes remain.
  samples:
    <<: *restricted
    image: nodelink
    depends_on: [a1, a2]
    volumes: ["admin:/home/nodelink"]
    environment:
      SAMPLES: |
        jobs:
          - name: deploy
            about: Pretend to deploy a version, one host at a time
            selection: role=web
            parameters:
              - {name: version, default: "1.0"}
            cmd: sleep 3; echo "version $$NODELINK_PARAM_VERSION" | tee /tmp/deployed
            batches: [1]
            stop_after: 1
            verify: {cmd: test -s /tmp/deployed}
        schedules:
          - name: disk-space
            cron: "*/5 * * * *"
            selection: role=web
            spec: {cmd: df -h /}
    command:
      - sh
      - -ec
      - |
        if [ -e samples.wanted ]; then
            # The schedule would fail if it were due before its hosts have joined.
            echo "Waiting for both agents to connect"
            until [ "$$(nodelink agent list 2>/dev/null | grep -cw connected)" -ge 2 ]; do
                sleep 1
            done
            printf %s "$$SAMPLES" | nodelink apply -f - --timeout 5m
            rm samples.wanted
        fi
        echo "To sign in to the web UI, run: docker compose exec admin nodelink ui --print"

  # An agent joins under its host name. Its volumes keep that identity for a new container.
  a1:
    <<: *agent
    build: {context: ../.., target: nodelink-agent}
    hostname: a1
    volumes: ["a1-config:/etc/nodelink", "a1-data:/var/lib/nodelink-agent"]
  a2:
    <<: *agent
    hostname: a2
    volumes: ["a2-config:/etc/nodelink", "a2-data:/var/lib/nodelink-agent"]

  # The administrator's machine, for `docker compose exec admin nodelink ...`.
  admin:
    <<: *restricted
    image: nodelink
    restart: unless-stopped
    depends_on: {init: {condition: service_completed_successfully}}
    volumes: ["admin:/home/nodelink"]
    tmpfs: [/tmp]
    command: [sleep, infinity]

volumes:
  admin:
  web:
  n1-config:
  n1-data:
  n2-config:
  n2-data:
  n3-config:
  n3-data:
  a1-config:
  a1-data:
  a2-config:
  a2-data:
