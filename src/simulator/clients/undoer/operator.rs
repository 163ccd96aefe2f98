//! An operator who runs the code of `vltava undo` as a tired person would: twice, or beside a colleague.

use std::time::Duration;

use crate::clients::Client;
use vltava_client::{ClientError, Cluster};
use vltava_operations::undo::{Entry, Names, Plan, Survey};
use vltava_runtime::together::together;

/// How many attempts the operator makes to undo one act.
const ATTEMPTS_MAX: usize = 12;
/// For how long the tool retries a request.
const RETRIES_MAX: Duration = Duration::from_secs(5);

/// Runs `vltava undo NAME --execute` until it says "Done", sometimes twice at the same time. Only
/// an act whose description contains `what` may be undone. Returns `None` if all attempts fail.
pub(super) async fn undo(client: &mut Client, name: &str, what: &str) -> Option<()> {
    for _ in 0..ATTEMPTS_MAX {
        let operators = 1 + usize::from(client.random.below(3) == 0);
        let mut tools: Vec<_> = (0..operators).map(|_| client.shared.tool(RETRIES_MAX)).collect();
        let outcomes = together(tools.iter_mut().map(|tool| run_command(tool, name, what))).await;
        client.shared.event_log.note(format!("undo of {name}: {outcomes:?}"));
        if outcomes.iter().any(|outcome| matches!(outcome, Ok(true))) {
            return Some(());
        }
        client.pause_up_to(2_000).await;
    }
    None
}

/// Runs the command once more after it has said "Done", and accepts any warning.
pub(super) async fn repeat(client: &mut Client, name: &str) {
    let tool = &mut client.shared.tool(RETRIES_MAX);
    let repeated = async {
        let survey = Survey::take(tool, None).await?;
        let entries = survey.entries();
        let Ok(entry) = Entry::find(&entries, name) else { return Ok(Vec::new()) };
        Plan::for_entry(tool, &survey, entry, &Names::default()).await?.execute(tool).await
    };
    client.shared.event_log.note(format!("second undo of {name}: {:?}", repeated.await));
}

/// Runs the command once. Returns false if the act is not listed yet, or its plan has warnings.
async fn run_command(tool: &mut Cluster, name: &str, what: &str) -> Result<bool, ClientError> {
    let survey = Survey::take(tool, None).await?;
    let entries = survey.entries();

    // An earlier act on the same topic makes the name ambiguous. Then the description decides.
    let by_name = Entry::find(&entries, name).ok().filter(|entry| entry.what.contains(what));
    let entry = by_name.or_else(|| {
        entries.iter().find(|entry| entry.subject == name && entry.what.contains(what))
    });
    let Some(entry) = entry else { return Ok(false) };

    let plan = Plan::for_entry(tool, &survey, entry, &Names::default()).await?;
    if plan.doubts.is_empty() {
        plan.execute(tool).await?;
    }
    Ok(plan.doubts.is_empty())
}
