//! Tells on standard error what a command has destroyed, in which cluster, and how to take that back.

use std::time::Duration;

use tokio::time::timeout;

use vltava_client::Cluster;
use vltava_client::admin::settings;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::undo::WINDOW;
use vltava_tools::complain;

/// The work is done, so the tool does not wait long for these details.
const ASK_MAX: Duration = Duration::from_secs(2);
const NAMED_MAX: usize = 20;

/// Says what was destroyed, and whether it can be undone. `done` is the beginning of the sentence,
/// such as `Deleted the topic`, and `names` complete it.
pub(crate) async fn tell(cluster: &mut Cluster, done: &str, names: &[String]) {
    if names.is_empty() || !vltava_tools::output::may_remark() {
        return;
    }

    let mut listed = names[..names.len().min(NAMED_MAX)].join(", ");
    if names.len() > NAMED_MAX {
        listed += &format!(" and {} more", names.len() - NAMED_MAX);
    }

    let listed = OnOneLine(&listed);

    let (id, has_undo) = timeout(ASK_MAX, ask(cluster)).await.ok().flatten().unwrap_or_default();
    let place = format!("{id} at {}", cluster.bootstrap().join(","));
    let undo = match has_undo {
        Some(false) => "This cannot be taken back, because undo is off there (undo.window.ms).",
        Some(true) => "If that was a mistake, 'vltava undo' shows how to take it back.",
        None => "If undo is on there, 'vltava undo' shows how to take it back.",
    };
    complain(&format!("{done} {listed} in the cluster {}.\n{undo}\n", place.trim_start()));
}

/// The cluster's id, and whether undo is on, if the user may know that.
async fn ask(cluster: &mut Cluster) -> Option<(String, Option<bool>)> {
    let metadata = cluster.metadata(Some(&[]), false).await.ok()?;
    let broker = metadata.brokers.first()?.node_id.to_string();
    let values = settings::values(cluster, settings::BROKER, &broker, &[WINDOW]).await.ok();
    let has_undo =
        values.map(|values| values.get(WINDOW).cloned().flatten().is_some_and(|ms| ms != "0"));
    Some((metadata.cluster_id.unwrap_or_default(), has_undo))
}
