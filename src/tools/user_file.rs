//! Files that users name on the command line: their bytes or their text, or what is wrong with them.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

use crate::options::Exception;
use vltava_protocol::encoding;

/// The most that is read of a file; the largest plans for a cluster take some 50 MB.
const BYTES_MAX: u64 = 256 << 20;

/// A file's bytes. The error has the class that Java's `Files.newInputStream` throws, and names the cause.
pub(super) fn read(path: impl AsRef<Path>) -> Result<Vec<u8>, Exception> {
    let path = path.as_ref();
    read_up_to(path, BYTES_MAX).map_err(|error| refusal(path, &error))
}

/// A file's text, as Kafka's `Utils.readFileAsString` reads it, or in UTF-16.
pub(super) fn read_text(path: &str) -> Result<String, Exception> {
    let unable = |why: &str, causes: Vec<String>| Exception {
        class: "java.io.IOException".to_owned(),
        message: format!("Unable to read file {path}{why}"),
        causes,
        ..Exception::default()
    };
    let bytes = read(path).map_err(|thrown| unable("", vec![thrown.line()]))?;
    encoding::decode(&bytes).ok_or_else(|| {
        let line = 1 + valid_part(&bytes).iter().filter(|byte| **byte == b'\n').count();
        unable(&format!(": line {line} is neither UTF-8 nor UTF-16"), Vec::new())
    })
}

/// The exception for a file that cannot be read.
pub(super) fn refusal(path: &Path, error: &io::Error) -> Exception {
    let path = path.display();
    match error.kind() {
        ErrorKind::NotFound => {
            Exception::new("java.nio.file.NoSuchFileException", path.to_string())
        }
        ErrorKind::PermissionDenied => Exception::new(
            "java.nio.file.AccessDeniedException",
            format!("{path}: permission denied"),
        ),
        ErrorKind::IsADirectory => {
            Exception::new("java.io.IOException", format!("{path} is a directory"))
        }
        _ => Exception::new("java.io.IOException", format!("{path}: {error}")),
    }
}

fn read_up_to(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(most + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > most {
        let why = format!("larger than {} MiB", most >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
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

        let missing = says(text);
        assert_eq!(missing.message, format!("Unable to read file {text}"));
        assert_eq!(missing.causes, [format!("java.nio.file.NoSuchFileException: {text}")]);

        let directory = folder.path().to_str().expect("a path in UTF-8");
        assert_eq!(
            says(directory).causes,
            [format!("java.io.IOException: {directory} is a directory")]
        );

        std::fs::write(&path, b"{\n\"topic\": \"gr\xf6\xdfe\"}").expect("written");
        assert!(says(text).message.ends_with(": line 2 is neither UTF-8 nor UTF-16"));

        let denied = refusal(&path, &ErrorKind::PermissionDenied.into()).line();
        assert_eq!(
            denied,
            format!("java.nio.file.AccessDeniedException: {text}: permission denied")
        );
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
