//! A simulated consumer that reads a partition, and sometimes starts over. It passes all that it
//! reads to the checkers: `ledger` for the compacted topic, and `known` for any other.

use super::topics::is_tiered;
use super::{Client, LEDGER, records};
use vltava_protocol::types::{Offset, TopicPartition};

/// The pause between two fetches, in milliseconds.
const PAUSE_MS: usize = 800;
/// How long a fetch waits for records, in milliseconds.
const WAIT_MS: i32 = 500;

/// Reads `tp` until the run is over, without open and aborted transactions if only `read_committed`
/// records count.
pub(super) async fn run(mut client: Client, tp: TopicPartition, read_committed: bool) {
    let mut position: Offset = 0;
    while !client.is_over() {
        client.rest(PAUSE_MS).await;
        // Skip the records whose deletion a client has requested.
        position = position.max(client.shared.known.borrow().first_undeleted(&tp));
        let Ok(partition) = client.fetch_waiting(&tp, position, read_committed, WAIT_MS).await
        else {
            // If the simulated object store has lost the object with these records, skip them.
            // Those after it must be readable again. After any other error the position stays.
            position = client.shared.known.borrow().next_readable(&tp, position);
            continue;
        };

        match records::read(&partition, position) {
            Err(error) => {
                client.shared.event_log.report_violation(format!("{tp}@{position}: {error}"))
            }
            Ok((found, next)) if tp.topic == LEDGER => {
                client.shared.ledger.borrow_mut().check(client.name, position..next, &found);
                position = next;
            }
            Ok((found, next)) => {
                let mut known = client.shared.known.borrow_mut();
                for (offset, value) in &found {
                    if read_committed {
                        known.learn_committed(&tp, *offset, value, "consumed");
                    } else {
                        known.learn(&tp, *offset, value, "consumed");
                    }
                }
                position = next;
            }
        }
        client.succeeded();

        // Start over more often where that shows something new: compaction changes what was read
        // before, and old records of tiered topics come from remote segments.
        let is_worth_rereading = tp.topic == LEDGER || is_tiered(&client.shared.site, &tp.topic);
        if client.random.below(if is_worth_rereading { 8 } else { 50 }) == 0 {
            position = 0;
        }
    }
}
