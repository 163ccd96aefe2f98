//! The wiring that the console and the schema registry have in common: a listener for HTTP with the users of a broker.

use std::net::TcpListener;
use std::sync::Arc;

use crate::parts::NodeParts;
use vltava_network::tls;
use vltava_protocol::types::host_port;
use vltava_registry_actor::Registry;
use vltava_web::access::HttpListenerSpec;
use vltava_web::access::logins::Users;

/// A bound port with its certificate.
pub(crate) struct Endpoint {
    pub(super) socket: Arc<TcpListener>,
    pub(crate) tls: Option<Arc<tls::Server>>,
}

impl Endpoint {
    /// The endpoint's URL for a client on this machine.
    pub(crate) fn url(&self) -> Option<String> {
        let address = self.socket.local_addr().ok()?;
        let host = match address.ip() {
            ip if ip.is_unspecified() => "127.0.0.1".to_owned(),
            ip => ip.to_string(),
        };
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        Some(format!("{scheme}://{}", host_port(&host, address.port())))
    }

    /// The specification of an HTTP listener on this endpoint.
    ///
    /// It accepts the users of the broker listener called `users_of`. That listener is looked up at
    /// each use, because listeners can change while the node runs.
    pub(super) fn spec(
        &self,
        parts: &NodeParts,
        users_of: Option<&str>,
        host_names: Vec<String>,
    ) -> HttpListenerSpec {
        let users = users_of.map(|name| -> Users {
            let bound = parts.bound.clone();
            let name = name.to_owned();
            Arc::new(move || {
                let listeners = bound.lock();
                let listener = listeners.iter().find(|bound| bound.listener.name == name)?;
                Some(listener.security.load_full())
            })
        });
        HttpListenerSpec {
            socket: self.socket.clone(),
            tls: self.tls.clone(),
            users,
            host_names,
            registry: Registry::new(parts.context.clone()),
            admission: parts.admission.subscribe(),
        }
    }
}
