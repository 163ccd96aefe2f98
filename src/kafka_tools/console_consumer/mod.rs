//! `kafka-console-consumer`: prints records of topics on standard output, with Kafka's options and output.

mod coordinator;
mod deserializer;
mod formatter;
mod json;
mod options;
mod pieces;
mod range;
mod schemas;
mod search;
mod share;
mod window;

use std::io::Write;
use std::time::{Duration, Instant};

use crate::clients::consumer::Consumer;
use formatter::Formatter;
use options::Options;
use pieces::{Failure, Piece};
pub(crate) use share::run as run_share;
use vltava_client::consumer::Chunk;
use vltava_protocol::error::ErrorCode;
use vltava_schemas::Format;
use vltava_tools::clients::registry::class_prefix;
use vltava_tools::help::commands::records::CONSOLE_CONSUMER;
use vltava_tools::options::{Exception, Usage};
use vltava_tools::{complain, tool};
use window::Window;

const USAGE: Usage = Usage::new(&CONSOLE_CONSUMER);
/// Kafka's tool exits with 0 after this line, so scripts look for the line to detect a failure.
const TERMINATING: &str = "ERROR Error processing message, terminating consumer process:\n";

/// The time limit of the last write after the user has interrupted the tool.
const LAST_WRITE: Duration = Duration::from_secs(1);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let started = options::parse(&USAGE, args).and_then(|mut options| {
        // The tool normally imitates the messages and exit codes of Kafka's. But Kafka's has no
        // options for a range, such as `--last`, so a command with one can use Vltava's own
        // conventions.
        if options.range.is_some() {
            vltava_tools::convention::choose_ours();
        }
        let formatter =
            Formatter::with_schemas(&options.formatter, &options.formatting, options.is_json)?;
        Ok((formatter.searching(options.search.take()), options))
    });
    let (formatter, options) = match started {
        Ok(started) => started,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };

    let (count, code) = tool::run(consume(&options, &formatter));

    formatter.report_search();
    complain(&format!("Processed a total of {count} messages\n"));
    if options.prints_shutdown {
        vltava_tools::say("shutdown_complete\n");
    }
    code
}

/// Runs the tool for records with a schema. Each record's schema id determines its format, whatever `format` is.
pub(crate) fn run_with(format: Format, args: &[String]) -> i32 {
    let names_formatter =
        args.iter().any(|arg| arg.trim_start_matches('-').split('=').next() == Some("formatter"));
    if names_formatter {
        return run(args);
    }
    let formatter = format!("--formatter={}MessageFormatter", class_prefix(format));
    run(&[&[formatter], args].concat())
}

/// Prints the records. Returns the number of printed records and the exit code.
async fn consume(options: &Options, formatter: &Formatter) -> (u64, i32) {
    let max = options.max_messages.unwrap_or(u64::MAX);
    let timeout = options.timeout_ms.map(Duration::from_millis);

    // A range such as `--last 10` positions the consumer, and gives a `Window`, which lets only the
    // records of the range through and tells when all have passed. The default window has no
    // limits.
    let opened = match &options.range {
        Some(range) => range.open(options.consumer.clone()).await,
        None => Ok((Consumer::new(options.consumer.clone()), Window::default())),
    };
    let (mut consumer, window) = match opened {
        Ok(opened) => opened,
        Err(thrown) => return (0, thrown.report()),
    };

    let poll = async |consumer: &mut Consumer, deadline| {
        let polled = window.poll(consumer, deadline).await;
        // Discard the rebalance events, which this tool does not show, so that their queue does not grow.
        while consumer.event().is_some() {}
        polled
    };
    let print = async |consumer: &mut Consumer, chunk: &Chunk, count: &mut u64| {
        print_chunk(consumer, chunk, &window, formatter, max - *count, options.skips_errors, count)
            .await
    };
    let is_done = |consumer: &mut Consumer| window.is_done(consumer);
    let (count, mut code) = print_all(&mut consumer, max, timeout, is_done, poll, print).await;

    // The loop may have ended before the end of the range, as after `--timeout-ms`. A script that
    // asks for a range must then learn that a part of it is missing.
    let range_has_end = window.ends.is_some();
    if code == 0 && count < max && range_has_end && !window.is_done(&mut consumer) {
        code = 1;
    }
    tool::unless_interrupted(consumer.close(), &mut code).await;
    (count, code)
}

/// The main loop of a console consumer: calls `poll` and `print` in turn. Returns the number of
/// printed records and the exit code. `print` adds to the count that it is given.
///
/// The loop ends when `max` records are printed, `is_done` holds, no record comes within `timeout`,
/// there is an error, or a signal interrupts the tool.
async fn print_all<C, R>(
    consumer: &mut C,
    max: u64,
    timeout: Option<Duration>,
    is_done: impl Fn(&mut C) -> bool,
    poll: impl AsyncFn(&mut C, Option<Instant>) -> Result<Option<R>, Exception>,
    print: impl AsyncFn(&mut C, &R, &mut u64) -> Result<(), End>,
) -> (u64, i32) {
    let mut count = 0;
    let mut code = 0;
    let mut interrupt = std::pin::pin!(tool::interrupted_or_hung_up());
    let mut deadline = timeout.map(|timeout| Instant::now() + timeout);

    while count < max && !is_done(consumer) {
        let polled = tokio::select! {
            polled = poll(consumer, deadline) => polled,
            () = wait_until(deadline) => Ok(None),
            signal = &mut interrupt => {
                code = signal;
                break;
            }
        };
        let records = match polled {
            Ok(Some(records)) => records,
            // The timeout is reported like an error, but leaves the exit code at 0.
            Ok(None) if deadline.is_some_and(|deadline| Instant::now() >= deadline) => {
                vltava_tools::output::begin_error(TERMINATING);
                complain(&format!("{}\n", timed_out()));
                break;
            }
            Ok(None) => continue,
            Err(thrown) => {
                code = End::Consumer(thrown).report();
                break;
            }
        };

        let mut printing = Box::pin(print(consumer, &records, &mut count));
        let printed = tokio::select! {
            printed = &mut printing => printed,
            signal = &mut interrupt => {
                code = signal;
                // Let the printing finish if that takes only a moment. The records then count as
                // consumed, and the next run does not print them again.
                let _ = tokio::time::timeout(LAST_WRITE, printing).await;
                break;
            }
        };
        drop(printing);
        if let Err(reason) = printed {
            code = reason.report();
            break;
        }

        // The timeout starts again for each wait.
        deadline = timeout.map(|timeout| Instant::now() + timeout);
    }
    (count, code)
}

/// The reason why the tool stops printing records.
enum End {
    /// The consumer has failed.
    Consumer(Exception),
    /// A record cannot be deserialised.
    Record(Exception),
    /// Standard output is closed.
    Output,
}

impl End {
    /// Prints the reason, and returns the exit code.
    fn report(&self) -> i32 {
        match self {
            Self::Consumer(thrown) => {
                vltava_tools::output::begin_error(TERMINATING);
                thrown.report_soft()
            }
            Self::Record(thrown) => {
                vltava_tools::output::begin_error("ERROR ");
                thrown.report()
            }
            Self::Output => {
                complain("The output is closed, so the consumer ends.\n");
                0
            }
        }
    }
}

impl From<Failure> for End {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Chunk(error) => Self::Consumer(error.into()),
            Failure::Record(thrown) => Self::Record(thrown),
        }
    }
}

/// Logs that a record cannot be deserialised, and the action taken (`doing`). Always returns true,
/// which tells the caller to continue.
fn log_and_continue(thrown: &Exception, doing: &str) -> bool {
    complain(&format!("Error processing message, {doing} this message: {thrown}\n"));
    true
}

/// Prints at most `max` records of `chunk`, which has the fetched batches of one partition. Marks
/// them as consumed, and adds their number to `count`. With `skips_errors`, records that cannot be
/// deserialised are skipped.
///
/// Standard output may block for long, so the consumer keeps sending heartbeats meanwhile. Printing
/// stops if a rebalance has taken the partition away.
async fn print_chunk(
    consumer: &mut Consumer,
    chunk: &Chunk,
    window: &Window,
    formatter: &Formatter,
    max: u64,
    skips_errors: bool,
    count: &mut u64,
) -> Result<(), End> {
    // Leave out the records that are outside of the window, and fetch the schemas that the others
    // need.
    let part = window.part_of(chunk);
    let prepared = consumer.run_while_heartbeating(formatter.prepare(&part, max, skips_errors));
    prepared.await.map_err(End::Record)?;

    // A record counts as consumed only once it is written. So format the records into several
    // pieces of text, and move the position to `next` after each piece.
    let skip = |thrown: &Exception| skips_errors && log_and_continue(thrown, "skipping");
    let (pieces, outcome) = pieces::cut(&part, formatter, max, skip);
    for Piece { text, records, next, .. } in pieces {
        *count += records.len() as u64;
        if !text.is_empty() {
            // Write on another thread, since the reader of standard output may be slow.
            let written = tokio::task::spawn_blocking(move || write(&text));
            if !consumer.run_while_heartbeating(written).await.unwrap_or(false) {
                return Err(End::Output);
            }
        }
        consumer.mark_consumed(chunk, next);
        if !consumer.is_assigned(&chunk.partition).await.map_err(End::Consumer)? {
            break;
        }
    }

    // An error in formatting is reported only after the records before it are printed.
    Ok(outcome?)
}

/// Waits until `end`, or for ever if it is `None`.
async fn wait_until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end.into()).await,
        None => std::future::pending().await,
    }
}

/// Writes to standard output. Returns false if it is closed.
pub(crate) fn write(text: &[u8]) -> bool {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text).and_then(|()| stdout.flush()).is_ok()
}

/// The error for a timeout while waiting for records.
fn timed_out() -> Exception {
    Exception::new(
        &tool::exception_class(ErrorCode::RequestTimedOut),
        "No record has come within --timeout-ms.",
    )
}
