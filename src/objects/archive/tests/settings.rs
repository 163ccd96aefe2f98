//! Tests with typical settings of the two plug-ins.

use super::*;

const IN_BUCKET: &str = "chunk.size=4194304 storage.s3.bucket.name=logs storage.s3.region=eu-west-1 \
    storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage";

#[test]
fn usual_settings_are_taken_and_never_show_a_secret() {
    let more = "storage.aws.access.key.id=hush1 storage.aws.secret.access.key=hush2 storage.aws.session.token=hush3 \
                fetch.chunk.cache.class=io.aiven.kafka.tieredstorage.fetch.cache.DiskChunkCache \
                fetch.chunk.cache.path=/cache chunk.cache.size=-1 fetch.chunk.cache.retention.ms=-1 \
                fetch.chunk.cache.thread.pool.size=4 key.prefix.mask=true compression.enabled=TRUE \
                storage.s3.api.call.timeout=9223372036854775807 storage.aws.secret.acess.key=hush4";
    let settings = parse(AIVEN, &format!("{IN_BUCKET} {more}")).expect("they are valid");
    assert_eq!(
        settings.warnings(),
        ["rsm.config.storage.aws.secret.acess.key is not known, and has no effect"]
    );
    assert!(settings.cache.disk > 1 << 60 && settings.cache.dir == Some("/cache".into()));
    assert!(!format!("{settings:?}").contains("hush"));
}

#[test]
fn an_error_names_the_key_and_the_remedy() {
    let backend = "storage.backend.class=io.aiven.kafka.tieredstorage.storage";
    let provider = "storage.aws.credentials.provider.class=software.amazon.awssdk.auth.credentials";
    for (more, expected) in [
        ("chunk.size=", "rsm.config.chunk.size is needed"),
        ("chunk.size=4M", "chunk.size must be a number from 1 to 1073741823, not 4M"),
        ("chunk.size=1000000000 compression.enabled=true", "chunk.size must be at most"),
        ("compression.heuristic.enabled=true", "needs compression.enabled=true"),
        ("compression.enabled=yes", "must be true or false"),
        ("segment.format=iceberg", "segment.format must be kafka"),
        ("custom.metadata.fields.include=SIZE", "contains SIZE, which is not one of"),
        ("storage.s3.region=", "storage.s3.region is needed"),
        ("storage.s3.endpoint.url=http://me:hush@store", "without a user"),
        ("storage.s3.multipart.upload.part.size=1000", "from 5242880"),
        ("storage.aws.secret.access.key=hush", "must be set together"),
        ("encryption.enabled=true encryption.key.pair.id=a", "must be one of encryption.key.pairs"),
        ("fetch.chunk.cache.class=Mine", "DiskChunkCache or"),
        (&format!("{provider}.ProcessCredentialsProvider"), "a provider that Vltava does not have"),
        (&format!("{backend}.gcs.GcsStorage"), "storage.gcs.bucket.name is needed"),
        (&format!("{backend}.azure.AzureBlobStorage"), "storage.azure.container.name is needed"),
        (
            &format!("{provider}.ProfileCredentialsProvider storage.aws.metadata.url=http://[::1]"),
            "storage.aws.metadata.url excludes the other sources",
        ),
    ] {
        let error = parse(AIVEN, &format!("{IN_BUCKET} {more}")).expect_err(more);
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    }
    assert!(parse(KAFKA, "").expect_err("no directory").starts_with("rsm.config.dir is needed"));
    assert!(parse("com.example.Mine", "").expect_err("no such class").contains(AIVEN));
}

const IN_AZURE: &str = "chunk.size=4194304 storage.azure.container.name=logs \
    storage.backend.class=io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage";
const IN_GCS: &str = "chunk.size=4194304 storage.gcs.bucket.name=logs \
    storage.backend.class=io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage";

#[test]
fn settings_for_azure_and_google_are_taken_and_never_show_a_secret() {
    for (base, more, part_bytes) in [
        (IN_AZURE, "storage.azure.account.name=me storage.azure.account.key=hush", 25 << 20),
        (IN_AZURE, "storage.azure.account.name=me storage.azure.sas.token=?sig=hush", 25 << 20),
        (IN_AZURE, "storage.azure.endpoint.url=https://store/?sv=1&sig=hush", 25 << 20),
        (IN_AZURE, "storage.azure.connection.string=AccountName=me;AccountKey=hush", 25 << 20),
        (IN_AZURE, "storage.azure.account.name=me storage.azure.upload.block.size=102400", 102_400),
        (IN_GCS, "storage.gcs.credentials.default=false", 25 << 20),
        (IN_GCS, "storage.gcs.resumable.upload.chunk.size=524288", 524_288),
    ] {
        let settings = parse(AIVEN, &format!("{base} {more}")).expect(more);
        assert_eq!((settings.warnings(), settings.part_bytes), (&[][..], part_bytes), "{more}");
        assert!(!format!("{settings:?}").contains("hush"), "{more}");
    }
    // Google would refuse chunks of this size.
    let left_over = format!("{IN_GCS} storage.s3.multipart.upload.part.size=6000000");
    let settings = parse(AIVEN, &left_over).expect("it is only a warning");
    assert_eq!((settings.warnings().len(), settings.part_bytes), (1, 25 << 20));
}

#[test]
fn errors_in_settings_for_azure_and_google_name_the_key() {
    let named = &format!("{IN_AZURE} storage.azure.account.name=me");
    for (base, more, expected) in [
        (
            IN_AZURE,
            "",
            "rsm.config.storage.azure.account.name or storage.azure.endpoint.url is needed",
        ),
        (IN_AZURE, "storage.azure.connection.string=hush", "string is not valid: it must have"),
        (IN_AZURE, "storage.azure.account.name=hush.example/", "only letters and digits"),
        (named, "storage.azure.connection.string=a=hush", "cannot be set with"),
        (named, "storage.azure.account.key=hush!", "account.key must be Base64"),
        (named, "storage.azure.sas.token=hush", "sas.token must have a SAS token"),
        (named, "storage.azure.endpoint.url=https://me:hush@store", "without a user"),
        (named, "storage.azure.container.name=a/b", "without a slash"),
        (named, "storage.azure.upload.block.size=1000", "from 102400"),
        (named, "storage.azure.account.key=hush storage.azure.access.token.file=/t", "remove one"),
        (IN_GCS, "storage.gcs.endpoint.url=https://store/?key=hush", "endpoint.url must be http"),
        (IN_GCS, "storage.gcs.resumable.upload.chunk.size=300000", "a multiple of 262144"),
    ] {
        let error = parse(AIVEN, &format!("{base} {more}")).expect_err(more);
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    }
}

#[test]
fn a_missing_directory_or_a_wrong_key_stops_the_start() {
    let swapped = ENCRYPTED.replace("tests/private", "tests/public");
    for (more, expected) in
        [("", "/nowhere is not a directory"), (&swapped, "the key pair k: the private key")]
    {
        let files = Arc::new(MemoryFiles::new());
        let dependencies =
            Dependencies { files, cache_dir: None, clock: Clock::System, store: None };
        let error = Archive::open(&aiven(more), dependencies).expect_err(more);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn decrypted_records_are_never_cached_on_a_disk() {
    assert!(aiven("").cache.disk > 0);
    assert_eq!(aiven(ENCRYPTED).cache.disk, 0);
}

#[test]
fn a_new_location_is_accepted_only_if_it_has_the_objects() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let open = |root: &Path, more: &str| {
        let settings = aiven(&format!("storage.root={} {more}", root.display()));
        let files = Arc::new(MemoryFiles::new());
        let dependencies =
            Dependencies { files, cache_dir: None, clock: Clock::System, store: None };
        Archive::open(&settings, dependencies).expect("it opens")
    };
    let first = open(old.path(), "custom.metadata.fields.include=OBJECT_PREFIX");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let copied = runtime.block_on(first.copy(new_copy(b"records"))).expect("it is copied");
    runtime.block_on(first.put_shared("id/1/0", "a".into())).expect("it is written");
    let prefixed = SegmentKey { custom_metadata: copied.custom_metadata, ..key() };
    let notes = [(Some("id"), None), (None, Some(&key())), (None, Some(&prefixed)), (None, None)]
        .map(|(cluster_id, copy)| first.place_note(cluster_id, copy));
    let takes = |archive: Archive| notes.each_ref().map(|note| archive.check_place(note).is_ok());
    assert_eq!(takes(open(old.path(), "key.prefix=other/")), [false, false, true, true]);
    assert_eq!(takes(open(new.path(), "")), [false, false, false, true]);
    std::fs::rename(old.path(), new.path().join("moved")).expect("it is moved");
    assert_eq!(takes(open(&new.path().join("moved"), "")), [true; 4]);
}
