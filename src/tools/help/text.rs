//! The help of a command, laid out for a terminal.

use std::fmt;

use super::{Opt, Program};

const COLUMNS: usize = 100;
/// The column in which descriptions begin.
const MARGIN: usize = 32;

/// Terms with their descriptions.
type Entries = Vec<(String, &'static str)>;

/// The help of a command or a sub-command. `Display` prints all of it.
#[derive(Clone, Copy, Debug)]
pub struct Help<'a> {
    /// The declaration.
    pub program: &'a Program,
    pub(crate) parent: Option<&'a Program>,
}

impl Help<'_> {
    /// The whole name, such as `vltava storage format`.
    pub fn name(&self) -> String {
        self.path().map(|program| program.name).collect::<Vec<_>>().join(" ")
    }

    fn path(&self) -> impl Iterator<Item = &Program> {
        self.parent.into_iter().chain([self.program])
    }

    /// Returns the `usage:` line, with the required options. Alternatives appear as `(--a | --b)`.
    pub fn usage(&self) -> String {
        let mut parts = Vec::new();
        for program in self.path() {
            parts.push(program.name.to_owned());
            for choices in program.requirements() {
                parts.extend(alternatives(&choices));
            }
            let mut options = program.sections.iter().flat_map(|(_, options)| *options);
            if options.any(|option| !option.is_required) {
                parts.push("[OPTIONS]".to_owned());
            }
        }

        if !self.program.commands.is_empty() {
            let commands: Vec<_> = self.program.verbs().collect();
            parts.push(format!("{{{}}} ...", commands.join(",")));
        } else if !self.program.operands.is_empty() {
            parts.push(self.program.operands.to_owned());
        }
        let indent = 9;
        wrap("usage: ", parts.iter().map(String::as_str), indent, "")
    }

    /// The examples, as a shell would take them.
    pub fn examples(&self) -> String {
        let examples = self.program.examples.iter().map(|(task, line)| {
            // An option stays in the line of its value.
            let parts = line.replace(" --", "\n--");
            format!("  # {task}\n{}", wrap("  ", parts.lines(), 6, " \\"))
        });
        examples.collect()
    }

    /// The sub-commands, the arguments, and the options by task, each list with its title.
    pub fn lists(&self) -> Vec<(&'static str, Entries)> {
        let Program { commands, arguments, forms, .. } = self.program;
        let mut commands: Entries =
            commands.iter().map(|command| (command.name.to_owned(), command.purpose)).collect();
        // A form with a word of its own, such as `cluster status`, is a sub-command to the reader.
        for form in *forms {
            if let Some(word) = form.name.split(' ').nth(2) {
                commands.push((word.to_owned(), form.purpose));
            }
        }
        let arguments = arguments.iter().map(|&(form, text)| (form.to_owned(), text)).collect();
        let entry =
            |option: &Opt| (option.with_value(&option.title().replace('/', ", ")), option.text);
        let sections = self.program.all_sections();
        let mut lists: Vec<(_, Entries)> = vec![("Commands", commands), ("Arguments", arguments)];
        lists.extend(sections.map(|(title, options)| (title, options.iter().map(entry).collect())));
        lists.retain(|(_, entries)| !entries.is_empty());
        lists
    }

    /// Formats the lists and the notes, which is all of the help after the examples.
    fn body(&self) -> String {
        let mut text = String::new();
        for (title, entries) in self.lists() {
            text += &format!("\n{title}:\n");
            for (term, description) in entries {
                let mut term = format!("  {term}");
                if term.len() + 2 > MARGIN {
                    text += &(std::mem::take(&mut term) + "\n");
                }
                text += &wrap(&format!("{term:MARGIN$}"), description.split(' '), MARGIN, "");
            }
        }
        for note in self.program.notes.lines() {
            text += &format!("\n{}", wrap("", note.split(' '), 0, ""));
        }
        text
    }
}

impl fmt::Display for Help<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let purpose = self.program.purpose;
        let usage = self.usage();
        write!(out, "{purpose}\n\n{usage}\nExamples:\n{}{}", self.examples(), self.body())?;
        if !self.program.commands.is_empty() {
            writeln!(out, "\n'{} COMMAND --help' shows the options of a command.", self.name())?;
        }
        Ok(())
    }
}

/// Formats options of which one is required, as `(--a |`, `--b |` and `--c)`. Each is a part of its
/// own, so that the line can break between them. A single option gets no parentheses.
fn alternatives(choices: &[&Opt]) -> Vec<String> {
    let mut parts = Vec::new();
    for (index, option) in choices.iter().enumerate() {
        let option = option.with_value(&format!("--{}", option.name()));
        let is_first = index == 0;
        let is_last = index + 1 == choices.len();
        parts.push(match (is_first, is_last) {
            (true, true) => option,
            (true, false) => format!("({option} |"),
            (false, false) => format!("{option} |"),
            (false, true) => format!("{option})"),
        });
    }
    parts
}

/// Joins `parts` with spaces after `start`, in lines of at most [`COLUMNS`]. Later lines are
/// indented by `indent`, and `mark` ends each line but the last.
fn wrap<'a>(
    start: &str,
    mut parts: impl Iterator<Item = &'a str>,
    indent: usize,
    mark: &str,
) -> String {
    let mut text = String::new();
    let mut line = format!("{start}{}", parts.next().unwrap_or_default());
    for part in parts {
        if line.len() + 1 + part.len() + mark.len() > COLUMNS {
            text += &format!("{line}{mark}\n");
            line = " ".repeat(indent);
        } else {
            line.push(' ');
        }
        line += part;
    }
    text + &line + "\n"
}
