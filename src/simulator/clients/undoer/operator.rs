//! An operator who runs the code of `vltava undo` as a tired person would: twice, or beside a colleague.

use std::time::Duration;

use crate::clients::Client;
use vltava_client::{ClientError, Cluster};
use vltava_operations::undo::{Entry, Names, Plan, Survey};
use vltava_runtime::together::together;

/// The attempts to undo one act.
const ATTEMPTS_MAX: usize = 12;
/// For how long the tool retries a request.
const RETRIES_MAX: Duration = Duration::from_secs(5);

/// Gives `vltava undo NAME --execute` until it says "Done". Only the act whose description has `what` may be meant.
pub(super) async fn undo(client: &mut Client, name: &str, what: &str) -> Option<()> {
    for _ in 0..ATTEMPTS_MAX {
        let colleagues = 1 + usize::from(client.random.below(3) == 0);
        let mut tools = Vec::from_iter((0..colleagues).map(|_| client.shared.tool(RETRIES_MAX)));
        let outcomes = together(tools.iter_mut().map(|tool| command(tool, name, what))).await;
        client.shared.event_log.note(format!("undo of {name}: {outcomes:?}"));
        if outcomes.iter().any(|outcome| matches!(outcome, Ok(true))) {
            return Some(());
        }
        client.pause(2_000).await;
    }
    None
}

/// Gives the command once more after it has said "Done", and accepts any warning.
pub(super) async fn repeat(client: &mut Client, name: &str) {
    let tool = &mut client.shared.tool(RETRIES_MAX);
    let repeated = async {
        let survey = Survey::take(tool, None).await?;
        let entries = survey.entries();
        let Ok(entry) = Entry::find(&entries, name) else { return Ok(Vec::new()) };
        Plan::of(tool, &survey, entry, &Names::default()).await?.execute(tool).await
    };
    client.shared.event_log.note(format!("second undo of {name}: {:?}", repeated.await));
}

/// False if the act is not listed yet, or its plan has warnings.
async fn command(tool: &mut Cluster, name: &str, what: &str) -> Result<bool, ClientError> {
    let survey = Survey::take(tool, None).await?;
    let entries = survey.entries();
    // An earlier act on the topic makes the name ambiguous.
    let described = || entries.iter().find(|it| it.subject == name && it.what.contains(what));
    let Some(entry) =
        Entry::find(&entries, name).ok().filter(|it| it.what.contains(what)).or_else(described)
    else {
        return Ok(false);
    };
    let plan = Plan::of(tool, &survey, entry, &Names::default()).await?;
    if plan.doubts.is_empty() {
        plan.execute(tool).await?;
    }
    Ok(plan.doubts.is_empty())
}
