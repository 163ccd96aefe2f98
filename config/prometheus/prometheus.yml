# How Prometheus finds the nodes, and the alert rules. A node answers where its metrics.prometheus.listener says.
global:
  scrape_interval: 30s

rule_files:
  - alerts.yml
  # - cruise-control.yml

scrape_configs:
  - job_name: vltava
    static_configs:
      - targets:
          - node1.example.com:9404
          - node2.example.com:9404
          - node3.example.com:9404
    # metric_relabel_configs:
    #   # Each node has a part of kafka_exporter's series. For dashboards that select one exporter by its instance:
    #   - source_labels: [__name__]
    #     regex: kafka_(consumergroup_.*|consumer_lag_millis|topic_.*|brokers|broker_info)
    #     target_label: instance
    #     replacement: vltava
    #   # Other exporters' names for partitions cost a fifth of the storage. Without their dashboards, leave them out:
    #   - source_labels: [__name__]
    #     regex: kminion_.*|kafka_burrow_.*|kafka_partition_latest_offset
    #     action: drop
