//! Lists the fields that a topic masks in each version, by the plans that mask its records (`GET /masks/TOPIC`), and
//! refuses a version that would change them for the worse.
//!
//! A topic can mask the fields with certain tags, such as `PII`, for readers without the right to
//! these tags. A *flaw* is a way in which a version harms that: see `flaws`. A *problem* is only
//! reported, such as a tag that masks nothing. A *family* is the set of versions whose tags count
//! for each other.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::masker::MaskedTopic;
use crate::masks::{Family, Lookalike, Masks, Unusable};
use crate::parsing::parse_stored;
use crate::readings::{Origin, Progress, Side};
use crate::records::{Key, version_value};
use crate::scope::Scope;
use crate::validator::Strategy;
use crate::{flaws, names};
use vltava_schemas::masking::{Hidden, Listing};

/// The query parameter with which a registration accepts new flaws.
const INSIST: &str = "acceptMaskChanges";

/// A topic's masked tags, and its strategies for keys and values.
pub type TopicMasks = (Vec<String>, [Strategy; 2]);

/// The masked fields of a topic's versions, and what is wrong with them.
#[derive(Default)]
struct Report {
    /// One entry for each tag and version, as the response has it.
    rows: Vec<Value>,
    /// The reasons why readers get too much, too little or nothing, each with its subject.
    flaws: BTreeSet<(String, String)>,
    /// The other things that a person should look at.
    problems: BTreeSet<String>,
    /// For the current tag: its paths, those that match a field, and whether it hides any field.
    paths: BTreeSet<String>,
    used_paths: BTreeSet<String>,
    tag_masks_something: bool,
    /// The last family, whose work is paid for.
    family: Option<Arc<Family>>,
    /// The listing of the current subject's previous version.
    previous: Option<Listing>,
}

/// Answers `GET /masks/TOPIC`. Subjects that the user may not read are left out.
pub(super) fn list(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    call.need(Need::Read, &format!("{name}-value"))?;
    let masks = call
        .rights
        .masks_of(name)
        .ok_or_else(|| Fault::new(404, format!("There is no topic '{name}'")))?;

    let has_omitted = Cell::new(false);
    let is_visible = |subject: &str| {
        let is_visible = call.rights.sees(subject);
        if !is_visible {
            has_omitted.set(true);
        }
        is_visible
    };
    let Report { rows, flaws, mut problems, .. } =
        Report::build(call, call.scope, name, &masks, &is_visible)?;

    problems.extend(flaws.into_iter().map(|(_, flaw)| flaw));
    if has_omitted.get() {
        problems.insert("Subjects that this user may not read are left out.".to_owned());
    }
    Ok(json!({"topic": name, "tags": masks.0, "versions": rows, "problems": problems}))
}

fn need_right_to_insist(call: &Call<'_>, subject: &str) -> Result<(), Fault> {
    call.need(Need::Configure, subject)?;
    call.need_unmask(subject)
}

/// Whether the request accepts what a version of `subject` reveals, and its user may do so.
pub(super) fn accepts(call: &Call<'_>, subject: &str) -> bool {
    call.target.flag(INSIST) && need_right_to_insist(call, subject).is_ok()
}

/// Stores that the request accepts what `version` reveals, if it does. The version exists already,
/// so this works in every mode: a mirror's read-only registry needs it most.
pub(super) fn accept_existing(call: &mut Call<'_>, version: &Version) -> Result<(), Fault> {
    let subject = &version.subject;
    if version.is_accepted || !call.target.flag(INSIST) {
        return Ok(());
    }
    need_right_to_insist(call, subject)?;
    let accepted = Version { is_accepted: true, ..version.clone() };
    call.write(&Key::Schema(subject.clone(), version.number), Some(version_value(&accepted)));
    Ok(())
}

/// Refuses a registration under `subject` if it would give the masks of any topic a new flaw. The
/// new version is still only in `call.records`, which are about to be written to the registry's
/// topic. A user who may see the masked fields can skip this check with the query parameter
/// `INSIST`.
pub(super) fn check_registration(call: &Call<'_>, subject: &str) -> Result<(), Fault> {
    // The subject itself, those that reference it, and their aliases.
    let affected = call.affected_by(subject);
    let bare_names: Vec<_> = affected.iter().map(|name| names::split(name).1).collect();
    let topics = call.rights.topics_masked_by(&bare_names);
    if topics.is_empty() {
        return Ok(());
    }
    if call.target.flag(INSIST) {
        return need_right_to_insist(call, subject);
    }

    // Compare each topic's flaws in the state after the call with those before it.
    let mut after = call.state.clone();
    for record in &call.records {
        let timestamp = 0;
        after
            .apply(&record.key, record.value.as_deref(), timestamp)
            .map_err(|why| Fault::new(500, why))?;
    }
    let is_affected = |other: &str| bare_names.contains(&names::split(other).1);
    for (topic, masks) in &topics {
        // The report is not shown, so its `hidden` scope may use schemas that the user cannot read.
        let flaws = |state| {
            Report::build(call, call.scope.hidden().with_state(state), topic, masks, &is_affected)
                .map(|report| report.flaws)
        };
        // The flaws that were there before do not count. They are computed only if there are any
        // flaws afterwards, which is rare.
        let mut added = flaws(&after)?;
        if !added.is_empty() {
            added = &added - &flaws(call.state)?;
        }
        if let Some((flawed_subject, flaw)) = added.first() {
            let why = if call.rights.sees(flawed_subject) {
                format!("the topic '{topic}'. {flaw}")
            } else {
                "a topic whose schemas this user may not read.".to_owned()
            };
            return Err(Fault::new(
                409,
                format!(
                    "This version would change what readers of masked fields get from {why} A user with the right to its tags can insist with ?{INSIST}=true."
                ),
            ));
        }
    }
    Ok(())
}

impl Report {
    /// Builds the report for the topic `name` in the state of `scope`, from the subjects that
    /// `is_wanted` accepts. `masks` has the tags that the topic masks, and its subject name
    /// strategies for keys and values. Each tag is examined on its own.
    fn build(
        call: &Call<'_>,
        scope: Scope<'_>,
        name: &str,
        masks: &TopicMasks,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Fault> {
        let mut report = Self::default();
        let state = scope.state;
        let (tags, strategies) = masks;
        let [key_strategy, value_strategy] = *strategies;
        for tag in tags {
            let topic = MaskedTopic {
                name,
                hidden: std::slice::from_ref(tag),
                details: None,
                key_strategy,
                value_strategy,
            };
            // Keep the findings, and reset what belongs to the previous tag.
            report = Self {
                rows: report.rows,
                flaws: report.flaws,
                problems: report.problems,
                ..Self::default()
            };

            // Examine all versions of the subjects for the topic's values, and then for its keys.
            for is_key in [false, true] {
                let side = Side { masks: &Masks::default(), state, topic, is_key, origin: None };
                for subject in side.subjects().into_iter().filter(|subject| is_wanted(subject)) {
                    // Each subject gets an empty cache of plans, and starts without a previous
                    // version.
                    let alone = Side { masks: &Masks::default(), ..side };
                    report.previous = None;
                    for version in state.versions(&subject) {
                        report.add(call, scope, alone, version)?;
                        if let Some(lookalike) = side.renamed_type(version) {
                            report.add_renamed_type(call, version, &lookalike);
                        }
                    }
                }
            }

            let unused_paths = report.paths.difference(&report.used_paths);
            report.problems.extend(
                unused_paths
                    .map(|path| format!("The path '{path}' of the tag {tag} masks nothing.")),
            );
            if !report.tag_masks_something {
                report.problems.insert(format!("The tag {tag} masks nothing."));
            }
        }
        Ok(report)
    }

    /// Adds to the report what one version masks (a row), its flaws and its problems. `side` is the
    /// keys or the values of the topic, with a single hidden tag.
    fn add<'a>(
        &mut self,
        call: &Call<'_>,
        scope: Scope<'_>,
        side: Side<'a>,
        version: &'a Version,
    ) -> Result<(), Fault> {
        // The schema is parsed only to check the rights to its references and the limits of the
        // request. Other errors show up below, as a flaw.
        if let Err(fault) = parse_stored(scope, version)
            && (fault.code == Fault::DENIED || scope.is_cut_short())
        {
            return Err(fault);
        }

        // Charge the request's work budget for each family once, and note the paths that its
        // metadata give for the tag. `build` reports those paths that turn out to mask nothing.
        let family = side.family(&side.meanings(version));
        let hidden = side.topic.hidden;
        let last_family = self.family.replace(family.clone());
        if last_family.is_none_or(|last| !Arc::ptr_eq(&last, &family)) {
            scope.spend(
                family.versions().map(|member| vltava_schemas::weight(&member.content.text)).sum(),
            )?;

            let visible = family.versions().filter(|member| call.rights.sees(&member.subject));
            let all_metadata = visible.flat_map(|member| &member.content.metadata);
            for (path, tags) in all_metadata.flat_map(|metadata| &metadata.tags) {
                if tags.iter().any(|tag| Hidden(hidden).has(tag)) {
                    self.paths.insert(path.clone());
                }
            }
        }

        let label = label(version);
        self.add_mirror_problems(side, version, &family, &label);
        if family.revelation(side.state, version).is_some() {
            self.add_hold(version);
        }

        let mut add_flaw = |why: String| {
            self.flaws.insert((version.subject.to_string(), format!("{label}: {why}.")))
        };
        let listing = match family.list(side.state, version) {
            Ok(listing) => listing,
            Err(Unusable::Never(why) | Unusable::NotYet(why)) => {
                add_flaw(why);
                return Ok(());
            }
        };
        let previous = self.previous.as_ref();
        for why in find_flaws(scope, side, &family, version, &listing, previous)? {
            add_flaw(why);
        }

        self.tag_masks_something |= !listing.tagged.is_empty();
        self.used_paths.extend(listing.used_paths.iter().cloned());
        self.rows.push(json!({
            "part": side.name(),
            "subject": &*version.subject,
            "version": version.number,
            "id": version.id,
            "tag": hidden[0],
            "fields": listing.tagged,
            "ambiguous": listing.ambiguous,
            "emptied": listing.emptied,
        }));
        // The next version is compared with the last one that is not deleted. Otherwise registering
        // and deleting a version would get the renaming of a masked field past the check.
        if !version.is_deleted || self.previous.is_none() {
            self.previous = Some(listing);
        }
        Ok(())
    }

    fn add_hold(&mut self, version: &Version) {
        let remedy = flaws::WAIT_REMEDY;
        self.problems
            .insert(format!("{}: its records are held back. To go on, {remedy}.", label(version)));
    }

    /// Adds the flaw that `version` looks like the type of the subject `other`, and `why` it may reveal a
    /// field of that type.
    fn add_renamed_type(&mut self, call: &Call<'_>, version: &Version, (other, why): &Lookalike) {
        let why = if call.rights.sees(other) {
            format!("it looks like '{other}' under a new name, and {why}")
        } else {
            "it looks like a masked type under a new name, and lacks its tags".to_owned()
        };
        self.flaws.insert((version.subject.to_string(), format!("{}: {why}.", label(version))));
        self.add_hold(version);
    }

    /// Adds a problem for each source cluster from which mirrored records with the id of `version`
    /// could not be masked. `label` names the version in the text.
    fn add_mirror_problems(
        &mut self,
        side: Side<'_>,
        version: &Version,
        family: &Family,
        label: &str,
    ) {
        for cluster in side.state.comparisons.keys() {
            let origin = Some(Origin { cluster, progress: Progress::Complete });
            let mirrored_side = Side { origin, ..side };
            if let Err(why) = mirrored_side.check_origin(Some(version), family) {
                self.problems
                    .insert(format!("{label}: mirrored records are held back, because {why}."));
            }
        }
    }
}

fn label(version: &Version) -> String {
    format!("Version {} of '{}'", version.number, version.subject)
}

/// Returns the flaws of `version`, whose fields are in `listing`. `previous` is the listing of the
/// version before it.
fn find_flaws(
    scope: Scope<'_>,
    side: Side<'_>,
    family: &Family,
    version: &Version,
    listing: &Listing,
    previous: Option<&Listing>,
) -> Result<Vec<String>, Fault> {
    let mut reasons = Vec::new();
    // A value's schema may refuse the empty value that stands in for a masked field. A key never
    // gets such an empty value: it is served with pseudonyms, or not at all.
    if !side.is_key {
        reasons.extend(flaws::invalid(listing));
    }

    // Does this version show in clear a field that the previous one masks?
    let latest = side.state.live(&version.subject).next_back();
    let is_latest = latest.is_some_and(|latest| latest.number == version.number);
    if let Some(why) = family.revelation(side.state, version) {
        reasons.push(why.to_owned());
    } else if let Some(previous) = previous
        && !version.is_deleted
    {
        reasons.extend(flaws::revealed(previous, listing, is_latest));
    }

    // An ambiguous field of Protobuf has no tag, but is masked because another message hides its
    // number. Check whether later versions have caused that, by listing the fields without them.
    if !listing.ambiguous.is_empty() {
        scope.spend(
            family.versions().map(|member| vltava_schemas::weight(&member.content.text)).sum(),
        )?;
        let without_later = family.until(version).list(side.state, version).ok();
        reasons.extend(without_later.and_then(|earlier| flaws::emptied(&earlier, listing)));
    }
    Ok(reasons)
}
