//! Refuses the changes that would be acknowledged by this cluster, and have no effect on the one
//! that serves the clients.
//!
//! A *switch* moves all clients to another cluster, and this one becomes its *standby*, which
//! mirrors it over a *link*. Applications are sent on (`moved`), but tools stay. An ACL that a tool
//! removed here would still hold where it matters, and the link's *sync* would even bring it back.
//!
//! The refusals begin with the switch, before the sync copies for the last time. A broker whose
//! metadata lags does not know that yet, so the controller checks a forwarded request again. What
//! belongs to one cluster can still be changed, such as throttles and the placement of replicas.
//!
//! This file decides what is refused, and `responses` builds the refusals.

mod responses;

use self::responses::Change;
use crate::api::Refusal;
use crate::api::answer::Answer;
use crate::api::context::Call;
use vltava_client::identity;
use vltava_metadata::{Image, switches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::SYNC_CLIENT_PREFIX;
use vltava_protocol::mirrors::switch::{Stage, SwitchId};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;

/// The client id with which an operator says that a change is meant for the standby alone.
const STANDBY_CLIENT: &str = "standby";
/// The client id of the Helm chart's Jobs, which by their nature manage one cluster.
const CHART_CLIENT: &str = "helm";

/// Whether the request belongs to the last round of the sync before a switch, and this broker's
/// metadata does not show that switch's fences yet. Such a broker may also lack the last changes
/// that were acknowledged, so it must not answer.
pub(in crate::api) fn is_behind_last_round(call: &Call) -> bool {
    let Some(id) = call.client_id.as_deref().and_then(SwitchId::from_last_round_client) else {
        return false;
    };
    // The sync opens its connections beforehand.
    if matches!(call.api, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
        return false;
    }
    !switches::has_reached_fence(&call.context.image(), &id)
}

/// The error for a client's new topic, if the clients are moving or have moved. During the switch it
/// is one after which they try again.
///
/// The controller refuses new topics during the switch too, but not afterwards, when a standby may
/// get topics on purpose. So a request must not be passed on to it while the switch could end.
pub(in crate::api) fn refusal_of_new_topics(image: &Image) -> Option<ErrorCode> {
    let (switch, _) = switches::notice_of_departure(image)?;
    let is_under_way = switch.stage == Stage::Leaving;
    Some(if is_under_way { ErrorCode::LeaderNotAvailable } else { ErrorCode::PolicyViolation })
}

/// Returns the refusal of the request in `reader`, or `None` if it is served.
pub(in crate::api) fn refuse_change(
    call: &Call,
    software: &str,
    reader: &Reader,
) -> Result<Option<Answer>, Refusal> {
    // Applications on a listener that the switch has kept may commit for groups of their own.
    let is_tool = identity::is_own(software) || call.session.is_on_behalf;
    let Some(first_stage) = first_refusing_stage(call.api, is_tool) else { return Ok(None) };

    let image = call.context.image();
    let Some(why) = explanation(&image, first_stage) else { return Ok(None) };
    let client_id = call.client_id.as_deref().unwrap_or_default();
    let is_meant_for_standby = [STANDBY_CLIENT, CHART_CLIENT].contains(&client_id)
        || client_id.starts_with(SYNC_CLIENT_PREFIX);
    if is_meant_for_standby {
        return Ok(None);
    }

    let change = Change { call, reader, why };
    match call.api {
        ApiKey::CreateTopics => change.refuse_new_topics(&image),
        ApiKey::CreatePartitions => change.refuse_new_partitions(),
        ApiKey::DeleteTopics => change.refuse_deleted_topics(),
        ApiKey::DeleteRecords => change.refuse_deleted_records(is_tool),
        ApiKey::AlterConfigs => change.refuse_replaced_settings(),
        ApiKey::IncrementalAlterConfigs => change.refuse_changed_settings(),
        ApiKey::CreateAcls => change.refuse_new_acls(),
        ApiKey::DeleteAcls => change.refuse_deleted_acls(),
        ApiKey::AlterClientQuotas => change.refuse_quotas(),
        ApiKey::AlterUserScramCredentials => change.refuse_users(),
        ApiKey::CreateDelegationToken | ApiKey::RenewDelegationToken => change.refuse_token(),
        ApiKey::OffsetCommit => change.refuse_reset(),
        _ => change.refuse_change_of_group(),
    }
}

/// The first stage of a switch in which requests of this API are refused; `None` if they never are.
fn first_refusing_stage(api: ApiKey, is_tool: bool) -> Option<Stage> {
    match api {
        ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterUserScramCredentials
        | ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::DeleteRecords
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs => Some(Stage::Leaving),
        // During the switch, the controller refuses new partitions once their topic is fenced.
        ApiKey::CreatePartitions => Some(Stage::Left),
        ApiKey::OffsetCommit
        | ApiKey::OffsetDelete
        | ApiKey::DeleteGroups
        | ApiKey::AlterShareGroupOffsets
        | ApiKey::DeleteShareGroupOffsets
            if is_tool =>
        {
            Some(Stage::Leaving)
        }
        _ => None,
    }
}

/// The message that names the cluster that serves, if a switch has come as far as `first_stage`.
fn explanation(image: &Image, first_stage: Stage) -> Option<String> {
    if first_stage == Stage::Left && switches::moved(image).is_none() {
        return None;
    }
    let (_, notice) = switches::notice_of_departure(image)?;
    Some(format!(
        "{notice} To change only this cluster, give the tool the property \
         client.id={STANDBY_CLIENT}."
    ))
}
