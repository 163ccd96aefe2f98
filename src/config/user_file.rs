//! Reads the files that users name, up to a limit, so that a wrong path such as `/dev/zero` cannot use up the memory.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The largest file of settings, passwords or keys.
pub const SETTINGS_BYTES_MAX: u64 = 8 << 20;

/// The bytes of a file of settings, passwords or keys.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_up_to(File::open(path)?, SETTINGS_BYTES_MAX)
}

/// All bytes of `input`, which may have at most `bytes_max`, a whole number of MiB.
pub fn read_up_to(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let why = format!("the file is larger than {} MiB", bytes_max >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        let error = read("/dev/zero").expect_err("it has no end");
        assert_eq!(error.to_string(), "the file is larger than 8 MiB");
        assert_eq!(read_up_to(io::repeat(b'a').take(1 << 20), 1 << 20).unwrap().len(), 1 << 20);
    }
}
