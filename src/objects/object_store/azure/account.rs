//! The address of a storage account and its credentials, from settings, variables or a connection string. Pure.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::object_store::http::parameter;
use vltava_network::http::Url;

/// The way in which requests are authorized.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Access {
    /// Requests are signed with the account's key.
    Key { account: String, key: Vec<u8> },
    /// A SAS token, which is added to each query.
    Sas(String),
    /// A bearer token of Microsoft Entra ID.
    Bearer,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// A storage account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Account {
    /// The URL of the blob service, without a query.
    pub(super) url: Url,
    pub(crate) access: Access,
}

/// The names under which an account's values are given.
pub(crate) struct Names<'a> {
    pub(crate) account: &'a str,
    pub(crate) key: &'a str,
    pub(crate) sas: &'a str,
    pub(crate) endpoint: &'a str,
}

const IN_CONNECTION_STRING: Names<'static> = Names {
    account: "AccountName",
    key: "AccountKey",
    sas: "SharedAccessSignature",
    endpoint: "BlobEndpoint",
};

impl Account {
    /// Reads the values of `names`. A key wins over a SAS token. An error begins with one of the names, and quotes no
    /// value.
    pub(crate) fn read(
        names: &Names<'_>,
        value: &mut dyn FnMut(&str) -> Option<String>,
    ) -> Result<Self, String> {
        Self::read_at("https", "core.windows.net", names, value)
    }

    /// Reads a connection string, as Azure's portal shows it. An error quotes no value.
    pub(crate) fn from_connection_string(text: &str) -> Result<Self, String> {
        let mut pairs = Vec::new();
        let parts = text.trim().trim_matches(['"', '\'']).split(';');
        for part in parts.filter(|part| !part.trim().is_empty()) {
            pairs.push(part.split_once('=').ok_or("it must have the form NAME=VALUE;NAME=VALUE")?);
        }

        let mut value = |name: &str| {
            let (_, value) =
                pairs.iter().rfind(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
            let value = value.trim();
            (!value.is_empty()).then(|| value.to_owned())
        };
        if value("UseDevelopmentStorage").is_some() {
            return Err("UseDevelopmentStorage is not supported: give the emulator's AccountName, AccountKey and \
                        BlobEndpoint"
                .to_owned());
        }

        let protocol = value("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
        let suffix = value("EndpointSuffix").unwrap_or_else(|| "core.windows.net".to_owned());
        Self::read_at(&protocol, &suffix, &IN_CONNECTION_STRING, &mut value)
    }

    /// Reads an account's address and its credentials. `value` looks up the settings that `names`
    /// lists. `protocol` and `suffix` make the URL of an account that is given only by its name.
    ///
    /// A key wins over a SAS token. With neither, requests get a bearer token.
    fn read_at(
        protocol: &str,
        suffix: &str,
        names: &Names<'_>,
        value: &mut dyn FnMut(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let [account, key, sas, endpoint] =
            [names.account, names.key, names.sas, names.endpoint].map(value);
        if let Some(name) = &account
            && !name.bytes().all(|byte| byte.is_ascii_alphanumeric())
        {
            return Err(format!("{} must have only letters and digits", names.account));
        }

        let endpoint = endpoint
            .or_else(|| Some(format!("{protocol}://{}.blob.{suffix}", account.as_ref()?)))
            .ok_or_else(|| format!("{} or {} is needed", names.account, names.endpoint))?;
        // Azure's portal shows a SAS token also as a part of the service's URL.
        let (endpoint, query) = endpoint.split_once('?').unwrap_or((&endpoint, ""));
        let url = Url::parse(endpoint).ok_or_else(|| {
            format!(
                "{} must be http(s)://HOST[:PORT], without a user or a password",
                names.endpoint
            )
        })?;

        let access = match (key, sas) {
            (Some(key), _) => Access::Key {
                account: account
                    .ok_or_else(|| format!("{} is needed with {}", names.account, names.key))?,
                key: STANDARD.decode(key).map_err(|_| {
                    format!("{} must be Base64, as Azure shows an account key", names.key)
                })?,
            },
            (None, Some(sas)) => sas_token(&sas, names.sas)?,
            (None, None) if query.is_empty() => Access::Bearer,
            (None, None) => sas_token(query, names.endpoint)?,
        };
        Ok(Self { url, access })
    }
}

/// Checks a SAS token, which may begin with a question mark, or with the URL that it was made for.
fn sas_token(text: &str, name: &str) -> Result<Access, String> {
    let token = text.split_once('?').map_or(text, |(_, token)| token);
    let is_query = token.bytes().all(|byte| byte.is_ascii_graphic() && !b"#\"'<>".contains(&byte));
    if is_query && parameter(token, "sig").is_some() {
        Ok(Access::Sas(token.to_owned()))
    } else {
        Err(format!("{name} must have a SAS token such as sv=…&sig=…, without quotes"))
    }
}
