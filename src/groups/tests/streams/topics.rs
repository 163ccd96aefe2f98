//! Fitting topologies to the topics of a cluster.

use super::super::consumer::client::cluster;
use super::scripting::topology;
use crate::streams::configure::{ConfiguredTopology, Status, configure};
use crate::streams::topology::Topology;
use vltava_protocol::error::ErrorCode;

fn fit(text: &str, topics: &[(&str, i32)]) -> Result<ConfiguredTopology, String> {
    let topology = Topology::from_request(&topology(0, text)).unwrap();
    let fitted = configure(&topology, &cluster(topics));
    fitted.map_err(|error| {
        assert_eq!(error.code, ErrorCode::StreamsInvalidTopology);
        error.text().into()
    })
}

fn missing(configured: &ConfiguredTopology) -> Vec<(&str, i32)> {
    configured.missing.iter().map(|topic| (topic.name.as_str(), topic.num_partitions)).collect()
}

fn problem(text: &str, topics: &[(&str, i32)]) -> (Status, String) {
    let problem = fit(text, topics).unwrap().problem.unwrap();
    (problem.status, problem.text)
}

#[test]
fn internal_topics_get_as_many_partitions_as_their_sources() {
    let text = "a b >r | <r +s";
    let found = fit(text, &[("a", 2), ("b", 5)]).unwrap();
    assert_eq!(missing(&found), [("r", 5), ("s", 5)]);
    assert_eq!(found.problem.as_ref().unwrap().text, "Internal topics are missing: r, s");
    let tasks: Vec<i32> = found.subtopologies.values().map(|one| one.tasks).collect();
    assert_eq!(tasks, [5, 5]);
    let there = fit(text, &[("a", 2), ("b", 5), ("r", 5), ("s", 5)]).unwrap();
    assert_eq!((there.problem.as_ref(), missing(&there)), (None, vec![]));
}

#[test]
fn records_may_pass_through_subtopologies_in_any_order() {
    let chain = "<second +s | <first >second | a >first";
    assert_eq!(missing(&fit(chain, &[("a", 3)]).unwrap()), [("first", 3), ("s", 3), ("second", 3)]);
    let fixed = "<r=7 +s | a >r";
    assert_eq!(missing(&fit(fixed, &[("a", 3)]).unwrap()), [("r", 7), ("s", 7)]);
}

#[test]
fn the_order_of_subtopologies_is_that_of_kafka() {
    // Subtopology 10 reads `r` of subtopology 2, which Kafka looks at first.
    let text = "a <s | a | b >r | a | a | a | a | a | a | a | a <r >s";
    assert_eq!(missing(&fit(text, &[("a", 2), ("b", 8)]).unwrap()), [("r", 8), ("s", 8)]);
}

#[test]
fn topics_that_are_read_together_have_the_same_number_of_partitions() {
    // `r` would have two partitions, but is joined with a topic that has four.
    let joined = "a >r | b <r b&r +s";
    assert_eq!(missing(&fit(joined, &[("a", 2), ("b", 4)]).unwrap()), [("r", 4), ("s", 4)]);
    let (status, text) = problem("a b a&b", &[("a", 2), ("b", 4)]);
    assert_eq!(status, Status::IncorrectlyPartitionedTopics);
    assert_eq!(text, "Co-partitioned topics differ in size: [{a=2, b=4}]");
    let (_, text) = problem("a >r | b <r=3 b&r", &[("a", 2), ("b", 4)]);
    let wanted = "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [4] of the \
                  source topic.";
    assert_eq!(text, wanted);
}

#[test]
fn missing_and_wrong_topics_are_named() {
    let (status, text) = problem("a b c d e", &[("e", 1)]);
    assert_eq!(status, Status::MissingSourceTopics);
    assert_eq!(text, "Source topics a, b, c and 1 additional topics are missing.");
    let (status, text) = problem("a +s", &[("a", 2), ("s", 3)]);
    assert_eq!(status, Status::IncorrectlyPartitionedTopics);
    assert_eq!(text, "The topic s has 3 partitions, and the topology needs 2");
}

#[test]
fn topologies_that_cannot_run_are_refused() {
    let prefix = "The size of a repartition topic cannot be derived";
    assert!(fit("<r >s | <s >r", &[]).unwrap_err().starts_with(prefix));
    assert!(fit("a | <r", &[("a", 1)]).unwrap_err().contains("no subtopology writes to it"));
    assert_eq!(fit("+s", &[]).unwrap_err(), "No source topics found for subtopology 0");
    let mut twice = topology(0, "a | b");
    twice.subtopologies[1].subtopology_id = "0".into();
    assert!(Topology::from_request(&twice).is_err());
    let mut astray = topology(0, "a b a&b");
    astray.subtopologies[0].copartition_groups[0].source_topics.push(7);
    assert!(Topology::from_request(&astray).is_err());
}

#[test]
fn a_long_chain_of_topics_is_configured_quickly() {
    // Each subtopology reads the next one's output, and the last one reads everything.
    const LEN: usize = 4_000;
    let link = |at: usize| match at {
        LEN => format!("{} +s", (0..LEN).map(|at| format!("<r{at} ")).collect::<String>()),
        last if last == LEN - 1 => format!("a >r{last}"),
        at => format!("<r{} >r{at}", at + 1),
    };
    let mut chain = topology(0, &(0..=LEN).map(link).collect::<Vec<_>>().join("|"));
    for (at, subtopology) in chain.subtopologies.iter_mut().enumerate() {
        subtopology.subtopology_id = format!("{at:05}");
    }
    let chain = Topology::from_request(&chain).unwrap();
    let begin = tokio::time::Instant::now();
    assert_eq!(configure(&chain, &cluster(&[("a", 3)])).unwrap().missing.len(), LEN + 1);
    assert!(begin.elapsed().as_secs() < 4, "{:?}", begin.elapsed());
}
