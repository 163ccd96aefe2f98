//! The schema registry of this node: the actor of its state, and its listener with socket, certificate and users.

use std::net::SocketAddr;
use std::sync::Arc;

use super::http::Endpoint;
use crate::binding::bind_http;
use crate::parts::NodeParts;
use crate::settings::Protected;
use vltava_config::Config;
use vltava_network::tls;
use vltava_protocol::error::Error;
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_web::access::actor::HttpListenerActor;
use vltava_web::access::logins::{is_secured, users_listener};
use vltava_web::gateway::serve_gateway;

/// The name of the listener in the keys of its `ssl` settings.
const NAME: &str = "registry";

/// The parts of the listener that live as long as the node.
pub(crate) struct Gateway {
    pub(crate) endpoint: Endpoint,
    /// The name of the broker listener whose users may log in.
    users_of: Option<String>,
}

impl Gateway {
    /// Binds `schema.registry.listener`, if it is set and this node is a broker.
    pub(super) fn prepare(
        config: &Config,
        protected: Protected<Option<String>>,
    ) -> Result<Option<Self>, Error> {
        let endpoint = if config.is_broker() { config.schema_registry_listener() } else { None };
        let socket = bind_http("schema.registry.listener", endpoint, config)?;
        let Some((socket, (users_of, tls))) = socket.zip(protected) else { return Ok(None) };
        check_exposure(config, socket.local_addr()?, users_of.is_some())?;
        Ok(Some(Self { endpoint: Endpoint { socket, tls: tls.map(Arc::new) }, users_of }))
    }

    /// Finds the name of the broker listener whose users may log in, and loads the certificate, if
    /// the registry has a listener.
    pub(crate) fn protect(config: &Config) -> Result<Protected<Option<String>>, Error> {
        if config.schema_registry_listener().is_none() || !config.is_broker() {
            return Ok(None);
        }
        check_logins(config).map_err(Error::Config)?;
        let users_of =
            users_listener(config).map_err(Error::Config)?.map(|listener| listener.name.clone());

        let tls = if has_tls(config) {
            Some(tls::Server::load(&|key: &str| ssl_setting(config, key)).map_err(|why| {
                Error::Config(format!("cannot set up TLS or logins for the schema registry: {why}"))
            })?)
        } else {
            None
        };
        Ok(Some((users_of, tls)))
    }
}

fn has_tls(config: &Config) -> bool {
    config.schema_registry_security_protocol() == "SSL"
}

/// The value of the `ssl` setting `key` for the registry's listener.
fn ssl_setting(config: &Config, key: &str) -> Option<String> {
    match key {
        // As on a listener with SASL, clients that can log in need no certificate unless this very listener asks.
        "ssl.client.auth" if matches!(users_listener(config), Ok(Some(_))) => {
            config.listener_override(NAME, key)
        }
        _ => config.listener_setting(NAME, None, key),
    }
}

/// Refuses a schema registry that nobody could log in to.
///
/// # Errors
/// The error says which settings to change.
pub fn check_logins(config: &Config) -> Result<(), String> {
    let takes_certificates = has_tls(config)
        && ssl_setting(config, "ssl.client.auth")
            .is_some_and(|mode| !mode.eq_ignore_ascii_case("none"));
    let is_open = config.schema_registry_allow_anonymous() || !is_secured(config);
    if users_listener(config)?.is_some() || takes_certificates || is_open {
        return Ok(());
    }
    Err("schema.registry.listener: the broker authenticates its clients, but the registry has no way to. Add a \
         listener with passwords or tokens, or take certificates with schema.registry.security.protocol=SSL and \
         listener.name.registry.ssl.client.auth=required, or set schema.registry.allow.anonymous=true"
        .to_owned())
}

/// Refuses to take passwords that others on the network could read.
pub(crate) fn check_exposure(
    config: &Config,
    address: SocketAddr,
    has_users: bool,
) -> Result<(), Error> {
    let is_exposed = !address.ip().is_loopback();
    if is_exposed && has_users && !has_tls(config) && !config.schema_registry_plaintext_passwords()
    {
        return Err(Error::Config(format!(
            "schema.registry.listener: clients would send passwords to {address} in clear text. Set \
             schema.registry.security.protocol=SSL, or schema.registry.plaintext.passwords=true to allow it"
        )));
    }
    Ok(())
}

/// The actor that reads and writes the topic of the schemas.
pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let context = parts.context.clone();
    let admission = parts.admission.subscribe();
    Child::new(name, 16, &Handle::default(), move |watch| {
        Task::new(vltava_registry_actor::actor::run(context.clone(), admission.clone()), watch)
    })
}

/// The listener of `schema.registry.listener`.
pub(crate) fn listener(parts: &Arc<NodeParts>, name: &str) -> Child {
    let gateway = parts
        .features
        .registry
        .as_ref()
        .expect("the tree has this child only if the listener is bound");
    let names = parts.config.schema_registry_host_names().to_vec();
    let spec = gateway.endpoint.spec(parts, gateway.users_of.as_deref(), names);
    Child::new(name, 16, &Handle::default(), move |watch| {
        HttpListenerActor::new(spec.clone(), serve_gateway, watch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(settings: &[&[(&str, &str)]]) -> Result<Option<String>, String> {
        let config = Config::combined(settings.concat());
        let gateway = Gateway::protect(&config).and_then(|it| Gateway::prepare(&config, it));
        gateway.map(|gateway| gateway?.endpoint.url()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_secured_broker_gets_no_open_registry_and_takes_no_passwords_in_clear_text() {
        let sasl = |mechanism| {
            [
                ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
                ("sasl.enabled.mechanisms", mechanism),
                ("sasl.mechanism.inter.broker.protocol", mechanism),
            ]
        };
        let scram = sasl("SCRAM-SHA-512");
        let kerberos = sasl("GSSAPI");
        let local = [("schema.registry.listener", ":0")];
        let open = [("schema.registry.listener", "0.0.0.0:0")];
        assert_eq!(prepare(&[&scram]), Ok(None));
        assert!(prepare(&[&scram, &local]).unwrap().unwrap().starts_with("http://127.0.0.1:"));
        assert!(prepare(&[&scram, &open]).unwrap_err().contains("plaintext.passwords=true"));
        assert!(prepare(&[&kerberos, &local]).unwrap_err().contains("allow.anonymous=true"));
        assert!(
            prepare(&[&kerberos, &local, &[("schema.registry.allow.anonymous", "true")]]).is_ok()
        );
        let named = [("schema.registry.broker.listener", "CONTROLLER")];
        assert!(
            prepare(&[&scram, &local, &named])
                .unwrap_err()
                .contains("is not a listener of this broker")
        );
    }
}
