//! `vltava container`: runs a node from the variables and files of a container. `vltava_config::container` has the
//! rules.

use std::net::{TcpListener, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Access, Mode};

use super::argparse::{Parsed, Stop};
use super::dev_secure::write_private;
use super::{complain, server, server_start};
use crate::cli::help::CONTAINER;
use vltava_config::Config;
use vltava_config::container::{self, Image, Map, Start};
use vltava_log::files::disk::Disk;
use vltava_node::format::{Request, format_with_users, parse_voters, stored_cluster};
use vltava_node::joining::FirstStart;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Uuid, host_port};
use vltava_runtime::logging;

/// Runs `vltava container`: runs the node until it is told to stop, and returns the exit code.
/// `--like` names the image of Kafka whose variables and files the container has.
pub(super) fn run(arguments: &[String]) -> i32 {
    let parsed = match CONTAINER.parse(arguments) {
        Ok(parsed) => parsed,
        Err(stop) => return server::unparsed(stop),
    };
    if parsed.value("like") == Some("strimzi") {
        if parsed.has("configure") {
            return server::unparsed(CONTAINER.wrong(
                "--configure cannot be used with --like strimzi: Strimzi's operator writes \
                 the settings itself",
            ));
        }
        return super::strimzi::run();
    }

    let image = match named_image(&parsed) {
        Ok(image) => image,
        Err(stop) => return server::unparsed(stop),
    };
    match prepare(image, &parsed) {
        // `--configure` has only written the files.
        Ok(None) => 0,
        // `first_start` is what the node needs if it formats its log directories itself.
        Ok(Some((config, first_start, loggers))) => {
            server_start::serve(config, first_start, &startup_log_filter(&loggers), move |_| {
                // Once the node is ready, apply the log levels from the container's variables.
                logging::change(loggers.iter().map(|(name, level)| (&**name, Some(&**level))));
            })
        }
        Err(error) => {
            complain(&format!("vltava container: {error}\n"));
            1
        }
    }
}

/// The Kafka image named by `--like`, if that option is given.
fn named_image(parsed: &Parsed) -> Result<Option<Image>, Stop> {
    let Some(name) = parsed.value("like") else { return Ok(None) };
    let image = Image::from_name(name);
    image.map(Some).ok_or_else(|| {
        CONTAINER.wrong(format!(
            "there is no image {name}: --like takes apache, confluent, bitnami or strimzi"
        ))
    })
}

/// Loggers with their levels.
type Loggers = Vec<(String, String)>;

/// Derives the node's settings from the container, writes the files that the image would write, and
/// formats new log directories unless the node does so itself.
///
/// Returns the configuration, what a node that formats itself needs for that, and the log levels.
/// Returns `None` with `--configure`, which only writes the files.
fn prepare(
    image: Option<Image>,
    parsed: &Parsed,
) -> Result<Option<(Config, FirstStart, Loggers)>, Error> {
    let variables = server::variables()?;
    let image = image.unwrap_or_else(|| Image::guess(&variables));
    let read = |path: &str| std::fs::read(path).ok();
    // The password of a node that only logs in to itself.
    let secret = Uuid::random().to_string();
    let mut start = container::start(image, &variables, &read, &secret).map_err(Error::Config)?;

    // New files must be writable for group 0, which all images and platforms use.
    share_with_group();
    let config_folder = Path::new(image.config_folder());
    if let Some(mounted) = image.mounted_folder(&variables) {
        link_mounted_files(Path::new(mounted), config_folder, &mut start.warnings);
    }
    let written = write_properties_files(image, &start);
    if parsed.has("configure") {
        return written.map(|()| None);
    }
    // Only tools in the container read the generated properties files, so a failed write is only a warning.
    if let Err(error) = written {
        start.warnings.push(error.to_string());
    }

    // Resolve the references to secrets in the settings.
    let remarks = server::resolve(&mut start.settings, &variables)?;
    for warning in start.warnings.iter().chain(&remarks) {
        complain(&format!("vltava container: {warning}\n"));
    }
    let config = Config::from_map(start.settings.clone())?;
    for hint in config.log_dirs().iter().filter_map(|folder| hint_at_owner(folder)) {
        complain(&format!("vltava container: {hint}\n"));
    }

    let (config, first) = first_start(image, config, &start)?;
    Ok(Some((config, first, start.loggers)))
}

/// Writes the node's settings, and the settings for tools if the image has any.
fn write_properties_files(image: Image, start: &Start) -> Result<(), Error> {
    write(Path::new(image.written_file()), &start.settings)?;

    let Some(tools) = &start.tools else { return Ok(()) };
    for name in ["producer.properties", "consumer.properties"] {
        let path = Path::new(image.config_folder()).join(name);
        // Do not overwrite existing client properties files: they may be the user's own.
        if !path.exists() {
            write(&path, tools)?;
        }
    }
    Ok(())
}

/// Makes all new files writable by group 0. Images and platforms use different user ids, but all use group 0.
pub(super) fn share_with_group() {
    use rustix::process::{getegid, geteuid, umask};
    if getegid().is_root() && !geteuid().is_root() {
        umask(umask(Mode::WOTH) - Mode::WGRP);
    }
}

/// A hint for the user if the data in `folder` belongs to another user and cannot be written.
fn hint_at_owner(folder: &Path) -> Option<String> {
    let paths = ["", ".lock", "__cluster_metadata-0"].map(|name| folder.join(name));
    let path = paths.iter().find(|path| {
        rustix::fs::access(path.as_path(), Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS)
    })?;
    let owner = path.metadata().ok()?.uid();
    let user = rustix::process::getuid().as_raw();
    Some(format!(
        "{} belongs to the user {owner}, and the container runs as {user}: set `user: \"{owner}\"` in the Compose file, \
         or give the volume to {user}",
        path.display()
    ))
}

/// Links the user's files in `mounted` into `target`, the image's configuration folder, where
/// settings may name them. The images copy the files, but links also pick up renewed certificates.
fn link_mounted_files(mounted: &Path, target: &Path, warnings: &mut Vec<String>) {
    for entry in std::fs::read_dir(mounted).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let path = entry.path();
        let place = target.join(&name);
        // Kubernetes keeps the versions of mounted files in folders that begin with dots.
        if name == "server.properties" || name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        match place.symlink_metadata() {
            Ok(existing) if existing.is_dir() => link_mounted_files(&path, &place, warnings),
            Ok(_) => {}
            Err(_) => {
                if let Err(error) = std::os::unix::fs::symlink(&path, &place) {
                    warnings.push(format!("{} cannot be created: {error}", place.display()));
                }
            }
        }
    }
}

/// Writes settings to a file, readable for its user alone.
fn write(path: &Path, settings: &Map) -> Result<(), Error> {
    write_private(path, &container::properties(settings))
}

/// Decides who formats the log directories, and returns the configuration to start with.
///
/// A node that has peers to ask formats itself, with `controller.quorum.auto.format.enable` and the
/// returned [`FirstStart`]. Otherwise the directories are formatted here.
fn first_start(image: Image, config: Config, start: &Start) -> Result<(Config, FirstStart), Error> {
    const KEY: &str = "controller.quorum.auto.format.enable";
    let has_auto_format_setting = config.originals().contains_key(KEY);

    // A new cluster without a given id gets the image's default id. But that of `apache/kafka` is the
    // same everywhere, and so cannot tell a foreign cluster from this one. It is therefore not used
    // if the operator has set the key for automatic formatting.
    let default_id = if has_auto_format_setting && image == Image::Apache {
        None
    } else {
        start.new_cluster_id.clone()
    };
    let cluster_id = start.cluster_id.clone().or(default_id);

    // Without that setting, the node formats itself if it has a dynamic quorum, and must ask other
    // nodes before it can format.
    let has_peers = has_peers(image, &config, start, cluster_id.is_some());
    let is_auto_format_implied =
        !has_auto_format_setting && has_peers && config.controller_quorum_voters().is_empty();
    let formats_itself = is_auto_format_implied || config.controller_quorum_auto_format_enable();
    if !formats_itself {
        format(image, &config, start)?;
        return Ok((config, FirstStart::default()));
    }

    // Invalid initial controllers are an error only for a node that is not formatted yet.
    let is_new = stored_cluster(&config)?.is_none();
    let voters = match start.initial_controllers.as_deref().map(parse_voters) {
        Some(Err(failure)) if is_new => return Err(Error::Config(failure.to_string())),
        voters => voters.and_then(Result::ok).unwrap_or_default(),
    };

    let mut settings = start.settings.clone();
    settings.insert(KEY.to_owned(), "true".to_owned());
    // `is_alone` means that the node's only bootstrap server is the node itself.
    if !voters.is_empty() && is_alone(&config) {
        // A new volume does not name the voters, so the node finds their leader only through the
        // bootstrap servers. List all initial controllers there.
        let servers: Vec<_> =
            voters.iter().map(|voter| host_port(&voter.host, voter.port)).collect();
        settings.insert("controller.quorum.bootstrap.servers".to_owned(), servers.join(","));
    }

    let first = FirstStart {
        // The default id is only for a new node. A node that is formatted already is compared only
        // with an id that the operator has given.
        cluster_id: if is_new { cluster_id } else { start.cluster_id.clone() },
        controllers: voters.into_iter().map(|voter| (voter.host, voter.port)).collect(),
        users: start.users.clone(),
    };
    Ok((Config::from_map(settings)?, first))
}

/// Whether the node has to ask other nodes before it can format its log directories.
fn has_peers(image: Image, config: &Config, start: &Start, has_cluster_id: bool) -> bool {
    // `confluentinc/cp-kafka` requires `CLUSTER_ID`, and `format` says so.
    if !has_cluster_id && image == Image::Confluent {
        return false;
    }
    if !config.is_controller() {
        return !has_cluster_id;
    }
    if let Some(voters) = &start.initial_controllers {
        return voters.contains(',');
    }
    config.controller_quorum_bootstrap_servers().len() > 1
        || (config.controller_quorum_auto_join_enable() && !is_alone(config))
}

/// Formats the log directories that are new.
///
/// A new controller of a dynamic quorum starts with the initial controllers if they are given. If
/// they are not, and its bootstrap servers name another controller, it must join that cluster.
fn format(image: Image, config: &Config, start: &Start) -> Result<(), Error> {
    let stored = stored_cluster(config)?;
    let is_new = stored.is_none();
    // The cluster's id is the one that is given, or else the stored one, or else the default.
    let cluster_id = start.cluster_id.clone().or(stored).or_else(|| start.new_cluster_id.clone());
    if cluster_id.is_none() && image == Image::Confluent {
        return Err(Error::Config(
            "CLUSTER_ID is missing: `vltava storage random-uuid` makes one, for all nodes of the cluster".to_owned(),
        ));
    }

    let is_dynamic_controller =
        config.is_controller() && config.controller_quorum_voters().is_empty();
    let now = Clock::System.now();
    let formatted = match &start.initial_controllers {
        // The initial controllers are named.
        Some(voters) if is_dynamic_controller && is_new => {
            parse_voters(voters).and_then(|voters| {
                let mut request = Request::new(config, cluster_id.unwrap_or_default(), now);
                request.initial_voters = Some(voters);
                request.scram = start.users.clone();
                request.run(&Disk, &mut std::io::sink())
            })
        }
        // The bootstrap servers name another controller, whose cluster this one must join.
        _ if is_dynamic_controller && is_new && !is_alone(config) => {
            if !config.controller_quorum_auto_join_enable() {
                return Err(Error::Config(
                    "controller.quorum.bootstrap.servers has another address than that of this controller, and each \
                     controller would begin a cluster of its own: name all of them in the variable for \
                     controller.quorum.voters, or in KAFKA_INITIAL_CONTROLLERS. To have this one join the cluster at \
                     that address, set controller.quorum.auto.join.enable=true"
                        .to_owned(),
                ));
            }
            let cluster_id = cluster_id.ok_or_else(|| {
                Error::Config(
                    "a controller that joins a cluster needs its id: set KAFKA_CLUSTER_ID"
                        .to_owned(),
                )
            })?;
            let mut request = Request::new(config, cluster_id, now);
            request.ignore_formatted = true;
            request.run(&Disk, &mut std::io::sink())
        }
        // A broker, a static voter, a single controller, or a node that has run before.
        _ => format_with_users(config, cluster_id.as_deref(), start.users.clone(), now).map(drop),
    };
    formatted.map_err(|failure| Error::Config(failure.to_string()))
}

/// Whether this controller is the only one configured: its only bootstrap server is itself, by one of its names or an
/// address of this machine.
fn is_alone(config: &Config) -> bool {
    let [(host, port)] = config.controller_quorum_bootstrap_servers() else { return false };
    let listener_hosts: Vec<_> = config
        .listeners()
        .iter()
        .chain(config.advertised_controller_listeners())
        .filter(|listener| config.is_controller_listener(&listener.name) && listener.port == *port)
        .map(|listener| &*listener.host)
        .collect();
    if listener_hosts.is_empty() {
        return false;
    }

    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let is_own_name = listener_hosts
        .iter()
        .chain(&["localhost", &*machine])
        .any(|name| name.eq_ignore_ascii_case(host));
    is_own_name || is_local_host(host)
}

/// Whether `host` resolves to an address of this machine, which binding the address tests.
fn is_local_host(host: &str) -> bool {
    (host, 0)
        .to_socket_addrs()
        .is_ok_and(|mut addresses| addresses.any(|address| TcpListener::bind(address).is_ok()))
}

/// Returns the log filter for the startup, from the level of Kafka's root logger.
fn startup_log_filter(loggers: &Loggers) -> String {
    let root = loggers.iter().find(|(name, _)| name == "root").map(|(_, level)| &**level);
    let level = match root {
        Some("TRACE") => "trace",
        Some("DEBUG") => "debug",
        Some("WARN") => "warn",
        Some("ERROR") => "error",
        Some("FATAL" | "OFF") => "off",
        _ => "info",
    };
    format!("{level},sled=warn,actix=warn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounted_files_appear_in_the_images_folder() {
        let root = tempfile::tempdir().expect("there is room");
        let path = |name: &str| root.path().join(name);
        for folder in ["mounted/certs", "own/certs"] {
            std::fs::create_dir_all(path(folder)).expect("there is room");
        }
        for file in ["mounted/certs/key", "mounted/kept", "mounted/server.properties", "own/kept"] {
            std::fs::write(path(file), file).expect("there is room");
        }
        let mut warnings = Vec::new();
        link_mounted_files(&path("mounted"), &path("own"), &mut warnings);
        let found = ["own/certs/key", "own/kept", "own/server.properties"]
            .map(|file| std::fs::read_to_string(path(file)).unwrap_or_default());
        assert_eq!(found, ["mounted/certs/key", "own/kept", ""]);
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn initial_controllers_are_asked_before_a_volume_is_formatted() {
        let volume = tempfile::tempdir().expect("there is room");
        let config = Config::combined([
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("controller.quorum.bootstrap.servers", "localhost:9093"),
            ("log.dirs", volume.path().to_str().expect("a plain name")),
        ]);
        let voters = format!("1@a:9093:{},2@b:9093:{}", Uuid::random(), Uuid::random());
        let settings = config.originals().clone();
        let start = Start { settings, initial_controllers: Some(voters), ..Start::default() };
        let (config, first) = first_start(Image::Bitnami, config, &start).expect("it is valid");
        assert!(config.controller_quorum_auto_format_enable());
        assert_eq!(first.controllers, [("a".to_owned(), 9093), ("b".to_owned(), 9093)]);
        assert_eq!(config.controller_quorum_bootstrap_servers(), first.controllers);
        assert_eq!(stored_cluster(&config).expect("it is read"), None);
    }

    #[test]
    fn a_controller_with_another_bootstrap_server_is_not_alone() {
        let is_alone = |servers: &str| {
            let config = Config::combined([
                ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
                ("controller.quorum.bootstrap.servers", servers),
            ]);
            is_alone(&config)
        };
        assert!(is_alone("localhost:9093") && is_alone("127.0.0.1:9093"));
        assert!(!is_alone("localhost:9094"), "another node on this machine");
        // An address for documentation, which no machine has.
        assert!(!is_alone("192.0.2.1:9093"));
        assert!(!is_alone("localhost:9093,localhost:9094"));
    }
}
