//! The settings of Aiven's plug-in for Azure Blob Storage and Google Cloud Storage. Pure.

use super::settings::{INT_MAX, Unread};
use crate::object_store::Place;
use crate::object_store::azure::{self, Access, Account, Names};
use crate::object_store::gcs::{self, CHUNK_UNIT};
use crate::object_store::tokens::{AzureIdentity, GoogleIdentity};

const CONNECTION_STRING: &str = "storage.azure.connection.string";
const AZURE: Names<'static> = Names {
    account: "storage.azure.account.name",
    key: "storage.azure.account.key",
    sas: "storage.azure.sas.token",
    endpoint: "storage.azure.endpoint.url",
};

/// Reads the settings for Azure Blob Storage. The account comes from a connection string, or from
/// settings of its own, but not from both.
pub(super) fn read_azure(keys: &mut Unread<'_>) -> Result<Place, String> {
    let prefix = keys.prefix;
    let place = keys.bucket("storage.azure.container.name")?;
    let account = match keys.text(CONNECTION_STRING) {
        Some(text) => {
            let mut excluded = [AZURE.account, AZURE.key, AZURE.endpoint].into_iter();
            if let Some(other) = excluded.find(|key| keys.text(key).is_some()) {
                return Err(
                    keys.problem_with(CONNECTION_STRING, &format!("cannot be set with {other}"))
                );
            }
            if keys.text(AZURE.sas).is_some() {
                keys.warn(AZURE.sas, &format!("has no effect beside {CONNECTION_STRING}"));
            }
            Account::from_connection_string(&text).map_err(|why| {
                keys.problem_with(CONNECTION_STRING, &format!("is not valid: {why}"))
            })?
        }
        None => Account::read(&AZURE, &mut |key| keys.text(key))
            .map_err(|why| format!("{prefix}{why}"))?,
    };

    // An identity in Microsoft Entra ID is used only if the account has no key and no SAS token, in
    // which case its access is `Bearer`. Otherwise the identity would be silently ignored.
    let identity = AzureIdentity::parse(prefix, &mut |key| keys.text(key))?;
    if identity.is_set() && account.access != Access::Bearer {
        let why =
            "has an account key or a SAS token, and the settings of an identity too: remove one";
        return Err(keys.problem_with("storage.azure.*", why));
    }
    Ok(Place::Azure(Box::new(azure::Settings { place, account, identity })))
}

/// Reads the settings for Google Cloud Storage.
pub(super) fn read_gcs(keys: &mut Unread<'_>) -> Result<Place, String> {
    let prefix = keys.prefix;
    let url = "storage.gcs.endpoint.url";
    Ok(Place::Gcs(Box::new(gcs::Settings {
        place: keys.bucket("storage.gcs.bucket.name")?,
        endpoint: gcs::endpoint(&format!("{prefix}{url}"), keys.text(url).as_deref())?,
        identity: GoogleIdentity::parse(prefix, &mut |key| keys.text(key))?,
    })))
}

/// Reads the size of an upload's parts, for which each store has its own key and limits.
pub(super) fn read_part_bytes(
    keys: &mut Unread<'_>,
    place: &Place,
) -> Result<Option<usize>, String> {
    let (key, bytes_min) = match place {
        Place::Azure(_) => ("storage.azure.upload.block.size", 100 << 10),
        Place::Gcs(_) => ("storage.gcs.resumable.upload.chunk.size", CHUNK_UNIT as i64),
        Place::Bucket(_) | Place::Directory { .. } => {
            ("storage.s3.multipart.upload.part.size", 5 << 20)
        }
    };
    match keys.number(key, bytes_min..=INT_MAX)?.map(|bytes| bytes as usize) {
        Some(bytes) if matches!(place, Place::Gcs(_)) && !bytes.is_multiple_of(CHUNK_UNIT) => {
            Err(keys.problem_with(key, &format!("must be a multiple of {CHUNK_UNIT}")))
        }
        bytes => Ok(bytes),
    }
}
