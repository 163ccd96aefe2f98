//! Hands the properties of a dropped table, such as the expiry of its rows, to its topic's next table.
//!
//! Between the two tables they are in the file `dropped/TOPIC_ID.json` of the store, because the
//! operator removes the folder of the dropped table.

use crate::Result;
use crate::catalog::{Catalog, Entries};
use crate::erasure::has_unnoted_erasure;
use crate::folder::Folder;
use crate::iceberg::metadata::{Metadata, Properties};
use crate::orders::is_fixed;
use vltava_protocol::json::encode;
use vltava_protocol::tables::{ERASED_ROWS_RETURN, Entry};
use vltava_protocol::types::TopicId;

impl<E: Entries> Catalog<E> {
    /// Keeps the properties of the table `name` for its topic's next table, or only lists them unless
    /// `executes` is set. Returns the report for the operator.
    pub(crate) async fn keep_properties(&self, name: &str, executes: bool) -> Result<String> {
        // The table is not opened, since many a table is dropped because it fails those checks.
        let entry = self.settled_entry(name).await?;
        if entry.metadata.is_none() {
            return Ok(String::new());
        }
        let Some(Metadata { mut properties, .. }) = self.last_metadata(name, &entry).await? else {
            return Ok("A new table would begin without its properties, such as \
                       vltava.retention.days, since its metadata is gone or damaged.\n"
                .to_owned());
        };

        let mut report = String::new();
        if has_unnoted_erasure(&properties) {
            report += &format!("{ERASED_ROWS_RETURN}\n");
        }
        // Properties such as `write.data.path` name the places of the dropped table's files.
        properties.retain(|name, _| !is_fixed(name) && !name.ends_with(".path"));
        for (name, value) in &properties {
            report +=
                &format!("A new table of {} keeps the property {name}={value}.\n", entry.topic);
        }

        if executes && properties.is_empty() {
            self.forget_kept_properties(&[entry.topic_id]).await?;
        } else if executes {
            self.dropped().put(&self.kept_url(entry.topic_id), encode(&properties)).await?;
        }
        Ok(report)
    }

    /// The metadata of a table; `None` if the store or the catalog answers that it has none to read.
    async fn last_metadata(&self, name: &str, entry: &Entry) -> Result<Option<Metadata>> {
        if let Some(remote) = self.remote_of(entry)? {
            return remote.load(name).await;
        }
        let file = self.folder(entry).find(entry.metadata.as_deref().unwrap_or_default()).await?;
        Ok(file.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Reads the properties that a dropped table has left to the topic with these ids, the newest first.
    pub(crate) async fn kept_properties(&self, topic_ids: &[TopicId]) -> Result<Properties> {
        for topic_id in topic_ids {
            if let Some(json) = self.dropped().find(&self.kept_url(*topic_id)).await? {
                return Ok(serde_json::from_slice(&json)?);
            }
        }
        Ok(Properties::new())
    }

    /// Deletes what [`Self::kept_properties`] reads.
    pub(crate) async fn forget_kept_properties(&self, topic_ids: &[TopicId]) -> Result<()> {
        self.dropped().delete(topic_ids.iter().map(|id| self.kept_url(*id))).await
    }

    fn dropped(&self) -> Folder {
        Folder { lake: self.lake.clone(), url: format!("{}/dropped", self.lake.url) }
    }

    fn kept_url(&self, topic_id: TopicId) -> String {
        format!("{}/{topic_id}.json", self.dropped().url)
    }
}
