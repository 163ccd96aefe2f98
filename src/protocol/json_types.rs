//! The list of the types that [`crate::json`] decodes. Decoding any other does not compile.
//!
//! `tests/golden/json.txt` has samples of each, as lines of a name, a space and the JSON. Each release saves that file
//! in `tests/released`, and all later ones must read it.

use crate::json::{Private, Unreadable, decode, encode, listed, seal, unseal};
use crate::mirrors::{answers, questions, switch};
use crate::{captures, comparison, events, problems, tables, topic_usage, undo, unread, usage};

macro_rules! private {
    ($($name:literal: $type:ty,)*) => {
        $(
            impl listed::Listed for $type {}
            impl Private for $type {}
        )*

        /// Tries to decode `json` as each private type. Returns each type's name, with the decoded
        /// value encoded again.
        pub fn decode_as_each(json: &[u8]) -> Vec<(&'static str, Result<String, Unreadable>)> {
            let mut results = vec![$(($name, decode::<$type>(json).map(|value| encode(&value)))),*];
            results.push(("undo-note-sealed", unseal::<undo::UndoManifest>(json).map(|note| seal(&note))));
            results
        }
    };
}

private! {
    "capture": captures::Capture,
    "capture-change": captures::Change,
    "capture-examination": captures::Examination,
    "capture-statuses": Vec<captures::Status>,
    "clients-question": usage::Question,
    "clients-report": usage::Report,
    "comparison-answer": comparison::Answer,
    "comparison-question": comparison::Question,
    "event": events::Event,
    "events-answer": events::Answer,
    "events-exchange": events::Exchange,
    "events-question": events::Question,
    "problems": Vec<problems::Problem>,
    "switch": switch::Switch,
    "switch-answer-admits": answers::AdmitsAnswer,
    "switch-answer-brokers": answers::BrokersAnswer,
    "switch-answer-done": answers::Done,
    "switch-answer-ends": answers::EndsAnswer,
    "switch-answer-logins": answers::LoginsAnswer,
    "switch-answer-mirrored": answers::MirroredAnswer,
    "switch-answer-origins": answers::OriginsAnswer,
    "switch-answer-peers": answers::PeersAnswer,
    "switch-answer-schemas": answers::SchemasAnswer,
    "switch-answer-shards": answers::ShardsAnswer,
    "switch-answer-side": answers::SideAnswer,
    "switch-answer-topics": answers::TopicsAnswer,
    "switch-bucket-answer": answers::BucketAnswer,
    "switch-id": switch::SwitchId,
    "switch-probe-answer": answers::ProbeAnswer,
    "switch-question": questions::Question,
    "table-entry": tables::Entry,
    "table-order": tables::Order,
    "table-outcome": tables::Outcome,
    "table-statuses": Vec<tables::Status>,
    "table-swap": [Option<tables::Entry>; 2],
    "tenants": Vec<crate::tenants::Tenant>,
    "topic-usage-question": topic_usage::Question,
    "topic-usage-report": topic_usage::Report,
    "topic-usage-saved": topic_usage::Saved,
    "topic-usage-uses": topic_usage::Uses,
    "undo-act": undo::DestructiveChange,
    "undo-act-time": undo::Dated,
    "undo-holdings": undo::Holdings,
    "undo-note": undo::UndoManifest,
    "undo-receipt": undo::Position,
    "undo-restoring": undo::Restoring,
    "undo-source": undo::Source,
    "unread-answer": Vec<Option<unread::Unread>>,
    "unread-question": Vec<unread::Position>,
}
