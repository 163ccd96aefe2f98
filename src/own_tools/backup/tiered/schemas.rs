//! Refuses to restore topics from their remote segments into a cluster whose registry may decode them wrongly.
//!
//! The bucket does not say which schemas the ids in the records stand for. So only a registry with subjects
//! for a topic counts as that topic's own.

use std::collections::BTreeSet;

use crate::backup::masks;
use crate::command::Failure;
use vltava_client::Cluster;
use vltava_registry::State;

/// Fails if the registry of `cluster` is known to be in doubt for one of `topics`.
pub(super) async fn check(cluster: &mut Cluster, topics: &[&str]) -> Result<(), Failure> {
    let Ok(state) = masks::registry(cluster).await else { return Ok(()) };
    let Some(why) = doubt(&state, topics) else { return Ok(()) };
    Err(Failure::new(format!(
        "nothing is restored: readers might decode the records wrongly, because {why}. Import the schemas with their \
         ids. If the records have no schemas, or the right ones, add --trust-schemas"
    )))
}

/// The topic after which a subject is named, if it is not named after a record alone.
fn topic_of(subject: &str) -> Option<&str> {
    subject.rsplit_once('-').map(|(topic, _)| topic)
}

fn doubt(state: &State, topics: &[&str]) -> Option<String> {
    let topics: BTreeSet<_> = topics.iter().copied().collect();
    let uncopied =
        state.uncopied(&|subject| topic_of(subject).is_some_and(|it| topics.contains(it)));
    if let Some(missing) = uncopied.into_values().flatten().next() {
        return Some(format!("the registry lacks {missing}"));
    }
    if !state.has_default_schemas() {
        return None;
    }

    let subjects = state.fingerprints(&|_| true);
    let known: BTreeSet<_> = subjects.keys().filter_map(|subject| topic_of(subject)).collect();
    let unknown = topics.iter().find(|topic| !known.contains(**topic))?;
    Some(format!("the registry has schemas, but no subject of {unknown}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_with_schemas_needs_a_subject_of_each_topic() {
        let mut state = State::default();
        assert_eq!(doubt(&state, &["orders"]), None);

        let key = br#"{"keytype":"SCHEMA","subject":"refunds-value","version":1}"#;
        state.apply(key, Some(br#"{"id":1,"schema":"\"int\""}"#), 0).unwrap();
        assert_eq!(doubt(&state, &["refunds"]), None);
        let found = doubt(&state, &["refunds", "orders"]);
        assert!(found.is_some_and(|why| why.ends_with("no subject of orders")));
    }
}
