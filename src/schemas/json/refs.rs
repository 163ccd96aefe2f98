//! Finds the target of a `$ref` in the schema and its references. Nothing is ever fetched.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use crate::document::Json;

/// The length limit of an `$id`. A longer one is ignored, because every `$id` below it would repeat it.
const URI_BYTES_MAX: usize = 1024;
pub(super) const REF_KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Draft {
    Four,
    /// Draft 7, and draft 6, which only lacks `if`.
    Seven,
    /// Drafts 2019-09 and 2020-12.
    Modern,
}

impl Draft {
    /// The draft that the `$schema` of `json` names, or else `default`.
    pub(super) fn detect(json: &Json, default: Self) -> Self {
        let uri = json.get("$schema").and_then(Json::as_str).unwrap_or_default();
        match meta_schema(uri).map(|path| path.trim_end_matches('#')) {
            Some("schema" | "draft-04/schema") => Self::Four,
            Some("draft-06/schema" | "draft-07/schema") => Self::Seven,
            Some("draft/2019-09/schema" | "draft/2020-12/schema") => Self::Modern,
            _ => default,
        }
    }
}

/// The path of a URI at json-schema.org.
pub(super) fn meta_schema(uri: &str) -> Option<&str> {
    uri.strip_prefix("http://json-schema.org/").or(uri.strip_prefix("https://json-schema.org/"))
}

/// A JSON value within a schema document, with the draft that it is written in.
pub(super) type Place<'a> = (&'a Json, Draft);

/// The memory address of a JSON value, which identifies it within its document.
pub(super) fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A document, or a part with an `$id`: the `$ref`s in it are relative to it.
#[derive(Clone)]
struct Scope<'a> {
    uri: Rc<str>,
    top: Place<'a>,
}

/// The targets of `$ref`s in a schema and its references. Values are keyed by their memory address.
#[derive(Default)]
pub(super) struct Index<'a> {
    by_uri: HashMap<Rc<str>, Place<'a>>,
    /// The anchors, by the memory address of their scope's root, and their name.
    anchors: HashMap<(usize, &'a str), &'a Json>,
    /// The scope of each object with a `$ref`.
    scopes: HashMap<usize, Scope<'a>>,
    /// The objects that pointers have led through, so that a large `definitions` is searched once.
    tables: HashMap<usize, HashMap<&'a str, &'a Json>>,
    /// The hashes by memory address, so that nested branches are hashed only once.
    digests: HashMap<usize, u64>,
}

impl<'a> Index<'a> {
    pub(super) fn new(root: Place<'a>, references: &'a [(&str, Json)]) -> Self {
        let mut index = Self::default();
        let base = index.scan(root.0, &Scope { uri: "".into(), top: root });
        for (name, json) in references {
            let name = name.trim_end_matches('#');
            let top = (json, Draft::detect(json, root.1));
            let uri: Rc<str> = join(&base, name).into();
            // The registered name takes precedence over an `$id` of the same spelling.
            index.by_uri.insert(join("", name).into(), top);
            index.by_uri.insert(uri.clone(), top);
            let uri = if uri.len() <= URI_BYTES_MAX { uri } else { "".into() };
            index.scan(json, &Scope { uri, top });
        }
        index
    }

    /// Notes the ids, anchors and `$ref`s. Returns the URI of the scope that holds inside `json`.
    fn scan(&mut self, json: &'a Json, outer: &Scope<'a>) -> Rc<str> {
        let scope = self.enter(json, outer);
        for item in json.as_array().unwrap_or_default() {
            self.scan(item, &scope);
        }
        for (_, value) in json.as_object().unwrap_or_default() {
            self.scan(value, &scope);
        }
        scope.uri
    }

    /// Notes the `$id`, the anchors and the `$ref` of one value. Returns the scope of the values
    /// within it: the base URI and the document against which their `$ref`s are resolved.
    fn enter(&mut self, json: &'a Json, outer: &Scope<'a>) -> Scope<'a> {
        let mut scope = outer.clone();
        let (document_root, draft) = outer.top;
        let text = |key: &str| json.get(key).and_then(Json::as_str);
        let id = text(if draft == Draft::Four { "id" } else { "$id" }).unwrap_or_default();
        let (id, anchor) = id.split_once('#').unwrap_or((id, ""));
        // Before 2019-09 the keywords beside a `$ref` mean nothing, so an `$id` there is ignored,
        // except on the root of the document.
        let is_ignored =
            draft != Draft::Modern && text("$ref").is_some() && !std::ptr::eq(json, document_root);

        // An `$id` begins a new scope, and can be the target of a `$ref`.
        if !id.is_empty() && !is_ignored && outer.uri.len() + id.len() <= URI_BYTES_MAX {
            scope =
                Scope { uri: join(&outer.uri, id).into(), top: (json, Draft::detect(json, draft)) };
            self.by_uri.entry(scope.uri.clone()).or_insert(scope.top);
        }

        // An anchor is named by its own keyword, or by the part of the `$id` after the `#`.
        let (scope_root, _) = scope.top;
        for name in [Some(anchor), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten() {
            if !name.is_empty() {
                self.anchors.entry((address(scope_root), name)).or_insert(json);
            }
        }

        // A `$ref` is resolved later, against the scope in which it stands.
        if REF_KEYWORDS.into_iter().any(|key| text(key).is_some()) {
            self.scopes.insert(address(json), scope.clone());
        }
        scope
    }

    /// The target of the `$ref` that stands in the object `from`.
    pub(super) fn find(&mut self, from: &Json, reference: &str) -> Option<Place<'a>> {
        let scope = self.scopes.get(&address(from))?;
        let (document, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let relative_to = |base: &str| self.by_uri.get(join(base, document).as_str()).copied();
        let (top, draft) = match document {
            "" => scope.top,
            _ => relative_to(&scope.uri).or_else(|| relative_to(""))?,
        };

        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some((self.anchor(top, &fragment)?, draft));
        }
        // Confluent's registry lets `$defs` stand for `definitions`.
        let older = fragment.strip_prefix("/$defs/").map(|rest| format!("/definitions/{rest}"));
        let target = self.walk(top, &fragment).or_else(|| self.walk(top, &older?))?;
        Some((target, draft))
    }

    /// A hash of a JSON value that ignores the order of keys.
    pub(super) fn digest(&mut self, json: &Json) -> u64 {
        let mut digest = match (self.digests.get(&address(json)), json) {
            (Some(digest), _) => return *digest,
            (None, Json::Array(_)) => 1_u64,
            (None, Json::Object(_)) => 2,
            (None, _) => return hash(json),
        };
        for item in json.as_array().unwrap_or_default() {
            digest = hash((digest, self.digest(item)));
        }
        for (key, value) in json.as_object().unwrap_or_default() {
            digest = digest.wrapping_add(hash((key, self.digest(value))));
        }
        self.digests.insert(address(json), digest);
        digest
    }

    fn anchor(&self, top: &Json, name: &str) -> Option<&'a Json> {
        let anchors: &HashMap<(usize, &str), &'a Json> = &self.anchors;
        anchors.get(&(address(top), name)).copied()
    }

    /// Follows a JSON pointer from `top`.
    fn walk(&mut self, top: &'a Json, pointer: &str) -> Option<&'a Json> {
        pointer.split('/').skip(1).try_fold(top, |json, step| match json {
            Json::Array(items) => items.get(step.parse::<usize>().ok()?),
            Json::Object(entries) => {
                // Index the object once, since many pointers may lead through it.
                let table = self.tables.entry(address(json)).or_insert_with(|| {
                    entries.iter().map(|(key, value)| (key.as_str(), value)).collect()
                });
                table.get(step.replace("~1", "/").replace("~0", "~").as_str()).copied()
            }
            _ => None,
        })
    }
}

/// Resolves a URI without a fragment against `base`. The base may be relative too, as names of references often are.
fn join(base: &str, uri: &str) -> String {
    // A URI with a scheme is absolute already.
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    }

    // Split the base into `scheme://host` and its path.
    let host_start = base.find("://").map(|end| end + 3);
    let path_start =
        host_start.map_or(0, |start| base[start..].find('/').map_or(base.len(), |end| start + end));
    let (origin, path) = base.split_at(path_start);
    // `//host/path` keeps only the scheme of the base.
    if let (Some(host_start), Some(rest)) = (host_start, uri.strip_prefix("//")) {
        return [&base[..host_start], rest].concat();
    }

    // A relative path starts in the folder of the base, and one with a leading slash at the root.
    let folder = match path.rsplit_once('/') {
        Some((folder, _)) if !uri.starts_with('/') => folder,
        _ => "",
    };

    // Resolve `.` and `..`. A `..` that would leave a relative base stays.
    let mut steps = Vec::new();
    for step in folder.split('/').chain(uri.split('/')) {
        match step {
            "" | "." => {}
            ".." if steps.last().is_some_and(|last| *last != "..") => _ = steps.pop(),
            _ => steps.push(step),
        }
    }
    let end = if uri.ends_with('/') && !steps.is_empty() { "/" } else { "" };
    let separator = if origin.is_empty() { "" } else { "/" };
    [origin, separator, &steps.join("/"), end].concat()
}
