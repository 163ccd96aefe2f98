# A cluster of three nodes for one machine, without logins. Clients connect to localhost:19092, and the console is at
# http://localhost:8080. Build the image first: docs/run/containers.md.
x-node: &node
  image: vltava
  stop_grace_period: 45s

x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: HOST://:9092,CONTROLLER://:9093,NODES://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTROLLER:PLAINTEXT,NODES:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: NODES
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: node1:9093,node2:9093,node3:9093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_LOG_FLUSH_INTERVAL_MESSAGES: 1
  KAFKA_UNDO_INITIAL_WINDOW_MS: 21600000

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:19092:9092", "127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:19092,CONTROLLER://node1:9093,NODES://node1:9094
      KAFKA_CONSOLE_LISTENER: 0.0.0.0:8080
  node2:
    <<: *node
    ports: ["127.0.0.1:29092:9092"]
    volumes: ["node2:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29092,CONTROLLER://node2:9093,NODES://node2:9094
  node3:
    <<: *node
    ports: ["127.0.0.1:39092:9092"]
    volumes: ["node3:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:39092,CONTROLLER://node3:9093,NODES://node3:9094

volumes:
  node1:
  node2:
  node3:
