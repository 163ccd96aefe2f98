//! Measures changes of the metadata in a cluster of 10,000 topics, and the time to load such a cluster.
//! Also measures changes of one quota, tenant or ACL, which should not depend on how many exist.

use criterion::{Criterion, criterion_group, criterion_main};
use std::hint::black_box;

use vltava_metadata::configs::ResourceType;
use vltava_metadata::quotas::QuotaEntity;
use vltava_metadata::snapshot::{self, Contents, SnapshotId};
use vltava_metadata::{Delta, Image, MetadataVersion, Provenance};
use vltava_protocol::acl::Acl;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::stored::metadata::{
    FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, TopicRecord,
};
use vltava_quotas::{QuotaSettings, Quotas};

const TOPICS: u64 = 10_000;
const PARTITIONS: i32 = 3;

fn id(topic: u64) -> Uuid {
    Uuid::from_bytes((u128::from(topic + 1) << 64 | u128::from(topic)).to_be_bytes())
}

fn topic(number: u64) -> Vec<MetadataRecord> {
    let name = format!("topic-{number:06}");
    let topic = TopicRecord { name, topic_id: id(number), ..Default::default() };
    let partition = |partition_id| {
        MetadataRecord::Partition(PartitionRecord {
            partition_id,
            topic_id: id(number),
            replicas: vec![1, 2, 3],
            isr: vec![1, 2, 3],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![Uuid::ONE; 3],
            ..Default::default()
        })
    };
    std::iter::once(MetadataRecord::Topic(topic)).chain((0..PARTITIONS).map(partition)).collect()
}

fn applied(base: &Image, records: &[MetadataRecord]) -> Image {
    let mut delta = Delta::new(base);
    for record in records {
        delta.replay(record).expect("the records fit");
    }
    delta.apply(Provenance { offset: base.provenance.offset + 1, epoch: 1, timestamp: 0 }).0
}

fn image(c: &mut Criterion) {
    let name = "metadata.version".to_owned();
    let feature_level = MetadataVersion::LATEST.level();
    let version = FeatureLevelRecord { name, feature_level, ..Default::default() };
    let mut records = vec![MetadataRecord::FeatureLevel(version)];
    records.extend((0..TOPICS).flat_map(topic));
    let base = applied(&Image::default(), &records);
    let bytes = snapshot::encode(&base, &Contents::default(), 0).expect("the image fits");
    let at = SnapshotId::from_provenance(base.provenance);

    c.bench_function("image/create 1 topic among 10000", |b| {
        let records = topic(TOPICS);
        b.iter(|| black_box(applied(&base, &records)));
    });
    c.bench_function("image/change 1 partition among 10000 topics", |b| {
        let change = PartitionChangeRecord {
            topic_id: id(77),
            partition_id: 1,
            leader: 2,
            ..Default::default()
        };
        let records = [MetadataRecord::PartitionChange(change)];
        b.iter(|| black_box(applied(&base, &records)));
    });
    c.bench_function("image/find a partition among 10000 topics by name", |b| {
        b.iter(|| black_box(base.topics.partition(black_box("topic-007777"), 1)));
    });
    c.bench_function("image/find a partition among 10000 topics by id", |b| {
        b.iter(|| black_box(base.topics.partition_by_id(black_box(id(7_777)), 1)));
    });
    let mut group = c.benchmark_group("image");
    group.sample_size(10);
    group.bench_function("replay 10000 topics", |b| {
        b.iter(|| black_box(applied(&Image::default(), &records)))
    });
    group.bench_function("load the snapshot of 10000 topics", |b| {
        b.iter(|| black_box(snapshot::image(&bytes, at).expect("the snapshot is whole")));
    });
    group.bench_function("write the snapshot of 10000 topics", |b| {
        b.iter(|| {
            black_box(snapshot::encode(&base, &Contents::default(), 0).expect("the image fits"))
        });
    });
}

fn one_among_many(c: &mut Criterion) {
    let user = |number| QuotaEntity::from([("user".to_owned(), Some(format!("user-{number}")))]);
    let set_tenant = |image: &mut Image, number| {
        let key = format!("quota.partitions.team{number}.");
        image.configs.set(ResourceType::BROKER, "", &key, Some("500"));
    };

    let mut group = c.benchmark_group("one among many");
    for count in [100, TOPICS] {
        let mut base = Image::default();
        for number in 0..count {
            base.client_quotas.set(&user(number), "producer_byte_rate", Some(1e6));
            set_tenant(&mut base, number);
            let texts = [format!("topic-{number}"), "User:shop".to_owned(), "*".to_owned()];
            base.acls.insert(id(number), Acl::new([2, 3, 3, 3], texts));
        }

        let quotas = Quotas::new(QuotaSettings::default());
        let mut changed = base.client_quotas.clone();
        changed.set(&user(7), "producer_byte_rate", Some(2e6));
        group.bench_function(format!("change a quota and change it back/{count}"), |b| {
            b.iter(|| {
                quotas.update(&changed);
                quotas.update(&base.client_quotas);
            });
        });
        group.bench_function(format!("add a tenant/{count}"), |b| {
            b.iter(|| set_tenant(black_box(&mut base.clone()), count));
        });
        group.bench_function(format!("find the ACLs of a topic/{count}"), |b| {
            b.iter(|| base.acls.for_resource(2, black_box(Some("topic-77"))).count());
        });
    }
    group.finish();
}

criterion_group!(benches, image, one_among_many);
criterion_main!(benches);
