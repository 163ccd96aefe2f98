//! The store of Iceberg tables. Other programs read it too, so its files are named by their full
//! URLs.

use std::sync::Arc;

use crate::object_store::{Error, RetryPolicy, Store};

/// A store with its address.
#[derive(Clone, Debug)]
pub struct Lake {
    pub store: Store,
    /// The address of its root, without a slash at the end.
    pub url: String,
}

/// An address without its scheme, which programs spell differently.
fn strip_scheme(url: &str) -> &str {
    url.split_once(":/").map_or(url, |(_, path)| path).trim_start_matches('/')
}

impl Lake {
    /// Opens the store at `location`, which is a directory or an address such as
    /// `s3://BUCKET/PREFIX`, with the credentials of the environment. It sends nothing.
    ///
    /// # Errors
    /// The reason why the location or the credentials cannot be used.
    pub fn open(location: &str) -> Result<Self, String> {
        let location = location.trim_end_matches('/');
        let (scheme, place) = location.split_once("://").unwrap_or(("file", location));
        if scheme == "file" {
            let path = place.strip_prefix("file:").unwrap_or(place);
            let root = std::path::absolute(path).map_err(|error| error.to_string())?;
            let url = format!("file://{}", root.display());
            return Ok(Self { store: Store::directory(root, RetryPolicy::NODE), url });
        }

        // Query engines in Java know Azure only as
        // abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX. Translate that to the form `az://`
        // for opening the store. The tables' files keep the original.
        let mut address = location.to_owned();
        let mut account = None;
        if scheme == "abfss"
            && let Some((container, rest)) = place.split_once('@')
        {
            let (_, prefix) = rest.split_once('/').unwrap_or_default();
            address = format!("az://{container}/{prefix}");
            account = rest.split('.').next().map(str::to_owned);
        }

        // The account in the address takes the place of the one in the environment.
        let variables = Arc::new(move |name: &str| match &account {
            Some(account) if name == "AZURE_STORAGE_ACCOUNT" => Some(account.clone()),
            _ => std::env::var(name).ok(),
        });
        Ok(Self {
            store: Store::at_url(&address, variables, RetryPolicy::NODE)?,
            url: location.to_owned(),
        })
    }

    /// The key of a file; none if it is not in this store.
    pub fn key(&self, url: &str) -> Option<String> {
        Some(strip_scheme(url).strip_prefix(strip_scheme(&self.url))?.strip_prefix('/')?.to_owned())
    }

    /// The addresses of the files and the folders in a folder, whose key ends with a slash.
    pub async fn list(&self, key: &str) -> Result<Vec<String>, Error> {
        let page = self.store.list(key).await?;
        let keys = page.objects.into_iter().map(|object| object.key).chain(page.folders);
        Ok(keys.map(|key| format!("{}/{key}", self.url)).collect())
    }
}
