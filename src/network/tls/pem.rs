//! PEM, as people put it into files and settings: on many lines, or on one with spaces, line feeds written as `\n`,
//! with other text around it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::password;
use vltava_protocol::der::{self, Reader};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// A PEM section: its label, and the bytes between its BEGIN and END lines.
pub(super) struct Section<'a> {
    pub(super) label: &'a str,
    pub(super) bytes: Vec<u8>,
    /// OpenSSL's own encryption, older than that of PKCS #8.
    is_encrypted: bool,
}

/// Decodes each `-----BEGIN LABEL-----` … `-----END LABEL-----` section of a text, and ignores what
/// stands between them.
pub(super) fn sections(text: &str) -> Result<Vec<Section<'_>>, String> {
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some((_, from_label)) = rest.split_once(BEGIN) {
        let (label, from_body) = from_label.split_once(DASHES).ok_or("a PEM header has no end")?;
        let end = format!("-----END {label}{DASHES}");
        let (body, behind) = from_body
            .split_once(&end)
            .ok_or_else(|| format!("the PEM section {label} has no end"))?;

        // Headers such as `DEK-Info: …` come first. The data begins on the line after the last one.
        let data = match body.rfind(':') {
            Some(colon) => body[colon..].split_once('\n').map_or("", |(_, data)| data),
            None => body,
        };
        // In a setting, line breaks may be written as escapes, or follow a backslash.
        let data = data.replace("\\n", "").replace("\\r", "");
        let letters: Vec<u8> =
            data.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b'\\').collect();
        let bytes = STANDARD
            .decode(letters)
            .map_err(|_| format!("the PEM section {label} is not base64"))?;

        sections.push(Section {
            label: label.trim(),
            bytes,
            is_encrypted: body.contains("ENCRYPTED"),
        });
        rest = behind;
    }
    Ok(sections)
}

/// The certificates of a text, in their order. There is at least one.
pub(super) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let sections = sections(text)?;
    let certificates: Option<Vec<_>> = sections
        .iter()
        .filter(|section| section.label.ends_with("CERTIFICATE"))
        .map(|section| {
            // A `TRUSTED CERTIFICATE` of OpenSSL has more behind the certificate.
            let certificate = Reader::new(&section.bytes).read(der::SEQUENCE);
            certificate.map(|certificate| CertificateDer::from(certificate.whole.to_vec()))
        })
        .collect();
    match certificates {
        Some(certificates) if certificates.is_empty() => {
            Err("there is no certificate in it".to_owned())
        }
        Some(certificates) => Ok(certificates),
        None => Err("a certificate in it is damaged".to_owned()),
    }
}

/// The private key of a text, which must have exactly one.
pub fn private_key(text: &str, password: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
    let sections = sections(text)?;
    let mut keys = sections.into_iter().filter(|section| section.label.ends_with("PRIVATE KEY"));
    let key = keys.next().ok_or("there is no private key in it")?;
    if keys.next().is_some() {
        return Err("there is more than one private key in it".to_owned());
    }
    if key.is_encrypted && key.label != "ENCRYPTED PRIVATE KEY" {
        return Err("the private key is encrypted in OpenSSL's old way: convert it by `openssl pkcs8 -topk8`".to_owned());
    }

    match key.label {
        "PRIVATE KEY" => Ok(PrivatePkcs8KeyDer::from(key.bytes).into()),
        "RSA PRIVATE KEY" => Ok(PrivatePkcs1KeyDer::from(key.bytes).into()),
        "EC PRIVATE KEY" => Ok(PrivateSec1KeyDer::from(key.bytes).into()),
        "ENCRYPTED PRIVATE KEY" => {
            let password =
                password.ok_or("the private key is encrypted, but ssl.key.password is not set")?;
            let key = password::decrypt_key(&key.bytes, password)?;
            Ok(PrivatePkcs8KeyDer::from(key).into())
        }
        other => Err(format!("a private key of the kind {other} is not supported")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        let text = "-----BEGIN CERTIFICATE-----\nMAMC\nAQc=\n-----END CERTIFICATE-----\n";
        let joined = text.replace('\n', " ");
        let escaped = text.replace('\n', "\\n");
        let windows = text.replace('\n', "\r\n");
        let commented = format!("subject: CN=x\nfriendlyName: größe\n{text}more\n");
        for text in [text, &joined, &escaped, &windows, &commented] {
            let found = certificates(text).expect("it has one");
            assert_eq!(found, [CertificateDer::from(vec![0x30, 3, 2, 1, 7])], "{text}");
        }
        assert_eq!(certificates(&text.repeat(3)).map(|found| found.len()), Ok(3));
        for (text, error) in [
            ("", "there is no certificate in it"),
            ("-----BEGIN CERTIFICATE", "a PEM header has no end"),
            ("-----BEGIN CERTIFICATE-----\nMAMC", "the PEM section CERTIFICATE has no end"),
            (
                "-----BEGIN CERTIFICATE-----\nMA!C\n-----END CERTIFICATE-----",
                "the PEM section CERTIFICATE is not base64",
            ),
            (
                "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----",
                "a certificate in it is damaged",
            ),
        ] {
            assert_eq!(certificates(text), Err(error.to_owned()), "{text}");
        }
        let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: DES-EDE3-CBC,1\n\nAAAA\n-----END RSA PRIVATE KEY-----";
        let error = private_key(old, Some("x")).expect_err("it is encrypted");
        assert!(error.contains("openssl pkcs8 -topk8"), "{error}");
    }
}
