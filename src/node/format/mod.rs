//! Formats log directories for their first start, as Kafka's storage tool does: `meta.properties`, the first records of
//! a cluster, and the voters of a dynamic quorum. Never changes a directory that is already formatted.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::meta_properties::MetaProperties;
use vltava_metadata::features::{
    FEATURES, Feature, KRAFT_VERSION, METADATA_VERSION, MetadataVersion,
};
use vltava_metadata::snapshot::{self, Contents, SnapshotId, SnapshotWriter};
use vltava_metadata::{bootstrap, records};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Millis, Uuid};
use vltava_protocol::wire::stored::metadata::MetadataRecord;

pub mod misread;
mod scram;
pub(crate) mod voters;

pub use voters::{InitialVoter, parse as parse_voters, standalone};

/// The reason why nothing was formatted.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The request or the settings are wrong.
    #[error("{0}")]
    Terse(String),
    /// An error of the operating system.
    #[error("{0}")]
    Other(#[from] Error),
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self::Terse(message.into())
    }
}

/// A request to format directories.
#[derive(Clone, Debug)]
pub struct Request {
    pub cluster_id: String,
    pub node_id: i32,
    /// Every log directory, the metadata log's among them.
    pub directories: BTreeSet<PathBuf>,
    /// The directory of the metadata log.
    pub metadata_directory: PathBuf,
    /// Whether this node is a controller, whose metadata log begins with a snapshot.
    pub is_controller: bool,
    /// The first of `controller.listener.names`.
    pub controller_listener_name: String,
    /// Whether the quorum's voters are records rather than configuration.
    pub has_dynamic_quorum: bool,
    /// The voters that a dynamic quorum begins with, or `None` if this node does not know them.
    pub initial_voters: Option<Vec<InitialVoter>>,
    /// The id of the metadata directory, unless the voters name it. With `None` it gets a new one.
    pub directory_id: Option<Uuid>,
    /// The `metadata.version` that `--release-version` has chosen.
    pub release_version: Option<MetadataVersion>,
    /// The levels that `--feature` has chosen, by the name of the feature.
    pub feature_levels: BTreeMap<String, i16>,
    /// The arguments of `--add-scram`, one for each user.
    pub scram: Vec<String>,
    /// Whether formatted directories are skipped rather than an error.
    pub ignore_formatted: bool,
    /// The current time, in ms since 1970.
    pub now: Millis,
}

impl Request {
    /// A request for the directories of this configuration, without any option.
    pub fn new(config: &Config, cluster_id: impl Into<String>, now: Millis) -> Self {
        let metadata_directory = config.metadata_log_dir();
        let mut directories: BTreeSet<_> = config.log_dirs().into_iter().collect();
        directories.insert(metadata_directory.clone());
        Self {
            cluster_id: cluster_id.into(),
            node_id: config.node_id(),
            directories,
            metadata_directory,
            is_controller: config.is_controller(),
            controller_listener_name: config.controller_listener_name(),
            has_dynamic_quorum: config.controller_quorum_voters().is_empty(),
            initial_voters: None,
            directory_id: None,
            release_version: None,
            feature_levels: BTreeMap::new(),
            scram: Vec::new(),
            ignore_formatted: false,
            now,
        }
    }

    /// Formats the directories that are empty, and reports its progress on `out`. The whole request
    /// is checked before anything is written.
    pub fn run(&self, files: &dyn Files, out: &mut dyn Write) -> Result<(), Failure> {
        let version = self.effective_version()?;
        let levels = self.effective_levels(version)?;
        // The cluster's first metadata records: the feature levels, and any SCRAM users.
        let mut records = bootstrap::feature_records(&levels);
        if !self.scram.is_empty() {
            if !version.is_scram_supported() {
                let message = "SCRAM is only supported in metadata.version 3.5-IV2 or later.";
                return Err(Failure::Terse(message.into()));
            }
            for argument in &self.scram {
                records.push(scram::record(argument)?);
            }
        }

        let mut empty = self.empty_directories(files, out)?;
        // Format the metadata directory first. Suppose that the process died after formatting only
        // other directories. At its next start, a container would take the cluster for an existing
        // one, and would format the metadata directory without voters.
        empty.sort_by_key(|directory| *directory != self.metadata_directory);
        if empty.is_empty() {
            say(out, "All of the log directories are already formatted.")?;
            return Ok(());
        }

        say(out, &format!("Bootstrap metadata: {}", bootstrap_text(&records, version)))?;
        let kraft_version = levels.get(KRAFT_VERSION).copied().unwrap_or(0);
        let snapshot = self.first_snapshot(&records, version, kraft_version)?;
        for directory in empty {
            self.format_directory(files, directory, &snapshot, version, out)?;
        }
        Ok(())
    }

    /// The `metadata.version` to format with: the one chosen by either option, or else the latest.
    fn effective_version(&self) -> Result<MetadataVersion, Failure> {
        match (self.feature_levels.get(METADATA_VERSION), self.release_version) {
            (Some(_), Some(_)) => Err(Failure::Terse(
                "metadata.version is chosen by --release-version, not by --feature.".into(),
            )),
            (Some(&level), None) => match MetadataVersion::from_level(level) {
                Some(version) => Ok(version),
                None if level == MetadataVersion::LATEST_TESTING.level() => {
                    let version = MetadataVersion::LATEST_TESTING;
                    Err(Failure::Terse(format!("metadata.version {version} is not yet stable.")))
                }
                None => Err(Failure::new(format!(
                    "metadata.version has no level {level}, only {} to {}.",
                    MetadataVersion::MINIMUM.level(),
                    MetadataVersion::LATEST_TESTING.level()
                ))),
            },
            (None, release) => Ok(release.unwrap_or(MetadataVersion::LATEST)),
        }
    }

    /// The level of every feature: the requested one, or the default.
    fn effective_levels(&self, version: MetadataVersion) -> Result<BTreeMap<String, i16>, Failure> {
        let mut levels = bootstrap::default_levels(version);
        for (name, &level) in &self.feature_levels {
            if name != METADATA_VERSION && Feature::find(name).is_none() {
                let mut supported = FEATURES.each_ref().map(|feature| feature.name);
                supported.sort_unstable();
                let supported = supported.join(", ");
                return Err(Failure::Terse(format!(
                    "Unsupported feature: {name}. Supported features are: {supported}"
                )));
            }
            levels.insert(name.clone(), level);
        }
        levels.insert(METADATA_VERSION.into(), version.level());
        levels.insert(KRAFT_VERSION.into(), self.kraft_version()?);

        for (name, &level) in levels.iter().filter(|(name, _)| *name != METADATA_VERSION) {
            check_level(name, level, &levels)?;
        }
        Ok(levels)
    }

    /// The level of `kraft.version`: 1 for a dynamic quorum, and 0 for fixed voters. A level given
    /// with `--feature` must agree with that.
    fn kraft_version(&self) -> Result<i16, Failure> {
        const FLAGS: &str = "--standalone, --initial-controllers or --no-initial-controllers";
        let dynamic = self.has_dynamic_quorum;
        match self.feature_levels.get(KRAFT_VERSION) {
            Some(&level) if level == 0 && dynamic => Err(Failure::Terse(format!(
                "kraft.version={level} means fixed voters, which need controller.quorum.voters and exclude {FLAGS}. \
                 Drop this --feature for a dynamic quorum."
            ))),
            Some(&level) if level != 0 && !dynamic => Err(Failure::Terse(format!(
                "kraft.version={level} means a dynamic quorum: leave controller.quorum.voters out, and give {FLAGS}."
            ))),
            Some(&level) => Ok(level),
            None => Ok(i16::from(dynamic)),
        }
    }

    /// Returns the directories that are not formatted.
    ///
    /// Fails for a directory of another cluster or node, and for any formatted one unless
    /// `ignore_formatted` is set. Unreadable directories are skipped: a node starts without them,
    /// too.
    fn empty_directories(
        &self,
        files: &dyn Files,
        out: &mut dyn Write,
    ) -> Result<Vec<&Path>, Failure> {
        let mut empty = Vec::new();
        let mut unreadable = Vec::new();
        let mut first_formatted = None;
        for directory in &self.directories {
            match MetaProperties::read(files, directory) {
                Err(_) => unreadable.push(directory.display()),
                Ok(Some(properties)) => {
                    self.check_identity(directory, &properties)?;
                    first_formatted.get_or_insert(directory);
                }
                Ok(None) => {
                    // Java reads the configuration file as Latin-1. So Kafka may have garbled a
                    // name with UTF-8 characters, and have its data in a directory of that other
                    // name.
                    if let Some(advice) = misread::advice(files, directory) {
                        return Err(Failure::Terse(advice));
                    }
                    empty.push(directory.as_path());
                }
            }
        }

        if let Some(formatted) = first_formatted
            && !self.ignore_formatted
        {
            return Err(Failure::Terse(format!(
                "Log directory {} is already formatted. With --ignore-formatted it is skipped.",
                formatted.display()
            )));
        }
        for path in &unreadable {
            say(out, &format!("The log directory {path} cannot be read, and is skipped."))?;
        }
        if unreadable.len() == self.directories.len() {
            return Err(Failure::Terse("No available log directories to format.".into()));
        }
        Ok(empty)
    }

    /// Checks that the `meta.properties` of a formatted directory names this cluster and this node.
    fn check_identity(&self, directory: &Path, properties: &MetaProperties) -> Result<(), Failure> {
        let path = directory.join("meta.properties");
        let path = path.display();
        let expected = &self.cluster_id;
        if let Some(read) = properties.cluster_id.as_ref().filter(|read| *read != expected) {
            return Err(Failure::new(format!(
                "Invalid cluster.id in: {path}. Expected {expected}, but read {read}"
            )));
        }
        if let Some(read) = properties.node_id.filter(|&read| read != self.node_id) {
            return Err(Failure::new(format!(
                "node.id is {}, but {path} belongs to node {read}. Correct node.id or the directories. A new node \
                 needs empty ones.",
                self.node_id
            )));
        }
        Ok(())
    }

    /// Creates `directory` and its `meta.properties`. A controller's metadata directory also gets
    /// `snapshot` as the start of its log.
    ///
    /// `meta.properties` is written last, so that a directory that has it is complete.
    fn format_directory(
        &self,
        files: &dyn Files,
        directory: &Path,
        snapshot: &[u8],
        version: MetadataVersion,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let is_metadata = directory == self.metadata_directory;
        let voters = if is_metadata { self.initial_voters.as_deref() } else { None };
        let own_voter =
            voters.and_then(|voters| voters.iter().find(|voter| voter.id == self.node_id));
        // Kafka's words for the kind of directory. "Dynamic" means a dynamic quorum (KIP-853).
        let what = match (is_metadata, voters, own_voter) {
            (false, ..) => "data directory",
            (true, None, _) => "metadata directory",
            (true, Some(_), None) => "dynamic metadata directory",
            (true, Some(_), Some(_)) => "dynamic metadata voter directory",
        };
        say(
            out,
            &format!("Formatting {what} {} with metadata.version {version}.", directory.display()),
        )?;

        files.create_dir(directory).map_err(Error::io(directory.display()))?;
        if is_metadata && self.is_controller {
            let log = directory.join(format!("{METADATA_TOPIC}-0"));
            files.create_dir(&log).map_err(Error::io(log.display()))?;
            snapshot::write(files, &log, SnapshotId::BOOTSTRAP, snapshot)?;
        }

        // A first voter must get the directory id under which the other voters know it.
        let given_id = match own_voter {
            Some(voter) => Some(voter.directory_id),
            None if is_metadata => self.directory_id,
            None => None,
        };
        let properties = MetaProperties {
            version: 1,
            cluster_id: Some(self.cluster_id.clone()),
            node_id: Some(self.node_id),
            directory_id: Some(given_id.unwrap_or_else(Uuid::random)),
        };
        properties.write(files, directory)?;
        Ok(())
    }

    /// The snapshot that the metadata log begins with: the voters of a dynamic quorum, and the cluster's first records.
    fn first_snapshot(
        &self,
        records: &[MetadataRecord],
        version: MetadataVersion,
        kraft_version: i16,
    ) -> Result<Bytes, Error> {
        let voters = self.initial_voters.as_deref();
        let contents = Contents {
            last_contained_log_timestamp: self.now,
            kraft_version,
            voters: voters.map(|voters| voters::record(voters, &self.controller_listener_name)),
        };
        let mut writer = SnapshotWriter::new(SnapshotId::BOOTSTRAP, &contents, self.now);
        for record in records {
            writer.append(record, version)?;
        }
        Ok(writer.finish())
    }
}

/// Checks that Kafka has the feature `name` at `level`, and that `levels` satisfies what this level
/// depends on.
fn check_level(name: &str, level: i16, levels: &BTreeMap<String, i16>) -> Result<(), Failure> {
    let Some(definition) = Feature::find(name).and_then(|feature| feature.level(level)) else {
        return Err(Failure::new(format!("No feature:{name} with feature level {level}")));
    };
    if let Some(&(needs, least)) = definition
        .dependencies
        .iter()
        .find(|(needs, least)| levels.get(*needs).is_none_or(|level| level < least))
    {
        return Err(Failure::new(format!("{name}={level} needs {needs}={least} or higher")));
    }
    Ok(())
}

/// Writes a line of progress.
fn say(out: &mut dyn Write, line: &str) -> Result<(), Failure> {
    writeln!(out, "{line}").map_err(|error| Failure::Other(error.into()))
}

/// The first records of a cluster, as Kafka prints its `BootstrapMetadata`.
fn bootstrap_text(records: &[MetadataRecord], version: MetadataVersion) -> String {
    let texts =
        records.iter().map(|record| record_text(record, version)).collect::<Vec<_>>().join(", ");
    let level = version.level();
    format!(
        "BootstrapMetadata(records=[{texts}], metadataVersionLevel={level}, source=format command)"
    )
}

/// A record, as Kafka prints an `ApiMessageAndVersion`.
fn record_text(record: &MetadataRecord, version: MetadataVersion) -> String {
    let record_version = records::record_version(record, version);
    let body = match record {
        MetadataRecord::FeatureLevel(record) => {
            format!(
                "FeatureLevelRecord(name='{}', featureLevel={})",
                record.name, record.feature_level
            )
        }
        // Kafka prints the salt and the keys, with which a reader of the output could guess the password.
        MetadataRecord::UserScramCredential(record) => format!(
            "UserScramCredentialRecord(name='{}', mechanism={}, iterations={})",
            record.name, record.mechanism, record.iterations
        ),
        other => format!("{other:?}"),
    };
    format!("ApiMessageAndVersion({body} at version {record_version})")
}

/// The cluster id in a node's log directories; none if they are new. An unreadable directory is skipped, but is an
/// error if no other has the id: the node would seem to be new.
pub fn stored_cluster(config: &Config) -> Result<Option<String>, Error> {
    stored_cluster_in(&Disk, config)
}

/// As [`stored_cluster`], on any file system.
pub(crate) fn stored_cluster_in(
    files: &dyn Files,
    config: &Config,
) -> Result<Option<String>, Error> {
    let mut stored = None;
    let mut failed = None;
    for directory in config.log_dirs().into_iter().chain([config.metadata_log_dir()]) {
        match MetaProperties::read(files, &directory) {
            Ok(properties) => {
                stored = stored.or(properties.and_then(|properties| properties.cluster_id))
            }
            Err(error) => failed = Some(error),
        }
    }
    match (stored, failed) {
        (None, Some(error)) => Err(error),
        (stored, _) => Ok(stored),
    }
}

/// Silently formats a node's unformatted directories: for a new cluster if none is formatted, else for the cluster of
/// the formatted ones. Returns the cluster id: `cluster_id`, the one that was found, or a new one.
pub fn format_if_new(
    config: &Config,
    cluster_id: Option<&str>,
    now: Millis,
) -> Result<String, Failure> {
    format_with_users(config, cluster_id, Vec::new(), now)
}

/// Like `format_if_new`; a new cluster begins with these users, in the format of `--add-scram`.
pub fn format_with_users(
    config: &Config,
    cluster_id: Option<&str>,
    users: Vec<String>,
    now: Millis,
) -> Result<String, Failure> {
    let stored_id = stored_cluster(config)?;
    let is_new_cluster = stored_id.is_none();
    let cluster_id = cluster_id.map(str::to_owned).or(stored_id);

    let mut request = Request::new(config, "", now);
    request.cluster_id = cluster_id.unwrap_or_else(|| Uuid::random().to_string());
    request.ignore_formatted = true;
    if is_new_cluster {
        request.scram = users;
    }
    if is_new_cluster && request.has_dynamic_quorum && config.is_controller() {
        request.initial_voters = Some(standalone(config)?);
    }

    request.run(&Disk, &mut std::io::sink())?;
    Ok(request.cluster_id)
}

#[cfg(test)]
mod tests;
