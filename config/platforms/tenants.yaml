# A shared cluster with one tenant, of docs/run/tenants.md.
owner: platform

users:
  shop:
    password: ${env:SHOP_PASSWORD}
    quotas: {producer_byte_rate: 10000000, consumer_byte_rate: 20000000}
    acls:
      - {resource: topic, name: shop., pattern: prefixed, operations: [All]}
      - {resource: group, name: shop., pattern: prefixed, operations: [All]}
      - {resource: transactionalId, name: shop., pattern: prefixed, operations: [All]}

tenants:
  shop.: {disk: 1M, partitions: 4}

rules:
  # Deleted segments no longer count for their tenant, so they must leave the disk soon.
  tidy: file.delete.delay.ms <= 60000
