# Each alert of config/prometheus/alerts.yml fires when it should:
# `promtool test rules tests/clients/support/alerts.test.yml`.
rule_files:
  - ../../../config/prometheus/alerts.yml
evaluation_interval: 1m
tests:
  - name: everything is healthy
    interval: 1m
    input_series:
      - {series: 'up{job="vltava",instance="a"}', values: "1x60"}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="a"}', values: "1x60"}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="b"}', values: "0x60"}
      - {series: 'kafka_controller_kafkacontroller_fencedbrokercount{instance="a"}', values: "0x60"}
      - {series: 'vltava_log_dir_free_bytes{instance="a",log_dir="/d"}', values: "50x60"}
      - {series: 'vltava_log_dir_total_bytes{instance="a",log_dir="/d"}', values: "100x60"}
      # A certificate that lives for a day, on a node that warns only in its last hours.
      - {series: 'vltava_tls_certificate_expiry_timestamp_seconds{instance="a",listener="SSL"}', values: "88200x60"}
      - {series: 'vltava_conditions{instance="a",code="certificate-expires"}', values: "0x60"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 30m, exp_samples: []}

  - name: nothing is healthy
    interval: 1m
    input_series:
      - {series: 'up{job="vltava",instance="a"}', values: "0x60"}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="a"}', values: "0x60"}
      - {series: 'kafka_controller_kafkacontroller_fencedbrokercount{instance="a"}', values: "1x60"}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{instance="a"}', values: "4x60"}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{instance="a"}', values: "2x60"}
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{instance="a"}', values: "3x60"}
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{instance="a"}', values: "0x25 1x35"}
      - {series: 'vltava_log_dir_free_bytes{instance="a",log_dir="/d"}', values: "5x60"}
      - {series: 'vltava_log_dir_total_bytes{instance="a",log_dir="/d"}', values: "100x60"}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{instance="a"}', values: "1x60"}
      - {series: 'vltava_log_dir_hung{instance="a",log_dir="/d"}', values: "0x28 1 0x30"}
      - {series: 'kafka_consumergroup_group_max_lag_seconds{instance="a",group="g"}', values: "3600x60"}
      - {series: 'vltava_tls_certificate_expiry_timestamp_seconds{instance="a",listener="SSL"}', values: "88200x60"}
      - {series: 'vltava_actor_restarts_total{instance="a",supervisor="node"}', values: "0+1x60"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="VltavaActorsDie"}', value: 1}
          - {labels: '{alertname="VltavaBelowMinInSync"}', value: 1}
          - {labels: '{alertname="VltavaBrokerFenced"}', value: 1}
          - {labels: '{alertname="VltavaCertificateExpires"}', value: 1}
          - {labels: '{alertname="VltavaDiskFills"}', value: 1}
          - {labels: '{alertname="VltavaDiskHangs"}', value: 1}
          - {labels: '{alertname="VltavaGroupLags"}', value: 1}
          - {labels: '{alertname="VltavaLogDirectoryFailed"}', value: 1}
          - {labels: '{alertname="VltavaNoActiveController"}', value: 1}
          - {labels: '{alertname="VltavaNodeDown"}', value: 1}
          - {labels: '{alertname="VltavaPartitionOffline"}', value: 1}
          - {labels: '{alertname="VltavaReplicaLags"}', value: 1}
          - {labels: '{alertname="VltavaUncleanElection"}', value: 1}

  - name: one node of several is cut off
    interval: 1m
    input_series:
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{instance="a"}', values: "1x60"}
      - {series: 'kafka_server_raft_metrics_high_watermark{instance="a"}', values: "0+120x60"}
      - {series: 'kafka_server_raft_metrics_high_watermark{instance="b"}', values: "7x60"}
      - {series: 'vltava_consumergroup_lag_incomplete{instance="a",consumergroup="g"}', values: "1x60"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="VltavaGroupLagIncomplete"}', value: 1}
          - {labels: '{alertname="VltavaNodeGetsNoMetadata", instance="b"}', value: 1}

  - name: the healer is stuck, and has suggested moves for a short time only
    interval: 1m
    input_series:
      - {series: 'vltava_healer_stuck{instance="a"}', values: "0x5 3x55"}
      - {series: 'vltava_healer_stuck{instance="standby"}', values: "0x60"}
      - {series: 'vltava_healer_suggested_moves{instance="a"}', values: "0x5 8x55"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~"VltavaHealer.*"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="VltavaHealerIsStuck"}', value: 1}

  - name: cluster mirrors that are slow, cut off, failed and healthy
    interval: 1m
    input_series:
      - {series: 'vltava_mirror_lag_records{mirror="slow",topic="t",partition="0"}', values: "60000x60"}
      - {series: 'vltava_mirror_lag_records{mirror="slow",topic="t",partition="1"}', values: "60000x60"}
      - {series: 'vltava_mirror_lag_records{mirror="healthy",topic="u",partition="0"}', values: "0x25 200000x2 0x30"}
      - {series: 'vltava_mirror_lag_seconds{mirror="away",topic="v",partition="0"}', values: "0+60x60"}
      - {series: 'vltava_mirror_lag_seconds{mirror="healthy",topic="u",partition="0"}', values: "1x60"}
      - {series: 'vltava_mirror_partitions{mirror="failed",state="FAILED"}', values: "2x60"}
      - {series: 'vltava_mirror_partitions{mirror="healthy",state="MIRRORING"}', values: "1x60"}
      - {series: 'vltava_mirror_cut_records_total{mirror="cut",topic="w",partition="0"}', values: "0x20 5x40"}
      - {series: 'vltava_mirror_cut_records_total{mirror="healthy",topic="u",partition="0"}', values: "0x60"}
      - {series: 'vltava_mirror_missed_records_total{mirror="late",topic="x",partition="0"}', values: "0x20 5x40"}
    promql_expr_test:
      - expr: count by (alertname, mirror) (ALERTS{alertstate="firing", alertname=~"VltavaMirror.*"})
        eval_time: 27m
        exp_samples:
          - {labels: '{alertname="VltavaMirrorLagsInRecords", mirror="slow"}', value: 1}
          - {labels: '{alertname="VltavaMirrorLagsInSeconds", mirror="away"}', value: 1}
          - {labels: '{alertname="VltavaMirrorHasFailed", mirror="failed"}', value: 1}
          - {labels: '{alertname="VltavaMirrorHasCutRecords", mirror="cut"}', value: 1}
          - {labels: '{alertname="VltavaMirrorHasMissedRecords", mirror="late"}', value: 1}

  - name: remote storage is away
    interval: 1m
    input_series:
      - {series: 'vltava_remote_copy_wait_seconds{instance="a"}', values: "0+60x60"}
      - {series: 'vltava_remote_copy_wait_seconds{instance="a",topic="t"}', values: "0+60x60"}
      - {series: 'vltava_remote_copy_wait_seconds{instance="a",topic="idle"}', values: "0x60"}
      - {series: 'vltava_remote_troubles{instance="a"}', values: "0x5 1x55"}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing", alertname=~"VltavaRemote.*"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="VltavaRemoteCopyLags", topic="t"}', value: 1}
          - {labels: '{alertname="VltavaRemoteStorageTrouble"}', value: 1}

  - name: the store of diskless topics fails, for long or only once
    interval: 1m
    input_series:
      - {series: 'vltava_diskless_upload_errors_total{instance="away"}', values: "0+9x20"}
      - {series: 'vltava_diskless_upload_errors_total{instance="once"}', values: "0x8 1x11"}
      - {series: 'vltava_diskless_refused_batches_total{instance="slow"}', values: "0+9x20"}
      - {series: 'vltava_diskless_download_errors_total{instance="away"}', values: "0+9x20"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"VltavaDiskless.*"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="VltavaDisklessWritesFail", instance="away"}', value: 1}
          - {labels: '{alertname="VltavaDisklessWritesFail", instance="slow"}', value: 1}
          - {labels: '{alertname="VltavaDisklessReadsFail", instance="away"}', value: 1}

  - name: paused deletions and a wrong clock, beside a node that has only started
    interval: 1m
    input_series:
      - {series: 'vltava_deletions_paused{instance="a"}', values: "1x20"}
      - {series: 'vltava_deletions_paused{instance="fine"}', values: "_x18 1 1"}
      - {series: 'vltava_clock_skew_seconds{instance="a"}', values: "3600x20"}
      - {series: 'vltava_clock_skew_seconds{instance="fine"}', values: "2x20"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"Vltava(Deletions|Clocks).*"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="VltavaDeletionsArePaused", instance="a"}', value: 1}
          - {labels: '{alertname="VltavaClocksDiffer", instance="a"}', value: 1}

  - name: records that are set aside, a stray, and an ordinary cut
    interval: 1m
    input_series:
      - {series: 'vltava_log_set_aside_bytes{instance="a", kind="aside"}', values: "70x20"}
      - {series: 'vltava_log_set_aside_bytes{instance="b", kind="stray"}', values: "70x20"}
      - {series: 'vltava_log_set_aside_bytes{instance="fine", kind="tail"}', values: "70x20"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"Vltava(Records|Stray).*"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="VltavaRecordsAreSetAside", instance="a"}', value: 1}
          - {labels: '{alertname="VltavaStrayLogs", instance="b"}', value: 1}

  - name: a journal that has lost records, and replicas that differ
    interval: 1m
    input_series:
      - {series: 'vltava_journal_losses{instance="a"}', values: "2x5"}
      - {series: 'vltava_journal_losses{instance="fine"}', values: "0x5"}
      - {series: 'vltava_replica_differences{instance="b"}', values: "1x5"}
      - {series: 'vltava_replica_differences{instance="fine"}', values: "0x5"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname=~"Vltava(Journal|ReplicasDiffer).*"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="VltavaJournalLostRecords", instance="a"}', value: 1}
          - {labels: '{alertname="VltavaReplicasDiffer", instance="b"}', value: 1}

  - name: a reader of masked fields that waits at the first offset
    interval: 1m
    input_series:
      - {series: 'vltava_masked_reader_waiting_offset{topic="t", partition="0"}', values: "0x5"}
    promql_expr_test:
      - expr: count by (topic) (ALERTS{alertstate="firing", alertname="VltavaMaskedReadersWait"})
        eval_time: 4m
        exp_samples:
          - {labels: '{topic="t"}', value: 1}

  - name: tables that fail, reject records, and miss some while their writer moves
    interval: 1m
    input_series:
      - {series: 'vltava_table_failing{topic="failing"}', values: "1x15"}
      - {series: 'vltava_table_lag_seconds{topic="fine"}', values: "60x15"}
      - {series: 'vltava_table_rejected_records_total{topic="unfit"}', values: "0+1x15"}
      - {series: 'vltava_table_missed_offsets_total{topic="fine"}', values: "7x15"}
      - {series: 'vltava_table_missed_offsets_total{topic="late", instance="a"}', values: "0x5 stale"}
      - {series: 'vltava_table_missed_offsets_total{topic="late", instance="b"}', values: "_x6 9x9"}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing", alertname=~"VltavaTable.*"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="VltavaTableFallsBehind", topic="failing"}', value: 1}
          - {labels: '{alertname="VltavaTableMissedRecords", topic="late"}', value: 1}
          - {labels: '{alertname="VltavaTableRejectsRecords", topic="unfit"}', value: 1}

  - name: a master key that is missing, one that Vault does not confirm, and one that is fine
    interval: 1m
    input_series:
      - {series: 'vltava_master_key_available{key="missing"}', values: "0x10"}
      - {series: 'vltava_master_key_confirmed{key="missing"}', values: "0x10"}
      - {series: 'vltava_master_key_available{key="kept"}', values: "1x10"}
      - {series: 'vltava_master_key_confirmed{key="kept"}', values: "0x10"}
      - {series: 'vltava_master_key_available{key="fine"}', values: "1x10"}
      - {series: 'vltava_master_key_confirmed{key="fine"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, key) (ALERTS{alertstate="firing", alertname=~"VltavaMasterKey.*"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="VltavaMasterKeyIsMissing", key="missing"}', value: 1}
          - {labels: '{alertname="VltavaMasterKeyIsUnconfirmed", key="kept"}', value: 1}

  - name: a disk that has been filling for hours, and one that is only new
    interval: 1m
    input_series:
      - {series: 'vltava_log_dir_free_bytes{instance="a",log_dir="/d"}', values: "38000-25x300"}
      - {series: 'vltava_log_dir_total_bytes{instance="a",log_dir="/d"}', values: "100000x300"}
      - {series: 'vltava_log_dir_free_bytes{instance="new",log_dir="/d"}', values: "_x270 38000-100x29"}
      - {series: 'vltava_log_dir_total_bytes{instance="new",log_dir="/d"}', values: "_x270 100000x29"}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing", alertname="VltavaDiskFills"})
        eval_time: 295m
        exp_samples:
          - {labels: '{alertname="VltavaDiskFills", instance="a"}', value: 1}

  - name: many refused logins raise an alert that ends by itself, and a few raise none
    interval: 1m
    input_series:
      - series: 'kafka_server_socket_server_metrics_failed_authentication_total{instance="a",listener="FEW"}'
        values: "0x5 5x4 10x30"
      - series: 'kafka_server_socket_server_metrics_failed_authentication_total{instance="a",listener="MANY"}'
        values: "0x5 15x35"
      - series: 'kafka_server_socket_server_metrics_failed_authentication_total{instance="b",listener="MANY"}'
        values: "0x5 15x35"
    promql_expr_test:
      - expr: count by (listener) (ALERTS{alertname="VltavaLoginsAreRefused", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{listener="MANY"}', value: 1}
      - {expr: 'ALERTS{alertname="VltavaLoginsAreRefused"}', eval_time: 20m, exp_samples: []}

  - name: each trouble with another service has one alert
    interval: 1m
    input_series:
      - {series: 'vltava_service_up{service="ldap"}', values: "0x20"}
      - {series: 'vltava_service_credentials_refused{service="ldap"}', values: "1x20"}
      - {series: 'vltava_service_up{service="oidc"}', values: "0x20"}
      - {series: 'vltava_service_credentials_refused{service="oidc"}', values: "0x20"}
      - {series: 'vltava_service_credentials_expiring{service="vault"}', values: "1x20"}
      - {series: 'vltava_service_failed_requests_total{service="opa"}', values: "0+1x20"}
    promql_expr_test:
      - expr: count by (alertname, service) (ALERTS{alertstate="firing", service!=""})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="VltavaCredentialsAreRefused", service="ldap"}', value: 1}
          - {labels: '{alertname="VltavaServiceIsUnavailable", service="oidc"}', value: 1}
          - {labels: '{alertname="VltavaCredentialsExpire", service="vault"}', value: 1}
          - {labels: '{alertname="VltavaServiceRequestsFail", service="opa"}', value: 1}

  - name: conditions raise alerts by their codes
    interval: 1m
    input_series:
      - {series: 'vltava_conditions{code="second-quorum"}', values: "0x40"}
      - {series: 'vltava_conditions{code="certificate-expires"}', values: "1x40"}
      - {series: 'vltava_conditions{code="certificate-invalid"}', values: "1x40"}
      - {series: 'vltava_conditions{code="disk-fills"}', values: "1x40"}
      - {series: 'vltava_conditions{code="disk-full"}', values: "1x40"}
      - {series: 'vltava_conditions{code="controller-without-vote"}', values: "1x40"}
      - {series: 'vltava_conditions{code="writes-fenced"}', values: "1x40"}
      - {series: 'vltava_conditions{code="audit-events-dropped"}', values: "1x40"}
      - {series: 'vltava_conditions{code="tenant-fills"}', values: "1x40"}
      - {series: 'vltava_conditions{code="thread-saturated"}', values: "1x40"}
      - {series: 'vltava_conditions{code="group-stuck"}', values: "1x40"}
      - {series: 'vltava_conditions{code="object-store"}', values: "1x40"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", code!=""})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="VltavaCertificateNeedsRenewal"}', value: 1}
          - {labels: '{alertname="VltavaNewConnectionsFail"}', value: 1}
          - {labels: '{alertname="VltavaNodeRunsOut"}', value: 1}
          - {labels: '{alertname="VltavaControllerHasNoVote"}', value: 1}
          - {labels: '{alertname="VltavaWritesAreFenced"}', value: 1}
          - {labels: '{alertname="VltavaAuditLogDropsEvents"}', value: 1}
          - {labels: '{alertname="VltavaTenantRunsOut"}', value: 1}
          - {labels: '{alertname="VltavaThreadIsSaturated"}', value: 1}
          - {labels: '{alertname="VltavaNodeFails"}', value: 1}
          - {labels: '{alertname="VltavaGroupNeedsHelp"}', value: 1}
          - {labels: '{alertname="VltavaNodeNeedsAttention"}', value: 1}

  - name: each condition of a capture has one alert, and a short failure has none
    interval: 1m
    input_series:
      - {series: 'vltava_conditions{instance="a",code="capture-stopped"}', values: "1x40"}
      - {series: 'vltava_conditions{instance="a",code="capture-behind"}', values: "1x40"}
      - {series: 'vltava_conditions{instance="a",code="capture-keeps-log"}', values: "1x40"}
      - {series: 'vltava_conditions{instance="a",code="capture-differs"}', values: "1x40"}
      - {series: 'vltava_conditions{instance="a",code="capture-omits"}', values: "1x40"}
      - {series: 'vltava_conditions{instance="b",code="capture-stopped"}', values: "0x32 1x7"}
    promql_expr_test:
      - expr: count by (alertname, code) (ALERTS{alertstate="firing", code!=""})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="VltavaCaptureHasStopped", code="capture-stopped"}', value: 1}
          - {labels: '{alertname="VltavaCaptureFallsBehind", code="capture-behind"}', value: 1}
          - {labels: '{alertname="VltavaCaptureKeepsLog", code="capture-keeps-log"}', value: 1}
          - {labels: '{alertname="VltavaCaptureIsIncomplete", code="capture-differs"}', value: 1}
          - {labels: '{alertname="VltavaCaptureIsIncomplete", code="capture-omits"}', value: 1}
