//! The checks of certificates without a handshake, for the fuzzer and the comparison with Java.
//!
//! A chain is certificates in DER, one behind the other: a client's, those that it sends along, and the trusted one.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::certificate::Certificate;
use super::path::{self, Peer};
use super::revocation::{Parsed, Revocations};
use super::trust::{SENT_MAX, Trust};
use super::{host, name};
use vltava_protocol::der::Reader;

fn split(chain: &[u8]) -> impl Iterator<Item = &[u8]> {
    Reader::new(chain).map(|element| element.whole).take(SENT_MAX)
}

/// The client's certificate, if it is trusted at this time.
pub fn trusted_client(chain: &[u8], now_s: u32) -> Result<Vec<u8>, String> {
    let chain: Vec<_> = split(chain).map(|bytes| CertificateDer::from(bytes.to_vec())).collect();
    let [own, others @ .., trusted] = &chain[..] else { return Err("it is no chain".to_owned()) };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s.into()));
    let trust = Trust::new(vec![trusted.clone()], Revocations::default());
    trust.check(Peer::Client, own, others, now).map_err(|refusal| refusal.text)?;
    Ok(own.to_vec())
}

/// Whether the bytes can be read as a revocation list.
pub fn is_revocation_list(bytes: &[u8]) -> bool {
    Parsed::read(bytes).is_some()
}

/// Runs the checks that come after those of the signatures, which no damaged certificate passes.
pub fn check_as_if_signed(chain: &[u8], now_s: u32) {
    let mut chain: Vec<_> = split(chain).filter_map(Certificate::read).collect();
    chain.reverse();
    drop(path::check(Peer::NamedServer, &chain, now_s.into()));
    for certificate in &chain {
        drop(name::java_text(&certificate.subject));
        for host in ["node.test", "127.0.0.1"].into_iter().flat_map(ServerName::try_from) {
            drop(host::check(certificate, &host));
        }
    }
}
