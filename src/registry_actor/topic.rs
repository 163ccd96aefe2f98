//! The topic of the schemas: its leader, and its creation.

use std::pin::pin;

use vltava_client::{ClientError, Connection, Pool, Settings};
use vltava_controller::internal_topics::schemas_topic;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, NodeId, TopicIdPartition, host_port};
use vltava_requests::api::auto_create::wait_until_known;
use vltava_requests::api::context::Context;
use vltava_requests::api::node_topics;
use vltava_requests::api::schemas::CLIENT_PREFIX;

/// The only partition of the schemas topic, with its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) id: TopicIdPartition,
    /// The leader's id; −1 for none.
    pub(crate) leader: NodeId,
    pub(crate) epoch: LeaderEpoch,
}

impl Place {
    /// The schemas partition and its leader in this broker's metadata; none while the topic does not exist.
    pub(crate) fn find(context: &Context) -> Option<Self> {
        let image = context.image.load();
        let config = context.config.load();
        let topic = image.topics.by_name(config.schema_registry_topic())?;
        let partition = topic.partition(0)?;
        let id = TopicIdPartition { topic_id: topic.id, partition: 0 };
        Some(Self { id, leader: partition.leader, epoch: partition.leader_epoch })
    }

    /// Waits until the schemas topic or its leader in the metadata differs from `known`.
    pub(crate) async fn changed(context: &Context, known: Option<Self>) {
        let mut shown = context.shown.subscribe();
        // Cannot fail: the context owns the channel's sender.
        let _ = shown.wait_for(|_| Self::find(context) != known).await;
    }

    /// Sends a request to the schemas topic's leader, and waits only as long as that broker leads.
    ///
    /// # Errors
    /// `LEADER_NOT_AVAILABLE` if nothing was sent, and `NETWORK_EXCEPTION` if the request may have arrived.
    pub(crate) async fn ask<T>(
        self,
        context: &Context,
        pool: &Pool,
        ask: impl AsyncFnOnce(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, ApiError> {
        let address = address_of(context, self.leader)
            .ok_or_else(|| unsent("the topic has no leader".to_owned()))?;

        let mut leader_change = pin!(Self::changed(context, Some(self)));
        let connection = tokio::select! {
            connected = pool.connection(&address) => connected.map_err(|error| unsent(error.to_string()))?,
            () = &mut leader_change => return Err(unsent("the leader has changed".to_owned())),
        };

        let why = tokio::select! {
            biased;
            answer = ask(&connection) => match answer {
                Ok(answer) => return Ok(answer),
                Err(error) => format!("broker {} does not answer: {error}", self.leader),
            },
            () = leader_change => "the leader has changed".to_owned(),
        };
        // Close the connection and discard what is still unsent. Otherwise a broker that hangs
        // could get the request much later.
        pool.give_up(&address);
        Err(ApiError::new(ErrorCode::NetworkException, why))
    }
}

/// The error for a request that has certainly not reached the leader.
fn unsent(why: String) -> ApiError {
    ApiError::new(ErrorCode::LeaderNotAvailable, why)
}

/// The address of a broker for other brokers.
pub(crate) fn address_of(context: &Context, broker: NodeId) -> Option<String> {
    let image = context.image.load();
    let listener = context.config.load().inter_broker_listener_name();
    let endpoint = image.cluster.endpoint(broker, &listener)?;
    Some(host_port(&endpoint.host, endpoint.port))
}

/// Connections to leaders. A broker answers one request of a connection at a time, so each purpose has its own.
pub(crate) fn pool(context: &Context) -> Pool {
    Pool::new(Settings {
        client_id: format!("{CLIENT_PREFIX}{}", context.node_id),
        connect_timeout_ms: 2_000,
        request_timeout_ms: 15_000,
        in_flight_max: 16,
        route: context.schemas.route.clone(),
        ..Settings::default()
    })
}

/// Creates the schemas topic, with fewer replicas than configured if the cluster has too few brokers,
/// and waits until this broker's metadata has it.
pub(crate) async fn create(context: &Context) -> Result<(), ApiError> {
    let mut topic = schemas_topic(&context.config.load());
    // Brokers that are down count too, because the replication factor is permanent.
    let brokers = i16::try_from(context.image().cluster.brokers.len()).unwrap_or(i16::MAX);
    if brokers < topic.replication_factor {
        let wanted = topic.replication_factor;
        tracing::info!(
            brokers,
            wanted,
            "the schemas topic is created with fewer replicas than configured"
        );
        topic.replication_factor = brokers.max(1);
    }

    let name = topic.name.clone();
    for result in node_topics::request(context, topic).await?.topics {
        match ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            // Another broker may have created it at the same time.
            ErrorCode::None | ErrorCode::TopicAlreadyExists => {}
            code => {
                let why = result.error_message.unwrap_or_else(|| code.message().to_owned());
                return Err(ApiError::new(
                    code,
                    format!("the topic {name} cannot be created: {why}"),
                ));
            }
        }
    }
    wait_until_known(context, std::iter::once(&name)).await;
    Ok(())
}
