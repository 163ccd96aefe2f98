//! Opens and closes listeners while the node runs, as the dynamic setting `listeners` changes (KIP-226), and reloads
//! their TLS and SASL configuration when its settings or a certificate file change.
//!
//! A listener is identified by its name and keeps its port while it stays. The controllers' listeners never change.
//! Accepts no connections.
//!
//! A port that cannot be bound is logged and tried again at the next change. The other listeners go on serving.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{Actor, Addr, AsyncContext, Context, Handler};

use crate::binding::bind_one;
use crate::parts::NodeParts;
use crate::wiring::listeners::listener_child;
use vltava_config::Config;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::supervision::{AddChild, DeathWatch, RemoveChild, Supervisor};
use vltava_security::listener::ListenerSecurity;
use vltava_security::outbound::ControllerTlsCheck;

/// How often certificate files are checked for changes.
const RELOAD_EVERY: Duration = Duration::from_secs(10);

/// How long new security settings wait for the token issuers' keys to be fetched.
const KEYS_MAX: Duration = Duration::from_secs(5);

/// Tells the actor that the broker's listeners may have changed.
pub(super) struct Rebind;

vltava_runtime::without_reply!(Rebind);

/// The actor that keeps the open listeners in line with the configuration.
pub(super) struct Listeners {
    parts: Arc<NodeParts>,
    /// The dynamic security settings that are in force.
    protection: BTreeMap<String, String>,
    /// Tries new credentials for connections to other nodes before they are used.
    rehearsal: Arc<ControllerTlsCheck>,
    watch: DeathWatch,
}

impl Listeners {
    /// Creates the actor with the listeners that the node bound at startup.
    pub(super) fn new(parts: Arc<NodeParts>, watch: DeathWatch) -> Self {
        let protection = parts.config.dynamic_protection();
        let rehearsal = parts.features.listeners.rehearsal.clone();
        Self { parts, protection, rehearsal, watch }
    }

    /// Applies listener changes one at a time, because a port may move from one listener to another.
    fn rebind(&mut self, ctx: &mut Context<Self>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        let config = self.parts.current.load_full();
        let protection = config.dynamic_protection();
        // Reloads only if a security setting has changed: reading key stores is expensive.
        let has_security_changed = protection != self.protection;
        self.protection = protection;
        let parts = self.parts.clone();
        let rehearsal = self.rehearsal.clone();
        ctx.wait(wrap_future(async move {
            if has_security_changed {
                reload_security(&parts, &config, rehearsal).await;
            }
            apply_listeners(parts, config, supervisor).await;
        }));
    }
}

/// Opens and closes brokers' listeners until they match the current configuration.
async fn apply_listeners(parts: Arc<NodeParts>, config: Arc<Config>, supervisor: Addr<Supervisor>) {
    let is_wanted = |name: &str| config.broker_listeners().any(|listener| listener.name == name);
    let gone: Vec<_> = parts
        .bound
        .lock()
        .extract_if(.., |bound| {
            bound.kind == ListenerKind::Broker && !is_wanted(&bound.listener.name)
        })
        .map(|bound| bound.listener.name)
        .collect();
    for name in gone {
        tracing::info!(listener = name, "closing a listener");
        // Ignores the error: sending fails only if the supervisor is gone, and all listeners with it.
        let _ = supervisor.send(RemoveChild(name.into())).await;
    }

    for listener in config.broker_listeners() {
        if parts.bound.lock().iter().any(|bound| bound.listener.name == listener.name) {
            continue;
        }
        match bind_one(listener, &config, &parts.routes.brokers.transport) {
            Ok(bound) => {
                tracing::info!(listener = listener.name, address = %bound.address, "opening a listener");
                supervisor.do_send(AddChild(listener_child(&parts, &bound)));
                parts.bound.lock().push(bound);
            }
            Err(error) => {
                tracing::error!(listener = listener.name, %error, "a listener cannot be opened");
            }
        }
    }
}

/// Reloads the security settings and files of each listener. If that fails, the old ones stay in force.
///
/// The connections to other nodes are updated together with the listeners for nodes: otherwise this node would present
/// a certificate or a password that it refuses itself.
async fn reload_security(
    parts: &Arc<NodeParts>,
    config: &Arc<Config>,
    tls_check: Arc<ControllerTlsCheck>,
) {
    let mut node_listener_refused = false;
    // The settings that were refused are listed for the operator, anew at each reload.
    let refusals = &parts.features.listeners.refusals;
    refusals.lock().clear();
    let listeners: Vec<_> = parts
        .bound
        .lock()
        .iter()
        .map(|bound| (bound.listener.name.clone(), bound.security.clone()))
        .collect();

    for (name, current) in listeners {
        let settings = config.clone();
        let listener = name.clone();
        let old = current.load_full();
        let loaded = spawn_blocking(move || {
            let newer = ListenerSecurity::load(&settings, &listener)?;
            // Refuse a certificate for other names, unless the settings allow that, and any change
            // after which nodes could not connect to each other.
            old.check_change(&newer).map(|()| newer)
        })
        .await;
        match loaded {
            Ok(Ok(security)) => {
                if let Some(logins) = &security.logins {
                    // Fetches the OAuth keys first, or no token would be accepted. The old settings serve meanwhile.
                    let _ = tokio::time::timeout(KEYS_MAX, logins.server.refresh()).await;
                }
                current.store(Arc::new(security));
            }
            Ok(Err(why)) => {
                node_listener_refused |= config.is_for_nodes(&name);
                tracing::error!(
                    listener = name,
                    why,
                    "cannot reload a listener's security settings; the old certificate and users stay in force"
                );
                refusals.lock().push((format!("the listener {name}"), why));
            }
            // The loading task has panicked or was cancelled, so the old settings stay.
            Err(_) => {}
        }
    }

    // A listener for nodes has kept its old settings, so the connections to other nodes keep
    // theirs.
    if node_listener_refused {
        return;
    }

    // Test the new certificate files, before `routes` uses them for other nodes.
    let routes = parts.routes.clone();
    let current = config.clone();
    let renew = move || tls_check.renew(&current).and_then(|()| routes.renew(&current));
    if let Ok(Err(why)) = spawn_blocking(renew).await {
        tracing::error!(
            why,
            "cannot reload the security settings for connections to other nodes; the old certificate and login stay \
             in force"
        );
        refusals.lock().push(("connections to other nodes".to_owned(), why));
    }
}

/// Reads the certificates again whose files have changed. Open connections go on, and new ones get
/// the new certificate.
async fn reload_certificates(parts: Arc<NodeParts>, tls_check: Arc<ControllerTlsCheck>) {
    let reloaded = spawn_blocking(move || {
        let listeners: Vec<_> = parts
            .bound
            .lock()
            .iter()
            .map(|bound| (bound.listener.name.clone(), bound.security.load_full()))
            .collect();
        let mut node_listener_refused = false;
        for (name, security) in listeners {
            if let Some(tls) = &security.tls {
                let reloaded = tls.reload();
                node_listener_refused |= reloaded.is_err() && parts.config.is_for_nodes(&name);
                log_reload(&name, reloaded);
            }
        }

        // Test the files before they are used for connections to controllers. The test runs even
        // if its result is not needed, because it must see each change of the files.
        let checked = tls_check.reload();
        // If a listener for nodes has refused the new files, the connections to other nodes keep
        // the old ones too. Otherwise this node would present a certificate that it refuses itself.
        if !node_listener_refused {
            log_reload("brokers", parts.routes.brokers.security.reload());
            log_reload(
                "controllers",
                checked.and_then(|()| parts.routes.controllers.security.reload()),
            );
        }
    });
    // The reload task fails only if it panics, and then the old certificates stay in use.
    let _ = reloaded.await;
}

/// Logs the result of reloading the certificates for `to`: a listener, or the connections to other
/// nodes.
fn log_reload(to: &str, reloaded: Result<bool, String>) {
    match reloaded {
        Ok(true) => tracing::info!(to, "new certificates are in force"),
        Ok(false) => {}
        Err(why) => tracing::error!(
            to,
            why,
            "changed certificates cannot be used: the old ones stay in force"
        ),
    }
}

/// Fetches the keys that logins by tokens need, if it is time to.
async fn refresh_logins(parts: Arc<NodeParts>) {
    let securities: Vec<_> =
        parts.bound.lock().iter().map(|bound| bound.security.load_full()).collect();
    for logins in securities.iter().filter_map(|security| security.logins.as_ref()) {
        logins.server.refresh().await;
    }
}

/// Renews the answers of the directory server, which all listeners share.
async fn refresh_directory(parts: Arc<NodeParts>) {
    let directory =
        parts.bound.lock().iter().find_map(|bound| bound.security.load().directory.clone());
    if let Some(directory) = directory {
        directory.refresh().await;
    }
}

impl Actor for Listeners {
    type Context = Context<Self>;

    /// Applies the current configuration, which the metadata may have changed before this actor
    /// started, and starts the periodic reloads.
    fn started(&mut self, ctx: &mut Self::Context) {
        self.rebind(ctx);
        ctx.spawn(wrap_future(refresh_logins(self.parts.clone())));
        if self.parts.config.originals().keys().any(|key| key.starts_with("ldap.")) {
            ctx.run_interval(Duration::from_secs(1), |listeners, ctx| {
                ctx.spawn(wrap_future(refresh_directory(listeners.parts.clone())));
            });
        }
        ctx.run_interval(RELOAD_EVERY, |listeners, ctx| {
            let parts = listeners.parts.clone();
            let rehearsal = listeners.rehearsal.clone();
            ctx.wait(wrap_future(reload_certificates(parts, rehearsal)));
            // Runs in the background: the OAuth issuers' responses may be slow, and must not hold up this actor.
            ctx.spawn(wrap_future(refresh_logins(listeners.parts.clone())));
        });
    }
}

impl Handler<Rebind> for Listeners {
    type Result = ();

    fn handle(&mut self, _: Rebind, ctx: &mut Self::Context) {
        self.rebind(ctx);
    }
}

vltava_runtime::stops_at_once!(Listeners);
