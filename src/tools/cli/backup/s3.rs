//! A bucket of a store that speaks S3: requests signed by version 4 of its scheme, with the bucket in the path, which
//! Amazon's store and all others understand.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use hmac::{Hmac, Mac as _};
use sha2::{Digest as _, Sha256};

use crate::cli::time::iso;
use crate::clock::Clock;
use crate::http_client::{Endpoint, Message, Response, Url};
use crate::types::Millis;

/// The times to connect, and for a whole answer.
const TIMES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(300)];
/// The largest answer: a file of records has some 16 MiB, and a description some 100 bytes for each of them.
const ANSWER_MAX: usize = 1 << 30;
/// How often a request is sent that the store may answer later.
const TRIES: u32 = 5;

pub(super) struct Bucket {
    endpoint: Endpoint,
    /// As in the header `Host`.
    host: String,
    /// `/BUCKET/PREFIX`, encoded, without a slash at its end.
    path: String,
    region: String,
    key_id: String,
    secret: String,
    token: Option<String>,
}

impl Bucket {
    /// The bucket of `BUCKET/PREFIX`. `variable` looks up what the store's own tools read from the environment.
    pub(super) fn new(
        text: &str,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let first = |names: &[&str]| {
            names.iter().find_map(|name| variable(name).filter(|value| !value.is_empty()))
        };
        let needed = |name: &str| {
            first(&[name])
                .ok_or_else(|| format!("the environment variable {name} is needed for s3://"))
        };
        let region = first(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let address = first(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let address = address.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let url = Url::parse(&address).ok_or_else(|| format!("{address} is no address"))?;
        let text = text.trim_end_matches('/');
        if text.is_empty() {
            return Err("s3:// needs the name of a bucket".to_owned());
        }
        Ok(Self {
            host: url.host(),
            endpoint: Endpoint::new(url, &BTreeMap::new())?,
            path: format!("/{}", encoded(text)),
            region,
            key_id: needed("AWS_ACCESS_KEY_ID")?,
            secret: needed("AWS_SECRET_ACCESS_KEY")?,
            token: first(&["AWS_SESSION_TOKEN"]),
        })
    }

    pub(super) async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let answer = self.send("PUT", name, bytes, None).await?;
        if answer.status == 200 { Ok(()) } else { Err(refusal(&answer)) }
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let answer = self.send("GET", name, b"", None).await?;
        match answer.status {
            200 => Ok(Some(answer.body)),
            _ if is_missing(&answer) => Ok(None),
            _ => Err(refusal(&answer)),
        }
    }

    /// Whether there is such a file. The store may have moved it to where it cannot be read at once.
    pub(super) async fn has(&self, name: &str) -> Result<bool, String> {
        let answer = self.send("GET", name, b"", Some(("range", "bytes=0-0"))).await?;
        Ok(!is_missing(&answer))
    }

    /// Sends a request, with one more header if that is given.
    async fn send(
        &self,
        method: &str,
        name: &str,
        body: &[u8],
        more: Option<(&str, &str)>,
    ) -> Result<Response, String> {
        let path = format!("{}/{}", self.path, encoded(name));
        let mut pause = Duration::from_millis(200);
        for tries in 1.. {
            let headers = self.signed(method, &path, body, Clock::System.now());
            let headers = headers.iter().map(|(name, value)| (*name, value.as_str()));
            let headers: Vec<_> = headers.chain(more).collect();
            let message = Message {
                method,
                path: &path,
                headers: &headers,
                body: (method == "PUT").then_some(body),
                answer_max: ANSWER_MAX,
            };
            let answer = self.endpoint.call(&message, TIMES).await;
            let may_pass = answer.as_ref().map_or(true, |answer| answer.status >= 500);
            if !may_pass || tries == TRIES {
                return answer;
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
        unreachable!("the last try returns")
    }

    /// The headers of a request, with its signature.
    fn signed(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
        now: Millis,
    ) -> Vec<(&'static str, String)> {
        let time: String = iso(now).chars().filter(|one| !matches!(one, '-' | ':')).collect();
        let time = format!("{}Z", &time[..15]);
        let mut headers = vec![
            ("x-amz-content-sha256", hex(&Sha256::digest(body))),
            ("x-amz-date", time.clone()),
        ];
        if let Some(token) = &self.token {
            headers.push(("x-amz-security-token", token.clone()));
        }
        let all = std::iter::once(("host", &self.host));
        let all = all.chain(headers.iter().map(|(name, value)| (*name, value)));
        let (mut lines, mut names) = (String::new(), Vec::new());
        for (name, value) in all {
            writeln!(lines, "{name}:{value}").expect("a string takes everything");
            names.push(name);
        }
        let (names, content) = (names.join(";"), hex(&Sha256::digest(body)));
        let request = format!("{method}\n{path}\n\n{lines}\n{names}\n{content}");
        let signature = self.signature(&time, &request);
        let scope = self.scope(&time);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.key_id
        );
        headers.push(("authorization", authorization));
        headers
    }

    fn scope(&self, time: &str) -> String {
        format!("{}/{}/s3/aws4_request", &time[..8], self.region)
    }

    /// The signature of a request in its canonical form.
    fn signature(&self, time: &str, request: &str) -> String {
        let scope = self.scope(time);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&Sha256::digest(request)));
        let mut key = format!("AWS4{}", self.secret).into_bytes();
        for part in scope.split('/') {
            key = mac(&key, part);
        }
        hex(&mac(&key, &text))
    }
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key may have any length");
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A path with the escapes that the signature demands.
fn encoded(path: &str) -> String {
    let escaped = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    path.bytes().map(escaped).collect()
}

/// Whether the store says that it has no such file.
fn is_missing(answer: &Response) -> bool {
    answer.status == 404 && !String::from_utf8_lossy(&answer.body).contains("NoSuchBucket")
}

/// The error in the store's answer, which is XML.
fn refusal(answer: &Response) -> String {
    let text = String::from_utf8_lossy(&answer.body);
    let part = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once("</")?.0.to_owned())
    };
    let why = [part("Code"), part("Message")].into_iter().flatten().collect::<Vec<_>>().join(": ");
    format!("the store answers {}{}{why}", answer.status, if why.is_empty() { "" } else { ", " })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(variables: &[(&str, &str)]) -> Result<Bucket, String> {
        let look = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Bucket::new("backups/a b/", &look)
    }

    const KEYS: [(&str, &str); 2] = [
        ("AWS_ACCESS_KEY_ID", "AKIAIOSFODNN7EXAMPLE"),
        ("AWS_SECRET_ACCESS_KEY", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
    ];

    /// The example of a GET in the description of the scheme.
    #[test]
    fn a_signature_is_that_of_the_scheme() {
        let bucket = bucket(&KEYS).expect("it is well-formed");
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let request = format!(
            "GET\n/test.txt\n\nhost:examplebucket.s3.amazonaws.com\nrange:bytes=0-9\nx-amz-content-sha256:{empty}\n\
             x-amz-date:20130524T000000Z\n\nhost;range;x-amz-content-sha256;x-amz-date\n{empty}"
        );
        assert_eq!(
            bucket.signature("20130524T000000Z", &request),
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
    }

    #[test]
    fn settings_are_those_of_other_tools() {
        let bucket = bucket(&KEYS).expect("it is well-formed");
        assert_eq!(
            (&*bucket.host, &*bucket.path),
            ("s3.us-east-1.amazonaws.com", "/backups/a%20b")
        );
        let missing = self::bucket(&KEYS[..1]).err().unwrap_or_default();
        assert!(missing.contains("AWS_SECRET_ACCESS_KEY"), "{missing}");
        let own = [KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000")];
        assert_eq!(self::bucket(&own).map(|bucket| bucket.host), Ok("127.0.0.1:9000".to_owned()));
    }
}
