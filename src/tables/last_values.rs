//! Shows other parts of the broker which records the rows of a table of last values were made of.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::sleep;

use crate::actor::compute;
use crate::catalog::Catalog;
use crate::columns::leaf::Leaf;
use crate::last::PARTITION_COLUMN;
use crate::mark::Kind;
use crate::stored::{Group, Stored};
use crate::table::Table;
use crate::{Remote, Result};
use vltava_metadata::masks;
use vltava_metadata::tables::{self, Mode};
use vltava_objects::lake::Lake;
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::types::{Offset, PartitionId, TopicId};
use vltava_requests::api::context::Context;
use vltava_schemas::typed::Cell;

/// How often a table is opened before that counts as a failure, and the pause in between.
const ATTEMPTS: usize = 10;
const PAUSE: Duration = Duration::from_millis(200);

/// The columns that are read, in the order in which [`visit_rows`] takes them.
const COLUMNS: [&str; 6] = [
    PARTITION_COLUMN,
    "_kafka.offset",
    "_kafka.key",
    "_kafka.error",
    "_kafka.headers.list.element.key",
    "_kafka.headers.list.element.value",
];

/// The table of last values of a topic. Its writer may not have created it yet.
pub struct LastValues {
    catalog: Catalog<Arc<Context>>,
    topic_id: TopicId,
}

/// A row that is not deleted.
pub struct LiveRow<'a> {
    /// The partition of its record.
    pub partition: PartitionId,
    /// The offset of its record.
    pub offset: Offset,
    /// The key of its record.
    pub key: &'a [u8],
    /// The value of the header that the reader has asked for.
    pub header: Option<&'a [u8]>,
    /// Whether its columns lack a part of the record.
    pub has_error: bool,
}

impl LastValues {
    /// Returns `None` unless the topic has `iceberg.mode=last`. Sends no request.
    pub fn of_topic(context: &Arc<Context>, topic_id: TopicId) -> Result<Option<Self>, String> {
        let image = context.image();
        let mode = image.topics.name(topic_id).and_then(|name| tables::mode(&image, name));
        if mode != Some(Mode::Last) {
            return Ok(None);
        }

        let config = context.config.load();
        if config.iceberg_location().is_empty() {
            return Err("this broker has no iceberg.location".to_owned());
        }
        // The writers' clients are not used, because their connections would end with the caller's thread.
        let lake = Lake::open(config.iceberg_location())?;
        let remote = Remote::from_config(&config)?.map(Arc::new);
        Ok(Some(Self { catalog: Catalog { entries: context.clone(), lake, remote }, topic_id }))
    }

    /// Whether the table may get pseudonyms in place of its records' keys, or not all their headers.
    pub fn has_masked_keys(&self) -> bool {
        let image = self.catalog.entries.image();
        let Some(topic) = image.topics.name(self.topic_id) else { return false };
        tables::masked_tags(&image, topic).next().is_some()
            && masks::settings_of(&image, topic).is_some_and(masks::has_details)
    }

    /// Whether the table has all records before these `ends` of the partitions.
    pub async fn has_reached(&self, ends: &[Offset]) -> Result<bool, String> {
        let table = self.open().await.map_err(|failure| failure.to_string())?;
        let positions = table.map(|table| table.mark.positions).unwrap_or_default();
        let offset_in = |partition| positions.get(&partition).map_or(0, |position| position.offset);
        Ok((0..).zip(ends).all(|(partition, end)| offset_in(partition) >= *end))
    }

    /// Whether a field whose type has changed still has values outside the column of its name.
    pub async fn has_split_column(&self) -> Result<bool, String> {
        let looking = async {
            let Some(table) = self.open().await? else { return Ok(false) };
            table.has_split_column().await
        };
        looking.await.map_err(|failure| failure.to_string())
    }

    /// Calls `visit` with each row that has a key, and with the value of its header `header_name`.
    /// Returns the table's name, or `None` if it does not exist yet.
    ///
    /// The checksum of a file is compared at its end, so the rows count only if this succeeds.
    pub async fn read(
        &self,
        header_name: &str,
        mut visit: impl FnMut(LiveRow<'_>) -> Result<()>,
    ) -> Result<Option<String>, String> {
        self.read_files(header_name, &mut visit).await.map_err(|failure| failure.to_string())
    }

    async fn read_files(
        &self,
        header_name: &str,
        visit: &mut dyn FnMut(LiveRow<'_>) -> Result<()>,
    ) -> Result<Option<String>> {
        let Some(table) = self.open().await? else { return Ok(None) };
        for live in table.all_live_files().await? {
            let deleted = table.deleted(&live).await?;
            let mut stored = Stored::open(&table.folder, &live.file).await?;
            while let Some(group) = stored.next().await? {
                let rows = group.rows.clone();
                let columns = compute(move || COLUMNS.map(|path| column(&group, path))).await?;
                visit_rows(columns, &deleted[rows], header_name, visit)?;
                yield_now().await;
            }
        }
        Ok(Some(table.name))
    }

    /// The writer keeps only its last few metadata files, and this broker's image may name an older one.
    async fn open(&self) -> Result<Option<Table<'_, Arc<Context>>>> {
        for _ in 1..ATTEMPTS {
            match self.open_once().await {
                Ok(table) => return Ok(table),
                Err(_) => sleep(PAUSE).await,
            }
        }
        self.open_once().await
    }

    async fn open_once(&self) -> Result<Option<Table<'_, Arc<Context>>>> {
        let image = self.catalog.entries.image();
        let found = tables::table_of_topic(&image, self.topic_id);
        let Some((name, _)) = found.filter(|(_, entry)| entry.metadata.is_some()) else {
            return Ok(None);
        };

        let table = Table::open(&self.catalog, name).await?;
        if table.mark.kind != Kind::Last {
            return Err(format!("{name} is no table of last values").into());
        }
        Ok(Some(table))
    }
}

fn column(group: &Group, path: &str) -> Result<Leaf> {
    let index = group.schema().columns().iter().position(|it| it.path().string() == path);
    group.column(index.ok_or_else(|| format!("a file lacks the column {path}"))?)
}

/// Visits the rows of a row group with these [`COLUMNS`], except for those that are `deleted`.
fn visit_rows(
    columns: [Result<Leaf>; COLUMNS.len()],
    deleted: &[bool],
    header_name: &str,
    visit: &mut dyn FnMut(LiveRow<'_>) -> Result<()>,
) -> Result<()> {
    let [partitions, offsets, keys, errors, header_names, header_values] = columns;

    // The other columns have one entry for each row, and these two have one for each header.
    let header_values = header_values?;
    let mut headers = vec![None; deleted.len()];
    for ((row, _, name), (_, _, value)) in header_names?.entries().zip(header_values.entries()) {
        let (Cell::Bytes(name), Cell::Bytes(value)) = (name, value) else { continue };
        if deleted.get(row) != Some(&false) {
            continue;
        }
        // With this mark, more than the value was masked. The topic may have had other settings then.
        if *name == *MASKED.as_bytes() && value.starts_with(b"record") {
            return Err("it has rows whose keys or headers are masked".into());
        }
        if *name == *header_name.as_bytes() {
            headers[row] = Some(value);
        }
    }

    let places = partitions?.numbers.into_iter().zip(offsets?.numbers);
    let keys = keys?;
    let errors = errors?;
    for (((row, _, key), (_, _, error)), (partition, offset)) in
        keys.entries().zip(errors.entries()).zip(places)
    {
        if let Cell::Bytes(key) = key
            && deleted.get(row) == Some(&false)
        {
            visit(LiveRow {
                partition: partition as PartitionId,
                offset,
                key: &key,
                header: headers[row].as_deref(),
                has_error: error != Cell::Null,
            })?;
        }
    }
    Ok(())
}
