//! `GET /masks/TOPIC`: the fields that a topic masks in each version, by the plans that mask its records.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::{Call, Need};
use crate::content::Version;
use crate::fault::Fault;
use crate::masker::MaskedTopic;
use crate::masks::{Family, Masks, Unusable};
use crate::names;
use crate::parsing::parse_stored;
use crate::readings::{Origin, Progress, Side};
use crate::relatives::names_record;
use vltava_schemas::masking::Hidden;

#[derive(Default)]
struct Report {
    rows: Vec<Value>,
    problems: BTreeSet<String>,
    /// For the current tag: its paths, those that match a field, and whether it hides any field.
    paths: BTreeSet<String>,
    used_paths: BTreeSet<String>,
    is_used: bool,
    /// The last family, whose work is paid for.
    family: Option<Arc<Family>>,
}

pub(super) fn list(call: &Call<'_>, name: &str) -> Result<Value, Fault> {
    call.need(Need::Read, &format!("{name}-value"))?;
    let unknown = || Fault::new(404, format!("There is no topic '{name}'"));
    let (tags, [key_strategy, value_strategy]) = call.rights.masks_of(name).ok_or_else(unknown)?;
    let mut report = Report::default();
    for tag in &tags {
        let topic =
            MaskedTopic { name, hidden: std::slice::from_ref(tag), key_strategy, value_strategy };
        report = Report { rows: report.rows, problems: report.problems, ..Report::default() };
        for is_key in [false, true] {
            let side =
                Side { masks: &Masks::default(), state: call.state, topic, is_key, origin: None };
            for subject in subjects(&side) {
                if !call.rights.sees(&subject) {
                    report
                        .problems
                        .insert("Subjects that this user may not read are left out.".to_owned());
                    continue;
                }
                let side = Side { masks: &Masks::default(), ..side };
                call.state
                    .versions(&subject)
                    .iter()
                    .try_for_each(|it| report.add(call, side, it))?;
            }
        }
        let idle = report.paths.difference(&report.used_paths);
        report
            .problems
            .extend(idle.map(|path| format!("The path '{path}' of the tag {tag} masks nothing.")));
        report.problems.extend((!report.is_used).then(|| format!("The tag {tag} masks nothing.")));
    }
    Ok(json!({"topic": name, "tags": tags, "versions": report.rows, "problems": report.problems}))
}

/// The subjects that the topic's keys or values may have.
fn subjects(side: &Side<'_>) -> BTreeSet<String> {
    let (state, own, prefix) = (side.state, side.own_subject(), side.prefix());
    let all = state.subjects().map(|it| it.0).chain(state.aliases().map(|it| it.0));
    let all = all.filter(|name| names::context_of(name) == names::DEFAULT);
    let named =
        all.filter(|name| prefix.as_ref().map_or(*name == own, |it| names_record(name, it)));
    named.map(|name| state.unaliased(name.to_owned())).collect()
}

impl Report {
    fn add<'a>(
        &mut self,
        call: &Call<'_>,
        side: Side<'a>,
        version: &'a Version,
    ) -> Result<(), Fault> {
        // Checks the rights to its references, and the limits of the request.
        if let Err(fault) = parse_stored(call.scope, version)
            && (fault.code == Fault::DENIED || call.scope.is_cut_short())
        {
            return Err(fault);
        }
        let (family, hidden) = (side.family(&side.meanings(version)), side.topic.hidden);
        if self.family.replace(family.clone()).is_none_or(|last| !Arc::ptr_eq(&last, &family)) {
            call.scope.spend(
                family.versions().map(|it| vltava_schemas::weight(&it.content.text)).sum(),
            )?;
            let seen = family.versions().filter(|it| call.rights.sees(&it.subject));
            let paths = seen.flat_map(|it| &it.content.metadata).flat_map(|it| &it.tags);
            let paths = paths.filter(|(_, tags)| tags.iter().any(|tag| Hidden(hidden).has(tag)));
            self.paths.extend(paths.map(|(path, _)| path.clone()));
        }
        let place = format!("Version {} of '{}'", version.number, version.subject);
        for cluster in call.state.comparisons.keys() {
            let side =
                Side { origin: Some(Origin { cluster, progress: Progress::Complete }), ..side };
            let doubt = side.check_origin(Some(version), &family).err();
            self.problems.extend(
                doubt.map(|why| format!("{place}: mirrored records are held back, because {why}.")),
            );
        }
        let listing = match family.list(call.state, version) {
            Ok(listing) => listing,
            Err(Unusable::Never(why) | Unusable::NotYet(why)) => {
                self.problems.insert(format!("{place}: {why}."));
                return Ok(());
            }
        };
        self.is_used |= !listing.tagged.is_empty();
        self.used_paths.extend(listing.used_paths);
        self.rows.push(json!({
            "part": side.name(),
            "subject": &*version.subject,
            "version": version.number,
            "id": version.id,
            "tag": hidden[0],
            "fields": listing.tagged,
            "ambiguous": listing.ambiguous,
        }));
        Ok(())
    }
}
