//! `kafka-share-groups`: lists, describes, resets and deletes share groups, with Kafka's options, output and exit
//! codes.

mod describe;
mod offsets;
mod options;

use super::consumer_groups::{Failure, execute};
use crate::group_types::GroupType;
use vltava_client::Cluster;
use vltava_protocol::error::ErrorCode;
use vltava_tools::help::commands::groups::SHARE_GROUPS;
use vltava_tools::options::{Exception, Given, Usage};
use vltava_tools::tool;

const USAGE: Usage = Usage::new(&SHARE_GROUPS);
const SHARE: GroupType =
    GroupType { name: "share", title: "Share", states: &["Dead", "Empty", "Stable"] };

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let given = match options::parse(&USAGE, args) {
        Ok(given) => given,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    match execute(&given, async |cluster| run_action(cluster, &given).await) {
        Ok(()) => 0,
        Err(failure) => failure.report("share", &USAGE),
    }
}

async fn run_action(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    if given.has("list") {
        SHARE.list(cluster, given).await
    } else if given.has("describe") {
        describe::describe(cluster, given).await
    } else if given.has("delete") {
        let groups = SHARE.selected(cluster, given).await?;
        let missing = |group: &str| {
            let class = tool::exception_class(ErrorCode::GroupIdNotFound);
            Exception::new(&class, format!("Group '{group}' is not a share group."))
        };
        SHARE.delete(cluster, groups, missing).await?.print();
        Ok(())
    } else if given.has("reset-offsets") {
        offsets::reset(cluster, given).await
    } else {
        offsets::delete(cluster, given).await
    }
}
