//! The clusters at the other ends of this one's links.
//!
//! A *link* describes another cluster, from which this one can mirror topics. After a planned switch
//! has moved this cluster's clients there, that cluster is called its *successor*.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Mirrors, source};
use vltava_client::mirrors::questions;
use vltava_client::{Cluster, Connection};
use vltava_metadata::{Image, mirrors};
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::questions::BrokersQuestion;
use vltava_protocol::mirrors::state::plain_reason;
use vltava_requests::api::context::Context;
use vltava_runtime::together::together;

/// The least time between two failed attempts to connect, however many clients ask.
const PAUSE: Duration = Duration::from_secs(1);

/// A broker's connection to the cluster that it redirects its own clients to after a switch.
#[derive(Default)]
pub(crate) struct Successor {
    client: Option<(Link, Cluster)>,
    failed_at: Option<Instant>,
}

/// The id of the cluster that each link reaches, if its user may ask for that cluster's brokers.
pub(super) async fn all(
    context: &Context,
    image: &Image,
) -> BTreeMap<String, Result<String, String>> {
    let links = mirrors::links(image)
        .into_iter()
        .filter(|link| !link.is_offer() && link.prefix().is_none())
        .collect::<Vec<_>>();

    let ids = together(links.iter().map(async |link| {
        let settings = source::settings(context, link).await?;
        let asking = async {
            questions::ask(&mut source::connect_to_any(link, settings).await?, &BrokersQuestion)
                .await
        };
        asking.await.map(|answer| answer.side.id).map_err(|error| plain_reason(&error.to_string()))
    }))
    .await;
    links.into_iter().map(|link| link.name).zip(ids).collect()
}

/// Returns a connection to the cluster behind the link `name`. The client is reused while the link
/// stays the same. `None` if connecting fails, or has just failed.
pub(crate) async fn connect(context: &Context, name: &str) -> Option<Arc<Connection>> {
    let link = mirrors::link(&context.image(), name)?;
    let mut successor = Mirrors::from_context(context).successor.lock().await;
    if successor.failed_at.is_some_and(|failed_at| failed_at.elapsed() < PAUSE) {
        return None;
    }

    let cached = successor.client.take().filter(|(cached_link, _)| *cached_link == link);
    let connecting = async {
        let mut cluster = match cached {
            Some((_, cluster)) => cluster,
            // With a time limit of zero, the client does not retry.
            None => source::cluster(&link, source::settings(context, &link).await.ok()?)
                .within(Duration::ZERO),
        };
        Some((cluster.any().await.ok()?, cluster))
    };
    let Some((connection, cluster)) = connecting.await else {
        *successor = Successor { failed_at: Some(Instant::now()), client: None };
        return None;
    };

    *successor = Successor { failed_at: None, client: Some((link, cluster)) };
    Some(connection)
}
