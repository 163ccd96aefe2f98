//! The sources of settings: a file, the environment as far as it counts beside the file, `--override` over both.
//!
//! The `config` crate layers the three. Each layer is one table whose keys keep their dots: `max.connections` and
//! `max.connections.per.ip` are two settings, not a table within a value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use ::config::{ConfigError, Map, Source, Value, ValueKind};

use crate::properties::parse_properties;
use crate::providers::BrokenReference;
use crate::server::{Config, ConfigNotices, invalid_values};
use crate::{environment, java_switches, providers};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::Error;

/// The name of the one `config` crate table that the file, the environment and the overrides all fill.
const TABLE: &str = "settings";

#[derive(Clone, Debug)]
struct Layer {
    origin: String,
    settings: BTreeMap<String, String>,
}

impl Source for Layer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, ConfigError> {
        let value = |text: &String| Value::new(Some(&self.origin), ValueKind::String(text.clone()));
        let table: Map<String, Value> =
            self.settings.iter().map(|(name, text)| (name.clone(), value(text))).collect();
        Ok(Map::from([(
            TABLE.to_string(),
            Value::new(Some(&self.origin), ValueKind::Table(table)),
        )]))
    }
}

/// The sources of a node's settings: file, environment and overrides.
#[derive(Clone, Debug, Default)]
pub struct Sources<'a> {
    /// The `server.properties`; none when everything comes from the environment.
    pub file: Option<&'a Path>,
    /// The environment.
    pub variables: BTreeMap<String, String>,
    /// `--override key=value`, the last of equal keys winning.
    pub overrides: Vec<String>,
}

/// The sources of the node that this process runs.
struct Running {
    file: Option<PathBuf>,
    others: Sources<'static>,
    /// The settings with their references, if the command has put them together itself.
    written: Option<BTreeMap<String, String>>,
    /// The settings that references need, as they were at the start.
    provider_settings: BTreeMap<String, String>,
}

static RUNNING: OnceLock<Running> = OnceLock::new();

/// The value that a setting of the running node would have after a restart; none if it has none, or cannot be read.
/// Blocks.
pub fn read_again(name: &str) -> Option<String> {
    let Running { file, others, written, provider_settings } = RUNNING.get()?;
    let mut written = match written {
        Some(written) => written.clone(),
        None => {
            let sources = Sources { file: file.as_deref(), ..others.clone() };
            let (settings, _) = sources.unresolved(is_container(&others.variables)).ok()?;
            settings
        }
    };

    // Resolve only this setting, with the providers as they were configured at the start.
    let mut settings = provider_settings.clone();
    settings.extend([written.remove_entry(name)?]);
    providers::resolve(&mut settings, &others.variables).ok()?;
    let value = settings.get(name)?.trim();
    (!value.is_empty()).then(|| value.to_owned())
}

/// The settings of all sources, and the remarks about them.
type Read = (BTreeMap<String, String>, ConfigNotices);

impl Sources<'_> {
    /// Keeps these sources, which have given `resolved`, for [`read_again`]. `written` takes their place for a
    /// command that puts the settings together itself.
    pub fn keep_for(
        self,
        resolved: &BTreeMap<String, String>,
        written: Option<BTreeMap<String, String>>,
    ) {
        let mut provider_settings = resolved.clone();
        provider_settings.retain(|name, _| {
            name.starts_with("config.providers") || name.starts_with(crate::vault::PREFIX)
        });
        let Self { file, variables, overrides } = self;
        let others = Sources { file: None, variables, overrides };
        RUNNING.get_or_init(|| Running {
            file: file.map(Path::to_owned),
            others,
            written,
            provider_settings,
        });
    }

    /// Reads and checks everything. The error names the file and the problem.
    pub fn load(&self) -> Result<Config, Error> {
        let (settings, remarks) = self.settings()?;
        let config = Config::from_map(settings).map_err(|error| match self.file {
            Some(file) => Error::Config(format!("{}: {error}", file.display())),
            None => error,
        })?;
        Ok(config.with_remarks(remarks))
    }

    /// As [`Sources::load`], but with an error for each invalid value instead of the first alone.
    pub fn load_with_all_errors(&self) -> Result<Config, Vec<String>> {
        self.load().map_err(|first| {
            let errors = self.settings().map(|(settings, _)| invalid_values(settings));
            let file = self.file.map(|file| format!("{}: ", file.display())).unwrap_or_default();
            let others =
                errors.unwrap_or_default().into_iter().skip(1).map(|why| file.clone() + &why);
            std::iter::once(first.to_string()).chain(others).collect()
        })
    }

    /// The layered settings, references resolved, not yet checked; and remarks for the operator.
    pub fn settings(&self) -> Result<Read, Error> {
        self.layered(is_container(&self.variables), true)
    }

    /// As [`Sources::settings`], but references to Vault stay as they are. For commands that need none of them, and
    /// must work while Vault is away.
    pub fn settings_without_vault(&self) -> Result<BTreeMap<String, String>, Error> {
        self.layered(is_container(&self.variables), false).map(|(settings, _)| settings)
    }

    fn layered(&self, in_container: bool, asks_vault: bool) -> Result<Read, Error> {
        let resolved = self.resolved(self.unresolved(in_container)?, asks_vault);
        resolved.map_err(|broken| Error::Config(broken.to_string()))
    }

    /// As [`Sources::settings`], with a reference that cannot be resolved told apart from other errors.
    pub fn settings_or_reference(&self) -> Result<Result<Read, BrokenReference>, Error> {
        Ok(self.resolved(self.unresolved(is_container(&self.variables))?, true))
    }

    /// Resolves the references in the layered settings, and adds the warnings about them and about
    /// Java's system properties.
    fn resolved(&self, layered: Read, asks_vault: bool) -> Result<Read, BrokenReference> {
        let (mut settings, mut remarks) = layered;
        let warnings = providers::resolve_some(&mut settings, &self.variables, asks_vault)?;
        remarks.warnings.extend(warnings);
        remarks.warnings.extend(java_switches::ignored(&self.variables));
        Ok((settings, remarks))
    }

    /// Merges the file, the environment and the overrides, and returns the settings with the notes and
    /// warnings about the environment. References such as `${file:…}` are not resolved yet.
    fn unresolved(&self, in_container: bool) -> Result<Read, Error> {
        let file = match self.file {
            Some(path) => Layer { origin: path.display().to_string(), settings: read(path)? },
            None => Layer { origin: "no file".to_string(), settings: BTreeMap::new() },
        };
        let (settings, remarks) =
            environment::settings(&self.variables, &file.settings, in_container);
        let environment = Layer { origin: "the environment".to_string(), settings };
        let overrides =
            Layer { origin: "--override".to_string(), settings: parse_overrides(&self.overrides)? };

        // Each source overrides those before it. Each `Layer` puts its settings into the one table
        // `TABLE`, so that the `config` crate does not split their keys at the dots.
        let table = ::config::Config::builder()
            .add_source(file)
            .add_source(environment)
            .add_source(overrides)
            .build()
            .and_then(|built| built.get_table(TABLE))
            .map_err(|error| Error::Config(error.to_string()))?;
        let settings: BTreeMap<String, String> = table
            .into_iter()
            .map(|(name, value)| value.into_string().map(|text| (name, text)))
            .collect::<Result<_, _>>()
            .map_err(|error| Error::Config(error.to_string()))?;
        Ok((settings, remarks))
    }
}

/// Whether this process runs in a container, by the marks that Docker, Podman, systemd-nspawn and Kubernetes leave.
fn is_container(variables: &BTreeMap<String, String>) -> bool {
    let marks = ["/.dockerenv", "/run/.containerenv"];
    marks.iter().any(|path| Path::new(path).exists())
        || ["container", "KUBERNETES_SERVICE_HOST"].iter().any(|name| variables.contains_key(*name))
        // Process 1 is either a machine's `init` or a container's only program.
        || std::process::id() == 1
}

fn read(path: &Path) -> Result<BTreeMap<String, String>, Error> {
    let bytes = crate::user_file::read(path).map_err(Error::io(path.display()))?;
    let settings = parse_properties(&bytes)
        .map_err(|why| Error::Config(format!("{}: {why}", path.display())))?;
    Ok(settings.into_iter().collect_map())
}

fn parse_overrides(overrides: &[String]) -> Result<BTreeMap<String, String>, Error> {
    let mut settings = BTreeMap::new();
    for text in overrides {
        let Some((name, value)) = text.split_once('=') else {
            // What follows a wrong separator may be a password.
            let start = text.split([':', ' ', '\t']).next().unwrap_or_default();
            return Err(Error::Config(format!("--override {start}: it should be key=value")));
        };
        settings.insert(name.trim().to_string(), value.trim().to_string());
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_layer_wins_and_dots_do_not_nest() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("server.properties");
        let text = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
                    controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
                    max.connections=5\nmax.connections.per.ip=3\nnum.partitions=1\nlog.dirs=${env:DATA}/logs\n\
                    Some.Key[0]=kept\n";
        std::fs::write(&path, text).expect("written");
        let variables = [
            ("VLTAVA_NUM_PARTITIONS", "2"),
            ("VLTAVA_MAX_CONNECTIONS_PER_IP", "4"),
            ("DATA", "/data"),
        ];
        let sources = Sources {
            file: Some(&path),
            variables: variables.map(|(name, value)| (name.to_string(), value.to_string())).into(),
            overrides: vec!["num.partitions=3".to_string(), "a=b=c".to_string()],
        };
        let config = sources.load().expect("a configuration");
        assert_eq!(
            (config.num_partitions(), config.max_connections(), config.max_connections_per_ip()),
            (3, 5, 4)
        );
        assert_eq!(config.log_dirs(), [Path::new("/data/logs")]);
        assert_eq!(config.get("a").as_deref(), Some("b=c"));
        assert_eq!(config.get("Some.Key[0]").as_deref(), Some("kept"));
        let bad = Sources { overrides: vec!["x".to_string()], ..sources };
        assert_eq!(
            bad.load().expect_err("refused").to_string(),
            "--override x: it should be key=value"
        );
    }

    #[test]
    fn the_error_for_a_zookeeper_configuration_begins_with_advice() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("server.properties");
        let variables = [("KAFKA_ZOOKEEPER_CONNECT".to_string(), "zk:2181".to_string())];
        for (text, variables) in [
            ("broker.id=0\nzookeeper.connect=localhost:2181\n", BTreeMap::new()),
            ("node.id=0\nlisteners=nonsense\n", variables.into()),
        ] {
            std::fs::write(&path, text).expect("written");
            let sources = Sources { file: Some(&path), variables, overrides: Vec::new() };
            let error = sources.load().expect_err("refused").to_string();
            let advice = error.find("ZooKeeper is gone").expect("the advice");
            let cause = error.find("The setting \"process.roles\" is required");
            assert!(advice < cause.expect("the cause"), "{error}");
        }
    }

    #[test]
    fn an_error_names_the_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("server.properties");
        std::fs::write(&path, "node.id=1\n").expect("written");
        let error = Sources { file: Some(&path), ..Sources::default() }
            .load()
            .expect_err("refused")
            .to_string();
        assert!(error.starts_with(&path.display().to_string()), "{error}");
        assert!(error.contains("\" is required"), "{error}");
    }

    #[test]
    fn the_samples_are_valid() {
        for (name, broker, controller, log_dir) in [
            ("server", true, true, "/var/lib/vltava"),
            // The sample broker and controller may run on the same machine.
            ("broker", true, false, "/var/lib/vltava/broker"),
            ("controller", false, true, "/var/lib/vltava/controller"),
        ] {
            let path = PathBuf::from(vltava_testing::repository_file(&format!(
                "config/{name}.properties"
            )));
            let config = Sources { file: Some(&path), ..Sources::default() }
                .load()
                .expect("a configuration");
            assert_eq!(
                (config.is_broker(), config.is_controller()),
                (broker, controller),
                "{name}"
            );
            assert!(config.warnings().is_empty(), "{name}: {:?}", config.warnings());
            assert_eq!(config.log_dirs(), [Path::new(log_dir)]);
        }
    }

    #[test]
    fn every_invalid_value_can_be_named() {
        let wrong = ["compression.type=zst", "log.cleanup.policy=delte"];
        let overrides = ["node.id=1", "process.roles=broker"]
            .iter()
            .chain(&wrong)
            .map(|text| (*text).to_owned())
            .collect();
        let sources = Sources { overrides, ..Sources::default() };
        let errors = sources.load_with_all_errors().expect_err("two are invalid");
        for value in ["zst for", "delte for"] {
            assert_eq!(errors.iter().filter(|why| why.contains(value)).count(), 1, "{errors:?}");
        }
    }
}
