//! Derives the connection limits from the configuration, at startup and after each change.

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;

use parking_lot::Mutex;

use vltava_config::Config;
use vltava_protocol::types::without_brackets;
use vltava_requests::net::limits::{Bounds, ConnectionLimits, ListenerBounds};

/// Applies the limits of changed configurations. Some changes need slow look-ups of host names, and
/// must not overwrite the limits of a later change.
pub(super) struct ConnectionBoundsUpdater {
    limits: Arc<ConnectionLimits>,
    /// The sequence number of the latest configuration change.
    latest: Mutex<u64>,
}

impl ConnectionBoundsUpdater {
    pub(super) fn new(limits: Arc<ConnectionLimits>) -> Self {
        Self { limits, latest: Mutex::new(0) }
    }

    /// Applies the limits of `config`: at once, or after a look-up of its host names, which may take long.
    pub(super) fn update(self: &Arc<Self>, config: &Config) {
        let number = {
            let mut latest = self.latest.lock();
            *latest += 1;
            *latest
        };

        let has_host_names = config
            .max_connections_per_ip_overrides()
            .into_iter()
            .any(|(host, _)| host.parse::<IpAddr>().is_err());
        if has_host_names {
            let updater = self.clone();
            let config = config.clone();
            drop(vltava_runtime::blocking::spawn_blocking(move || updater.apply(number, &config)));
        } else {
            self.apply(number, config);
        }
    }

    /// Applies the connection limits of `config`, unless a later configuration change has superseded change `number`.
    fn apply(&self, number: u64, config: &Config) {
        let bounds = connection_bounds(config);
        let latest = self.latest.lock();
        if *latest == number {
            self.limits.change(bounds);
        }
    }
}

/// The limits on connections that `config` sets. Blocks if it must look up host names.
pub(super) fn connection_bounds(config: &Config) -> Bounds {
    let bound = |value: i32| usize::try_from(value).unwrap_or(usize::MAX);
    let overrides = config.max_connections_per_ip_overrides().into_iter();
    let per_ip_overrides: HashMap<_, _> = overrides
        .flat_map(|(host, max)| addresses(&host).into_iter().map(move |ip| (ip, bound(max))))
        .collect();
    Bounds {
        max: bound(config.max_connections()),
        per_ip: bound(config.max_connections_per_ip()),
        per_ip_overrides,
        creation_rate: bound(config.max_connection_creation_rate()),
        listeners: config
            .listeners()
            .iter()
            .map(|listener| listener_bounds(config, &listener.name))
            .collect(),
        request_bytes: usize::try_from(config.queued_max_request_bytes())
            .ok()
            .filter(|max| *max > 0),
    }
}

/// The IP addresses of `host`, which is an address or a name.
fn addresses(host: &str) -> Vec<IpAddr> {
    if let Ok(ip) = without_brackets(host).parse() {
        return vec![ip];
    }
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => addresses.map(|address| address.ip()).collect(),
        Err(error) => {
            tracing::warn!(host, %error, "max.connections.per.ip.overrides: cannot resolve this host");
            Vec::new()
        }
    }
}

/// The limits of one listener: `listener.name.<listener>.max.connections` and `.max.connection.creation.rate`.
fn listener_bounds(config: &Config, name: &str) -> (String, ListenerBounds) {
    let setting = |key: &str| {
        let text = config.get(&format!("listener.name.{}.{key}", name.to_lowercase()))?;
        text.trim().parse::<usize>().ok()
    };
    let bounds = ListenerBounds {
        max: setting("max.connections").unwrap_or(usize::MAX),
        creation_rate: setting("max.connection.creation.rate").unwrap_or(usize::MAX),
        is_for_nodes: config.is_for_nodes(name)
            && config.broker_listeners().any(|other| other.name != name),
    };
    (name.to_owned(), bounds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_config::Overlay;

    #[test]
    fn a_slow_change_does_not_undo_a_later_one() {
        let config = |max: &'static str| Config::combined([("max.connections", max)]);
        let updater = Arc::new(ConnectionBoundsUpdater::new(ConnectionLimits::new(
            connection_bounds(&config("9")),
        )));
        let is_full = || updater.limits.wait("PLAINTEXT", std::time::Instant::now()).is_some();
        updater.update(&config("0"));
        assert!(is_full());
        updater.update(&config("5"));
        // Applies the first change again, as if its DNS lookup had taken until now.
        updater.apply(1, &config("0"));
        assert!(!is_full());
    }

    #[test]
    fn nodes_have_their_own_connection_limit_if_clients_use_another_listener() {
        let for_nodes = |listeners: &'static str| {
            let config = Config::combined([
                ("listener.security.protocol.map", "IN:PLAINTEXT,OUT:PLAINTEXT,C:PLAINTEXT"),
                ("controller.listener.names", "C"),
                ("inter.broker.listener.name", "IN"),
                ("listeners", listeners),
            ]);
            let all = connection_bounds(&config).listeners.into_iter();
            let mut names: Vec<_> =
                all.filter(|(_, bounds)| bounds.is_for_nodes).map(|(name, _)| name).collect();
            names.sort_unstable();
            names
        };
        assert_eq!(for_nodes("IN://127.0.0.1:1,OUT://127.0.0.1:2,C://127.0.0.1:9"), ["C", "IN"]);
        assert_eq!(for_nodes("IN://127.0.0.1:1,C://127.0.0.1:9"), ["C"]);
    }

    #[test]
    fn host_overrides_and_listener_limits_apply_and_can_change() {
        let config = Config::combined([
            ("max.connections.per.ip.overrides", "localhost:7,[::1]:8,10.0.0.1:9"),
            ("listener.name.plaintext.max.connections", "3"),
        ]);
        let bounds = connection_bounds(&config);
        for (ip, max) in [("127.0.0.1", 7), ("::1", 8), ("10.0.0.1", 9)] {
            let ip = ip.parse().expect("an address");
            assert_eq!(bounds.per_ip_overrides.get(&ip), Some(&max), "{ip}");
        }
        let of_listener = |bounds: &Bounds| bounds.listeners["PLAINTEXT"].max;
        assert_eq!(of_listener(&bounds), 3);
        let own = [("listener.name.plaintext.max.connections".to_owned(), "4".to_owned())];
        let changed = config.with_overlay(Overlay::new(None, Some(&own.into())));
        assert_eq!(of_listener(&connection_bounds(&changed)), 4);
    }
}
