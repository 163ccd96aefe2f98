//! From the JSON of a schema to nodes. Only the parts that the root uses are loaded, each of them once.
//!
//! A keyword with a wrong value is an error in a new schema, and is ignored in a stored one.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::model::{
    Additional, Array, BOUNDS, Branch, Criterion, Id, Kind, Limit, Measure, Node, Object, Rest,
    Rules, Typed, key_of,
};
use super::pattern::{PatternId, Patterns, check_syntax};
use super::refs::{Draft, Index, Place, REF_KEYWORDS, address, hash, meta_schema};
use crate::document::Json;
use crate::limits::{DEPTH_MAX, too_deep};
use crate::mismatch::short;
use crate::typed::Meaning;
use crate::{SchemaError, Strictness};

/// Each type with the keywords that belong to it: in all drafts, and only in the modern ones.
const TYPES: [(&str, &[&str], &[&str]); 7] = [
    (
        "array",
        &["items", "additionalItems", "minItems", "maxItems", "uniqueItems", "contains"],
        &["prefixItems", "unevaluatedItems"],
    ),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
        ],
        &["dependentRequired", "dependentSchemas", "unevaluatedProperties"],
    ),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"], &[]),
    ("string", &["minLength", "maxLength", "pattern", "format"], &[]),
    ("integer", &[], &[]),
    ("boolean", &[], &[]),
    ("null", &[], &[]),
];

/// The size limit of the values of all `enum`s and `const`s. A `$ref` may lead into such a value, so that each level
/// repeats the next.
const KEY_BYTES_MAX: usize = 32 << 20;

type Loaded<T> = Result<T, SchemaError>;

/// Loads a JSON Schema. Returns its nodes, its root node and its compiled regular expressions.
/// `references` has the names and documents of the other schemas that a `$ref` may point to.
pub(super) fn load(
    root: &Json,
    references: &[(&str, Json)],
    strictness: Strictness,
) -> Loaded<(Vec<Node>, Id, Patterns)> {
    if !matches!(root, Json::Object(_) | Json::Bool(_)) {
        return Err(SchemaError::invalid("a JSON Schema must be an object, true or false"));
    }
    // A schema that does not tell its draft is read as draft 7.
    let draft = Draft::detect(root, Draft::Seven);
    let mut loader = Loader {
        index: Index::new((root, draft), references),
        is_strict: strictness == Strictness::Strict,
        draft,
        depth: 0,
        key_bytes: 0,
        nodes: Vec::new(),
        patterns: Patterns::default(),
        loaded: HashMap::new(),
        targets: Vec::new(),
    };

    let root = loader.schema(root, "the root")?;

    // Loading a `$ref` only notes its target, which avoids recursion along references. Loading a
    // target may note more.
    while let Some((id, (json, draft), uri)) = loader.targets.pop() {
        loader.draft = draft;
        let target = loader.schema(json, "$ref").map_err(|error| {
            SchemaError::invalid(format!("in the target of \"{}\": {error}", short(uri)))
        })?;
        loader.nodes[id].kind = Kind::Ref(target);
    }

    // Point each `$ref` at the end of its chain of `$ref`s.
    loader.shorten_refs()?;
    loader.nodes.shrink_to_fit();
    Ok((loader.nodes, root, loader.patterns))
}

struct Loader<'a> {
    index: Index<'a>,
    is_strict: bool,
    draft: Draft,
    depth: usize,
    key_bytes: usize,
    nodes: Vec<Node>,
    patterns: Patterns,
    /// The loaded nodes, by the memory address of their JSON.
    loaded: HashMap<usize, Id>,
    /// The `$ref`s that wait for their targets. Loading these later keeps a chain of them off the stack.
    targets: Vec<(Id, Place<'a>, &'a str)>,
}

impl<'a> Loader<'a> {
    fn refuse_if_strict(&self, message: String) -> Loaded<()> {
        if self.is_strict { Err(SchemaError::invalid(message)) } else { Ok(()) }
    }

    /// Returns the value of the keyword `key`, if it is present and `read` can parse it. In a new
    /// schema a value that it cannot parse is an error, which says that it must be `expected`.
    fn get<T>(
        &self,
        json: &'a Json,
        key: &str,
        expected: &str,
        read: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Loaded<Option<T>> {
        let value = json.get(key).map(read);
        if let Some(None) = value {
            self.refuse_if_strict(format!("\"{}\" must be {expected}", short(key)))?;
        }
        Ok(value.flatten())
    }

    fn add(&mut self, kind: Kind) -> Id {
        self.nodes.push(kind.into());
        self.nodes.len() - 1
    }

    /// Adds a node for one keyword group of a schema object. `keyword` distinguishes it from the other groups.
    fn part(&mut self, keyword: &str, kind: Kind) -> Branch {
        Branch { id: self.add(kind), digest: hash(keyword) }
    }

    /// Loads a schema, unless it is loaded already. `owner` is the keyword or property that has it,
    /// for errors.
    fn schema(&mut self, json: &'a Json, owner: &str) -> Loaded<Id> {
        // A schema is known by its address in memory, as several `$ref`s may lead to the same one.
        if let Some(id) = self.loaded.get(&address(json)) {
            return Ok(*id);
        }

        let id = match json {
            Json::Bool(false) => self.add(Kind::Never),
            Json::Bool(true) => self.add(Kind::Any),
            Json::Object(_) if self.depth > DEPTH_MAX => return Err(too_deep()),
            Json::Object(_) => {
                self.depth += 1;
                // An object with several kinds of keywords becomes an `allOf` with a part for each.
                let parts = self.parts(json)?;
                let id = self.join(json, parts)?;
                self.depth -= 1;
                id
            }
            _ => {
                self.refuse_if_strict(format!(
                    "the schema for \"{}\" must be an object, true or false",
                    short(owner)
                ))?;
                self.add(Kind::Any)
            }
        };

        self.loaded.insert(address(json), id);
        Ok(id)
    }

    fn child(&mut self, json: &'a Json, key: &str) -> Loaded<Option<Id>> {
        json.get(key).map(|child| self.schema(child, key)).transpose()
    }

    fn modern_child(&mut self, json: &'a Json, key: &str) -> Loaded<Option<Id>> {
        if self.draft == Draft::Modern { self.child(json, key) } else { Ok(None) }
    }

    fn entries(&self, json: &'a Json, key: &str) -> Loaded<&'a [(String, Json)]> {
        Ok(self.get(json, key, "an object", Json::as_object)?.unwrap_or_default())
    }

    /// Combines the nodes for the keyword groups of a schema object into one node.
    fn join(&mut self, json: &'a Json, parts: Vec<Branch>) -> Loaded<Id> {
        for key in ["title", "description"] {
            self.get(json, key, "a string", Json::as_str)?;
        }
        let id = match parts[..] {
            [] => self.add(Kind::Any),
            [only] => only.id,
            _ => self.add(Kind::Combined(Criterion::All, parts)),
        };

        let properties = self.modern_child(json, "unevaluatedProperties")?;
        let items = self.modern_child(json, "unevaluatedItems")?;
        let node = &mut self.nodes[id];
        node.unevaluated_properties = properties;
        node.unevaluated_items = items;
        node.meaning = Meaning::in_json(json);
        node.has_default = json.get("default").is_some();
        node.is_connect_bytes = json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(id)
    }

    /// Loads each group of keywords in a schema object as a node of its own.
    fn parts(&mut self, json: &'a Json) -> Loaded<Vec<Branch>> {
        let mut parts = self.refs(json)?;
        // Before 2019-09 the keywords beside a `$ref` mean nothing.
        if !parts.is_empty() && self.draft != Draft::Modern {
            return Ok(parts);
        }

        self.values(json, &mut parts)?;
        self.combinations(json, &mut parts)?;
        self.types(json, &mut parts)?;
        if self.draft != Draft::Four && json.get("if").is_some() {
            let test = self.child(json, "if")?;
            let then = self.child(json, "then")?;
            let otherwise = self.child(json, "else")?;
            parts.push(self.part("if", Kind::Conditional { test, then, otherwise }));
        }
        Ok(parts)
    }

    /// Adds a node for each kind of `$ref` in a schema object. Its target is loaded later.
    fn refs(&mut self, json: &'a Json) -> Loaded<Vec<Branch>> {
        let mut parts = Vec::new();
        for key in &REF_KEYWORDS[..if self.draft == Draft::Modern { 3 } else { 1 }] {
            let Some(uri) = self.get(json, key, "a string", Json::as_str)? else { continue };
            let is_meta_schema = meta_schema(uri).is_some();
            let part = self.part(key, Kind::Foreign { uri: uri.to_owned(), is_meta_schema });
            match self.index.find(json, uri) {
                Some(target) => self.targets.push((part.id, target, uri)),
                None if is_meta_schema => {}
                None => self.refuse_if_strict(format!(
                    "the {key} \"{}\" is not in the schema or its references; nothing is fetched, so register it and name it in the references",
                    short(uri)
                ))?,
            }
            parts.push(part);
        }
        Ok(parts)
    }

    /// Adds the nodes for `enum` and `const`.
    fn values(&mut self, json: &'a Json, parts: &mut Vec<Branch>) -> Loaded<()> {
        if let Some(values) = self.get(json, "enum", "an array", Json::as_array)? {
            let keys = values.iter().map(|value| self.key(value)).collect::<Loaded<_>>()?;
            parts.push(self.part("enum", Kind::Enum(keys)));
        }
        if let Some(value) = json.get("const")
            && self.draft != Draft::Four
        {
            let key = self.key(value)?;
            parts.push(self.part("const", Kind::Const(key)));
        }
        Ok(())
    }

    fn key(&mut self, value: &Json) -> Loaded<String> {
        let key = key_of(&value.clone().into_value());
        self.key_bytes += key.len();
        if self.key_bytes > KEY_BYTES_MAX {
            return Err(SchemaError::too_large(
                "the values of \"enum\" and \"const\" are too large",
            ));
        }
        Ok(key)
    }

    /// Adds the nodes for `allOf`, `anyOf`, `oneOf` and `not`.
    fn combinations(&mut self, json: &'a Json, parts: &mut Vec<Branch>) -> Loaded<()> {
        let criteria =
            [("allOf", Criterion::All), ("anyOf", Criterion::Any), ("oneOf", Criterion::One)];
        for (key, criterion) in criteria {
            let Some(schemas) = self.get(json, key, "an array", Json::as_array)? else { continue };
            let mut branches = Vec::new();
            for schema in schemas {
                branches.push(Branch {
                    id: self.schema(schema, key)?,
                    digest: self.index.digest(schema),
                });
            }
            parts.push(self.part(key, Kind::Combined(criterion, branches)));
        }
        if let Some(id) = self.child(json, "not")? {
            parts.push(self.part("not", Kind::Not(id)));
        }
        Ok(())
    }

    /// Adds to `parts` a node for the types that `type` names, and one for each type that is only
    /// implied by its keywords. An implied type restricts values of that type, and lets all others
    /// pass.
    fn types(&mut self, json: &'a Json, parts: &mut Vec<Branch>) -> Loaded<()> {
        let read = |value: &'a Json| {
            let names = value.as_str().map(|name| vec![name]).or_else(|| value.as_strings())?;
            let are_known = names.iter().all(|name| TYPES.iter().any(|(known, ..)| known == name));
            are_known.then_some(names)
        };
        let expected =
            "array, boolean, integer, null, number, object or string, or a list of these";
        let demanded = self.get(json, "type", expected, read)?;

        let mut names = Vec::new();
        let mut branches = Vec::new();
        for name in demanded.iter().flatten() {
            if !names.contains(name) {
                names.push(*name);
                let is_demanded = true;
                branches.push(self.typed(json, name, is_demanded)?);
            }
        }
        // A list of types is an `anyOf`, even if it has only one.
        if demanded.is_some() && json.get("type").and_then(Json::as_array).is_some() {
            parts.push(self.part("type", Kind::Combined(Criterion::Any, branches)));
        } else {
            parts.extend(branches);
        }

        self.implied_types(json, &names, parts)
    }

    /// Adds to `parts` a node for each type that is not among the `demanded` ones, but whose
    /// keywords `json` uses: `minLength` implies a string, for example.
    fn implied_types(
        &mut self,
        json: &'a Json,
        demanded: &[&str],
        parts: &mut Vec<Branch>,
    ) -> Loaded<()> {
        let is_modern = self.draft == Draft::Modern;
        for (name, common_keywords, modern_keywords) in &TYPES {
            // In the modern drafts `format` implies nothing.
            let common_keywords =
                common_keywords.iter().filter(|key| !(is_modern && **key == "format"));
            let modern_keywords: &[&str] = if is_modern { modern_keywords } else { &[] };
            let mut keywords = common_keywords.chain(modern_keywords);

            // The node of a demanded integer has taken the keywords of numbers already.
            let has_node =
                demanded.contains(name) || (*name == "number" && demanded.contains(&"integer"));
            if !has_node && keywords.any(|key| json.get(key).is_some()) {
                let is_demanded = false;
                parts.push(self.typed(json, name, is_demanded)?);
            }
        }
        Ok(())
    }

    /// Adds the node for the keywords of the type `name`. `is_demanded` says that `type` names it.
    fn typed(&mut self, json: &'a Json, name: &str, is_demanded: bool) -> Loaded<Branch> {
        let (rules, measures): (_, &[_]) = match name {
            "null" => (Rules::Null, &[]),
            "boolean" => (Rules::Boolean, &[]),
            "array" => (self.array(json)?, &[Measure::Items, Measure::Contained]),
            "object" => (self.object(json)?, &[Measure::Properties]),
            "string" => (self.string(json)?, &[Measure::Length]),
            _ => (self.number(json, name == "integer")?, &[Measure::Value]),
        };
        let limits = self.limits(json, measures)?;
        Ok(self.part(name, Kind::Typed(Typed { is_demanded, limits, rules })))
    }

    fn string(&mut self, json: &'a Json) -> Loaded<Rules> {
        let source = self.get(json, "pattern", "a string", Json::as_str)?;
        let pattern = source.map(|source| self.pattern(source)).transpose()?;
        Ok(Rules::String { pattern })
    }

    fn number(&self, json: &'a Json, is_integer: bool) -> Loaded<Rules> {
        let read = |value: &Json| value.as_number().filter(|number| number.as_f64() != Some(0.0));
        let multiple_of = self.get(json, "multipleOf", "a number other than 0", read)?;
        Ok(Rules::Number { is_integer, multiple_of })
    }

    fn pattern(&mut self, source: &str) -> Loaded<PatternId> {
        if self.is_strict
            && let Err(error) = check_syntax(source)
        {
            self.refuse_if_strict(format!("the pattern {} is not valid: {error}", short(source)))?;
        }
        Ok(self.patterns.add(source))
    }

    /// Loads the keywords that limit one of `measures`, such as `maxLength` for the length.
    /// `minContains` and `maxContains` count only beside a `contains` in the modern drafts, and
    /// then `minContains` defaults to 1.
    fn limits(&self, json: &'a Json, measures: &[Measure]) -> Loaded<Vec<Limit>> {
        let mut limits = Vec::new();
        for bound in BOUNDS.iter().filter(|bound| measures.contains(&bound.measure)) {
            let key = bound.keyword;
            let is_count = bound.measure != Measure::Value;
            let is_exclusive = key.starts_with("exclusive");
            let has_contains = self.draft == Draft::Modern && json.get("contains").is_some();
            if bound.measure == Measure::Contained && !has_contains {
                continue;
            }

            // In draft 4 `exclusiveMaximum` is a boolean that modifies `maximum`, which was loaded
            // before it. The same holds for the minimum.
            if is_exclusive && self.draft == Draft::Four {
                let is_set = self.get(json, key, "true or false in draft 4", Json::as_bool)?;
                if let Some(limit) = limits.iter_mut().find(|limit: &&mut Limit| {
                    limit.bound.wider_direction() == bound.wider_direction()
                }) {
                    limit.is_exclusive = is_set == Some(true);
                }
                continue;
            }

            let read = |value: &Json| {
                value.as_number().filter(|number| {
                    !is_count || number.as_f64().is_some_and(|number| number.fract() == 0.0)
                })
            };
            let expected = if is_count { "an integer" } else { "a number" };
            let default = (key == "minContains").then(|| 1.into());
            let value = self.get(json, key, expected, read)?.or(default);
            limits.extend(value.map(|value| Limit { bound, value, is_exclusive }));
        }
        Ok(limits)
    }

    fn additional(&mut self, json: &'a Json, key: &str) -> Loaded<Additional> {
        Ok(match json.get(key) {
            None => Additional::Absent,
            Some(Json::Bool(true)) => Additional::True,
            Some(Json::Bool(false)) => Additional::False,
            Some(schema) => Additional::Schema(self.schema(schema, key)?),
        })
    }

    /// Loads the keywords of an array. A tuple is `prefixItems` in the modern drafts, and otherwise
    /// a list in `items`. The keyword for the items after the tuple differs accordingly.
    fn array(&mut self, json: &'a Json) -> Loaded<Rules> {
        let is_modern = self.draft == Draft::Modern;
        let prefix = if is_modern {
            self.get(json, "prefixItems", "an array", Json::as_array)?
        } else {
            None
        };
        // `schemas` is the tuple, if there is one. `has_items` says that `items` is one schema for all items.
        let (schemas, rest_keyword, has_items) = match (prefix, json.get("items")) {
            (Some(prefix), _) => (Some(prefix), "items", false),
            (None, Some(Json::Array(tuple))) => (Some(tuple.as_slice()), "additionalItems", false),
            // `items: false` or `true` is taken as the rule for what follows an empty tuple.
            (None, Some(Json::Bool(_))) if is_modern => (Some(&[][..]), "items", false),
            (None, _) => (None, "additionalItems", true),
        };

        let mut tuple = Vec::new();
        for schema in schemas.unwrap_or_default() {
            tuple.push(self.schema(schema, "items")?);
        }
        let additional = self.additional(json, rest_keyword)?;
        let array = Array {
            items: if has_items { self.child(json, "items")? } else { None },
            tuple: if schemas.is_some() { Some(tuple) } else { None },
            rest: Rest { additional, unevaluated: self.modern_child(json, "unevaluatedItems")? },
            contains: if self.draft == Draft::Four { None } else { self.child(json, "contains")? },
            is_unique: self.get(json, "uniqueItems", "true or false", Json::as_bool)? == Some(true),
        };
        Ok(Rules::Array(Box::new(array)))
    }

    /// Loads the keywords of an object: its properties, patterns and dependencies.
    fn object(&mut self, json: &'a Json) -> Loaded<Rules> {
        // Start with the keywords that have a single value, such as `required`.
        let mut object = self.object_head(json)?;
        for (name, schema) in self.entries(json, "properties")? {
            // Schemas in use have put the `$id` of an object among its properties, and Confluent's
            // registry allows it. Such an entry has a text in place of a schema, and is skipped.
            let id_keyword = if self.draft == Draft::Four { "id" } else { "$id" };
            let is_misplaced_id = name == id_keyword && schema.as_str().is_some();
            if !is_misplaced_id {
                object.properties.insert(name.clone(), self.schema(schema, name)?);
            }
        }
        for (source, schema) in self.entries(json, "patternProperties")? {
            object.patterns.push((self.pattern(source)?, self.schema(schema, source)?));
        }

        // The modern drafts split `dependencies` in two. A value is a list of names, or a schema.
        let keys: &[&str] = if self.draft == Draft::Modern {
            &["dependencies", "dependentRequired", "dependentSchemas"]
        } else {
            &["dependencies"]
        };
        for key in keys {
            for (name, value) in self.entries(json, key)? {
                if let Some(names) = value.as_strings() {
                    let needed = object.dependent_names.entry(name.clone()).or_default();
                    needed.extend(names.into_iter().map(str::to_owned));
                } else {
                    object.dependent_schemas.insert(name.clone(), self.schema(value, name)?);
                }
            }
        }
        object.dependent_names.retain(|_, names| !names.is_empty());
        Ok(Rules::Object(object))
    }

    /// Loads the single-valued keywords of an object schema, such as `required`.
    fn object_head(&mut self, json: &'a Json) -> Loaded<Box<Object>> {
        let additional = self.additional(json, "additionalProperties")?;
        let required = self.get(json, "required", "an array of strings", Json::as_strings)?;
        Ok(Box::new(Object {
            properties: BTreeMap::new(),
            patterns: Vec::new(),
            rest: Rest {
                additional,
                unevaluated: self.modern_child(json, "unevaluatedProperties")?,
            },
            required: required.into_iter().flatten().map(str::to_owned).collect(),
            names: if self.draft == Draft::Four {
                None
            } else {
                self.child(json, "propertyNames")?
            },
            dependent_names: BTreeMap::new(),
            dependent_schemas: BTreeMap::new(),
        }))
    }

    /// Points each `$ref` at the end of its chain.
    fn shorten_refs(&mut self) -> Loaded<()> {
        for start in 0..self.nodes.len() {
            let mut chain = HashSet::new();
            let mut end = start;
            while let Kind::Ref(target) = self.nodes[end].kind {
                chain.insert(end);
                end = target;
                if chain.contains(&end) {
                    self.refuse_if_strict(
                        "a $ref is part of a cycle of $refs that never reaches a schema".to_owned(),
                    )?;
                    end = self.add(Kind::Any);
                }
            }
            for id in chain {
                self.nodes[id].kind = Kind::Ref(end);
            }
        }
        Ok(())
    }
}
