//! Checks new users of a listener that is already open, before they are accepted (KIP-226).

use super::jaas::{self, Module, Side};
use super::{Mechanism, PLAIN_MODULE};

/// Checks a change of `sasl.jaas.config` from `old` to `new`. Fails if `new` cannot be parsed or, on an inter-node
/// listener (`is_for_nodes`), if old and new nodes could not log in to each other by PLAIN. Errors contain no secrets.
pub fn check_change(
    mechanism: Mechanism,
    old: Option<&str>,
    new: &str,
    is_for_nodes: bool,
) -> Result<(), String> {
    let read = |text: &str| {
        let settings =
            |_: Mechanism, key: &str| (key == "sasl.jaas.config").then(|| text.to_owned());
        jaas::load(mechanism, &settings, Side::Server)
    };

    let new = read(new)?;
    if mechanism != Mechanism::Plain || !is_for_nodes {
        return Ok(());
    }

    // Compare the two PLAIN login modules. Each has the users that a node accepts, and the name and
    // password with which the node itself logs in.
    let old = old.and_then(|old| read(old).ok()).unwrap_or_default();
    let (Some(old), Some(new)) = (plain(&old), plain(&new)) else { return Ok(()) };
    // `admits(server, client)` tells whether a node with the first module accepts a node with the
    // second. The change breaks nothing if nodes cannot log in to each other with the old users.
    let has_worked = admits(old, old);
    let accept_each_other = admits(new, old) && admits(old, new);
    if !has_worked || accept_each_other {
        return Ok(());
    }
    Err("nodes with the old users and nodes with the new ones could not log in to each other. First add a second user \
         for the nodes, on all of them, and then have them log in as that user"
        .to_owned())
}

fn plain(modules: &[Module]) -> Option<&Module> {
    modules.iter().find(|module| module.class == PLAIN_MODULE)
}

/// Whether a node with the users of `server` accepts a node with the login of `client`.
fn admits(server: &Module, client: &Module) -> bool {
    let Some(user) = client.options.get("username") else { return false };
    server.options.get(&format!("user_{user}")) == client.options.get("password")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_must_still_reach_each_other() {
        let config = |options: &str| format!("{PLAIN_MODULE} required {options};");
        let change = |old: &str, new: &str, is_for_nodes: bool| {
            check_change(Mechanism::Plain, Some(&config(old)), &config(new), is_for_nodes).is_ok()
        };
        let old = "username=a password=x user_a=x";
        for (new, fits) in [
            ("username=a password=y user_a=y", false),
            ("username=a password=x user_a=y", false),
            ("username=b password=y user_a=x user_b=y", false),
            ("username=a password=x", false),
            ("user_a=x", false),
            ("username=a password=x user_a=x user_b=y", true),
        ] {
            assert_eq!(change(old, new, true), fits, "{new}");
            assert!(change(old, new, false), "{new}");
        }
        let both = "username=a password=x user_a=x user_b=y";
        let next = "username=b password=y user_a=x user_b=y";
        assert!(change(both, next, true) && change(next, "username=b password=y user_b=y", true));
        assert!(change("user_a=x", "user_a=y", true), "nodes do not log in by this mechanism");
    }

    #[test]
    fn errors_have_no_secret() {
        let new = format!("{PLAIN_MODULE} required username=a password=\"hidden\"x;");
        for new in [&*new, "com.sun.security.auth.module.LdapLoginModule required x=hidden;"] {
            let error = check_change(Mechanism::Plain, None, new, true).expect_err("it is wrong");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
