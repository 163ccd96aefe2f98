//! Tests that a share partition's cost depends on its unfinished records, not on all records.

use super::super::machine::Machine;
use super::super::request::{AcknowledgementBatch, AcquireLimits, FetchedBatch};
use super::super::rule::Committed;
use super::super::runs::Span;
use super::super::settings::DeliverySettings;

/// Half a million records, of which hundreds of members have kept one in a hundred.
#[test]
fn records_that_are_done_cost_nothing() {
    const BATCH: i64 = 1_000;
    const KEPT: i64 = 100;
    let settings = DeliverySettings { in_flight_max: i64::MAX, ..DeliverySettings::default() };
    let (mut machine, _) = Machine::load(0, &[], &settings).expect("nothing is stored");
    for round in 0..500 {
        let member = format!("member {round}");
        let from = machine.next_fetch_offset(&settings).expect("there is room");
        let fetched = [FetchedBatch { base: from, last: from + BATCH - 1, is_aborted: false }];
        let order = AcquireLimits { from, records_max: 500, batch_size: 500, is_strict: false };
        let rule = Committed(&fetched);
        let acquired = machine.acquire(&member, &fetched, &order, &rule, round, &settings);
        assert_eq!(acquired.len(), 1, "a batch is one range");
        let accepted: Vec<_> = (from..from + BATCH)
            .step_by(KEPT as usize)
            .map(|first| AcknowledgementBatch { first, last: first + KEPT - 2, types: vec![1] })
            .collect();
        let changes = machine.acknowledge(&member, &accepted, round, &settings);
        machine.stored(&changes.expect("the member holds them"), true);
    }
    let runs = machine.runs.iter().count();
    assert_eq!(runs, 2 * 5_000 - 1, "one for each record that was kept, and one between two");
    let released = machine.release("member 7", &settings);
    assert_eq!(released.changes.len(), 10);
    let available = |first, last| machine.available(Span::new(first, last));
    assert_eq!([available(0, 6_999), available(7_000, 7_999), available(0, 500_004)], [0, 10, 15]);
}
