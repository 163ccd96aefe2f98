//! Writes a new `.tar.gz` of plain files. Never replaces a file.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK: usize = 512;
/// The folder that unpacking makes.
const FOLDER: &str = "vltava-report";

/// A `.tar.gz` that is being written.
pub(super) struct Archive {
    out: GzEncoder<File>,
    /// The modification time of each entry, in seconds since 1970.
    time_s: i64,
}

impl Archive {
    /// Creates the file, for its owner alone. Its entries get the time `time_s`.
    pub(super) fn create(path: &str, time_s: i64) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { out: GzEncoder::new(file, Compression::default()), time_s })
    }

    /// Adds a file. `name` must be short and in ASCII, because a tar header has room for 100 bytes.
    pub(super) fn add(&mut self, name: &str, text: &str) -> io::Result<()> {
        let path = format!("{FOLDER}/{name}");
        // Name, mode, user, group, size and time; after the checksum come type, link and format.
        let start = format!(
            "{path:\0<100.100}{:07o}\0{1:07o}\0{1:07o}\0{2:011o}\0{3:011o}\0",
            0o600,
            0,
            text.len(),
            self.time_s
        );
        let end = format!("{:\0<101}ustar\0{:\0<249}", "0", "00");
        // The checksum is the sum of the header's bytes, with spaces in its own place.
        let sum: u32 = start.bytes().chain([b' '; 8]).chain(end.bytes()).map(u32::from).sum();
        write!(self.out, "{start}{sum:06o}\0 {end}{text}")?;
        self.out.write_all(&[0; BLOCK][..text.len().next_multiple_of(BLOCK) - text.len()])
    }

    /// Ends the archive with two empty blocks, and syncs the file.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.write_all(&[0; 2 * BLOCK])?;
        self.out.finish()?.sync_all()
    }
}
