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

#[derive(Default)]
struct Report {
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

pub(super) fn list(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    call.need(Need::Read, &format!("{name}-value"))?;
    let unknown = || Fault::new(404, format!("There is no topic '{name}'"));
    let masks = call.rights.masks_of(name).ok_or_else(unknown)?;
    let is_cut = Cell::new(false);
    let is_seen = |subject: &str| {
        call.rights.sees(subject) || {
            is_cut.set(true);
            false
        }
    };
    let Report { rows, flaws, mut problems, .. } =
        Report::of(call, call.scope, (name, &masks), &is_seen)?;
    problems.extend(flaws.into_iter().map(|(_, flaw)| flaw));
    problems.extend(
        is_cut.get().then(|| "Subjects that this user may not read are left out.".to_owned()),
    );
    Ok(json!({"topic": name, "tags": masks.0, "versions": rows, "problems": problems}))
}

/// Refuses the records of a call, which add a version to `subject`, if they give the masks of a topic a new flaw.
pub(super) fn check_registration(call: &Call<'_>, subject: &str) -> Result<(), Fault> {
    let affected = call.affected_by(subject);
    let topics =
        call.rights.topics_masked_by(&Vec::from_iter(affected.iter().map(|it| names::split(it).1)));
    if topics.is_empty() {
        return Ok(());
    }
    if call.target.flag(INSIST) {
        call.need(Need::Configure, subject)?;
        return call.need_unmask(subject);
    }
    let mut after = call.state.clone();
    for record in &call.records {
        after.apply(&record.key, record.value.as_deref(), 0).map_err(|why| Fault::new(500, why))?;
    }
    let is_affected =
        |other: &str| affected.iter().any(|it| names::split(it).1 == names::split(other).1);
    for (topic, masks) in &topics {
        let flaws = |state| {
            Report::of(call, call.scope.hidden().with(state), (topic, masks), &is_affected)
                .map(|it| it.flaws)
        };
        let mut added = flaws(&after)?;
        if !added.is_empty() {
            added = &added - &flaws(call.state)?;
        }
        if let Some((place, flaw)) = added.first() {
            let why = if call.rights.sees(place) {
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
    let own = side.own_subject();
    let prefix = side.prefix();
    let all = state
        .subjects()
        .map(|it| it.0)
        .chain(state.aliases().map(|it| it.0))
        .filter(|name| names::context_of(name) == names::DEFAULT);
    let named =
        all.filter(|name| prefix.as_ref().map_or(*name == own, |it| names_record(name, it)));
    named.map(|name| state.unaliased(name.to_owned())).collect()
}

impl Report {
    /// The report on the subjects of a topic that `is_wanted` accepts, in the state of `scope`.
    fn of(
        call: &Call<'_>,
        scope: Scope<'_>,
        (name, (tags, strategies)): (&str, &TopicMasks),
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Fault> {
        let mut report = Self::default();
        let state = scope.state;
        let [key_strategy, value_strategy] = *strategies;
        for tag in tags {
            let topic = MaskedTopic {
                name,
                hidden: std::slice::from_ref(tag),
                details: None,
                key_strategy,
                value_strategy,
            };
            report = Self {
                rows: report.rows,
                flaws: report.flaws,
                problems: report.problems,
                ..Self::default()
            };
            for is_key in [false, true] {
                let side = Side { masks: &Masks::default(), state, topic, is_key, origin: None };
                for subject in subjects(&side).into_iter().filter(|it| is_wanted(it)) {
                    let side = Side { masks: &Masks::default(), ..side };
                    report.previous = None;
                    state
                        .versions(&subject)
                        .iter()
                        .try_for_each(|it| report.add(call, scope, side, it))?;
                }
            }
            let idle = report.paths.difference(&report.used_paths);
            report.problems.extend(
                idle.map(|path| format!("The path '{path}' of the tag {tag} masks nothing.")),
            );
            report
                .problems
                .extend((!report.is_used).then(|| format!("The tag {tag} masks nothing.")));
        }
        Ok(report)
    }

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
        let family = side.family(&side.meanings(version));
        let hidden = side.topic.hidden;
        if self.family.replace(family.clone()).is_none_or(|last| !Arc::ptr_eq(&last, &family)) {
            scope.spend(
                family.versions().map(|it| vltava_schemas::weight(&it.content.text)).sum(),
            )?;
            let seen = family.versions().filter(|it| call.rights.sees(&it.subject));
            let paths = seen
                .flat_map(|it| &it.content.metadata)
                .flat_map(|it| &it.tags)
                .filter(|(_, tags)| tags.iter().any(|tag| Hidden(hidden).has(tag)));
            self.paths.extend(paths.map(|(path, _)| path.clone()));
        }
        let place = format!("Version {} of '{}'", version.number, version.subject);
        for cluster in side.state.comparisons.keys() {
            let side =
                Side { origin: Some(Origin { cluster, progress: Progress::Complete }), ..side };
            let doubt = side.check_origin(Some(version), &family).err();
            self.problems.extend(
                doubt.map(|why| format!("{place}: mirrored records are held back, because {why}.")),
            );
        }
        let mut flaw = |why: String| {
            self.flaws.insert((version.subject.to_string(), format!("{place}: {why}.")))
        };
        let listing = match family.list(side.state, version) {
            Ok(listing) => listing,
            Err(Unusable::Never(why) | Unusable::NotYet(why)) => {
                flaw(why);
                return Ok(());
            }
        };
        let previous = self.previous.as_ref();
        for why in flaws_of(scope, side, &family, version, &listing, previous)? {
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

/// What `version`, whose fields are in `listing`, changes for masked readers.
fn flaws_of(
    scope: Scope<'_>,
    side: Side<'_>,
    family: &Family,
    version: &Version,
    listing: &Listing,
    previous: Option<&Listing>,
) -> Result<Vec<String>, Fault> {
    let mut found = Vec::from_iter(flaws::invalid(listing).filter(|_| !side.is_key));
    let latest = side.state.live(&version.subject).next_back();
    let is_latest = latest.is_some_and(|it| it.number == version.number);
    if let Some(previous) = previous
        && !version.is_deleted
    {
        found.extend(flaws::revealed(previous, listing, is_latest));
    }
    if !listing.ambiguous.is_empty() {
        scope.spend(family.versions().map(|it| vltava_schemas::weight(&it.content.text)).sum())?;
        let then = family.until(version).list(side.state, version).ok();
        found.extend(then.and_then(|then| flaws::emptied(&then, listing)));
    }
    Ok(found)
}
