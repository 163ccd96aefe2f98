//! The store of Iceberg tables. Other programs read it too, so its files go by their whole addresses.

use std::sync::Arc;

use crate::object_store::{Error, RetryPolicy, Store};

/// A store with its address.
#[derive(Clone, Debug)]
pub struct Lake {
    /// The store.
    pub store: Store,
    /// The address of its root, without a slash at the end.
    pub url: String,
}

/// An address without its scheme, which programs spell differently.
fn path_of(url: &str) -> &str {
    url.split_once(":/").map_or(url, |(_, path)| path).trim_start_matches('/')
}

impl Lake {
    /// The store at a directory or an address, with the credentials of the environment. It sends nothing.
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
        // Engines in Java know Azure only as abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX.
        let azure = place.split_once('@').filter(|_| scheme == "abfss");
        let account = azure.and_then(|(_, rest)| rest.split('.').next()).map(str::to_owned);
        let address = azure.map_or(location.to_owned(), |(container, rest)| {
            format!("az://{container}/{}", rest.split_once('/').unwrap_or_default().1)
        });
        let variables = Arc::new(move |name: &str| {
            account.clone().filter(|_| name == "AZURE_STORAGE_ACCOUNT").or(std::env::var(name).ok())
        });
        Ok(Self {
            store: Store::at_url(&address, variables, RetryPolicy::NODE)?,
            url: location.to_owned(),
        })
    }

    /// The key of a file; none if it is not in this store.
    pub fn key(&self, url: &str) -> Option<String> {
        Some(path_of(url).strip_prefix(path_of(&self.url))?.strip_prefix('/')?.to_owned())
    }

    /// The addresses of the files and the folders in a folder, whose key ends with a slash.
    pub async fn list(&self, key: &str) -> Result<Vec<String>, Error> {
        let page = self.store.list(key).await?;
        let keys = page.objects.into_iter().map(|object| object.key).chain(page.folders);
        Ok(keys.map(|key| format!("{}/{key}", self.url)).collect())
    }
}
