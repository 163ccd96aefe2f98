# Vltava's metrics under the names that Cruise Control's PrometheusMetricSampler asks for. See
# docs/reference/metrics.md.
groups:
  # Leave this group out if node_exporter runs on the brokers' hosts.
  - name: cruise-control-cpu
    rules:
      - record: node_cpu_seconds_total
        labels: {mode: idle}
        expr: time() - process_start_time_seconds - process_cpu_seconds_total / vltava_process_cores

  - name: cruise-control
    rules:
      - record: kafka_log_Log_Value
        labels: {name: Size}
        expr: kafka_log_log_size
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: BytesInPerSec}
        expr: rate(kafka_server_brokertopicmetrics_bytesin_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: BytesOutPerSec}
        expr: rate(kafka_server_brokertopicmetrics_bytesout_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: MessagesInPerSec}
        expr: rate(kafka_server_brokertopicmetrics_messagesin_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: TotalFetchRequestsPerSec}
        expr: rate(kafka_server_brokertopicmetrics_totalfetchrequests_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: TotalProduceRequestsPerSec}
        expr: rate(kafka_server_brokertopicmetrics_totalproducerequests_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: ReplicationBytesInPerSec}
        expr: rate(kafka_server_brokertopicmetrics_replicationbytesin_total[2m])
      - record: kafka_server_BrokerTopicMetrics_OneMinuteRate
        labels: {name: ReplicationBytesOutPerSec}
        expr: rate(kafka_server_brokertopicmetrics_replicationbytesout_total[2m])
      - record: kafka_network_RequestMetrics_OneMinuteRate
        labels: {name: RequestsPerSec}
        expr: rate(kafka_network_requestmetrics_requests_total[2m])
      - record: kafka_network_RequestChannel_Value
        labels: {name: RequestQueueSize}
        expr: kafka_network_requestchannel_requestqueuesize
      - record: kafka_network_RequestChannel_Value
        labels: {name: ResponseQueueSize}
        expr: kafka_network_requestchannel_responsequeuesize
      - record: kafka_server_KafkaRequestHandlerPool_OneMinuteRate
        labels: {name: RequestHandlerAvgIdlePercent}
        expr: kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent
      # There are no maxima: the highest quantile stands in for those of requests, and the mean for that of syncs.
      - record: kafka_network_RequestMetrics_Mean
        labels: {name: RequestQueueTimeMs}
        expr: >-
          increase(kafka_network_requestmetrics_requestqueuetimems_sum[5m])
          / clamp_min(increase(kafka_network_requestmetrics_requestqueuetimems_count[5m]), 1)
      - record: kafka_network_RequestMetrics_50thPercentile
        labels: {name: RequestQueueTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_requestqueuetimems{quantile="0.5"})
      - record: kafka_network_RequestMetrics_999thPercentile
        labels: {name: RequestQueueTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_requestqueuetimems{quantile="0.999"})
      - record: kafka_network_RequestMetrics_Max
        labels: {name: RequestQueueTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_requestqueuetimems{quantile="0.999"})
      - record: kafka_network_RequestMetrics_Mean
        labels: {name: LocalTimeMs}
        expr: >-
          increase(kafka_network_requestmetrics_localtimems_sum[5m])
          / clamp_min(increase(kafka_network_requestmetrics_localtimems_count[5m]), 1)
      - record: kafka_network_RequestMetrics_50thPercentile
        labels: {name: LocalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_localtimems{quantile="0.5"})
      - record: kafka_network_RequestMetrics_999thPercentile
        labels: {name: LocalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_localtimems{quantile="0.999"})
      - record: kafka_network_RequestMetrics_Max
        labels: {name: LocalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_localtimems{quantile="0.999"})
      - record: kafka_network_RequestMetrics_Mean
        labels: {name: TotalTimeMs}
        expr: >-
          increase(kafka_network_requestmetrics_totaltimems_sum[5m])
          / clamp_min(increase(kafka_network_requestmetrics_totaltimems_count[5m]), 1)
      - record: kafka_network_RequestMetrics_50thPercentile
        labels: {name: TotalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_totaltimems{quantile="0.5"})
      - record: kafka_network_RequestMetrics_999thPercentile
        labels: {name: TotalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_totaltimems{quantile="0.999"})
      - record: kafka_network_RequestMetrics_Max
        labels: {name: TotalTimeMs}
        expr: max without (quantile) (kafka_network_requestmetrics_totaltimems{quantile="0.999"})
      - record: kafka_log_LogFlushStats_OneMinuteRate
        labels: {name: LogFlushRateAndTimeMs}
        expr: rate(kafka_log_logflushstats_logflushrateandtimems_count[2m])
      - record: kafka_log_LogFlushStats_Mean
        labels: {name: LogFlushRateAndTimeMs}
        expr: >-
          increase(kafka_log_logflushstats_logflushrateandtimems_sum[5m])
          / clamp_min(increase(kafka_log_logflushstats_logflushrateandtimems_count[5m]), 1)
      - record: kafka_log_LogFlushStats_Max
        labels: {name: LogFlushRateAndTimeMs}
        expr: kafka_log_LogFlushStats_Mean
