//! `vltava dev --secure`: a node with TLS and one user, for trying out a client's security settings.
//!
//! The certificate authority, the node's certificate and the client's settings are created with the data directory, and
//! kept in it.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use vltava_config::parse_properties;
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;

/// The only user.
const USER: &str = "developer";
/// The name in the node's certificate, by which it recognises its own connections.
const NODE: &str = "vltava-dev";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The files and the user of a secure node.
pub(super) struct Secured {
    /// The path of the client settings file. It may be copied elsewhere together with the CA certificate.
    pub(super) client: PathBuf,
    /// The settings of the node.
    pub(super) settings: Vec<String>,
    /// The user, as `storage format --add-scram` takes it.
    pub(super) user: String,
}

/// Returns the settings and the user of a secure node. The certificates and the password are read
/// from `dir`, or created there if the directory is new.
pub(super) fn prepare(dir: &Path, port: u16, controller_port: u16) -> Result<Secured, Error> {
    std::fs::create_dir_all(dir)
        .map_err(Error::io(format!("{} cannot be created", dir.display())))?;
    let dir = dir.canonicalize().map_err(Error::io(format!("{} cannot be read", dir.display())))?;

    let client = dir.join("client.properties");
    if !client.exists() {
        if dir.join("meta.properties").exists() {
            return Err(Error::Config(format!(
                "{} was made without --secure and has no user: name another directory with --dir",
                dir.display()
            )));
        }
        make_certificates(&dir)?;
        // The client's file is written last, because it marks the directory as complete.
        let password = URL_SAFE_NO_PAD.encode(Uuid::random().as_bytes());
        write_private(&client, &client_settings(&dir, &password))?;
    }

    let password = password_in(&client)?;
    let path = |name: &str| dir.join(name).display().to_string();
    // Clients log in by SCRAM over TLS. The node logs in to its own controller listener with its
    // certificate, so that is a super user too.
    let settings = vec![
        format!("listeners=SASL_SSL://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"),
        "listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SSL".to_owned(),
        "inter.broker.listener.name=SASL_SSL".to_owned(),
        "sasl.enabled.mechanisms=SCRAM-SHA-512".to_owned(),
        "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512".to_owned(),
        format!("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={}", login(&password)),
        "listener.name.controller.ssl.client.auth=required".to_owned(),
        "ssl.keystore.type=PEM".to_owned(),
        format!("ssl.keystore.location={}", path("server.pem")),
        "ssl.truststore.type=PEM".to_owned(),
        format!("ssl.truststore.location={}", path("authority.pem")),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        format!("super.users=User:{USER};User:CN={NODE}"),
    ];
    let user = format!("SCRAM-SHA-512=[name={USER},password={password}]");
    Ok(Secured { client, settings, user })
}

/// The instructions for logging in to the console, based on the client settings file.
pub(super) fn console_login(client: &Path) -> String {
    password_in(client)
        .map(|password| {
            format!("log in to the console as {USER}, with the password {password}\n\n")
        })
        .unwrap_or_default()
}

/// The setting with which a client logs in to the schema registry.
pub(super) fn registry_login(client: &Path) -> String {
    password_in(client)
        .map(|password| format!("\nbasic.auth.user.info={USER}:{password}\n"))
        .unwrap_or_default()
}

fn login(password: &str) -> String {
    format!("{LOGIN_MODULE} required username=\"{USER}\" password=\"{password}\";")
}

fn client_settings(dir: &Path, password: &str) -> String {
    format!(
        "# Settings for any Kafka client. The file that is named below goes with them.\n\
         security.protocol=SASL_SSL\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={}\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={}\n",
        login(password),
        dir.join("authority.pem").display()
    )
}

/// The password in the client's settings, which the node needs too.
fn password_in(client: &Path) -> Result<String, Error> {
    let text =
        std::fs::read(client).map_err(Error::io(format!("{} cannot be read", client.display())))?;
    let properties = parse_properties(&text).map_err(Error::Config)?;
    properties
        .iter()
        .find(|(name, _)| name == "sasl.jaas.config")
        .and_then(|(_, login)| login.split("password=\"").nth(1)?.split('"').next())
        .map(str::to_owned)
        .ok_or_else(|| Error::Config(format!("{} has no password", client.display())))
}

/// Makes an authority and the node's certificate, valid for 127.0.0.1 and localhost.
fn make_certificates(dir: &Path) -> Result<(), Error> {
    let failed =
        |error: rcgen::Error| Error::Config(format!("cannot create a certificate: {error}"));

    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "Vltava development authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority_key = KeyPair::generate().map_err(failed)?;
    let authority_certificate = authority.self_signed(&authority_key).map_err(failed)?;
    let issuer = Issuer::new(authority, authority_key);

    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
    let mut node = CertificateParams::new(names).map_err(failed)?;
    node.distinguished_name.push(DnType::CommonName, NODE);
    node.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(failed)?;
    let certificate = node.signed_by(&key, &issuer).map_err(failed)?;

    write_private(&dir.join("authority.pem"), &authority_certificate.pem())?;
    write_private(&dir.join("server.pem"), &(key.serialize_pem() + &certificate.pem()))
}

/// Writes a file that only its owner may read.
pub(super) fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(Error::io(format!("{} cannot be written", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_stay_with_their_directory() {
        let folder = tempfile::tempdir().expect("a folder");
        let made = prepare(folder.path(), 1, 2).expect("it is made");
        let again = prepare(folder.path(), 1, 2).expect("it is read");
        assert_eq!((&made.user, &made.settings), (&again.user, &again.settings));
        std::fs::remove_file(&made.client).expect("removed");
        std::fs::write(folder.path().join("meta.properties"), "").expect("written");
        assert!(prepare(folder.path(), 1, 2).is_err());
    }
}
