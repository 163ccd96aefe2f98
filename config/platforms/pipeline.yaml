# The two users of a pipeline that keeps a cluster in git, of docs/run/apply.md.
owner: pipeline

users:
  # Runs `vltava plan` for each pull request. It can change nothing, and can read no topic but the state topic.
  review:
    password: ${env:REVIEW_PASSWORD}
    acls:
      - {resource: cluster, operations: [Describe, DescribeConfigs]}
      - {resource: topic, name: "*", operations: [Describe, DescribeConfigs]}
      - {resource: topic, name: _vltava_applied, operations: [Read]}

  # Runs `vltava apply` after each merge. Alter on the cluster is for passwords and ACLs, and AlterConfigs for quotas,
  # rules, tenants and links.
  deploy:
    password: ${env:DEPLOY_PASSWORD}
    acls:
      - {resource: cluster, operations: [Alter, AlterConfigs]}
      - {resource: topic, name: "*", operations: [Create, Alter, AlterConfigs]}
      - {resource: topic, name: _vltava_applied, operations: [Read, Write]}
