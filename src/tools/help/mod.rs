//! The declaration of a command. Both parsers, the help, the manual pages and the completions are made from it.

#[rustfmt::skip]
pub mod commands;
mod option;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeSet;

use crate::profiles::BROKERS;
pub use commands::ALL;
pub use option::Takes;
pub use option::{Opt, opt};
pub use text::Help;
use vltava_protocol::text::did_you_mean;

/// The options for one task, under a title.
pub type Section = (&'static str, &'static [Opt]);
type Pairs = &'static [(&'static str, &'static str)];

/// The options that every command has, for each of the two parsers.
const GENERAL: Section = ("General", &[opt("--help -h", "Print this help.")]);
const GENERAL_JOPTSIMPLE: Section = (
    "General",
    &[
        opt("--help", "Print this help."),
        opt("--version", "Print the release of Kafka that this tool follows."),
    ],
);

/// The option of every command that has an address.
const PROFILE: Section = (
    "Profile",
    &[opt(
        "--profile NAME",
        "Read the address, the login and the schema registry from \
         ~/.config/vltava/profiles/NAME.properties. Other options override the profile. A command \
         that names no cluster uses VLTAVA_PROFILE, VLTAVA_BOOTSTRAP_SERVER, 'vltava profiles use' \
         or a running 'vltava dev'.",
    )
    .newer()],
);

/// Options of old tutorials and of other tools, with those that do their job here.
const SUCCESSORS: [(&str, &str); 11] = [
    ("--zookeeper", "--bootstrap-server"),
    ("--authorizer-properties", "--bootstrap-server"),
    ("--broker-list", "--bootstrap-server"),
    ("--brokers", "--bootstrap-server"),
    ("--new-consumer", "--bootstrap-server"),
    ("--bootstrap-server", "--broker-list"),
    ("--whitelist", "--include"),
    ("--replicas", "--replication-factor"),
    ("--t", "--topic"),
    ("--g", "--group"),
    ("--tail", "--last"),
];

/// A command or a sub-command.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// `vltava topics`, or the one word of a sub-command.
    pub name: &'static str,
    /// Its job, in one line.
    pub purpose: &'static str,
    /// Tasks, each with its whole command line.
    pub examples: Pairs,
    /// The paragraphs after the options, one in each line.
    pub notes: &'static str,
    /// The positional arguments as the usage shows them; empty if it takes none.
    pub(crate) operands: &'static str,
    pub(crate) commands: &'static [Self],
    arguments: Pairs,
    sections: &'static [Section],
    forms: &'static [Self],
    aliases: &'static [&'static str],
    is_joptsimple: bool,
}

impl Program {
    /// A command without options of its own.
    pub const fn new(name: &'static str, purpose: &'static str) -> Self {
        Self {
            name,
            purpose,
            examples: &[],
            notes: "",
            operands: "",
            commands: &[],
            arguments: &[],
            sections: &[],
            forms: &[],
            aliases: &[],
            is_joptsimple: false,
        }
    }

    /// The command is parsed by `options.rs`. It checks required options and groups itself, in Kafka's order.
    const fn joptsimple(self) -> Self {
        Self { is_joptsimple: true, ..self }
    }

    /// Sets the examples.
    pub const fn examples(self, examples: Pairs) -> Self {
        Self { examples, ..self }
    }

    /// Allows positional arguments, and explains them.
    pub const fn arguments(self, operands: &'static str, arguments: Pairs) -> Self {
        Self { operands, arguments, ..self }
    }

    /// Sets the options.
    pub const fn options(self, sections: &'static [Section]) -> Self {
        Self { sections, ..self }
    }

    /// Sets the sub-commands, one of which must follow the options.
    pub const fn commands(self, commands: &'static [Self]) -> Self {
        Self { commands, ..self }
    }

    /// Names the commands that begin with the same word, and are parsed apart.
    const fn forms(self, forms: &'static [Self]) -> Self {
        Self { forms, ..self }
    }

    /// Names other commands with the same options.
    pub const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    /// Sets the notes.
    pub const fn notes(self, notes: &'static str) -> Self {
        Self { notes, ..self }
    }

    /// The words after `vltava` that run the command.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.name.split(' ').nth(1).into_iter().chain(self.aliases.iter().copied())
    }

    /// The command's own help.
    pub const fn help(&self) -> Help<'_> {
        Help { program: self, parent: None }
    }

    /// Its own help, and then those of its sub-commands and other forms.
    pub fn helps(&self) -> impl Iterator<Item = Help<'_>> {
        let commands = self.commands.iter().map(|program| Help { program, parent: Some(self) });
        [self.help()].into_iter().chain(commands).chain(self.forms.iter().map(Self::help))
    }

    /// The fixed words that may follow the command: sub-commands, and arguments in lower case.
    pub fn verbs(&self) -> impl Iterator<Item = &'static str> {
        let arguments = self.arguments.iter().filter_map(|(form, _)| form.split(' ').next());
        let forms = self.forms.iter().filter_map(|form| form.name.split(' ').nth(2));
        let words = self.commands.iter().map(|command| command.name).chain(forms).chain(arguments);
        words.filter(|word| word.starts_with(char::is_lowercase))
    }

    /// The long options of the command and of all its sub-commands.
    pub fn long_flags(&self) -> BTreeSet<&'static str> {
        let options = self.helps().flat_map(|help| help.program.all_options());
        options.flat_map(Opt::flags).filter(|flag| flag.starts_with("--")).collect()
    }

    fn all_sections(&self) -> impl Iterator<Item = Section> {
        let general = if self.is_joptsimple { GENERAL_JOPTSIMPLE } else { GENERAL };
        let profile = if self.address().is_some() { Some(PROFILE) } else { None };
        self.sections.iter().copied().chain(profile).chain([general])
    }

    /// The option with the address that the command connects to, and the property of a profile that stands for it.
    pub(crate) fn address(&self) -> Option<(&'static Opt, &'static str)> {
        self.sections.iter().flat_map(|(_, options)| *options).find_map(|option| {
            let brokers = option.flags().any(|flag| flag == "-b").then_some(BROKERS);
            Some((option, option.in_profile.or(brokers)?))
        })
    }

    /// The error for an option that the command does not have, with the one that may be meant.
    pub fn unknown_option(&self, typed: &str) -> String {
        let typed = typed.split(['=', ' ']).next().unwrap_or(typed);
        let long = format!("--{}", typed.trim_start_matches('-'));
        let successor =
            SUCCESSORS.iter().find(|(old, new)| *old == long && self.flag(new).is_some());
        let meant = match successor {
            Some((_, new)) => format!(" Use {new} instead."),
            None => did_you_mean(&long, self.all_options().flat_map(Opt::flags)),
        };

        // Of an unknown short option show only the letter, since a password may be joined to it.
        let is_letter = meant.is_empty() && !typed.starts_with("--");
        let typed = if is_letter { typed.get(..2).unwrap_or(typed) } else { typed };
        format!("There is no option {typed}.{meant}")
    }

    /// Looks up an option by one of its names, with dashes.
    pub(crate) fn flag(&self, flag: &str) -> Option<&'static Opt> {
        self.all_options().find(|option| option.flags().any(|known| known == flag))
    }

    pub(crate) fn all_options(&self) -> impl Iterator<Item = &'static Opt> {
        self.all_sections().flat_map(|(_, options)| options)
    }

    /// Looks up an option by its long name, without dashes.
    pub fn option(&self, name: &str) -> Option<&'static Opt> {
        self.all_options().find(|option| option.name() == name)
    }

    /// Lists what a command line must have. Each entry is either one required option, or a group
    /// of options of which one is required.
    pub(crate) fn requirements(&self) -> Vec<Vec<&'static Opt>> {
        let mut requirements: Vec<Vec<&Opt>> = Vec::new();
        for option in self.all_options().filter(|option| option.is_required) {
            match requirements
                .iter_mut()
                .find(|choices| option.group.is_some() && choices[0].group == option.group)
            {
                Some(group) => group.push(option),
                None => requirements.push(vec![option]),
            }
        }
        requirements
    }
}
