//! Files that users name on the command line: their bytes or their text, or what is wrong with them.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::options::Exception;
use vltava_protocol::encoding;

/// The most that is read of a file; the largest plans for a cluster take some 50 MB.
pub const BYTES_MAX: u64 = 256 << 20;

/// A file's bytes. The error names the file and the cause.
pub fn read(path: impl AsRef<Path>) -> Result<Vec<u8>, Exception> {
    let path = path.as_ref();
    read_up_to(path, BYTES_MAX).map_err(|error| refusal(path, &error))
}

/// The bytes of a file of settings or passwords, which has a lower limit.
pub fn read_settings(path: impl AsRef<Path>) -> Result<Vec<u8>, Exception> {
    let path = path.as_ref();
    vltava_config::user_file::read(path).map_err(|error| refusal(path, &error))
}

/// The bytes of a file that a node has written. It may have any size, but a pipe or a device has the usual limit.
pub fn read_stored(path: &Path) -> io::Result<Vec<u8>> {
    if path.is_file() { std::fs::read(path) } else { read_up_to(path, BYTES_MAX) }
}

/// A file's text, as Kafka's `Utils.readFileAsString` reads it, or in UTF-16.
pub fn read_text(path: &str) -> Result<String, Exception> {
    let bytes = read(path)?;
    encoding::decode(&bytes).ok_or_else(|| {
        if bytes.contains(&0) {
            return Exception::plain(format!("{path}: {}", encoding::NotText));
        }
        let line = 1 + valid_part(&bytes).iter().filter(|byte| **byte == b'\n').count();
        Exception::plain(format!("{path}: line {line} is neither UTF-8 nor UTF-16"))
    })
}

/// The exception for a file that cannot be read.
pub fn refusal(path: &Path, error: &io::Error) -> Exception {
    let path = path.display();
    Exception::plain(match error.kind() {
        ErrorKind::NotFound => format!("{path}: there is no such file"),
        ErrorKind::PermissionDenied => format!("{path}: permission denied"),
        ErrorKind::IsADirectory => format!("{path} is a directory"),
        _ => format!("{path}: {error}"),
    })
}

/// The bytes of a file that may have at most `bytes_max`, a whole number of MiB.
pub fn read_up_to(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    vltava_config::user_file::read_up_to(File::open(path)?, bytes_max)
}

/// The bytes before the first that is not UTF-8.
fn valid_part(bytes: &[u8]) -> &[u8] {
    let end = std::str::from_utf8(bytes).map_or_else(|error| error.valid_up_to(), str::len);
    bytes.get(..end).unwrap_or(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("plan.json");
        let text = path.to_str().expect("a path in UTF-8");
        let says = |path: &str| read_text(path).expect_err("it cannot be read");

        assert_eq!(says(text).message, format!("{text}: there is no such file"));
        let directory = folder.path().to_str().expect("a path in UTF-8");
        assert_eq!(says(directory).message, format!("{directory} is a directory"));
        std::fs::write(&path, b"{\n\"topic\": \"gr\xf6\xdfe\"}").expect("written");
        assert!(says(text).message.ends_with(": line 2 is neither UTF-8 nor UTF-16"));
        std::fs::write(&path, b"{\0}\0").expect("written");
        assert!(says(text).message.ends_with("nor UTF-16 with a byte order mark"));

        let denied = refusal(&path, &ErrorKind::PermissionDenied.into());
        assert_eq!(denied.message, format!("{text}: permission denied"));
        let large = read_up_to(&path, 3).expect_err("it is larger");
        assert_eq!(large.kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn text_may_be_utf_16() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("offsets.csv");
        let bytes: Vec<u8> =
            "\u{feff}größe,0,1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&path, bytes).expect("written");
        assert_eq!(read_text(path.to_str().expect("a path in UTF-8")), Ok("größe,0,1".to_owned()));
    }
}
