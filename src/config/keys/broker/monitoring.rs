//! The keys of `server.properties` for metrics.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const MONITORING: &[Key] = keys! {
    "kafka.metrics.polling.interval.secs": Int = "10", AtLeast(1), Low, ReadOnly,
        "How often the reporters in kafka.metrics.reporters poll.";
    "kafka.metrics.reporters": List = "", List, Low, ReadOnly,
        "Reporters of Kafka's legacy (Yammer) metrics.";
    "metric.reporters": List = "org.apache.kafka.common.metrics.JmxReporter", List, Low, ClusterWide,
        "Plug-ins that report metrics.";
    "metrics.num.samples": Int = "2", AtLeast(1), Low, ReadOnly,
        "Samples kept to measure rates.";
    "metrics.recording.level": String = "INFO", Any, Low, ReadOnly,
        "How much is measured: INFO, DEBUG or TRACE.";
    "metrics.sample.window.ms": Long = "30000", AtLeast(1), Low, ReadOnly,
        "Length of each sample that measures rates.";
    "telemetry.max.bytes": Int = "1048576", AtLeast(1), Low, ReadOnly,
        "Most bytes of metrics that a client may push at once, uncompressed.";
};
