//! Reads the tags in all versions of a JSON Schema, and compiles the plan that `mask` runs.
//!
//! A record is not validated, so every schema that could apply to a value counts: all branches of `oneOf` and the like,
//! and the schemas at the same place in the other versions. A state of the plan is such a set of schemas. Only those of
//! the record's own version name properties.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use super::mask::{ARRAY, JsonPlan, Matchers, OBJECT, Property, SCALAR, State};
use super::pattern::{PatternId, Patterns};
use super::refs::{Draft, Index, REF_KEYWORDS, address, meta_schema};
use crate::SchemaError;
use crate::document::{Comments, Fractions, Json, read_schema};
use crate::masking::paths::Paths;
use crate::masking::{Hidden, Source, Work};

/// The keywords whose schemas apply to the same value, and those whose schemas apply to the items of an array.
const SAME_VALUE: [&str; 6] = ["allOf", "anyOf", "oneOf", "if", "then", "else"];
const ITEMS: [&str; 5] =
    ["items", "prefixItems", "additionalItems", "contains", "unevaluatedItems"];
/// The depth to which an empty object gets its required properties.
const BLANK_DEPTH_MAX: usize = 16;

type Id = usize;
type Set = BTreeSet<Id>;

/// One schema object.
#[derive(Default)]
struct Node {
    is_tagged: bool,
    /// The index of its namesakes, if it is a whole document or a definition.
    name: Option<usize>,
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
}

/// The schema objects of all versions.
#[derive(Default)]
pub(crate) struct Graph {
    nodes: Vec<Node>,
    /// The nodes of each version, its root first.
    versions: HashMap<usize, Range<Id>>,
    names: HashMap<(String, Option<String>), usize>,
    namesakes: Vec<Vec<Id>>,
    /// The patterns, until `set_paths` moves them into `matchers`.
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

fn definitions(json: &Json) -> impl Iterator<Item = &(String, Json)> {
    entries(json, "definitions").iter().chain(entries(json, "$defs"))
}

/// The kinds of values that a schema object is about, and an empty one.
fn kinds_and_empty(json: &Json) -> (u8, Option<String>) {
    let types: Vec<_> = listed(json, "type").iter().filter_map(Json::as_str).collect();
    let kind = |name: &&str| match *name {
        "object" => OBJECT,
        "array" => ARRAY,
        "null" => 0,
        _ => SCALAR,
    };
    let mut kinds = types.iter().map(kind).fold(0, |all, one| all | one);
    let allowed = json.get("const").map_or(listed(json, "enum"), std::slice::from_ref);
    if let Some(value) = allowed.iter().find(|it| **it == Json::Null).or(allowed.first()) {
        return (kinds | SCALAR, Some(value.print(Fractions::Spelled)));
    }
    let implied = json.get("properties").map(|_| "object");
    kinds |= implied.as_ref().map_or(0, kind);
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
    /// Adds the source with the index `version`.
    pub(crate) fn add(
        &mut self,
        version: usize,
        source: &Source<'_>,
        hidden: Hidden<'_>,
    ) -> Result<(), SchemaError> {
        let read = |text| read_schema(text, Comments::Refused);
        let root = read(source.text)?;
        let references = source.references.iter().map(|it| Ok((it.name, read(it.text)?)));
        let references: Vec<_> = references.collect::<Result<_, SchemaError>>()?;
        let mut index = Index::new((&root, Draft::of(&root, Draft::Seven)), &references);
        let documents = references.iter().map(|(_, json)| json);
        let documents = documents.zip(source.reference_subjects.iter().copied());
        let mut names = HashMap::new();
        for (json, subject) in documents.chain([(&root, source.subject)]) {
            names.insert(address(json), (subject, None));
            names.extend(definitions(json).map(|(name, it)| (address(it), (subject, Some(name)))));
        }
        let base = self.nodes.len();
        let mut numbering = Numbering { base, ids: HashMap::new(), objects: Vec::new() };
        for json in [&root].into_iter().chain(definitions(&root).map(|(_, json)| json)) {
            numbering.id(json);
        }
        while let Some(&json) = numbering.objects.get(self.nodes.len() - base) {
            let mut node = self.node(json, &mut numbering, &mut index);
            node.is_tagged |= hidden.is_among(json.as_object().unwrap_or_default());
            if let Some((subject, name)) = names.get(&address(json)) {
                let next = self.names.len();
                let name =
                    *self.names.entry(((*subject).to_owned(), name.cloned())).or_insert(next);
                self.namesakes.resize(self.names.len(), Vec::new());
                self.namesakes[name].push(self.nodes.len());
                node.name = Some(name);
            }
            self.bytes += size_of::<Node>() + 96 * (node.properties.len() + node.required.len());
            self.nodes.push(node);
        }
        self.versions.insert(version, base..self.nodes.len());
        Ok(())
    }

    fn node<'a>(
        &mut self,
        json: &'a Json,
        numbering: &mut Numbering<'a>,
        index: &mut Index<'a>,
    ) -> Node {
        let (kinds, empty) = kinds_and_empty(json);
        let mut node = Node { kinds, empty, ..Node::default() };
        for uri in REF_KEYWORDS.into_iter().filter_map(|key| json.get(key)?.as_str()) {
            match index.find(json, uri) {
                Some((target, _)) => node.same_value.push(numbering.id(target)),
                // The tags of a document that another registry has fetched are unknown.
                None => node.is_tagged |= meta_schema(uri).is_none(),
            }
        }
        let dependent =
            entries(json, "dependentSchemas").iter().chain(entries(json, "dependencies"));
        let same = SAME_VALUE.into_iter().flat_map(|key| listed(json, key));
        node.same_value.extend(same.chain(dependent.map(|(_, it)| it)).map(|it| numbering.id(it)));
        let items = ITEMS.into_iter().flat_map(|key| listed(json, key));
        node.items = items.map(|item| numbering.id(item)).collect();
        for (name, schema) in entries(json, "properties") {
            node.properties.insert(name.clone(), numbering.id(schema));
        }
        for (pattern, schema) in entries(json, "patternProperties") {
            node.patterns.push((self.patterns.add(pattern), numbering.id(schema)));
        }
        // `true` allows other properties, but does not describe them.
        let mut described =
            |key| json.get(key).filter(|it| it.as_object().is_some()).map(|it| numbering.id(it));
        node.additional = described("additionalProperties");
        node.unevaluated = described("unevaluatedProperties");
        let required = listed(json, "required").iter().filter_map(Json::as_str);
        node.required = required.map(str::to_owned).collect();
        node
    }

    /// Sets the paths with a hidden tag, after the last version.
    pub(crate) fn set_paths(&mut self, paths: Paths) {
        self.matchers = Arc::new(Matchers { paths, patterns: std::mem::take(&mut self.patterns) });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn has_tags(&self) -> bool {
        self.nodes.iter().any(|node| node.is_tagged)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes + 2_100 * self.matchers.paths.words() + self.matchers.patterns.budget() / 8
    }

    /// The names of the properties that have a hidden tag.
    pub(crate) fn tagged_names(&self, work: &mut Work) -> Result<Vec<&str>, SchemaError> {
        let mut names = Vec::new();
        for (name, id) in self.nodes.iter().flat_map(|node| &node.properties) {
            let starts = [*id].into_iter().chain(self.nodes[*id].items.iter().copied());
            if self.is_tagged(&self.applying(starts.collect(), &(0..0), work)?) {
                names.push(name.as_str());
            }
        }
        Ok(names)
    }

    fn is_tagged(&self, set: &Set) -> bool {
        set.iter().any(|id| self.nodes[*id].is_tagged)
    }

    /// All schemas that may apply to a value if those in `left` do. A namesake in the version `own` does not.
    fn applying(
        &self,
        mut left: Vec<Id>,
        own: &Range<Id>,
        work: &mut Work,
    ) -> Result<Set, SchemaError> {
        let (mut set, mut names) = (Set::new(), BTreeSet::new());
        while let Some(id) = left.pop() {
            work.spend(8)?;
            if set.insert(id) {
                left.extend(&self.nodes[id].same_value);
                let name = self.nodes[id].name.filter(|name| names.insert(*name));
                let namesakes = name.into_iter().flat_map(|name| &self.namesakes[name]);
                left.extend(namesakes.filter(|id| !own.contains(*id)));
            }
        }
        Ok(set)
    }

    pub(crate) fn plan(&self, version: usize, work: &mut Work) -> Result<JsonPlan, SchemaError> {
        let own = self.versions.get(&version).cloned();
        let own = own.ok_or_else(|| SchemaError::invalid("the schema cannot be read"))?;
        let root = own.start;
        let mut compiler =
            Compiler { graph: self, own, work, sets: Vec::new(), ids: HashMap::new() };
        // The first state describes nothing.
        compiler.state_of(Vec::new())?;
        let root = compiler.state_of(vec![root])?;
        let (mut states, mut bytes) = (Vec::new(), 0);
        while let Some(set) = compiler.sets.get(states.len()).cloned() {
            let state = compiler.state(&set)?;
            bytes += size_of::<State>() + state.blank.len() + 96 * state.properties.len();
            states.push(state);
        }
        let has_tags = states.iter().any(|state| state.is_hidden || !state.hiding.is_empty());
        Ok(JsonPlan { states, root, has_tags, matchers: self.matchers.clone(), bytes })
    }
}

struct Compiler<'a> {
    graph: &'a Graph,
    own: Range<Id>,
    work: &'a mut Work,
    sets: Vec<Arc<Set>>,
    ids: HashMap<Arc<Set>, usize>,
}

impl<'a> Compiler<'a> {
    fn state_of(&mut self, starts: Vec<Id>) -> Result<usize, SchemaError> {
        self.work.spend(64)?;
        let set = Arc::new(self.graph.applying(starts, &self.own, self.work)?);
        Ok(*self.ids.entry(set.clone()).or_insert_with(|| {
            self.sets.push(set);
            self.sets.len() - 1
        }))
    }

    fn own_nodes(&self, set: &Set) -> Vec<&'a Node> {
        let graph = self.graph;
        set.range(self.own.clone()).map(|id| &graph.nodes[*id]).collect()
    }

    fn has_own(&self, ids: &[Id]) -> bool {
        ids.iter().any(|id| self.own.contains(id))
    }

    fn state(&mut self, set: &Set) -> Result<State, SchemaError> {
        let (graph, own) = (self.graph, self.own_nodes(set));
        let kinds = own.iter().fold(0, |all, node| all | node.kinds);
        let kinds = if kinds == 0 { SCALAR | ARRAY | OBJECT } else { kinds };
        let mut state = State { kinds, is_hidden: graph.is_tagged(set), ..State::default() };
        if state.is_hidden || graph.matchers.paths.words() > 0 {
            self.put_empty(set, 0, &mut state.blank)?;
        }
        if state.is_hidden {
            return Ok(state);
        }
        let nodes = || set.iter().map(|id| (*id, &graph.nodes[*id]));
        state.items = self.state_of(nodes().flat_map(|(_, it)| &it.items).copied().collect())?;
        let required: BTreeSet<_> = own.iter().flat_map(|node| &node.required).collect();
        let names = nodes().flat_map(|(_, node)| node.properties.keys());
        for name in names.chain(required.iter().copied()).collect::<BTreeSet<_>>() {
            let (starts, is_required) = (self.of_property(set, name)?, required.contains(name));
            let is_named = is_required || self.has_own(&starts);
            let state_id = if is_named { Some(self.state_of(starts)?) } else { None };
            let name = name.as_bytes().into();
            state.properties.push(Property { name, state: state_id, is_required });
        }
        state.properties.sort_by(|a, b| (a.name.len(), &a.name).cmp(&(b.name.len(), &b.name)));
        // All other properties share one state. A pattern with a hidden tag counts only for the names that it finds.
        let rest = nodes().flat_map(|(_, it)| it.additional.into_iter().chain(it.unevaluated));
        let mut rest: Vec<_> = rest.collect();
        state.names_all = self.has_own(&rest);
        for (owner, node) in nodes() {
            for &(pattern, id) in &node.patterns {
                if graph.is_tagged(&graph.applying(vec![id], &self.own, self.work)?) {
                    state.hiding.push(pattern);
                    continue;
                }
                rest.push(id);
                state.naming.extend(self.own.contains(&owner).then_some(pattern));
            }
        }
        state.hiding.sort_unstable();
        state.hiding.dedup();
        state.rest = self.state_of(rest)?;
        Ok(state)
    }

    /// The schemas that `set` has for a property.
    fn of_property(&mut self, set: &Set, name: &str) -> Result<Vec<Id>, SchemaError> {
        let (graph, mut found) = (self.graph, Vec::new());
        for node in set.iter().map(|id| &graph.nodes[*id]) {
            self.work.spend(2)?;
            let before = found.len();
            found.extend(node.properties.get(name));
            for (pattern, id) in &node.patterns {
                let spend = |steps| self.work.spend(steps).is_ok();
                let finds = graph.matchers.patterns.finds(*pattern, name, spend);
                found.extend(finds.map_err(SchemaError::invalid)?.then_some(*id));
            }
            if found.len() == before {
                found.extend(node.additional);
            }
        }
        if !self.has_own(&found) {
            found.extend(set.iter().filter_map(|id| graph.nodes[*id].unevaluated));
        }
        Ok(found)
    }

    /// Appends an empty value: null if that is allowed, and for an object its required properties.
    fn put_empty(&mut self, set: &Set, depth: usize, out: &mut Vec<u8>) -> Result<(), SchemaError> {
        let own = self.own_nodes(set);
        let empties = || own.iter().filter_map(|node| node.empty.as_deref());
        let empty = empties().find(|text| *text == "null").or(empties().next()).unwrap_or("null");
        self.work.spend(16 + 4 * empty.len())?;
        if empty != "{}" || depth == BLANK_DEPTH_MAX {
            out.extend(empty.as_bytes());
            return Ok(());
        }
        out.push(b'{');
        let required: BTreeSet<_> = own.iter().flat_map(|node| &node.required).collect();
        for (at, name) in required.into_iter().enumerate() {
            self.work.spend(4 * name.len())?;
            out.extend((at > 0).then_some(b','));
            out.extend(Json::text(name).print(Fractions::Spelled).as_bytes());
            out.push(b':');
            let starts = self.of_property(set, name)?;
            let inner = self.graph.applying(starts, &self.own, self.work)?;
            self.put_empty(&inner, depth + 1, out)?;
        }
        out.push(b'}');
        Ok(())
    }
}
