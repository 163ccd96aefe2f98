//! The table of routes, and the parts that all of them use. `reading`, `listing` and `masking` only read;
//! `registering`, `copying`, `handing_over`, `deleting`, `configuring` and `transferring` also make records.

mod configuring;
mod copying;
mod deleting;
mod handing_over;
mod listing;
mod masking;
mod reading;
mod registering;
mod transferring;

use std::cell::Cell;

use serde_json::{Value, json};

use crate::content::{AVRO, LATEST, Version};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names::{self, GLOBAL};
use crate::parsing::parse_stored;
use crate::records::{Key, Record};
use crate::request::{Answer, Request, Target};
use crate::scope::{Scope, Sender};
use crate::settings::Settings;
use crate::state::State;
pub use masking::TopicMasks;
use vltava_schemas::framing::show_guid;

/// The most values in a body. Each takes hundreds of bytes when it is parsed.
const BODY_VALUES_MAX: usize = 50_000;

/// The kinds of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// To see schemas and settings.
    Read,
    /// To register.
    Write,
    Delete,
    /// To change compatibility levels and modes.
    Configure,
}

/// The permissions of the requesting client, and the limits on the work that it may cause.
pub trait Rights {
    /// Whether the client has the permission on `subject` (none: on the whole registry). A denial fails the request.
    fn may(&self, need: Need, subject: Option<&str>) -> bool;
    /// Whether a list may show the subject.
    fn sees(&self, subject: &str) -> bool;

    /// Whether the client may see all masked fields that depend on `subject`, a name without its context. Asked
    /// before a change that could remove tags from it.
    fn may_unmask(&self, _subject: &str) -> bool {
        true
    }

    /// A topic's masked tags, and its strategies for keys and values. None if there is no such topic.
    fn masks_of(&self, _topic: &str) -> Option<TopicMasks> {
        None
    }

    /// The topics whose masked fields may depend on these subjects, which are names without their context. Deleted
    /// topics that can return are among them.
    fn topics_masked_by(&self, _subjects: &[&str]) -> Vec<(String, TopicMasks)> {
        Vec::new()
    }

    /// Whether a mirror brings the records of `topic`, with schema ids that nothing copies into the
    /// default context.
    fn has_foreign_ids(&self, _topic: &str) -> bool {
        false
    }

    /// Whether any topic is or was mirrored, and so has records with the ids of another registry.
    fn has_mirrored_topics(&self) -> bool {
        false
    }

    /// The memory that one schema with its references may take when it is parsed.
    fn weight_max(&self) -> usize {
        usize::MAX
    }

    /// Whether the request's work budget allows parsing schemas that take this many bytes of memory.
    fn may_spend(&self, _weight: usize) -> bool {
        true
    }
}

/// The registry's parameters that come from the broker, not from the schemas topic.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    /// The id of the Kafka cluster.
    pub cluster_id: &'a str,
    /// The default compatibility level.
    pub level: &'a str,
    /// The memory limit of the registry's state, which every broker holds whole. Beyond it nothing more is stored.
    pub bytes_max: usize,
    /// The notice for those who try a change, if a switch moves the registry's clients to another
    /// cluster, or has moved them.
    pub departure: Option<&'a str>,
}

/// The result of a request.
#[derive(Debug)]
pub struct Outcome {
    /// The response. It may be sent once `records` are committed.
    pub answer: Answer,
    /// The records to write, in one batch.
    pub records: Vec<Record>,
    /// Whether the request failed because something was not found that a newer state may have.
    pub is_miss: bool,
    /// Whether the request failed because its work budget ran out.
    pub is_cut_short: bool,
    /// The number of versions that the records add.
    pub registered: u64,
    /// The number of versions that the records delete.
    pub deleted: u64,
}

/// Answers a request, and returns the records that must be written before the answer is sent. This
/// may parse schemas and so take long, unless the request [is quick](Request::is_quick).
pub fn answer(state: &State, setup: Setup<'_>, rights: &dyn Rights, request: &Request) -> Outcome {
    // The scope gives the handlers the sender's rights and the request's work budget.
    let sender = Sender { rights, is_cut_short: Cell::new(false) };
    let scope = Scope::for_request(state, &sender);
    let outcome = Target::parse(&request.target).and_then(|target| {
        let mut call = Call {
            state,
            scope,
            setup,
            rights,
            request,
            target: &target,
            records: Vec::new(),
            registered: 0,
            deleted: 0,
        };
        let answer = route(&mut call)?;
        // A registry that is full refuses records which would add to it.
        call.check_room()?;
        let Call { records, registered, deleted, .. } = call;
        Ok(Outcome { answer, records, is_miss: false, is_cut_short: false, registered, deleted })
    });

    // A search that ran out of work budget is incomplete, so its result must not be returned.
    let is_cut_short = scope.is_cut_short();
    let outcome = if is_cut_short { Err(Fault::cut_short()) } else { outcome };
    outcome.unwrap_or_else(|fault| {
        let answer = Answer::error(fault.code, &fault.message);
        // The codes 404xx say that something was not found, and 42201 that a schema is invalid,
        // perhaps for a missing reference. A newer state may have what is missing, so the caller
        // can catch up and ask again.
        let is_miss = matches!(fault.code, 40401..=40499 | 42201);
        Outcome { answer, records: Vec::new(), is_miss, is_cut_short, registered: 0, deleted: 0 }
    })
}

/// Runs the handler for the request's method and path. A handler leaves its records in `call`.
fn route(call: &mut Call<'_>) -> Result<Answer, Fault> {
    let method = call.request.method.as_str();
    let parts = call.target.parts();
    let text_answer = |text: String| Answer { status: 200, body: text.into_bytes() };
    let value = match (method, parts.as_slice()) {
        ("GET" | "POST", []) => json!({}),
        // Schemas, by id or by guid.
        ("GET", ["schemas"]) => return listing::schemas(call).map(text_answer),
        ("GET", ["schemas", "types"]) => json!(["JSON", "PROTOBUF", "AVRO"]),
        ("GET", ["schemas", "ids", id]) => reading::by_id(call, id)?,
        ("GET", ["schemas", "ids", id, "schema"]) => {
            return reading::text_by_id(call, id).map(text_answer);
        }
        ("GET", ["schemas", "ids", id, "subjects"]) => listing::subjects_of_id(call, id)?,
        ("GET", ["schemas", "ids", id, "versions"]) => listing::versions_of_id(call, id)?,
        ("GET", ["schemas", "guids", guid]) => reading::by_guid(call, guid)?,
        ("GET", ["schemas", "guids", guid, "ids"]) => listing::ids_of_guid(call, guid),

        // Subjects and their versions.
        ("GET", ["subjects"]) => listing::subjects(call)?,
        ("POST", ["subjects", name]) => registering::look_up(call, name)?,
        ("DELETE", ["subjects", name]) => deleting::subject(call, name)?,
        ("GET", ["subjects", name, "metadata"]) => reading::by_metadata(call, name)?,
        ("GET", ["subjects", name, "versions"]) => listing::versions(call, name)?,
        ("POST", ["subjects", name, "versions"]) => registering::register(call, name)?,
        ("GET", ["subjects", name, "versions", n]) => reading::by_version(call, name, n)?,
        ("DELETE", ["subjects", name, "versions", n]) => deleting::version(call, name, n)?,
        ("GET", ["subjects", name, "versions", n, "schema"]) => {
            return reading::text_by_version(call, name, n).map(text_answer);
        }
        ("GET", ["subjects", name, "versions", n, "referencedby"]) => {
            listing::referrers(call, name, n)?
        }
        // This route of Confluent's registry, which edits the tags of a version, is not supported.
        ("POST", ["subjects", _, "versions", _, "tags"]) => return Err(no_tags()),
        ("POST", ["compatibility", "subjects", name, "versions", n @ ..]) if n.len() < 2 => {
            registering::check(call, name, n.first().copied())?
        }

        // Settings and modes.
        ("GET" | "PUT" | "DELETE", [kind @ ("config" | "mode"), name @ ..]) if name.len() < 2 => {
            configuring::route(call, kind, name.first().copied().unwrap_or_default())?
        }

        // Vltava's own routes: for the schema sync of mirrors, for exports, and for masked fields.
        ("GET", ["copies"]) => copying::list(call),
        ("PUT", ["copies"]) => copying::store(call)?,
        ("GET" | "PUT" | "DELETE", ["copies", cluster]) => copying::comparison(call, cluster)?,
        ("PUT", ["handover"]) => handing_over::store(call)?,
        ("GET", ["visibility"]) => listing::visibility(call),
        ("GET", ["outline"]) => transferring::outline(call),
        ("PUT", ["import"]) => transferring::import(call)?,
        ("GET", ["masks", topic]) => masking::list(call, topic)?,

        // Contexts, and facts about this registry.
        ("GET", ["contexts"]) => listing::contexts(call)?,
        ("DELETE", ["contexts", name]) => return deleting::context(call, name),
        ("GET", ["v1", "metadata", "id"]) => {
            let clusters = json!({
                "kafka-cluster": call.setup.cluster_id,
                "schema-registry-cluster": "schema-registry",
            });
            json!({"scope": {"path": [], "clusters": clusters}, "id": call.setup.cluster_id})
        }
        ("GET", ["v1", "metadata", "version"]) => {
            json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "vltava"})
        }

        (_, parts) if is_route(parts) => {
            return Err(Fault::new(405, "HTTP 405 Method Not Allowed"));
        }
        _ => return Err(Fault::new(404, "HTTP 404 Not Found")),
    };
    Ok(text_answer(value.to_string()))
}

/// Whether a route exists for this path, with any HTTP method.
fn is_route(parts: &[&str]) -> bool {
    matches!(
        parts,
        [] | ["schemas" | "subjects" | "config" | "mode" | "contexts"]
            | ["subjects" | "config" | "mode" | "contexts", _]
            | ["schemas", "types"]
            | ["schemas", "ids" | "guids", _]
            | ["subjects", _, "versions" | "metadata"]
            | ["subjects", _, "versions", _]
            | ["subjects", _, "versions", _, "schema" | "referencedby"]
            | ["compatibility", "subjects", _, "versions", ..]
    )
}

fn no_tags() -> Fault {
    Fault::not_permitted("This registry does not change tags: register a schema that has them")
}

/// A request in progress.
struct Call<'a> {
    state: &'a State,
    scope: Scope<'a>,
    setup: Setup<'a>,
    rights: &'a dyn Rights,
    request: &'a Request,
    target: &'a Target,
    records: Vec<Record>,
    registered: u64,
    deleted: u64,
}

impl Call<'_> {
    /// Checks a permission for a subject or a context.
    fn need(&self, need: Need, owner: &str) -> Result<(), Fault> {
        let is_whole_registry = matches!(owner, "" | GLOBAL);
        let subject = if is_whole_registry { None } else { Some(owner) };
        if self.rights.may(need, subject) {
            return Ok(());
        }
        let resource =
            subject.map_or("the registry".to_owned(), |name| format!("the subject '{name}'"));
        Err(Fault::denied(need, &resource))
    }

    /// The subjects whose tags may change with `subject`: itself, those that reference it, and their aliases.
    fn affected_by<'s>(&'s self, subject: &'s str) -> Vec<&'s str> {
        let subjects = self.state.with_dependents(subject);
        let aliases = self.state.aliases().filter(|(_, to)| subjects.contains(to.as_str()));
        aliases.map(|(name, _)| name).chain(subjects.iter().copied()).collect()
    }

    /// Checks the permission for a change that could remove tags from `subject`.
    fn need_unmask(&self, subject: &str) -> Result<(), Fault> {
        if self.affected_by(subject).iter().all(|name| self.rights.may_unmask(names::split(name).1))
        {
            return Ok(());
        }
        let why = format!(
            "This change of the subject '{subject}' could uncover masked fields, and needs the right to their tags"
        );
        Err(Fault::new(Fault::DENIED, why))
    }

    /// Resolves a subject name from the URL path, and checks the client's permission on it.
    fn subject(&self, name: &str, need: Need) -> Result<String, Fault> {
        let asked = self.target.name(name);
        let subject = self.state.unaliased(asked.clone());
        // Name the subject as requested: the standard denial would reveal an alias's target.
        self.need(need, &subject)
            .map_err(|_| Fault::denied(need, &format!("the subject '{asked}'")))?;
        Ok(subject)
    }

    /// `subject`, followed (unless it names a context) by the visible subjects of the same name in other contexts.
    fn in_all_contexts(&self, subject: &str) -> Vec<String> {
        let mut subjects = vec![subject.to_owned()];
        if names::context_of(subject) == names::DEFAULT {
            let namesakes =
                self.state.contexts().skip(1).map(|context| names::join(context, subject));
            subjects.extend(
                namesakes
                    .filter(|name| self.state.has_subject(name, true) && self.rights.sees(name)),
            );
        }
        subjects
    }

    fn settings(&self, owner: &str) -> Settings {
        self.state.settings_in_effect(owner, self.setup.level)
    }

    /// Refuses every change once a switch has made the registry read-only, whatever the modes of
    /// its subjects and contexts are. The registry that serves the clients would not have it.
    fn check_not_left(&self) -> Result<(), Fault> {
        match self.setup.departure {
            Some(notice) if self.state.mode_in_effect("").is_read_only() => {
                Err(Fault::not_permitted(format!("The registry is in read-only mode. {notice}")))
            }
            _ => Ok(()),
        }
    }

    fn check_writable(&self, owner: &str) -> Result<(), Fault> {
        self.check_not_left()?;
        if self.state.mode_in_effect(owner).is_read_only() {
            Err(Fault::not_permitted(format!("{} is in read-only mode", describe_owner(owner))))
        } else {
            Ok(())
        }
    }

    /// Refuses the records of the request if the registry is full. Deletions pass, since they make room.
    fn check_room(&self) -> Result<(), Fault> {
        let bytes_max = self.setup.bytes_max;
        let adds = self.request.method != "DELETE"
            && self.records.iter().any(|record| record.value.is_some());
        if adds && self.state.bytes() >= bytes_max {
            return Err(Fault::not_permitted(format!(
                "The registry is full: it keeps at most {bytes_max} bytes. Delete schemas with permanent=true"
            )));
        }
        Ok(())
    }

    fn body(&self) -> Result<Object, Fault> {
        match self.request.body.trim_ascii() {
            b"" | b"null" => Err(Fault::new(422, "The request needs a body")),
            body if vltava_schemas::values_in(body) > BODY_VALUES_MAX => Err(Fault::too_large(
                format!("a request has at most {BODY_VALUES_MAX} values of JSON"),
            )),
            body => json::parse(body),
        }
    }

    /// Adds a record that sets `key` to `value`, or a tombstone if there is no value.
    fn write(&mut self, key: &Key, value: Option<Value>) {
        self.records.extend(self.state.records_for(key, value));
    }

    /// Returns `fault`, the error for a version or a schema that a subject lacks, unless the
    /// subject itself is missing.
    fn missing(&self, subject: &str, with_deleted: bool, fault: Fault) -> Fault {
        if self.state.has_subject(subject, with_deleted) {
            fault
        } else {
            Fault::no_subject(subject)
        }
    }

    /// The text of a version in the form that `format` asks for.
    fn text(&self, version: &Version) -> Result<String, Fault> {
        if let Some(format) = self.target.value("format")
            && matches!(
                (&*version.content.kind, &*format.to_ascii_lowercase()),
                (AVRO, "resolved") | ("PROTOBUF", "serialized" | "ignore_extensions")
            )
        {
            return Ok(parse_stored(self.scope, version)?.formatted(format));
        }
        Ok(version.content.text.clone())
    }

    /// Builds the JSON of a version for a response. `id_fields` lists which of the fields
    /// `subject`, `version` and `id` it includes. The query may ask for another form of the text or
    /// the references.
    fn show(&self, version: &Version, id_fields: &[&str]) -> Result<Object, Fault> {
        // Older clients refuse fields that they do not know, such as `guid` and `ts`.
        let takes_new_fields = self.request.takes_new_fields;
        let mut object = Object::new();
        let names = [
            ("subject", json!(&*version.subject)),
            ("version", json!(version.number)),
            ("id", json!(version.id)),
        ];
        for (name, value) in names.into_iter().filter(|(name, _)| id_fields.contains(name)) {
            json::put(&mut object, name, value);
        }
        json::put(&mut object, "guid", json!(takes_new_fields.then(|| show_guid(&version.guid))));
        version.content.write(&mut object, takes_new_fields);

        if self.target.value("format").is_some() {
            // `write` has put in the stored text. Replace it by the form that was asked for.
            json::put(&mut object, "schema", self.text(version)?.into());
        }
        if self.target.value("referenceFormat") == Some("qualified") {
            let qualified = version.content.references.iter().map(|reference| {
                let mut shown = reference.to_json();
                shown["subject"] = reference.subject_from(&version.subject).into();
                shown
            });
            json::put(&mut object, "references", qualified.collect());
        }
        if takes_new_fields && version.timestamp > 0 {
            json::put(&mut object, "ts", json!(version.timestamp));
            json::put(&mut object, "deleted", json!(version.is_deleted));
        }
        Ok(object)
    }

    fn show_whole(&self, version: &Version) -> Result<Value, Fault> {
        self.show(version, &["subject", "version", "id"]).map(Value::Object)
    }
}

/// Names a subject, a context or the whole registry, for the start of an error message.
fn describe_owner(owner: &str) -> String {
    match names::split(owner) {
        (names::DEFAULT, "") => "The registry".to_owned(),
        (context, "") => format!("Context {context}"),
        _ => format!("Subject {owner}"),
    }
}

/// The number of a version in a path.
fn version_number(part: &str) -> Result<i32, Fault> {
    let number = match part.trim() {
        word if word.eq_ignore_ascii_case("latest") => Some(LATEST),
        word => word.parse().ok().filter(|number| *number > 0 || *number == LATEST),
    };
    number.ok_or_else(|| {
        let valid = "use a number from 1 to 2147483647, or \"latest\"";
        Fault::new(
            42202,
            format!("The specified version '{part}' is not a valid version id: {valid}"),
        )
    })
}
