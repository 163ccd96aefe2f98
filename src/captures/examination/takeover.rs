//! Examines whether a capture can go on where a connector of Debezium is: with its slot, and with the
//! same keys and values in its topics.

use super::Examiner;
use crate::destination::{Destination, Sample};
use crate::events::form::{Form, split_avro};
use crate::events::layout::Layout;
use crate::events::likeness::{Unlikeness, are_equivalent};
use crate::failure::Result;
use crate::postgres::listing::Published;
use crate::takeover;
use vltava_client::partitioner::partition_of;
use vltava_protocol::captures::ConnectorOffset;
use vltava_protocol::types::{PartitionId, TopicPartition};

/// What differs, as the end of a sentence that begins with "The keys" or "The values".
type Difference = Option<String>;

impl Examiner<'_> {
    /// In a rehearsal the connector still runs, so that its slot and its `offset` move on.
    pub(super) async fn look_at_connector(
        &mut self,
        destination: &mut Destination,
        offset: &ConnectorOffset,
        is_rehearsal: bool,
    ) -> Result<()> {
        let name = &self.options.slot;
        let Some(slot) = self.database.slot(name).await?.filter(|slot| slot.is_usable) else {
            let why = format!("The database has no slot {name} for pgoutput to take over.");
            self.found.obstacles.push(why);
            return Ok(());
        };
        self.found.is_slot_in_use = slot.is_active;
        if slot.is_active && !is_rehearsal {
            self.found.obstacles.push(format!("Somebody still reads the slot {name}."));
        } else if !is_rehearsal && let Err(why) = takeover::start_of(offset, Some(&slot)) {
            self.found.obstacles.push(format!("The connector cannot be taken over: {why}."));
        }

        let format = self.options.value_format;
        if format.fills_source && !format.replaces_nulls {
            self.found.notes.push(
                "A NULL stays null, where Debezium writes the column's default unless its worker says \
                 otherwise. If consumers need that default, add --set \
                 value.converter.replace.null.with.default=true."
                    .to_owned(),
            );
        }

        let mut has_any_topic = false;
        for table in std::mem::take(&mut self.published) {
            has_any_topic |= self.compare_records(destination, &table).await?;
        }
        if !has_any_topic {
            let why = "This cluster has none of the capture's topics, so the connector writes to \
                       other topics, or to another cluster.";
            self.found.obstacles.push(why.to_owned());
        }
        Ok(())
    }

    /// Compares the last records of a table's topic. Returns whether that topic exists.
    async fn compare_records(
        &mut self,
        destination: &mut Destination,
        table: &Published,
    ) -> Result<bool> {
        let layouts = self.layouts_of(table).await?;
        let Some(layout) = layouts.first() else { return Ok(false) };
        let name = &layout.topic;
        let Some(topic) = destination.topic(name) else { return Ok(false) };

        // The newest record with a value shows the table's present columns.
        let mut newest: Option<Sample> = None;
        for number in 0..topic.partitions {
            let partition = TopicPartition::new(name, number as PartitionId);
            let mut samples =
                destination.last_records(&partition, &self.options.topics.prefix).await?;
            samples.retain(|sample| !sample.is_foreign);

            if let Some(key) = samples.iter().rev().find_map(|sample| sample.key.as_deref()) {
                let is_in_place = partition_of(key, topic.partitions) == number;
                if let Some(how) = compare_key(destination, layout, key, is_in_place).await? {
                    self.found.obstacles.push(format!("The keys in {name} {how}."));
                    return Ok(true);
                }
            }
            let with_values = samples.into_iter().filter(|sample| sample.value.is_some());
            newest = newest.into_iter().chain(with_values).max_by_key(|sample| sample.timestamp);
        }

        let Some(value) = newest.and_then(|sample| sample.value) else {
            self.found.notes.push(format!("{name} has no records to compare the capture's with."));
            return Ok(true);
        };
        let mut difference = None;
        for layout in &layouts {
            difference = self.compare_value(destination, layout, &value).await?;
            if difference.is_none() {
                break;
            }
        }
        self.found.obstacles.extend(difference.map(|how| format!("The values in {name} {how}.")));
        Ok(true)
    }

    /// The layouts of a table's records in a snapshot, and in the stream, which has no generated columns.
    async fn layouts_of(&mut self, published: &Published) -> Result<Vec<Layout>> {
        let Some(table) = self.database.table(published.oid).await? else { return Ok(Vec::new()) };
        let in_snapshot = self.options.readable_part(table, Some(published));
        let types = self.database.types(in_snapshot.columns.iter().map(|it| it.type_oid)).await?;

        let mut in_stream = in_snapshot.clone();
        in_stream.columns.retain(|column| !column.is_generated);
        [in_snapshot, in_stream]
            .map(|it| Layout::new(self.options, it, &types))
            .into_iter()
            .collect()
    }

    async fn compare_value(
        &self,
        destination: &Destination,
        layout: &Layout,
        value: &[u8],
    ) -> Result<Difference> {
        let form = &layout.value_form;
        if form.avro_schema().is_some() {
            return compare_avro(destination, form, value, "value").await;
        }
        let compared = match self.options.unwrap {
            Some(_) => form.compare_json(value),
            None => form.compare_json_event(value),
        };
        Ok(compared.err().map(|how| describe(&how, "value")))
    }
}

/// Compares a `key`. `is_in_place` says whether it is in the partition that the capture would choose.
async fn compare_key(
    destination: &Destination,
    layout: &Layout,
    key: &[u8],
    is_in_place: bool,
) -> Result<Difference> {
    let Some(form) = &layout.key_form else {
        return Ok(Some("exist, and the capture would write none".to_owned()));
    };

    if let Some(schema) = form.avro_schema() {
        if let Some(how) = compare_avro(destination, form, key, "key").await? {
            return Ok(Some(how));
        }
        let subject = format!("{}-key", layout.topic);
        let our_id = destination.find_equivalent(&subject, &schema).await?;
        if our_id != split_avro(key).map(|(id, _)| id) {
            return Ok(Some(format!("have another schema id than the subject {subject} gives")));
        }
    } else if let Err(how) = form.compare_json(key) {
        return Ok(Some(describe(&how, "key")));
    } else if !form.could_have_written(key) {
        return Ok(Some(describe(&Unlikeness::OtherFields, "key")));
    }

    let misplaced = "are in other partitions than the capture would choose. The connector has a \
                     partitioner of its own, or has not written since the topic got more partitions";
    Ok((!is_in_place).then(|| misplaced.to_owned()))
}

/// Compares the schema of `bytes` with that of `form`. `part` is `key` or `value`.
async fn compare_avro(
    destination: &Destination,
    form: &Form,
    bytes: &[u8],
    part: &str,
) -> Result<Difference> {
    let Some((id, _)) = split_avro(bytes) else {
        return Ok(Some(format!(
            "are not Avro. Give the connector's converter with --set {part}.converter=…"
        )));
    };
    let Some(theirs) = destination.schema(id).await? else {
        return Ok(Some(format!(
            "have the schema {id}, which this cluster's registry lacks. Import the connector's schemas first"
        )));
    };
    if are_equivalent(&theirs, &form.avro_schema().unwrap_or_default()) {
        return Ok(None);
    }
    Ok(Some(format!("have the schema {id}, and the capture would write another. {AFTER_A_CHANGE}")))
}

const AFTER_A_CHANGE: &str =
    "If the table has changed since its last record, update a row, and try again";

fn describe(unlikeness: &Unlikeness, part: &str) -> String {
    let converter = format!("{part}.converter");
    match unlikeness {
        Unlikeness::NoJson => {
            format!("are not JSON. Give the worker's converter with --set {converter}=…")
        }
        Unlikeness::HasSchema => format!("have schemas. Add --set {converter}.schemas.enable=true"),
        Unlikeness::LacksSchema => {
            format!("have no schemas. Add --set {converter}.schemas.enable=false")
        }
        Unlikeness::OtherFields => format!(
            "have other fields or types than the capture would write. Give it all settings of the \
             worker's {converter}. {AFTER_A_CHANGE}"
        ),
    }
}
