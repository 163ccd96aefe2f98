//! The host names under which a node answers browsers.

use vltava_config::Config;
use vltava_runtime::host_name::host_name;

/// The names by which browsers may ask for the metrics of this node: all that its configuration has, and the machine's.
pub(super) fn known_names(config: &Config) -> Vec<String> {
    let brokers = config.advertised_broker_listeners();
    let advertised = brokers.chain(config.advertised_controller_listeners()).map(|listener| {
        match listener.host.as_str() {
            // The machine's host name was resolved at startup, so this does not block.
            "" | "0.0.0.0" => host_name().to_owned(),
            host => host.to_owned(),
        }
    });
    let metrics = config.metrics_listener().map(|(host, _)| host.to_owned());
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let named = config.console_host_names().iter().cloned();
    let names = named.chain(advertised).chain(metrics).chain([machine]);
    names.filter(|name| !name.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_may_use_each_name_of_the_configuration() {
        let listeners = "PLAINTEXT://kafka.example.com:9092,CONTROLLER://quorum.example.com:9093";
        let known = known_names(&Config::combined([
            ("advertised.listeners", listeners),
            ("metrics.prometheus.listener", "node1.example.com:9404"),
            ("console.host.names", "proxy.example.com"),
        ]));
        for name in ["kafka", "quorum", "node1", "proxy"] {
            assert!(known.contains(&format!("{name}.example.com")), "{name}: {known:?}");
        }
    }
}
