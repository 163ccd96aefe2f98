//! Reads the tags in all versions of a JSON Schema, and compiles the plan that `mask` runs.
//!
//! Masking removes from a record the *hidden* values: those with a tag, such as `PII`, that the
//! reader may not see. [`crate::masking`] gives the overview and its terms.
//!
//! The [`Graph`] has a node for each schema object of each version. A record is not validated, so a
//! value is hidden if any schema that could apply to it is tagged: in any branch of `oneOf` and the
//! like, and in any version. A state of the plan stands for such a set of schemas. Only the *own*
//! nodes, those of the version that the record was written with, decide which properties are
//! known. Unknown properties are left out.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use super::mask::{ARRAY, JsonPlan, Matchers, OBJECT, Property, SCALAR, State};
use super::origins::{ITEMS, Origins, SAME_VALUE, Step};
use super::pattern::{PatternId, Patterns};
use super::refs::{Draft, Index, REF_KEYWORDS, address, meta_schema};
use crate::SchemaError;
use crate::document::{Comments, Fractions, Json, read_schema};
use crate::masking::numbered::Numbered;
use crate::masking::paths::Paths;
use crate::masking::{Approval, Hidden, Source, Work};

/// The keywords whose schemas describe no part that could be left out. A tag in them hides the whole value.
const OPAQUE: [&str; 3] = ["contentSchema", "propertyNames", "not"];
/// The depth to which an empty object gets its required properties.
const BLANK_DEPTH_MAX: usize = 16;
/// A dynamic reference with more possible targets is hidden.
const DYNAMIC_MAX: usize = 64;

/// Makes [`Graph::applying`] look at all versions alike.
const NO_OWN_NODES: Range<Id> = 0..0;

type Id = usize;
type Set = BTreeSet<Id>;

/// One schema object.
#[derive(Default)]
struct Node {
    /// Whether the values that it applies to are hidden.
    is_tagged: bool,
    version: usize,
    /// Its keys in [`Graph::namesakes`].
    names: Vec<u64>,
    /// If a `$ref` points at this part of a schema: the same part in all versions.
    kin: Set,
    /// The schemas that apply to the same value: branches, conditions and the targets of `$ref`s.
    same_value: Vec<Id>,
    properties: BTreeMap<String, Id>,
    patterns: Vec<(PatternId, Id)>,
    additional: Option<Id>,
    unevaluated: Option<Id>,
    items: Vec<Id>,
    required: Vec<String>,
    /// The kinds of values that its keywords are about.
    kinds: u8,
    /// The text of an empty value that it allows.
    empty: Option<String>,
    /// Whether one of its constraints refuses an empty text, 0, or an empty array or object.
    refuses_empty: bool,
}

/// The schema objects of all versions.
#[derive(Default)]
pub(crate) struct Graph {
    nodes: Vec<Node>,
    /// The nodes of each version, its root first.
    versions: HashMap<usize, Range<Id>>,
    /// The nodes of all versions that have the same name as a definition, by the hash of that name.
    namesakes: HashMap<u64, Vec<Id>>,
    /// The parts that a `$ref` points at, each with its definition and the way from there.
    parts: BTreeMap<Id, (Id, Vec<Step>)>,
    /// The patterns, until `finish` moves them into `matchers`.
    patterns: Patterns,
    matchers: Arc<Matchers>,
    bytes: usize,
}

fn entries<'a>(json: &'a Json, key: &str) -> &'a [(String, Json)] {
    json.get(key).and_then(Json::as_object).unwrap_or_default()
}

/// The value of a keyword, or the elements of its list.
fn listed<'a>(json: &'a Json, key: &str) -> &'a [Json] {
    json.get(key).map_or(&[], |value| value.as_array().unwrap_or(std::slice::from_ref(value)))
}

fn has_tag_within(json: &Json, hidden: Hidden<'_>) -> bool {
    let entries = json.as_object().unwrap_or_default();
    let mut inner =
        entries.iter().map(|(_, value)| value).chain(json.as_array().unwrap_or_default());
    hidden.is_among(entries) || inner.any(|value| has_tag_within(value, hidden))
}

/// The bit for the kind of values that a name in `type` allows. Null needs none.
fn kind_bit(type_name: &str) -> u8 {
    match type_name {
        "object" => OBJECT,
        "array" => ARRAY,
        "null" => 0,
        _ => SCALAR,
    }
}

/// Returns the kinds of values that a schema object is about, as the bits `SCALAR`, `ARRAY` and
/// `OBJECT`, and the JSON text of an empty value that it allows. That text can stand in for a
/// hidden value. Null is preferred.
fn kinds_and_empty(json: &Json) -> (u8, Option<String>) {
    let types: Vec<_> = listed(json, "type").iter().filter_map(Json::as_str).collect();
    let mut kinds = types.iter().fold(0, |kinds, name| kinds | kind_bit(name));

    // With `const` or `enum`, the empty value must be one of the listed values.
    let allowed = json.get("const").map_or(listed(json, "enum"), std::slice::from_ref);
    if let Some(value) = allowed.iter().find(|value| **value == Json::Null).or(allowed.first()) {
        return (kinds | SCALAR, Some(value.print(Fractions::Spelled)));
    }

    // A schema with `properties` describes an object even if `type` does not say so.
    let implied = json.get("properties").is_some().then_some("object");
    if implied.is_some() {
        kinds |= OBJECT;
    }
    let chosen = types.iter().find(|name| **name == "null").or(types.first()).or(implied.as_ref());
    let empty = chosen.map(|name| match *name {
        "object" => "{}",
        "array" => "[]",
        "string" => "\"\"",
        "number" | "integer" => "0",
        "boolean" => "false",
        _ => "null",
    });
    (kinds, empty.map(str::to_owned))
}

/// Whether a constraint of the schema object may refuse an empty text, 0, or an empty array or
/// object. With `const` or `enum` the empty value is one of those listed, so the constraints do not
/// count.
fn refuses_empty(json: &Json) -> bool {
    let number = |key| json.get(key)?.as_number()?.as_f64();
    let minimums = ["minimum", "minLength", "minItems", "minProperties"];
    let has_values = ["const", "enum"].iter().any(|key| json.get(key).is_some());
    !has_values
        && (minimums.into_iter().any(|key| number(key) > Some(0.0))
            || number("exclusiveMinimum") >= Some(0.0)
            || number("maximum").is_some_and(|most| most < 0.0)
            || number("exclusiveMaximum").is_some_and(|above| above <= 0.0)
            || ["pattern", "format", "contains"].iter().any(|key| json.get(key).is_some()))
}

/// Numbers the schema objects of one version as they are met.
struct Numbering<'a> {
    base: Id,
    ids: HashMap<usize, Id>,
    objects: Vec<&'a Json>,
}

impl<'a> Numbering<'a> {
    fn id(&mut self, json: &'a Json) -> Id {
        *self.ids.entry(address(json)).or_insert_with(|| {
            self.objects.push(json);
            self.base + self.objects.len() - 1
        })
    }
}

impl Graph {
    /// Adds the nodes of one version: one for each schema object of `source`, and for those that it
    /// uses in the documents that it refers to. `version` is its index among all sources, and
    /// `hidden` has the tags that the reader may not see.
    pub(crate) fn add(
        &mut self,
        version: usize,
        source: &Source<'_>,
        hidden: Hidden<'_>,
    ) -> Result<(), SchemaError> {
        let root = read_schema(source.text, Comments::Refused)?;
        let mut references = Vec::new();
        for reference in &source.references {
            references.push((reference.name, read_schema(reference.text, Comments::Refused)?));
        }
        let mut index = Index::new((&root, Draft::detect(&root, Draft::Seven)), &references);

        // Name each definition, so that it can be recognized in other versions.
        let mut origins = Origins::default();
        for ((_, json), subject) in references.iter().zip(&source.reference_subjects) {
            origins.add(json, subject);
        }
        let first_own_definition = origins.named.len();
        origins.add(&root, source.subject);

        let base = self.nodes.len();
        let mut numbering = Numbering { base, ids: HashMap::new(), objects: Vec::new() };
        // Start from the root and from all its definitions, since another version may refer to one
        // that this version does not use.
        numbering.id(&root);
        for (definition, _) in &origins.named[first_own_definition..] {
            numbering.id(definition);
        }

        // Building a node numbers the objects that it uses, which then get their nodes in turn.
        while let Some(&json) = numbering.objects.get(self.nodes.len() - base) {
            let mut node =
                Node { version, ..self.node(json, &mut numbering, &mut index, &origins) };
            // The schemas under keywords such as `not` describe no part that could be left out, so
            // a tag anywhere in them hides the whole value.
            let mut opaque_schemas = OPAQUE.iter().filter_map(|key| json.get(key));
            node.is_tagged |= hidden.is_among(json.as_object().unwrap_or_default())
                || opaque_schemas.any(|schema| has_tag_within(schema, hidden));
            // Keep a rough estimate of the graph's memory.
            self.bytes += size_of::<Node>() + 96 * (node.properties.len() + node.required.len());
            self.nodes.push(node);
        }

        // Link each definition to those with the same name in other versions.
        for (json, name) in origins.named {
            if let Some(&id) = numbering.ids.get(&address(json)) {
                self.namesakes.entry(name).or_default().push(id);
                self.nodes[id].names.push(name);
            }
        }
        self.versions.insert(version, base..self.nodes.len());
        Ok(())
    }

    /// Builds the node for the schema object `json`, and numbers the schemas that it leads to. If
    /// it is unknown where a reference leads, the target may have a tag, so the node counts as
    /// tagged.
    fn node<'a>(
        &mut self,
        json: &'a Json,
        numbering: &mut Numbering<'a>,
        index: &mut Index<'a>,
        origins: &Origins<'a>,
    ) -> Node {
        let (kinds, empty) = kinds_and_empty(json);
        let mut node = Node { kinds, empty, refuses_empty: refuses_empty(json), ..Node::default() };

        for uri in REF_KEYWORDS.into_iter().filter_map(|key| json.get(key)?.as_str()) {
            match index.find(json, uri) {
                Some((target, _)) => {
                    let id = numbering.id(target);
                    let (definition, steps) = origins.way_to(target);
                    node.same_value.push(id);
                    // `steps` lead from a definition to the target, so the target is only a part of
                    // it. `finish` takes the same steps in the other versions, to find it there.
                    if !steps.is_empty() {
                        self.parts.insert(id, (numbering.id(definition), steps));
                    }
                }
                // The target is in none of the documents, so its tags are unknown. Only the
                // meta-schemas of JSON Schema itself are taken to have none.
                None => node.is_tagged |= meta_schema(uri).is_none(),
            }
        }

        // A dynamic reference may lead to any dynamic anchor. If there are too many to follow, the
        // value is hidden to be safe.
        if json.get("$dynamicRef").or(json.get("$recursiveRef")).is_some() {
            node.is_tagged |= origins.dynamic.len() > DYNAMIC_MAX;
            node.same_value.extend(
                origins.dynamic.iter().take(DYNAMIC_MAX).map(|schema| numbering.id(schema)),
            );
        }

        // Branches and conditions apply to the same value as this schema.
        let dependent =
            entries(json, "dependentSchemas").iter().chain(entries(json, "dependencies"));
        let same = SAME_VALUE.into_iter().flat_map(|key| listed(json, key));
        node.same_value.extend(
            same.chain(dependent.map(|(_, schema)| schema)).map(|schema| numbering.id(schema)),
        );

        // The schemas of the value's items and properties.
        let items = ITEMS.into_iter().flat_map(|key| listed(json, key));
        node.items = items.map(|item| numbering.id(item)).collect();
        for (name, schema) in entries(json, "properties") {
            node.properties.insert(name.clone(), numbering.id(schema));
        }
        for (pattern, schema) in entries(json, "patternProperties") {
            node.patterns.push((self.patterns.add(pattern), numbering.id(schema)));
        }
        // `true` allows other properties, but does not describe them.
        let mut describing_schema = |key| {
            json.get(key)
                .filter(|schema| schema.as_object().is_some())
                .map(|schema| numbering.id(schema))
        };
        node.additional = describing_schema("additionalProperties");
        node.unevaluated = describing_schema("unevaluatedProperties");
        let required = listed(json, "required").iter().filter_map(Json::as_str);
        node.required = required.map(str::to_owned).collect();
        node
    }

    /// Completes the graph after the last version was added. Sets the `paths` with a hidden tag,
    /// and finds the counterparts in all versions of each part that a `$ref` points at.
    pub(crate) fn finish(&mut self, paths: Paths, work: &mut Work) -> Result<(), SchemaError> {
        self.matchers = Arc::new(Matchers { paths, patterns: std::mem::take(&mut self.patterns) });
        let parts = std::mem::take(&mut self.parts);
        let mut has_grown = true;
        // Repeat until nothing changes, since the way to one part may lead through a `$ref` to
        // another.
        while has_grown {
            has_grown = false;
            for (id, (definition, steps)) in &parts {
                let (kin, is_tagged) = self.follow(*definition, steps, work)?;
                let node = &mut self.nodes[*id];
                let kin_before = node.kin.len();
                let was_tagged = node.is_tagged;
                node.kin.extend(kin);
                node.is_tagged |= is_tagged;
                self.bytes += 16 * (node.kin.len() - kin_before);
                has_grown |= node.kin.len() != kin_before || node.is_tagged != was_tagged;
            }
        }
        Ok(())
    }

    /// Follows `steps` from the definition `from`, in all versions at once. Returns the schemas at
    /// the end of the way, and whether a tag or a path hides any value on the way.
    fn follow(
        &self,
        from: Id,
        steps: &[Step],
        work: &mut Work,
    ) -> Result<(Set, bool), SchemaError> {
        let mut set = self.applying(vec![from], &NO_OWN_NODES, work)?;
        let mut is_tagged = self.is_tagged(&set);
        let paths = &self.matchers.paths;
        let mut path = paths.start().to_vec();
        for step in steps {
            let starts = match step {
                Step::Same => continue,
                Step::Items => set.iter().flat_map(|id| &self.nodes[*id].items).copied().collect(),
                Step::Property(name) => {
                    is_tagged |= paths.advance(&mut path, format!(".{name}").as_bytes());
                    self.property_schemas(&set, name, work)?
                }
            };
            set = self.applying(starts, &NO_OWN_NODES, work)?;
            is_tagged |= self.is_tagged(&set);
        }
        Ok((set, is_tagged))
    }

    /// Returns the schemas that apply to the property `name` of an object to which those in `set`
    /// apply.
    fn property_schemas(
        &self,
        set: &Set,
        name: &str,
        work: &mut Work,
    ) -> Result<Vec<Id>, SchemaError> {
        let mut schemas = Vec::<Id>::new();
        let nodes = set.iter().map(|id| &self.nodes[*id]);
        for node in nodes.clone() {
            work.spend(2)?;
            let count_before = schemas.len();
            schemas.extend(node.properties.get(name));
            for (pattern, id) in &node.patterns {
                let is_match =
                    self.matchers.patterns.finds(*pattern, name, |steps| work.spend(steps).is_ok());
                if is_match.map_err(SchemaError::invalid)? {
                    schemas.push(*id);
                }
            }
            // `additionalProperties` applies only if no name and no pattern has matched.
            if schemas.len() == count_before {
                schemas.extend(node.additional);
            }
        }

        // `unevaluatedProperties` applies only in versions in which no other keyword covers the
        // name.
        let covering_versions: Set = schemas.iter().map(|id| self.nodes[*id].version).collect();
        schemas.extend(
            nodes
                .filter(|node| !covering_versions.contains(&node.version))
                .filter_map(|node| node.unevaluated),
        );
        Ok(schemas)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn has_tags(&self) -> bool {
        self.matchers.paths.words() > 0 || self.nodes.iter().any(|node| node.is_tagged)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes + 2_100 * self.matchers.paths.words() + self.matchers.patterns.budget() / 8
    }

    /// The names of the properties that have a hidden tag.
    pub(crate) fn tagged_names(&self, work: &mut Work) -> Result<Vec<&str>, SchemaError> {
        let roots = self.versions.values().map(|nodes| &self.nodes[nodes.start]);
        let whole = roots.filter(|root| root.is_tagged).flat_map(|root| root.properties.keys());
        let mut names: Vec<_> = whole.map(String::as_str).collect();
        for (name, id) in self.nodes.iter().flat_map(|node| &node.properties) {
            let starts = [*id].into_iter().chain(self.nodes[*id].items.iter().copied());
            if self.is_tagged(&self.applying(starts.collect(), &NO_OWN_NODES, work)?) {
                names.push(name.as_str());
            }
        }
        Ok(names)
    }

    fn is_tagged(&self, set: &Set) -> bool {
        set.iter().any(|id| self.nodes[*id].is_tagged)
    }

    /// Returns all schemas that may apply to a value if those in `to_visit` do: their branches and
    /// `$ref` targets, and their counterparts in other versions. Counterparts among the nodes
    /// `own`, those of the record's version, are left out.
    fn applying(
        &self,
        mut to_visit: Vec<Id>,
        own: &Range<Id>,
        work: &mut Work,
    ) -> Result<Set, SchemaError> {
        let mut set = Set::new();
        let mut names = BTreeSet::new();
        while let Some(id) = to_visit.pop() {
            work.spend(8)?;
            if set.insert(id) {
                to_visit.extend(&self.nodes[id].same_value);
                let new = self.nodes[id].names.iter().filter(|name| names.insert(**name));
                let namesakes =
                    new.flat_map(|name| &self.namesakes[name]).chain(&self.nodes[id].kin);
                to_visit.extend(namesakes.filter(|id| !own.contains(*id)));
            }
        }
        Ok(set)
    }

    /// Compiles the plan for the records of `version`. `approval` is the topic's list of the fields
    /// that may be shown. `graphs_without_tag` has, for each tag with pseudonyms, the graph as it
    /// would be if that tag were not hidden.
    pub(crate) fn plan(
        &self,
        version: usize,
        graphs_without_tag: &[&Self],
        approval: &Approval,
        work: &mut Work,
    ) -> Result<JsonPlan, SchemaError> {
        // The range of this version's nodes, of which the first is its root.
        let own = self
            .versions
            .get(&version)
            .cloned()
            .ok_or_else(|| SchemaError::invalid("the schema cannot be read"))?;
        let root = own.start;

        let mut compiler = Compiler {
            graph: self,
            own,
            work,
            graphs_without_tag,
            states: Numbered::new(Vec::new()),
        };
        // The first state must be `UNDESCRIBED`, to which no schema applies.
        compiler.state_index(Vec::new(), Approval::All)?;
        let root = compiler.state_index(vec![root], approval.clone())?;

        // Compiling a state numbers those of its items and properties, which this loop reaches in
        // turn.
        let mut states = Vec::new();
        let mut bytes = 0;
        while let Some((set, approval)) = compiler.states.values.get(states.len()).cloned() {
            let state = compiler.state(&set, &approval)?;
            bytes += size_of::<State>() + state.blank.len() + 96 * state.properties.len();
            states.push(state);
        }

        let has_tags =
            states.iter().any(|state| state.is_hidden || !state.hiding_patterns.is_empty());
        let matchers_without_tag =
            graphs_without_tag.iter().map(|graph| graph.matchers.clone()).collect();
        Ok(JsonPlan {
            states,
            matchers_without_tag,
            root,
            has_tags,
            matchers: self.matchers.clone(),
            bytes,
        })
    }
}

struct Compiler<'a> {
    graph: &'a Graph,
    /// The nodes of the version that the plan is for.
    own: Range<Id>,
    work: &'a mut Work,
    graphs_without_tag: &'a [&'a Graph],
    states: Numbered<(Arc<Set>, Approval)>,
}

impl<'a> Compiler<'a> {
    /// Returns the index of the state for the schemas `starts`. A new state is compiled later.
    fn state_index(&mut self, starts: Vec<Id>, approval: Approval) -> Result<usize, SchemaError> {
        self.work.spend(64 + approval.cost())?;
        let set = Arc::new(self.graph.applying(starts, &self.own, self.work)?);
        Ok(self.states.number((set, approval)))
    }

    fn own_nodes(&self, set: &Set) -> Vec<&'a Node> {
        let graph = self.graph;
        set.range(self.own.clone()).map(|id| &graph.nodes[*id]).collect()
    }

    fn has_own(&self, ids: &[Id]) -> bool {
        ids.iter().any(|id| self.own.contains(id))
    }

    /// Compiles the state for a value to which the schemas in `set` apply: whether it is hidden and
    /// what replaces it, or else the states of its items and properties. `approval` is the part of
    /// the topic's list of approved fields that applies to this value.
    fn state(&mut self, set: &Set, approval: &Approval) -> Result<State, SchemaError> {
        let graph = self.graph;
        let own = self.own_nodes(set);
        let kinds = own.iter().fold(0, |kinds, node| kinds | node.kinds);
        // A schema that says nothing about the kind of the value allows any.
        let kinds = if kinds == 0 { SCALAR | ARRAY | OBJECT } else { kinds };
        // With a list of approved fields, a scalar may be shown only if it is listed itself. An
        // object or an array may still lead to listed fields, unless `approval` is empty.
        let kinds = if approval.is_listed() { kinds } else { kinds & !SCALAR };
        let is_hidden = graph.is_tagged(set) || approval.is_empty() || kinds == 0;
        let mut state = State { kinds, is_hidden, ..State::default() };

        // If a single tag hides a scalar, and that tag has pseudonyms, the scalar may get them.
        // `graphs_without_tag` has, for each such tag, the graph in which the tag hides nothing.
        if approval.is_listed() && kinds == SCALAR {
            let tags = 0..self.graphs_without_tag.len();
            state
                .pseudonyms
                .extend(tags.filter(|tag| !self.graphs_without_tag[*tag].is_tagged(set)));
        }
        // A blank is the empty value that stands in for a hidden one. Tagged paths such as `**.ssn`
        // are matched only while a record is read, so with paths any value may need a blank.
        if state.is_hidden || !graph.matchers.paths.is_empty() {
            state.is_blank_valid = self.put_empty(set, 0, &mut state.blank)?;
        }
        state.needs_items = own.iter().any(|node| node.kinds == ARRAY && node.refuses_empty);
        if state.is_hidden {
            return Ok(state);
        }

        let nodes = set.iter().map(|id| &graph.nodes[*id]);
        let item_schemas = nodes.clone().flat_map(|node| &node.items).copied().collect();
        state.items = self.state_index(item_schemas, approval.clone())?;

        // A property that only other versions name gets no state, and so is left out of the record.
        let required: BTreeSet<_> = own.iter().flat_map(|node| &node.required).collect();
        let names = nodes.flat_map(|node| node.properties.keys());
        for name in names.chain(required.iter().copied()).collect::<BTreeSet<_>>() {
            let property_schemas = graph.property_schemas(set, name, self.work)?;
            let is_required = required.contains(name);
            let is_named = is_required || self.has_own(&property_schemas);
            let state_id = if is_named {
                Some(self.state_index(property_schemas, approval.for_field(name))?)
            } else {
                None
            };
            let name = name.as_bytes().into();
            state.properties.push(Property { name, state: state_id, is_required });
        }
        // `JsonPlan::find` searches them in this order.
        state.properties.sort_by(|a, b| (a.name.len(), &a.name).cmp(&(b.name.len(), &b.name)));

        // Other properties are never on a list of approved fields, so they can be shown only if the
        // value is approved as a whole.
        if *approval == Approval::All {
            self.add_other_properties(set, &mut state)?;
        }
        Ok(state)
    }

    /// Sets the rules in `state` for the properties that no schema in `set` lists by name. They all
    /// share the state `rest`. Such a property is kept only if the record's own version describes
    /// it, by a schema for all other properties or by a pattern.
    ///
    /// A pattern with a hidden tag would hide all of them if it were part of `rest`. So it goes
    /// into `hiding_patterns`, and counts only for the names that it matches.
    fn add_other_properties(&mut self, set: &Set, state: &mut State) -> Result<(), SchemaError> {
        let graph = self.graph;
        let nodes = || set.iter().map(|id| (*id, &graph.nodes[*id]));
        let mut rest: Vec<_> = nodes()
            .flat_map(|(_, node)| node.additional.into_iter().chain(node.unevaluated))
            .collect();
        state.describes_all_names = self.has_own(&rest);

        for (owner, node) in nodes() {
            for &(pattern, id) in &node.patterns {
                if graph.is_tagged(&graph.applying(vec![id], &self.own, self.work)?) {
                    state.hiding_patterns.push(pattern);
                    continue;
                }
                rest.push(id);
                if self.own.contains(&owner) {
                    state.describing_patterns.push(pattern);
                }
            }
        }

        state.hiding_patterns.sort_unstable();
        state.hiding_patterns.dedup();
        state.rest = self.state_index(rest, Approval::All)?;
        Ok(())
    }

    /// Appends the blank, which stands in for a hidden value to which the schemas in `set` apply:
    /// null if that is allowed, and else an empty value. Returns whether the record's own version
    /// accepts that blank, which a constraint such as `minLength` may prevent.
    fn put_empty(
        &mut self,
        set: &Set,
        depth: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, SchemaError> {
        let own = self.own_nodes(set);
        let empties = || own.iter().filter_map(|node| node.empty.as_deref());
        let empty = empties().find(|text| *text == "null").or(empties().next()).unwrap_or("null");
        self.work.spend(16 + 4 * empty.len())?;
        let mut is_valid = empty == "null" || own.iter().all(|node| !node.refuses_empty);
        if empty != "{}" || depth == BLANK_DEPTH_MAX {
            out.extend(empty.as_bytes());
            return Ok(is_valid);
        }

        // An object needs its required properties, each with a blank of its own.
        out.push(b'{');
        let required: BTreeSet<_> = own.iter().flat_map(|node| &node.required).collect();
        for (index, name) in required.into_iter().enumerate() {
            self.work.spend(4 * name.len())?;
            if index > 0 {
                out.push(b',');
            }
            out.extend(Json::text(name).print(Fractions::Spelled).as_bytes());
            out.push(b':');
            // The property's schemas, with all that they lead to by branches and `$ref`s.
            let starts = self.graph.property_schemas(set, name, self.work)?;
            let inner = self.graph.applying(starts, &self.own, self.work)?;
            is_valid &= self.put_empty(&inner, depth + 1, out)?;
        }
        out.push(b'}');
        Ok(is_valid)
    }
}
