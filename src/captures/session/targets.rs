//! Prepares the writing of a table: its layout, its topic, and its schemas in the registry.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Session;
use crate::destination::Topic;
use crate::doubts::Doubt;
use crate::events::envelope::{Operation, Record, Source};
use crate::events::layout::{Layout, Misfit};
use crate::failure::{Failure, Result};
use crate::outbox::Address;
use crate::postgres::Oid;
use crate::postgres::catalog::{Column, Table, Types};
use crate::postgres::pgoutput::Relation;
use crate::tables::Binding;
use vltava_client::partitioner::partition_of;
use vltava_metadata::undo;
use vltava_protocol::extensions::header::{OUTDATED, REPAIR};
use vltava_protocol::types::{PartitionId, TopicPartition};

/// How long the catalog is given to show a transaction that the stream has already sent.
const VISIBLE_WITHIN: Duration = Duration::from_secs(10);
/// So many records without a key go to one partition before the next gets its turn.
const STICKY_RECORDS: u32 = 1_024;

/// All that is needed to write the rows of a table.
pub(super) struct Target {
    pub(super) layout: Layout,
    pub(super) topic: Topic,
    batch_bytes_max: usize,
    /// The types of the columns. With them the target can be made again while a query is running.
    pub(super) types: Types,
    /// Whether a row has had a label that the catalog no longer has.
    pub(super) is_outdated: Cell<bool>,
}

impl Target {
    pub(super) fn address(&self, partition: PartitionId) -> Address<'_> {
        Address { topic: &self.layout.topic, partition, batch_bytes_max: self.batch_bytes_max }
    }

    pub(super) fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.topic.partitions) as PartitionId
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.topic.partitions)
            .map(|number| TopicPartition::new(&self.layout.topic, number as PartitionId))
    }
}

impl Session<'_> {
    /// How the stream's changes of a table are written; `None` if it is not chosen.
    pub(super) async fn target(&mut self, oid: Oid) -> Result<Option<Rc<Target>>> {
        if let Some(target) = self.targets.get(&oid) {
            return Ok(target.clone());
        }
        let target = Box::pin(self.new_target(oid)).await?;
        self.targets.insert(oid, target.clone());
        Ok(target)
    }

    async fn new_target(&mut self, oid: Oid) -> Result<Option<Rc<Target>>> {
        let relation = self.relation(oid)?.clone();
        self.await_catalog().await?;
        if self.tables.get(oid).is_none() {
            self.list_tables(None).await?;
        }

        let roots = self.tables.listed.get(&oid).map(|it| it.roots.clone()).unwrap_or_default();
        if self.is_withheld(oid, &relation.schema, &relation.name, &roots)
            || !self.options.chooses(&relation.schema, &relation.name)
        {
            // The table has been given a chosen name since. This makes the next listing read it.
            if self.tables.get(oid).is_some_and(|state| state.is_chosen && state.snapshot.is_none())
            {
                self.tables.change(oid).is_chosen = false;
            }
            return Ok(None);
        }

        let mut present = self.database.table(oid).await?;
        self.catch_up_with(present.as_ref()).await?;
        if let Some(table) = &mut present {
            self.tables.choose_key(self.options, table, &|topic| self.destination.as_copy(topic));
        }
        let topic = self.options.topics.name(&relation.schema, &relation.name);
        let known_key = self.tables.known_key(oid, &topic).unwrap_or_default();
        let mut table = as_in_stream(&relation, present.clone(), known_key);
        self.tables.hidden.apply_to_stream(self.options, &mut table, present.as_ref());

        let target = self.prepare(table).await?;
        self.compare_with_present(&target.layout);
        if self.is_before_snapshots() && self.is_keyed_copy(oid) {
            self.tables.note_earlier_changes(oid);
        }
        Ok(Some(target))
    }

    /// Waits until queries see the stream's transaction, which may have changed the catalog.
    pub(super) async fn await_catalog(&mut self) -> Result<()> {
        let Some(xid) = self.transaction.as_ref().map(|transaction| transaction.begin.xid) else {
            return Ok(());
        };
        let deadline = Instant::now() + VISIBLE_WITHIN;
        // The transaction may wait for this very capture as its synchronous standby, so the wait has a limit.
        while !self.database.visibility().await?.sees(xid) && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Makes the target for rows with the columns of `table`.
    pub(super) async fn prepare(&mut self, table: Table) -> Result<Rc<Target>> {
        let types = self.database.types(table.columns.iter().map(|column| column.type_oid)).await?;
        self.prepare_with_types(table, types).await
    }

    async fn prepare_with_types(&mut self, table: Table, types: Types) -> Result<Rc<Target>> {
        let mut layout = Layout::new(self.options, table, &types)?;
        for column in &layout.omitted {
            self.note_omission(format!("the column {column}, whose type it does not know"));
        }

        let topic = self.open_topic(&layout).await?;
        let batch_bytes_max = self.destination.topic_settings(&layout.topic).await?.batch_bytes_max;

        let compatibility = self.options.compatibility.as_deref();
        if let Some(form) = &mut layout.key_form {
            self.destination
                .register(form, &format!("{}-key", layout.topic), compatibility)
                .await?;
        }
        let subject = format!("{}-value", layout.topic);
        self.destination.register(&mut layout.value_form, &subject, compatibility).await?;
        Ok(Rc::new(Target { layout, topic, batch_bytes_max, types, is_outdated: Cell::new(false) }))
    }

    /// Finds or creates a table's topic, and notes it in the table's state.
    async fn open_topic(&mut self, layout: &Layout) -> Result<Topic> {
        let Layout { table, topic: name, .. } = layout;
        self.destination.check_right(name).await?;
        let bound = self.tables.get(table.oid).and_then(|state| state.topic.as_ref());
        let is_bound = bound.is_some_and(|binding| binding.name == *name);
        let is_first = bound.is_none();
        if !is_bound {
            self.check_rivals(layout)?;
        }

        let keyed = layout.key_form.is_some();
        let topic = match self.destination.topic(name) {
            Some(_) if !keyed && self.destination.is_copy(name) => {
                return Err(Failure::Table(format!(
                    "{} has no key, and its topic {name} needs one. Give it a primary key, or exclude it",
                    table.full_name()
                )));
            }
            Some(topic) => topic,
            // A new topic would lack the earlier rows, and would stand in the way of an undo.
            None if is_bound => {
                let failure =
                    if self.options.tolerates_errors { Failure::Table } else { Failure::Gap };
                return Err(failure(format!(
                    "the topic {name} was deleted. Bring it back with `vltava undo`, exclude its table, \
                     or have it written again with `{}`",
                    self.job.repair_command_for(&table.full_name())
                )));
            }
            None => {
                let creatable = self.options.topics.creatable(name, keyed);
                self.destination.create(&mut self.destination.as_owner(), creatable).await?
            }
        };

        // A topic that `vltava undo` has brought back has all its records, and so is not another one.
        let former_ids = undo::former_ids(&self.job.context.image(), name, topic.id);
        self.tables.follow_restore(table.oid, &former_ids, topic.id);

        // A repair does not read a table without a key again. The records that its topic already has
        // are the capture's own, and so are no reason for a doubt.
        let notes = self.tables.notes.topics().get(name);
        let is_own_history = notes.is_some_and(|notes| notes.id == topic.id && !notes.keyed);
        let has_records = is_first && !is_own_history && self.has_records(name, topic).await?;
        let binding = Binding::of(layout, topic.id);
        self.tables.note_topic((&table.schema, &table.name), &binding);
        self.tables.bind(table.oid, binding, has_records);
        self.follow_partition_count(table.oid, name);
        Ok(topic)
    }

    /// Refuses a table whose name gives the same topic as that of another one. Their keys would mix.
    fn check_rivals(&self, layout: &Layout) -> Result<()> {
        let own_name = layout.table.full_name();
        for (other, _) in self.tables.chosen().filter(|(other, _)| other.oid != layout.table.oid) {
            if self.options.topics.name(&other.schema, &other.name) == layout.topic
                && other.full_name() != own_name
            {
                return Err(Failure::Table(format!(
                    "{own_name} and {} would share the topic {}. Exclude or rename one",
                    other.full_name(),
                    layout.topic
                )));
            }
        }
        Ok(())
    }

    /// Whether a topic has a committed record.
    async fn has_records(&mut self, name: &str, topic: Topic) -> Result<bool> {
        for number in 0..topic.partitions {
            let mut scan =
                self.destination.scan(TopicPartition::new(name, number as PartitionId)).await?;
            while let Some(chunk) = scan.next(&mut self.destination).await? {
                let mut has_record = false;
                chunk.records(|_, _| {
                    has_record = true;
                    ControlFlow::Break(())
                })?;
                if has_record {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Adds the records of an `operation` to the outbox. Returns whether `target` was replaced,
    /// because a required column had to become optional.
    pub(super) async fn write(
        &mut self,
        target: &mut Rc<Target>,
        operation: Operation<'_>,
        source: &Source,
    ) -> Result<bool> {
        let mut is_replaced = false;
        while let Err(misfit) = self.try_write(target, operation, source) {
            let mut table = target.layout.table.clone();
            match misfit {
                Misfit::Null(index) if table.columns[index].is_required => {
                    table.columns[index].is_required = false
                }
                _ => return Err(target.layout.failure(&misfit)),
            }
            *target = Box::pin(self.prepare_with_types(table, target.types.clone())).await?;
            is_replaced = true;
        }
        // The value of an earlier change may have been corrected since. If not, the snapshot meets it.
        let oid = target.layout.table.oid;
        if operation.new_row().is_some_and(|row| target.layout.loses_value(row))
            && (matches!(operation, Operation::Read(_)) || !self.will_read_all_rows(oid))
        {
            self.tables.doubt(oid, Doubt::LostValue);
        }
        Ok(is_replaced)
    }

    fn try_write(
        &mut self,
        target: &Target,
        operation: Operation<'_>,
        source: &Source,
    ) -> Result<(), Misfit> {
        let now = self.job.now();
        let sticky = (self.count / STICKY_RECORDS % target.topic.partitions) as PartitionId;
        // This lets an Iceberg table notice that persons who were erased from it may come back.
        let is_repair = matches!(operation, Operation::Read(_))
            && self.tables.is_read_again(target.layout.table.oid);
        let header_name = is_repair.then_some(REPAIR).or(source.is_outdated.then_some(OUTDATED));
        let own_header = header_name.map(|name| (name, b"true".as_slice()));

        self.encoder.encode(&target.layout, operation, source, now * 1_000, |record| {
            if self.inherited_records > 0 {
                self.inherited_records -= 1;
                return;
            }
            let partition = record.key.map_or(sticky, |key| target.partition_of(key));
            let record = Record { header: record.header.or(own_header), ..record };
            self.outbox.push(&target.address(partition), &record, now);
        })
    }
}

/// Describes a table as it was at the time of the stream's changes. What the stream does not tell is
/// taken from the `present` table, or else from the `known_key` of its last records.
fn as_in_stream(relation: &Relation, present: Option<Table>, known_key: &[String]) -> Table {
    let logs_whole_rows = relation.identity == b'f';
    let flagged = relation.columns.iter().filter(|column| column.is_identity && !logs_whole_rows);
    let identity = Vec::from_iter(flagged.map(|column| column.name.clone()));

    let mut columns = Vec::new();
    for column in &relation.columns {
        let is_same =
            |other: &&Column| other.name == column.name && other.type_oid == column.type_oid;
        let now = present
            .iter()
            .flat_map(|table| &table.columns)
            .find(is_same)
            .cloned()
            .unwrap_or_default();
        columns.push(Column {
            name: column.name.clone(),
            type_oid: column.type_oid,
            modifier: column.modifier,
            is_required: now.is_required || identity.contains(&column.name),
            is_generated: false,
            ..now
        });
    }

    // The stream names the columns of a primary key, but not their order.
    let is_primary = relation.identity == b'd' && !identity.is_empty();
    let fits = |key: &&[String]| {
        if is_primary {
            BTreeSet::from_iter(*key) == BTreeSet::from_iter(&identity)
        } else {
            key.iter().all(|name| columns.iter().any(|column| column.name == *name))
        }
    };
    let candidates =
        present.as_ref().map(|table| table.key.as_slice()).into_iter().chain([known_key]);
    let key = candidates
        .filter(|key| !key.is_empty())
        .find(fits)
        .map_or_else(|| identity.clone(), <[String]>::to_vec);

    Table {
        oid: relation.oid,
        schema: relation.schema.clone(),
        name: relation.name.clone(),
        is_partitioned: present.as_ref().is_some_and(|table| table.is_partitioned),
        ancestors: Vec::new(),
        logs_whole_rows,
        indexes: Vec::new(),
        key,
        is_key_deferrable: present.as_ref().is_some_and(|table| table.is_key_deferrable),
        is_key_strict: present.is_none_or(|table| table.is_key_strict),
        identity,
        columns,
    }
}
