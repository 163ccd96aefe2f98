//! Which record is sent for a letter, and which letters the receipts hold back.

use bytes::Bytes;
use serde_json::json;

use super::letter::Origin;
use super::originals::{Original, Stored};
use super::*;

/// The time at which the letters of these tests were written.
const GIVEN_UP_MS: Millis = 1_000;

fn content(value: Option<&'static str>) -> Content {
    Content { value: value.map(Bytes::from), ..Content::default() }
}

fn masked(value: &'static str) -> Content {
    Content { is_masked: true, ..content(Some(value)) }
}

/// A letter for the record at `offset` of `jobs-0`.
fn letter(offset: Offset, copy: Content) -> Letter {
    Letter {
        offset: 0,
        timestamp: GIVEN_UP_MS,
        origin: Origin { place: TopicPartition::new("jobs", 0), offset },
        group: "workers".to_owned(),
        reason: String::new(),
        copy,
    }
}

/// Letters that are ready, for the records at these offsets.
fn ready(offsets: &[Offset]) -> Vec<Chosen> {
    let choose =
        |offset: &Offset| Chosen::new(letter(*offset, content(Some("x"))), Original::Missing);
    offsets.iter().map(choose).collect()
}

/// Gives `receipts` a receipt with the record at `record_offset` in its list `list`.
fn receive(receipts: &mut Receipts, offset: Offset, key: &str, list: &str, record_offset: Offset) {
    let mut receipt = json!({"until": GIVEN_UP_MS, "sent": [], "uncertain": []});
    let topic_id = Stored::default().topic_id.to_string();
    let runs = [(record_offset, record_offset)];
    receipt[list] = json!([{"topic": "jobs", "topicId": topic_id, "partition": 0, "runs": runs}]);
    let value = receipt.to_string();
    receipts.take(offset, key.as_bytes(), Some(value.as_bytes())).expect("it is a receipt");
}

fn outcomes(offsets: &[Offset], receipts: &Receipts, again: Again) -> Vec<Outcome> {
    let mut chosen = ready(offsets);
    hold_back_repetitions(&mut chosen, receipts, again);
    chosen.iter().map(|one| one.outcome).collect()
}

#[test]
fn only_the_whole_and_right_record_is_sent() {
    let found =
        |content, timestamp| Original::Found(Stored { content, timestamp, ..Stored::default() });
    let later = GIVEN_UP_MS + 1_000;
    let tea = || content(Some("tea"));
    let no_copy = || content(None);
    let aborted = Original::Found(Stored { content: tea(), is_aborted: true, ..Stored::default() });
    for (copy, original, expected) in [
        (no_copy(), found(tea(), 0), Ok("tea")),
        (masked("t"), found(tea(), 0), Ok("tea")),
        (tea(), Original::Missing, Ok("tea")),
        (tea(), found(content(Some("of a new topic")), later), Ok("tea")),
        (no_copy(), found(content(Some("of a new topic")), later), Err(Outcome::NoRecord)),
        (no_copy(), Original::Missing, Err(Outcome::NoRecord)),
        (no_copy(), found(masked("t"), 0), Err(Outcome::Masked)),
        (masked("t"), Original::Missing, Err(Outcome::Masked)),
        (tea(), aborted, Err(Outcome::Aborted)),
        (tea(), Original::NoTopic, Err(Outcome::NoTopic)),
    ] {
        let chosen = Chosen::new(letter(0, copy), original);
        let decision = match chosen.outcome {
            Outcome::Ready => Ok(chosen.content().clone()),
            other => Err(other),
        };
        assert_eq!(decision, expected.map(|value| content(Some(value))), "{chosen:?}");
    }
}

#[test]
fn a_record_is_sent_again_only_on_request() {
    use Outcome::{Duplicate, Ready, SentBefore, Uncertain};
    let offsets = [1, 2, 3, 3];
    let mut receipts = Receipts::new("dlq.jobs", &ready(&offsets));
    receive(&mut receipts, 0, "finished", "uncertain", 1);
    receive(&mut receipts, 1, "finished", "sent", 1);
    receive(&mut receipts, 2, "interrupted", "uncertain", 2);
    // This step's record was refused, so its result no longer names the record.
    receive(&mut receipts, 3, "refused", "uncertain", 3);
    receive(&mut receipts, 4, "refused", "sent", 99);

    let with = |again| outcomes(&offsets, &receipts, again);
    assert_eq!(with(Again::None), [SentBefore, Uncertain, Ready, Duplicate]);
    assert_eq!(with(Again::Uncertain), [SentBefore, Ready, Ready, Duplicate]);
    assert_eq!(with(Again::All), [Ready, Ready, Ready, Duplicate]);
}

#[test]
fn the_earlier_of_two_claims_wins() {
    let mut receipts = Receipts::new("dlq.jobs", &ready(&[1, 2]));
    receipts.note_claim(5);
    receive(&mut receipts, 4, "earlier", "uncertain", 1);
    receive(&mut receipts, 6, "later", "uncertain", 2);
    assert_eq!(outcomes(&[1, 2], &receipts, Again::None), [Outcome::Uncertain, Outcome::Ready]);
}

#[test]
fn a_receipt_covers_a_later_letter_only_for_the_same_topic_id() {
    let mut receipts = Receipts::new("dlq.jobs", &ready(&[1]));
    receive(&mut receipts, 0, "finished", "sent", 1);
    let later = Letter { timestamp: GIVEN_UP_MS + 1, ..letter(1, content(None)) };
    assert_eq!(receipts.outcome_for(&later), None);

    let chosen = [Chosen::new(later.clone(), Original::Found(Stored::default()))];
    let mut receipts = Receipts::new("dlq.jobs", &chosen);
    receive(&mut receipts, 0, "finished", "sent", 1);
    assert_eq!(receipts.outcome_for(&later), Some(Outcome::SentBefore));
}

#[test]
fn different_records_with_the_same_origin_are_both_sent() {
    let choose = |value| Chosen::new(letter(1, content(Some(value))), Original::Missing);
    let mut chosen = ["of the old topic", "of the new topic"].map(choose);
    let receipts = Receipts::new("dlq.jobs", &chosen);
    hold_back_repetitions(&mut chosen, &receipts, Again::None);
    assert_eq!(chosen.map(|one| one.outcome), [Outcome::Ready; 2]);
}

#[test]
fn an_unreadable_receipt_is_an_error() {
    let mut receipts = Receipts::new("dlq.jobs", &ready(&[1]));
    assert!(receipts.take(1, b"key", Some(b"no receipt")).is_err());
}

#[test]
fn a_preview_counts_a_record_once_over_all_steps() {
    let mut report = Report::default();
    for mut chosen in ready(&[1, 2]).into_iter().chain(ready(&[2, 3])) {
        report.hold_back_counted(&mut chosen);
        report.add(&chosen, 0);
    }
    assert_eq!(Vec::from_iter(report.outcomes), [(Outcome::Ready, 3), (Outcome::Duplicate, 1)]);
}
