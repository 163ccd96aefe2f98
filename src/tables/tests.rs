//! Tables in a store in memory, without a cluster. `tests/clients/test_tables.py` has the real readers.

use std::cell::{Cell as Shared, RefCell};
use std::collections::BTreeSet;

use tokio::sync::Semaphore;

use crate::Result;
use crate::catalog::{Catalog, Entries};
use crate::columns::layout::Layout;
use crate::columns::plan::Plan;
use crate::commit::{Change, Moment};
use crate::erasure::Erasure;
use crate::iceberg::manifest::read_list;
use crate::mark::{Kind, Position};
use crate::retention::{DAYS, expiry_times};
use crate::rows::Rows;
use crate::table::{DAY_MS, Table};
use crate::testing::read_table;
use vltava_client::consumer::Chunk;
use vltava_objects::lake::Lake;
use vltava_objects::object_store::Memory;
use vltava_protocol::clock::Clock;
use vltava_protocol::extensions::header::REPAIR;
use vltava_protocol::tables::Entry;
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition};
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};
use vltava_schemas::typed::{Cell, Member, Scalar, Shape};
use vltava_schemas::{Format, Schema, Strictness};

const MINUTE: Millis = 60_000;
const HOUR: Millis = 60 * MINUTE;
const RECORDS: Offset = 3;

impl Entries for RefCell<Entry> {
    fn get(&self, _: &str) -> Option<Entry> {
        Some(self.borrow().clone())
    }

    async fn swap(&self, name: &str, before: Option<&Entry>, after: &Entry) -> Result<()> {
        if self.get(name).as_ref() != before {
            return Err("it has changed".into());
        }
        self.replace(after.clone());
        Ok(())
    }
}

type Open<'a> = Table<'a, RefCell<Entry>>;

struct Site {
    memory: Memory,
    catalog: Catalog<RefCell<Entry>>,
    now: Shared<Millis>,
}

impl Site {
    fn new() -> Self {
        let entry = Entry {
            topic: "t".to_owned(),
            topic_id: TopicId::ONE,
            folder: "s3://a-bucket-of-the-company/lake/kafka/t/0123456789abcdef".to_owned(),
            is_external: false,
            metadata: None,
            claimed: None,
            lacking: Default::default(),
        };
        Self::from_store(Memory::new(Clock::System), entry)
    }

    fn from_store(memory: Memory, entry: Entry) -> Self {
        let lake =
            Lake { store: memory.store(), url: "s3://a-bucket-of-the-company/lake".to_owned() };
        let catalog = Catalog { entries: entry.into(), lake, remote: None };
        Self { memory, catalog, now: 1_800_000_000_000.into() }
    }

    fn moment(&self) -> Moment {
        Moment { now: self.now.get(), expiry: Some(self.now.get()) }
    }

    async fn open(&self) -> Open<'_> {
        Table::begin(&self.catalog, "t", Kind::Daily, &[], self.now.get()).await.unwrap()
    }

    /// Uploads a file with the next records.
    async fn file(&self, table: &Open<'_>) -> Change {
        let mut mark = table.mark.clone();
        let position = mark.positions.entry(0).or_default();
        let mut batch = BatchBuilder::new().base_offset(position.offset);
        for offset in position.offset..position.offset + RECORDS {
            batch.append(self.now.get(), Some(b"key"), Some(offset.to_string().as_bytes()));
        }
        let chunk = Chunk::new(TopicPartition::new("t", 0), position.offset, batch.build());
        let mut rows = Rows::new(table.layout.clone(), table.mark.kind, None, self.now.get());
        rows.erased = table.read_erased(&[]).await.unwrap();
        assert_eq!(rows.add(&chunk, Offset::MAX, position).unwrap(), None);
        mark.follow_refill(false);
        let mut file = rows.file.unwrap();
        let mut upload = None;
        table.folder.upload(&mut upload, mark.sequence, &mut file).await.unwrap();
        let added =
            vec![upload.unwrap().finish(file).await.unwrap().in_day(table.day(rows.written))];
        Change { operation: "append", mark, layout: rows.layout, added, ..table.no_change() }
    }

    /// Commits keys with their values to a table of last values. Returns the offsets of its rows.
    async fn put(
        &self,
        table: &mut Open<'_>,
        is_repair: bool,
        records: &[(&str, &str)],
    ) -> Vec<Offset> {
        let mut mark = table.mark.clone();
        let position = mark.positions.entry(0).or_default();
        let mut batch = BatchBuilder::new().base_offset(position.offset);
        let header = RecordHeader { key: REPAIR.as_bytes(), value: None };
        for (key, value) in records {
            let headers = is_repair.then_some(header);
            batch.append_with_headers(
                0,
                Some(key.as_bytes()),
                Some(value.as_bytes()),
                headers.into_iter(),
            );
        }
        let chunk = Chunk::new(TopicPartition::new("t", 0), position.offset, batch.build());
        let mut rows = Rows::new(table.layout.clone(), Kind::Last, None, 0);
        rows.erased = table.read_erased(&[]).await.unwrap();
        assert_eq!(rows.add(&chunk, Offset::MAX, position).unwrap(), None);
        let mut file = rows.file.unwrap();
        let mut upload = None;
        table.folder.upload(&mut upload, mark.sequence, &mut file).await.unwrap();
        let added = vec![upload.unwrap().finish(file).await.unwrap().in_day(table.day(0))];
        let mut change =
            Change { operation: "append", mark, layout: rows.layout, added, ..table.no_change() };
        table.delete_replaced(rows.keys, &mut change).await.unwrap();
        table.commit(&change, self.moment()).await.unwrap();
        let rows = read_table(&self.catalog.lake, &table.entry).await.unwrap();
        Vec::from_iter(rows.iter().map(|(_, offset, _)| *offset))
    }

    /// Takes a turn in each of so many minutes.
    async fn turns(&self, table: &mut Open<'_>, minutes: usize, retention_ms: Millis) {
        for _ in 0..minutes {
            self.now.set(self.now.get() + MINUTE);
            table.commit(&self.file(table).await, self.moment()).await.unwrap();
            table.merge(&Semaphore::new(1), &mut BTreeSet::new(), || self.moment()).await.unwrap();
            table.expire(retention_ms, self.moment()).await.unwrap();
        }
    }

    async fn assert_has(&self, turns: usize) {
        let rows = read_table(&self.catalog.lake, &self.open().await.entry).await.unwrap();
        let offsets = 0..turns as Offset * RECORDS;
        assert_eq!(rows, Vec::from_iter(offsets.map(|it| (0, it, Some(it.to_string().into())))));
    }

    fn keys(&self, part: &str) -> Vec<String> {
        self.memory.keys().into_iter().filter(|key| key.contains(part)).collect()
    }
}

/// `TABLE_HOURS=168` takes a week. The figures level off once the first snapshots expire.
#[tokio::test]
async fn a_slow_topic_keeps_few_files_and_little_metadata() {
    let hours = std::env::var("TABLE_HOURS").map_or(3, |it| it.parse().unwrap());
    let site = Site::new();
    let mut table = site.open().await;
    let mut most = (0, 0);
    for _ in 0..hours * 60 {
        site.turns(&mut table, 1, HOUR).await;
        let bytes =
            site.keys("/metadata/").iter().map(|it| site.memory.object(it).unwrap().len()).sum();
        most = (site.keys("/data/").len().max(most.0), usize::max(bytes, most.1));
    }
    let living = table.metadata.current().unwrap().figure("total-data-files").unwrap();
    println!(
        "{living} files in the table; the most data files and bytes of metadata in the store: {most:?}"
    );
    assert!(living <= 28 && most.0 <= 200 && most.1 < 1_000_000);
    site.assert_has(hours * 60).await;
}

#[tokio::test]
async fn the_files_of_a_lost_commit_go_and_those_of_strangers_stay() {
    let site = Site::new();
    let mut table = site.open().await;
    let mut deposed = site.open().await;
    site.turns(&mut table, 1, MINUTE).await;
    let before = BTreeSet::from_iter(site.memory.keys());
    assert!(deposed.commit(&site.file(&deposed).await, site.moment()).await.is_err());
    let orphans = &BTreeSet::from_iter(site.memory.keys()) - &before;
    assert_eq!(orphans.len(), 4, "data, manifest, list and metadata");
    for url in [table.folder.data(0) + "spark.parquet", table.folder.metadata() + "spark.avro"] {
        table.folder.put(&url, "not committed yet").await.unwrap();
    }
    site.turns(&mut table, 6, MINUTE).await;
    assert!(site.memory.keys().iter().all(|key| !orphans.contains(key)));
    assert_eq!(site.keys("spark").len(), 2);
    site.assert_has(7).await;
}

#[tokio::test]
async fn a_table_that_is_emptied_for_a_mask_keeps_no_file_and_fills_again() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 12, HOUR).await;
    assert!(table.can_be_refilled(false) && !table.can_be_refilled(true));

    table.empty(Moment { expiry: None, ..site.moment() }).await.unwrap();
    site.assert_has(12).await;
    table.empty(site.moment()).await.unwrap();
    assert_eq!(site.keys("/data/"), Vec::<String>::new());
    assert_eq!((table.metadata.snapshots.len(), table.rows()), (1, Some(0)));

    site.turns(&mut table, 3, MINUTE).await;
    site.assert_has(3).await;
    // A second mask during the refill must not lower its goal.
    table.empty(site.moment()).await.unwrap();
    site.turns(&mut table, 11, MINUTE).await;
    assert_eq!(site.open().await.mark.offsets_to_refill(), RECORDS);
    site.turns(&mut table, 1, MINUTE).await;
    assert!(site.open().await.mark.refill_ends.is_empty());
    table.metadata.properties.insert(crate::erasure::ERASED_AT.to_owned(), "1".to_owned());
    assert!(!table.can_be_refilled(false));
}

#[tokio::test]
async fn erased_rows_do_not_return_when_a_table_is_filled_again() {
    let site = Site::new();
    let mut table = site.open().await;
    let began = site.now.get();
    site.turns(&mut table, 2, HOUR).await;
    let mut erasure = Erasure::new(&["value".to_owned()], &["4".to_owned()], false, true).unwrap();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(3_600);
    erasure.advance(&mut table, deadline, || site.moment()).await.unwrap().unwrap();
    assert!(table.can_be_refilled(false));

    // With other timestamps the records are others, as after an unclean election.
    for (first_time, wanted) in [(began, &[0, 1, 2, 3, 5][..]), (began + HOUR, &[0, 1, 2, 3, 4, 5])]
    {
        table.empty(site.moment()).await.unwrap();
        site.now.set(first_time);
        site.turns(&mut table, 2, HOUR).await;
        let rows = read_table(&site.catalog.lake, &table.entry).await.unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|(_, offset, _)| *offset)), wanted);
    }
}

#[tokio::test]
async fn only_a_real_change_gives_an_erased_key_a_row_again() {
    let site = Site::new();
    let mut table = Table::begin(&site.catalog, "t", Kind::Last, &[], 0).await.unwrap();
    site.put(&mut table, false, &[("1", "ann"), ("2", "ann"), ("2", "bob")]).await;
    let mut erasure =
        Erasure::new(&["value".to_owned()], &["ann".to_owned()], false, true).unwrap();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(3_600);
    erasure.advance(&mut table, deadline, || site.moment()).await.unwrap().unwrap();

    assert_eq!(site.put(&mut table, true, &[("1", "ann"), ("2", "bob")]).await, [4]);
    assert_eq!(site.put(&mut table, false, &[("1", "eve")]).await, [4, 5]);
    assert_eq!(site.put(&mut table, true, &[("1", "eva")]).await, [4, 6]);
    assert_eq!(table.mark.stale, None);
}

#[tokio::test]
async fn nothing_is_deleted_while_deletions_are_paused_or_a_snapshot_cannot_be_read() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 20, HOUR).await;
    let before = site.memory.keys();
    table.expire(MINUTE, Moment { expiry: None, ..site.moment() }).await.unwrap();
    assert_eq!(site.memory.keys(), before);
    let key = site.catalog.lake.key(&table.metadata.history()[2].manifest_list).unwrap();
    let whole = site.memory.object(&key).unwrap();
    let is_valid = |end: &usize| read_list(&whole[..*end]).is_ok();
    let [header] = Vec::from_iter((0..whole.len()).filter(is_valid))[..] else {
        panic!("one block")
    };
    site.memory.set_object(&key, Some(whole.slice(..header)));
    let files = site.keys("/data/").len();
    assert!(table.expire(5 * MINUTE, site.moment()).await.is_err());
    assert_eq!(site.keys("/data/").len(), files);
    site.memory.set_object(&key, Some(whole));
    site.open().await.sweep().await.unwrap();
    assert_eq!(site.keys("/data/").len(), files - 16);
    site.assert_has(20).await;
}

#[tokio::test]
async fn a_copy_of_the_cluster_leaves_a_table_alone_that_has_gone_on() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 2, HOUR).await;
    let copy = Site::from_store(site.memory.clone(), table.entry.clone());
    for turns in [1, 10] {
        site.turns(&mut table, turns, HOUR).await;
        let refusal = Table::open(&copy.catalog, "t").await.err().unwrap().to_string();
        assert!(refusal.ends_with(table.entry.metadata.as_ref().unwrap()), "{refusal}");
    }
}

#[tokio::test]
async fn a_cluster_that_stopped_before_its_hint_can_go_on_from_the_commit_of_its_copy() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 2, HOUR).await;
    let copy = Site::from_store(site.memory.clone(), table.entry.clone());
    let key = &site.keys("version-hint")[0];
    let hint = site.memory.object(key);
    site.turns(&mut table, 1, HOUR).await;
    site.memory.set_object(key, hint);
    let mut other = copy.open().await;
    other.commit(&other.no_change(), copy.moment()).await.unwrap();
    assert_eq!(other.mark.sequence, table.mark.sequence);
    let refusal = Table::open(&site.catalog, "t").await.err().unwrap().to_string();
    assert!(refusal.ends_with(other.entry.metadata.as_ref().unwrap()), "{refusal}");
    site.catalog.entries.replace(other.entry);
    site.turns(&mut site.open().await, 2, HOUR).await;
    site.assert_has(4).await;
}

#[tokio::test]
async fn a_hint_that_has_missed_the_last_commit_is_written_again() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 1, HOUR).await;
    let key = &site.keys("version-hint")[0];
    let earlier = site.memory.object(key);
    site.turns(&mut table, 1, HOUR).await;
    let current = site.memory.object(key);
    for hint in [earlier, None] {
        site.memory.set_object(key, hint);
        site.open().await;
        assert_eq!(site.memory.object(key), current);
    }
}

#[tokio::test]
async fn a_damaged_file_is_never_merged_and_holds_up_no_others() {
    let site = Site::new();
    let mut table = site.open().await;
    site.turns(&mut table, 7, HOUR).await;
    let key = site.keys("/data/").remove(0);
    let mut bytes = site.memory.object(&key).unwrap().to_vec();
    let at = bytes.windows(3).position(|it| it == b"key").unwrap();
    bytes[at] = b'h';
    site.memory.set_object(&key, Some(bytes.into()));
    let mut damaged = BTreeSet::new();
    for works in [false, true] {
        table.commit(&site.file(&table).await, site.moment()).await.unwrap();
        let merged = table.merge(&Semaphore::new(1), &mut damaged, || site.moment()).await;
        assert_eq!(merged.is_ok(), works);
    }
    assert!(damaged.len() == 1 && damaged.iter().all(|url| url.ends_with(&key)));
    assert_eq!(table.metadata.current().unwrap().figure("total-data-files"), Some(2));
}

#[tokio::test]
async fn a_full_manifest_stays_and_a_new_one_begins() {
    let site = Site::new();
    let mut table = site.open().await;
    for _ in 0..128 {
        table.commit(&site.file(&table).await, site.moment()).await.unwrap();
    }
    site.turns(&mut table, 9, MINUTE).await;
    let manifests = table.manifests().await.unwrap();
    assert_eq!(Vec::from_iter(manifests.iter().map(|it| it.live_file_count())), [2, 128]);
    site.assert_has(137).await;
}

/// `TABLE_DAYS=365 TABLE_TURNS=24` takes a year with so many commits a day.
#[tokio::test]
async fn old_days_share_manifests_and_their_files_go_after_the_retention() {
    let number = |name, usual: usize| std::env::var(name).map_or(usual, |it| it.parse().unwrap());
    let days = number("TABLE_DAYS", 20);
    let turns = number("TABLE_TURNS", 3);
    let mut work = Vec::new();
    let site = Site::new();
    let mut table = site.open().await;
    for _ in 0..days {
        site.now.set((site.now.get() / DAY_MS + 1) * DAY_MS);
        let before = (site.memory.requests(), site.memory.moved_bytes());
        site.turns(&mut table, turns, HOUR).await;
        work.push([
            (site.memory.requests() - before.0) as usize,
            site.memory.moved_bytes() - before.1,
        ]);
    }
    for (at, unit) in ["requests", "bytes"].into_iter().enumerate() {
        let [early, late] = [1, days - 8]
            .map(|first| work[first..][..8].iter().map(|it| it[at]).sum::<usize>() / 8 / turns);
        println!("{unit} for a commit: {early} in the first days, {late} in the last");
        assert!(late <= 2 * early);
    }
    let mut files = Vec::new();
    for manifest in table.manifests().await.unwrap() {
        files.extend(table.files(&manifest).await.unwrap());
    }
    let daily = files.iter().filter(|it| it.data_file.day() == table.day(site.now.get())).count();
    println!("one day has {daily} of {} files", files.len());
    assert_eq!(daily * days, files.len());
    site.assert_has(days * turns).await;
    assert!(table.manifests().await.unwrap().len() <= 7 * (days.ilog(8) as usize + 1));
    let change =
        Change { properties: [(DAYS.to_owned(), "9".to_owned())].into(), ..table.no_change() };
    table.commit(&change, site.moment()).await.unwrap();
    table.drop_old_days(Moment { expiry: None, ..site.moment() }).await.unwrap();
    site.assert_has(days * turns).await;
    table.drop_old_days(site.moment()).await.unwrap();
    while let Some(due) = table.expiry_due(HOUR) {
        site.now.set(due.max(site.now.get()));
        table.expire(HOUR, site.moment()).await.unwrap();
    }
    let rows = read_table(&site.catalog.lake, &table.entry).await.unwrap();
    assert_eq!(rows[0].1, ((days - 10) * turns) as Offset * RECORDS);
    assert_eq!(
        (site.keys("/data/").len(), rows.len()),
        (10 * daily, 10 * turns * RECORDS as usize)
    );
}

#[test]
fn branches_and_tags_hold_their_snapshots_for_their_own_times() {
    let snapshots = (1..=6).map(|id| {
        serde_json::json!({
            "snapshot-id": id, "parent-snapshot-id": id - 1, "timestamp-ms": id,
            "sequence-number": id, "manifest-list": "", "summary": {},
        })
    });
    let metadata = serde_json::json!({
        "current-snapshot-id": 6,
        "snapshots": Vec::from_iter(snapshots),
        "refs": {
            "main": {"snapshot-id": 6, "type": "branch", "max-snapshot-age-ms": 100},
            "audit": {"snapshot-id": 4, "type": "branch", "min-snapshots-to-keep": 2},
            "release": {"snapshot-id": 1, "type": "tag", "max-ref-age-ms": 500},
        },
    });
    let metadata = serde_json::from_value(metadata).unwrap();
    let found = expiry_times(&metadata, 10).unwrap().snapshots;
    assert_eq!(
        Vec::from_iter(found.iter().map(|(it, end)| (it.snapshot_id, *end))),
        [(2, 103), (5, 106), (1, 501)]
    );
}

/// The columns of the fields of the last of these versions of a message, which numbers them by their position.
fn columns_after(message: &str, versions: &[&str], is_of_0_3_0: bool) -> String {
    let messages = Vec::from_iter(versions.iter().map(|names| (message, *names)));
    columns_of_last(Layout::default(), &messages, is_of_0_3_0)
}

/// Like [`columns_after`], for messages with names of their own, and a table that has `layout`.
fn columns_of_last(mut layout: Layout, messages: &[(&str, &str)], is_of_0_3_0: bool) -> String {
    let mut sources = Default::default();
    for (message, names) in messages {
        let fields = (1..).zip(names.split(' ')).map(|(at, name)| format!("string {name} = {at};"));
        let text =
            format!("syntax = \"proto3\"; message {message} {{ {} }}", String::from_iter(fields));
        let schema = Schema::parse(Format::Protobuf, &text, &[], Strictness::Lenient).unwrap();
        let Shape::Struct(members) = schema.decoding(&[0], true).unwrap().shape else {
            panic!("a struct")
        };
        layout
            .keys
            .values_mut()
            .for_each(|keys| keys.retain(|it| !is_of_0_3_0 || !it.contains('.')));
        (layout, sources) = layout.with(&members).unwrap();
    }
    let used = layout.schema.fields.iter().filter_map(|it| Some((sources.get(&it.id)?, &*it.name)));
    Vec::from_iter(BTreeSet::from_iter(used).into_iter().map(|it| it.1)).join(" ")
}

#[test]
fn a_number_of_protobuf_finds_only_a_field_that_was_renamed() {
    for is_old in [false, true] {
        assert_eq!(
            columns_after("M", &["name phone email", "name email fax"], is_old),
            "name email fax"
        );
        assert_eq!(columns_after("M", &["name phone", "name", "name fax"], is_old), "name fax");
        assert_eq!(columns_after("Value", &["name phone", "name fax"], is_old), "name fax");
        assert_eq!(columns_after("M", &["name phone", "name mobile"], is_old), "name phone");
        assert_eq!(columns_after("M", &["ID id", "ID id"], is_old), "ID_2 id");
    }
}

#[test]
fn messages_of_protobuf_share_the_column_of_a_field_with_the_same_name() {
    let columns = |messages: &[_]| columns_of_last(Layout::default(), messages, false);
    let created = ("Created", "order item");
    let paid = ("Paid", "amount order");

    assert_eq!(columns(&[created, paid]), "amount order");
    assert_eq!(columns(&[created, paid, created]), "order item");
    // Each message still has its own numbers, by which a renamed field is found.
    assert_eq!(columns(&[created, paid, ("Paid", "sum order")]), "amount order");
    assert_eq!(columns(&[created, paid, ("Paid", "order sum")]), "order sum");
    assert_eq!(columns(&[created, ("Paid", "order amount")]), "order amount");
}

#[test]
fn a_message_keeps_the_column_that_an_earlier_release_has_given_it() {
    // Up to 0.4.0, the second message has got a column of its own.
    let member = |key: &str| Member {
        keys: vec![key.to_owned()],
        ..Member::named("order", Shape::Scalar(Scalar::String))
    };
    let (layout, _) = Layout::default().with(&[member("Created.order")]).unwrap();
    let (layout, _) = layout.with(&[member("Paid.order")]).unwrap();

    assert_eq!(columns_of_last(layout.clone(), &[("Paid", "order")], false), "order_2");
    assert_eq!(columns_of_last(layout, &[("Shipped", "order")], false), "order");
}

#[test]
fn a_position_goes_back_to_where_the_log_has_other_records() {
    let after = |epoch, end| {
        let mut position = Position { offset: 20, epoch: Some((5, 12)), ..Position::default() };
        (position.diverge(epoch, end), position.offset)
    };
    assert_eq!([after(5, 15), after(4, 10), after(4, 30)], [(5, 15), (10, 10), (0, 12)]);
}

#[test]
fn a_field_keeps_its_column_while_its_type_fits() {
    let mut layout = Layout::default();
    let mut place = |name: &str, scalar| {
        let sources;
        (layout, sources) = layout.with(&[Member::named(name, Shape::Scalar(scalar))]).unwrap();
        let field = layout.schema.fields.iter().find(|it| sources.contains_key(&it.id)).unwrap();
        format!("{} {:?}", field.name, field.kind.scalar().unwrap())
    };
    assert_eq!(place("a", Scalar::Int), "a Int");
    assert_eq!(place("a", Scalar::Long), "a Long");
    assert_eq!(place("a", Scalar::Double), "a_2 Double");
    assert_eq!(place("a", Scalar::Int), "a Long");
    assert_eq!(place("A", Scalar::Int), "A_3 Int");
    assert_eq!(place("a.2", Scalar::Double), "a_2_2 Double");
}

#[test]
fn few_bytes_cannot_ask_for_endless_columns_or_nulls() {
    let parse = |text: &str| Schema::parse(Format::Avro, text, &[], Strictness::Lenient).unwrap();
    let doubled =
        (1..14).fold(r#"{"type": "fixed", "name": "R0", "size": 0}"#.to_owned(), |inner, n| {
            let fields = format!(
                r#"{{"name": "a", "type": {inner}}}, {{"name": "b", "type": "R{}"}}"#,
                n - 1
            );
            format!(r#"{{"type": "record", "name": "R{n}", "fields": [{fields}]}}"#)
        });
    assert!(parse(&doubled).decoding(&[], true).is_err());
    let nulls = parse(r#"{"type": "array", "items": "null"}"#);
    assert!(nulls.cell(&nulls.decoding(&[], true).unwrap(), b"\xfe\xff\xff\xff\x0f\x00").is_err());
    let wide = (0..100).map(|n| Member::named(&n.to_string(), Shape::Json)).collect();
    let list = Member::named("list", Shape::List(Shape::Struct(wide).into()));
    let (layout, sources) = Layout::default().with(&[list]).unwrap();
    let row = Cell::Items(vec![Cell::Items(vec![Cell::Null; 1_000])]);
    assert_eq!(Plan::new(&layout.parquet().unwrap(), &sources).cost(&row), 4 * 100 * 1_000);
}
