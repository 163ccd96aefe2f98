//! The check of `validateFields` that a file imports each type that it uses, as `protoc` demands.
//!
//! Without that setting, a file sees the types of all its references. See `names`.

use std::collections::HashSet;
use std::sync::Arc;

use super::names::{Names, Scope};
use super::tree::{Extend, Field, File, Message, Type};
use super::{ProtobufSchema, Result, invalid};

/// Fails if `schema` uses a type from a file that it does not import.
pub(super) fn used_types(schema: &ProtobufSchema) -> Result<()> {
    // Resolve among the imported references only: another one may declare a type of the same name.
    let imported = imported_files(schema);
    let mut names = Names::new();
    for reference in &schema.ordered {
        if imported.contains(&Arc::as_ptr(reference)) {
            names.add(reference)?;
        }
    }
    names.add(&schema.file)?;

    let file = &schema.file;
    let package = names.root().child(&file.package);
    let check = Check { imported };
    for method in file.services.iter().flat_map(|service| &service.methods) {
        check.name(package, &method.request.message)?;
        check.name(package, &method.response.message)?;
    }
    check.declarations(package, &file.messages, &file.extends)
}

/// The addresses of the files whose types `schema` may use: those that it imports, and those that
/// these pass on by `import public`.
fn imported_files(schema: &ProtobufSchema) -> HashSet<*const File> {
    let mut imported = HashSet::new();
    let mut paths = Vec::from_iter(schema.file.imports.iter().chain(&schema.file.public_imports));
    while let Some(path) = paths.pop() {
        if let Some((file, _)) = schema.imported(path)
            && imported.insert(std::ptr::from_ref(file))
        {
            paths.extend(&file.public_imports);
        }
    }
    imported
}

/// A walk through the declarations of a file.
struct Check {
    /// See [`imported_files`].
    imported: HashSet<*const File>,
}

impl Check {
    /// Checks the messages and extensions that are declared in `scope`.
    fn declarations(
        &self,
        scope: Scope<'_>,
        messages: &[Arc<Message>],
        extends: &[Extend],
    ) -> Result<()> {
        for extend in extends {
            self.name(scope, &extend.target)?;
            self.fields(scope, &extend.fields)?;
        }
        messages.iter().try_for_each(|message| self.message(scope, message))
    }

    /// Checks a message that is declared in `parent`.
    fn message(&self, parent: Scope<'_>, message: &Message) -> Result<()> {
        let scope = parent.child(&message.name);
        self.fields(scope, &message.fields)?;
        self.declarations(scope, &message.messages, &message.extends)
    }

    fn fields(&self, scope: Scope<'_>, fields: &[Field]) -> Result<()> {
        fields.iter().try_for_each(|field| self.field_type(scope, &field.kind))
    }

    fn field_type(&self, scope: Scope<'_>, written: &Type) -> Result<()> {
        match written {
            Type::Scalar(_) => Ok(()),
            Type::Named(name) => self.name(scope, name),
            Type::Map(_, value) => self.field_type(scope, value),
            Type::Group(body) => self.message(scope, body),
        }
    }

    /// Checks the type `name` as it is written in `scope`.
    fn name(&self, scope: Scope<'_>, name: &str) -> Result<()> {
        let is_imported = match scope.resolve_type(name) {
            // A name falls back to the bundled files, whether they are imported or not.
            Some(found) if found.id.is_bundled => {
                found.file().is_some_and(|file| self.imported.contains(&std::ptr::from_ref(file)))
            }
            found => found.is_some(),
        };
        if is_imported {
            return Ok(());
        }
        invalid(format!(
            "the type '{name}' is not imported: add an import of the file that declares it"
        ))
    }
}
