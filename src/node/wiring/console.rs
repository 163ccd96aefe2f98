//! The web console of this node: its socket, its certificate, and the broker listener whose users may log in.

use std::net::SocketAddr;
use std::sync::Arc;

use super::http::Endpoint;
use crate::binding::bind_http;
use crate::parts::NodeParts;
use crate::settings::Protected;
use vltava_config::Config;
use vltava_network::tls;
use vltava_protocol::error::Error;
use vltava_runtime::supervision::{Child, Handle};
use vltava_web::access::actor::HttpListenerActor;
use vltava_web::console::gate::Gate;
use vltava_web::console::serve_console;

/// The parts of the console that live as long as the node.
pub(crate) struct Console {
    pub(crate) endpoint: Endpoint,
    gate: Gate,
}

impl Console {
    /// Binds `console.listener`, if it is set.
    pub(super) fn prepare(
        config: &Config,
        protected: Protected<Gate>,
    ) -> Result<Option<Self>, Error> {
        let socket = bind_http("console.listener", config.console_listener(), config)?;
        let Some((socket, (gate, tls))) = socket.zip(protected) else { return Ok(None) };
        check_exposure(config, socket.local_addr()?, gate.needs_login())?;
        Ok(Some(Self { endpoint: Endpoint { socket, tls: tls.map(Arc::new) }, gate }))
    }

    /// Loads the login check and the certificate of the console, if it is enabled.
    pub(crate) fn protect(config: &Config) -> Result<Protected<Gate>, Error> {
        if config.console_listener().is_none() {
            return Ok(None);
        }
        let gate = Gate::load(config).map_err(Error::Config)?;

        let setting = |key: &str| match key {
            // Browsers are asked for a client certificate only if this is set for the console itself.
            "ssl.client.auth" => config.listener_override("console", key),
            _ => config.listener_setting("console", None, key),
        };
        let tls = if config.console_security_protocol() == "SSL" {
            Some(tls::Server::load(&setting).map_err(|why| {
                Error::Config(format!("cannot set up TLS or logins for the console: {why}"))
            })?)
        } else {
            None
        };
        Ok(Some((gate, tls)))
    }
}

/// Builds the actor of `console.listener`, which serves the web console. Its `gate` decides who may
/// log in.
pub(crate) fn listener(parts: &Arc<NodeParts>, name: &str) -> Child {
    let Console { endpoint, gate } = parts
        .features
        .console
        .as_ref()
        .expect("the tree has this child only if the listener is bound");

    // The names under which a browser may address the console.
    let own_host = parts.config.console_listener().map(|(host, _)| host.to_owned());
    let host_names = parts
        .config
        .console_host_names()
        .iter()
        .cloned()
        .chain(gate.sign_on_host())
        .chain(own_host)
        .collect();
    // If the console needs a login, it accepts the users of this broker listener.
    let users_of = gate.needs_login().then_some(&*gate.listener);
    let spec = endpoint.spec(parts, users_of, host_names);

    // The closure runs at each start of the actor, and gives it its own clones.
    let gate = gate.clone();
    let status = parts.status.clone();
    let route = parts.routes.brokers.clone();
    let mailbox_capacity = 16;
    Child::new(name, mailbox_capacity, &Handle::default(), move |watch| {
        let gate = gate.clone();
        let status = status.clone();
        let route = route.clone();
        HttpListenerActor::new(spec.clone(), |spec| serve_console(spec, gate, status, route), watch)
    })
}

/// Refuses a console at `address` that would ask for passwords which others on the network could
/// read. Warns if they can reach it without a login.
pub(crate) fn check_exposure(
    config: &Config,
    address: SocketAddr,
    needs_login: bool,
) -> Result<(), Error> {
    let is_exposed = !address.ip().is_loopback();
    let is_plain = config.console_security_protocol() != "SSL";
    if is_exposed && is_plain && needs_login && !config.console_plaintext_passwords() {
        return Err(Error::Config(format!(
            "console.listener: browsers would send passwords to {address} in clear text. Set \
             console.security.protocol=SSL, or console.plaintext.passwords=true to allow it"
        )));
    }
    if is_exposed && !needs_login {
        tracing::warn!(%address, "the console is open to anyone who can reach it: the broker has no users");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(settings: &[(&str, &str)]) -> Result<Option<String>, String> {
        let config = Config::combined(settings.iter().copied());
        let console = Console::protect(&config).and_then(|it| Console::prepare(&config, it));
        console.map(|console| console?.endpoint.url()).map_err(|error| error.to_string())
    }

    #[test]
    fn passwords_do_not_cross_the_network_in_clear_text() {
        let sasl = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
        ];
        let with = |more: &[(&str, &str)]| prepare(&[&sasl[..], more].concat());
        let open = ("console.listener", "0.0.0.0:0");
        assert_eq!(with(&[]), Ok(None));
        let url = with(&[("console.listener", ":0")]).expect("it is local").expect("it is bound");
        assert!(url.starts_with("http://127.0.0.1:"), "{url}");
        let why = with(&[open]).expect_err("it is not local");
        assert!(why.contains("console.plaintext.passwords=true"), "{why}");
        assert!(with(&[open, ("console.plaintext.passwords", "true")]).is_ok());
        let why = with(&[open, ("console.security.protocol", "SSL")]).expect_err("no certificate");
        assert!(why.contains("cannot set up TLS or logins for the console"), "{why}");
        assert!(prepare(&[open]).is_ok(), "there are no passwords");
    }
}
