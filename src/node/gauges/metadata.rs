//! How far this node has applied the metadata, and the levels of features: those of the cluster, and those of this
//! build.

use std::sync::atomic::Ordering;

use super::flag;
use crate::parts::NodeParts;
use vltava_metadata::Image;
use vltava_metadata::cluster::VersionRange;
use vltava_metadata::features::{self, METADATA_VERSION};
use vltava_metrics::{Family, Sample};
use vltava_protocol::types::NONE;

/// The series of applied metadata, feature levels, the active controller and the latest snapshot.
pub(super) fn families(parts: &NodeParts) -> Vec<Family> {
    let image = parts.image.load();
    let mut families = progress(parts, &image);
    families.extend(levels(&image));

    let controller = parts.quorum.leader_and_epoch().leader_id.unwrap_or(NONE);
    let (bytes, age_ms) = parts.quorum.metrics().snapshot(parts.clock.monotonic());
    families.extend([
        Family::gauge(
            "kafka_server_metadataloader_currentcontrollerid",
            "The active controller, or -1.",
            f64::from(controller),
        ),
        Family::gauge(
            "kafka_server_snapshotemitter_latestsnapshotgeneratedbytes",
            "The size of the latest snapshot of the metadata that this process has written.",
            bytes as f64,
        ),
        Family::gauge(
            "kafka_server_snapshotemitter_latestsnapshotgeneratedagems",
            "The time since this process has written a snapshot of the metadata, in ms.",
            age_ms as f64,
        ),
    ]);
    families
}

/// The series that Kafka's brokers and its controllers both have, under different names.
fn progress(parts: &NodeParts, image: &Image) -> Vec<Family> {
    let written_at_ms = image.provenance.timestamp;
    let errors = parts.context.metrics.metadata_errors.load(Ordering::Relaxed);
    let has_static_voters = !parts.config.controller_quorum_voters().is_empty();
    // Each row has the name on a broker, the name on a controller, the help text and the value.
    let rows = [
        (
            "last_applied_record_timestamp",
            "lastappliedrecordtimestamp",
            "When the last applied metadata was written, in ms since 1970.",
            written_at_ms as f64,
        ),
        (
            "last_applied_record_lag_ms",
            "lastappliedrecordlagms",
            "The age of the last applied metadata, in ms.",
            (parts.clock.now() - written_at_ms) as f64,
        ),
        (
            "metadata_load_error_count",
            "metadataerrorcount",
            "Times that the metadata log could not be applied.",
            errors as f64,
        ),
        (
            "ignored_static_voters",
            "ignoredstaticvoters",
            "1 when controller.quorum.voters is ignored, since the metadata log has the voters.",
            flag(has_static_voters && parts.quorum.kraft_version() > 0),
        ),
    ];

    let mut families = Vec::new();
    for (broker_name, controller_name, help, value) in rows {
        let name = format!("kafka_server_brokermetadatametrics_{broker_name}");
        families.push(Family::gauge(&name, help, value));
        if parts.config.is_controller() {
            let name = format!("kafka_controller_kafkacontroller_{controller_name}");
            families.push(Family::gauge(&name, help, value));
        }
    }
    families
}

/// The levels of features that the cluster has finalized, and the range that this build supports.
fn levels(image: &Image) -> [Family; 4] {
    let sample = |label: &'static str, name: String, level: i16| {
        Sample::labelled(label, name, f64::from(level))
    };
    let finalized =
        image.features.iter().map(|(name, level)| sample("featureName", camel_case(name), level));
    let supported = |level: fn(VersionRange) -> i16| -> Vec<Sample> {
        features::supported()
            .map(|(name, range)| sample("feature_name", name.replace('.', "-"), level(range)))
            .collect()
    };

    [
        Family::gauge(
            "kafka_server_metadataloader_currentmetadataversion",
            "The level of metadata.version.",
            f64::from(image.features.level(METADATA_VERSION)),
        ),
        Family::gauges(
            "kafka_server_metadataloader_finalizedlevel",
            "The cluster's level of a feature.",
            finalized,
        ),
        Family::gauges(
            "kafka_server_node_metrics_minimum_supported_level",
            "The lowest level of a feature that this node supports.",
            supported(|range| range.min),
        ),
        Family::gauges(
            "kafka_server_node_metrics_maximum_supported_level",
            "The highest level of a feature that this node supports.",
            supported(|range| range.max),
        ),
    ]
}

/// Turns `metadata.version` into `metadataVersion`, as Kafka writes it in one of the labels.
fn camel_case(name: &str) -> String {
    let mut words = name.split('.');
    let mut text = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        text.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        text.push_str(letters.as_str());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::features::{ELR_VERSION, MetadataVersion};

    #[test]
    fn features_have_the_labels_of_kafka() {
        let mut image = Image::default();
        image.features.metadata_version = Some(MetadataVersion::LATEST);
        image.features.finalized.insert(ELR_VERSION.to_owned(), 1);
        let latest = f64::from(MetadataVersion::LATEST.level());
        let [version, finalized, _, highest] = levels(&image);
        assert_eq!(version.samples, [Sample::plain(latest)]);
        let told = |family: &Family, at: usize| {
            let sample = &family.samples[at];
            (sample.labels[0].1.clone(), sample.value)
        };
        assert_eq!(told(&finalized, 0), ("metadataVersion".to_owned(), latest));
        assert_eq!(told(&finalized, 1), ("eligibleLeaderReplicasVersion".to_owned(), 1.0));
        assert_eq!(told(&highest, 0), ("metadata-version".to_owned(), latest));
    }
}
