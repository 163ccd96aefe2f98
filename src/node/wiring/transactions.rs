//! The transaction coordinator, and the sender of its markers.

use std::sync::Arc;

use super::shards::{self, live_settings};
use super::{MAILBOX, child, notes};
use crate::parts::NodeParts;
use vltava_protocol::types::TRANSACTION_TOPIC;
use vltava_protocol::undo::Cause;
use vltava_requests::api;
use vltava_runtime::supervision::{Child, Handle};
use vltava_transactions::deleted_topics::OutcomeSink;
use vltava_transactions::machine::TransactionMachine;
use vltava_transactions::marker_actor::{MarkerSender, MarkerSpec};
use vltava_transactions::settings::Settings;

/// The manager of the transaction coordinator's shards.
pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let settings = live_settings(&parts.current, Settings::from_config);
    let write_note = notes::writer(parts, TRANSACTION_TOPIC);
    let keep: OutcomeSink = Arc::new(move |id, outcomes| {
        write_note(id, Cause::Transactions(outcomes));
    });

    shards::manager(
        parts,
        name,
        &parts.features.transactions,
        TRANSACTION_TOPIC,
        &parts.context.transactions,
        move |image| {
            TransactionMachine::new(settings(), image)
                .with_live_settings(settings.clone())
                .with_outcome_sink(keep.clone())
        },
    )
}

/// The actor that sends commit and abort markers to the leaders of partitions.
pub(crate) fn markers(parts: &Arc<NodeParts>, name: &str) -> Child {
    let for_markers = parts.context.clone();
    let for_producer_ids = parts.context.clone();
    let spec = MarkerSpec {
        shards: parts.context.transactions.clone(),
        image: parts.image.clone(),
        sink: Arc::new(move |leader, request| {
            let context = for_markers.clone();
            Box::pin(
                async move { api::transactions::send_markers(&context, leader, request).await },
            )
        }),
        producer_ids: Arc::new(move || {
            let context = for_producer_ids.clone();
            Box::pin(async move { api::transactions::fresh_producer_id(&context).await })
        }),
        metrics: parts.context.metrics.clone(),
    };
    child(name, MAILBOX, &Handle::default(), spec, MarkerSender::new)
}
