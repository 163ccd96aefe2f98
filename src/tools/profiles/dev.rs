//! Lets tools find the cluster of `vltava dev` without an option, and tells several apart by their folders.
//!
//! Each cluster writes a profile, and holds a lock on it for as long as it runs. Without the lock its addresses are
//! ignored: the port may belong to something else by then, such as a tunnel to another cluster. The file stays as long
//! as the data, so that a command in the folder of a stopped cluster does not reach that of another project.

use std::fs::{File, OpenOptions, TryLockError};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::{BROKERS, file, variable};
use crate::clients::registry;
use vltava_protocol::text::OnOneLine;

/// The prefixes of the comments that hold facts about the cluster which are no client properties.
const STATUS: &str = "# status: ";
const FOLDER: &str = "# folder: ";
const DATA: &str = "# data: ";

/// A cluster of `vltava dev`.
#[derive(Clone, Debug)]
pub struct Dev {
    /// The addresses of its brokers, separated by commas.
    pub brokers: String,
    /// The monitoring address of a single node.
    pub status: Option<String>,
    pub(crate) registry: Option<String>,
    pub(crate) profile: PathBuf,
    /// The folder in which it was started.
    folder: PathBuf,
    is_running: bool,
    has_data: bool,
}

impl Dev {
    fn read(profile: PathBuf) -> Option<Self> {
        let file = File::open(&profile).ok()?;
        let text = std::io::read_to_string(&file).ok()?;
        let after = |start: &str| text.lines().find_map(|line| line.strip_prefix(start));
        Some(Self {
            brokers: after(&format!("{BROKERS}="))?.to_owned(),
            status: after(STATUS).map(str::to_owned),
            registry: after(&format!("{}=", registry::URL)).map(str::to_owned),
            folder: after(FOLDER)?.into(),
            is_running: matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)),
            has_data: after(DATA).is_some_and(|data| Path::new(data).exists()),
            profile,
        })
    }

    /// Its brokers and its folder, for people.
    pub(super) fn name(&self) -> String {
        format!("{}, started in {}", self.brokers, self.folder.display())
    }
}

/// The folder in which each cluster has its profile.
fn profiles_folder() -> Option<PathBuf> {
    Some(file::folder().ok()?.with_file_name("dev"))
}

/// Publishes a profile with these client `properties` for the cluster in the directory `data`, and
/// keeps it locked until the process ends. `status` is the monitoring address of a single node.
/// Returns `None` if the file cannot be written.
pub fn offer(data: &Path, properties: &str, status: Option<&str>) -> Option<()> {
    let folder = profiles_folder()?;
    std::fs::create_dir_all(&folder).ok()?;

    // Clean up the profiles of clusters that have stopped and whose data is deleted.
    for dev in read_all() {
        if !dev.is_running && !dev.has_data {
            // If this fails, the file does no harm: without its lock it is ignored.
            let _ = std::fs::remove_file(&dev.profile);
        }
    }

    // The file is named after the data directory, so a restart replaces it.
    let data = data.canonicalize().ok()?;
    let mut hasher = DefaultHasher::new();
    data.hash(&mut hasher);
    let path = folder.join(format!("{:016x}.new", hasher.finish()));

    // Facts that are no client properties go into comments.
    let mut text = status.map(|address| format!("{STATUS}{address}\n")).unwrap_or_default();
    for (prefix, directory) in [(FOLDER, std::env::current_dir().ok()?), (DATA, data)] {
        text += &format!("{prefix}{}\n", OnOneLine(&directory.to_string_lossy()));
    }

    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).ok()?;
    file.try_lock().ok()?;
    text += properties;
    file.write_all(text.as_bytes()).ok()?;

    // Tools see the file only when it is whole and locked.
    std::fs::rename(&path, path.with_extension("properties")).ok()?;
    // Keep the file open, and so locked, for the life of the process.
    std::mem::forget(file);
    Some(())
}

/// Reads the profiles of all clusters, running or not.
fn read_all() -> Vec<Dev> {
    // The results of unit tests must not depend on what their user runs beside them.
    if cfg!(test) {
        return Vec::new();
    }
    let Some(folder) = profiles_folder() else { return Vec::new() };

    let files = std::fs::read_dir(&folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "properties"));
    let mut devs = Vec::from_iter(files.filter_map(Dev::read));
    devs.sort_by_key(Dev::name);
    devs
}

/// The clusters that run.
pub fn running() -> Vec<Dev> {
    read_all().into_iter().filter(|dev| dev.is_running).collect()
}

/// The clusters that were started in the working directory, or else in the nearest folder above it that has any.
pub(super) fn in_project() -> Vec<Dev> {
    let devs = read_all();
    let home = variable("HOME").map(PathBuf::from).unwrap_or_default();
    let working_directory = std::env::current_dir().unwrap_or_default();
    for folder in working_directory.ancestors() {
        // A first try in the home directory does not make all that is below it one project.
        let started_here: Vec<_> = devs
            .iter()
            .filter(|dev| dev.folder == folder)
            .filter(|dev| dev.is_running || (dev.has_data && !home.starts_with(folder)))
            .cloned()
            .collect();
        if !started_here.is_empty() {
            return started_here;
        }
    }
    Vec::new()
}

/// Returns the running cluster of this project, or else the only one that runs. Returns `None` if
/// no cluster runs.
///
/// # Errors
/// Any choice would be a guess.
pub fn find_intended() -> Result<Option<Dev>, String> {
    let running = running();
    let project = in_project();
    let choices = if project.is_empty() { &running } else { &project };
    let why = match Vec::from_iter(choices.iter().filter(|dev| dev.is_running))[..] {
        _ if running.is_empty() => return Ok(None),
        [only] => return Ok(Some(only.clone())),
        [] => "The 'vltava dev' of this folder does not run. Start it, or name another cluster",
        _ => "Several clusters of 'vltava dev' run. Name the one that you mean",
    };
    let lines = Vec::from_iter(running.iter().map(Dev::name)).join("\n  ");
    Err(format!("{why} with -b:\n  {lines}"))
}
