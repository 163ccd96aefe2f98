//! Certificates, keys and logins: whether each listener can be protected as the configuration says, and for how long.

use super::Findings;
use super::host::Host;
use vltava_config::Config;
use vltava_network::tls;
use vltava_node::Rehearsal;
use vltava_protocol::types::Millis;

const DAY_MS: Millis = 86_400_000;
/// A certificate that expires within this many days is due for renewal.
const SOON_DAYS: Millis = 30;

/// Reports each listener whose security settings could not be loaded in `rehearsal`, a dry run of the
/// node's start, and checks the certificates of the others.
pub(super) fn check(
    config: &Config,
    rehearsal: &Rehearsal,
    machine: &dyn Host,
    findings: &mut Findings,
) {
    let mut are_listeners_ok = true;
    for (listener, security) in config.listeners().iter().zip(&rehearsal.listeners) {
        match security {
            Ok(security) => {
                if let Some(server) = &security.tls {
                    check_certificates(config, &listener.name, server, machine, findings);
                }
            }
            Err(why) => {
                are_listeners_ok = false;
                findings.error(
                    format!("the listener {} cannot be protected: {why}", listener.name),
                    "docs/secure/security.md has a working example; `vltava dev --secure` makes one",
                );
            }
        }
    }

    // Report the outbound security error only if no listener has failed: the same settings give the same message.
    if let Some(why) = rehearsal.outbound.as_ref()
        && are_listeners_ok
    {
        findings.error(
            format!("this node cannot connect to others: {why}"),
            "a node connects with the settings of the listener that it connects to",
        );
    }
}

/// Checks that no certificate of `listener` has expired or expires soon, and that the certificates
/// fit the hosts that the listener advertises.
fn check_certificates(
    config: &Config,
    listener: &str,
    server: &tls::Server,
    machine: &dyn Host,
    findings: &mut Findings,
) {
    if let Some(soonest) = server.first_to_end() {
        let days_left = (soonest.ends_at_ms - machine.now()).div_euclid(DAY_MS);
        let subject = soonest.subject;
        let end = soonest.end;
        let remedy = "renew it: the node takes a changed file without a restart";
        if days_left < 0 {
            findings.error(
                format!("{listener}: the certificate of {subject} has expired on {end}"),
                remedy,
            );
        } else if days_left < SOON_DAYS {
            findings.warning(
                format!(
                    "{listener}: the certificate of {subject} expires in {days_left} days, on {end}"
                ),
                remedy,
            );
        }
    }

    let advertised =
        config.advertised_broker_listeners().chain(config.advertised_controller_listeners());
    for entry in advertised.filter(|entry| entry.name == listener) {
        let host = if entry.host.is_empty() { machine.own_name() } else { entry.host.clone() };
        if let Err(why) = server.check_host(&host) {
            findings.warning(
                format!("{listener}: {why}, which advertised.listeners names"),
                "have a certificate made for that name, or advertise one that it has: clients refuse it otherwise",
            );
        }
    }
}
