//! `kafka-console-producer`: sends the lines of standard input as records to a topic, with Kafka's options and
//! output.

mod input;
mod json;
mod line;
mod options;
mod schemas;

use std::io::IsTerminal;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::Instant;

use json::JsonReader;
use line::LineReader;
use options::Options;
use schemas::Encoding;
use vltava_client::producer::{Producer, ProducerError, Record};
use vltava_protocol::clock::Clock;
use vltava_schemas::Format;
use vltava_tools::help::commands::records::CONSOLE_PRODUCER;
use vltava_tools::options::{Exception, Usage};
use vltava_tools::{complain, tool};

const USAGE: Usage = Usage::new(&CONSOLE_PRODUCER);
/// The number of blocks of input lines that are read ahead.
const BLOCKS_AHEAD: usize = 8;
/// The longest wait for input between two checks for responses.
const IDLE: Duration = Duration::from_secs(1);

/// The lengths of a record's key and value, for error messages.
type Lengths = (Option<usize>, Option<usize>);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    start(None, args)
}

/// Runs the tool for records with a schema of this format.
pub(crate) fn run_with(format: Format, args: &[String]) -> i32 {
    start(Some(format), args)
}

fn start(format: Option<Format>, args: &[String]) -> i32 {
    let options = match options::parse(&USAGE, args, format) {
        Ok(options) => options,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    match tool::run(produce(options)) {
        Ok(code) => code,
        Err(thrown) => thrown.report(),
    }
}

/// Sends the input until it ends or the user interrupts the tool. Returns the exit code.
async fn produce(options: Options) -> Result<i32, Exception> {
    let reader = LineReader::new(&options.reader)?;
    let json = if options.is_json { Some(JsonReader::new(&options)?) } else { None };
    // With a schema format such as Avro, the key and the value in each line are JSON, which
    // `encoding` encodes by their schemas. With `--json`, the whole line is JSON, and its reader
    // does the encoding.
    let encoding = match options.format {
        Some(format) if json.is_none() => {
            Some(Encoding::new(format, &options.topic, &options.reader).await?)
        }
        _ => None,
    };

    // Reading standard input blocks, so it gets a thread of its own.
    let (block_sender, blocks) = mpsc::channel(BLOCKS_AHEAD);
    let line_bytes_max = input::line_bytes_max(options.producer.writing.request_bytes_max);
    std::thread::spawn(move || {
        let stdin = std::io::stdin();
        let prompt = stdin.is_terminal();
        let pass_on = |block| block_sender.blocking_send(Ok(block)).is_ok();
        if let Err(why) = input::read_blocks(stdin.lock(), prompt, line_bytes_max, pass_on) {
            // The receiver is gone only if the tool has ended already.
            let _ = block_sender.blocking_send(Err(why));
        }
    });

    let mut sending = Sending {
        reader,
        encoding,
        json,
        producer: options.producer.producer(&options.topic),
        topic: options.topic,
        sync: options.sync,
        line_number: 0,
        failures: 0,
    };
    let mut outcome = tokio::select! {
        outcome = sending.run(blocks) => outcome.map(|()| 0),
        signal = tool::interrupted_or_hung_up() => Ok(signal),
    };

    // Buffered records are still sent. A second interrupt ends the wait for them.
    tokio::select! {
        () = sending.producer.flush() => {}
        signal = tool::interrupted() => outcome = Ok(signal),
    }
    // Print the errors of the last records, and count them in `failures`.
    sending.report();

    match outcome {
        Ok(0) if sending.failures > 0 => {
            Err(Exception::plain(format!("{} of the records were not stored.", sending.failures)))
        }
        outcome => outcome,
    }
}

/// The error that ends the tool at a line. It names the file behind standard input.
fn error_in_line(number: usize, why: &str) -> Exception {
    let file = std::fs::canonicalize("/dev/stdin").ok().filter(|path| path.is_file());
    let name = file.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
    Exception::plain(format!("{name}, line {number}: {why}\nOnly the lines before it are sent."))
}

/// Turns lines of input into records, and sends them.
struct Sending {
    reader: LineReader,
    encoding: Option<Encoding>,
    json: Option<JsonReader>,
    producer: Producer<Lengths>,
    topic: String,
    /// Whether each record is awaited before the next is sent.
    sync: bool,
    /// The number of the current line of input, from 1.
    line_number: usize,
    /// The number of records that could not be sent.
    failures: usize,
}

impl Sending {
    /// Sends the blocks of input until they end. Keeps the producer running in between.
    async fn run(
        &mut self,
        mut blocks: mpsc::Receiver<Result<Bytes, String>>,
    ) -> Result<(), Exception> {
        loop {
            if self.producer.is_stale() {
                // Not in the `select!`: each input block would cancel the poll and restart the metadata refresh.
                self.producer.poll(None).await;
                self.report();
            }
            let idle = (Instant::now() + IDLE).into_std();
            tokio::select! {
                block = blocks.recv() => match block {
                    Some(Ok(block)) => self.send(&block).await?,
                    Some(Err(why)) => return Err(error_in_line(self.line_number + 1, &why)),
                    None => return Ok(()),
                },
                () = self.producer.poll(Some(idle)) => {}
            }
            self.report();
        }
    }

    /// Sends each line of a block of input as a record. A line is either one JSON object
    /// (`--json`), or is split at separators into headers, key and value. An error ends the tool,
    /// and the remaining lines are not sent.
    async fn send(&mut self, block: &[u8]) -> Result<(), Exception> {
        for text in input::lines(block) {
            self.line_number += 1;
            if self.json.is_some() {
                self.send_json(text).await?;
                continue;
            }

            // With a schema, keys and values are JSON. Refuse an input in UTF-16, and ignore empty
            // lines and a byte order mark.
            if self.line_number == 1 && self.encoding.is_some() {
                schemas::check_start(text)?;
            }
            let text = match &self.encoding {
                Some(_) if text.trim_ascii().is_empty() => continue,
                Some(_) => text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text),
                None => text,
            };

            let mut line = self.reader.parse(text, self.line_number)?;
            let encoded = self
                .encoding
                .as_ref()
                .map(|encoding| encoding.encode(&line, self.line_number))
                .transpose()?;
            if let Some([key, value]) = &encoded {
                line.key = key.as_deref();
                line.value = value.as_deref();
            }

            let record = Record {
                timestamp: Clock::System.now(),
                key: line.key,
                value: line.value,
                headers: &line.headers,
            };
            self.send_record(record).await?;
        }
        Ok(())
    }

    /// Sends the record that a line of JSON describes. Blank lines are skipped.
    async fn send_json(&mut self, text: &[u8]) -> Result<(), Exception> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let Some(json) = &mut self.json else { return Ok(()) };
        if text.trim_ascii().is_empty() {
            return Ok(());
        }

        let read = json.read(text).await.map_err(|why| error_in_line(self.line_number, &why))?;
        let headers = read.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
        let record = Record {
            timestamp: read.timestamp.unwrap_or_else(|| Clock::System.now()),
            key: read.key.as_deref(),
            value: read.value.as_deref(),
            headers: &headers.collect::<Vec<_>>(),
        };
        self.send_record(record).await
    }

    /// Hands a record to the producer. A record that fails ends the tool only with `--sync`, or if
    /// the producer could not be initialised.
    async fn send_record(&mut self, record: Record<'_>) -> Result<(), Exception> {
        let lengths = (record.key.map(<[u8]>::len), record.value.map(<[u8]>::len));
        match self.producer.send(record, lengths).await {
            Err(error @ ProducerError::Uninitialised(_)) => return Err(error.into()),
            Err(error) if self.sync => return Err(Exception::from(error)),
            Err(error) => self.print_failure(lengths, &error.into()),
            Ok(()) if self.sync => self.wait().await?,
            Ok(()) => {}
        }
        Ok(())
    }

    /// Waits for the outcome of the last record.
    async fn wait(&mut self) -> Result<(), Exception> {
        self.producer.flush().await;
        self.producer.done().map_or(Ok(()), |done| done.outcome.map(drop).map_err(Exception::from))
    }

    /// Prints errors of records that could not be sent.
    fn report(&mut self) {
        while let Some(done) = self.producer.done() {
            if let Err(thrown) = done.outcome.map_err(Exception::from) {
                for lengths in &done.tags {
                    self.print_failure(*lengths, &thrown);
                }
            }
        }
    }

    fn print_failure(&mut self, lengths: Lengths, thrown: &Exception) {
        let (key, value) = lengths;
        self.failures += 1;
        let length = |length: Option<usize>| {
            length.map_or("null".to_owned(), |length| format!("{length} bytes"))
        };
        let topic = &self.topic;
        let key = length(key);
        let value = length(value);
        vltava_tools::output::begin_error("ERROR ");
        complain(&format!(
            "Error when sending message to topic {topic} with key: {key}, value: {value} with error:\n"
        ));
        thrown.report();
    }
}
