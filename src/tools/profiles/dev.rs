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

/// The beginnings of the comments with what is no property of clients.
const STATUS: &str = "# status: ";
const FOLDER: &str = "# folder: ";
const DATA: &str = "# data: ";

/// A cluster of `vltava dev`.
#[derive(Clone, Debug)]
pub struct Dev {
    /// Its brokers.
    pub brokers: String,
    /// The monitoring address of a single node.
    pub status: Option<String>,
    pub(crate) registry: Option<String>,
    pub(crate) profile: PathBuf,
    /// The folder in which it was started. Vltava 0.3.0 does not tell it.
    folder: Option<PathBuf>,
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
            folder: after(FOLDER).map(PathBuf::from),
            is_running: matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)),
            has_data: after(DATA).is_some_and(|data| Path::new(data).exists()),
            profile,
        })
    }

    /// Its brokers and its folder, for people.
    pub(super) fn name(&self) -> String {
        let folder = self.folder.as_ref().map(|it| format!(", started in {}", it.display()));
        format!("{}{}", self.brokers, folder.unwrap_or_default())
    }
}

fn entries() -> Option<PathBuf> {
    Some(file::folder().ok()?.with_file_name("dev"))
}

/// Offers the cluster in the directory `data` with these client properties, until the process ends. `status` is the
/// monitoring address of a single node. None if the file cannot be written.
pub fn offer(data: &Path, properties: &str, status: Option<&str>) -> Option<()> {
    let entries = entries()?;
    std::fs::create_dir_all(&entries).ok()?;
    for gone in all().iter().filter(|it| !it.is_running && !it.has_data && it.folder.is_some()) {
        // A file that stays is ignored.
        let _ = std::fs::remove_file(&gone.profile);
    }
    let data = data.canonicalize().ok()?;
    let mut hasher = DefaultHasher::new();
    data.hash(&mut hasher);
    let path = entries.join(format!("{:016x}.new", hasher.finish()));
    let mut text = status.map(|it| format!("{STATUS}{it}\n")).unwrap_or_default();
    for (start, folder) in [(FOLDER, std::env::current_dir().ok()?), (DATA, data)] {
        text += &format!("{start}{}\n", OnOneLine(&folder.to_string_lossy()));
    }
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path).ok()?;
    file.try_lock().ok()?;
    text += properties;
    file.write_all(text.as_bytes()).ok()?;
    // Tools see the file only when it is whole and locked.
    std::fs::rename(&path, path.with_extension("properties")).ok()?;
    std::mem::forget(file);
    offer_to_earlier_tools(&entries.with_extension("properties"), &text);
    Some(())
}

/// Tools of 0.3.0 read one file, which belongs to the cluster that has started first.
fn offer_to_earlier_tools(path: &Path, text: &str) -> Option<()> {
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path).ok()?;
    file.try_lock().ok()?;
    file.set_len(0).ok()?;
    file.write_all(text.as_bytes()).ok()?;
    std::mem::forget(file);
    Some(())
}

fn all() -> Vec<Dev> {
    // The results of unit tests must not depend on what their user runs beside them.
    let Some(entries) = entries().filter(|_| !cfg!(test)) else { return Vec::new() };
    let files = std::fs::read_dir(&entries)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
        .filter(|path| path.extension().is_some_and(|it| it == "properties"));
    // A cluster of 0.3.0 has only the file beside the folder.
    let earlier = Dev::read(entries.with_extension("properties")).filter(|it| it.folder.is_none());
    let mut all = Vec::from_iter(files.filter_map(Dev::read).chain(earlier));
    all.sort_by_key(Dev::name);
    all
}

/// The clusters that run.
pub fn running() -> Vec<Dev> {
    all().into_iter().filter(|dev| dev.is_running).collect()
}

/// The clusters that were started in the working directory, or else in the nearest folder above it that has any.
pub(super) fn of_project() -> Vec<Dev> {
    let all = all();
    let home = variable("HOME").map(PathBuf::from).unwrap_or_default();
    let of_folder = |folder: &Path| {
        // A first try in the home directory does not make all that is below it one project.
        let counts = |dev: &&Dev| dev.is_running || (dev.has_data && !home.starts_with(folder));
        let here = all.iter().filter(|dev| dev.folder.as_deref() == Some(folder));
        Vec::from_iter(here.filter(counts).cloned())
    };
    let here = std::env::current_dir().unwrap_or_default();
    here.ancestors().map(of_folder).find(|found| !found.is_empty()).unwrap_or_default()
}

/// The cluster of this project, or else the only one; none if none runs.
///
/// # Errors
/// Any choice would be a guess.
pub fn meant() -> Result<Option<Dev>, String> {
    let running = running();
    let project = of_project();
    let choices = if project.is_empty() { &running } else { &project };
    let why = match Vec::from_iter(choices.iter().filter(|dev| dev.is_running))[..] {
        _ if running.is_empty() => return Ok(None),
        [one] => return Ok(Some(one.clone())),
        [] => "The 'vltava dev' of this folder does not run. Start it, or name another cluster",
        _ => "Several clusters of 'vltava dev' run. Name the one that you mean",
    };
    let lines = Vec::from_iter(running.iter().map(Dev::name)).join("\n  ");
    Err(format!("{why} with -b:\n  {lines}"))
}
