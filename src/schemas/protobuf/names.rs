//! The types of a schema and its references, as a tree of scopes. A name that is not among them may be a bundled one.
//!
//! As in Confluent's registry, a file sees the types of all references, whether it imports them or not.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use super::table::Table;
use super::tree::{Enum, Extend, Field, File, Message, Scalar, Type};
use super::{Result, bundled, invalid};

/// The length limit of a full name, which the normalised text repeats for each field of that type.
const FULL_NAME_BYTES_MAX: usize = 512;
/// The most parts of a package name, since a name is looked up in every enclosing scope.
const PACKAGE_PARTS_MAX: usize = 20;
const ROOT: usize = 0;

/// The tree of scopes, as a list of nodes. The root is first.
#[derive(Debug)]
pub(super) struct Names(Vec<Node>);

#[derive(Debug, Default)]
struct Node {
    name: String,
    full_name_bytes: usize,
    parent: usize,
    children: HashMap<String, usize>,
    /// The declaration and its file; none for a package.
    definition: Option<(Definition, Arc<File>)>,
    extension: Option<Box<Field>>,
    table: OnceLock<Box<Table>>,
}

#[derive(Debug)]
enum Definition {
    /// A message, with the key type if it is the entry message of a map.
    Message(Arc<Message>, Option<Scalar>),
    Enum(Arc<Enum>),
}

impl Names {
    pub(super) fn new() -> Self {
        Self(vec![Node::default()])
    }

    pub(super) fn root(&self) -> Scope<'_> {
        Scope { names: self, id: Id { is_bundled: false, node: ROOT } }
    }

    pub(super) fn bundled_root(&self) -> Scope<'_> {
        Scope { names: self, id: Id { is_bundled: true, node: ROOT } }
    }

    /// Adds the types of a file. They replace earlier ones of the same name.
    pub(super) fn add(&mut self, file: &Arc<File>) -> Result<()> {
        if file.package.split('.').count() > PACKAGE_PARTS_MAX {
            return invalid(format!("the package has more than {PACKAGE_PARTS_MAX} parts"));
        }
        let mut package = ROOT;
        for part in file.package.split_terminator('.') {
            package = self.enter(package, part)?;
        }
        self.add_all(file, package, &file.messages, &file.enums, &file.extends)
    }

    /// Adds the extensions, enums and messages that are declared in the node `scope`.
    fn add_all(
        &mut self,
        file: &Arc<File>,
        scope: usize,
        messages: &[Arc<Message>],
        enums: &[Arc<Enum>],
        extends: &[Extend],
    ) -> Result<()> {
        for field in extends.iter().flat_map(|extend| &extend.fields) {
            let node = self.enter(scope, &field.name)?;
            self.0[node].extension = Some(Box::new(field.clone()));
            if let Some(body) = field.group() {
                self.add_message(file, scope, body)?;
            }
        }
        for declared in enums {
            let node = self.enter(scope, &declared.name)?;
            self.0[node].definition = Some((Definition::Enum(declared.clone()), file.clone()));
        }
        messages.iter().try_for_each(|message| self.add_message(file, scope, message))
    }

    fn add_message(
        &mut self,
        file: &Arc<File>,
        scope: usize,
        message: &Arc<Message>,
    ) -> Result<()> {
        let node = self.enter(scope, &message.name)?;
        let definition = Definition::Message(message.clone(), message.map_key());
        self.0[node].definition = Some((definition, file.clone()));
        for body in message.fields.iter().filter_map(Field::group) {
            self.add_message(file, node, body)?;
        }
        self.add_all(file, node, &message.messages, &message.enums, &message.extends)
    }

    /// Returns the child `name` of the node `parent`, and creates it if necessary.
    fn enter(&mut self, parent: usize, name: &str) -> Result<usize> {
        let full_name_bytes =
            self.0[parent].full_name_bytes + usize::from(parent != ROOT) + name.len();
        if full_name_bytes > FULL_NAME_BYTES_MAX {
            return invalid(format!(
                "the full name of '{name}' has more than {FULL_NAME_BYTES_MAX} bytes"
            ));
        }
        let next = self.0.len();
        let node = *self.0[parent].children.entry(name.to_owned()).or_insert(next);
        if node == next {
            self.0.push(Node { name: name.to_owned(), full_name_bytes, parent, ..Node::default() });
        }
        Ok(node)
    }
}

/// Identifies a scope without borrowing its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Id {
    pub(super) is_bundled: bool,
    node: usize,
}

/// The resolved type of a single value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Enum(Id),
    Message(Id),
    /// An undeclared type, which only a stored schema can name.
    Unknown,
}

/// The type of a field, the same for both spellings of a map.
#[derive(Clone, Copy)]
pub(super) struct Shape<'a> {
    /// The key type, if the field is a map.
    pub(super) key: Option<Scalar>,
    /// The type of the values as it was written.
    pub(super) written: &'a Type,
    pub(super) kind: Kind,
}

/// A package, a message, an enum or an extension.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    names: &'a Names,
    pub(super) id: Id,
}

impl<'a> Scope<'a> {
    fn node(self) -> &'a Node {
        let names = if self.id.is_bundled { bundled::names() } else { self.names };
        &names.0[self.id.node]
    }

    /// Another scope of the same schema.
    pub(super) fn at(self, id: Id) -> Self {
        Self { id, ..self }
    }

    pub(super) fn parent(self) -> Option<Self> {
        if self.id.node == ROOT {
            return None;
        }
        Some(self.at(Id { node: self.node().parent, ..self.id }))
    }

    /// The scope below this one with a name, which may have dots.
    pub(super) fn find(self, name: &str) -> Option<Self> {
        name.split('.').try_fold(self, |scope, part| {
            Some(scope.at(Id { node: *scope.node().children.get(part)?, ..scope.id }))
        })
    }

    /// As [`Self::find`], for the name of a declaration. The empty name of a package gives this scope.
    pub(super) fn child(self, name: &str) -> Self {
        self.find(name).unwrap_or(self)
    }

    /// The names from the root to this scope.
    fn parts(self) -> Vec<&'a str> {
        let scopes = std::iter::successors(Some(self), |scope| scope.parent());
        let mut parts: Vec<&str> = scopes.map(|scope| scope.node().name.as_str()).collect();
        parts.pop();
        parts.reverse();
        parts
    }

    pub(super) fn full_name(self) -> String {
        self.parts().join(".")
    }

    pub(super) fn file(self) -> Option<&'a File> {
        self.node().definition.as_ref().map(|(_, file)| &**file)
    }

    pub(super) fn message(self) -> Option<&'a Message> {
        match &self.node().definition {
            Some((Definition::Message(message, _), _)) => Some(message),
            _ => None,
        }
    }

    pub(super) fn enumeration(self) -> Option<&'a Enum> {
        match &self.node().definition {
            Some((Definition::Enum(declared), _)) => Some(declared),
            _ => None,
        }
    }

    pub(super) fn extension(self) -> Option<&'a Field> {
        self.node().extension.as_deref()
    }

    /// The types of key and value, if this is the message for the entries of a map.
    pub(super) fn map_entry(self) -> Option<(Scalar, &'a Type)> {
        match &self.node().definition {
            Some((Definition::Message(message, key), _)) => {
                Some(((*key)?, &message.fields.get(1)?.kind))
            }
            _ => None,
        }
    }

    /// The fields or constants of this type. The table is made at its first use.
    pub(super) fn table(self) -> &'a Table {
        self.node().table.get_or_init(|| Box::new(Table::new(self)))
    }

    pub(super) fn resolve_type(self, name: &str) -> Option<Self> {
        self.resolve(name, |node| node.definition.is_some())
    }

    pub(super) fn resolve_extension(self, name: &str) -> Option<Self> {
        self.resolve(name, |node| node.extension.is_some())
    }

    /// Resolves a name from this scope outwards, and then in the same way among the bundled files.
    fn resolve(self, name: &str, fits: fn(&Node) -> bool) -> Option<Self> {
        let (innermost, name) = match name.strip_prefix('.') {
            Some(name) => (self.at(Id { node: ROOT, ..self.id }), name),
            None => (self, name),
        };
        let search = |innermost: Self| {
            std::iter::successors(Some(innermost), |scope| scope.parent())
                .find_map(|scope| scope.find(name).filter(|scope| fits(scope.node())))
        };
        search(innermost).or_else(|| {
            let mut bundled = self.names.bundled_root();
            for part in innermost.parts() {
                let Some(inner) = bundled.find(part) else { break };
                bundled = inner;
            }
            search(bundled)
        })
    }

    /// A type by its full name, among those of the schema even if this scope is a bundled one.
    pub(super) fn type_named(self, full_name: &str) -> Option<Self> {
        self.names.root().resolve_type(full_name)
    }

    pub(super) fn kind(self, written: &Type) -> Kind {
        let resolved = match written {
            Type::Scalar(scalar) => return Kind::Scalar(*scalar),
            Type::Map(_, value) => return self.kind(value),
            Type::Named(name) => self.resolve_type(name),
            Type::Group(body) => self.resolve_type(&body.name),
        };
        match resolved {
            Some(resolved) if resolved.enumeration().is_some() => Kind::Enum(resolved.id),
            Some(resolved) => Kind::Message(resolved.id),
            None => Kind::Unknown,
        }
    }

    /// Resolves the type of a field of this message, with its key type if it is a map.
    pub(super) fn shape(self, field: &'a Field) -> Shape<'a> {
        let kind = self.kind(&field.kind);
        if let Type::Map(key, written) = &field.kind {
            return Shape { key: Some(*key), written, kind };
        }
        if let (Kind::Message(id), Type::Named(_)) = (kind, &field.kind)
            && field.is_repeated()
            && let Some((key, written)) = self.at(id).map_entry()
        {
            return Shape { key: Some(key), written, kind: self.at(id).kind(written) };
        }
        Shape { key: None, written: &field.kind, kind }
    }
}
