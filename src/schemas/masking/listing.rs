//! Reports which fields masking hides from a reader and which it shows, so that a person can check
//! the tags of a subject.

use std::collections::{BTreeMap, BTreeSet};

use super::lineage::{Place, is_named};
use super::paths::Paths;
use super::{Compiled, Plan, Tagging, Work, json_path};
use crate::SchemaError;

/// The hidden fields of one version.
#[derive(Default)]
pub struct Listing {
    /// The fields that have a tag in some version.
    pub tagged: BTreeSet<String>,
    /// What a tagged field of Avro or Protobuf keeps when it is renamed: its names with the aliases, and
    /// its number in its message.
    pub identities: BTreeMap<String, BTreeSet<String>>,
    /// The fields whose bytes may be those of a tagged field of another message.
    pub ambiguous: BTreeSet<String>,
    /// The fields that are shown.
    pub clear: BTreeSet<String>,
    /// The objects of JSON that arrive empty, because the schema describes none of their properties.
    pub emptied: BTreeSet<String>,
    /// The hidden fields whose empty value breaks the schema.
    pub invalid: BTreeSet<String>,
    /// The paths that match a field.
    pub used_paths: BTreeSet<String>,
}

impl Tagging {
    /// Lists the hidden (`tagged`) and the shown (`clear`) fields of one version, and the tag
    /// paths, such as `**.ssn`, that match any of them. `index` is the version's position among the
    /// sources of `Tagging::new`, and `plan` its compiled plan.
    pub fn list(&self, index: usize, plan: &Plan) -> Result<Listing, SchemaError> {
        let outline = &self.outlines[index];
        let mut listing = Listing::default();
        let mut work = Work::new();
        let full_name = |&(owner, field): &Place| {
            let record = &outline.0[owner];
            let names = record.names.first().zip(record.fields[field].names.first());
            names.map_or("(the whole value)".to_owned(), |(owner, name)| format!("{owner}.{name}"))
        };

        // Avro and Protobuf: the outline has the fields that a record can have. For JSON it is
        // empty.
        let (hidden_fields, shown_fields): (Vec<_>, Vec<_>) = outline
            .reachable()
            .into_iter()
            .partition(|(place, ..)| self.traced.places[index].contains(place));
        for (place, record, field) in shown_fields {
            // Entries without names are helpers of the outline, and no fields of the schema.
            if !record.names.is_empty() && !field.names.is_empty() {
                listing.clear.insert(full_name(&place));
            }
        }
        for (place, record, field) in &hidden_fields {
            let number = record.names.first().zip(field.number);
            let number = number.map(|(message, number)| format!("{message}#{number}"));
            let identities = field.names.iter().cloned().chain(number).collect();
            listing.identities.insert(full_name(place), identities);
            listing.tagged.insert(full_name(place));
        }

        // A JSON object may allow properties of any name. To see whether a path hides one of those,
        // the names that occur in the paths are tried.
        let parts = self.paths.iter().flat_map(|(_, path)| path.split('.'));
        let guesses = parts.filter(|part| !part.is_empty() && !part.contains(['$', '*'])).collect();
        match &plan.0 {
            Compiled::Avro(_) => {}
            // These have no tag, but their bytes may be those of a tagged field of another message.
            Compiled::Protobuf(plan) => {
                listing.ambiguous.extend(plan.ambiguous.iter().map(full_name))
            }
            Compiled::Json(plan) => listing = plan.list(None, &guesses, &mut work)?,
        }

        // Match each path alone, to find those that hide at least one field. In Avro and Protobuf a
        // path names a type and its field, and in JSON it leads from the record down to a property.
        for (subject, path) in &self.paths {
            let mut is_used = false;
            let as_type_path = Paths::new(&[path.trim_start_matches('.').to_owned()].into())?;
            if let Compiled::Json(plan) = &plan.0 {
                let as_json_path = Paths::new(&[json_path(subject, path)].into())?;
                is_used = !plan.list(Some(&as_json_path), &guesses, &mut work)?.tagged.is_empty();
            }
            for (_, record, field) in &hidden_fields {
                is_used = is_used || is_named(&as_type_path, record, field, &mut work)?;
            }
            if is_used {
                listing.used_paths.insert(path.clone());
            }
        }
        Ok(listing)
    }
}
