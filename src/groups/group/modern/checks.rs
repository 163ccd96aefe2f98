//! Checks of heartbeats that all protocols have, with Kafka's texts. Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{ApiError, ErrorCode};
use crate::group::kind::GroupKind;

/// `INVALID_REQUEST` with a text.
pub(crate) fn invalid(text: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// `GROUP_ID_NOT_FOUND` with a text.
pub(crate) fn not_found(text: String) -> ApiError {
    ApiError::new(ErrorCode::GroupIdNotFound, text)
}

/// Whether an optional text is there and has nothing but white space.
pub(crate) fn is_blank(text: &Option<String>) -> bool {
    text.as_ref().is_some_and(|text| text.trim().is_empty())
}

/// Checks that the member is known, or that the group has room for one more.
pub(crate) fn check_room<M>(
    kind: GroupKind,
    members: &BTreeMap<Arc<str>, M>,
    member_id: &str,
    size_max: usize,
) -> Result<(), ApiError> {
    if members.len() < size_max || members.contains_key(member_id) {
        return Ok(());
    }
    let kind = kind.name();
    Err(ApiError::new(
        ErrorCode::GroupMaxSizeReached,
        format!("The {kind} group has reached its maximum capacity of {size_max} members."),
    ))
}

/// Checks that a static member is the `owner` of its instance id.
pub(crate) fn check_fenced(owner: &str, member_id: &str, instance: &str) -> Result<(), ApiError> {
    if owner == member_id {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::FencedInstanceId,
        format!(
            "Static member {member_id} with instance id {instance} was fenced by member {owner}."
        ),
    ))
}

/// The error of a member that must rejoin. `which` is its epoch compared with the known one: greater or smaller.
/// `known` names the known epoch in parentheses.
pub(crate) fn fenced(kind: GroupKind, which: &str, epoch: i32, known: &str) -> ApiError {
    let kind = kind.name();
    ApiError::new(
        ErrorCode::FencedMemberEpoch,
        format!(
            "The {kind} group member has a {which} member epoch ({epoch}) than the one known by the group coordinator \
             {known}. The member must abandon all its partitions and rejoin."
        ),
    )
}
