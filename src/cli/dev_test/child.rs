//! A node of a test cluster, in its own process. Only `vltava dev --test` starts it.
//!
//! Its standard input is one end of a socket pair, with a value of JSON on each line. The first is a [`Setup`]; then
//! come [`Question`]s, which the node answers once it serves. The node exits at once when the other end closes.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::sync::mpsc;

use super::{directory, refuse, settings};
use crate::cli::{complain, dev_cluster, server};
use vltava_log::files::disk::Disk;
use vltava_node::Running;
use vltava_node::controls::{Controls, Outcome};
use vltava_node::format::format_if_new;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_requests::api::injected::{self, Rules, parse_period};
use vltava_runtime::task;

/// The first argument of `vltava dev` that makes it a node.
pub(super) const NODE: &str = "--test-node";
/// The most questions that wait for the node to serve.
const QUESTIONS_MAX: usize = 64;

/// The cluster's directory, its id, and the node's settings.
pub(super) type Setup = (PathBuf, String, Vec<String>);
/// A number that the reply repeats, and the words of a request.
pub(super) type Question = (u64, Vec<String>);
/// The number of the question, and its outcome.
pub(super) type Reply = (u64, Outcome);

/// Runs a child of `vltava dev --test`, a node or the remover, and returns its exit code. Returns
/// `None` if `arguments` are not those of such a child.
pub(in crate::cli) fn run(arguments: &[String]) -> Option<i32> {
    match arguments {
        [role, dir] if role == directory::REMOVER => Some(directory::remove_at_end(Path::new(dir))),
        [role] if role == NODE => Some(run_node().unwrap_or_else(|error| {
            complain(&format!("vltava: {error}\n"));
            1
        })),
        _ => None,
    }
}

/// Reads the [`Setup`], formats the node's directory if it is new, and runs the node.
fn run_node() -> Result<i32, Error> {
    // Arrange to end with the parent process, or give up if that is gone already.
    if !dev_cluster::end_with_parent() {
        return Ok(1);
    }

    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let (dir, cluster_id, settings): Setup =
        serde_json::from_str(&line).map_err(io::Error::from)?;
    // Standard input is a socket, so the answers go back through it.
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let questions = read_questions();

    let config = settings::load(&settings)?;
    let is_data_inside = config
        .log_dirs()
        .into_iter()
        .chain([config.metadata_log_dir()])
        .all(|data| data.starts_with(&dir));
    if !directory::is_temporary(&dir) || !is_data_inside {
        return refuse("a test node keeps its data only in the directory of vltava dev --test");
    }

    // The data is thrown away after the test, so it needs no syncs. The test may inject faults.
    Disk::treat_as_temporary();
    injected::enable(Rules::new(&dir));

    format_if_new(&config, Some(&cluster_id), Clock::System.now())
        .map_err(|failure| Error::Config(failure.to_string()))?;
    let ready = move |running: &Running| {
        task::spawn(answer_questions(running.controls(), questions, Rc::new(socket)));
    };
    Ok(server::serve(config, Default::default(), server::LOG, ready))
}

/// Returns a channel of the parent's questions. Ends the process when the parent closes the socket.
fn read_questions() -> mpsc::Receiver<Question> {
    let (sender, questions) = mpsc::channel(QUESTIONS_MAX);
    std::thread::spawn(move || {
        let lines = io::stdin().lines().map_while(Result::ok);
        for question in lines.filter_map(|line| serde_json::from_str::<Question>(&line).ok()) {
            // A question that finds no room gets no reply, and its command times out.
            let _ = sender.try_send(question);
        }
        std::process::exit(1);
    });
    questions
}

async fn answer_questions(
    controls: Controls,
    mut questions: mpsc::Receiver<Question>,
    socket: Rc<UnixStream>,
) {
    while let Some((number, words)) = questions.recv().await {
        let controls = controls.clone();
        let socket = socket.clone();
        // A question whose command has timed out must not hold up the next.
        task::spawn(async move {
            let reply: Reply = (number, execute(&controls, &words).await);
            let line = format!("{}\n", serde_json::json!(reply));
            // After an error the parent is gone, and this process ends.
            let _ = (&*socket).write_all(line.as_bytes());
        });
    }
}

async fn execute(controls: &Controls, words: &[String]) -> Outcome {
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve"] => Ok(true),
        ["fence"] => controls.fence_broker().await,
        ["clients"] => controls.expire_clients().await,
        ["group", name] => controls.expire_group(name).await,
        ["transaction", id] => controls.expire_transaction(id).await,
        ["topic", name, time] => controls.expire_topic(name, parse_period(time)?).await,
        _ => Err(format!("the node does not understand {words:?}")),
    }
}
