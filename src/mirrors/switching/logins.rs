//! How this broker's clients have logged in, and whether those of another cluster could do the same here.
//!
//! Before a planned switch moves the clients of one cluster, the *source*, to another, the
//! *destination*, the logins at the source are collected, and checked at the destination.

use std::collections::BTreeSet;

use vltava_metadata::Image;
use vltava_network::sasl::{Mechanism, scram};
use vltava_protocol::mirrors::answers::Login;
use vltava_requests::api::context::Context;

fn protocol_of(context: &Context, image: &Image, listener: &str) -> Option<i16> {
    Some(image.cluster.broker(context.node_id)?.endpoint(listener)?.security_protocol)
}

/// The logins of the clients that are connected to this broker.
pub(super) fn present(context: &Context, image: &Image) -> BTreeSet<Login> {
    let logins = context.clients.logins().into_iter().filter_map(|(user, listener, mechanism)| {
        let protocol = protocol_of(context, image, &listener)?;
        Some(Login {
            listener: listener.to_string(),
            protocol,
            mechanism: mechanism.to_owned(),
            user,
        })
    });
    logins.collect()
}

/// The reason why a client's login at the source would fail here, as far as that can be told
/// without its secret. `None` if it would work.
pub(super) fn refusal(context: &Context, image: &Image, login: &Login) -> Option<String> {
    let Login { listener, protocol, mechanism: name, user } = login;
    match protocol_of(context, image, listener) {
        None => {
            return Some(format!(
                "{user} uses the listener {listener}, which the destination lacks"
            ));
        }
        Some(ours) if ours != *protocol => {
            return Some(format!(
                "{user} uses the listener {listener}, which has another security protocol at the destination"
            ));
        }
        Some(_) => {}
    }

    // A listener that is not running, or has no SASL, gets no further check: `?` returns `None`.
    let security = context.listeners.lock().get(listener)?.upgrade()?.load_full();
    let server = &security.logins.as_ref()?.server;
    let refused =
        format!("{user} cannot log in with {name} on the destination's listener {listener}");
    // A name that is no SASL mechanism stands for a delegation token, which holds only in the
    // cluster that has issued it.
    let Some(mechanism) = Mechanism::from_name(name) else { return Some(refused) };

    let account = user.strip_prefix("User:").unwrap_or(user);
    let is_known = match mechanism.scram() {
        Some(kind) => {
            // The numbers of the SCRAM mechanisms in Kafka's protocol.
            let mechanism_code = if kind == scram::Mechanism::Sha256 { 1 } else { 2 };
            image.scram.get(mechanism_code, account).is_some()
        }
        None => {
            // Of the other mechanisms, only PLAIN without a directory has its accounts in this broker.
            mechanism != Mechanism::Plain || server.has_directory() || server.has_account(account)
        }
    };
    let works = is_known && server.mechanisms().contains(&mechanism);
    (!works).then_some(refused)
}
