//! Writes a new `.tar.gz` of plain files. Never replaces a file.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};

/// The folder that unpacking makes.
const FOLDER: &str = "vltava-report";

/// A `.tar.gz` that is being written.
pub(super) struct Archive {
    out: Builder<GzEncoder<File>>,
    /// The modification time of each entry, in seconds since 1970.
    time_s: i64,
}

impl Archive {
    /// Creates the file, for its owner alone. Its entries get the time `time_s`.
    pub(super) fn create(path: &str, time_s: i64) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { out: Builder::new(GzEncoder::new(file, Compression::default())), time_s })
    }

    /// Adds a file.
    pub(super) fn add(&mut self, name: &str, text: &str) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(text.len() as u64);
        header.set_mtime(self.time_s.unsigned_abs());
        self.out.append_data(&mut header, format!("{FOLDER}/{name}"), text.as_bytes())
    }

    /// Ends the archive, and syncs the file.
    pub(super) fn finish(self) -> io::Result<()> {
        self.out.into_inner()?.finish()?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn a_long_name_stays_whole() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("report.tar.gz").display().to_string();
        let name = "n".repeat(120);
        let mut archive = Archive::create(&path, 1).expect("created");
        archive.add(&name, "text").expect("added");
        archive.finish().expect("finished");

        let mut read = tar::Archive::new(GzDecoder::new(File::open(path).expect("opened")));
        let entry = read.entries().expect("entries").next().expect("one").expect("readable");
        assert_eq!(&*entry.path_bytes(), format!("{FOLDER}/{name}").as_bytes());
        assert_eq!(io::read_to_string(entry).expect("its content"), "text");
    }
}
