//! Reads the settings, environment variables and files that describe a cloud identity. Errors name
//! them, but never show their content.

use std::fmt;
use std::fs::File;
use std::io::Read as _;

use serde_json::Value;

use crate::object_store::{Error, Variables, run_blocking};
use vltava_protocol::encoding;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// A longer value is more likely a token or a key in the wrong place than a path.
const PATH_SHOWN_MAX: usize = 200;

/// A text that `Debug` hides.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Secret(pub(super) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The value of a setting or a variable, with its name for messages.
#[derive(Clone, Debug)]
pub(crate) struct Named {
    pub(super) name: String,
    value: Secret,
}

impl Named {
    pub(crate) fn new(name: impl Into<String>, value: &str) -> Self {
        Self { name: name.into(), value: Secret(value.trim().to_owned()) }
    }

    /// Reads an environment variable. Returns `None` if it is unset or blank.
    pub(crate) fn variable(variables: &Variables, name: &str) -> Option<Self> {
        let variable = Self::new(name, &variables(name)?);
        if variable.value().is_empty() { None } else { Some(variable) }
    }

    pub(crate) fn value(&self) -> &str {
        &self.value.0
    }

    /// The same name for a value that is derived from this one.
    pub(crate) fn with(&self, value: &str) -> Self {
        Self::new(&self.name, value)
    }

    /// Treats the value as a path, and returns the trimmed text of that file. Blocks the thread.
    pub(crate) fn read(&self) -> Result<String, String> {
        let mut bytes = Vec::new();
        File::open(self.value())
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| self.file_error(&format!("cannot be read: {error}")))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(self.file_error("is larger than 1 MiB"));
        }

        let text = encoding::decode(&bytes).ok_or_else(|| {
            self.file_error("is neither UTF-8, nor UTF-16 with a byte order mark")
        })?;
        let text = text.trim();
        if text.is_empty() { Err(self.file_error("is empty")) } else { Ok(text.to_owned()) }
    }

    /// Describes a problem with the file. Omits the path if it looks like a secret that was given
    /// in place of a path.
    fn file_error(&self, why: &str) -> String {
        let name = &self.name;
        let path = self.value();
        if path.len() > PATH_SHOWN_MAX || path.contains(['{', '\n']) {
            format!("{name} must be the path of a file, not its content: the file {why}")
        } else {
            format!("the file {path} of {name} {why}")
        }
    }
}

/// Runs `read` on a blocking thread, to reload files that were valid at startup. A failure counts
/// as temporary, because another program may be writing the files.
pub(super) async fn reread<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Error> {
    run_blocking(move || read().map_err(Error::Unavailable)).await
}

/// Fails if more than one of these settings is set.
pub(super) fn at_most_one(settings: &[&Option<Named>]) -> Result<(), String> {
    let mut set = settings.iter().filter_map(|setting| setting.as_ref());
    match (set.next(), set.next()) {
        (Some(first), Some(second)) => {
            Err(format!("{} and {} exclude each other: set only one", first.name, second.name))
        }
        _ => Ok(()),
    }
}

/// A string of a JSON object, unless it is empty.
pub(super) fn field<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object[name].as_str().filter(|text| !text.is_empty())
}
