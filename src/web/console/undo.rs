//! Lists destructive changes, and takes one back, as `vltava undo` does.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::lacks::Lacks;
use vltava_client::Cluster;
use vltava_operations::undo::{Names, Plan, Survey};
use vltava_security::vocabulary::in_words;

#[derive(Deserialize)]
pub(super) struct Asked {
    id: String,
    /// The name under which records return.
    name: Option<String>,
    /// The plan that the user has seen. Only the same one is carried out.
    confirmed: Option<Value>,
}

pub(super) async fn list(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    let survey = Survey::take(cluster, None).await?;
    for gap in &survey.gaps {
        lacks.add(format!("Some acts may be missing: {gap}."));
    }
    let mut listed = survey.to_json();
    listed["notes"] =
        survey.notes().into_iter().filter(|note| !survey.gaps.contains(note)).collect();
    Ok(listed)
}

/// Undoes a destructive act, such as the deletion of a topic, in two calls. The first returns the
/// plan: its steps and warnings. The second sends that plan back as `confirmed`, and it is carried
/// out only if it is still the same.
pub(super) async fn undo(cluster: &mut Cluster, asked: &Asked) -> Result<Value, Fault> {
    let survey = Survey::take(cluster, None).await?;
    let entry = survey
        .entries()
        .into_iter()
        .find(|entry| entry.id == asked.id)
        .ok_or_else(|| Fault::unknown("The act is no longer in the list."))?;
    let names = Names { records: asked.name.clone(), namesake: None };
    let plan = Plan::for_entry(cluster, &survey, &entry, &names).await?;

    let mut steps =
        Vec::from_iter(plan.lines.iter().cloned().chain(plan.acls().iter().map(in_words)));
    let shown = |steps: &[String]| json!({"steps": steps, "warnings": plan.doubts});
    let is_confirmed = asked.confirmed.is_some();
    if is_confirmed {
        if asked.confirmed != Some(shown(&steps)) {
            return Err(Fault::changed("The plan is no longer the one that you have seen."));
        }
        steps.extend(plan.execute(cluster).await?);
    }
    Ok(json!({"plan": shown(&steps), "done": is_confirmed}))
}
