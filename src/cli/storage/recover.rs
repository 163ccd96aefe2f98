//! The command line of `vltava storage recover`, which rebuilds the controllers' quorum from surviving
//! copies of the metadata log. `node::recover` does the work.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::cli::argparse::Parsed;
use vltava_config::{Config, Sources};
use vltava_log::files::disk::Disk;
use vltava_node::Environment;
use vltava_node::format::Failure;
use vltava_node::recover::{Checked, Request, Survivor, is_in_use, newest, order};
use vltava_protocol::error::Error;
use vltava_protocol::types::METADATA_TOPIC;

/// The options that cannot go with `--inspect`, and with `--rejoin`.
const EXCLUDED: [(&str, &[&str]); 2] = [
    ("inspect", &["execute", "rejoin", "at-next-start"]),
    ("rejoin", &["from", "standalone", "initial-controllers"]),
];

pub(super) fn run(parsed: &Parsed, out: &mut dyn Write) -> Result<i32, Failure> {
    dispatch(parsed, out)
        .map_err(|error| super::terse(format!("vltava storage recover: {}", error_text(error))))
}

fn load(path: &str) -> Result<Config, Error> {
    let mut variables = crate::cli::server::variables()?;
    // In a pod of the chart this is a pattern, and the file has the node's addresses.
    variables
        .retain(|name, value| name != "KAFKA_ADVERTISED_LISTENERS" || !value.contains("{pod}"));
    Sources { file: Some(Path::new(path)), variables, overrides: Vec::new() }.load()
}

/// Returns the copies of the metadata that a value of `--from` names: the folders in it, if any of
/// them has a metadata log, or else the value itself.
fn copies(value: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(value).into_iter().flatten().flatten();
    let mut inner: Vec<_> =
        entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    inner.sort_unstable();
    if inner.iter().any(|path| path.join(format!("{METADATA_TOPIC}-0")).is_dir()) {
        inner
    } else {
        vec![value.into()]
    }
}

fn error_text(error: Error) -> String {
    match error {
        Error::Config(text) | Error::Corrupt(text) => text,
        other => other.to_string(),
    }
}

/// Inspects or recovers, as the options say, and returns the exit code.
fn dispatch(parsed: &Parsed, out: &mut dyn Write) -> Result<i32, Error> {
    // Refuse options that exclude each other.
    for (option, others) in EXCLUDED {
        if parsed.has(option)
            && let Some(other) = others.iter().find(|other| parsed.has(other))
        {
            return Err(Error::Config(format!("--{option} cannot go with --{other}")));
        }
    }

    // `--from` names copies of the metadata log. Without it, `--inspect` looks at the node's own.
    let from: Vec<_> = parsed.values("from").iter().flat_map(|value| copies(value)).collect();
    let config = parsed.value("config").map(load).transpose()?;
    if parsed.has("inspect") && !from.is_empty() {
        return inspect(&from, out);
    }

    let Some(config) = config else {
        return Err(Error::Config("name the node's settings with --config".to_owned()));
    };
    if parsed.has("inspect") {
        return inspect(&[config.metadata_log_dir()], out);
    }
    recover(parsed, &config, from, out)?;
    Ok(0)
}

/// Prints the state of the copy in each of `dirs`. Returns 1 if any copy cannot be used.
fn inspect(dirs: &[PathBuf], out: &mut dyn Write) -> Result<i32, Error> {
    let mut usable = Vec::new();
    for dir in dirs {
        match Survivor::read(&Disk, dir) {
            Ok(copy) => {
                writeln!(out, "{copy}")?;
                usable.push(copy);
            }
            Err(error) => writeln!(out, "{}", error_text(error))?,
        }
    }
    if dirs.len() > 1 {
        writeln!(out, "The newest is {}.", newest(&usable)?.path.display())?;
    }
    Ok(i32::from(usable.len() < dirs.len()))
}

/// Prints the plan of the recovery. With `--execute`, carries it out, or with `--at-next-start`
/// leaves it for the node's next start.
fn recover(
    parsed: &Parsed,
    config: &Config,
    from: Vec<PathBuf>,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let request = Request {
        from,
        standalone: parsed.has("standalone"),
        initial_controllers: parsed.value("initial-controllers").map(str::to_owned),
        replace: parsed.has("replace"),
        rejoin: parsed.has("rejoin"),
    };
    let environment = Environment::default();

    // Find out whether the node runs before the plan reads its log. A node that stops during the
    // checks may write more than the plan has read, and must still count as running.
    let is_running = is_in_use(&Disk, config);
    // Checks the request, and describes its plan in `text`.
    let checked = actix_rt::System::new().block_on(Checked::new(config, &environment, &request))?;
    write!(out, "{}", checked.text)?;
    if !parsed.has("execute") {
        return Ok(writeln!(out, "Nothing was changed. Add --execute to do this.")?);
    }

    out.flush()?;
    // The node must be able to use the files that are written. So refuse to run as root if it has
    // another user, and make new files writable for group 0, as containers need.
    check_user(config)?;
    crate::cli::container::share_with_group();
    if parsed.has("at-next-start") {
        // Store the request in the node's directory, where the node finds it when it starts.
        order::place(config, &environment, &request, &checked)?;
        return Ok(writeln!(
            out,
            "The node does this at its next start. Restart it within an hour."
        )?);
    }

    if is_running {
        return Err(Error::Config("the node runs. Stop it, or add --at-next-start".to_owned()));
    }
    if let Some(saved) = checked.execute(config, &environment)? {
        writeln!(out, "The node's former metadata is saved in {}.", saved.display())?;
    }
    Ok(writeln!(out, "Done. The node can be started.")?)
}

/// Refuses to run as root if the node's files belong to another user, who could not open the files
/// that root leaves behind.
fn check_user(config: &Config) -> Result<(), Error> {
    let dir = config.metadata_log_dir();
    let owner =
        dir.ancestors().find_map(|dir| dir.metadata().ok()).map_or(0, |metadata| metadata.uid());
    let node = dir.join(".lock").metadata().map_or(owner, |lock| lock.uid());
    if rustix::process::geteuid().is_root() && node != 0 {
        Err(Error::Config(format!(
            "{} belongs to the user {node}: run this with sudo -u '#{node}'",
            dir.display()
        )))
    } else {
        Ok(())
    }
}
