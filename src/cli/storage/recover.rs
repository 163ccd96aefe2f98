//! The command line of `vltava storage recover`. `node::recover` does the work.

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
        .map_err(|error| super::terse(format!("vltava storage recover: {}", text_of(error))))
}

fn load(path: &str) -> Result<Config, Error> {
    let mut variables = crate::cli::server::variables()?;
    // In a pod of the chart this is a pattern, and the file has the node's addresses.
    variables
        .retain(|name, value| name != "KAFKA_ADVERTISED_LISTENERS" || !value.contains("{pod}"));
    Sources { file: Some(Path::new(path)), variables, overrides: Vec::new() }.load()
}

/// The copies that a value of `--from` names: itself, or the folders in it if it is a collection.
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

fn text_of(error: Error) -> String {
    match error {
        Error::Config(text) | Error::Corrupt(text) => text,
        other => other.to_string(),
    }
}

fn dispatch(parsed: &Parsed, out: &mut dyn Write) -> Result<i32, Error> {
    for (option, others) in EXCLUDED {
        if let Some(other) = others.iter().find(|other| parsed.has(option) && parsed.has(other)) {
            return Err(Error::Config(format!("--{option} cannot go with --{other}")));
        }
    }
    let from: Vec<_> = parsed.values("from").iter().flat_map(|value| copies(value)).collect();
    match &parsed.value("config").map(load).transpose()? {
        _ if parsed.has("inspect") && !from.is_empty() => inspect(&from, out),
        Some(config) if parsed.has("inspect") => inspect(&[config.metadata_log_dir()], out),
        Some(config) => recover(parsed, config, from, out).map(|()| 0),
        None => Err(Error::Config("name the node's settings with --config".to_owned())),
    }
}

/// Prints each copy. Returns 1 if one of them cannot be used.
fn inspect(dirs: &[PathBuf], out: &mut dyn Write) -> Result<i32, Error> {
    let mut found = Vec::new();
    for dir in dirs {
        match Survivor::read(&Disk, dir) {
            Ok(one) => {
                writeln!(out, "{one}")?;
                found.push(one);
            }
            Err(error) => writeln!(out, "{}", text_of(error))?,
        }
    }
    if dirs.len() > 1 {
        writeln!(out, "The newest is {}.", newest(&found)?.path.display())?;
    }
    Ok(i32::from(found.len() < dirs.len()))
}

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
    // Looked at first: a node that stops during the checks may write more than the plan has read.
    let runs = is_in_use(&Disk, config);
    let checked = actix_rt::System::new().block_on(Checked::new(config, &environment, &request))?;
    write!(out, "{}", checked.text)?;
    if !parsed.has("execute") {
        return Ok(writeln!(out, "Nothing was changed. Add --execute to do this.")?);
    }
    out.flush()?;
    check_user(config)?;
    crate::cli::container::share_with_group();
    if parsed.has("at-next-start") {
        order::place(config, &environment, &request, &checked)?;
        return Ok(writeln!(
            out,
            "The node does this at its next start. Restart it within an hour."
        )?);
    }
    if runs {
        return Err(Error::Config("the node runs. Stop it, or add --at-next-start".to_owned()));
    }
    if let Some(saved) = checked.execute(config, &environment)? {
        writeln!(out, "The node's former metadata is saved in {}.", saved.display())?;
    }
    Ok(writeln!(out, "Done. The node can be started.")?)
}

/// Refuses to leave files of root among those of a service, which could not open them.
fn check_user(config: &Config) -> Result<(), Error> {
    let dir = config.metadata_log_dir();
    let owner = dir.ancestors().find_map(|dir| dir.metadata().ok()).map_or(0, |found| found.uid());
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
