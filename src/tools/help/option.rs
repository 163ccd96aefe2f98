//! The declaration of one option.

/// The number of values of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// None: the option is a switch.
    Nothing,
    /// Exactly one.
    One,
    /// One or none.
    Perhaps,
    /// One or more.
    Many,
}

/// An option of a command.
#[derive(Clone, Copy, Debug)]
pub struct Opt {
    form: &'static str,
    pub(super) text: &'static str,
    /// Whether this option must be given, or one of its group.
    pub(crate) is_required: bool,
    /// The name of a group of options that exclude each other.
    pub(crate) group: Option<&'static str>,
    pub(crate) is_newer: bool,
    /// The property of a profile that stands for this option, if the option has no `-b`.
    pub(super) in_profile: Option<&'static str>,
    pub(crate) ignores_variables: bool,
    /// Whether the value is a file of client properties, although the option's name does not say so.
    pub(crate) is_client_file: bool,
}

/// Declares an option. `form` has its names and then its value: `--json`, `--config -c FILE`, `--state [STATES]` if
/// the value may be left out, `--set K=V...` for several.
pub const fn opt(form: &'static str, text: &'static str) -> Opt {
    Opt {
        form,
        text,
        is_required: false,
        group: None,
        is_newer: false,
        in_profile: None,
        ignores_variables: false,
        is_client_file: false,
    }
}

impl Opt {
    /// The option must be given.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// The options of `group` exclude each other.
    pub const fn at_most_one(self, group: &'static str) -> Self {
        Self { group: Some(group), ..self }
    }

    /// Exactly one option of `group` must be given.
    pub(crate) const fn one_of(self, group: &'static str) -> Self {
        self.at_most_one(group).required()
    }

    /// Marks an option that was added after another with the same beginning. The older option keeps
    /// its abbreviations.
    pub(crate) const fn newer(self) -> Self {
        Self { is_newer: true, ..self }
    }

    /// A profile gives this address as its property `key`.
    pub(crate) const fn in_profile(self, key: &'static str) -> Self {
        Self { in_profile: Some(key), ..self }
    }

    /// Marks an address without which the command does something else. Only the command line may
    /// then name a cluster, not a variable.
    pub const fn ignores_variables(self) -> Self {
        Self { ignores_variables: true, ..self }
    }

    /// Marks a file of client properties, which takes the place of a profile's.
    pub(crate) const fn client_file(self) -> Self {
        Self { is_client_file: true, ..self }
    }

    /// The same option in another form.
    pub(crate) const fn written(self, form: &'static str) -> Self {
        Self { form, ..self }
    }

    /// The option's names, dashes included.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> {
        self.form.split(' ').take_while(|word| word.starts_with('-'))
    }

    /// The option's long name, without dashes.
    pub(crate) fn name(&self) -> &'static str {
        self.flags().find_map(|flag| flag.strip_prefix("--")).unwrap_or_default()
    }

    /// The option's names in an error message.
    pub(crate) fn title(&self) -> String {
        self.flags().collect::<Vec<_>>().join("/")
    }

    pub(crate) fn value(&self) -> Option<&'static str> {
        self.form.split(' ').find(|word| !word.starts_with('-'))
    }

    /// `names`, followed by the placeholder of the value.
    pub(super) fn with_value(&self, names: &str) -> String {
        self.value().map_or_else(|| names.to_owned(), |value| format!("{names} {value}"))
    }

    /// How many values follow the option.
    pub fn takes(&self) -> Takes {
        match self.value() {
            None => Takes::Nothing,
            Some(value) if value.starts_with('[') => Takes::Perhaps,
            Some(value) if value.ends_with("...") => Takes::Many,
            Some(_) => Takes::One,
        }
    }
}
