//! Signs requests with AWS Signature Version 4. Pure.

use std::fmt::Write as _;

use ring::digest::{SHA256, digest};
use ring::hmac;

use super::Keys;
use crate::object_store::http::{Headers, encoded_word};
use vltava_protocol::calendar;
use vltava_protocol::encoding::hex;
use vltava_protocol::types::Millis;

/// The parts of a request that a signature covers.
pub(super) struct Unsigned<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    /// The canonical query string.
    pub(super) query: &'a str,
    /// The headers, including `host`.
    pub(super) headers: Headers,
    /// The SHA-256 of the body.
    pub(super) hash: &'a [u8],
}

/// The headers of the request, with its signature.
pub(super) fn signed(request: Unsigned<'_>, keys: &Keys, region: &str, now: Millis) -> Headers {
    signed_for("s3", request, keys, region, now)
}

/// Signs a request to the AWS `service` by Signature Version 4, and returns all its headers: the
/// given ones, and those with the time, the body's hash, the session token and the signature.
pub(super) fn signed_for(
    service: &str,
    request: Unsigned<'_>,
    keys: &Keys,
    region: &str,
    now: Millis,
) -> Headers {
    let Unsigned { method, path, query, mut headers, hash } = request;
    let time = stamp(now);
    let body_hash = hex(hash);
    headers.extend([("x-amz-content-sha256", body_hash.clone()), ("x-amz-date", time.clone())]);
    headers.extend(keys.token.clone().map(|token| ("x-amz-security-token", token)));
    headers.sort();

    // The "canonical request" is the text that is signed.
    let mut header_lines = String::new();
    for (name, value) in &headers {
        writeln!(header_lines, "{name}:{value}").expect("writing to a String cannot fail");
    }
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let canonical = format!("{method}\n{path}\n{query}\n{header_lines}\n{names}\n{body_hash}");

    // The time has the form `YYYYMMDDTHHMMSSZ`.
    let date = &time[..8];
    let scope = format!("{date}/{region}/{service}/aws4_request");
    let id = &keys.id;
    let signature = signature(&canonical, keys, &time, &scope);
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"
    );
    headers.push(("authorization", authorization));
    headers
}

/// The signed address that stands for a login at Amazon MSK, for 15 minutes.
pub(super) fn kafka_address(keys: &Keys, region: &str, now: Millis) -> String {
    let time = stamp(now);
    let host = format!("kafka.{region}.amazonaws.com");
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", &time[..8]);
    let credential = encoded_word(&format!("{}/{scope}", keys.id));
    let token = keys
        .token
        .as_ref()
        .map(|token| format!("&X-Amz-Security-Token={}", encoded_word(token)))
        .unwrap_or_default();
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}\
         &X-Amz-Date={time}&X-Amz-Expires=900{token}&X-Amz-SignedHeaders=host"
    );
    let canonical =
        format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hex(digest(&SHA256, b"").as_ref()));
    format!(
        "https://{host}/?{query}&X-Amz-Signature={}",
        signature(&canonical, keys, &time, &scope)
    )
}

/// The time in the form `20260801T123456Z`.
fn stamp(now: Millis) -> String {
    calendar::iso(now / 1_000).replace(['-', ':'], "") + "Z"
}

/// Signs a canonical request, with a key that is derived from the secret and from each part of
/// `scope`.
fn signature(canonical: &str, keys: &Keys, time: &str, scope: &str) -> String {
    let canonical = hex(digest(&SHA256, canonical.as_bytes()).as_ref());
    let secret = format!("AWS4{}", keys.secret).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| mac(&key, part));
    hex(&mac(&key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{canonical}")))
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of a GET in the documentation of Signature Version 4.
    #[test]
    fn a_signature_matches_the_documented_example() {
        let keys = Keys {
            id: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
            token: None,
        };
        let headers = [("range", "bytes=0-9"), ("host", "examplebucket.s3.amazonaws.com")];
        let hash = digest(&SHA256, b"");
        let request = Unsigned {
            method: "GET",
            path: "/test.txt",
            query: "",
            headers: headers.map(|(name, value)| (name, value.to_owned())).into(),
            hash: hash.as_ref(),
        };
        let (_, authorization) =
            signed(request, &keys, "us-east-1", 1_369_353_600_000).pop().expect("it is the last");
        let expected = "SignedHeaders=host;range;x-amz-content-sha256;x-amz-date, \
                        Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
        assert!(authorization.ends_with(expected), "{authorization}");
    }
}
