//! The findings of a switch's plan about its last step, in which the source begins to mirror the
//! destination ("this cluster") over the *reverse link*. That step comes when the clients have
//! moved, so it is too late then for a refusal.

use std::collections::BTreeMap;

use crate::command::Failure;
use crate::link;
use crate::takeover::check::report::{Findings, list_some};
use vltava_client::admin::settings;
use vltava_client::{ClientError, Cluster, mirrors};
use vltava_config::master_key;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_operations::switch::Order;
use vltava_protocol::mirrors::link::{Link, REMOTE_SWITCHES, REMOTE_TOPICS, TIERED, remote_kind};

/// The topics whose records are in object storage, each with its kind: `tiered` or `diskless`.
type RemoteTopics = BTreeMap<String, &'static str>;

async fn remote_topics(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<RemoteTopics, ClientError> {
    let keys = REMOTE_SWITCHES.map(|(key, _)| key);
    let mut remote = RemoteTopics::new();
    for (name, values) in settings::topic_values(cluster, topics, &keys).await? {
        if let Some(kind) = remote_kind(|key| values.get(key).map(String::as_str)) {
            remote.insert(name, kind);
        }
    }
    Ok(remote)
}

/// Adds the findings about topics that are in object storage in either cluster. If the switch
/// creates the reverse link, `new_link`, that link is made to accept them.
pub(super) async fn judge_reversal(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
    order: &Order,
    new_link: Option<&mut Link>,
) -> Result<(), Failure> {
    let at_source = remote_topics(source, &order.topics).await.map_err(link::at_source)?;
    let here = remote_topics(destination, &order.topics).await?;

    let diskless = at_source.iter().filter(|(_, kind)| **kind == "diskless");
    let diskless_names = list_some(diskless.map(|(name, _)| name));
    if !diskless_names.is_empty() {
        let cause = "they are diskless at the source, so the mirror cannot be reversed";
        findings.obstacle("topics", diskless_names, cause, "move them with --stop");
    }

    let only_here = list_some(here.keys().filter(|name| !at_source.contains_key(*name)));
    if !only_here.is_empty() {
        let cause =
            "they are tiered only here: the source will keep all their records on its disks";
        findings.difference("topics", only_here, cause, "watch the source's free disk space");
    }

    let refused = match new_link {
        Some(link) => {
            accept(link, &refused_by(link, &at_source, &here));
            refused_by(link, &at_source, &here)
        }
        None => {
            let links = mirrors::list(source).await.map_err(link::at_source)?;
            let existing = links.iter().find(|link| link.name == order.reverse_link);
            existing.map(|link| refused_by(link, &at_source, &here)).unwrap_or_default()
        }
    };
    if !refused.is_empty() {
        findings.obstacle(
            "topics",
            list_some(refused),
            "they are tiered here, and the source's link would refuse to mirror them",
            "accept that in mirror.remote.topics.include of that link, or with --mirror-config",
        );
    }
    Ok(())
}

/// Adds an obstacle for the `topics` that only the destination encrypts. The source would not mirror them
/// back, unless it has chosen to store them in clear.
pub(super) async fn judge_keys(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
    topics: &[String],
) -> Result<(), Failure> {
    let keys = [ENCRYPTION_KEY];
    let at_source = settings::topic_values(source, topics, &keys).await.map_err(link::at_source)?;
    let here = settings::topic_values(destination, topics, &keys).await?;

    let only_here = topics.iter().filter(|topic| {
        let [here, there] = [&here, &at_source].map(|all| all.get(*topic)?.get(ENCRYPTION_KEY));
        here.is_some_and(|name| master_key(name).is_some())
            && there.is_none_or(|name| name.is_empty())
    });
    let names = list_some(only_here);
    if !names.is_empty() {
        let cause =
            "they are encrypted only here, and the source would not mirror them back in clear";
        let next = "give them an encryption.key at the source, which may be none";
        findings.obstacle("encryption", names, cause, next);
    }
    Ok(())
}

/// Those of the topics that are remote `here` which the reverse `link` would not mirror.
fn refused_by<'a>(link: &Link, at_source: &RemoteTopics, here: &'a RemoteTopics) -> Vec<&'a str> {
    let accepted = link.filter("remote.topics");
    // Only a topic that is tiered at the source proves that the source has tiered storage.
    let stays_tiered = |name: &str| link.is_on(TIERED) && at_source.contains_key(name);
    here.keys()
        .map(String::as_str)
        .filter(|name| !accepted.matches(name) && !stays_tiered(name))
        .collect()
}

/// Adds `topics` to the remote topics that `link` accepts, unless its settings would become invalid.
fn accept(link: &mut Link, topics: &[&str]) {
    if topics.is_empty() {
        return;
    }
    // The dot is the only character of a topic's name that has a meaning in a regular expression.
    let mut expressions: Vec<_> = topics.iter().map(|name| name.replace('.', r"\.")).collect();
    expressions.extend(link.get(REMOTE_TOPICS).map(str::to_owned));

    let mut widened = link.clone();
    widened.settings.insert(REMOTE_TOPICS.to_owned(), expressions.join(","));
    if widened.check().is_ok() {
        *link = widened;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::mirrors::link::BOOTSTRAP;

    #[test]
    fn a_new_reverse_link_accepts_exactly_the_topics_that_it_would_refuse() {
        let settings = [(BOOTSTRAP, "a:1"), (TIERED, "true")];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let mut link = Link { name: "back".to_owned(), settings };
        let at_source = RemoteTopics::from([("both".to_owned(), "tiered")]);
        let here = ["both", "only.here"].map(|name| (name.to_owned(), "tiered")).into();

        let refused = refused_by(&link, &at_source, &here);
        assert_eq!(refused, ["only.here"]);
        accept(&mut link, &refused);
        assert!(refused_by(&link, &at_source, &here).is_empty());
        assert!(!link.filter("remote.topics").matches("only-here"));
    }
}
