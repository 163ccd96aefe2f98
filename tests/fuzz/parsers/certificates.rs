//! Fuzzes certificates and revocation lists: a damaged certificate lets nobody in.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use vltava_network::tls::testing::{check_as_if_signed, is_revocation_list, trusted_client};
use vltava_protocol::der::Reader;

/// A time at which most certificates are valid.
const NOW_S: u32 = 1_800_000_100;

/// The sections of a PEM text, one behind the other.
fn der(pem: &str) -> Vec<u8> {
    let decode = |text: &str| STANDARD.decode(text.replace('\n', "")).expect("it is PEM");
    pem.split("-----").skip(2).step_by(4).flat_map(decode).collect()
}

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let cases = include_str!("../../../src/network/tls/tests/stores/paths.txt");
    let mut all = Vec::from_iter(cases.split("# ").skip(1).map(der));
    assert!(all.iter().any(|chain| trusted_client(chain, NOW_S).is_ok()), "none is valid");
    let list = der(include_str!("../../../src/network/tls/tests/stores/house.crl"));
    assert!(is_revocation_list(&list));
    all.push(list);
    all
}

pub(super) fn run(input: &[u8]) {
    static ISSUED: LazyLock<Vec<u8>> = LazyLock::new(|| corpus().concat());
    is_revocation_list(input);
    check_as_if_signed(input, NOW_S);
    let Ok(own) = trusted_client(input, NOW_S) else { return };
    // The rest may differ without harm, such as the spelling of the signature's algorithm.
    let signed = Reader::new(&own).next().and_then(|all| all.inside().next());
    let signed = signed.expect("a certificate has a signed part").whole;
    let is_in = |bytes: &[u8]| bytes.windows(signed.len()).any(|part| part == signed);
    // A certificate in the trust store needs no signature.
    assert!(is_in(&ISSUED) || is_in(&input[own.len()..]), "a changed certificate is trusted");
}
