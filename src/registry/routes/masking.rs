//! Lists the fields that a topic masks in each version, by the plans that mask its records (`GET /masks/TOPIC`), and
//! refuses a version that would change them for the worse.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::masker::MaskedTopic;
use crate::masks::{Family, Masks, Unusable};
use crate::parsing::parse_stored;
use crate::readings::{Origin, Progress, Side};
use crate::relatives::names_record;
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
    is_used: bool,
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

/// Refuses the records of a call, which add a version to `subject`, if they give the masks of a topic a new flaw.
pub(super) fn check_registration(call: &Call<'_>, subject: &str) -> Result<(), Fault> {
    let affected = call.affected_by(subject);
    let topics = call
        .rights
        .topics_masked_by(&Vec::from_iter(affected.iter().map(|name| names::split(name).1)));
    if topics.is_empty() {
        return Ok(());
    }
    if call.target.flag(INSIST) {
        call.need(Need::Configure, subject)?;
        return call.need_unmask(subject);
    }

    // Compare each topic's flaws in the state after the call with those before it.
    let mut after = call.state.clone();
    for record in &call.records {
        after.apply(&record.key, record.value.as_deref(), 0).map_err(|why| Fault::new(500, why))?;
    }
    let is_affected =
        |other: &str| affected.iter().any(|name| names::split(name).1 == names::split(other).1);
    for (topic, masks) in &topics {
        let flaws = |state| {
            Report::build(call, call.scope.hidden().with_state(state), topic, masks, &is_affected)
                .map(|report| report.flaws)
        };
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

/// The subjects that the topic's keys or values may have.
fn subjects(side: &Side<'_>) -> BTreeSet<String> {
    let state = side.state;
    let own_subject = side.own_subject();
    let prefix = side.prefix();
    state
        .subject_and_alias_names()
        .filter(|name| names::context_of(name) == names::DEFAULT)
        .filter(|name| match &prefix {
            Some(prefix) => names_record(name, prefix),
            None => *name == own_subject,
        })
        .map(|name| state.unaliased(name.to_owned()))
        .collect()
}

impl Report {
    /// Builds the report for the topic `name` in the state of `scope`, from the subjects that
    /// `is_wanted` accepts. Each tag is examined on its own.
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

            for is_key in [false, true] {
                let side = Side { masks: &Masks::default(), state, topic, is_key, origin: None };
                for subject in subjects(&side).into_iter().filter(|subject| is_wanted(subject)) {
                    let side = Side { masks: &Masks::default(), ..side };
                    report.previous = None;
                    for version in state.versions(&subject) {
                        report.add(call, scope, side, version)?;
                    }
                }
            }

            let idle = report.paths.difference(&report.used_paths);
            report.problems.extend(
                idle.map(|path| format!("The path '{path}' of the tag {tag} masks nothing.")),
            );
            if !report.is_used {
                report.problems.insert(format!("The tag {tag} masks nothing."));
            }
        }
        Ok(report)
    }

    /// Adds the row, the flaws and the problems of one version, for the one hidden tag of `side`.
    fn add<'a>(
        &mut self,
        call: &Call<'_>,
        scope: Scope<'_>,
        side: Side<'a>,
        version: &'a Version,
    ) -> Result<(), Fault> {
        // Checks the rights to its references, and the limits of the request.
        if let Err(fault) = parse_stored(scope, version)
            && (fault.code == Fault::DENIED || scope.is_cut_short())
        {
            return Err(fault);
        }

        // Charge for each family once, and note the paths that its metadata give for the tag.
        let family = side.family(&side.meanings(version));
        let hidden = side.topic.hidden;
        if self.family.replace(family.clone()).is_none_or(|last| !Arc::ptr_eq(&last, &family)) {
            scope.spend(
                family.versions().map(|member| vltava_schemas::weight(&member.content.text)).sum(),
            )?;
            let seen = family.versions().filter(|member| call.rights.sees(&member.subject));
            let paths = seen
                .flat_map(|member| &member.content.metadata)
                .flat_map(|metadata| &metadata.tags)
                .filter(|(_, tags)| tags.iter().any(|tag| Hidden(hidden).has(tag)));
            self.paths.extend(paths.map(|(path, _)| path.clone()));
        }

        let label = format!("Version {} of '{}'", version.number, version.subject);
        for cluster in side.state.comparisons.keys() {
            let side =
                Side { origin: Some(Origin { cluster, progress: Progress::Complete }), ..side };
            if let Err(why) = side.check_origin(Some(version), &family) {
                self.problems
                    .insert(format!("{label}: mirrored records are held back, because {why}."));
            }
        }

        let mut flaw = |why: String| {
            self.flaws.insert((version.subject.to_string(), format!("{label}: {why}.")))
        };
        let listing = match family.list(side.state, version) {
            Ok(listing) => listing,
            Err(Unusable::Never(why) | Unusable::NotYet(why)) => {
                flaw(why);
                return Ok(());
            }
        };
        let previous = self.previous.as_ref();
        for why in find_flaws(scope, side, &family, version, &listing, previous)? {
            flaw(why);
        }

        self.is_used |= !listing.tagged.is_empty();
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
        // A version that was taken back must not hide a field's move from the check of the next one.
        if !version.is_deleted || self.previous.is_none() {
            self.previous = Some(listing);
        }
        Ok(())
    }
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
    if !side.is_key {
        reasons.extend(flaws::invalid(listing));
    }

    let latest = side.state.live(&version.subject).next_back();
    let is_latest = latest.is_some_and(|latest| latest.number == version.number);
    if let Some(previous) = previous
        && !version.is_deleted
    {
        reasons.extend(flaws::revealed(previous, listing, is_latest));
    }

    // Compare with the fields that the version's records lost when it was the latest.
    if !listing.ambiguous.is_empty() {
        scope.spend(
            family.versions().map(|member| vltava_schemas::weight(&member.content.text)).sum(),
        )?;
        let then = family.until(version).list(side.state, version).ok();
        reasons.extend(then.and_then(|then| flaws::emptied(&then, listing)));
    }
    Ok(reasons)
}
