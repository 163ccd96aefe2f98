//! Model checks of the rules that keep replicas from losing or reviving records.
//!
//! A model is a toy cluster, called `World`, with a few records and a limited number of faults. It
//! lists the steps that can happen next, such as a write, a fetch or a crash. The search in
//! [`vltava_testing::search`] tries every order of steps, and prints the history that makes an
//! assertion fail. The decisions under test are made by the product's real functions; the model
//! only imitates the logs and the network around them.
//!
//! * `sequences`: the sequence numbers of a producer, in a log that loses its end.
//! * `starts`: what a follower does when its log start offset differs from its leader's.
//! * `tombstones`: whether a follower notices that compaction has made it miss a tombstone.
//!
//! Each model can also switch on a deliberate bug, and a test requires that the search finds it.
//! The models assume that elections and the high watermark are right: the controller's tests
//! search those. See docs/contribute/model-checking.md.

mod sequences;
mod starts;
mod tombstones;

/// Returns the word for a replica's role in a printed history.
const fn role(is_leader: bool, is_out_of_sync: bool) -> &'static str {
    if is_leader {
        "leads"
    } else if is_out_of_sync {
        "out"
    } else {
        "isr"
    }
}
