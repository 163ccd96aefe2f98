# The cluster on the premises, of docs/join/hybrid.md. This file alone decides what leaves.
topics:
  profiles:
    partitions: 3
    config:
      <<: &pseudonyms
        masked.tags: CUSTOMER
        pseudonym.tags: CUSTOMER
        pseudonym.key.tag: CUSTOMER
        pseudonym.secret: customers-1
      cleanup.policy: compact
      masked.except: [value.customer, value.country]
  payments:
    partitions: 3
    config:
      <<: *pseudonyms
      masked.except: [value.customer, value.cents]

users:
  cloud:
    password: ${env:CLOUD_PASSWORD}
    acls:
      - {resource: topic, name: profiles, operations: [Read, DescribeConfigs]}
      - {resource: topic, name: payments, operations: [Read, DescribeConfigs]}

links:
  premises:
    config:
      bootstrap.servers: ${env:CLOUD_ADDRESS}
      mirror.offer.listener: CLIENTS
      mirror.offer.user: User:cloud
      security.protocol: SASL_SSL
      ssl.truststore.type: PEM
      ssl.truststore.location: ${env:CLOUD_AUTHORITY}
      sasl.mechanism: SCRAM-SHA-512
      sasl.jaas.config: >-
        org.apache.kafka.common.security.scram.ScramLoginModule required
        username="premises" password="${env:PREMISES_PASSWORD}";
