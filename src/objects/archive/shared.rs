//! The objects of diskless topics, in the folder `diskless` beside the remote segments. Their bytes are stored as they
//! are.

use std::ops::Range;

use bytes::Bytes;

use super::{Archive, Error};

/// The names in a folder.
#[derive(Debug, Default)]
pub struct Names {
    pub objects: Vec<String>,
    /// The names of subfolders, without a slash.
    pub folders: Vec<String>,
}

impl Archive {
    fn shared_key(&self, path: &str) -> String {
        format!("{}diskless/{path}", self.0.settings.layout.prefix())
    }

    /// Starts a task on the thread for transfers.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(self.0.worker.spawn(task));
    }

    /// Writes an object.
    pub async fn put_shared(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        let store = self.0.store.clone();
        let key = self.shared_key(path);
        let done = self.0.worker.run(async move { store.put(&key, bytes).await }).await;
        done.map_err(|error| error.about(path))
    }

    /// Reads a whole object of at most `bytes_max`.
    pub async fn get_shared(&self, path: &str, bytes_max: usize) -> Result<Bytes, Error> {
        let store = self.0.store.clone();
        let key = self.shared_key(path);
        let done = self.0.worker.run(async move { store.get(&key, bytes_max).await }).await;
        done.map_err(|error| error.about(path))
    }

    /// Reads exactly the bytes of a range.
    pub async fn get_shared_range(&self, path: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let store = self.0.store.clone();
        let key = self.shared_key(path);
        let done = self.0.worker.run(async move { store.get_range(&key, range).await }).await;
        done.map_err(|error| error.about(path))
    }

    /// The content of a folder, whose path has no slash at its end.
    pub async fn list_shared(&self, path: &str) -> Result<Names, Error> {
        let store = self.0.store.clone();
        let folder = self.shared_key(path) + "/";
        let listing = async move {
            let page = store.list(&folder).await?;
            let name =
                |key: &str| Some(key.strip_prefix(&folder)?.trim_end_matches('/').to_owned());
            Ok(Names {
                objects: page.objects.iter().filter_map(|object| name(&object.key)).collect(),
                folders: page.folders.iter().filter_map(|key| name(key)).collect(),
            })
        };
        self.0.worker.run(listing).await.map_err(|error| error.about(path))
    }

    /// Removes a folder if it is empty, unless the settings forbid deletions.
    pub async fn remove_shared_folder(&self, path: &str) -> Result<(), Error> {
        if !self.0.settings.deletes {
            return Ok(());
        }
        let store = self.0.store.clone();
        let folder = self.shared_key(path);
        self.0.worker.run(async move { store.remove_folder(&folder).await }).await
    }

    /// Deletes objects, unless the settings forbid deletions. Gives their number; an error if any is left.
    pub async fn delete_shared(&self, paths: &[String]) -> Result<usize, Error> {
        if !self.0.settings.deletes {
            return Ok(0);
        }
        let keys: Vec<_> = paths.iter().map(|path| self.shared_key(path)).collect();
        let store = self.0.store.clone();
        let count = keys.len();
        let deleting = async move {
            let failures = store.delete(keys).await;
            failures.into_values().next().map_or(Ok(count), Err)
        };
        self.0.worker.run(deleting).await
    }
}
