//! Applies the table of abilities ([`vltava_metadata::support`]) to registrations and to new settings.
//!
//! An *ability* is a feature of Vltava, such as masking fields, that a node may lack because it
//! runs Kafka or an earlier release. A node lists its abilities as features in its registration.

use crate::machine::Machine;
use vltava_metadata::Image;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::support::{self, Ability, Rule, Usage};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::{feature, tag};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_raft::events::VersionedRecord;

impl Machine {
    /// Refuses a node that lacks an ability that the cluster uses, or that is too old. `features` and
    /// `tags` are from its registration. Each ability's `rule` says whether all nodes need it, or only
    /// brokers. The error lists every missing ability, with the harm and the remedy.
    pub(crate) fn check_abilities(
        &self,
        features: &[&str],
        tags: &UnknownTags,
        is_broker: bool,
    ) -> Result<(), ApiError> {
        // Each node of 0.5.0 names this feature.
        if tags.get(tag::VLTAVA).is_some() && !features.contains(&feature::CAPTURES) {
            let text =
                "The node cannot join, because it runs a Vltava older than 0.5.0. Upgrade it.";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
        }

        let mut reasons = Vec::new();
        for ability in support::ALL {
            let Ability { rule, lacked_by, harm, remedy, .. } = ability;
            let is_required_of_node =
                *rule == Rule::RefusesNodes || (is_broker && *rule == Rule::RefusesBrokers);
            // `ability.user` names something that needs the ability, such as "topic 'orders'".
            if is_required_of_node
                && !features.iter().any(|name| ability.is_proved_by(name))
                && let Some(used_by) = ability.user(self.image(), &self.settings.config)
            {
                reasons.push(format!(
                    "The node cannot join because of {used_by}. It runs {lacked_by}, so it {harm}. To let it join, \
                     {remedy}."
                ));
            }
        }

        if reasons.is_empty() {
            return Ok(());
        }
        Err(ApiError::new(ErrorCode::UnsupportedVersion, reasons.join(" ")))
    }

    /// Names another controller that may become active and lacks `ability`, if there is one.
    pub(crate) fn controller_without(&self, ability: &Ability) -> Option<String> {
        // A controller that has left the quorum stays registered.
        let voters = self.settings.voter_ids();
        ability.controller_without(self.image(), |id| {
            id != self.settings.node_id && voters.contains(&id)
        })
    }
}

/// Refuses new settings that need an ability of all brokers, while one lacks it.
pub(crate) fn check_new(image: &Image, settings: &ConfigMap) -> Result<(), ApiError> {
    for ability in support::ALL.iter().filter(|ability| ability.rule == Rule::RefusesBrokers) {
        if matches!(ability.usage, Usage::Topic(needs) if needs(settings))
            && let Some(id) = ability.broker_without(image)
        {
            let Ability { name, lacked_by, harm, .. } = ability;
            let text = format!(
                "All brokers must support {name}, and broker {id} runs {lacked_by}. Kafka {harm}. Upgrade or replace \
                 that broker, or unregister it if it is gone."
            );
            return Err(ApiError::new(ErrorCode::InvalidConfig, text));
        }
    }
    Ok(())
}

/// Refuses the changes of one resource's settings if they need an ability that some broker lacks.
/// Otherwise returns the `records` unchanged.
pub(crate) fn check_change(
    image: &Image,
    records: Vec<VersionedRecord>,
) -> Result<Vec<VersionedRecord>, ApiError> {
    let new_values = records.iter().filter_map(|(record, _)| match record {
        MetadataRecord::Config(change) => Some((change.name.clone(), change.value.clone()?)),
        _ => None,
    });
    check_new(image, &new_values.collect_map())?;
    Ok(records)
}
