//! The plan of a new switch: its steps, and the findings of `link check` with those that only a switch has.
//!
//! A *switch* moves the writes from a source cluster to the destination ("this cluster") that mirrors
//! it over a *link*. It *fences* the source's topics, so that they refuse writes. If all topics move,
//! the source also redirects its clients. Then a *reverse link* mirrors the other way. Among the
//! findings, an *obstacle* prevents the switch, and a *difference* is only reported.

use std::collections::BTreeMap;

use super::clients::{judge_clients, judge_group_settings, judge_members};
use super::leftovers::Comparison;
use super::reversal::{judge_keys, judge_reversal};
use crate::command::{Failure, counted};
use crate::link;
use crate::mirrors::{SPREAD_MAX, parse_patterns, properties};
use crate::takeover::check::report::{Findings, Level, Report, list_some};
use vltava_client::Cluster;
use vltava_client::mirrors::questions;
use vltava_operations::switch::{self, Order, Sides};
use vltava_protocol::mirrors::link::{BOOTSTRAP, Link, SCHEMAS, SCHEMAS_TOPIC};
use vltava_protocol::mirrors::questions::PeersQuestion;
use vltava_protocol::mirrors::switch::Terms;
use vltava_runtime::pause::Pause;
use vltava_tools::argparse::Parsed;

pub(super) struct Plan {
    pub(super) order: Order,
    /// The link that the source needs, if it has none to the destination.
    pub(super) new_link: Option<Link>,
    pub(super) report: Report,
}

/// Plans the switch of `topics` with the number `serial`, and finds its obstacles. Apart from running
/// a round of the link's sync, it changes nothing.
pub(super) async fn make(
    parsed: &Parsed,
    source: &mut Cluster,
    destination: &mut Cluster,
    sides: &Sides,
    link: &Link,
    serial: i64,
    topics: Vec<String>,
) -> Result<Plan, Failure> {
    // Sync first, so that the check does not find what the next round would mend. If the round
    // fails, the check reports that.
    let is_last_round = false;
    let _ = switch::sync(destination, &link.name, is_last_round).await;
    let (mut findings, may_hide_obstacles) =
        link::findings(parsed, source, destination, link, Some(&topics)).await?;
    if may_hide_obstacles && !parsed.has("allow-unchecked") {
        findings.obstacle(
            "rights",
            "the check",
            "the parts that it could not see may have obstacles",
            "see --allow-unchecked",
        );
    }

    // Clients can be redirected only if no topic stays behind.
    let moves_clients = sides.left_behind(&topics).is_empty();
    // The terms say what the switch moves. Both clusters store them.
    let terms = Terms {
        topics: switch::checksum_of(&topics),
        moves_clients,
        moves_schemas: moves_clients && link.is_on(SCHEMAS) && link.get(SCHEMAS_TOPIC).is_none(),
        kept_listeners: parsed
            .values("keep-listener")
            .iter()
            .map(|listener| listener.to_ascii_uppercase())
            .collect(),
    };

    // Use a link of the source that reaches this cluster, or else plan a new one.
    let peers = peers(source).await?;
    let (reverse_link, mut new_link) = match find_reverse_link(&peers, sides) {
        Some(name) => (name, None),
        None => {
            let new = new_link(parsed, destination, link, &peers, &mut findings)?;
            (new.name.clone(), Some(new))
        }
    };
    let order = Order { serial, link: link.name.clone(), reverse_link, topics, terms };

    let has_selected_topics = parsed.has("topics") || parsed.has("exclude");
    judge_topics(&mut findings, sides, &order, has_selected_topics);
    judge_reversal(&mut findings, source, destination, &order, new_link.as_mut()).await?;
    judge_keys(&mut findings, source, destination, &order.topics).await?;
    // If the user has deliberately left topics behind, no client is redirected.
    let is_partial_on_purpose = has_selected_topics && !moves_clients;
    if !is_partial_on_purpose {
        judge_doubtful_topics(&mut findings, parsed, sides, link, &order.topics)?;
        judge_clients(&mut findings, source, destination, &order.terms).await?;
        judge_group_settings(&mut findings, source, destination).await?;
    }
    let ignored_groups = parsed.values("ignore-group");
    if let Err(error) = judge_members(&mut findings, source, &order.topics, ignored_groups).await {
        let level = if parsed.has("allow-unchecked") { Level::Unchecked } else { Level::Obstacle };
        let next = "ask while all brokers answer, as a user who may describe the groups; or see --allow-unchecked";
        findings.add(level, "offsets", "the members of groups", error.to_string(), next);
    }

    let mut comparison =
        Comparison { findings: &mut findings, source, destination, sides, order: &order };
    Box::pin(comparison.judge_moving_topics()).await;
    if !is_partial_on_purpose {
        Box::pin(comparison.judge_whole_cluster(link)).await;
    }

    let from = source.bootstrap().join(",");
    let to = destination.bootstrap().join(",");
    let subject = describe_steps(&from, &to, &order, new_link.is_some());
    Ok(Plan { order, new_link, report: Report { subject, findings, estimate: None } })
}

/// For each link of the source: the id of the cluster that it reaches, or why it reaches none.
type Peers = BTreeMap<String, Result<String, String>>;

async fn peers(source: &mut Cluster) -> Result<Peers, Failure> {
    Ok(questions::ask(source, &PeersQuestion).await.map_err(link::at_source)?.peers)
}

fn find_reverse_link(peers: &Peers, sides: &Sides) -> Option<String> {
    peers
        .iter()
        .find(|(_, id)| id.as_ref() == Ok(&sides.destination.id))
        .map(|(name, _)| name.clone())
}

/// Returns the name of the source's link to the destination. It waits a moment, because the link may
/// have just been created.
pub(super) async fn await_reverse_link(
    source: &mut Cluster,
    sides: &Sides,
) -> Result<String, Failure> {
    let mut pause = Pause::until(SPREAD_MAX);
    loop {
        let peers = peers(source).await?;
        if let Some(name) = find_reverse_link(&peers, sides) {
            return Ok(name);
        }
        if !pause.again().await {
            let why = peers
                .iter()
                .filter_map(|(name, id)| Some(format!("'{name}': {}", id.as_ref().err()?)));
            return Err(Failure::new(format!(
                "nothing is switched: no link of the source reaches this cluster. {}",
                list_some(why)
            )));
        }
    }
}

/// Builds the link that the source needs to mirror the destination, and adds an obstacle if it would
/// not work.
///
/// It has the filters of the present `link`, and its login comes from `--mirror-config`. The
/// operator's own login is never stored in a cluster.
fn new_link(
    parsed: &Parsed,
    destination: &Cluster,
    link: &Link,
    peers: &Peers,
    findings: &mut Findings,
) -> Result<Link, Failure> {
    // The link is named after this cluster's profile, or else "back".
    let mut new =
        Link { name: parsed.value("profile").unwrap_or("back").to_owned(), ..link.clone() };
    // Keep what is mirrored, and drop the address and the login.
    new.settings.retain(|key, _| key.starts_with("mirror.") && key != SCHEMAS_TOPIC);
    new.settings.insert(BOOTSTRAP.to_owned(), destination.bootstrap().join(","));
    new.settings.extend(properties(parsed, "mirror-config")?);

    let subject = format!("the source's cluster mirror '{}'", new.name);
    // A link of this name may exist already, although none reaches this cluster. `peers` then has
    // the cluster that it reaches, or the reason why it reaches none.
    if let Some(peer) = peers.get(&new.name) {
        let why = peer.clone().err().unwrap_or_else(|| "It leads to another one.".to_owned());
        let next =
            "change it with --alter at the source; its user needs DescribeConfigs on this cluster";
        findings.obstacle("link", subject, format!("it does not reach this cluster: {why}"), next);
    } else if link.protocol() != "PLAINTEXT" && !parsed.has("mirror-config") {
        findings.obstacle(
            "link",
            subject,
            "it does not exist, and needs a login here",
            "give its settings with --mirror-config",
        );
    } else if let Err(why) = new.check() {
        findings.obstacle("link", subject, why, "correct the file of --mirror-config");
    }
    Ok(new)
}

/// Adds the findings about which topics move: those that stay behind, and those that the source takes
/// no writes for. `has_selected_topics` says that the user has named a part of the topics.
fn judge_topics(findings: &mut Findings, sides: &Sides, order: &Order, has_selected_topics: bool) {
    let left_behind = sides.left_behind(&order.topics);
    if !left_behind.is_empty() {
        let (level, next) = if has_selected_topics {
            (
                Level::Difference,
                "restart the clients of the moved topics with this cluster's address",
            )
        } else {
            (Level::Obstacle, "mirror or delete them; --topics moves a part, without its clients")
        };
        findings.add(
            level,
            "clients",
            list_some(left_behind),
            "they stay at the source, so it cannot send its clients on",
            next,
        );
    }

    // A topic cannot move if the source lacks it, mirrors it itself, or has fenced it already.
    let read_only = order.topics.iter().filter(|name| {
        let topic = sides.source.topics.get(*name);
        topic.is_none_or(|topic| topic.is_mirrored || topic.fence.is_some())
    });
    let read_only_names = list_some(read_only);
    if !read_only_names.is_empty() {
        findings.obstacle(
            "topics",
            read_only_names,
            "the source takes no writes of applications there",
            "leave them out with --exclude",
        );
    }

    // After an earlier switch this cluster may redirect its own clients. Only a switch of everything
    // back over the same link ends that.
    if sides
        .destination
        .moved_to
        .as_ref()
        .is_some_and(|to| *to != order.link || !order.terms.moves_clients)
    {
        let cause = "it sends its own clients on, and would go on doing so";
        findings.obstacle(
            "clients",
            "this cluster",
            cause,
            "switch all topics back first, or see --unfence",
        );
    }
}

/// Names the topics that stay behind because patterns leave them out, such as Debezium's heartbeats
/// and the `_schemas` of a separate registry. Their programs are sent on like all other clients.
fn judge_doubtful_topics(
    findings: &mut Findings,
    parsed: &Parsed,
    sides: &Sides,
    link: &Link,
    topics: &[String],
) -> Result<(), Failure> {
    let exclude = parse_patterns(parsed, "exclude")?;
    let mut accepted = Vec::new();
    let mut overlooked = Vec::new();
    for name in sides.doubtful_left_behind(topics) {
        let is_excluded = exclude.as_ref().map_or(Ok(false), |list| list.includes(name))?;
        let is_copied_otherwise = name == "_schemas" && link.is_on(SCHEMAS);
        if is_excluded || is_copied_otherwise {
            accepted.push(name);
        } else {
            overlooked.push(name);
        }
    }

    if !overlooked.is_empty() {
        findings.obstacle(
            "clients",
            list_some(overlooked),
            "no pattern mirrors them, and the programs that use them would not find them here",
            "mirror them by name with --start, or leave them behind with --exclude",
        );
    }
    if !accepted.is_empty() {
        let next =
            "stop the programs that use them, or keep those at the source with --keep-listener";
        findings.difference("clients", list_some(accepted), "they stay at the source", next);
    }
    Ok(())
}

/// Returns the heading of the plan with its numbered steps. `is_new` says that the reverse link has
/// yet to be created.
fn describe_steps(from: &str, to: &str, order: &Order, is_new: bool) -> String {
    let Order { link, reverse_link, topics, terms, .. } = order;
    let count = counted(topics.len(), "topic");
    let names = list_some(topics);
    let fence = format!("The source lets open transactions end, and fences {count}: {names}.");
    let which = if is_new { "the new" } else { "its" };
    let reverse =
        format!("The source mirrors this cluster, over {which} cluster mirror '{reverse_link}'.");
    let mut steps =
        vec![&*fence, "This cluster gets the last records and offsets, and takes the writes."];
    if terms.moves_schemas {
        steps.push("Its schema registry becomes READWRITE, and the source's READONLY.");
    }
    if terms.moves_clients {
        steps.push("The source sends its clients here. Passwords and certificates must hold on both sides.");
    }
    steps.push(&reverse);
    let lines = (1..).zip(steps).map(|(number, step)| format!("\n{number}. {step}"));
    format!(
        "a switch of cluster mirror {link}, from {from} to {to}\n{}\n\n\
         Each cluster keeps its own events, audit log, tables, and what vltava undo can restore.",
        Vec::from_iter(lines).concat()
    )
}
