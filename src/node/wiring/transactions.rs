//! The transaction coordinator, and the sender of its markers.

use std::sync::Arc;

use super::shards::{self, live_settings};
use super::{MAILBOX, child, notes};
use crate::parts::NodeParts;
use vltava_protocol::types::TRANSACTION_TOPIC;
use vltava_protocol::undo::Cause;
use vltava_requests::api;
use vltava_runtime::supervision::{Child, Handle};
use vltava_transactions::deleted_topics::Keep;
use vltava_transactions::machine::TransactionMachine;
use vltava_transactions::marker_actor::{MarkerSender, MarkerSpec};
use vltava_transactions::settings::Settings;

pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let settings = live_settings(&parts.current, Settings::of);
    let place = (TRANSACTION_TOPIC, &parts.context.transactions);
    let note = notes::keeper(parts, TRANSACTION_TOPIC);
    let keep: Keep = Arc::new(move |id, outcomes| drop(note(id, Cause::Transactions(outcomes))));
    shards::manager(parts, (name, &parts.features.transactions), place, move |image| {
        TransactionMachine::new(settings(), image)
            .with_live_settings(settings.clone())
            .with_keeper(keep.clone())
    })
}

pub(crate) fn markers(parts: &Arc<NodeParts>, name: &str) -> Child {
    let sink = parts.context.clone();
    let ids = parts.context.clone();
    let spec = MarkerSpec {
        shards: parts.context.transactions.clone(),
        image: parts.image.clone(),
        sink: Arc::new(move |leader, request| {
            let context = sink.clone();
            Box::pin(
                async move { api::transactions::send_markers(&context, leader, request).await },
            )
        }),
        producer_ids: Arc::new(move || {
            let context = ids.clone();
            Box::pin(async move { api::transactions::fresh_producer_id(&context).await })
        }),
        metrics: parts.context.metrics.clone(),
    };
    child(name, MAILBOX, &Handle::default(), spec, MarkerSender::new)
}
