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

/// Runs the node until it is told to stop, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    let parsed = match CONTAINER.parse(arguments) {
        Ok(parsed) => parsed,
        Err(stop) => return server::unparsed(stop),
    };
    if parsed.value("like") == Some("strimzi") {
        return if parsed.has("configure") {
            server::unparsed(CONTAINER.wrong("Strimzi's operator writes the settings itself"))
        } else {
            super::strimzi::run()
        };
    }
    let image = match named_image(&parsed) {
        Ok(image) => image,
        Err(stop) => return server::unparsed(stop),
    };
    match prepare(image, &parsed) {
        Ok(None) => 0,
        Ok(Some((config, first, loggers))) => {
            server_start::serve(config, first, &filter(&loggers), move |_| {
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
        CONTAINER.wrong(format!("there is no image {name}: apache, confluent, bitnami or strimzi"))
    })
}

/// Loggers with their levels.
type Loggers = Vec<(String, String)>;

/// Prepares the node and returns its configuration and log levels; none if only the file was to be written.
fn prepare(
    image: Option<Image>,
    parsed: &Parsed,
) -> Result<Option<(Config, FirstStart, Loggers)>, Error> {
    let variables = server::variables()?;
    let image = image.unwrap_or_else(|| Image::of(&variables));
    let read = |path: &str| std::fs::read(path).ok();
    let secret = Uuid::random().to_string();
    let mut start = container::start(image, &variables, &read, &secret).map_err(Error::Config)?;
    share_with_group();
    let own = Path::new(image.own_folder());
    if let Some(mounted) = image.mounted_folder(&variables) {
        link(Path::new(mounted), own, &mut start.warnings);
    }
    let written = write(Path::new(image.written_file()), &start.settings).and_then(|()| {
        let Some(tools) = &start.tools else { return Ok(()) };
        let paths = ["producer.properties", "consumer.properties"].map(|name| own.join(name));
        // Do not overwrite existing client properties files: they may be the user's own.
        paths.iter().filter(|path| !path.exists()).try_for_each(|path| write(path, tools))
    });
    if parsed.has("configure") {
        return written.map(|()| None);
    }
    // Only tools in the container read the generated properties files, so a failed write is only a warning.
    start.warnings.extend(written.err().map(|error| error.to_string()));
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
    let is_refused =
        |path: &Path| rustix::fs::access(path, Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS);
    let path = paths.iter().find(|path| is_refused(path))?;
    let owner = path.metadata().ok()?.uid();
    let own = rustix::process::getuid().as_raw();
    Some(format!(
        "{} belongs to the user {owner}, and the container runs as {own}: set `user: \"{owner}\"` in the Compose file, \
         or give the volume to {own}",
        path.display()
    ))
}

/// Links the user's files into the image's own folder, where settings may name them. The images copy them; links also
/// pick up renewed certificates.
fn link(mounted: &Path, own: &Path, warnings: &mut Vec<String>) {
    for entry in std::fs::read_dir(mounted).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let path = entry.path();
        let place = own.join(&name);
        // Kubernetes keeps the versions of mounted files in folders that begin with dots.
        if name == "server.properties" || name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        match place.symlink_metadata() {
            Ok(there) if there.is_dir() => link(&path, &place, warnings),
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

/// Leaves formatting to the node if it has peers to ask, and otherwise formats here.
fn first_start(image: Image, config: Config, start: &Start) -> Result<(Config, FirstStart), Error> {
    const KEY: &str = "controller.quorum.auto.format.enable";
    let is_chosen = config.originals().contains_key(KEY);
    // The id of `apache/kafka` is the same everywhere, and so tells no foreign cluster from this one.
    let usual = start.new_cluster_id.clone().filter(|_| !is_chosen || image != Image::Apache);
    let cluster_id = start.cluster_id.clone().or(usual);
    let has_peers = match &start.initial_controllers {
        _ if cluster_id.is_none() && image == Image::Confluent => false,
        _ if !config.is_controller() => cluster_id.is_none(),
        Some(voters) => voters.contains(','),
        None if config.controller_quorum_bootstrap_servers().len() > 1 => true,
        None => config.controller_quorum_auto_join_enable() && !is_alone(&config),
    };
    let is_implied = !is_chosen && has_peers && config.controller_quorum_voters().is_empty();
    if !is_implied && !config.controller_quorum_auto_format_enable() {
        return format(image, &config, start).map(|()| (config, FirstStart::default()));
    }
    let is_new = stored_cluster(&config)?.is_none();
    let voters = match start.initial_controllers.as_deref().map(parse_voters) {
        Some(Err(failure)) if is_new => return Err(Error::Config(failure.to_string())),
        voters => voters.and_then(Result::ok).unwrap_or_default(),
    };
    let mut settings = start.settings.clone();
    settings.insert(KEY.to_owned(), "true".to_owned());
    if !voters.is_empty() && is_alone(&config) {
        // A new volume does not name the voters, so the node finds their leader only by this setting.
        let all: Vec<_> = voters.iter().map(|one| host_port(&one.host, one.port)).collect();
        settings.insert("controller.quorum.bootstrap.servers".to_owned(), all.join(","));
    }
    let first = FirstStart {
        cluster_id: if is_new { cluster_id } else { start.cluster_id.clone() },
        controllers: voters.into_iter().map(|one| (one.host, one.port)).collect(),
        users: start.users.clone(),
    };
    Ok((Config::from_map(settings)?, first))
}

/// Formats the log directories that are new.
fn format(image: Image, config: &Config, start: &Start) -> Result<(), Error> {
    let stored = stored_cluster(config)?;
    let is_new = stored.is_none();
    let id = start.cluster_id.clone().or(stored).or_else(|| start.new_cluster_id.clone());
    if id.is_none() && image == Image::Confluent {
        return Err(Error::Config(
            "CLUSTER_ID is missing: `vltava storage random-uuid` makes one, for all nodes of the cluster".to_owned(),
        ));
    }
    let is_dynamic = config.is_controller() && config.controller_quorum_voters().is_empty();
    let now = Clock::System.now();
    let formatted = match &start.initial_controllers {
        Some(voters) if is_dynamic && is_new => parse_voters(voters).and_then(|voters| {
            let mut request = Request::new(config, id.unwrap_or_default(), now);
            request.initial_voters = Some(voters);
            request.scram = start.users.clone();
            request.run(&Disk, &mut std::io::sink())
        }),
        _ if is_dynamic && is_new && !is_alone(config) => {
            if !config.controller_quorum_auto_join_enable() {
                return Err(Error::Config(
                    "controller.quorum.bootstrap.servers has another address than that of this controller, and each \
                     controller would begin a cluster of its own: name all of them in the variable for \
                     controller.quorum.voters, or in KAFKA_INITIAL_CONTROLLERS. To have this one join the cluster at \
                     that address, set controller.quorum.auto.join.enable=true"
                        .to_owned(),
                ));
            }
            let id = id.ok_or_else(|| {
                Error::Config(
                    "a controller that joins a cluster needs its id: set KAFKA_CLUSTER_ID"
                        .to_owned(),
                )
            })?;
            let mut request = Request::new(config, id, now);
            request.ignore_formatted = true;
            request.run(&Disk, &mut std::io::sink())
        }
        _ => format_with_users(config, id.as_deref(), start.users.clone(), now).map(drop),
    };
    formatted.map_err(|failure| Error::Config(failure.to_string()))
}

/// Whether this controller is the only one configured: its only bootstrap server is itself, by one of its names or an
/// address of this machine.
fn is_alone(config: &Config) -> bool {
    let [(host, port)] = config.controller_quorum_bootstrap_servers() else { return false };
    let own: Vec<_> = config
        .listeners()
        .iter()
        .chain(config.advertised_controller_listeners())
        .filter(|one| config.is_controller_listener(&one.name) && one.port == *port)
        .map(|one| &*one.host)
        .collect();
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let is_named =
        || own.iter().chain(&["localhost", &*machine]).any(|name| name.eq_ignore_ascii_case(host));
    // Binding an address tests whether it belongs to this machine.
    let is_here = || {
        let addresses = (&**host, 0).to_socket_addrs();
        addresses.is_ok_and(|mut all| all.any(|address| TcpListener::bind(address).is_ok()))
    };
    !own.is_empty() && (is_named() || is_here())
}

/// The log filter during startup: the level of Kafka's root logger.
fn filter(loggers: &Loggers) -> String {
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
        link(&path("mounted"), &path("own"), &mut warnings);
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
