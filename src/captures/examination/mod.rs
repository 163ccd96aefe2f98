//! Examines a capture before it is created or altered: its settings, its database, and its topics.
//!
//! The examination changes nothing in the database. For what is missing there, it returns the SQL.
//! `server` looks at the database as a whole, and `tables` at the chosen tables. For a `takeover`, it
//! also compares the records that a connector has written with those that the capture would.

mod hosts;
mod identity;
mod server;
mod tables;
mod takeover;

use std::time::Duration;

use tokio::time::timeout;

use crate::destination::{Destination, try_create};
use crate::failure::{Failure, Result};
use crate::postgres::connection::Connection;
use crate::postgres::listing::Published;
use crate::postgres::login::{self, Purpose};
use crate::settings::Options;
use vltava_controller::internal_topics;
use vltava_metadata::captures;
use vltava_protocol::captures::Examination;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{CAPTURES_TOPIC, host_port};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_requests::api::captures::Candidate;
use vltava_requests::api::context::Answering;

/// Tools wait 30 seconds for a response.
const TIME_MAX: Duration = Duration::from_secs(25);
/// The name under which the database shows the connections.
const APPLICATION: &str = "vltava examination";
/// The most obstacles. The first ones usually explain the others.
const OBSTACLES_MAX: usize = 30;
/// The most notes. They name all that is left out, so there is room for each table.
const NOTES_MAX: usize = 10_000;
/// The most bytes of SQL. The message of an error has fewer than 32,768.
const SQL_BYTES_MAX: usize = 16_000;
const TOPICS_IN_REQUEST: usize = 100;

/// An examination that is under way.
struct Examiner<'a> {
    options: &'a Options,
    /// The settings that the capture has so far, if it exists.
    former: Option<Options>,
    database: Connection,
    found: &'a mut Examination,
    /// The topics that the capture would create if they are missing.
    topics: Vec<CreatableTopic>,
    /// The chosen tables that the publication has.
    published: Vec<Published>,
}

/// Examines a capture. If nothing is in its way, also creates the topic of positions.
pub fn examine(candidate: Candidate) -> Answering<'static, Examination> {
    Box::pin(async move {
        let mut found = Examination::default();
        match timeout(TIME_MAX, look(&candidate, &mut found)).await {
            Ok(Ok(())) => {}
            Ok(Err(failure)) => found.obstacles.push(sentence(&failure.to_string())),
            Err(_) => {
                let seconds = TIME_MAX.as_secs();
                found.obstacles.push(format!("The examination has not ended within {seconds} s."));
            }
        }

        shorten(&mut found);
        found
    })
}

async fn look(candidate: &Candidate, found: &mut Examination) -> Result<()> {
    let mut options = match Options::read(&candidate.capture.settings) {
        Ok(options) => options,
        Err(mistakes) => {
            found.obstacles = mistakes;
            return Ok(());
        }
    };
    found.notes.clone_from(&options.notes);
    let config = candidate.context.config.load_full();
    options.database.admit(&config)?;

    let has_avro = options.key_format.is_avro || options.value_format.is_avro;
    if has_avro && config.schema_registry_listener().is_none() {
        let why = "Avro needs the brokers' schema registry. Set schema.registry.listener there, or choose JSON.";
        found.obstacles.push(why.to_owned());
    }

    let database =
        login::open(&options.database, Purpose::Queries, APPLICATION).await.map_err(|failure| {
            let address = host_port(&options.database.host, options.database.port);
            // A pooler refuses the settings of the session.
            let is_pooler = failure.to_string().contains("unsupported startup parameter");
            let hint = if is_pooler {
                ". Give the database's own address, not that of a pooler"
            } else {
                ""
            };
            Failure::Refused(format!(
                "broker {} cannot log in at {address}: {failure}{hint}",
                config.node_id()
            ))
        })?;
    let stored = captures::all(&candidate.context.image())
        .find(|(_, other)| other.id == candidate.capture.id)
        .map(|(_, capture)| capture.settings);
    let former = stored.as_ref().and_then(|settings| Options::read(settings).ok());
    let mut examiner = Examiner {
        options: &options,
        former,
        database,
        found,
        topics: Vec::new(),
        published: Vec::new(),
    };
    let takeover = candidate.capture.takeover.filter(|_| candidate.is_new);
    let needs_slot = candidate.is_new && takeover.is_none();
    let Some(server) = examiner.look_at_server(needs_slot).await? else { return Ok(()) };
    let mut destination = Destination::new(&candidate.context, "examination", &candidate.capture);
    examiner.look_at_tables(&server, &destination).await?;
    examiner.look_at_topics(&destination).await?;
    if let Some(offset) = takeover
        && examiner.found.obstacles.is_empty()
    {
        examiner.look_at_connector(&mut destination, &offset, candidate.is_rehearsal).await?;
    }
    if found.obstacles.is_empty()
        && !candidate.is_rehearsal
        && destination.topic(CAPTURES_TOPIC).is_none()
    {
        let positions = internal_topics::new_topic(&config, CAPTURES_TOPIC);
        destination.create(&mut destination.cluster.twin(), positions).await?;
        // The capture's own broker then finds the topic, whichever it is.
        destination.topic_settings(CAPTURES_TOPIC).await?;
    }
    Ok(())
}

impl Examiner<'_> {
    /// Adds an obstacle, and the statement that removes it.
    fn require(&mut self, obstacle: String, sql: String) {
        if !self.found.sql.contains(&sql) {
            self.found.obstacles.push(obstacle);
            self.found.sql.push(sql);
        }
    }

    /// Checks that the capture's owner may create the topics, and write to them.
    async fn look_at_topics(&mut self, destination: &Destination) -> Result<()> {
        let mut missing = Vec::new();
        for topic in std::mem::take(&mut self.topics) {
            self.found.topics.push(topic.name.clone());
            if let Err(failure) = destination.check_right(&topic.name).await {
                self.found.obstacles.push(format!("{failure}."));
            } else if destination.topic(&topic.name).is_none() {
                missing.push(topic);
            }
        }

        let mut owner = destination.as_owner();
        for topics in missing.chunks(TOPICS_IN_REQUEST) {
            let refusals = try_create(&mut owner, topics.to_vec(), true).await?;
            self.found.obstacles.extend(refusals.iter().map(|refusal| sentence(refusal)));
        }
        Ok(())
    }
}

/// Makes a sentence of the text of a failure. A name at its beginning keeps its case.
fn sentence(text: &str) -> String {
    let text = text.trim_end_matches('.');
    let first_word = text.split(' ').next().unwrap_or_default();
    if first_word.bytes().all(|byte| byte.is_ascii_lowercase()) && !text.is_empty() {
        return format!("{}{}.", text[..1].to_ascii_uppercase(), &text[1..]);
    }
    format!("{text}.")
}

/// Limits the size of the answer. The database has chosen many of its words, so none may begin a line.
fn shorten(found: &mut Examination) {
    for (lines, lines_max) in [(&mut found.obstacles, OBSTACLES_MAX), (&mut found.notes, NOTES_MAX)]
    {
        let more = lines.len().saturating_sub(lines_max);
        lines.truncate(lines_max);
        for line in lines.iter_mut() {
            *line = OnOneLine(line).to_string().chars().take(400).collect();
        }
        if more > 0 {
            lines.push(format!("There are {more} more."));
        }
    }

    let mut bytes = 0;
    found.sql.retain(|statement| {
        bytes += statement.len();
        bytes <= SQL_BYTES_MAX
    });
}
