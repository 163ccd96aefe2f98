//! Registers and unregisters brokers and controllers (KIP-631, KIP-919, KIP-1312).
//!
//! A registration begins an incarnation of the broker. It assigns a unique epoch, and cleans up after the previous
//! incarnation. `brokers` handles the rest of the lifecycle.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::brokers::BrokerTransition;
use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::features::METADATA_VERSION;
use vltava_metadata::topics::is_reserved;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Uuid};
use vltava_protocol::wire::messages::broker_registration::{
    self, BrokerRegistrationRequest, BrokerRegistrationResponse, Feature,
};
use vltava_protocol::wire::messages::controller_registration::{
    self, ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use vltava_protocol::wire::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use vltava_protocol::wire::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use vltava_protocol::wire::stored::metadata::{
    BrokerEndpoint, BrokerFeature, ControllerEndpoint, ControllerFeature, MetadataRecord,
    RegisterBrokerRecord, RegisterControllerRecord, UnregisterBrokerRecord,
    UnregisterControllerRecord,
};
use vltava_raft::events::VersionedRecord;

impl Machine {
    /// Accepts or refuses a broker's registration.
    pub(crate) fn register_broker(
        &mut self,
        request: &BrokerRegistrationRequest,
        version: i16,
        now: Millis,
    ) -> Decision<BrokerRegistrationResponse> {
        match self.registration_records(request, version, now) {
            Ok((broker_epoch, records)) => Decision::non_atomic(
                records,
                BrokerRegistrationResponse { broker_epoch, ..Default::default() },
            ),
            Err(error) => {
                tracing::info!(broker = request.broker_id, %error, "broker registration refused");
                Decision::reply(BrokerRegistrationResponse {
                    error_code: error.code.code(),
                    ..Default::default()
                })
            }
        }
    }

    /// Validates a registration, and returns the broker's epoch and the records. A new incarnation
    /// starts fenced, and the previous one leaves its in-sync sets. A repeated registration of the
    /// same incarnation keeps its epoch and its state.
    fn registration_records(
        &mut self,
        request: &BrokerRegistrationRequest,
        version: i16,
        now: Millis,
    ) -> Result<(i64, Vec<VersionedRecord>), ApiError> {
        self.check_registration(request, now)?;

        let id = request.broker_id;
        let mut record = RegisterBrokerRecord {
            broker_id: id,
            incarnation_id: request.incarnation_id,
            rack: request.rack.clone(),
            end_points: request.listeners.iter().map(broker_endpoint).collect(),
            features: request.features.iter().map(broker_feature).collect(),
            fenced: true,
            ..Default::default()
        };
        if self.image().features.metadata_version().is_directory_assignment_supported() {
            record.log_dirs = request.log_dirs.clone();
        }

        let mut records = Vec::new();
        match self.broker(id).filter(|broker| broker.incarnation_id == request.incarnation_id) {
            Some(same_incarnation) => {
                record.fenced = same_incarnation.fenced;
                record.in_controlled_shutdown = same_incarnation.in_controlled_shutdown;
                record.broker_epoch = same_incarnation.epoch;
            }
            None => {
                let has_stopped_cleanly = self.has_stopped_cleanly(request, version);
                // Take the previous incarnation out of its in-sync sets. After an unclean stop its
                // replicas may lack records, and so are no longer eligible to lead either.
                self.broker_shut_down(id, has_stopped_cleanly, &mut records);
                // The epoch is the offset of the first of these records, which is unique to this registration.
                record.broker_epoch = self.next_offset;
                self.heartbeats.remove(id);
            }
        }

        self.heartbeats.register(id, record.fenced);
        let broker_epoch = record.broker_epoch;
        // These records may span several batches, and a failover may lose the later ones. So the
        // registration comes last: if it is lost, the broker registers again, and the cleanup is
        // repeated.
        records.push((
            MetadataRecord::RegisterBroker(record),
            self.image().features.metadata_version().register_broker_record_version(),
        ));
        Ok((broker_epoch, records))
    }

    /// Whether the previous incarnation of the registering broker stopped cleanly, so that
    /// everything that it had acknowledged is on its disks. `version` is that of the request.
    fn has_stopped_cleanly(&self, request: &BrokerRegistrationRequest, version: i16) -> bool {
        let previous = self.broker(request.broker_id);

        // A broker that stops cleanly stores its epoch on its disk, and registers with it (KIP-966,
        // since version 3). For an unknown broker use −2, which matches no request.
        let known_epoch = previous.map_or(-2, |broker| broker.epoch);
        // If a log directory is missing, its records are lost.
        let has_all_directories = previous
            .is_none_or(|broker| broker.log_dirs.iter().all(|dir| request.log_dirs.contains(dir)));

        version >= 3 && known_epoch == request.previous_broker_epoch && has_all_directories
    }

    /// Checks whether a broker may register: it belongs to this cluster, no live broker has its id, and it supports the
    /// features in use.
    fn check_registration(
        &self,
        request: &BrokerRegistrationRequest,
        now: Millis,
    ) -> Result<(), ApiError> {
        let cluster_id = &self.settings.cluster_id;
        if *cluster_id != request.cluster_id {
            let text = format!(
                "Expected cluster ID {cluster_id}, but got cluster ID {}",
                request.cluster_id
            );
            return Err(ApiError::new(ErrorCode::InconsistentClusterId, text));
        }

        // The previous incarnation ends with its session. Until then, a second process with the same id is an
        // operator's mistake.
        if let Some(existing) = self.broker(request.broker_id) {
            let alive = self.heartbeats.has_valid_session(request.broker_id, existing.epoch, now);
            if alive && existing.incarnation_id != request.incarnation_id {
                let text = "Another process has a session with this node.id. After a restart, the old session ends \
                     within broker.session.timeout.ms.";
                return Err(ApiError::new(ErrorCode::DuplicateBrokerRegistration, text));
            }
        }

        if request.is_migrating_zk_broker {
            let text = "Controller does not support registering ZK brokers.";
            return Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, text));
        }
        if self.image().features.metadata_version().is_directory_assignment_supported() {
            self.check_directories(request)?;
        }
        self.check_features(&request.features)?;

        // Vltava's own abilities, such as masking fields, are listed among the features. Refuse a
        // broker that lacks an ability that the cluster uses.
        let names: Vec<_> = request.features.iter().map(|feature| &*feature.name).collect();
        let is_broker = true;
        self.check_abilities(&names, &request.unknown_tags, is_broker)
    }

    /// Checks that the broker names its log directories, and that their ids are valid and unique in
    /// the cluster.
    fn check_directories(&self, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
        let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidRegistration, text));
        if request.log_dirs.is_empty() {
            return invalid("No directories specified in request".to_owned());
        }
        if request.log_dirs.iter().any(is_reserved) {
            return invalid("Reserved directory ID in request".to_owned());
        }
        let distinct: BTreeSet<&Uuid> = request.log_dirs.iter().collect();
        if distinct.len() != request.log_dirs.len() {
            return invalid("Duplicate directory ID in request".to_owned());
        }

        // Refuse a directory id that another broker has: the disk was probably copied, replicas included.
        for other in self.brokers().filter(|broker| broker.id != request.broker_id) {
            if let Some(directory) =
                other.log_dirs.iter().find(|directory| distinct.contains(directory))
            {
                return invalid(format!(
                    "Broker {} is already registered with directory {directory}",
                    other.id
                ));
            }
        }
        Ok(())
    }

    /// A broker must support the cluster's level of every feature.
    fn check_features(&self, features: &[Feature]) -> Result<(), ApiError> {
        for feature in features {
            let level = self.image().features.level(&feature.name);
            if !(feature.min_supported_version..=feature.max_supported_version).contains(&level) {
                let min = feature.min_supported_version;
                let max = feature.max_supported_version;
                return Err(unsupported_level(&feature.name, level, min..=max));
            }
        }

        if !features.iter().any(|feature| feature.name == METADATA_VERSION) {
            let text = "Request features do not contain 'metadata.version'";
            return Err(ApiError::new(ErrorCode::InvalidRegistration, text));
        }
        // A feature that the broker does not name is supported at level 0 only.
        for (name, level) in self.image().features.iter() {
            if level != 0 && !features.iter().any(|feature| feature.name == name) {
                return Err(unsupported_level(name, level, 0..=0));
            }
        }
        Ok(())
    }

    /// Removes a broker that will not come back.
    pub(crate) fn unregister_broker(
        &self,
        request: &UnregisterBrokerRequest,
    ) -> Decision<UnregisterBrokerResponse> {
        let id = request.broker_id;
        let Some(broker_epoch) = self.broker(id).map(|broker| broker.epoch) else {
            return Decision::reply(UnregisterBrokerResponse {
                error_code: ErrorCode::BrokerIdNotRegistered.code(),
                error_message: Some(format!("Broker ID {id} is not currently registered")),
                ..Default::default()
            });
        };

        let mut records = Vec::new();
        // The broker's data is lost to the cluster, so its replicas are neither in sync nor eligible.
        let transition = BrokerTransition::lost_data(id);
        self.update_partitions(self.index.in_sync_on(id), transition, &mut records);
        self.update_partitions(self.index.eligible_on(id), transition, &mut records);
        let record = UnregisterBrokerRecord { broker_id: id, broker_epoch, ..Default::default() };
        records.push((MetadataRecord::UnregisterBroker(record), 0));
        Decision::non_atomic(records, UnregisterBrokerResponse::default())
    }

    /// Stores a controller's registration, unless the controller lacks an ability that the cluster
    /// uses: a feature of Vltava that Kafka or an earlier release does not have.
    pub(crate) fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Decision<ControllerRegistrationResponse> {
        if !self.image().features.metadata_version().is_controller_registration_supported() {
            let text = "Controllers cannot register at this metadata.version.";
            return Decision::reply(ControllerRegistrationResponse {
                error_code: ErrorCode::UnsupportedVersion.code(),
                error_message: Some(text.to_owned()),
                ..Default::default()
            });
        }

        // A refusal only informs the operator: a Kafka controller stays a voter in the quorum,
        // whether it is registered or not.
        let names: Vec<_> = request.features.iter().map(|feature| &*feature.name).collect();
        let is_broker = false;
        if let Err(error) = self.check_abilities(&names, &request.unknown_tags, is_broker) {
            tracing::info!(controller = request.controller_id, %error, "controller registration refused");
            return Decision::reply(ControllerRegistrationResponse {
                error_code: error.code.code(),
                error_message: error.message,
                ..Default::default()
            });
        }

        let record = RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            end_points: request.listeners.iter().map(controller_endpoint).collect(),
            features: request.features.iter().map(controller_feature).collect(),
            ..Default::default()
        };
        let records = vec![(MetadataRecord::RegisterController(record), 0)];
        Decision::atomic(records, ControllerRegistrationResponse::default())
    }

    /// Removes a controller that will not come back. A controller that is still running registers again.
    pub(crate) fn unregister_controller(
        &self,
        request: &UnregisterControllerRequest,
    ) -> Decision<UnregisterControllerResponse> {
        let refuse = |code: ErrorCode, text: String| {
            Decision::reply(UnregisterControllerResponse {
                error_code: code.code(),
                error_message: Some(text),
                ..Default::default()
            })
        };

        let controller_id = request.controller_id;
        if controller_id == self.settings.node_id {
            let text = "Controller cannot unregister itself while it is active.";
            return refuse(ErrorCode::InvalidRequest, text.to_owned());
        }
        if !self.image().features.metadata_version().is_controller_unregistration_supported() {
            let text = "Unregistering a controller needs a higher metadata.version.";
            return refuse(ErrorCode::UnsupportedVersion, text.to_owned());
        }
        // The registration says which features the voter supports.
        if self.settings.voter_ids().contains(&controller_id) {
            let remedy = if self.settings.kraft_version > 0 {
                "remove it with `vltava metadata-quorum remove-controller`"
            } else {
                "take it out of controller.quorum.voters, and restart the controllers"
            };
            let text = format!("Controller {controller_id} is still a voter. First {remedy}.");
            return refuse(ErrorCode::InvalidRequest, text);
        }
        if !self.image().cluster.controllers.contains_key(&controller_id) {
            let text = format!("Controller ID {controller_id} is not currently registered.");
            return refuse(ErrorCode::ControllerIdNotRegistered, text);
        }

        let record = UnregisterControllerRecord { controller_id, ..Default::default() };
        let records = vec![(MetadataRecord::UnregisterController(record), 0)];
        Decision::atomic(records, UnregisterControllerResponse::default())
    }
}

/// The error for a broker that supports only the levels `supported` of the feature `name`.
fn unsupported_level(name: &str, level: i16, supported: RangeInclusive<i16>) -> ApiError {
    let (min, max) = supported.into_inner();
    let text = format!(
        "The cluster runs with {name}={level}, and this broker supports only {min} to {max}."
    );
    ApiError::new(ErrorCode::UnsupportedVersion, text)
}

fn controller_endpoint(listener: &controller_registration::Listener) -> ControllerEndpoint {
    ControllerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..Default::default()
    }
}

fn controller_feature(feature: &controller_registration::Feature) -> ControllerFeature {
    ControllerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    }
}

fn broker_endpoint(listener: &broker_registration::Listener) -> BrokerEndpoint {
    BrokerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..Default::default()
    }
}

fn broker_feature(feature: &Feature) -> BrokerFeature {
    BrokerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    }
}
