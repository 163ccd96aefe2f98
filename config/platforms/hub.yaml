# The hub of docs/join/hub.md, with a link to each region.
links:
  eu:
    topics: [orders]
    config:
      bootstrap.servers: 127.0.0.1:9192
      mirror.topic.prefix: eu.
      <<: &archive
        mirror.schemas.enable: true
        mirror.sync.interval.ms: 2000
        mirror.topic.config.remote.storage.enable: true
        mirror.topic.config.retention.ms: -1
        mirror.topic.config.local.retention.ms: 86400000
        mirror.topic.config.iceberg.mode: schema
  us:
    topics: [orders]
    config:
      bootstrap.servers: 127.0.0.1:9292
      mirror.topic.prefix: us.
      <<: *archive
