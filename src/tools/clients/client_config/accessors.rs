//! A method for each setting that a tool reads, named and typed as in the table of keys.
//!
//! A name or type that is missing from the table in `keys.rs` does not compile. This file has only accessors.
//!
//! The panics below cannot happen: a value was parsed as its key's type, and a key with a default has a value.

use std::time::Duration;

use super::keys::KEYS;
use super::{ClientConfig, Value};
use vltava_config::keys::{Fallback, Kind};

/// Fails to compile unless the table has `name` with one of these types and, for numbers and booleans, a default.
const fn assert_key(name: &str, kinds: &[Kind]) {
    let mut index = 0;
    while !is_same(KEYS[index].name, name) {
        index += 1;
        assert!(index < KEYS.len(), "there is no such key");
    }
    let key = &KEYS[index];
    let mut kind = 0;
    while key.kind as u8 != kinds[kind] as u8 {
        kind += 1;
        assert!(kind < kinds.len(), "the key has another type");
    }
    let is_text = matches!(key.kind, Kind::String | Kind::Class | Kind::List);
    assert!(is_text || matches!(key.default, Fallback::Value(_)), "the key has no default");
}

const fn is_same(left: &str, right: &str) -> bool {
    let left = left.as_bytes();
    let right = right.as_bytes();
    let mut index = 0;
    while index < left.len() && index < right.len() && left[index] == right[index] {
        index += 1;
    }
    index == left.len() && index == right.len()
}

macro_rules! accessors {
    (@type boolean) => { bool };
    (@type int) => { i32 };
    (@type long) => { i64 };
    (@type ms) => { Duration };
    (@type text) => { Option<&str> };
    (@type list) => { &[String] };
    (@kinds boolean) => { &[Kind::Boolean] };
    (@kinds int) => { &[Kind::Int] };
    (@kinds long) => { &[Kind::Long] };
    (@kinds ms) => { &[Kind::Int, Kind::Long] };
    (@kinds text) => { &[Kind::String, Kind::Class] };
    (@kinds list) => { &[Kind::List] };
    ($($name:ident: $type:ident = $key:literal;)*) => {
        impl ClientConfig {
            $(
                #[doc = concat!("`", $key, "`.")]
                pub fn $name(&self) -> accessors!(@type $type) {
                    const { assert_key($key, accessors!(@kinds $type)) };
                    self.$type($key)
                }
            )*
        }
    };
}

accessors! {
    // Settings of every client.
    bootstrap_resolve_timeout: ms = "bootstrap.resolve.timeout.ms";
    bootstrap_servers: list = "bootstrap.servers";
    client_id_text: text = "client.id";
    default_api_timeout: ms = "default.api.timeout.ms";
    receive_buffer_bytes: int = "receive.buffer.bytes";
    request_timeout: ms = "request.timeout.ms";
    send_buffer_bytes: int = "send.buffer.bytes";
    socket_connection_setup_timeout: ms = "socket.connection.setup.timeout.ms";

    // Settings of the producer.
    acks: text = "acks";
    batch_size: int = "batch.size";
    buffer_memory: long = "buffer.memory";
    compression_gzip_level: int = "compression.gzip.level";
    compression_type: text = "compression.type";
    compression_zstd_level: int = "compression.zstd.level";
    delivery_timeout: ms = "delivery.timeout.ms";
    enable_idempotence: boolean = "enable.idempotence";
    linger: ms = "linger.ms";
    max_block: ms = "max.block.ms";
    max_in_flight_requests_per_connection: int = "max.in.flight.requests.per.connection";
    max_request_size: int = "max.request.size";
    partitioner_class: text = "partitioner.class";
    partitioner_ignore_keys: boolean = "partitioner.ignore.keys";
    retries: int = "retries";
    transaction_timeout_ms: int = "transaction.timeout.ms";
    transactional_id: text = "transactional.id";

    // Settings of the consumer.
    allow_auto_create_topics: boolean = "allow.auto.create.topics";
    auto_commit_interval: ms = "auto.commit.interval.ms";
    auto_offset_reset: text = "auto.offset.reset";
    enable_auto_commit: boolean = "enable.auto.commit";
    exclude_internal_topics: boolean = "exclude.internal.topics";
    fetch_max_bytes: int = "fetch.max.bytes";
    fetch_max_wait_ms: int = "fetch.max.wait.ms";
    fetch_min_bytes: int = "fetch.min.bytes";
    group_id: text = "group.id";
    group_instance_id: text = "group.instance.id";
    group_protocol: text = "group.protocol";
    group_remote_assignor: text = "group.remote.assignor";
    heartbeat_interval: ms = "heartbeat.interval.ms";
    isolation_level: text = "isolation.level";
    max_partition_fetch_bytes: int = "max.partition.fetch.bytes";
    max_poll_interval_ms: int = "max.poll.interval.ms";
    max_poll_records: int = "max.poll.records";
    metadata_max_age: ms = "metadata.max.age.ms";
    partition_assignment_strategy: list = "partition.assignment.strategy";
    session_timeout_ms: int = "session.timeout.ms";
    share_acquire_mode: text = "share.acquire.mode";
}

impl ClientConfig {
    fn boolean(&self, name: &str) -> bool {
        match self.values.get(name) {
            Some(Value::Boolean(value)) => *value,
            other => panic!("{name} is not a boolean: {other:?}"),
        }
    }

    fn int(&self, name: &str) -> i32 {
        match self.values.get(name) {
            Some(Value::Int(value)) => *value,
            other => panic!("{name} is not an int: {other:?}"),
        }
    }

    fn long(&self, name: &str) -> i64 {
        match self.values.get(name).and_then(Value::as_i64) {
            Some(value) => value,
            None => panic!("{name} is not a number"),
        }
    }

    /// A setting in milliseconds. A negative value counts as zero.
    fn ms(&self, name: &str) -> Duration {
        Duration::from_millis(u64::try_from(self.long(name)).unwrap_or(0))
    }

    fn text(&self, name: &str) -> Option<&str> {
        match self.values.get(name) {
            Some(Value::Text(value)) => Some(value),
            _ => None,
        }
    }

    fn list(&self, name: &str) -> &[String] {
        match self.values.get(name) {
            Some(Value::List(values)) => values,
            _ => &[],
        }
    }
}
