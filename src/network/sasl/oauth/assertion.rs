//! Assertions (RFC 7523): signed tokens by which a client proves its name to a token endpoint, instead of a secret.
//!
//! Either another program keeps a file of them up to date (`sasl.oauthbearer.assertion.file`), or each one is created
//! here and signed with a private key. Its claims come from the settings, then a template file, then the clock; later
//! sources override earlier ones.

use base64::Engine;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Map, Value};

use super::jwt::{BASE64, Jwt};
use super::source::{Watched, allowed_file, is_on, number, setting};
use crate::sasl::Lookup;
use crate::tls;
use vltava_protocol::types::{Millis, Uuid};

/// The file with an assertion.
pub(super) const FILE: &str = "sasl.oauthbearer.assertion.file";
/// The client's name. Where it is set, the client signs its assertions itself.
pub(super) const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const PASSPHRASE: &str = "sasl.oauthbearer.assertion.private.key.passphrase";
const TEMPLATE: &str = "sasl.oauthbearer.assertion.template.file";

/// The assertions of one client.
pub(super) enum Assertions {
    File(Watched<String>),
    Signed(Box<Signer>),
}

pub(super) struct Signer {
    algorithm: &'static str,
    key: Watched<Key>,
    claims: Map<String, Value>,
    template: Option<Watched<Template>>,
    lifetime_s: i64,
    /// How many seconds before its creation an assertion is valid, to allow for clock skew.
    early_s: i64,
    has_id: bool,
}

enum Key {
    Rsa(Box<RsaKeyPair>),
    Ecdsa(Box<EcdsaKeyPair>),
}

/// An operator's additions to a JWT assertion: the key id, or claims that the token endpoint requires.
#[derive(Default)]
struct Template {
    header: Map<String, Value>,
    claims: Map<String, Value>,
}

impl Assertions {
    /// Reads and checks the settings, and the files that they name. Returns either a source of
    /// ready assertions from a file, or a signer that makes them from a private key.
    ///
    /// Each file must be on the operator's list of allowed files (`allowed_file`), and is read
    /// again whenever it changes (`Watched`).
    pub(super) fn load(settings: Lookup<'_>) -> Result<Self, String> {
        if setting(settings, FILE).is_some() {
            let path = allowed_file(settings, FILE)?;
            return Watched::open(&path, |text| Jwt::parse(text).map(|_| text.to_owned()))
                .map(Self::File);
        }

        // Without a file of ready assertions, they are signed here.
        let name = setting(settings, "sasl.oauthbearer.assertion.algorithm");
        let name = name.as_deref().unwrap_or("RS256");
        let algorithm = ["RS256", "ES256"]
            .into_iter()
            .find(|supported| supported.eq_ignore_ascii_case(name))
            .ok_or_else(|| format!("Unsupported signing algorithm: {name}"))?;

        let passphrase = setting(settings, PASSPHRASE);
        let key_file = allowed_file(settings, KEY_FILE)?;
        let key = Watched::open(&key_file, move |text| {
            Key::read(text, algorithm, passphrase.as_deref())
        })?;

        let template_file = match setting(settings, TEMPLATE) {
            Some(_) => Some(allowed_file(settings, TEMPLATE)?),
            None => None,
        };
        let claims = [
            ("aud", "sasl.oauthbearer.assertion.claim.aud"),
            ("iss", ISSUER),
            ("sub", "sasl.oauthbearer.assertion.claim.sub"),
        ]
        .into_iter()
        .filter_map(|(claim, key)| Some((claim.to_owned(), setting(settings, key)?.into())))
        .collect();

        let seconds = |key: &str, default: u64| {
            number(settings, key, default).map(|seconds| i64::try_from(seconds).unwrap_or(i64::MAX))
        };
        Ok(Self::Signed(Box::new(Signer {
            algorithm,
            key,
            claims,
            template: template_file.map(|path| Watched::open(&path, Template::read)).transpose()?,
            lifetime_s: seconds("sasl.oauthbearer.assertion.claim.exp.seconds", 300)?,
            early_s: seconds("sasl.oauthbearer.assertion.claim.nbf.seconds", 60)?,
            has_id: is_on(settings, "sasl.oauthbearer.assertion.claim.jti.include"),
        })))
    }

    /// The public key and the fixed claims, if assertions are signed here.
    pub(super) fn signer(&self) -> Option<String> {
        let Self::Signed(signer) = self else { return None };
        let key = signer.key.get().ok()?;
        let public = match &*key {
            Key::Rsa(key) => key.public_key().as_ref(),
            Key::Ecdsa(key) => key.public_key().as_ref(),
        };
        Some(format!("{public:?} {:?}", signer.claims))
    }

    /// An assertion for a request at this time.
    pub(super) fn get(&self, now_ms: Millis) -> Result<String, String> {
        match self {
            Self::File(file) => file.get().map(|text| text.as_ref().clone()),
            Self::Signed(signer) => signer.sign(now_ms),
        }
    }
}

impl Signer {
    /// Builds and signs a new assertion. The template overrides the claims of the settings, but not
    /// the algorithm and the times.
    fn sign(&self, now_ms: Millis) -> Result<String, String> {
        let template = self.template.as_ref().map(Watched::get).transpose()?;
        let mut header = Map::new();
        let mut claims = self.claims.clone();
        if let Some(template) = template {
            header.extend(template.header.clone());
            claims.extend(template.claims.clone());
        }

        header.insert("alg".to_owned(), self.algorithm.into());
        header.insert("typ".to_owned(), "JWT".into());
        let now_s = now_ms.div_euclid(1000);
        claims.insert("iat".to_owned(), now_s.into());
        claims.insert("exp".to_owned(), now_s.saturating_add(self.lifetime_s).into());
        claims.insert("nbf".to_owned(), now_s.saturating_sub(self.early_s).into());
        if self.has_id {
            claims.insert("jti".to_owned(), Uuid::random().to_string().into());
        }

        let [header, claims] =
            [header, claims].map(|part| BASE64.encode(Value::Object(part).to_string()));
        let text = format!("{header}.{claims}");
        let signature = self.key.get()?.sign(text.as_bytes())?;
        Ok(format!("{text}.{}", BASE64.encode(signature)))
    }
}

impl Key {
    /// Reads a private key in PEM for signing with `algorithm`, which is `RS256` or `ES256`.
    fn read(text: &str, algorithm: &str, passphrase: Option<&str>) -> Result<Self, String> {
        if passphrase.is_none() && text.contains("ENCRYPTED") {
            return Err(format!("the private key is encrypted, but {PASSPHRASE} is not set"));
        }

        let key = tls::private_key(text, passphrase)?;
        let unfit = |error| format!("the private key cannot be used for {algorithm}: {error}");
        match (algorithm, &key) {
            ("RS256", PrivateKeyDer::Pkcs8(key)) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der())
                .map(|key| Self::Rsa(Box::new(key)))
                .map_err(unfit),
            ("RS256", PrivateKeyDer::Pkcs1(key)) => RsaKeyPair::from_der(key.secret_pkcs1_der())
                .map(|key| Self::Rsa(Box::new(key)))
                .map_err(unfit),
            ("ES256", PrivateKeyDer::Pkcs8(key)) => {
                let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
                let random = SystemRandom::new();
                EcdsaKeyPair::from_pkcs8(kind, key.secret_pkcs8_der(), &random)
                    .map(|key| Self::Ecdsa(Box::new(key)))
                    .map_err(unfit)
            }
            _ => {
                Err("the private key is not PKCS #8: convert it by `openssl pkcs8 -topk8`"
                    .to_owned())
            }
        }
    }

    fn sign(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let random = SystemRandom::new();
        let signed = match self {
            Self::Rsa(key) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &random, text, &mut signature).map(|()| signature)
            }
            Self::Ecdsa(key) => {
                key.sign(&random, text).map(|signature| signature.as_ref().to_vec())
            }
        };
        signed.map_err(|_| "the assertion cannot be signed".to_owned())
    }
}

impl Template {
    /// Reads `{"header": {…}, "payload": {…}}`. Both parts may be missing.
    fn read(text: &str) -> Result<Self, String> {
        let mut parts: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| format!("the template is not valid JSON: {error}"))?;
        Ok(Self {
            header: Self::take_object(&mut parts, "header")?,
            claims: Self::take_object(&mut parts, "payload")?,
        })
    }

    /// Removes the object `name` from the template's `parts`. A missing one counts as empty.
    fn take_object(
        parts: &mut Map<String, Value>,
        name: &str,
    ) -> Result<Map<String, Value>, String> {
        match parts.remove(name) {
            None => Ok(Map::new()),
            Some(Value::Object(part)) => Ok(part),
            Some(_) => Err(format!("the {name} of the template is not an object")),
        }
    }
}
