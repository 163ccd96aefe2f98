//! An order for a recovery, which a running node carries out at its next start.
//!
//! It exists because nothing can run in a container while the node is
//! stopped. The order is a file with lines of `KEY=VALUE` in the metadata directory.
//!
//! All checks are repeated at that start. An order that fails them, or is old, is dropped, and the
//! node starts as it was.

use super::{Checked, Request, refuse};
use crate::parts::Environment;
use vltava_config::Config;
use vltava_log::files::{Durability, replace};
use vltava_protocol::error::Error;
use vltava_protocol::types::Millis;

const FILE: &str = "recovery.properties";
/// How long an order is valid. A forgotten order must not take effect at some later restart of the
/// whole cluster.
const VALID_MS: u64 = 3_600_000;

/// Identifies the copy that the operator has seen in the plan, by its cluster and its end. It
/// changes if the old quorum comes back.
fn basis(checked: &Checked) -> String {
    let end = checked.plan.as_ref().map(|plan| plan.source.copy.end).unwrap_or_default();
    format!("{} {} {}", checked.cluster_id, end.epoch, end.offset)
}

/// Stores the order for a request that was checked.
///
/// # Errors
/// `Io`.
pub fn place(
    config: &Config,
    environment: &Environment,
    request: &Request,
    checked: &Checked,
) -> Result<(), Error> {
    let mut lines = vec![
        format!("time={}", environment.clock.now()),
        format!("basis={}", basis(checked)),
        format!("standalone={}", request.standalone),
        format!("replace={}", request.replace),
        format!("rejoin={}", request.rejoin),
    ];
    lines.extend(request.initial_controllers.iter().map(|voters| format!("voters={voters}")));
    if let Some(plan) = &checked.plan {
        lines.push(format!("from={}", std::path::absolute(&plan.source.path)?.display()));
    }

    let path = config.metadata_log_dir().join(FILE);
    replace(&*environment.files, &path, lines.join("\n").as_bytes(), Durability::All)
        .map_err(Error::io(path.display()))
}

/// Parses the order `text`, and repeats all checks of its request.
///
/// Fails if the order is too old, or if the copy is no longer the one that the operator has seen.
async fn check(config: &Config, environment: &Environment, text: &str) -> Result<Checked, Error> {
    let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    let time = value("time").and_then(|time| time.parse::<Millis>().ok());
    if time.is_none_or(|time| time.abs_diff(environment.clock.now()) > VALID_MS) {
        return refuse("it is more than an hour old");
    }

    let request = Request {
        from: value("from").into_iter().map(Into::into).collect(),
        standalone: value("standalone") == Some("true"),
        initial_controllers: value("voters").map(str::to_owned),
        replace: value("replace") == Some("true"),
        rejoin: value("rejoin") == Some("true"),
    };

    let checked = Checked::new(config, environment, &request).await?;
    let is_repeated = checked.plan.as_ref().is_some_and(|plan| plan.is_repeated);
    if is_repeated || value("basis") == Some(&basis(&checked)) {
        Ok(checked)
    } else {
        refuse("the metadata has changed since")
    }
}

/// Carries out the stored order, if there is one, and removes it. After an error of the disk, the
/// order stays for the next start.
pub(crate) async fn carry_out(config: &Config, environment: &Environment) -> Result<(), Error> {
    let files = &*environment.files;
    let dir = config.metadata_log_dir();
    let path = dir.join(FILE);
    // A disk that cannot be read is reported later, when the directories are opened.
    let Ok(bytes) = files.read(&path) else { return Ok(()) };

    match check(config, environment, &String::from_utf8_lossy(&bytes)).await {
        Ok(checked) => {
            let saved = checked.execute(config, environment)?;
            tracing::warn!(
                plan = checked.text,
                saved = saved.map(|path| path.display().to_string()),
                "the order of `vltava storage recover` was carried out"
            );
        }
        Err(error) => tracing::error!(%error, "the order of `vltava storage recover` is dropped"),
    }
    files.remove(&path).and_then(|()| files.fsync_dir(&dir)).map_err(Error::io(path.display()))
}
