# Alerts for a cluster of Vltava. `promtool check rules alerts.yml` checks changes.
# Each says what to do first. Thresholds are a start: a group that reads once a day is always behind.
groups:
  - name: vltava
    rules:
      - alert: VltavaNodeDown
        expr: up{job="vltava"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "See whether the process runs, and read the end of its log."

      - alert: VltavaBrokerFenced
        expr: max(kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} registered brokers do not serve"
          description: "`vltava cluster status` names them. One that is gone for good must be unregistered."

      - alert: VltavaNoActiveController
        expr: sum(kafka_controller_kafkacontroller_activecontrollercount) != 1 or absent(kafka_controller_kafkacontroller_activecontrollercount)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "There is not exactly one active controller"
          description: "Without one, topics and leaders cannot change. A majority of the controllers must run and reach each other."

      - alert: VltavaMetadataStands
        expr: max(changes(kafka_server_raft_metrics_high_watermark[2m])) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata of the cluster does not change any more"
          description: "It changes twice a second even in an idle cluster. See whether the active controller can write: its disk may be full or hang."

      - alert: VltavaNodeGetsNoMetadata
        expr: >-
          changes(kafka_server_raft_metrics_high_watermark[2m]) == 0
          and on () max(changes(kafka_server_raft_metrics_high_watermark[2m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no new metadata, and other nodes do"
          description: "It does not reach the active controller, or cannot write. Its other metrics show an old state of the cluster."

      - alert: VltavaPartitionOffline
        expr: max(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Clients cannot use them until a broker with an in-sync replica is back."

      - alert: VltavaBelowMinInSync
        expr: sum by (instance) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} refuse writes with acks=all"
          description: "Fewer replicas are in sync than min.insync.replicas asks for."

      - alert: VltavaReplicaLags
        expr: sum by (instance) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} have replicas that are not in sync"
          description: "A broker is down or too slow: look at `kafka_server_replicafetchermanager_maxlag`."

      - alert: VltavaUncleanElection
        expr: max(increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica that was not in sync was made a leader"
          description: "Acknowledged records may be lost. Consumers may see offsets that go back."

      - alert: VltavaRemoteCopyLags
        expr: vltava_remote_copy_wait_seconds{topic!=""} > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Segments of {{ $labels.topic }} wait for remote storage on {{ $labels.instance }}"
          description: "They stay on all replicas' disks until they are copied. `vltava cluster status` gives the reason."

      - alert: VltavaRemoteStorageTrouble
        expr: vltava_remote_troubles > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tiered storage makes no progress on {{ $labels.instance }}"
          description: "It cannot copy, delete, or read the remote log metadata. `vltava cluster status` says which, and why."

      - alert: VltavaDisklessWritesFail
        expr: rate(vltava_diskless_upload_errors_total[2m]) > 0 or rate(vltava_diskless_refused_batches_total[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Producers of diskless topics get errors from {{ $labels.instance }}"
          description: "The store is unreachable, refuses the broker, or is too slow. Look for errors in the broker's log."

      - alert: VltavaDisklessReadsFail
        expr: rate(vltava_diskless_download_errors_total[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read records of diskless topics"
          description: "The store is unreachable, or an object is missing. Consumers stay at their offsets."

      - alert: VltavaDiskFills
        expr: >-
          vltava_log_dir_free_bytes / vltava_log_dir_total_bytes < 0.1
          or (predict_linear(vltava_log_dir_free_bytes[6h], 86400) < 0
          and vltava_log_dir_free_bytes / vltava_log_dir_total_bytes < 0.4
          and vltava_log_dir_free_bytes offset 1h > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.log_dir }} on {{ $labels.instance }} is full soon"
          description: "Shorten the retention of large topics, or move partitions. Writes wait while a disk is full."

      - alert: VltavaLogDirectoryFailed
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} log directories of {{ $labels.instance }} have failed"
          description: "The log names the error. The node uses the directory again after a restart."

      - alert: VltavaDiskHangs
        expr: max_over_time(vltava_log_dir_hung[2m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.log_dir }} on {{ $labels.instance }} does not answer"
          description: "Its replicas give up leadership where others are in sync, and return when it answers again. Look at the volume."

      - alert: VltavaRecordsAreSetAside
        expr: vltava_log_set_aside_bytes{kind=~"aside|damaged"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has cut records that may have been acknowledged"
          description: "No consumer gets them. vltava cluster status names their folders, and docs/recovery.md says how to read them before they expire."

      - alert: VltavaJournalLostRecords
        expr: vltava_journal_losses > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not replay its journal completely"
          description: "Partitions with one replica may have lost acknowledged records. See 'A journal is kept' in docs/recover/partitions.md."

      - alert: VltavaReplicasDiffer
        expr: vltava_replica_differences > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found partitions whose replicas have different records"
          description: "Consumers get other records after a change of leader. vltava cluster status names the offsets and the brokers. See 'Replicas differ' in docs/recover/partitions.md."

      - alert: VltavaMaskedReadersWait
        expr: vltava_masked_reader_waiting_offset
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Readers of masked fields wait in partition {{ $labels.partition }} of {{ $labels.topic }}"
          description: "A record there names a schema that the registry lacks. vltava cluster status has the offset and the reason. See docs/secure/masked-fields.md."

      - alert: VltavaTableFallsBehind
        expr: vltava_table_failing == 1 or vltava_table_lag_seconds > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The table of {{ $labels.topic }} fails, or has not caught up for an hour"
          description: "Retention does not wait for it. vltava tables has the reason. See docs/lake/tables.md."

      - alert: VltavaTableMissedRecords
        expr: max by (topic) (vltava_table_missed_offsets_total) > min by (topic) (min_over_time(vltava_table_missed_offsets_total[1d]))
        labels: {severity: critical}
        annotations:
          summary: "The table of {{ $labels.topic }} lacks records"
          description: "They were deleted before its writer got them. See docs/lake/tables.md."

      - alert: VltavaTableRejectsRecords
        expr: increase(vltava_table_rejected_records_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The table of {{ $labels.topic }} gets records that fit no columns"
          description: "They are kept in _kafka.raw, and _kafka.error says why. See docs/lake/tables.md."

      - alert: VltavaStrayLogs
        expr: vltava_log_set_aside_bytes{kind="stray"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has logs that no replica uses"
          description: "vltava cluster status names them. Remove them if their topics were deleted or moved; else see docs/recovery.md."

      - alert: VltavaGroupLags
        expr: max by (group) (kafka_consumergroup_group_max_lag_seconds) > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is {{ $value | humanizeDuration }} behind"
          description: "Its consumers are down, stuck at one record, or too few. If nobody needs the group any more, delete it."

      - alert: VltavaGroupLagIncomplete
        expr: max by (consumergroup) (vltava_consumergroup_lag_incomplete) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Partitions are missing in the lag of the group {{ $labels.consumergroup }}"
          description: "They have no leader, or the group's coordinator does not reach it. The group may be further behind than it seems."

      - alert: VltavaCertificateExpires
        # A node with a shorter certificate.warning.ms reports no condition yet, and raises no alert.
        expr: >-
          vltava_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless on (instance) sum by (instance) (vltava_conditions{code=~"certificate-expires|certificate-invalid"}) == 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Put a new one in its place. The node notices without a restart."

      # A mistyped password, or the few trial logins of `vltava apply`, stay below the threshold.
      - alert: VltavaLoginsAreRefused
        expr: sum by (job, listener) (increase(kafka_server_socket_server_metrics_failed_authentication_total[10m])) > 20
        labels: {severity: warning}
        annotations:
          summary: "The listener {{ $labels.listener }} refuses many logins or certificates"
          description: "A client has an old password, or somebody guesses. See 'See who is refused' in docs/secure/security.md."

      - alert: VltavaHealerIsStuck
        expr: max(vltava_healer_stuck) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The healer cannot repair a lost broker or a full disk"
          description: "`vltava why healer` has the reason. Usually the cluster needs another broker, or more disk space."

      - alert: VltavaHealerSuggestsMoves
        expr: max(vltava_healer_suggested_moves) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The healer proposes moves of replicas, but is not allowed to make them"
          description: "`vltava why healer` lists the moves. It makes them with healer.level=on."

      - alert: VltavaMirrorLagsInRecords
        expr: sum by (mirror, topic) (vltava_mirror_lag_records) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A failover would lose {{ $value | humanize }} records of {{ $labels.topic }}"
          description: "`vltava cluster-mirrors --describe` shows the partitions. Look at the network and the throttle."

      - alert: VltavaMirrorLagsInSeconds
        expr: max by (mirror) (vltava_mirror_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source"
          description: "`vltava cluster-mirrors --describe` has the reason. The source may be unreachable, or a topic paused."

      - alert: VltavaMirrorHasFailed
        expr: sum by (mirror) (vltava_mirror_partitions{state="FAILED"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the cluster mirror {{ $labels.mirror }} have failed"
          description: "`vltava cluster-mirrors --describe` has the reason. They copy nothing until --recover."

      - alert: VltavaMirrorHasCutRecords
        expr: sum by (mirror, topic) (increase(vltava_mirror_cut_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cluster mirror {{ $labels.mirror }} has truncated records of {{ $labels.topic }}"
          description: "They stay on the leader's disk for a day. `vltava cluster-mirrors --describe` says where."

      - alert: VltavaMirrorHasMissedRecords
        expr: sum by (mirror, topic) (increase(vltava_mirror_missed_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The source of {{ $labels.mirror }} has deleted records of {{ $labels.topic }} before they were copied"
          description: "The mirror was paused or behind for longer than the source keeps records. It goes on without them."

      - alert: VltavaMirrorCopierFails
        expr: sum by (mirror, part) (increase(vltava_mirror_copier_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster mirror {{ $labels.mirror }} does not copy its {{ $labels.part }}"
          description: "`vltava cluster status` has the reason. A failover would find them out of date."

      - alert: VltavaDeletionsArePaused
        expr: vltava_deletions_paused == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Nothing expires on {{ $labels.instance }}, so its disks fill"
          description: "`vltava cluster status` has the reason, and the command that lets deletions go on."

      - alert: VltavaClocksDiffer
        expr: vltava_clock_skew_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from another node's"
          description: "Records may be kept for longer than their retention. `vltava cluster status` names the clock."

      - alert: VltavaMasterKeyIsMissing
        expr: vltava_master_key_available == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Vault has not given {{ $labels.instance }} the master key {{ $labels.key }}"
          description: "Its topics are offline there, and return by themselves. `vltava status --actors` has Vault's answer."

      - alert: VltavaMasterKeyIsUnconfirmed
        expr: vltava_master_key_confirmed == 0 and vltava_master_key_available == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot ask Vault for the master key {{ $labels.key }}"
          description: "The key stays in use, but a restart would lose it. `vltava status --actors` has the reason."

      - alert: VltavaServiceIsUnavailable
        expr: vltava_service_up == 0 and vltava_service_credentials_refused == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no answers from {{ $labels.service }}"
          description: "Earlier answers still count, but a restart loses them. `vltava cluster status` has the reason."

      - alert: VltavaCredentialsAreRefused
        expr: vltava_service_credentials_refused == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} refuses the credentials of {{ $labels.instance }}"
          description: "Give the node new ones: see docs/secure/services.md."

      - alert: VltavaCredentialsExpire
        expr: vltava_service_credentials_expiring == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The credentials of {{ $labels.instance }} for {{ $labels.service }} end soon"
          description: "The node cannot replace them. `vltava cluster status` has the time."

      - alert: VltavaServiceRequestsFail
        expr: increase(vltava_service_failed_requests_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Some requests of {{ $labels.instance }} to {{ $labels.service }} keep failing"
          description: "Single users or resources are affected. `vltava cluster status` has the last error."

      - alert: VltavaActorsDie
        expr: sum by (instance) (increase(vltava_actor_restarts_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Parts of {{ $labels.instance }} keep failing"
          description: "`vltava status --actors` shows which, and the log why."

      - alert: VltavaCertificateNeedsRenewal
        expr: vltava_conditions{code=~"certificate-expires|renewal-refused|revocation-list-outdated"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate, an authority or a revocation list of {{ $labels.instance }} needs renewal"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaNewConnectionsFail
        expr: vltava_conditions{code=~"certificate-invalid|connection-refused"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "New connections of {{ $labels.instance }} fail, so a restarted node may not return"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaNodeRunsOut
        expr: vltava_conditions{code=~"disk-fills|limit-near"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of room, files or connections"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaThreadIsSaturated
        expr: vltava_conditions{code="thread-saturated"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "One thread limits {{ $labels.instance }}, while its other cores are idle"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaControllerHasNoVote
        expr: vltava_conditions{code="controller-without-vote"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a controller that is not a voter"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaWritesAreFenced
        expr: vltava_conditions{code="writes-fenced"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses producers, because another cluster has taken over their topics"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaAuditLogDropsEvents
        expr: vltava_conditions{code="audit-events-dropped"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The audit log lacks events of {{ $labels.instance }}"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaTenantRunsOut
        expr: vltava_conditions{code="tenant-fills"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A tenant is running out of its disk space on {{ $labels.instance }}"
          description: "`vltava tenants` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaCaptureHasStopped
        expr: vltava_conditions{code="capture-stopped"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a capture that writes no changes"
          description: "Its database keeps its log meanwhile. `vltava captures` has the reason. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaCaptureFallsBehind
        expr: vltava_conditions{code="capture-behind"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A capture on {{ $labels.instance }} is far behind its database, or is held up"
          description: "`vltava why capture NAME` has the cause. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaCaptureKeepsLog
        expr: vltava_conditions{code="capture-keeps-log"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A capture on {{ $labels.instance }} makes its database keep much of its log"
          description: "The database's disk may fill. `vltava captures` has the size. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaCaptureIsIncomplete
        expr: vltava_conditions{code=~"capture-differs|capture-omits"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Topics of a capture on {{ $labels.instance }} may differ from their database"
          description: "`vltava captures` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaNodeFails
        expr: vltava_conditions{code=~"disk-full|master-key-missing|other-history|second-quorum|logs-offline|coordinator-failed"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A part of {{ $labels.instance }} does not work"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaGroupNeedsHelp
        expr: vltava_conditions{code=~"group-stuck|group-near-retention|dead-letters-wait|transaction-hangs"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees consumers that stand still, or are about to lose records"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."

      - alert: VltavaNodeNeedsAttention
        expr: vltava_conditions{code=~"object-store|records-missing|records-unencrypted|unreadable|table-differs|table-unmasked|not-leading|compaction-waits|leader-racks|safeguard"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a condition that does not pass"
          description: "`vltava cluster status` has the details. See {{ $labels.code }} in docs/run/conditions.md."
