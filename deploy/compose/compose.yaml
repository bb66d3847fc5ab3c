# Three nodes and a worker on one machine, with TLS and authentication. Run `make release` and
# ./setup.sh first. See docs/compose.md.
name: fairlane

x-container: &container
  build: ../../bin/release
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

x-node: &node
  <<: *container
  stop_grace_period: 30s
  secrets: [ca.pem, node.pem, node.key, gossip.keys, admin.key]
  environment:
    FAIRLANE_LISTEN: 0.0.0.0:7171
    FAIRLANE_RAFT: 0.0.0.0:7172
    FAIRLANE_JOIN: node1:7171,node2:7171,node3:7171
    FAIRLANE_BOOTSTRAP_EXPECT: "3"
    FAIRLANE_REPAIR: auto
    FAIRLANE_TLS_CA: /run/secrets/ca.pem
    FAIRLANE_TLS_CERT: /run/secrets/node.pem
    FAIRLANE_TLS_KEY: /run/secrets/node.key
    FAIRLANE_GOSSIP_KEYS: /run/secrets/gossip.keys
    FAIRLANE_INITIAL_ADMIN_KEY_FILE: /run/secrets/admin.key
  healthcheck:
    test: [CMD, fairlane, cluster, status, --self] # fails without a leader
    interval: 5s
    start_period: 5m

x-client: &client
  FAIRLANE_ENDPOINTS: node1:7171,node2:7171,node3:7171
  FAIRLANE_TLS_CA: /run/secrets/ca.pem

services:
  node1:
    <<: *node
    command: [server, "--advertise=node1:7171", "--raft-advertise=node1:7172"]
    volumes: ["node1:/var/lib/fairlane"]
    ports: ["127.0.0.1:7171:7171"]
  node2:
    <<: *node
    command: [server, "--advertise=node2:7171", "--raft-advertise=node2:7172"]
    volumes: ["node2:/var/lib/fairlane"]
    ports: ["127.0.0.1:7181:7171"]
  node3:
    <<: *node
    command: [server, "--advertise=node3:7171", "--raft-advertise=node3:7172"]
    volumes: ["node3:/var/lib/fairlane"]
    ports: ["127.0.0.1:7191:7171"]

  # Creates the API keys in secrets/keys.toml, and exits.
  keys:
    <<: *container
    restart: "no"
    command: [key, apply, /run/secrets/keys.toml, --yes, --timeout=1m]
    environment:
      <<: *client
      FAIRLANE_API_KEY_FILE: /run/secrets/admin.key
    secrets: [ca.pem, admin.key, keys.toml]
    depends_on:
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}

  # Replace the image and the command with your own.
  worker:
    <<: *container
    build: {context: ../../bin/release, target: worker}
    command: [work, "--lanes=default:16", --grace=30s, --kill-after=5s, --, sh, -c, sleep 1; cat]
    init: true
    stop_grace_period: 50s # longer than --grace and --kill-after together
    tmpfs: [/tmp]
    environment:
      <<: *client
      FAIRLANE_API_KEY_FILE: /run/secrets/worker.key
    secrets: [ca.pem, worker.key]
    depends_on:
      keys: {condition: service_completed_successfully}

  # The OpenAI-compatible API. It has no API key, because each request brings its own.
  gateway:
    <<: *container
    profiles: [gateway]
    command: [gateway, "--listen=0.0.0.0:7180", --queue=llm, --grace=30s]
    stop_grace_period: 40s # longer than --grace and the 5 s to cancel the remaining jobs
    environment: *client
    secrets: [ca.pem]
    ports: ["127.0.0.1:7180:7180"]

volumes:
  node1:
  node2:
  node3:

secrets:
  ca.pem: {file: secrets/tls/ca.pem}
  node.pem: {file: secrets/tls/node1.pem}
  node.key: {file: secrets/tls/node1.key}
  gossip.keys: {file: secrets/gossip.keys}
  admin.key: {file: secrets/admin.key}
  worker.key: {file: secrets/worker.key}
  keys.toml: {file: secrets/keys.toml}
