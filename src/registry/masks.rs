//! Gathers the versions whose tags apply to a record, and caches the plans compiled from them.
//!
//! Masking hides from a reader the fields with certain tags, such as `PII`, and a *plan* does that
//! for the records of one schema. A tag in one version counts for all related versions.
//!
//! These versions are called a family: all versions of the record's subjects and of the subjects
//! that these reference, including the soft-deleted ones. A plan is used only while each of these
//! subjects is unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::content::Version;
use crate::parsing::stored_references;
use crate::scope::Scope;
use crate::state::State;
use crate::{flaws, relatives};
use vltava_schemas::Format;
use vltava_schemas::masking::{Approval, Hidden, Listing, Plan, Source, Tagging};

/// The limits of the cache. The entries that were not used for longest go first.
const FAMILIES_MAX: usize = 4_096;
const BYTES_MAX: usize = 128 << 20;
/// The most versions whose tags count for one record.
const VERSIONS_MAX: usize = 20_000;

/// Everything that a family's plans depend on, besides the registry's state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The subjects of a record, sorted.
    subjects: Vec<String>,
    /// The hidden tags, sorted and in lower case.
    hidden: Vec<String>,
    /// The hidden tags whose fields become pseudonyms.
    pseudonyms: Vec<String>,
    approval: Approval,
}

/// A subject's list of versions as the state has it; `None` if there is no such subject.
type Versions = Option<Arc<Vec<Arc<Version>>>>;

/// A bounded cache of the plans for masking records. One serves a whole broker.
#[derive(Default)]
pub struct Masks(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    /// The families, each with the time of its last use, counted in `uses`.
    families: BTreeMap<Key, (u64, Arc<Family>)>,
    uses: u64,
    /// The relatives by subject and prefix, in the state of this revision.
    relatives: BTreeMap<[String; 2], Arc<BTreeSet<String>>>,
    revision: Arc<()>,
}

/// The versions whose tags count for each other, with their plans for one set of hidden tags.
pub(super) struct Family {
    key: Key,
    subjects: BTreeMap<String, Versions>,
    /// The tags of all versions, which are parsed on first use.
    analysis: OnceLock<Result<Analysis, String>>,
    /// The versions that may reveal a masked field, found on first use.
    revelations: OnceLock<Revelations>,
    lookalikes: Mutex<Lookalikes>,
    bytes: AtomicUsize,
}

/// What a version may reveal, by its subject and number.
type Revelations = BTreeMap<(Arc<str>, i32), String>;

/// The subject of a type that another one looks like, and how that may reveal one of its fields.
pub(super) type Lookalike = (Arc<str>, String);

/// The lookalikes by subject and prefix, in the state of this revision.
#[derive(Default)]
struct Lookalikes {
    found: BTreeMap<[String; 2], Option<Lookalike>>,
    revision: Arc<()>,
}

/// The hidden fields of a family's versions.
struct Analysis {
    tagging: Tagging,
    /// The versions that `tagging` has, in the order of subjects and numbers.
    versions: Vec<(Arc<Version>, LazyPlan)>,
}

/// The reason why a schema cannot be used for records.
#[derive(Clone, Debug)]
pub enum Unusable {
    /// No change of the registry is expected to help.
    Never(String),
    /// The registry lacks something that may still come.
    NotYet(String),
}

/// A version's plan, compiled at its first use.
type LazyPlan = OnceLock<Result<Arc<Plan>, Unusable>>;

impl Masks {
    /// Returns the family of `subjects` as they are in `state`, from the cache unless one of its
    /// subjects has changed. `hidden` has the tags that the reader may not see, `pseudonyms` those
    /// whose values are replaced by hashes, and `approval` the topic's list of the fields that may
    /// be shown.
    pub(super) fn family(
        &self,
        state: &State,
        subjects: BTreeSet<String>,
        hidden: &[String],
        pseudonyms: Vec<String>,
        approval: Approval,
    ) -> Arc<Family> {
        let hidden: BTreeSet<_> = hidden.iter().map(|tag| tag.to_ascii_lowercase()).collect();
        let key = Key {
            subjects: subjects.into_iter().collect(),
            hidden: hidden.into_iter().collect(),
            pseudonyms,
            approval,
        };

        let cached = self.lock().get(&key);
        if let Some(family) = cached
            && family.is_current(state)
        {
            return family;
        }

        let family = Arc::new(Family::gather(state, key));
        self.lock().insert(family.clone());
        family
    }

    /// Caches the result of [`relatives::find`], which searches the whole registry.
    pub(super) fn relatives(
        &self,
        state: &State,
        subject: &str,
        prefix: &str,
    ) -> Arc<BTreeSet<String>> {
        let key = [subject, prefix].map(str::to_owned);
        let cached = self.lock_for_relatives(state).relatives.get(&key).cloned();
        if let Some(relatives) = cached {
            return relatives;
        }

        let relatives = Arc::new(relatives::find(state, subject, prefix));
        self.lock_for_relatives(state).relatives.insert(key, relatives.clone());
        relatives
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the cache, and drops its relatives if they are of another state or too many.
    fn lock_for_relatives(&self, state: &State) -> MutexGuard<'_, Cache> {
        let mut cache = self.lock();
        if !Arc::ptr_eq(&cache.revision, &state.revision) || cache.relatives.len() > FAMILIES_MAX {
            cache.revision = state.revision.clone();
            cache.relatives = BTreeMap::new();
        }
        cache
    }

    /// Makes room after a family has grown.
    pub(super) fn trim(&self) {
        self.lock().trim();
    }
}

impl Cache {
    /// Returns a cached family, and marks it as the most recently used.
    fn get(&mut self, key: &Key) -> Option<Arc<Family>> {
        self.uses += 1;
        let (used, family) = self.families.get_mut(key)?;
        *used = self.uses;
        Some(family.clone())
    }

    fn insert(&mut self, family: Arc<Family>) {
        self.families.insert(family.key.clone(), (self.uses, family));
        self.trim();
    }

    fn trim(&mut self) {
        let mut bytes: usize = self.families.values().map(|(_, family)| family.bytes()).sum();
        while bytes > BYTES_MAX || self.families.len() > FAMILIES_MAX {
            let oldest = self.families.values().min_by_key(|(used, _)| *used);
            let Some((_, family)) = oldest.cloned() else { return };
            bytes = bytes.saturating_sub(family.bytes());
            self.families.remove(&family.key);
        }
    }
}

impl Family {
    fn gather(state: &State, key: Key) -> Self {
        let mut subjects = BTreeMap::new();
        let mut bytes = 512;
        for subject in state.with_references(key.subjects.clone()) {
            bytes += 128 + subject.len() + 64 * state.versions(&subject).len();
            let versions = state.version_list(&subject).cloned();
            subjects.insert(subject, versions);
        }
        Self::new(key, subjects, bytes)
    }

    fn new(key: Key, subjects: BTreeMap<String, Versions>, bytes: usize) -> Self {
        Self {
            key,
            subjects,
            analysis: OnceLock::new(),
            revelations: OnceLock::new(),
            lookalikes: Mutex::default(),
            bytes: bytes.into(),
        }
    }

    fn is_current(&self, state: &State) -> bool {
        self.subjects.iter().all(|(subject, versions)| {
            state.version_list(subject).map(Arc::as_ptr) == versions.as_ref().map(Arc::as_ptr)
        })
    }

    /// The approximate memory, which grows as plans are compiled.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn has_subject(&self, subject: &str) -> bool {
        self.subjects.contains_key(subject)
    }

    pub(super) fn versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.subjects.values().flatten().flat_map(|list| list.iter())
    }

    /// The family as it was before the versions of `version`'s subject that came after it.
    pub(super) fn until(&self, version: &Version) -> Self {
        let mut subjects = self.subjects.clone();
        if let Some(Some(list)) = subjects.get_mut(&*version.subject) {
            Arc::make_mut(list).retain(|other| other.number <= version.number);
        }
        Self::new(self.key.clone(), subjects, 0)
    }

    /// The name of a subject in a [`Source`]. The record's own subjects all get the empty name, so
    /// that they count as versions of one subject.
    fn source_subject<'a>(&self, subject: &'a str) -> &'a str {
        if self.key.subjects.iter().any(|name| name == subject) { "" } else { subject }
    }

    fn source<'a>(&self, state: &'a State, version: &'a Version) -> Result<Source<'a>, String> {
        let content = &*version.content;
        let format = Format::from_name(&content.kind).ok_or("its schema type is not known")?;
        let (references, subjects) =
            stored_references(Scope::whole(state), version).map_err(|fault| fault.message)?;
        let reference_subjects =
            subjects.into_iter().map(|subject| self.source_subject(subject)).collect();
        let subject = self.source_subject(&version.subject);
        Ok(Source { format, text: &content.text, subject, references, reference_subjects })
    }

    /// Finds the hidden fields of all versions. For each tag with pseudonyms the search is repeated
    /// without that tag, to tell which fields are hidden by it alone.
    fn analyze(&self, state: &State) -> Result<Analysis, String> {
        let Key { hidden, pseudonyms, approval, .. } = &self.key;
        let Analysis { tagging, versions } = self.find_tags(state, Hidden(hidden))?;
        let without = pseudonyms.iter().map(|tag| {
            let others = Vec::from_iter(
                hidden.iter().filter(|other| !other.eq_ignore_ascii_case(tag)).cloned(),
            );
            self.find_tags(state, Hidden(&others)).map(|analysis| analysis.tagging)
        });
        let tagging = tagging.refined(approval.clone(), without.collect::<Result<_, _>>()?);
        self.bytes.fetch_add(tagging.bytes(), Ordering::Relaxed);
        Ok(Analysis { tagging, versions })
    }

    /// Finds the fields with a `hidden` tag in all versions of the family. A version whose
    /// references cannot be resolved is left out, unless its text may have such a tag: then this
    /// fails, since showing its fields would be unsafe.
    fn find_tags(&self, state: &State, hidden: Hidden<'_>) -> Result<Analysis, String> {
        let members: Vec<_> = self.versions().collect();
        if members.len() > VERSIONS_MAX {
            return Err(format!(
                "its subject and references have more than {VERSIONS_MAX} versions"
            ));
        }

        let mut sources = Vec::new();
        let mut paths = Vec::new();
        let mut versions = Vec::new();
        let mut reference_count = 0;
        for version in members {
            // Besides the tags in its text, a version's metadata can give tags to fields by their
            // paths. `source_subject` gives all subjects of the records themselves the empty name,
            // so that they count as versions of one subject.
            for (path, tags) in version.content.metadata.iter().flat_map(|metadata| &metadata.tags)
            {
                if tags.iter().any(|tag| hidden.has(tag)) {
                    paths.push((self.source_subject(&version.subject), path.as_str()));
                }
            }

            match self.source(state, version) {
                Ok(source) => {
                    reference_count += source.references.len();
                    sources.push(source);
                    // The cell will hold the version's plan, which is compiled at its first use.
                    versions.push((version.clone(), OnceLock::new()));
                }
                Err(why) if hidden.may_be_in(&version.content.text) => {
                    let Version { subject, number, .. } = &**version;
                    return Err(format!(
                        "the tags of '{subject}' version {number} are unknown: {why}"
                    ));
                }
                Err(_) => {}
            }
            if reference_count > 50 * VERSIONS_MAX {
                return Err("the versions of its subject have too many references".to_owned());
            }
        }

        let tagging = Tagging::new(hidden, &sources, &paths)
            .map_err(|error| format!("the tags of its subject are unknown: {error}"))?;
        Ok(Analysis { tagging, versions })
    }

    fn analysis(&self, state: &State) -> Result<&Analysis, String> {
        self.analysis.get_or_init(|| self.analyze(state)).as_ref().map_err(String::clone)
    }

    /// Whether any version has a hidden field, or may have one.
    pub(super) fn may_hide(&self, state: &State) -> bool {
        self.analysis(state).ok().is_none_or(|analysis| analysis.tagging.hides_any_field())
    }

    /// Returns the family's analysis, and the index of `version` in it.
    fn locate(&self, state: &State, version: &Version) -> Result<(&Analysis, usize), Unusable> {
        let analysis = self.analysis(state).map_err(Unusable::NotYet)?;
        let wanted = (&version.subject, version.number);
        match analysis
            .versions
            .binary_search_by(|(other, _)| (&other.subject, other.number).cmp(&wanted))
        {
            Ok(index) => Ok((analysis, index)),
            Err(_) if version.content.references.is_empty() => {
                Err(Unusable::Never("its schema type is not known".to_owned()))
            }
            Err(_) => Err(Unusable::NotYet("a reference of its schema is missing".to_owned())),
        }
    }

    /// Returns the plan for one of the family's versions, which is compiled when it is first
    /// needed.
    pub(super) fn plan(&self, state: &State, version: &Version) -> Result<Arc<Plan>, Unusable> {
        let (Analysis { tagging, versions }, index) = self.locate(state, version)?;
        let (_, plan) = &versions[index];
        plan.get_or_init(|| self.compile(tagging, index, state, version).map_err(Unusable::Never))
            .clone()
    }

    /// Compiles the plan of `version`, which has the position `index` in `tagging`, and counts its
    /// memory.
    fn compile(
        &self,
        tagging: &Tagging,
        index: usize,
        state: &State,
        version: &Version,
    ) -> Result<Arc<Plan>, String> {
        let plan = tagging
            .plan(index, &self.source(state, version)?)
            .map_err(|error| format!("its schema cannot be masked: {error}"))?;
        self.bytes.fetch_add(plan.bytes(), Ordering::Relaxed);
        Ok(Arc::new(plan))
    }

    /// Returns how `version` may show a field that an earlier version masks, unless somebody has
    /// accepted that. A registration is refused for this reason, but a version can also be
    /// imported, mirrored, or older than the mask.
    pub(super) fn revelation(&self, state: &State, version: &Version) -> Option<&str> {
        let revelations = self.revelations.get_or_init(|| self.find_revelations(state));
        revelations.get(&(version.subject.clone(), version.number)).map(String::as_str)
    }

    /// Caches the result of `find`, which compares a subject with the other types of the whole registry.
    pub(super) fn lookalike(
        &self,
        state: &State,
        key: [String; 2],
        find: impl FnOnce() -> Option<Lookalike>,
    ) -> Option<Lookalike> {
        // A list of approved fields hides a new field anyway.
        if self.key.approval != Approval::All {
            return None;
        }
        let mut cached = self.lookalikes.lock().unwrap_or_else(PoisonError::into_inner);
        if !Arc::ptr_eq(&cached.revision, &state.revision) {
            *cached = Lookalikes { found: BTreeMap::new(), revision: state.revision.clone() };
        }
        cached.found.entry(key).or_insert_with(find).clone()
    }

    /// Compares each version of the records' subjects with the last one before it that reveals
    /// nothing. So a revealed field does not become harmless by staying for a second version.
    fn find_revelations(&self, state: &State) -> Revelations {
        let mut revelations = Revelations::new();
        // A list of approved fields hides a new field anyway.
        if self.key.approval != Approval::All || !self.may_hide(state) {
            return revelations;
        }

        let histories = self.key.subjects.iter().map(|subject| state.versions(subject));
        for versions in histories.filter(|versions| versions.len() > 1) {
            let mut harmless: Option<Listing> = None;
            for version in versions {
                let Ok(listing) = self.list(state, version) else { continue };
                let before = harmless.as_ref().filter(|_| !version.is_accepted);
                let suspects_renaming = true;
                match before.and_then(|before| flaws::revealed(before, &listing, suspects_renaming))
                {
                    Some(why) => {
                        revelations.insert((version.subject.clone(), version.number), why);
                    }
                    None => harmless = Some(listing),
                }
            }
        }
        revelations
    }

    /// The fields that the plan of a version hides.
    pub(super) fn list(&self, state: &State, version: &Version) -> Result<Listing, Unusable> {
        let (analysis, index) = self.locate(state, version)?;
        let listing = analysis.tagging.list(index, &*self.plan(state, version)?);
        listing.map_err(|_| Unusable::Never("it has too many fields to list".to_owned()))
    }
}
