//! The routes that are sent a schema: to register it, to look it up, or to check its compatibility.

use std::sync::Arc;

use md5::{Digest, Md5};
use serde_json::{Value, json};

use super::{Call, Need, deleting, describe_owner, masking, no_tags, version_number};
use crate::compatibility::objections;
use crate::content::{Content, LATEST, Version};
use crate::contract::{Metadata, Rules, VERSION_PROPERTY};
use crate::fault::Fault;
use crate::parsing::{Draft, ParseOptions};
use crate::records::{Key, version_value};
use crate::settings::{Mode, Settings};
use crate::{json, names};
use vltava_schemas::Strictness;

/// The highest id to which an import may raise a context's id counter. New schemas need the ids above it.
pub(super) const IMPORTED_ID_MAX: i32 = 2_000_000_000;

/// The range in which the first id of a cluster with mirrored topics lies, and the distance between its ids.
const OWN_IDS: std::ops::Range<u32> = 100_000_000..1_000_000_000;
const OWN_IDS_STEP: i64 = 1_000;

/// The parsed body of a request to register, look up or check a schema.
struct Sent {
    content: Content,
    /// The schema id, which only an import specifies.
    id: Option<i32>,
    /// The number that the new version must get; 0 for the next, and [`LATEST`] for the next unless the latest version
    /// is this schema.
    number: i32,
}

impl Sent {
    fn read(call: &Call<'_>, subject: &str) -> Result<Self, Fault> {
        let body = call.body()?;
        for name in ["schemaTagsToAdd", "schemaTagsToRemove"] {
            if !json::objects(&body, name)?.is_empty() {
                return Err(no_tags());
            }
        }
        let content = Content::read(&body)?;
        // Deeper references are checked during parsing.
        for reference in &content.references {
            call.need(Need::Read, &reference.subject_from(subject))?;
        }
        let id = json::number(&body, "id")?.filter(|id| *id >= 0);
        Ok(Self { content, id, number: json::number(&body, "version")?.unwrap_or(0) })
    }

    /// Whether a stored version with the same schema also has the id and the number that were asked
    /// for.
    fn accepts(&self, version: &Version) -> bool {
        self.id.is_none_or(|id| id == version.id)
            && (self.number <= 0 || (self.id.is_some() && self.number == version.number))
    }
}

/// The parse options for a schema that is only looked up.
fn lenient(call: &Call<'_>, settings: &Settings) -> ParseOptions {
    let normalizes = call.target.flag("normalize") || settings.flag("normalize") == Some(true);
    ParseOptions { strictness: Strictness::Lenient, is_new: false, normalizes }
}

/// The parse options for a schema that may be registered.
fn strict(call: &Call<'_>, settings: &Settings) -> ParseOptions {
    let strictness =
        if settings.validate_new_schemas() { Strictness::Strict } else { Strictness::Lenient };
    ParseOptions { strictness, is_new: true, ..lenient(call, settings) }
}

/// Gives `content` the metadata and the rules that a registration stores. Each is merged from three
/// layers, of which the later win: the subject's defaults, what was sent (or else what the `latest`
/// version has), and the subject's overrides.
fn merge_contract(
    content: &mut Content,
    settings: &Settings,
    latest: Option<&Content>,
) -> Result<(), Fault> {
    let fields = settings.fields();
    let own_metadata = content
        .metadata
        .take()
        .or_else(|| latest?.metadata.clone())
        .map(|own_metadata| *own_metadata);
    let layers = [
        Metadata::read(fields, "defaultMetadata")?,
        own_metadata,
        Metadata::read(fields, "overrideMetadata")?,
    ];
    content.metadata = layers.into_iter().flatten().reduce(Metadata::merged_with).map(Box::new);

    let own_rules =
        content.rules.take().or_else(|| latest?.rules.clone()).map(|own_rules| *own_rules);
    let layers = [
        Rules::read(fields, "defaultRuleSet")?,
        own_rules,
        Rules::read(fields, "overrideRuleSet")?,
    ];
    content.rules = layers.into_iter().flatten().reduce(Rules::merged_with).map(Box::new);
    Ok(())
}

/// Finds the version of a subject that is the schema in the body. A subject without a context is
/// also looked for in the other contexts.
pub(super) fn look_up(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    let subject = call.subject(name, Need::Read)?;
    let with_deleted = call.target.flag("deleted");
    let sent = Sent::read(call, &subject)?;

    // Only an error in the subject itself is reported, and only if no other context has the schema.
    let mut invalid = None;
    if !sent.content.text.trim().is_empty() {
        for candidate in call.in_all_contexts(&subject) {
            match look_up_in(call, &candidate, &sent, with_deleted) {
                Ok(Some(version)) => return call.show_whole(version),
                Err(fault) if candidate == subject => invalid = Some(fault),
                _ => {}
            }
        }
    }

    Err(invalid.unwrap_or_else(|| {
        call.missing(&subject, with_deleted, Fault::new(40403, "Schema not found"))
    }))
}

/// Returns the version of `subject` that equals the `sent` schema, exactly or after normalization.
/// Of several, the one with the number that the request names wins, and else the newest exact match.
fn look_up_in<'a>(
    call: &Call<'a>,
    subject: &str,
    sent: &Sent,
    with_deleted: bool,
) -> Result<Option<&'a Arc<Version>>, Fault> {
    let state = call.state;
    let settings = call.settings(subject);
    // The draft is the sent schema, parsed and printed as it would be stored. It is parsed
    // leniently, since a stored schema may fail the checks for new ones.
    let mut draft =
        Draft::new(call.scope, subject, sent.content.clone(), lenient(call, &settings))?;
    let versions: Vec<_> = state
        .versions(subject)
        .iter()
        .rev()
        .filter(|version| with_deleted || !version.is_deleted)
        .collect();
    let named =
        Vec::from_iter(versions.iter().copied().filter(|version| version.number == sent.number));
    let find = |draft: &Draft| {
        draft
            .find(call.scope, &named)
            .or_else(|| draft.find(call.scope, &versions))
            .or_else(|| draft.find_normalized(call.scope, &versions))
    };
    if let Some(version) = find(&draft) {
        return Ok(Some(version));
    }

    // Look up again with the metadata and rules that a registration would have added.
    let latest = state.version(subject, LATEST, false).map(|version| &*version.content);
    merge_contract(&mut draft.content, &settings, latest)?;
    Ok(find(&draft))
}

/// Checks the schema in the body against the version `number`, or with `None` against the subject's
/// versions as a registration would. With `verbose=true` the response has the reasons, and an
/// invalid schema is such a reason instead of an error.
pub(super) fn check(call: &Call<'_>, name: &str, number: Option<&str>) -> Result<Value, Fault> {
    let state = call.state;
    let subject = call.subject(name, Need::Read)?;
    let earlier: Vec<_> = match number.map(version_number).transpose()? {
        None => state.live(&subject).collect(),
        Some(number) => match state.version(&subject, number, false) {
            // A subject without versions has no latest one, and any schema is compatible with it.
            None if number != LATEST => return Err(Fault::no_version(number)),
            version => version.into_iter().collect(),
        },
    };

    let sent = Sent::read(call, &subject)?;
    let settings = call.settings(&subject);
    let reasons = Draft::new(call.scope, &subject, sent.content, strict(call, &settings))
        .and_then(|draft| objections(call.scope, &settings, &draft, &earlier));

    if !call.target.flag("verbose") {
        return Ok(json!({"is_compatible": reasons?.is_empty()}));
    }
    let messages = match reasons {
        Err(fault) if fault.code == Fault::DENIED => return Err(fault),
        reasons => reasons.unwrap_or_else(|fault| vec![fault.message]),
    };
    Ok(json!({"is_compatible": messages.is_empty(), "messages": messages}))
}

/// Registers the schema in the body as a new version, or returns the version that has it already.
///
/// 1. Looks for a live version with the schema as it was sent.
/// 2. Builds the *draft*, which is the schema as it would be stored, and looks for that.
/// 3. Checks the mode and the compatibility, and chooses the version's number and id.
/// 4. Adds the records to `call`, and checks that they do no harm to the masking of any topic.
pub(super) fn register(call: &mut Call<'_>, name: &str) -> Result<Value, Fault> {
    let state = call.state;
    let subject = call.subject(name, Need::Write)?;
    // Refuse names that are reserved, or cannot have schemas.
    names::check(&subject, true)?;
    let sent = Sent::read(call, &subject)?;
    let settings = call.settings(&subject);
    if settings.flag("validateRules") != Some(false)
        && let Some(rules) = &sent.content.rules
    {
        rules.check()?;
    }

    // A request for the version `latest` can match only the newest version. `accepts` keeps the
    // versions that have the id and the number which the request names, if it names any.
    let newest =
        state.live(&subject).rev().take(if sent.number == LATEST { 1 } else { usize::MAX });
    let candidates: Vec<_> = newest.filter(|version| sent.accepts(version)).collect();
    // An already registered schema is returned in every mode, even if it would fail the current
    // checks. This shortcut does not apply if the settings add metadata or rules to each schema, or
    // if the text is empty, which stands for the latest version's.
    if !candidates.is_empty() && !settings.add_to_schemas() && !sent.content.text.trim().is_empty()
    {
        let draft =
            Draft::new(call.scope, &subject, sent.content.clone(), lenient(call, &settings))?;
        if let Some(version) = draft.find(call.scope, &candidates) {
            masking::accept_existing(call, version)?;
            return show(call, version);
        }
    }

    // Look again with the metadata and rules that a registration adds. If the schema is invalid and
    // the mode forbids the registration too, the mode's error wins.
    let mut draft = match prepare_draft(call, &subject, &sent, &settings) {
        Ok(draft) => draft,
        Err(fault) => return check_mode(call, &subject, &sent).and(Err(fault)),
    };
    if let Some(version) = draft.find(call.scope, &candidates) {
        masking::accept_existing(call, version)?;
        return show(call, version);
    }

    // The schema is new. An import is stored as it was sent, without a check of compatibility.
    let mode = check_mode(call, &subject, &sent)?;
    let number = choose_number(call, &subject, &sent, mode)?;
    if !mode.imports() {
        // A client that asks for a version number finds that number in the metadata.
        if sent.number != 0 || draft.content.property(VERSION_PROPERTY).is_some() {
            let properties = &mut draft.content.metadata.get_or_insert_default().properties;
            properties.insert(VERSION_PROPERTY.to_owned(), number.to_string());
        }
        check_compatible(call, &subject, &settings, &draft)?;
    }

    let id = choose_id(call, &subject, &sent, &draft)?;
    let is_accepted = masking::accepts(call, &subject);
    let version =
        Version { is_accepted, ..Version::new(subject.into(), number, id, draft.content) };
    add(call, &version)?;
    // An import is not refused for the sake of masking: it copies what another registry has
    // accepted, and records with its ids exist already. If it reveals a field, readers wait at them.
    if !mode.imports() {
        masking::check_registration(call, &version.subject)?;
    }
    show(call, &version)
}

/// Returns the subject's mode, if that allows this registration: an import needs an id, and nothing
/// else may have one.
fn check_mode(call: &Call<'_>, subject: &str, sent: &Sent) -> Result<Mode, Fault> {
    call.check_writable(subject)?;
    let mode = call.state.mode_in_effect(subject);
    let why = match (mode.imports(), sent.id) {
        (true, None) => "is not in read-write mode: an import needs an id",
        (false, Some(_)) => "is not in import mode: only an import chooses its id",
        _ => return Ok(mode),
    };
    Err(Fault::not_permitted(format!("{} {why}", describe_owner(subject))))
}

/// The schema as it would be stored. Without a text it is the latest version with other metadata or rules.
fn prepare_draft(
    call: &Call<'_>,
    subject: &str,
    sent: &Sent,
    settings: &Settings,
) -> Result<Draft, Fault> {
    let state = call.state;
    let mut content = sent.content.clone();
    if state.mode_in_effect(subject).imports() {
        let draft = Draft::new(call.scope, subject, content, lenient(call, settings))?;
        return Ok(draft.keeping(&sent.content.text));
    }

    let latest = state.version(subject, LATEST, false).map(|version| &*version.content);
    if let Some(latest) = latest
        && content.text.trim().is_empty()
    {
        content = Content { metadata: content.metadata, rules: content.rules, ..latest.clone() };
    }
    merge_contract(&mut content, settings, latest)?;
    Draft::new(call.scope, subject, content, strict(call, settings))
}

/// Returns the number of the new version: the next, unless an import chooses another.
fn choose_number(call: &Call<'_>, subject: &str, sent: &Sent, mode: Mode) -> Result<i32, Fault> {
    let highest = call.state.versions(subject).last().map_or(0, |version| version.number);
    match (sent.number, highest.checked_add(1)) {
        (1.., _) if mode.imports() => Ok(sent.number),
        (_, None) => Err(Fault::not_permitted("The subject has used up the numbers of versions")),
        (asked, Some(next)) if asked <= 0 || asked == next => Ok(next),
        (_, Some(next)) => Err(Fault::new(
            42201,
            format!("Version is not one more than previous version: the next is {next}"),
        )),
    }
}

fn check_compatible(
    call: &Call<'_>,
    subject: &str,
    settings: &Settings,
    draft: &Draft,
) -> Result<(), Fault> {
    if call.target.flag("force") {
        // Forcing is equivalent to setting the level to NONE for a moment, so it needs the same permission.
        return call.need(Need::Configure, subject);
    }

    let earlier: Vec<_> = call.state.live(subject).collect();
    let details = objections(call.scope, settings, draft, &earlier)?.join(", ");
    if details.is_empty() {
        return Ok(());
    }
    Err(Fault::new(
        409,
        format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{details}]"
        ),
    ))
}

/// Chooses the schema id: the imported one, else the schema's existing id in its context, else a new one.
fn choose_id(call: &Call<'_>, subject: &str, sent: &Sent, draft: &Draft) -> Result<i32, Fault> {
    let state = call.state;
    let context = names::context_of(subject);
    if let Some(id) = sent.id {
        // Limit imported ids: otherwise one subject's owner could use up the schema ids of all subjects for good.
        if id > IMPORTED_ID_MAX.max(state.highest_id(context)) {
            return Err(Fault::not_permitted(format!(
                "The id {id} would leave too few for new schemas: an import has at most {IMPORTED_ID_MAX}"
            )));
        }
        // An id that is in use in this context may be imported again only for the same schema.
        let holder = state.with_id(id).iter().find(|version| version.context() == context);
        return if holder.is_none_or(|holder| draft.find(call.scope, &[holder]).is_some()) {
            Ok(id)
        } else {
            Err(Fault::not_permitted(format!(
                "Overwrite new schema with id {id} is not permitted: another schema has this id"
            )))
        };
    }

    // The guid is a hash of the content, and so finds the same schema under any subject.
    let same_schema = state
        .with_guid(&draft.content.guid())
        .iter()
        .find(|version| version.context() == context && *version.content == draft.content);
    let id = same_schema.map(|version| version.id).or_else(|| next_id(call, context));
    id.ok_or_else(|| Fault::not_permitted(format!("The context {context} has used up its ids")))
}

/// The id for a new schema of `context`, or `None` if all are used up.
///
/// Mirrored records have the ids of their source, which this registry may never learn: the link may copy
/// no schemas, or the source may be lost before the next sync. So a cluster with mirrored topics takes
/// its ids from a series that depends on its cluster id. That begins far above what a registry counts
/// up to, and has steps, so that two such clusters differ even after they have copied each other's ids.
fn next_id(call: &Call<'_>, context: &str) -> Option<i32> {
    let highest = call.state.highest_id(context);
    if !call.rights.has_mirrored_topics() {
        return highest.checked_add(1);
    }

    let hash = Md5::digest(call.setup.cluster_id);
    let chosen = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    let first = i64::from(OWN_IDS.start + chosen % (OWN_IDS.end - OWN_IDS.start));
    let used_steps = (i64::from(highest) - first).div_euclid(OWN_IDS_STEP) + 1;
    i32::try_from(first + used_steps.max(0) * OWN_IDS_STEP).ok()
}

/// Adds the records that store a new version to `call`. They also erase the subject's earlier,
/// soft-deleted versions with the same id, which the new one replaces.
fn add(call: &mut Call<'_>, version: &Version) -> Result<(), Fault> {
    let state = call.state;
    let subject = &version.subject;
    let context = version.context();
    let is_referenced = |number| state.referrers(subject).iter().any(|(_, to)| *to == number);

    // An import may reuse the number of a soft-deleted version that nothing references.
    let replaced = state.version(subject, version.number, true).filter(|old| old.id != version.id);
    if let Some(old) = replaced {
        if !old.is_deleted || is_referenced(old.number) {
            return Err(Fault::not_permitted(format!(
                "Version {} of subject {subject} exists with the id {}: delete it first",
                old.number, old.id
            )));
        }
        // Overwriting a version removes its tags, and so may reveal masked fields. That needs the
        // right to see them.
        call.need_unmask(subject)?;
        // The overwritten record may be the only one with the highest id, which must not be reused.
        deleting::keep_highest_id(call, context);
    }
    // The same id may come with other references, whose tags would then mask the old records.
    let changes_meaning = state
        .versions(subject)
        .iter()
        .any(|old| old.id == version.id && old.content != version.content);
    if changes_meaning {
        call.need_unmask(subject)?;
    }

    // The first version of a context also registers the context.
    if state.contexts().all(|existing| existing != context) {
        let value = json!({"tenant": "default", "context": context});
        call.write(&Key::Context(context.to_owned()), Some(value));
    }
    // The new version precedes the tombstones, so that a reader of a partial batch does not miss the id.
    call.write(&Key::Schema(subject.clone(), version.number), Some(version_value(version)));
    for old in state.versions(subject) {
        let is_superseded = old.number < version.number && old.is_deleted && old.id == version.id;
        if is_superseded && !is_referenced(old.number) {
            call.write(&Key::Schema(subject.clone(), old.number), None);
        }
    }
    call.registered += 1;
    Ok(())
}

/// Builds the registration response: only the id for old clients, and all fields for those that use metadata or rules.
fn show(call: &Call<'_>, version: &Version) -> Result<Value, Fault> {
    let content = &version.content;
    if call.request.takes_new_fields || content.metadata.is_some() || content.rules.is_some() {
        call.show(version, &["version", "id"]).map(Value::Object)
    } else {
        Ok(json!({"id": version.id}))
    }
}
