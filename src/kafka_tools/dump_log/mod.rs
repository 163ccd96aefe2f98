//! `kafka-dump-log`: prints the contents of a partition's files. It connects to no broker and writes nothing.
//!
//! The output is that of Kafka's tool, errors included: a failure prints the first line of Java's exception and
//! ends with status 1. Caveats: batches of formats 0 and 1 are an error; decoder classes other than Kafka's own
//! `StringDecoder` cannot be loaded.

mod batches;
mod decoders;
mod indexes;
mod options;
mod producers;
mod remote;

#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use self::options::{Asked, Options};
use vltava_protocol::java;
use vltava_tools::tool::KAFKA_VERSION;
use vltava_tools::user_file;

/// Runs the tool with `args`, without its own name, and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let mut out = BufWriter::new(io::stdout().lock());
    let mut err = io::stderr().lock();
    run_with(args, &mut out, &mut err)
}

/// Runs the tool with the given output streams, and returns the exit code.
fn run_with(args: &[String], out: &mut dyn Write, err: &mut dyn Write) -> i32 {
    let options = match options::parse(args) {
        Ok(Asked::Dump(options)) => options,
        Ok(Asked::Help) => {
            let _ = write!(out, "{}", vltava_tools::help::commands::files::DUMP_LOG.help());
            return 0;
        }
        Ok(Asked::Version) => {
            let _ = writeln!(out, "{KAFKA_VERSION}");
            return 0;
        }
        Err(usage) => {
            let _ = write!(err, "{usage}");
            return 1;
        }
    };

    let mut dump = Dump { options: &options, out, err, complaints: Complaints::default() };
    let outcome = dump.dump_files();
    let _ = dump.out.flush();
    match outcome {
        Ok(()) => 0,
        // The reader of the output is gone, so there is nobody to tell.
        Err(Failure::Output) => 1,
        Err(Failure::Exception(exception)) => {
            let _ = writeln!(dump.err, "{exception}");
            1
        }
    }
}

/// The reason why the tool ends early.
enum Failure {
    /// The output cannot be written: its reader is gone.
    Output,
    /// An error, with the message to print.
    Exception(String),
}

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Self {
        Self::Output
    }
}

fn exception(message: impl fmt::Display) -> Failure {
    Failure::Exception(message.to_string())
}

/// The state of one run of the tool.
struct Dump<'r> {
    options: &'r Options,
    out: &'r mut dyn Write,
    err: &'r mut dyn Write,
    complaints: Complaints,
}

/// For each file, the pairs of offsets or timestamps that should match but do not.
type Pairs = Vec<(String, Vec<(i64, i64)>)>;

/// The mismatches that are printed at the end, by file, in the order of discovery.
#[derive(Default)]
struct Complaints {
    /// The offsets of index entries, each with the last offset of its batch. Only one pair is
    /// printed for an entry.
    index: Pairs,
    /// The timestamps of time index entries, and the latest timestamps of their batches.
    timestamp: Pairs,
    /// The timestamps of time index entries that do not increase, each with the previous timestamp.
    order: Pairs,
    /// The offsets of time index entries that end no batch, and the last offset of their batch, or −1.
    missing: Pairs,
    /// The offsets before and after each gap between records. Only one pair is printed for an
    /// offset.
    gaps: Pairs,
}

/// Adds a mismatch in `file` to the list `about`.
fn note_mismatch(about: &mut Pairs, file: &Path, pair: (i64, i64)) {
    let name = absolute(file);
    match about.iter_mut().find(|(file, _)| *file == name) {
        Some((_, pairs)) => pairs.push(pair),
        None => about.push((name, vec![pair])),
    }
}

impl Dump<'_> {
    /// Prints each file in the way that its suffix calls for, and then the mismatches.
    fn dump_files(&mut self) -> Result<(), Failure> {
        for name in java::split(&self.options.files, ',') {
            let file = PathBuf::from(java_path(name));
            writeln!(self.out, "Dumping {}", file.display())?;
            match file.extension().and_then(|suffix| suffix.to_str()) {
                Some("log" | "checkpoint") => self.log(&file)?,
                Some("index") => self.offset_index(&file)?,
                Some("timeindex") => self.time_index(&file)?,
                Some("txnindex") => self.transaction_index(&file)?,
                Some("snapshot") => self.producer_snapshot(&file)?,
                _ => {
                    self.out.flush()?;
                    writeln!(self.err, "Ignoring unknown file {}", file.display())?;
                }
            }
        }
        self.out.flush()?;
        self.print_complaints()
    }

    /// Prints on standard error the mismatches that were noted while the files were dumped, by kind
    /// and by file, in the words of Kafka's tool.
    fn print_complaints(&mut self) -> Result<(), Failure> {
        let err = &mut self.err;
        for (file, pairs) in &mut self.complaints.index {
            writeln!(err, "Mismatches in :{file}")?;
            // Sort by the index's offset, and keep one pair for each. They are printed in
            // descending order.
            keep_last_pairs(pairs);
            for (index, log) in pairs.iter().rev() {
                writeln!(err, "  Index offset: {index}, log offset: {log}")?;
            }
        }

        for (file, pairs) in &self.complaints.timestamp {
            writeln!(err, "Found timestamp mismatch in :{file}")?;
            for (index, log) in pairs {
                writeln!(err, "  Index timestamp: {index}, log timestamp: {log}")?;
            }
        }

        for (file, pairs) in &self.complaints.order {
            writeln!(err, "Found out of order timestamp in :{file}")?;
            for (index, before) in pairs {
                writeln!(
                    err,
                    "  Index timestamp: {index}, Previously indexed timestamp: {before}"
                )?;
            }
        }

        for (file, pairs) in &self.complaints.missing {
            writeln!(err, "The following indexed offsets are not found in :{file}")?;
            for (index, log) in pairs {
                writeln!(err, "Indexed offset: {index}, found log offset: {log}")?;
            }
        }

        for (file, pairs) in &mut self.complaints.gaps {
            writeln!(err, "Non-consecutive offsets in {file}")?;
            keep_last_pairs(pairs);
            for (before, after) in pairs {
                writeln!(err, "  {before} is followed by {after}")?;
            }
        }
        Ok(())
    }
}

/// A path as Java's `File` normalises it: without doubled and trailing slashes.
fn java_path(name: &str) -> String {
    let mut path = String::with_capacity(name.len());
    for character in name.chars() {
        if character != '/' || !path.ends_with('/') {
            path.push(character);
        }
    }
    if path.len() > 1 && path.ends_with('/') {
        path.pop();
    }
    path
}

/// The absolute path of a file, not otherwise changed.
fn absolute(file: &Path) -> String {
    // Joining an absolute path replaces the working directory.
    std::env::current_dir().unwrap_or_default().join(file).display().to_string()
}

/// Sorts the pairs by their first number, and keeps only the last pair for each such number.
fn keep_last_pairs(pairs: &mut Vec<(i64, i64)>) {
    pairs.reverse();
    pairs.sort_by_key(|(first, _)| *first);
    pairs.dedup_by_key(|(first, _)| *first);
}

fn file_name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The offset in a file's name.
fn base_offset(file: &Path) -> Result<i64, Failure> {
    number_in_name(stem(file))
}

fn number_in_name<N: FromStr>(text: &str) -> Result<N, Failure> {
    let why = format!("The file's name must have a number in place of '{text}'.");
    text.parse().map_err(|_| exception(why))
}

/// A file's name up to its first dot.
fn stem(file: &Path) -> &str {
    file_name(file).split('.').next().unwrap_or_default()
}

/// The file of the same segment with another suffix.
fn sibling(file: &Path, suffix: &str) -> PathBuf {
    Path::new(&absolute(file)).with_file_name(format!("{}.{suffix}", stem(file)))
}

fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    user_file::read_stored(file).map_err(|error| refused(file, &error))
}

/// The failure of a file that cannot be read.
fn refused(file: &Path, error: &io::Error) -> Failure {
    let thrown = user_file::refusal(file, error);
    exception(thrown)
}
