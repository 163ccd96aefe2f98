//! What scripts expect of a node that they start by Kafka's names: `-daemon`, and the lines that they wait for.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{complain, say, server};
use vltava_config::Config;
use vltava_node::joining::FirstStart;
use vltava_protocol::error::Error;

/// Runs `kafka-server-start`, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    let code = match arguments {
        [first, rest @ ..] if first == "-daemon" => daemon(rest),
        _ => server::run_with(arguments, |config| {
            serve(config, FirstStart::default(), server::LOG, |_| {})
        }),
    };
    // Kafka has no code of its own for a wrong command line.
    if vltava_tools::convention::is_kafkas() { code.min(1) } else { code }
}

/// Runs a node until it is told to stop, and returns the exit code. Also prints the lines that Kafka
/// logs when it has started and stopped, for which scripts wait. [`server::serve`] gets the parameters.
///
/// The lines go to standard output, as Kafka's do, and bypass the log, so that no level hides them.
pub(super) fn serve(
    config: Config,
    first_start: FirstStart,
    log_filter: &str,
    ready: impl FnOnce(&vltava_node::Running) + 'static,
) -> i32 {
    let as_json = config.logging_format() == "json";
    let id = config.node_id();
    let is_broker = config.is_broker();

    let code = server::serve(config, first_start, log_filter, move |running| {
        ready(running);
        print_line(as_json, "Transitioning from RECOVERY to RUNNING");
        if is_broker {
            print_line(
                as_json,
                &format!("[BrokerServer id={id}] Transition from STARTING to STARTED"),
            );
        }
        print_line(
            as_json,
            &format!(
                "[KafkaRaftServer nodeId={id}] Kafka Server started (kafka.server.KafkaRaftServer)"
            ),
        );
    });

    if code == 0 {
        if is_broker {
            print_line(
                as_json,
                &format!("[BrokerServer id={id}] shut down completed (kafka.server.BrokerServer)"),
            );
        }
        print_line(as_json, &format!("[SharedServer id={id}] Stopping SharedServer"));
    }
    code
}

fn print_line(as_json: bool, line: &str) {
    if as_json {
        say(&format!("{{\"message\":\"{line}\"}}\n"));
    } else {
        say(&format!("{line}\n"));
    }
}

/// Starts the node in the background, and returns the exit code.
///
/// Does not wait for the node to serve: the caller may have to start the other voters first.
fn daemon(arguments: &[String]) -> i32 {
    if let Err(stop) = server::parse(arguments) {
        return server::unparsed(stop);
    }
    let Err(error) = spawn(arguments, &log_folder()) else { return 0 };
    complain(&format!("vltava server-start: {error}\n"));
    1
}

/// Runs this program again as `server-start`, with its output appended to `server.log` in `folder`.
fn spawn(arguments: &[String], folder: &Path) -> Result<(), Error> {
    let path = folder.join("server.log");
    let open_log = || {
        fs::create_dir_all(folder)
            .and_then(|()| File::options().create(true).append(true).open(&path))
            .map_err(Error::io(format!("{} (LOG_DIR chooses its folder)", path.display())))
    };

    let program = std::env::current_exe().map_err(Error::io("the path of this program"))?;
    let mut command = Command::new(&program);
    command.arg0("vltava").arg("server-start").args(arguments);
    command.stdin(Stdio::null()).stdout(open_log()?).stderr(open_log()?);
    // In a group of its own, the node gets no signal from the caller's terminal.
    command.process_group(0).spawn().map(drop).map_err(Error::io(program.display()))
}

/// `LOG_DIR`, or else `logs` beside the folder of a link such as `/opt/kafka/bin/kafka-server-start.sh`, or else `logs`
/// in the working directory.
fn log_folder() -> PathBuf {
    if let Some(folder) = std::env::var_os("LOG_DIR").filter(|folder| !folder.is_empty()) {
        return folder.into();
    }
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let bin = program
        .parent()
        .filter(|folder| folder.ends_with("bin") && *folder != Path::new("/usr/bin"));
    bin.map_or_else(|| "logs".into(), |bin| bin.with_file_name("logs"))
}
