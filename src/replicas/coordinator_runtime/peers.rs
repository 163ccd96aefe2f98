//! Sends requests to other brokers, through the inter-broker listener. Never retries.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use vltava_client::partition::Broker;
use vltava_client::{ClientError, Connection, Pool};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, host_port};
use vltava_protocol::wire::message::Request;

/// The interval between two checks that a broker that has not responded is still alive.
const ALIVE_CHECK: Duration = Duration::from_millis(250);

/// Connections to other brokers. A broker answers one request of a connection at a time, so each kind of request has
/// its own.
pub struct Peers {
    /// The node's configuration, which names the listener.
    pub config: Arc<ArcSwap<Config>>,
    /// The cluster's metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// One connection to each broker.
    pub connections: Arc<Pool>,
}

impl Peers {
    /// Sends a request to the broker `node`.
    ///
    /// # Errors
    /// `BROKER_NOT_AVAILABLE` if the metadata does not list it as alive, or no longer; `NETWORK_EXCEPTION` if it does
    /// not answer; `UNSUPPORTED_VERSION`.
    pub async fn ask<R: Request>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        self.ask_up_to(node, request, i16::MAX).await
    }

    /// Sends a request to the broker `node`, in a version of at most `version_max`. Waits for the
    /// response as long as the metadata lists the broker as alive.
    async fn ask_up_to<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ErrorCode> {
        let address = self.address(node).ok_or(ErrorCode::BrokerNotAvailable)?;
        let mut response = pin!(async {
            self.connections.connection(&address).await?.ask_up_to(request, version_max).await
        });

        let response = loop {
            match tokio::time::timeout(ALIVE_CHECK, &mut response).await {
                Ok(response) => break response,
                // The broker is slow but alive: go on waiting for the same response.
                Err(_) if self.address(node).is_some() => {}
                // The broker is no longer alive. Stop waiting, since other brokers take over its
                // work. Also discard what it has not received yet. If it woke up and led again, a
                // late transaction marker could end the producer's next transaction.
                Err(_) => {
                    self.connections.give_up(&address);
                    return Err(ErrorCode::BrokerNotAvailable);
                }
            }
        };

        response.map_err(|error| {
            tracing::debug!(api = R::NAME, node, %error, "no response from a broker");
            error.into()
        })
    }

    /// The connection to the broker `node`.
    ///
    /// # Errors
    /// As for [`Peers::ask`].
    pub async fn connection(&self, node: NodeId) -> Result<Arc<Connection>, ErrorCode> {
        let address = self.address(node).ok_or(ErrorCode::BrokerNotAvailable)?;
        self.connections.connection(&address).await.map_err(Into::into)
    }

    /// The address of the inter-broker listener of `node`, if the broker is alive.
    fn address(&self, node: NodeId) -> Option<String> {
        let image = self.image.load();
        let listener = self.config.load().inter_broker_listener_name();
        let endpoint = image.cluster.endpoint(node, &listener)?;
        if !image.cluster.is_alive(node) {
            return None;
        }
        Some(host_port(&endpoint.host, endpoint.port))
    }
}

/// One of the other brokers, by its id.
pub struct Peer<'a>(pub &'a Peers, pub NodeId);

impl Broker for Peer<'_> {
    async fn ask_up_to<R: Request>(
        &self,
        request: &R,
        version_max: i16,
    ) -> Result<R::Response, ClientError> {
        let response = self.0.ask_up_to(self.1, request, version_max).await;
        response.map_err(|code| ClientError::Api(code.into()))
    }
}

impl Peers {
    /// For tests: a cluster with the broker 2 at `address`, whose listener is the default one.
    pub fn with_second(address: &str) -> Self {
        use vltava_metadata::cluster::{BrokerRegistration, Endpoint};
        let config = Config::combined([("log.dirs", "/data")]);
        let (host, port) = address.rsplit_once(':').expect("a port");
        let endpoint = Endpoint {
            name: config.inter_broker_listener_name(),
            host: host.to_owned(),
            port: port.parse().expect("a number"),
            ..Default::default()
        };
        let broker = BrokerRegistration { id: 2, listeners: vec![endpoint], ..Default::default() };
        let mut image = Image::default();
        image.cluster.brokers.insert(2, Arc::new(broker));
        Self {
            config: Arc::new(ArcSwap::from_pointee(config)),
            image: Arc::new(ArcSwap::from_pointee(image)),
            connections: Arc::new(Pool::new(vltava_client::Settings::default())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::testing;
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::write_txn_markers::WriteTxnMarkersRequest;

    #[test]
    fn an_unanswered_request_to_a_lost_broker_is_cancelled() {
        actix_rt::System::new().block_on(async {
            let address = testing::serve(&[(ApiKey::WriteTxnMarkers, 1)], |_| None).await;
            let peers = Peers::with_second(&address);
            let connection = peers.connections.connection(&address).await.expect("it connects");
            let request = WriteTxnMarkersRequest::default();
            let (answer, ()) = tokio::join!(peers.ask(2, &request), async {
                peers.image.store(Arc::default());
            });
            assert_eq!(answer.err(), Some(ErrorCode::BrokerNotAvailable));
            assert!(connection.is_late(), "it goes on, and may deliver the request");
        });
    }
}
