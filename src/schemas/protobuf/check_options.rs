//! Checks the options of a new schema as `protoc` does: their names, the types of their values, and where they apply.
//!
//! A custom option that no reference declares passes, as in Confluent's registry.

use std::collections::HashSet;
use std::sync::Arc;

use super::names::{Kind, Scope};
use super::option_bytes::Owner;
use super::tree::{Enum, Extend, Field, File, Literal, Message, Scalar, Setting, option, word};
use super::{Result, invalid, normalize};

/// Options that only some releases of `descriptor.proto` have.
const OTHER_RELEASES_OPTIONS: [&str; 2] =
    ["php_generic_services", "deprecated_legacy_json_field_conflicts"];

pub(super) fn file(file: &File, package: Scope<'_>) -> Result<()> {
    options(Owner::File, package, &file.options)?;
    for service in &file.services {
        options(Owner::Service, package, &service.options)?;
        for method in &service.methods {
            options(Owner::Method, package, &method.options)?;
        }
    }
    Check { is_proto3: file.is_proto3() }.declarations(
        package,
        &file.messages,
        &file.enums,
        &file.extends,
    )
}

#[derive(Clone, Copy)]
struct Check {
    is_proto3: bool,
}

impl Check {
    /// Checks the options of the enums, the extensions and the messages declared in `scope`.
    fn declarations(
        self,
        scope: Scope<'_>,
        messages: &[Arc<Message>],
        enums: &[Arc<Enum>],
        extends: &[Extend],
    ) -> Result<()> {
        for declared in enums {
            options(Owner::Enum, scope, &declared.options)?;
            for constant in &declared.constants {
                options(Owner::Constant, scope, &constant.options)?;
            }
        }
        for field in extends.iter().flat_map(|extend| &extend.fields) {
            self.field(scope, field)?;
        }
        messages.iter().try_for_each(|message| self.message(scope.child(&message.name), message))
    }

    fn message(self, scope: Scope<'_>, message: &Message) -> Result<()> {
        options(Owner::Message, scope, &message.options)?;
        for oneof in &message.oneofs {
            options(Owner::Oneof, scope, &oneof.options)?;
        }
        for statement in &message.extension_ranges {
            options(Owner::ExtensionRange, scope, &statement.options)?;
        }
        message.fields.iter().try_for_each(|field| self.field(scope, field))?;
        self.declarations(scope, &message.messages, &message.enums, &message.extends)
    }

    /// Checks a field's options, and whether it may be packed or have a default.
    fn field(self, scope: Scope<'_>, field: &Field) -> Result<()> {
        // `default` and `json_name` are written like options, but `FieldOptions` does not declare
        // them.
        let settings = field
            .options
            .iter()
            .filter(|setting| !setting.is("default") && !setting.is("json_name"));
        options(Owner::Field, scope, settings)?;

        let name = &field.name;
        let kind = scope.kind(&field.kind);
        // A field with a `key` is a map, which is never packed.
        let can_be_packed =
            field.is_repeated() && scope.shape(field).key.is_none() && kind.can_be_packed();
        if word(&field.options, "packed") == Some("true") && !can_be_packed {
            return invalid(format!(
                "the field '{name}' cannot be packed: only repeated numbers can"
            ));
        }

        if let Some(default) = option(&field.options, "default") {
            if self.is_proto3 || field.is_repeated() || matches!(kind, Kind::Message(_)) {
                return invalid(format!(
                    "the field '{name}' cannot have a default: only single scalars and enums of proto2 can"
                ));
            }
            if let Some(wanted) = mismatch(scope, kind, default) {
                return invalid(format!("the default of the field '{name}' must be {wanted}"));
            }
        }

        // A group also declares a message.
        field.group().map_or(Ok(()), |body| self.message(scope.child(&body.name), body))
    }
}

/// Checks the options of one declaration of the kind `owner`: each must be known, have values of
/// its type, and have only one value unless it is repeated.
fn options<'a>(
    owner: Owner,
    scope: Scope<'_>,
    settings: impl IntoIterator<Item = &'a Setting>,
) -> Result<()> {
    let mut seen = HashSet::new();
    for Setting { name, is_extension, path, value } in settings {
        // Find the declared type of the option. A custom option, in parentheses, is checked only if
        // its declaration is known and it is set as a whole.
        let (kind, is_repeated) = if *is_extension {
            let Some(declaration) = scope.resolve_extension(name) else { continue };
            if !path.is_empty() {
                continue;
            }
            let Some(field) = declaration.extension() else { continue };
            (declaration.kind(&field.kind), field.is_repeated())
        } else {
            // A built-in option is a field of `FieldOptions`, `MessageOptions` and so on.
            // `field_named` also finds JSON names, which do not count here.
            let top_name = name.split('.').next().unwrap_or_default();
            let (options_message, _) = owner.declarations();
            let field_info = options_message.table().field_named(top_name);
            match field_info.filter(|field_info| field_info.name == top_name) {
                // Only some releases of `descriptor.proto` declare these options.
                None if OTHER_RELEASES_OPTIONS.contains(&top_name) => continue,
                None => {
                    return invalid(format!(
                        "the option '{top_name:.100}' is unknown here: put a custom option in parentheses"
                    ));
                }
                // The option sets a subfield, so the value belongs to that field.
                Some(field_info)
                    if top_name != name && matches!(field_info.kind, Kind::Message(_)) =>
                {
                    continue;
                }
                Some(field_info) => (field_info.kind, field_info.is_repeated),
            }
        };

        if let Some(wanted) =
            value.elements().iter().find_map(|element| mismatch(scope, kind, element))
        {
            return invalid(format!("the value of the option '{name}' must be {wanted}"));
        }
        let is_single = !is_repeated && !matches!(kind, Kind::Message(_) | Kind::Unknown);
        if is_single && (value.elements().len() != 1 || !seen.insert((name, is_extension))) {
            return invalid(format!("the option '{name}' must have one value"));
        }
    }
    Ok(())
}

/// Returns a description of the values that `kind` takes, if `value` is not one of them. A `Word`
/// is a literal without quotes: a number, a boolean or the name of a constant.
fn mismatch(scope: Scope<'_>, kind: Kind, value: &Literal) -> Option<&'static str> {
    let word = if let Literal::Word(word) = value { word.as_str() } else { "" };
    let check_range = |min: i128, max: i128| {
        let number = normalize::number(word).and_then(|digits| digits.parse::<i128>().ok());
        (
            number.is_some_and(|number| (min..=max).contains(&number)),
            "a whole number in the range of its type",
        )
    };

    let (fits, wanted) = match kind {
        Kind::Scalar(Scalar::String | Scalar::Bytes) => {
            (matches!(value, Literal::Text(_) | Literal::Bytes(_)), "a string in quotes")
        }
        Kind::Scalar(Scalar::Bool) => (matches!(word, "true" | "false"), "true or false"),
        Kind::Scalar(Scalar::Float | Scalar::Double) => {
            (normalize::number(word).is_some() || word.parse::<f64>().is_ok(), "a number")
        }
        Kind::Scalar(Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32) => {
            check_range(i32::MIN.into(), i32::MAX.into())
        }
        Kind::Scalar(Scalar::Int64 | Scalar::Sint64 | Scalar::Sfixed64) => {
            check_range(i64::MIN.into(), i64::MAX.into())
        }
        Kind::Scalar(Scalar::Uint32 | Scalar::Fixed32) => check_range(0, u32::MAX.into()),
        Kind::Scalar(Scalar::Uint64 | Scalar::Fixed64) => check_range(0, u64::MAX.into()),
        Kind::Enum(id) => (scope.at(id).constant_number(word).is_some(), "a constant of its enum"),
        Kind::Message(_) => (matches!(value, Literal::Map(_)), "a message in braces"),
        Kind::Unknown => return None,
    };
    (!fits).then_some(wanted)
}
