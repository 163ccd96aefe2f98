//! The settings of both plug-ins, from the keys under `rsm.config.`. Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::cache::Limits;
use super::chunks::CHUNK_BYTES_MAX;
use super::cloud_settings::{read_azure, read_gcs, read_part_bytes};
use super::layout::{FIELDS, Layout};
use super::sealing::KeyFiles;
use crate::object_store::s3::{self, Chain, Keys, Origin, Source};
use crate::object_store::tokens::Named;
use crate::object_store::{Place, RetryPolicy};
use vltava_network::http::Url;

const AIVEN: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const KAFKA: &str = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage";
const BACKENDS: &str = "io.aiven.kafka.tieredstorage.storage.";
const CACHES: &str = "io.aiven.kafka.tieredstorage.fetch.cache.";
const PROVIDERS: &str = "software.amazon.awssdk.auth.credentials.";

pub(super) const INT_MAX: i64 = i32::MAX as i64;
/// The cap on configured durations, so that no deadline overflows.
const TIME_MAX_MS: i64 = 24 * 3_600_000;
/// The suffixes of keys that tune threads and metrics of the plug-ins. They are ignored without a warning.
const IGNORED: [&str; 11] = [
    ".get.timeout.ms",
    ".thread.pool.size",
    ".num.samples",
    ".recording.level",
    ".sample.window.ms",
    "key.prefix.mask",
    "storage.aws.checksum.check.enabled",
    "storage.overwrite.enabled",
    "fetch.indexes.cache.retention.ms",
    "broker.id",
    "node.id",
];

/// Which remote segments are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    Never,
    /// Compresses only segments whose first batch is not compressed.
    Heuristic,
    Always,
}

/// Checked settings. Their `Debug` text has no secret.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(super) place: Place,
    pub(super) layout: Layout,
    pub(super) retry_policy: RetryPolicy,
    pub(super) chunk_bytes: u64,
    /// The size of a download.
    pub(super) piece_bytes: u64,
    /// The size of a part of an upload.
    pub(super) part_bytes: usize,
    pub(super) compression: Compression,
    pub(super) key_pairs: Option<KeyFiles>,
    /// Which of [`FIELDS`] go into the custom metadata.
    pub(super) fields: [bool; 3],
    /// The upload rate limit, in bytes per second.
    pub(super) upload_rate: Option<u64>,
    /// Whether remote segments are really deleted.
    pub(super) deletes: bool,
    pub(super) cache: Limits,
    warnings: Vec<String>,
}

/// The plug-in's setting keys that are not parsed yet. An error never quotes a secret.
pub(super) struct Unread<'a> {
    pub(super) prefix: &'a str,
    keys: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Unread<'_> {
    /// Takes the value of `key`, trimmed. An empty value counts as not set.
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.keys.remove(key).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn needed(&mut self, key: &str) -> Result<String, String> {
        self.text(key).ok_or_else(|| self.problem_with(key, "is needed"))
    }

    /// Reads the name of a bucket or a container.
    pub(super) fn bucket(&mut self, key: &str) -> Result<String, String> {
        let why = "must be a name without a slash or a query: key.prefix names a folder";
        let name = self.needed(key)?;
        if name.contains(['/', '?']) {
            return Err(self.problem_with(key, why));
        }
        Ok(name)
    }

    /// A message about `key`, which it names with its prefix.
    pub(super) fn problem_with(&self, key: &str, why: &str) -> String {
        format!("{}{key} {why}", self.prefix)
    }

    pub(super) fn warn(&mut self, key: &str, why: &str) {
        self.warnings.push(self.problem_with(key, why));
    }

    fn flag(&mut self, key: &str) -> Result<Option<bool>, String> {
        let parsed = self.text(key).map(|text| text.to_ascii_lowercase().parse());
        parsed.transpose().map_err(|_| self.problem_with(key, "must be true or false"))
    }

    /// Takes the value of `key` as a number within `range`.
    pub(super) fn number(
        &mut self,
        key: &str,
        range: RangeInclusive<i64>,
    ) -> Result<Option<i64>, String> {
        let Some(text) = self.text(key) else { return Ok(None) };
        let number = text.parse().ok().filter(|number| range.contains(number));
        let why = format!("must be a number from {} to {}, not {text}", range.start(), range.end());
        number.map(Some).ok_or_else(|| self.problem_with(key, &why))
    }

    /// Reads a size or time setting, where -1 stands for `unlimited`.
    fn limit(&mut self, key: &str, unlimited: u64) -> Result<Option<u64>, String> {
        Ok(self.number(key, -1..=i64::MAX)?.map(|number| number.try_into().unwrap_or(unlimited)))
    }

    fn list(&mut self, key: &str) -> Vec<String> {
        let text = self.text(key).unwrap_or_default();
        vltava_protocol::types::list_items(&text).map(str::to_owned).collect()
    }
}

impl Settings {
    /// Parses and checks the settings of the tiered storage plug-in `class`, which Vltava imitates.
    /// `keys` are without their `prefix`, which is only for messages.
    pub fn parse(
        class: &str,
        prefix: &str,
        keys: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let mut keys = Unread { prefix, keys: keys.clone(), warnings: Vec::new() };
        let mut settings = match class.trim() {
            AIVEN => Self::read_aiven(&mut keys)?,
            KAFKA => Self::read_kafka(&mut keys)?,
            other => {
                return Err(format!(
                    "remote.log.storage.manager.class.name={other} cannot be loaded: Vltava runs no Java. It has \
                     {AIVEN} and {KAFKA} built in"
                ));
            }
        };

        read_cache(&mut keys, &mut settings.cache)?;
        if settings.key_pairs.is_some() {
            // The disk cache is switched off: it would hold decrypted records, perhaps of a topic that is encrypted at
            // rest.
            settings.cache.disk = 0;
        }

        // Reading a key removes it, so those that are left are unknown.
        for key in std::mem::take(&mut keys.keys).into_keys() {
            if !IGNORED.iter().any(|end| key.ends_with(end)) {
                keys.warn(&key, "is not known, and has no effect");
            }
        }
        Ok(Self { warnings: keys.warnings, ..settings })
    }

    /// The configured setting keys that have no effect, each with the reason.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Aiven's format for a store in memory, with downloads of one chunk and uploads in parts of four.
    pub fn for_tests(chunk_size: usize, is_compressed: bool) -> Self {
        let place = Place::Directory { root: PathBuf::new(), must_exist: true };
        let chunk_bytes = chunk_size as u64;
        let part_bytes = 4 * chunk_size;
        let compression = if is_compressed { Compression::Always } else { Compression::Never };
        let usual = Self::new(place, Layout::Aiven(String::new()));
        let cache = Limits { read_ahead: 4 * chunk_bytes, ..Limits::USUAL };
        Self { chunk_bytes, piece_bytes: chunk_bytes, part_bytes, compression, cache, ..usual }
    }

    const fn new(place: Place, layout: Layout) -> Self {
        Self {
            place,
            layout,
            retry_policy: RetryPolicy::NODE,
            chunk_bytes: 4 << 20,
            piece_bytes: 4 << 20,
            part_bytes: 25 << 20,
            compression: Compression::Never,
            key_pairs: None,
            fields: [false; 3],
            upload_rate: None,
            deletes: true,
            cache: Limits::USUAL,
            warnings: Vec::new(),
        }
    }

    /// Reads the settings of Kafka's test plug-in.
    fn read_kafka(keys: &mut Unread<'_>) -> Result<Self, String> {
        let why =
            "is needed: remote segments in a temporary directory would be lost at the next start";
        let dir = keys.text("dir").ok_or_else(|| keys.problem_with("dir", why))?;
        let root = PathBuf::from(dir).join("kafka-tiered-storage");
        if keys.flag("delete.on.close")? == Some(true) {
            keys.warn(
                "delete.on.close",
                "has no effect: the remote segments stay when the node stops",
            );
        }
        let deletes = keys.flag("delete.enable")?.unwrap_or(true);
        Ok(Self {
            deletes,
            ..Self::new(Place::Directory { root, must_exist: false }, Layout::Kafka)
        })
    }

    /// Reads the settings of Aiven's plug-in, except for those of the cache.
    fn read_aiven(keys: &mut Unread<'_>) -> Result<Self, String> {
        if keys.text("segment.format").is_some_and(|format| !format.eq_ignore_ascii_case("kafka")) {
            return Err(keys.problem_with(
                "segment.format",
                "must be kafka: Vltava does not write Iceberg tables",
            ));
        }

        let layout = Layout::Aiven(keys.text("key.prefix").unwrap_or_default());
        let mut settings = Self::new(read_place(keys)?, layout);
        let chunk_bytes = keys.number("chunk.size", 1..=INT_MAX / 2)?;
        let why = "is needed: set it to a number of bytes, such as 4194304";
        settings.chunk_bytes =
            chunk_bytes.ok_or_else(|| keys.problem_with("chunk.size", why))?.unsigned_abs();

        let heuristic_key = "compression.heuristic.enabled";
        settings.compression = match (keys.flag("compression.enabled")?, keys.flag(heuristic_key)?)
        {
            // Compress only those segments whose first batch is not compressed already.
            (Some(true), Some(true)) => Compression::Heuristic,
            (Some(true), _) => Compression::Always,
            (_, Some(true)) => {
                return Err(keys.problem_with(heuristic_key, "needs compression.enabled=true"));
            }
            _ => Compression::Never,
        };
        settings.key_pairs = read_key_pairs(keys)?;
        let is_plain = settings.compression == Compression::Never && settings.key_pairs.is_none();
        if !is_plain && settings.chunk_bytes > CHUNK_BYTES_MAX {
            let why = format!("must be at most {CHUNK_BYTES_MAX} with compression or encryption");
            return Err(keys.problem_with("chunk.size", &why));
        }

        // Which fields go into a segment's custom metadata. A field's tag is its index in `FIELDS`.
        let include_key = "custom.metadata.fields.include";
        for name in keys.list(include_key) {
            let why = format!("contains {name}, which is not one of {}", FIELDS.join(", "));
            let tag = FIELDS
                .iter()
                .position(|field| *field == name)
                .ok_or_else(|| keys.problem_with(include_key, &why))?;
            settings.fields[tag] = true;
        }

        let rate = keys.number("upload.rate.limit.bytes.per.second", 1 << 20..=1_000_000_000)?;
        settings.upload_rate = rate.map(i64::unsigned_abs);
        settings.part_bytes =
            read_part_bytes(keys, &settings.place)?.unwrap_or(settings.part_bytes);
        read_timeouts(keys, &mut settings.retry_policy)?;
        Ok(settings)
    }
}

fn capped_duration(ms: i64) -> Duration {
    Duration::from_millis(ms.min(TIME_MAX_MS).unsigned_abs())
}

/// Applies the plug-in's timeouts for a whole call and for one attempt. A configured timeout is
/// fixed: it does not grow with the size of the transfer.
fn read_timeouts(keys: &mut Unread<'_>, retry_policy: &mut RetryPolicy) -> Result<(), String> {
    if let Some(ms) = keys.number("storage.s3.api.call.timeout", 1..=i64::MAX)? {
        retry_policy.total = capped_duration(ms);
        retry_policy.attempt = capped_duration(ms);
        retry_policy.grows_with_size = false;
    }
    if let Some(ms) = keys.number("storage.s3.api.call.attempt.timeout", 1..=i64::MAX)? {
        // Without a timeout for the whole call, leave time for three attempts.
        if std::mem::take(&mut retry_policy.grows_with_size) {
            retry_policy.total = retry_policy.total.max(capped_duration(ms) * 3);
        }
        retry_policy.attempt = capped_duration(ms);
    }
    Ok(())
}

/// Reads which kind of store is used, and its settings.
fn read_place(keys: &mut Unread<'_>) -> Result<Place, String> {
    let key = "storage.backend.class";
    let why = match keys.needed(key)?.strip_prefix(BACKENDS) {
        Some("s3.S3Storage") => return read_bucket(keys).map(Place::Bucket),
        Some("filesystem.FileSystemStorage") => {
            return Ok(Place::Directory {
                root: keys.needed("storage.root")?.into(),
                must_exist: true,
            });
        }
        Some("azure.AzureBlobStorage") => return read_azure(keys),
        Some("gcs.GcsStorage") => return read_gcs(keys),
        _ => format!(
            "must be {BACKENDS} with s3.S3Storage, azure.AzureBlobStorage, gcs.GcsStorage or \
             filesystem.FileSystemStorage"
        ),
    };
    Err(keys.problem_with(key, &why))
}

fn read_bucket(keys: &mut Unread<'_>) -> Result<s3::Settings, String> {
    let name = "storage.s3.bucket.name";
    let url_key = "storage.s3.endpoint.url";
    let class_key = "storage.s3.storage.class";
    let place = keys.bucket(name)?;
    let endpoint = keys.text(url_key);
    let storage_class = keys.text(class_key);

    if endpoint.as_ref().is_some_and(|endpoint| Url::parse(endpoint).is_none()) {
        return Err(keys
            .problem_with(url_key, "must be http(s)://HOST[:PORT], without a user or a password"));
    }
    match storage_class.as_deref() {
        Some("GLACIER" | "DEEP_ARCHIVE") => {
            keys.warn(
                class_key,
                "names an archive storage class, whose objects consumers cannot read: use one \
                 such as STANDARD or STANDARD_IA",
            );
        }
        Some(name) if !name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_') => {
            return Err(
                keys.problem_with(class_key, "must be a name such as STANDARD or STANDARD_IA")
            );
        }
        _ => {}
    }

    let check_key = "storage.aws.certificate.check.enabled";
    if keys.flag(check_key)? == Some(false) {
        keys.warn(
            check_key,
            "has no effect: certificates are always checked. Use AWS_CA_BUNDLE to trust other authorities",
        );
    }

    Ok(s3::Settings {
        place,
        region: Some(keys.needed("storage.s3.region")?),
        endpoint,
        // Virtual-hosted style has the bucket's name in the host, and path style has it in the
        // path.
        is_virtual: Some(keys.flag("storage.s3.path.style.access.enabled")? != Some(true)),
        keys: read_source(keys)?,
        storage_class: storage_class.filter(|class_key| class_key != "STANDARD"),
        needs_md5: keys.flag("storage.s3.legacy.md5.plugin.enabled")?.unwrap_or(false),
    })
}

/// Reads where the access keys for S3 come from: the settings themselves, a file, or else a
/// provider, which looks for them in one or more places. At most one of the three may be
/// configured.
///
/// The settings may also give the URL at which the role of a container or an instance hands out
/// keys. That URL is then the only source.
fn read_source(keys: &mut Unread<'_>) -> Result<Source, String> {
    let id = "storage.aws.access.key.id";
    let secret = "storage.aws.secret.access.key";
    let file = "storage.aws.credentials.file";
    let class_key = "storage.aws.credentials.provider.class";
    let token = keys.text("storage.aws.session.token");
    let fixed = match (keys.text(id), keys.text(secret)) {
        (Some(id), Some(secret)) => Some(Keys { id, secret, token }),
        (None, None) => None,
        _ => return Err(keys.problem_with(id, &format!("and {secret} must be set together"))),
    };

    // The addresses that the settings give for the role of a container or an instance.
    let mut addresses = Vec::new();
    for (origin, key) in [
        (Origin::Container, "storage.aws.container.url"),
        (Origin::Instance, "storage.aws.metadata.url"),
    ] {
        let name = format!("{}{key}", keys.prefix);
        if let Some(address) = keys.text(key) {
            addresses.push((origin, key, Named::new(name, &address)));
        }
    }

    // `origins` are the places in which a provider looks for keys. `Source::First` uses the first
    // of them that has any.
    let (source, origins) = match (fixed, keys.text(file), keys.text(class_key)) {
        (Some(fixed), None, None) => (Source::Fixed(fixed), &[][..]),
        (None, Some(file), None) => (Source::File(file.into()), &[][..]),
        (None, None, provider) => {
            let why = "names a provider that Vltava does not have. It takes keys from the settings, the \
                       environment, files, a web identity, and the role of a container or an instance";
            let origins = provider_origins(provider.as_deref())
                .ok_or_else(|| keys.problem_with(class_key, why))?;
            (Source::First(Chain::new(origins)), origins)
        }
        _ => {
            return Err(keys
                .problem_with(id, &format!("or {file} or {class_key} may be set, but only one")));
        }
    };

    let Some((origin, key, address)) = addresses.pop() else { return Ok(source) };
    // A URL is accepted only if there is no second one, and if the provider would look at that
    // role.
    let has_second_url = !addresses.is_empty();
    if has_second_url || !origins.contains(&origin) {
        return Err(keys.problem_with(key, "excludes the other sources of keys: set only one"));
    }
    Ok(Source::First(Chain::at(origin, address)))
}

/// The locations where a provider of Amazon's library looks for keys.
fn provider_origins(provider: Option<&str>) -> Option<&'static [Origin]> {
    let Some(provider) = provider else { return Some(Origin::FOR_NODES) };
    Some(match provider.strip_prefix(PROVIDERS)? {
        "DefaultCredentialsProvider" => Origin::FOR_NODES,
        "EnvironmentVariableCredentialsProvider" => &[Origin::Variables],
        "WebIdentityTokenFileCredentialsProvider" => &[Origin::WebIdentity],
        "ProfileCredentialsProvider" => &[Origin::Profile],
        "ContainerCredentialsProvider" => &[Origin::Container],
        "InstanceProfileCredentialsProvider" => &[Origin::Instance],
        _ => return None,
    })
}

/// Reads the files of the RSA key pairs, if encryption is enabled.
fn read_key_pairs(keys: &mut Unread<'_>) -> Result<Option<KeyFiles>, String> {
    if keys.flag("encryption.enabled")? != Some(true) {
        keys.keys.retain(|key, _| !key.starts_with("encryption.key."));
        return Ok(None);
    }

    let active = keys.needed("encryption.key.pair.id")?;
    let mut pairs = BTreeMap::new();
    for id in keys.list("encryption.key.pairs") {
        let mut file =
            |half: &str| keys.needed(&format!("encryption.key.pairs.{id}.{half}.key.file"));
        let files = [file("public")?.into(), file("private")?.into()];
        pairs.insert(id, files);
    }

    if !pairs.contains_key(&active) || active.contains(':') {
        let why = "must be one of encryption.key.pairs, without a colon";
        return Err(keys.problem_with("encryption.key.pair.id", why));
    }
    Ok(Some(KeyFiles { active, pairs }))
}

/// Applies the settings of the caches to `limits`, which keeps its defaults for those that are
/// absent.
///
/// In these settings −1 means unlimited. The second argument of `limit` is the value used in that
/// case.
fn read_cache(keys: &mut Unread<'_>, limits: &mut Limits) -> Result<(), String> {
    // Also accepts the setting names of the first releases of Aiven's plug-in.
    for (old, new) in [
        ("chunk.cache.", "fetch.chunk.cache."),
        ("segment.manifest.cache.", "fetch.manifest.cache."),
    ] {
        for (key, value) in std::mem::take(&mut keys.keys) {
            let key =
                key.strip_prefix(old).map_or_else(|| key.clone(), |end| format!("{new}{end}"));
            keys.keys.insert(key, value);
        }
    }

    let class_key = "fetch.chunk.cache.class";
    let size_key = "fetch.chunk.cache.size";
    limits.dir = keys.text("fetch.chunk.cache.path").map(PathBuf::from);
    // Without a class, the cache is on the disk. A class outside Aiven's package is `Some(None)`.
    match keys.text(class_key).as_deref().map(|name| name.strip_prefix(CACHES)) {
        None | Some(Some("DiskChunkCache" | "DiskBasedChunkCache")) => {
            limits.disk = keys.limit(size_key, u64::MAX / 2)?.unwrap_or(limits.disk);
        }
        Some(Some("MemoryChunkCache" | "InMemoryChunkCache")) => {
            limits.memory = keys.limit(size_key, 1 << 30)?.unwrap_or(limits.memory);
            limits.disk = 0;
        }
        Some(_) => {
            let why = format!("must be {CACHES}DiskChunkCache or {CACHES}MemoryChunkCache");
            return Err(keys.problem_with(class_key, &why));
        }
    }

    // The settings for read-ahead, retention, indexes and manifests apply to both classes.
    let read_ahead = keys.number("fetch.chunk.cache.prefetch.max.size", 0..=INT_MAX)?;
    limits.read_ahead = read_ahead.map_or(limits.read_ahead, i64::unsigned_abs);
    let retention = keys.limit("fetch.chunk.cache.retention.ms", i64::MAX.unsigned_abs())?;
    limits.retention_ms = retention.map_or(limits.retention_ms, |ms| ms as i64);
    limits.indexes = keys.limit("fetch.indexes.cache.size", 1 << 30)?.unwrap_or(limits.indexes);
    limits.manifests =
        keys.limit("fetch.manifest.cache.size", 100_000)?.unwrap_or(limits.manifests);
    // This setting is checked, but has no effect.
    keys.limit("fetch.manifest.cache.retention.ms", 0)?;
    Ok(())
}
