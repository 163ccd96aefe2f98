//! Parses a schema with its references, and recognises a schema among stored versions.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};

use crate::content::{Content, Hash, TextHashes, Version};
use crate::contract::VERSION_PROPERTY;
use crate::fault::Fault;
use crate::scope::Scope;
use vltava_schemas::{Format, Schema, Strictness, TEXT_BYTES_MAX};

/// The longest chain of references.
const DEPTH_MAX: usize = 100;
/// The most schemas that one schema uses, directly or not, and their size together.
const REFERENCES_MAX: usize = 1_000;
const REFERENCED_BYTES_MAX: usize = 16 * TEXT_BYTES_MAX;

/// The state of a walk that collects the texts of all schemas that a schema references.
struct Search<'a> {
    scope: Scope<'a>,
    /// Whether references to soft-deleted versions are followed.
    with_deleted: bool,
    /// The chain of references that leads to the current version.
    chain: Vec<&'a Version>,
    /// The names of the references that were followed. Each is followed once.
    names: BTreeSet<&'a str>,
    /// The schemas found so far, each after the schemas that it references.
    found: Vec<vltava_schemas::Reference<'a>>,
    /// The subject of each of them.
    subjects: Vec<&'a str>,
    bytes: usize,
}

impl<'a> Search<'a> {
    /// Collects the schemas that `content` references, directly or not, each after those that it
    /// uses itself. `referrer` is the subject of `content`. Fails for a cycle, and for a reference
    /// that is missing or that the client may not read.
    fn visit(&mut self, referrer: &str, content: &'a Content) -> Result<(), Fault> {
        for reference in &content.references {
            let subject = reference.subject_from(referrer);
            let number = reference.version;
            self.scope.check_readable(&subject)?;
            let Some(version) = self.scope.state.version(&subject, number, self.with_deleted)
            else {
                return Err(Fault::invalid_schema(format!(
                    "No schema reference found for subject \"{subject}\" and version {number}"
                )));
            };

            // `chain` has the versions whose references are being visited.
            if self.chain.iter().any(|ancestor| std::ptr::eq(*ancestor, &**version)) {
                let links = self.chain.iter().copied().chain([&**version]);
                let labels: Vec<_> =
                    links.map(|link| format!("{} version {}", link.subject, link.number)).collect();
                let chain = labels.join(" -> ");
                return Err(Fault::invalid_schema(format!("its references form a cycle: {chain}")));
            }
            // A name that was collected already keeps its first schema.
            if !self.names.insert(&reference.name) {
                continue;
            }

            self.bytes += version.content.text.len();
            self.check_limits()?;
            self.chain.push(version);
            self.visit(&version.subject, &version.content)?;
            self.chain.pop();
            self.subjects.push(&version.subject);
            self.found.push(vltava_schemas::Reference {
                name: &reference.name,
                text: &version.content.text,
            });
        }
        Ok(())
    }

    fn check_limits(&self) -> Result<(), Fault> {
        if self.chain.len() >= DEPTH_MAX {
            Err(Fault::too_large(format!("its references are more than {DEPTH_MAX} deep")))
        } else if self.names.len() > REFERENCES_MAX || self.bytes > REFERENCED_BYTES_MAX {
            Err(Fault::too_large(format!(
                "it refers to more than {REFERENCES_MAX} schemas, or {REFERENCED_BYTES_MAX} bytes"
            )))
        } else {
            Ok(())
        }
    }
}

/// Parses a schema of `subject` with its references, and charges the work to the request's budget.
/// A schema that `is_new` cannot refer to deleted versions.
fn parse(
    scope: Scope<'_>,
    subject: &str,
    content: &Content,
    strictness: Strictness,
    is_new: bool,
) -> Result<Schema, Fault> {
    let format = Format::from_name(&content.kind).ok_or_else(|| {
        Fault::new(
            42201,
            format!("Invalid schema type {}: use AVRO, PROTOBUF or JSON", content.kind),
        )
    })?;
    let referenced = references(scope, subject, content, is_new)?;
    let texts = referenced.iter().map(|reference| reference.text).chain([&*content.text]);
    let weight = texts.map(vltava_schemas::weight).sum();
    scope.check_weight(weight)?;
    scope.spend(weight)?;
    Ok(Schema::parse(format, &content.text, &referenced, strictness)?)
}

/// Collects the texts of all schemas that a schema of `subject` references. The sender must be allowed to read them.
fn references<'a>(
    scope: Scope<'a>,
    subject: &str,
    content: &'a Content,
    is_new: bool,
) -> Result<Vec<vltava_schemas::Reference<'a>>, Fault> {
    Ok(search(scope, subject, content, is_new)?.found)
}

fn search<'a>(
    scope: Scope<'a>,
    subject: &str,
    content: &'a Content,
    is_new: bool,
) -> Result<Search<'a>, Fault> {
    let mut search = Search {
        scope,
        with_deleted: !is_new,
        chain: Vec::new(),
        names: BTreeSet::new(),
        found: Vec::new(),
        subjects: Vec::new(),
        bytes: 0,
    };
    search.visit(subject, content)?;
    Ok(search)
}

/// The texts of all schemas that a stored version references, and the subject of each.
pub(super) fn stored_references<'a>(
    scope: Scope<'a>,
    version: &'a Version,
) -> Result<(Vec<vltava_schemas::Reference<'a>>, Vec<&'a str>), Fault> {
    let search = search(scope, &version.subject, &version.content, false)?;
    Ok((search.found, search.subjects))
}

pub(super) fn parse_stored(scope: Scope<'_>, version: &Version) -> Result<Schema, Fault> {
    parse(scope, &version.subject, &version.content, Strictness::Lenient, false)
}

fn hash(text: &str) -> Hash {
    Md5::digest(text).into()
}

/// Returns the hashes of a stored version's text, or `None` if it cannot be parsed.
fn text_hashes(scope: Scope<'_>, version: &Version) -> Option<TextHashes> {
    cached_in(scope, &version.text_hashes, || {
        let schema = parse_stored(scope.hidden(), version).ok()?;
        let canonical = hash(schema.canonical());
        let resolved = if schema.format() == Format::Avro && !version.content.references.is_empty()
        {
            hash(&schema.formatted("resolved"))
        } else {
            canonical
        };
        Some(TextHashes { canonical, normalized: hash(&schema.normalized()), resolved })
    })
}

fn descriptor_hash(scope: Scope<'_>, version: &Version) -> Option<Hash> {
    cached_in(scope, &version.descriptor_hash, || {
        Some(hash(&parse_stored(scope.hidden(), version).ok()?.normalized_descriptor()?))
    })
}

/// Returns the value in `cell`, which `make` computes on first use. A failure is not cached if the
/// work budget has run out, because a later request may succeed.
fn cached_in<T: Copy>(
    scope: Scope<'_>,
    cell: &OnceLock<Option<T>>,
    make: impl FnOnce() -> Option<T>,
) -> Option<T> {
    if cell.get().is_some() || scope.is_cut_short() {
        return *cell.get()?;
    }
    let made = make();
    if made.is_none() && scope.is_cut_short() { None } else { *cell.get_or_init(|| made) }
}

/// The options for processing a schema that a request has sent.
#[derive(Clone, Copy)]
pub(super) struct ParseOptions {
    pub(super) strictness: Strictness,
    /// Whether the schema is being registered, rather than only looked up.
    pub(super) is_new: bool,
    pub(super) normalizes: bool,
}

/// A schema that a request has sent, in the form in which it would be stored.
pub(super) struct Draft {
    pub(super) content: Content,
    pub(super) schema: Schema,
    /// See [`Schema::former_text`].
    former_text: Option<String>,
}

impl Draft {
    /// Parses a schema that was sent for `subject`, and puts its text into the canonical or the
    /// normalized form.
    pub(super) fn new(
        scope: Scope<'_>,
        subject: &str,
        mut content: Content,
        options: ParseOptions,
    ) -> Result<Self, Fault> {
        if content.text.trim().is_empty() {
            return Err(Fault::new(42201, "Empty schema"));
        }
        let bytes = content.text.len();
        if bytes >= TEXT_BYTES_MAX {
            let why = format!("it has {bytes} bytes, and must have fewer than {TEXT_BYTES_MAX}");
            return Err(Fault::too_large(why));
        }

        let schema = parse(scope, subject, &content, options.strictness, options.is_new)?;

        // Replace a reference to the latest version by that version's number.
        for reference in &mut content.references {
            let with_deleted = true;
            let target = reference.subject_from(subject);
            if let Some(version) = scope.state.version(&target, reference.version, with_deleted) {
                reference.version = version.number;
            }
        }

        if options.normalizes {
            content.text = schema.normalized();
            content.references.sort();
            content.references.dedup();
        } else {
            content.text = schema.canonical().to_owned();
        }
        // Confluent's registry may have stored another text for this schema. Keep that text too, so
        // that `find` recognizes a version which was registered there.
        let former_text = schema.former_text(options.normalizes);
        Ok(Self { content, schema, former_text })
    }

    /// Keeps an imported text as sent if it equals the former canonical text: records may refer to its guid.
    pub(super) fn keeping(mut self, sent: &str) -> Self {
        if let Some(former) = self.former_text.as_mut().filter(|former| *former == sent) {
            std::mem::swap(former, &mut self.content.text);
        }
        self
    }

    /// Returns the first of `versions` that has this schema, with the same contract: the same type,
    /// metadata and rules. Texts are compared first, so that stored schemas are parsed only if none
    /// has the very same text. `former_text` is the text that Confluent's registry would have
    /// stored for this schema, if it differs.
    pub(super) fn find<'a>(
        &self,
        scope: Scope<'_>,
        versions: &[&'a Arc<Version>],
    ) -> Option<&'a Arc<Version>> {
        let sent = &self.content;
        let with_same_contract = self.with_same_contract(versions);
        let candidates = || with_same_contract.iter().copied();
        let has_same_references = |version: &Version| version.content.references == sent.references;
        let with_text = |text: &str| {
            candidates()
                .find(|version| version.content.text == text && has_same_references(version))
        };
        if let Some(version) =
            with_text(&sent.text).or_else(|| with_text(self.former_text.as_ref()?))
        {
            return Some(version);
        }

        // Another registry may have formatted the stored text differently, so compare with its
        // canonical form. An Avro schema may also be sent with its references inlined, and then
        // matches the stored schema's `resolved` form.
        let text_hash = hash(&sent.text);
        let may_be_inlined = sent.references.is_empty() && self.schema.format() == Format::Avro;
        candidates().find(|version| {
            if has_same_references(version) {
                return text_hashes(scope, version)
                    .is_some_and(|hashes| hashes.canonical == text_hash);
            }
            // Check the rights too: a match would confirm a guess at references that the client may
            // not read.
            may_be_inlined
                && text_hashes(scope, version).is_some_and(|hashes| hashes.resolved == text_hash)
                && references(scope, &version.subject, &version.content, false).is_ok()
        })
    }

    /// Returns the first of `versions` that equals this schema once both are normalized, which
    /// sorts keys and fields. The type, the metadata and the rules (the contract) must be the same
    /// too. The order of the references does not matter.
    pub(super) fn find_normalized<'a>(
        &self,
        scope: Scope<'_>,
        versions: &[&'a Arc<Version>],
    ) -> Option<&'a Arc<Version>> {
        let references: BTreeSet<_> = self.content.references.iter().collect();
        let with_same_contract = self.with_same_contract(versions);
        let candidates = || {
            with_same_contract.iter().copied().filter(|version| {
                version.content.references.iter().collect::<BTreeSet<_>>() == references
            })
        };
        let with_text = |text: String| {
            let text = hash(&text);
            candidates().find(|version| {
                text_hashes(scope, version).is_some_and(|hashes| hashes.normalized == text)
            })
        };

        // Try this registry's normal form, and then Confluent's if that differs.
        let matching = with_text(self.schema.normalized())
            .or_else(|| with_text(self.schema.former_text(true)?));
        if matching.is_some() || !self.schema.is_descriptor() {
            return matching;
        }

        // A Protobuf descriptor lacks custom options. So it also matches a stored text that has the
        // same descriptor.
        let sent_hash = hash(&self.schema.normalized_descriptor()?);
        candidates().find(|version| descriptor_hash(scope, version) == Some(sent_hash))
    }

    /// Returns those of `versions` that have this schema's contract. The exact matches come first,
    /// and then those that differ by the version-number property. Each part keeps its order.
    fn with_same_contract<'a>(&self, versions: &[&'a Arc<Version>]) -> Vec<&'a Arc<Version>> {
        let number = self.content.property(VERSION_PROPERTY);
        let mut matching = versions.to_vec();
        matching.retain(|version| self.has_same_contract(version));
        matching.sort_by_key(|version| version.content.property(VERSION_PROPERTY) != number);
        matching
    }

    /// Whether schema type, rules and metadata equal those of `version`. One side may lack the version-number property.
    fn has_same_contract(&self, version: &Version) -> bool {
        let sent = &self.content;
        let stored = &*version.content;
        let unnumbered = |content: &Content| {
            let mut metadata = content.metadata.clone().unwrap_or_default();
            metadata.properties.remove(VERSION_PROPERTY);
            metadata
        };
        sent.kind == stored.kind
            && sent.rules == stored.rules
            && match (sent.property(VERSION_PROPERTY), stored.property(VERSION_PROPERTY)) {
                (Some(number), None) if number.parse() != Ok(version.number) => false,
                (Some(_), None) | (None, Some(_)) => unnumbered(sent) == unnumbered(stored),
                _ => sent.metadata == stored.metadata,
            }
    }
}
