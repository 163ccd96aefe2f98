//! One method for each setting that the server reads, named and typed as in the table of keys.
//!
//! A wrong name or type does not compile. This file holds nothing else.
//!
//! `x: i32 = "a.b"` is a method `x` that returns the value of `a.b`. `setting_index` looks the key up while compiling
//! and checks its type and whether it may be missing; what is left at run time is a read at an index. So the `expect`s
//! below cannot fail: a value was parsed as its key's type, and a key that has a default has a value.

use crate::keys::{Fallback, Kind, QUOTA, rate_index, setting_index};
use crate::server::Config;
use crate::value::Value;

macro_rules! accessors {
    (@body $self:ident bool $key:literal) => { $self.boolean(const { setting_index($key, Kind::Boolean, false) }) };
    (@body $self:ident i32 $key:literal) => { $self.int(const { setting_index($key, Kind::Int, false) }) };
    (@body $self:ident i16 $key:literal) => { $self.short(const { setting_index($key, Kind::Short, false) }) };
    (@body $self:ident i64 $key:literal) => { $self.long(const { setting_index($key, Kind::Long, false) }) };
    (@body $self:ident f64 $key:literal) => { $self.double(const { setting_index($key, Kind::Double, false) }) };
    (@body $self:ident text $key:literal) => {
        $self.text(const { setting_index($key, Kind::String, false) }).unwrap_or_default()
    };
    (@body $self:ident list $key:literal) => {
        $self.list(const { setting_index($key, Kind::List, false) }).unwrap_or_default()
    };
    (@body $self:ident maybe_i32 $key:literal) => { $self.maybe_int(const { setting_index($key, Kind::Int, true) }) };
    (@body $self:ident maybe_i64 $key:literal) => { $self.maybe_long(const { setting_index($key, Kind::Long, true) }) };
    (@body $self:ident maybe_text $key:literal) => { $self.text(const { setting_index($key, Kind::String, true) }) };
    (@body $self:ident maybe_class $key:literal) => { $self.text(const { setting_index($key, Kind::Class, true) }) };
    (@body $self:ident maybe_list $key:literal) => { $self.list(const { setting_index($key, Kind::List, true) }) };
    (@body $self:ident secret $key:literal) => { $self.text(const { setting_index($key, Kind::Password, true) }) };
    (@body $self:ident rate $key:literal) => { $self.rate(const { rate_index($key) }) };
    (@type bool) => { bool };
    (@type i32) => { i32 };
    (@type i16) => { i16 };
    (@type i64) => { i64 };
    (@type f64) => { f64 };
    (@type text) => { &str };
    (@type list) => { &[String] };
    (@type maybe_i32) => { Option<i32> };
    (@type maybe_i64) => { Option<i64> };
    (@type maybe_text) => { Option<&str> };
    (@type maybe_class) => { Option<&str> };
    (@type maybe_list) => { Option<&[String]> };
    (@type secret) => { Option<&str> };
    (@type rate) => { i64 };
    ($($visibility:vis $name:ident: $type:ident = $key:literal;)*) => {
        impl Config {
            $(
                #[doc = concat!("`", $key, "`.")]
                $visibility fn $name(&self) -> accessors!(@type $type) {
                    accessors!(@body self $type $key)
                }
            )*
        }
    };
}

accessors! {
    // Identity and addresses.
    pub(super) node_id_value: i32 = "node.id";
    pub(super) broker_id_value: i32 = "broker.id";
    pub process_roles: list = "process.roles";
    pub broker_rack: maybe_text = "broker.rack";
    pub(super) listeners_list: list = "listeners";
    pub(super) advertised_listeners_list: maybe_list = "advertised.listeners";
    pub(super) early_start_listeners: maybe_list = "early.start.listeners";
    pub(super) listener_security_protocol_map_text: text = "listener.security.protocol.map";
    pub(super) inter_broker_listener_name_text: maybe_text = "inter.broker.listener.name";
    pub(super) security_inter_broker_protocol: text = "security.inter.broker.protocol";
    pub controller_listener_names: list = "controller.listener.names";
    pub(super) log_dirs_list: maybe_list = "log.dirs";
    pub(super) log_dir_list: list = "log.dir";
    pub(super) cordoned_log_dirs: list = "cordoned.log.dirs";
    pub(super) metadata_log_dir_text: maybe_text = "metadata.log.dir";

    // Security.
    pub audit_log_events: text = "audit.log.events";
    pub audit_log_topic: text = "audit.log.topic";
    pub authorizer_groups_enable: bool = "authorizer.groups.enable";
    pub delegation_token_expiry_check_interval_ms: i64 = "delegation.token.expiry.check.interval.ms";
    pub delegation_token_expiry_time_ms: i64 = "delegation.token.expiry.time.ms";
    pub delegation_token_max_lifetime_ms: i64 = "delegation.token.max.lifetime.ms";
    pub delegation_token_secret_key: secret = "delegation.token.secret.key";
    pub opa_authorizer_allow_on_error: bool = "opa.authorizer.allow.on.error";
    pub opa_authorizer_cache_expire_after_seconds: i32 = "opa.authorizer.cache.expire.after.seconds";
    pub opa_authorizer_cache_maximum_size: i32 = "opa.authorizer.cache.maximum.size";
    pub opa_authorizer_cache_refresh_interval_ms: i32 = "opa.authorizer.cache.refresh.interval.ms";
    pub opa_authorizer_truststore_password: secret = "opa.authorizer.truststore.password";
    pub opa_authorizer_truststore_path: text = "opa.authorizer.truststore.path";
    pub opa_authorizer_truststore_type: text = "opa.authorizer.truststore.type";
    pub opa_authorizer_url: text = "opa.authorizer.url";

    // Iceberg tables.
    pub history_max_bytes: i64 = "history.max.bytes";
    pub capture_allowed_hosts: list = "capture.allowed.hosts";
    pub capture_passwords: secret = "capture.passwords";
    pub iceberg_buffer_bytes: i64 = "iceberg.buffer.bytes";
    pub iceberg_catalog_credential: secret = "iceberg.catalog.credential";
    pub iceberg_catalog_oauth2_server_uri: text = "iceberg.catalog.oauth2.server.uri";
    pub iceberg_catalog_scope: text = "iceberg.catalog.scope";
    pub iceberg_catalog_signing_name: text = "iceberg.catalog.signing.name";
    pub iceberg_catalog_token: secret = "iceberg.catalog.token";
    pub iceberg_catalog_truststore_location: text = "iceberg.catalog.truststore.location";
    pub iceberg_catalog_uri: text = "iceberg.catalog.uri";
    pub iceberg_catalog_plaintext_passwords: bool = "iceberg.catalog.plaintext.passwords";
    pub iceberg_catalog_warehouse: text = "iceberg.catalog.warehouse";
    pub iceberg_commit_interval_ms: i32 = "iceberg.commit.interval.ms";
    pub iceberg_location: text = "iceberg.location";
    pub iceberg_namespace: text = "iceberg.namespace";
    pub iceberg_snapshot_retention_ms: i64 = "iceberg.snapshot.retention.ms";

    // The quorum.
    pub(super) controller_quorum_voters_list: list = "controller.quorum.voters";
    pub(super) controller_quorum_bootstrap_servers_list: list = "controller.quorum.bootstrap.servers";
    pub controller_quorum_append_linger_ms: i32 = "controller.quorum.append.linger.ms";
    pub controller_quorum_auto_format_enable: bool = "controller.quorum.auto.format.enable";
    pub controller_quorum_former_voters: list = "controller.quorum.former.voters";
    pub controller_quorum_auto_join_enable: bool = "controller.quorum.auto.join.enable";
    pub controller_quorum_election_backoff_max_ms: i32 = "controller.quorum.election.backoff.max.ms";
    pub controller_quorum_election_timeout_ms: i32 = "controller.quorum.election.timeout.ms";
    pub controller_quorum_fetch_timeout_ms: i32 = "controller.quorum.fetch.timeout.ms";
    pub controller_quorum_fetch_max_bytes: i32 = "controller.quorum.fetch.max.bytes";
    pub controller_quorum_fetch_snapshot_max_bytes: i32 = "controller.quorum.fetch.snapshot.max.bytes";
    pub controller_quorum_request_timeout_ms: i32 = "controller.quorum.request.timeout.ms";
    pub controller_quorum_retry_backoff_ms: i32 = "controller.quorum.retry.backoff.ms";
    pub metadata_log_max_record_bytes_between_snapshots: i64 = "metadata.log.max.record.bytes.between.snapshots";
    pub metadata_log_max_snapshot_interval_ms: i64 = "metadata.log.max.snapshot.interval.ms";
    pub metadata_log_segment_bytes: i32 = "metadata.log.segment.bytes";
    pub metadata_log_segment_ms: i64 = "metadata.log.segment.ms";
    pub metadata_max_idle_interval_ms: i32 = "metadata.max.idle.interval.ms";
    pub metadata_max_retention_bytes: i64 = "metadata.max.retention.bytes";
    pub metadata_max_retention_ms: i64 = "metadata.max.retention.ms";

    // Settings shared by brokers and controllers.
    pub broker_heartbeat_interval_ms: i32 = "broker.heartbeat.interval.ms";
    pub broker_session_timeout_ms: i32 = "broker.session.timeout.ms";
    pub initial_broker_registration_timeout_ms: i32 = "initial.broker.registration.timeout.ms";
    pub safe_shutdown_timeout_ms: i64 = "safe.shutdown.timeout.ms";
    pub controlled_shutdown_enable: bool = "controlled.shutdown.enable";
    pub server_max_startup_time_ms: i64 = "server.max.startup.time.ms";
    pub auto_leader_rebalance_enable: bool = "auto.leader.rebalance.enable";
    pub leader_imbalance_check_interval_seconds: i64 = "leader.imbalance.check.interval.seconds";
    pub unclean_leader_election_interval_ms: i64 = "unclean.leader.election.interval.ms";
    pub unstable_api_versions_enable: bool = "unstable.api.versions.enable";
    pub unstable_feature_versions_enable: bool = "unstable.feature.versions.enable";

    // The racks in which leaders are kept.
    pub default_leader_racks: list = "default.leader.racks";

    // Settings of the healer (self-healing of replicas).
    pub healer_broker_gone_ms: i64 = "healer.broker.gone.ms";
    pub healer_bytes_per_second: i64 = "healer.bytes.per.second";
    pub healer_disk_max_percent: i32 = "healer.disk.max.percent";
    pub healer_exclude_topics: list = "healer.exclude.topics";
    pub healer_interval_ms: i32 = "healer.interval.ms";
    pub healer_journal: list = "healer.journal";
    pub healer_level: text = "healer.level";
    pub healer_load_imbalance_percent: i32 = "healer.load.imbalance.percent";
    pub healer_load_window_ms: i32 = "healer.load.window.ms";
    pub healer_lost_max_percent: i32 = "healer.lost.max.percent";
    pub healer_moves_max: i32 = "healer.moves.max";

    // Topics.
    pub num_partitions: i32 = "num.partitions";
    pub default_replication_factor: i32 = "default.replication.factor";
    pub min_insync_replicas: i32 = "min.insync.replicas";
    pub auto_create_topics_enable: bool = "auto.create.topics.enable";
    pub deletions_paused: bool = "deletions.paused";
    pub delete_topic_enable: bool = "delete.topic.enable";
    pub unclean_leader_election_enable: bool = "unclean.leader.election.enable";
    pub max_request_partition_size_limit: i32 = "max.request.partition.size.limit";
    pub(super) create_topic_policy_class_name: maybe_class = "create.topic.policy.class.name";
    pub(super) alter_config_policy_class_name: maybe_class = "alter.config.policy.class.name";
    pub(super) client_quota_callback_class: maybe_class = "client.quota.callback.class";
    pub authorizer_class_name: text = "authorizer.class.name";

    // Tiered storage.
    pub remote_log_storage_system_enable: bool = "remote.log.storage.system.enable";
    pub remote_log_storage_manager_class_name: maybe_text = "remote.log.storage.manager.class.name";
    pub remote_log_storage_manager_impl_prefix: text = "remote.log.storage.manager.impl.prefix";
    pub(super) remote_log_metadata_manager_class_name: text = "remote.log.metadata.manager.class.name";
    pub remote_log_metadata_manager_impl_prefix: text = "remote.log.metadata.manager.impl.prefix";
    pub(super) remote_log_metadata_manager_listener_name: maybe_text = "remote.log.metadata.manager.listener.name";
    pub remote_log_metadata_custom_metadata_max_bytes: i32 = "remote.log.metadata.custom.metadata.max.bytes";
    pub remote_log_manager_task_interval_ms: i64 = "remote.log.manager.task.interval.ms";
    pub remote_log_manager_task_retry_backoff_ms: i64 = "remote.log.manager.task.retry.backoff.ms";
    pub remote_log_manager_task_retry_backoff_max_ms: i64 = "remote.log.manager.task.retry.backoff.max.ms";
    pub remote_log_manager_task_retry_jitter: f64 = "remote.log.manager.task.retry.jitter";
    pub remote_log_manager_copier_thread_pool_size: i32 = "remote.log.manager.copier.thread.pool.size";
    pub remote_log_manager_expiration_thread_pool_size: i32 = "remote.log.manager.expiration.thread.pool.size";
    pub remote_log_manager_copy_max_bytes_per_second: i64 = "remote.log.manager.copy.max.bytes.per.second";
    pub remote_log_manager_copy_quota_window_num: i32 = "remote.log.manager.copy.quota.window.num";
    pub remote_log_manager_copy_quota_window_size_seconds: i32 = "remote.log.manager.copy.quota.window.size.seconds";
    pub remote_log_manager_fetch_max_bytes_per_second: i64 = "remote.log.manager.fetch.max.bytes.per.second";
    pub remote_log_manager_fetch_quota_window_num: i32 = "remote.log.manager.fetch.quota.window.num";
    pub remote_log_manager_fetch_quota_window_size_seconds: i32 = "remote.log.manager.fetch.quota.window.size.seconds";
    pub remote_log_orphan_sweep_interval_ms: i64 = "remote.log.orphan.sweep.interval.ms";
    pub remote_log_reader_threads: i32 = "remote.log.reader.threads";
    pub remote_log_reader_max_pending_tasks: i32 = "remote.log.reader.max.pending.tasks";
    pub remote_fetch_max_wait_ms: i32 = "remote.fetch.max.wait.ms";
    pub remote_list_offsets_request_timeout_ms: i64 = "remote.list.offsets.request.timeout.ms";
    pub follower_fetch_last_tiered_offset_enable: bool = "follower.fetch.last.tiered.offset.enable";

    // Sockets, connections and requests.
    pub socket_listen_backlog_size: i32 = "socket.listen.backlog.size";
    pub socket_receive_buffer_bytes: i32 = "socket.receive.buffer.bytes";
    pub socket_request_max_bytes: i32 = "socket.request.max.bytes";
    pub socket_send_buffer_bytes: i32 = "socket.send.buffer.bytes";
    pub max_connections: i32 = "max.connections";
    pub sasl_mechanism_inter_broker_protocol: text = "sasl.mechanism.inter.broker.protocol";
    pub sasl_mechanism_controller_protocol: text = "sasl.mechanism.controller.protocol";
    pub max_connections_per_ip: i32 = "max.connections.per.ip";
    pub(super) max_connections_per_ip_overrides_text: text = "max.connections.per.ip.overrides";
    pub max_connection_creation_rate: i32 = "max.connection.creation.rate";
    pub connections_max_idle_ms: i64 = "connections.max.idle.ms";
    pub connection_failed_authentication_delay_ms: i32 = "connection.failed.authentication.delay.ms";
    pub queued_max_requests: i32 = "queued.max.requests";
    pub queued_max_request_bytes: i64 = "queued.max.request.bytes";
    pub request_timeout_ms: i32 = "request.timeout.ms";
    pub num_network_threads: i32 = "num.network.threads";
    pub metrics_series_max: i32 = "metrics.series.max";
    pub proxy_protocol_addresses: list = "proxy.protocol.addresses";
    pub mirror_aws_hosts: list = "mirror.aws.hosts";
    pub proxy_protocol_listeners: list = "proxy.protocol.listeners";
    pub certificate_warning_ms: i64 = "certificate.warning.ms";
    pub log_dir_threads: i32 = "log.dir.threads";
    pub serving_shuffle_interval_ms: i32 = "serving.shuffle.interval.ms";
    pub serving_threads: i32 = "serving.threads";
    pub(super) fetch_send_mode: text = "fetch.send.mode";
    pub undo_initial_window_ms: i64 = "undo.initial.window.ms";
    pub undo_window_ms: i64 = "undo.window.ms";
    pub undo_purge_orders: list = "undo.purge.orders";
    pub log_aside_reserved_bytes: i64 = "log.aside.reserved.bytes";
    pub log_aside_retention_ms: i64 = "log.aside.retention.ms";
    pub log_dir_response_timeout_ms: i32 = "log.dir.response.timeout.ms";
    pub log_journal_bytes: i32 = "log.journal.bytes";
    pub num_io_threads: i32 = "num.io.threads";
    pub replica_comparison_interval_ms: i64 = "replica.comparison.interval.ms";
    pub replica_stream_min_round_trip_ms: i32 = "replica.stream.min.round.trip.ms";
    pub num_replica_fetchers: i32 = "num.replica.fetchers";
    pub num_replica_alter_log_dirs_threads: maybe_i32 = "num.replica.alter.log.dirs.threads";
    pub num_recovery_threads_per_data_dir: i32 = "num.recovery.threads.per.data.dir";
    pub background_threads: i32 = "background.threads";

    // Quotas.
    pub quota_window_num: i32 = "quota.window.num";
    pub quota_window_size_seconds: i32 = "quota.window.size.seconds";
    pub controller_quota_window_num: i32 = "controller.quota.window.num";
    pub controller_quota_window_size_seconds: i32 = "controller.quota.window.size.seconds";
    pub telemetry_max_bytes: i32 = "telemetry.max.bytes";

    // Fetching and replicating.
    pub fetch_max_bytes: i32 = "fetch.max.bytes";
    pub message_max_bytes: i32 = "message.max.bytes";
    pub max_incremental_fetch_session_cache_slots: i32 = "max.incremental.fetch.session.cache.slots";
    pub replica_fetch_backoff_ms: i32 = "replica.fetch.backoff.ms";
    pub replica_fetch_max_bytes: i32 = "replica.fetch.max.bytes";
    pub replica_fetch_min_bytes: i32 = "replica.fetch.min.bytes";
    pub replica_fetch_response_max_bytes: i32 = "replica.fetch.response.max.bytes";
    pub replica_fetch_wait_max_ms: i32 = "replica.fetch.wait.max.ms";
    pub replica_high_watermark_checkpoint_interval_ms: i64 = "replica.high.watermark.checkpoint.interval.ms";
    pub replica_lag_time_max_ms: i64 = "replica.lag.time.max.ms";
    pub replica_page_cache_bytes: i64 = "replica.page.cache.bytes";
    pub(super) replica_selector_class: maybe_text = "replica.selector.class";
    pub replica_socket_receive_buffer_bytes: i32 = "replica.socket.receive.buffer.bytes";
    pub replica_socket_timeout_ms: i32 = "replica.socket.timeout.ms";
    pub follower_replication_throttled_rate: rate = "follower.replication.throttled.rate";
    pub leader_replication_throttled_rate: rate = "leader.replication.throttled.rate";
    pub replica_alter_log_dirs_io_max_bytes_per_second: rate = "replica.alter.log.dirs.io.max.bytes.per.second";

    // Logs.
    pub log_retention_hours: i32 = "log.retention.hours";
    pub log_retention_minutes: maybe_i32 = "log.retention.minutes";
    pub(super) log_retention_ms_value: maybe_i64 = "log.retention.ms";
    pub(super) log_roll_ms_value: maybe_i64 = "log.roll.ms";
    pub(super) log_roll_jitter_ms_value: maybe_i64 = "log.roll.jitter.ms";
    pub log_retention_bytes: i64 = "log.retention.bytes";
    pub log_retention_check_interval_ms: i64 = "log.retention.check.interval.ms";
    pub log_segment_delete_delay_ms: i64 = "log.segment.delete.delay.ms";
    pub log_initial_task_delay_ms: i64 = "log.initial.task.delay.ms";
    pub log_dir_failure_timeout_ms: i64 = "log.dir.failure.timeout.ms";
    pub log_flush_offset_checkpoint_interval_ms: i32 = "log.flush.offset.checkpoint.interval.ms";
    pub log_flush_start_offset_checkpoint_interval_ms: i32 = "log.flush.start.offset.checkpoint.interval.ms";
    pub log_flush_scheduler_interval_ms: i64 = "log.flush.scheduler.interval.ms";
    pub log_cleaner_enable: bool = "log.cleaner.enable";
    pub log_cleaner_threads: i32 = "log.cleaner.threads";
    pub log_cleaner_backoff_ms: i64 = "log.cleaner.backoff.ms";
    pub log_cleaner_dedupe_buffer_size: i64 = "log.cleaner.dedupe.buffer.size";
    pub log_cleaner_io_buffer_size: i32 = "log.cleaner.io.buffer.size";
    pub log_cleaner_io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor";
    pub log_cleaner_io_max_bytes_per_second: f64 = "log.cleaner.io.max.bytes.per.second";
    pub producer_id_expiration_ms: i32 = "producer.id.expiration.ms";
    pub producer_id_expiration_check_interval_ms: i32 = "producer.id.expiration.check.interval.ms";

    // Groups and offsets.
    pub group_initial_rebalance_delay_ms: i32 = "group.initial.rebalance.delay.ms";
    pub group_max_session_timeout_ms: i32 = "group.max.session.timeout.ms";
    pub group_min_session_timeout_ms: i32 = "group.min.session.timeout.ms";
    pub group_max_size: i32 = "group.max.size";
    pub group_coordinator_append_linger_ms: i32 = "group.coordinator.append.linger.ms";
    pub group_coordinator_threads: i32 = "group.coordinator.threads";
    pub group_coordinator_rebalance_protocols: list = "group.coordinator.rebalance.protocols";
    pub group_consumer_assignors: list = "group.consumer.assignors";
    pub group_share_max_share_sessions: i32 = "group.share.max.share.sessions";
    pub group_consumer_assignment_interval_ms: i32 = "group.consumer.assignment.interval.ms";
    pub group_consumer_heartbeat_interval_ms: i32 = "group.consumer.heartbeat.interval.ms";
    pub group_consumer_session_timeout_ms: i32 = "group.consumer.session.timeout.ms";
    pub group_consumer_max_size: i32 = "group.consumer.max.size";
    pub group_consumer_migration_policy: text = "group.consumer.migration.policy";
    pub group_consumer_regex_refresh_interval_ms: i32 = "group.consumer.regex.refresh.interval.ms";
    pub group_consumer_max_assignment_interval_ms: i32 = "group.consumer.max.assignment.interval.ms";
    pub group_consumer_max_heartbeat_interval_ms: i32 = "group.consumer.max.heartbeat.interval.ms";
    pub group_consumer_max_session_timeout_ms: i32 = "group.consumer.max.session.timeout.ms";
    pub group_consumer_min_assignment_interval_ms: i32 = "group.consumer.min.assignment.interval.ms";
    pub group_consumer_min_heartbeat_interval_ms: i32 = "group.consumer.min.heartbeat.interval.ms";
    pub group_consumer_min_session_timeout_ms: i32 = "group.consumer.min.session.timeout.ms";
    pub group_share_assignment_interval_ms: i32 = "group.share.assignment.interval.ms";
    pub group_share_delivery_count_limit: i32 = "group.share.delivery.count.limit";
    pub group_share_heartbeat_interval_ms: i32 = "group.share.heartbeat.interval.ms";
    pub group_share_initialize_retry_interval_ms: i32 = "group.share.initialize.retry.interval.ms";
    pub group_share_max_assignment_interval_ms: i32 = "group.share.max.assignment.interval.ms";
    pub group_share_max_delivery_count_limit: i32 = "group.share.max.delivery.count.limit";
    pub group_share_max_heartbeat_interval_ms: i32 = "group.share.max.heartbeat.interval.ms";
    pub group_share_max_partition_max_record_locks: i32 = "group.share.max.partition.max.record.locks";
    pub group_share_max_record_lock_duration_ms: i32 = "group.share.max.record.lock.duration.ms";
    pub group_share_max_session_timeout_ms: i32 = "group.share.max.session.timeout.ms";
    pub group_share_max_size: i32 = "group.share.max.size";
    pub group_share_min_assignment_interval_ms: i32 = "group.share.min.assignment.interval.ms";
    pub group_share_min_delivery_count_limit: i32 = "group.share.min.delivery.count.limit";
    pub group_share_min_heartbeat_interval_ms: i32 = "group.share.min.heartbeat.interval.ms";
    pub group_share_min_partition_max_record_locks: i32 = "group.share.min.partition.max.record.locks";
    pub group_share_min_record_lock_duration_ms: i32 = "group.share.min.record.lock.duration.ms";
    pub group_share_min_session_timeout_ms: i32 = "group.share.min.session.timeout.ms";
    pub group_share_partition_max_record_locks: i32 = "group.share.partition.max.record.locks";
    pub group_share_record_lock_duration_ms: i32 = "group.share.record.lock.duration.ms";
    pub group_share_session_timeout_ms: i32 = "group.share.session.timeout.ms";
    pub group_streams_acceptable_recovery_lag: i64 = "group.streams.acceptable.recovery.lag";
    pub group_streams_assignment_interval_ms: i32 = "group.streams.assignment.interval.ms";
    pub group_streams_heartbeat_interval_ms: i32 = "group.streams.heartbeat.interval.ms";
    pub group_streams_initial_rebalance_delay_ms: i32 = "group.streams.initial.rebalance.delay.ms";
    pub group_streams_max_assignment_interval_ms: i32 = "group.streams.max.assignment.interval.ms";
    pub group_streams_max_heartbeat_interval_ms: i32 = "group.streams.max.heartbeat.interval.ms";
    pub group_streams_max_session_timeout_ms: i32 = "group.streams.max.session.timeout.ms";
    pub group_streams_max_size: i32 = "group.streams.max.size";
    pub group_streams_max_standby_replicas: i32 = "group.streams.max.standby.replicas";
    pub group_streams_min_assignment_interval_ms: i32 = "group.streams.min.assignment.interval.ms";
    pub group_streams_min_heartbeat_interval_ms: i32 = "group.streams.min.heartbeat.interval.ms";
    pub group_streams_min_session_timeout_ms: i32 = "group.streams.min.session.timeout.ms";
    pub group_streams_min_task_offset_interval_ms: i32 = "group.streams.min.task.offset.interval.ms";
    pub group_streams_num_standby_replicas: i32 = "group.streams.num.standby.replicas";
    pub group_streams_rack_aware_assignment_tags: list = "group.streams.rack.aware.assignment.tags";
    pub group_streams_session_timeout_ms: i32 = "group.streams.session.timeout.ms";
    pub group_streams_task_offset_interval_ms: i32 = "group.streams.task.offset.interval.ms";
    pub offset_metadata_max_bytes: i32 = "offset.metadata.max.bytes";
    pub offsets_commit_timeout_ms: i32 = "offsets.commit.timeout.ms";
    pub offsets_load_buffer_size: i32 = "offsets.load.buffer.size";
    pub offsets_retention_check_interval_ms: i64 = "offsets.retention.check.interval.ms";
    pub offsets_retention_minutes: i32 = "offsets.retention.minutes";
    pub offsets_topic_compression_codec: i32 = "offsets.topic.compression.codec";
    pub offsets_topic_num_partitions: i32 = "offsets.topic.num.partitions";
    pub offsets_topic_replication_factor: i16 = "offsets.topic.replication.factor";
    pub offsets_topic_segment_bytes: i32 = "offsets.topic.segment.bytes";

    // Transactions.
    pub transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms";
    pub transaction_partition_verification_enable: bool = "transaction.partition.verification.enable";
    pub transaction_two_phase_commit_enable: bool = "transaction.two.phase.commit.enable";
    pub transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms";
    pub transaction_state_log_load_buffer_size: i32 = "transaction.state.log.load.buffer.size";
    pub transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr";
    pub transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions";
    pub transaction_state_log_replication_factor: i16 = "transaction.state.log.replication.factor";
    pub transaction_state_log_segment_bytes: i32 = "transaction.state.log.segment.bytes";
    pub transaction_abort_timed_out_transaction_cleanup_interval_ms: i32 =
        "transaction.abort.timed.out.transaction.cleanup.interval.ms";
    pub transaction_remove_expired_transaction_cleanup_interval_ms: i32 =
        "transaction.remove.expired.transaction.cleanup.interval.ms";
    pub add_partitions_to_txn_retry_backoff_max_ms: i32 = "add.partitions.to.txn.retry.backoff.max.ms";
    pub add_partitions_to_txn_retry_backoff_ms: i32 = "add.partitions.to.txn.retry.backoff.ms";

    // Settings that only Vltava has.
    pub client_telemetry_series_max: i64 = "client.telemetry.series.max";
    pub diskless_buffer_bytes: i32 = "diskless.buffer.bytes";
    pub diskless_cache_bytes: i64 = "diskless.cache.bytes";
    pub diskless_linger_ms: i32 = "diskless.linger.ms";
    pub diskless_object_bytes: i32 = "diskless.object.bytes";
    pub diskless_sweep_adopted_runs: list = "diskless.sweep.adopted.runs";
    pub diskless_sweep_interval_ms: i64 = "diskless.sweep.interval.ms";
    pub diskless_upload_timeout_ms: i32 = "diskless.upload.timeout.ms";
    pub object_store_adopted_claims: list = "object.store.adopted.claims";
    pub encryption_keys_location: text = "encryption.keys.location";
    pub vault_refresh_interval_ms: i32 = "vault.refresh.interval.ms";
    pub log_encryption_key: text = "log.encryption.key";
    pub logging_format: text = "logging.format";
    pub(super) metrics_prometheus_listener_text: text = "metrics.prometheus.listener";
    pub console_broker_listener: text = "console.broker.listener";
    pub console_cluster_name: text = "console.cluster.name";
    pub console_host_names: list = "console.host.names";
    pub(super) strimzi_agent_listener_text: text = "strimzi.agent.listener";
    pub(super) console_listener_text: text = "console.listener";
    pub console_oidc_authorization_parameters: list = "console.oidc.authorization.parameters";
    pub console_oidc_client_id: text = "console.oidc.client.id";
    pub console_oidc_client_secret: secret = "console.oidc.client.secret";
    pub console_oidc_issuer_url: text = "console.oidc.issuer.url";
    pub console_oidc_plaintext_passwords: bool = "console.oidc.plaintext.passwords";
    pub console_oidc_redirect_url: text = "console.oidc.redirect.url";
    pub console_oidc_refresh_interval_ms: i32 = "console.oidc.refresh.interval.ms";
    pub console_oidc_scopes: list = "console.oidc.scopes";
    pub console_oidc_truststore_location: text = "console.oidc.ssl.truststore.location";
    pub console_oidc_truststore_password: secret = "console.oidc.ssl.truststore.password";
    pub console_oidc_truststore_type: text = "console.oidc.ssl.truststore.type";
    pub console_plaintext_passwords: bool = "console.plaintext.passwords";
    pub login_shared_users: list = "login.shared.users";
    pub console_security_protocol: text = "console.security.protocol";

    // The schema registry, and records over HTTP.
    pub rest_consumer_instance_timeout_ms: i32 = "rest.consumer.instance.timeout.ms";
    pub rest_consumer_instances_max: i32 = "rest.consumer.instances.max";
    pub rest_enable: bool = "rest.enable";
    pub schema_registry_allow_anonymous: bool = "schema.registry.allow.anonymous";
    pub schema_registry_broker_listener: text = "schema.registry.broker.listener";
    pub schema_registry_compatibility_level: text = "schema.registry.compatibility.level";
    pub schema_registry_host_names: list = "schema.registry.host.names";
    pub(super) schema_registry_listener_text: text = "schema.registry.listener";
    pub schema_registry_plaintext_passwords: bool = "schema.registry.plaintext.passwords";
    pub schema_registry_security_protocol: text = "schema.registry.security.protocol";
    pub schema_registry_topic: text = "schema.registry.topic";
    pub schema_registry_topic_protected: bool = "schema.registry.topic.protected";
    pub schema_registry_topic_replication_factor: i16 = "schema.registry.topic.replication.factor";

    // Dead-letter queues.
    pub dead_letter_auto_create_topics_enable: bool = "errors.deadletterqueue.auto.create.topics.enable";
    pub dead_letter_topic_name_prefix: text = "errors.deadletterqueue.topic.name.prefix";

    // Share groups' state.
    pub share_coordinator_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr";
    pub share_coordinator_state_topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions";
    pub share_coordinator_state_topic_replication_factor: i16 = "share.coordinator.state.topic.replication.factor";
    pub share_coordinator_state_topic_segment_bytes: i32 = "share.coordinator.state.topic.segment.bytes";
    pub share_coordinator_snapshot_update_records_per_snapshot: i32 =
        "share.coordinator.snapshot.update.records.per.snapshot";
    pub share_coordinator_cold_partition_snapshot_interval_ms: i32 =
        "share.coordinator.cold.partition.snapshot.interval.ms";
    pub share_coordinator_state_topic_prune_interval_ms: i32 = "share.coordinator.state.topic.prune.interval.ms";
    pub share_coordinator_write_timeout_ms: i32 = "share.coordinator.write.timeout.ms";
}

impl Config {
    /// Whether requests need authorization: `authorizer.class.name` names an authorizer.
    pub fn has_authorizer(&self) -> bool {
        !self.authorizer_class_name().is_empty()
    }

    /// Whether Open Policy Agent decides about permissions, in the place of ACLs.
    pub fn has_opa(&self) -> bool {
        self.authorizer_class_name() == crate::OPA_AUTHORIZER
    }

    /// Whether consumers may read from a replica in their rack: `replica.selector.class` names Kafka's class for that.
    pub fn has_rack_aware_selector(&self) -> bool {
        const CLASS: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        self.replica_selector_class() == Some(CLASS)
    }

    /// The replication factors of the coordinators' topics, with their keys.
    pub fn coordinator_factors(&self) -> [(&'static str, i16); 3] {
        [
            ("offsets.topic.replication.factor", self.offsets_topic_replication_factor()),
            (
                "transaction.state.log.replication.factor",
                self.transaction_state_log_replication_factor(),
            ),
            (
                "share.coordinator.state.topic.replication.factor",
                self.share_coordinator_state_topic_replication_factor(),
            ),
        ]
    }

    /// `super.users`, a key of the authorizer: principals separated by semicolons.
    pub fn super_users(&self) -> impl Iterator<Item = &str> {
        let users = self.originals().get("super.users").map_or("", String::as_str);
        users.split(';').map(str::trim).filter(|user| !user.is_empty())
    }

    /// `allow.everyone.if.no.acl.found`, a key of the authorizer.
    pub fn allow_everyone_if_no_acl_found(&self) -> bool {
        let value = self.originals().get("allow.everyone.if.no.acl.found");
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}

/// The typed getters that the accessors call. Indexes are checked at compile time, so the other arms are never taken.
impl Config {
    fn boolean(&self, at: usize) -> bool {
        matches!(self.value_at(at), Some(Value::Boolean(true)))
    }

    fn maybe_int(&self, at: usize) -> Option<i32> {
        match self.value_at(at) {
            Some(Value::Int(value)) => Some(*value),
            _ => None,
        }
    }

    fn int(&self, at: usize) -> i32 {
        self.maybe_int(at).expect("the table says that it is an int with a default")
    }

    fn short(&self, at: usize) -> i16 {
        match self.value_at(at) {
            Some(Value::Short(value)) => Some(*value),
            _ => None,
        }
        .expect("the table says that it is a short with a default")
    }

    fn maybe_long(&self, at: usize) -> Option<i64> {
        match self.value_at(at) {
            Some(Value::Long(value)) => Some(*value),
            _ => None,
        }
    }

    fn long(&self, at: usize) -> i64 {
        self.maybe_long(at).expect("the table says that it is a long with a default")
    }

    /// Reads a replication rate. Rates exist only as dynamic settings, so they are not among the parsed values.
    fn rate(&self, at: usize) -> i64 {
        let key = &QUOTA[at];
        let default = || match key.default {
            Fallback::Value(text) => text.parse().ok(),
            Fallback::Required | Fallback::Null => None,
        };
        let set = self.get(key.name).and_then(|text| text.trim().parse().ok());
        set.or_else(default).expect("the table says that it is a long with a default")
    }

    fn double(&self, at: usize) -> f64 {
        match self.value_at(at) {
            Some(Value::Double(value)) => Some(*value),
            _ => None,
        }
        .expect("the table says that it is a double with a default")
    }

    fn text(&self, at: usize) -> Option<&str> {
        match self.value_at(at) {
            Some(Value::Text(value)) => Some(value),
            _ => None,
        }
    }

    fn list(&self, at: usize) -> Option<&[String]> {
        match self.value_at(at) {
            Some(Value::List(values)) => Some(values),
            _ => None,
        }
    }
}
