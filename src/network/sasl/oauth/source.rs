//! External sources of keys and tokens: the URL settings, the list of allowed URLs, and files that are reloaded when
//! they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;

use crate::http::Url;
use crate::sasl::{ALLOWED_URLS, JAVA_ALLOWED_FILES, JAVA_ALLOWED_URLS, Lookup, Mechanism};
use vltava_config::user_file;
use vltava_protocol::types::list_items;

/// The value of a setting that is an address.
pub(super) enum Address {
    File(PathBuf),
    Http(Url),
}

/// An OAUTHBEARER setting; none if it is blank.
pub(super) fn setting(settings: Lookup<'_>, key: &str) -> Option<String> {
    let value = settings(Mechanism::OAuthBearer, key)?;
    let trimmed = value.trim();
    (!trimmed.is_empty()).then(|| trimmed.to_owned())
}

/// A boolean setting. With a listener prefix it is not normalised, so it may be in capitals.
pub(super) fn is_on(settings: Lookup<'_>, key: &str) -> bool {
    setting(settings, key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// A setting that is a number.
pub(super) fn number(settings: Lookup<'_>, key: &str, default: u64) -> Result<u64, String> {
    let Some(text) = setting(settings, key) else { return Ok(default) };
    text.parse().map_err(|_| {
        format!("Invalid value {text} for configuration {key}: not a number of 0 or more")
    })
}

impl Address {
    /// Reads the URL in the setting `key`, which must be in the list of allowed URLs.
    pub(super) fn load(settings: Lookup<'_>, key: &str) -> Result<Self, String> {
        let text = setting(settings, key)
            .ok_or_else(|| format!("The OAuth configuration option {key} value is required"))?;

        let wrong = |why: &str| format!("{key} has the URL {text}, which {why}");
        let (protocol, rest) =
            text.split_once(':').ok_or_else(|| wrong("is missing the protocol"))?;
        let address = match protocol.to_ascii_lowercase().as_str() {
            "file" => Self::File(file_path(rest).into()),
            "http" | "https" => Self::Http(Url::parse(&text).ok_or_else(|| wrong("is malformed"))?),
            _ => {
                let why = format!("begins with {protocol}, not with http, https or file");
                return Err(wrong(&why));
            }
        };

        if !allowed_urls(settings).contains(&text) {
            return Err(format!(
                "{key} has the URL {text}, which is not allowed. Add it to {ALLOWED_URLS}"
            ));
        }
        Ok(address)
    }
}

fn allowed_urls(settings: Lookup<'_>) -> Vec<String> {
    let lists = [ALLOWED_URLS, JAVA_ALLOWED_URLS].map(|key| setting(settings, key));
    lists.iter().flatten().flat_map(|urls| list_items(urls)).map(str::to_owned).collect()
}

/// The value of a setting that is a path. It must be allowed as a `file:` address, or in Kafka's own list of files.
pub(super) fn allowed_file(settings: Lookup<'_>, key: &str) -> Result<PathBuf, String> {
    let path = setting(settings, key)
        .ok_or_else(|| format!("The OAuth configuration option {key} value is required"))?;
    let files = setting(settings, JAVA_ALLOWED_FILES).unwrap_or_default();
    let is_allowed = list_items(&files).any(|file| file == path)
        || allowed_urls(settings)
            .iter()
            .filter_map(|url| url.strip_prefix("file:"))
            .any(|rest| file_path(rest) == path);
    if is_allowed {
        Ok(path.into())
    } else {
        Err(format!(
            "{key} names the file {path}, which is not allowed. Add file://{path} to {ALLOWED_URLS}"
        ))
    }
}

/// The path in the part of a URL after `file:`. The name of a host before it is ignored.
fn file_path(rest: &str) -> &str {
    match rest.strip_prefix("//") {
        Some(rest) => rest.find('/').map_or("", |path| &rest[path..]),
        None => rest,
    }
}

/// Makes a value of a file's text.
type Read<T> = Box<dyn Fn(&str) -> Result<T, String> + Send + Sync>;

/// The value of a file, read again when the file has changed.
pub(super) struct Watched<T> {
    path: PathBuf,
    read: Read<T>,
    last: Mutex<Option<(Stamp, Arc<T>)>>,
}

/// A file's modification time and size, for detecting changes.
type Stamp = (Option<SystemTime>, u64);

impl<T> Watched<T> {
    /// Starts watching the file at `path`, which must exist.
    pub(super) fn open(
        path: &Path,
        read: impl Fn(&str) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let watched = Self { path: path.to_owned(), read: Box::new(read), last: Mutex::default() };
        watched.get()?;
        Ok(watched)
    }

    /// Returns the file's value, and reads the file again first if it has changed.
    pub(super) fn get(&self) -> Result<Arc<T>, String> {
        let failed = |why: String| format!("{}: {why}", self.path.display());
        let metadata = std::fs::metadata(&self.path).map_err(|error| failed(error.to_string()))?;
        let stamp = (metadata.modified().ok(), metadata.len());
        let mut last = self.last.lock();
        if let Some((_, value)) = last.as_ref().filter(|(read, _)| *read == stamp) {
            return Ok(value.clone());
        }

        let bytes = user_file::read(&self.path).map_err(|error| failed(error.to_string()))?;
        let text = vltava_protocol::encoding::decode_lossy(&bytes)
            .map_err(|error| failed(error.to_string()))?;
        let value = Arc::new((self.read)(text.trim()).map_err(failed)?);
        *last = Some((stamp, value.clone()));
        Ok(value)
    }
}
