//! Makes sure that no instance of the application runs. It removes members only with `--force`.

use super::Options;
use crate::streams_groups;
use vltava_client::admin::groups::{Member, describe_group};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use vltava_tools::options::Exception;
use vltava_tools::{say_line, tool};

/// Fails if the application's group has members, unless `--force` allows removing them.
pub(super) async fn ensure_none(
    cluster: &mut Cluster,
    options: &Options<'_>,
) -> Result<(), Exception> {
    let id = options.id;
    let members = match describe_group(cluster, id).await {
        // There is no consumer group of this name, but there may be a streams group.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            return ensure_no_streams_member(cluster, options).await;
        }
        described => described?.members,
    };
    if members.is_empty() {
        return Ok(());
    }

    if !options.given.has("force") {
        return Err(Exception::plain(format!(
            "Consumer group '{id}' is still active, with the members {}. Stop the application first. If it has \
             stopped, --force removes them.",
            tool::joined(members.iter().map(|member| &member.id))
        )));
    }

    say_line(&format!("Force deleting all active members in the group: {id}"));
    if !options.is_dry {
        cluster.retry(async |cluster| remove(cluster, id, &members).await).await?;
    }
    Ok(())
}

/// Fails if the application runs as a streams group (KIP-1071). Such a group is not found as a
/// consumer group, but its members need their topics just as much.
async fn ensure_no_streams_member(
    cluster: &mut Cluster,
    options: &Options<'_>,
) -> Result<(), Exception> {
    let id = options.id;
    let absent = [ErrorCode::GroupIdNotFound, ErrorCode::UnsupportedVersion].map(Some);
    match streams_groups::describe::describe_group(cluster, id, false).await {
        Ok((group, _)) if !group.members.is_empty() => {
            let why = format!(
                "Streams group '{id}' is still active. Stop the application, and wait until its sessions have ended."
            );
            if !options.is_dry {
                return Err(Exception::plain(why));
            }
            // Scripts rely on the exit code of the dry run.
            vltava_tools::output::remark(&format!("The real run would fail: {why}"));
            Ok(())
        }
        Ok(_) | Err(ClientError::Unsupported(_)) => Ok(()),
        Err(error) if absent.contains(&error.code()) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Removes `members` from the group, on their behalf.
async fn remove(cluster: &mut Cluster, group: &str, members: &[Member]) -> Result<(), ClientError> {
    let members = members
        .iter()
        .map(|member| MemberIdentity {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            reason: Some("the application is being reset".to_owned()),
            ..Default::default()
        })
        .collect();
    let request = LeaveGroupRequest { group_id: group.to_owned(), members, ..Default::default() };
    let answer = cluster.group_coordinator(group).await?.ask(&request).await?;

    let codes = answer.members.iter().map(|member| member.error_code).chain([answer.error_code]);
    // A member's session may have ended meanwhile.
    let mut failures = codes.filter(|code| *code != ErrorCode::UnknownMemberId.code());
    failures.try_for_each(|code| ClientError::check(code, None))
}
