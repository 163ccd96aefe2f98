//! A seed that runs twice gives the same history: the same steps at the same times, the same counts, and as many
//! random numbers drawn by the nodes.

use std::sync::mpsc::channel;

use crate::Plan;
use crate::course::Course;
use crate::event_log::EventLog;
use crate::run::watch;
use crate::tests::{number, text};
use crate::world::World;
use vltava_protocol::random::{self, Random};
use vltava_testing::for_seeds;

fn history(seed: u64) -> Vec<String> {
    let (sender, receiver) = channel();
    let steps = number("STEPS").unwrap_or(10) as usize;
    let plan = Plan { seed, steps, is_loud: false, planted: None };
    let outcome = watch(plan, async move |event_log: EventLog| {
        let mut course = Course::draw(seed, steps);
        course.features.groups = true;
        course.features.undo = seed.is_multiple_of(2);
        World::new(seed, course.features, event_log.clone()).run_to_end(course.steps).await;
        event_log.note(format!("the next number is {:?}", random::seeded(Random::next_u64)));
        event_log.note(event_log.counts());
        sender.send(event_log.read().1).unwrap();
    });
    outcome.unwrap_or_else(|finding| panic!("{}", text(&finding)));
    receiver.recv().unwrap()
}

#[test]
fn a_seed_repeats_its_run() {
    for_seeds("", 1, |seed| {
        let first = history(seed);
        let second = history(seed);
        first.iter().zip(&second).for_each(|(one, other)| assert_eq!(one, other));
        assert_eq!(first.len(), second.len());
    });
}
