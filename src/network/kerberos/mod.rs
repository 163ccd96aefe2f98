//! Kerberos 5 for the SASL mechanism GSSAPI (RFC 4752, 4121, 4120), without a library of the system.
//!
//! An [`Acceptor`] is a service that clients log in to. It needs a keytab and no connection to a KDC. A [`Login`] is
//! the other side: a node or a tool with a keytab or a ticket cache, which asks a KDC for tickets.
//!
//! | file | content |
//! |---|---|
//! | `acceptor`, `initiator` | the service's and the client's side of an exchange |
//! | `login`, `kdc` | a client's tickets, and the way to the KDCs |
//! | `names` | from Kerberos principals to the names of users |
//! | `keytab`, `credential`, `krb5_conf` | the files that Kerberos needs: keys, tickets, realms |
//! | `replays` | the requests that were seen, so that none is used twice |
//! | `gss` | the tokens of GSS-API around Kerberos |
//! | `messages`, `kdc_messages`, `principal` | the messages of Kerberos |
//! | `der`, `crypto` | their encoding and encryption |
//!
//! All bytes from the network may be hostile: reading them never panics, and costs what their length justifies.
//! Times are passed in.
//!
//! # Why not a crate
//!
//! `sspi` 0.23.1 is the nearest: it has both sides of an exchange, wrapped messages, and referrals between realms. This
//! verdict comes from its source and its resolved dependencies; it was not built. It cannot replace this module:
//!
//! * `sspi`'s acceptor reports `kafka/host@REALM` as `kafka@realm`. Kafka's principal mapping rules need all parts, and
//!   the realm's case.
//! * `sspi` lacks AES with SHA-2 (RFC 8009), some sites' only encryption type, and it accepts triple DES.
//! * `sspi` reads neither keytabs nor ticket caches, and renews no ticket. It takes one raw key for each principal, so
//!   tickets for the previous key would fail after a key rotation.
//! * `sspi`'s replay cache belongs to one exchange, and its entries never expire.
//! * `sspi` uses only a realm's first KDC in `krb5.conf`, and follows no `include`. It looks for a KDC in its own
//!   variables `SSPI_KDC_URL…` first, and in DNS last: by default on macOS, and on Linux with a feature.
//! * `sspi` has no SASL, and its acceptor reads the system's clock and randomness.
//! * `sspi` needs Rust 1.93 and about a hundred more crates, of which three are release candidates.
//!
//! `picky-krb` 0.13.1, which `sspi` builds on, has messages and ciphers. It lacks RFC 8009 too, so `crypto` would stay,
//! and its messages would bring over 30 crates, among them second versions of our ciphers.

mod acceptor;
mod credential;
mod crypto;
mod der;
mod gss;
mod initiator;
mod kdc;
mod kdc_messages;
mod keytab;
mod krb5_conf;
mod login;
mod messages;
mod names;
mod principal;
mod replays;
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::Path;

pub use acceptor::{Acceptor, AcceptorExchange, Rejection, Step};
pub use initiator::InitiatorExchange;
use krb5_conf::Krb5Conf;
pub use login::Login;

/// The text of a setting by its name in Kafka. The caller has resolved the prefixes of listeners.
///
/// Three names are Java system properties rather than Kafka settings: `java.security.krb5.conf`,
/// `java.security.krb5.realm` and `java.security.krb5.kdc`. If they are not set, they are looked up in `KAFKA_OPTS`.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The options of `Krb5LoginModule` in JAAS configuration.
pub type Options = BTreeMap<String, String>;

/// Reads a file of at most `bytes_max`. The reading itself is limited too, because the settings of a
/// cluster mirror may name a device, which has no length.
fn read_file(path: &Path, bytes_max: u64) -> io::Result<(Metadata, Vec<u8>)> {
    let metadata = fs::metadata(path)?;
    if metadata.len() > bytes_max {
        return Err(io::Error::other("it is too long"));
    }

    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok((metadata, bytes))
}

fn is_on(options: &Options, name: &str) -> bool {
    options.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The name of the service that clients ask tickets for, such as `kafka`.
fn service_name(options: &Options, settings: Lookup<'_>) -> Result<String, String> {
    let in_options = options.get("serviceName");
    match (in_options, settings("sasl.kerberos.service.name")) {
        (Some(name), Some(setting)) if *name != setting => Err(format!(
            "The JAAS entry has the serviceName {name}, but sasl.kerberos.service.name is {setting}"
        )),
        (None, None) => {
            Err("Kerberos needs sasl.kerberos.service.name, or serviceName in the JAAS entry"
                .to_owned())
        }
        (name, setting) => Ok(setting.or(name.cloned()).unwrap_or_default()),
    }
}

/// The path of the keytab that the options, `krb5.conf` or the system name.
fn keytab_path(options: &Options, conf: &Krb5Conf) -> String {
    let path = options
        .get("keyTab")
        .map(String::as_str)
        .or(conf.default_keytab())
        .unwrap_or("/etc/krb5.keytab");
    let is_file = path.get(..5).is_some_and(|kind| kind.eq_ignore_ascii_case("FILE:"));
    path[if is_file { 5 } else { 0 }..].to_owned()
}
