# The cluster in the cloud, of docs/join/hybrid.md. It takes whatever the premises let it read.
users:
  premises:
    password: ${env:PREMISES_PASSWORD}
  analyst:
    password: ${env:ANALYST_PASSWORD}
    acls:
      - {resource: topic, name: bank., pattern: prefixed, operations: [Read]}
      - {resource: group, name: "*", operations: [Read]}

links:
  premises:
    config:
      mirror.opened.by: User:premises
      security.protocol: SASL_SSL
      sasl.mechanism: SCRAM-SHA-512
      sasl.jaas.config: >-
        org.apache.kafka.common.security.scram.ScramLoginModule required
        username="cloud" password="${env:CLOUD_PASSWORD}";
      mirror.topic.prefix: bank.
      mirror.topics.include: .*
      mirror.schemas.enable: true
      mirror.sync.interval.ms: 2000
      # The records arrive masked, and must not be masked again.
      mirror.topic.properties.exclude: masked.tags
      mirror.topic.config.iceberg.mode: schema
