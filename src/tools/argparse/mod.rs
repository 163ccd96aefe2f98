//! A parser for the tools whose command lines Kafka reads with argparse4j. Its messages are argparse4j's to the letter.
//!
//! The text that `--help` prints is the schema. The usage in its first paragraph says which options are required and
//! which exclude each other. The lines below it give the names of each option and its values.

mod justify;
mod schema;

use std::collections::BTreeMap;

use justify::justified;
use schema::{Choice, Schema, Takes};

use vltava_protocol::java;

/// A tool and its help texts.
#[derive(Debug)]
pub struct Program {
    /// The tool's name in messages.
    pub name: &'static str,
    /// The text of `--help`. Its first paragraph is the usage, which is printed with every error.
    pub help: &'static str,
    /// The tool's sub-commands with their help texts; empty if it has none.
    pub commands: &'static [(&'static str, &'static str)],
}

/// A valid command line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Parsed {
    /// The sub-command; empty for a tool without sub-commands.
    pub command: &'static str,
    /// The positional arguments.
    pub arguments: Vec<String>,
    options: BTreeMap<&'static str, Vec<String>>,
}

impl Parsed {
    /// Whether an option was given.
    pub fn has(&self, name: &str) -> bool {
        self.options.contains_key(name)
    }

    /// The last value of an option.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.options.get(name)?.last().map(String::as_str)
    }

    /// Every value of an option, in order.
    pub fn values(&self, name: &str) -> &[String] {
        self.options.get(name).map(Vec::as_slice).unwrap_or_default()
    }
}

/// The reason why a tool exits before it does its work.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// `--help` was given: print this on standard output.
    Help(&'static str),
    /// The command line is invalid.
    Wrong(Complaint),
}

impl Stop {
    /// Prints the help or the error. Returns the exit code: 0 after the help, else `misread`.
    pub fn report(self, misread: i32) -> i32 {
        match self {
            Self::Help(text) => {
                crate::say(text);
                0
            }
            Self::Wrong(wrong) => {
                crate::complain(&wrong.text());
                misread
            }
        }
    }
}

/// An error in a command line.
#[derive(Debug, PartialEq, Eq)]
pub struct Complaint {
    program: &'static str,
    usage: &'static str,
    /// The description of the error.
    pub message: String,
}

impl Complaint {
    /// The usage and the message, as most tools print them.
    pub fn text(&self) -> String {
        let message = format!("{}: error: {}", self.program, self.message);
        // Only the ports of Kafka's tools justify the error text as Kafka does; `vltava` commands do not.
        let message =
            if self.program.starts_with("vltava ") { message } else { justified(&message) };
        format!("{}\n{message}\n", self.usage)
    }
}

impl Program {
    /// Parses a command line without the program's name.
    pub fn parse(&self, args: &[String]) -> Result<Parsed, Stop> {
        let schema = Schema::of(self.help, None);
        let mut reading = Reading { schema: &schema, args: args.iter(), parsed: Parsed::default() };
        let outcome = reading.run(!self.commands.is_empty());
        let word = self.understood(outcome, self.help)?;
        let (rest, mut parsed) = (reading.args, reading.parsed);
        if !self.commands.is_empty() {
            let Some(word) = word else {
                return Err(self.wrong("too few arguments"));
            };
            let found = self.commands.iter().find(|(name, _)| *name == word);
            let Some(&(name, help)) = found else {
                let names = self.commands.iter().map(|(name, _)| format!("'{name}'"));
                let names = names.collect::<Vec<_>>().join(", ");
                return Err(self.wrong(format!("invalid choice: '{word}' (choose from {names})")));
            };
            parsed.command = name;
            let schema = Schema::of(help, Some(name));
            let mut reading = Reading { schema: &schema, args: rest, parsed };
            let outcome = reading.run(false).and_then(|_| reading.check());
            self.understood(outcome, help)?;
            parsed = reading.parsed;
        }
        let reading = Reading { schema: &schema, args: [].iter(), parsed };
        self.understood(reading.check(), self.help)?;
        Ok(reading.parsed)
    }

    fn understood<T>(
        &self,
        outcome: Result<T, Option<String>>,
        help: &'static str,
    ) -> Result<T, Stop> {
        outcome.map_err(|message| match message {
            Some(message) => Stop::Wrong(self.complaint(help, message)),
            None => Stop::Help(help),
        })
    }

    fn complaint(&self, help: &'static str, message: String) -> Complaint {
        let usage = help.split("\n\n").next().unwrap_or_default().trim_end();
        Complaint { program: self.name, usage, message }
    }

    /// An error that the tool itself found in its options.
    pub fn wrong(&self, message: impl Into<String>) -> Stop {
        Stop::Wrong(self.complaint(self.help, message.into()))
    }

    /// The value of an option as a number. `kind` is Java's name of its type.
    pub fn number<N: std::str::FromStr>(
        &self,
        parsed: &Parsed,
        name: &str,
        kind: &str,
    ) -> Result<Option<N>, Stop> {
        let Some(text) = parsed.value(name) else { return Ok(None) };
        java::parse_integer(text).map(Some).ok_or_else(|| {
            let command = self.commands.iter().find(|(command, _)| *command == parsed.command);
            let help = command.map_or(self.help, |(_, help)| help);
            let schema = Schema::of(help, command.map(|(command, _)| *command));
            let title = schema.option(name).map_or(name.to_owned(), Choice::title);
            Stop::Wrong(self.complaint(
                help,
                format!("argument {title}: could not convert '{text}' to {kind} (For input string: \"{text}\")"),
            ))
        })
    }
}

struct Reading<'a> {
    schema: &'a Schema,
    args: std::slice::Iter<'a, String>,
    parsed: Parsed,
}

/// A parse result. The error is a message, or none if `--help` was given.
type Read<T> = Result<T, Option<String>>;

impl Reading<'_> {
    /// Reads all arguments. With `commands` it stops at the sub-command and returns it.
    fn run(&mut self, commands: bool) -> Read<Option<String>> {
        while let Some(arg) = self.args.next() {
            if !is_option(arg) {
                if commands {
                    return Ok(Some(arg.clone()));
                }
                if !self.schema.takes_arguments {
                    return Err(unrecognized(arg));
                }
                self.parsed.arguments.push(arg.clone());
            } else if let Some(long) = arg.strip_prefix("--") {
                self.long(arg, long)?;
            } else {
                self.short(arg)?;
            }
        }
        Ok(None)
    }

    /// Checks that required options were given. As in argparse4j, the last one declared is reported first.
    fn check(&self) -> Read<()> {
        let missing = |option: &&Choice| option.required && !self.parsed.has(option.name());
        let declared = |own: bool| self.schema.options.iter().rev().filter(move |o| o.own == own);
        if let Some(option) = declared(true).chain(declared(false)).find(missing) {
            return Err(Some(format!("argument {} is required", option.title())));
        }
        for group in self.schema.required_groups() {
            if !group.iter().any(|option| self.parsed.has(option.name())) {
                let titles: Vec<_> = group.iter().map(|option| option.title()).collect();
                let titles = titles.join(" ");
                return Err(Some(format!("one of the arguments {titles} is required")));
            }
        }
        Ok(())
    }

    fn long(&mut self, arg: &str, long: &str) -> Read<()> {
        let (name, value) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (long, None),
        };
        let name = format!("--{name}");
        let abbreviated = self.schema.abbreviated(&name);
        match self.schema.flag(&name).or(abbreviated) {
            Some(option) if option.name() == "help" => Err(None),
            Some(option) => self.give(option, value),
            None => Err(unrecognized(arg)),
        }
    }

    fn short(&mut self, arg: &str) -> Read<()> {
        let letters = arg.trim_start_matches('-');
        for (at, letter) in letters.char_indices() {
            let Some(option) = self.schema.flag(&format!("-{letter}")) else {
                return Err(unrecognized(arg));
            };
            match option.takes {
                _ if option.name() == "help" => return Err(None),
                Takes::Nothing => self.give(option, None)?,
                _ => {
                    let rest =
                        letters.get(at + letter.len_utf8()..).filter(|rest| !rest.is_empty());
                    return self
                        .give(option, rest.map(|rest| rest.strip_prefix('=').unwrap_or(rest)));
                }
            }
        }
        Ok(())
    }

    fn give(&mut self, option: &Choice, value: Option<&str>) -> Read<()> {
        let excluded = |other: &&Choice| {
            other.group.is_some()
                && other.group == option.group
                && other.name() != option.name()
                && self.parsed.has(other.name())
        };
        if let Some(other) = self.schema.options.iter().find(excluded) {
            let (this, other) = (option.title(), other.title());
            return Err(Some(format!("argument {this}: not allowed with argument {other}")));
        }
        let values = self.parsed.options.entry(option.name()).or_default();
        match (option.takes, value) {
            (Takes::Nothing, _) => {}
            (_, Some(value)) => values.push(value.to_owned()),
            (Takes::One, None) => match next_value(&mut self.args) {
                Some(value) => values.push(value),
                None => {
                    let title = option.title();
                    return Err(Some(format!("argument {title}: expected one argument")));
                }
            },
            (Takes::Many, None) => {
                let more: Vec<_> = std::iter::from_fn(|| next_value(&mut self.args)).collect();
                if more.is_empty() {
                    let title = option.title();
                    return Err(Some(format!("argument {title}: expected 1 argument(s)")));
                }
                values.extend(more);
            }
        }
        Ok(())
    }
}

/// The next argument, unless it is the name of an option.
fn next_value(args: &mut std::slice::Iter<'_, String>) -> Option<String> {
    let next = args.as_slice().first().filter(|next| !is_option(next))?;
    args.next();
    Some(next.clone())
}

/// Whether an argument is the name of an option. A negative number is not.
fn is_option(arg: &str) -> bool {
    match arg.strip_prefix('-') {
        None | Some("") => false,
        Some(rest) => rest.parse::<f64>().is_err(),
    }
}

fn unrecognized(arg: &str) -> Option<String> {
    Some(format!("unrecognized arguments: '{arg}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOL: Program = Program {
        name: "tool",
        help: "usage: tool [-h] [--config CONFIG]\n            (--server SERVER | --controller CONTROLLER)\n            \
               {go,stop} ...\n\nA tool.\n\noptional arguments:\n  -h, --help             help\n  --config CONFIG        \
               x\n  --server SERVER, -s SERVER\n                         x\n  --controller CONTROLLER\n",
        commands: &[
            (
                "go",
                "usage: tool (--server SERVER | --controller CONTROLLER)\n            go [-h] --id ID --dir DIR \
                    [--dry-run] [--props A=B [A=B ...]]\n\noptional arguments:\n  -h, --help             help\n  \
                    --id ID, -i ID         x\n  --dir DIR              x\n  --dry-run              x\n  \
                    --props A=B [A=B ...]\n                         --id of things\n",
            ),
            (
                "stop",
                "usage: tool stop [-h]\n\noptional arguments:\n  -h, --help             help\n",
            ),
        ],
    };

    fn parse(line: &str) -> Result<Parsed, Stop> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        TOOL.parse(&args)
    }

    #[test]
    fn the_help_text_defines_the_options() {
        let parsed =
            parse("-s x --conf=y go -i -5 --dir d --props a=b c=d --dry-run").expect("sense");
        assert_eq!(
            (parsed.command, parsed.value("server"), parsed.value("config")),
            ("go", Some("x"), Some("y"))
        );
        assert_eq!(TOOL.number(&parsed, "id", "Integer"), Ok(Some(-5)));
        assert_eq!(parsed.values("props"), ["a=b", "c=d"]);
        assert!(parsed.has("dry-run"));
        assert_eq!(parse("-s x stop --help"), Err(Stop::Help(TOOL.commands[1].1)));
    }

    #[test]
    fn new_options_do_not_break_abbreviations() {
        let help = include_str!("../usage/producer-perf-test.txt");
        let schema = Schema::of(help, None);
        let name = |start| schema.abbreviated(start).map(Choice::name);
        assert_eq!(name("--record"), Some("record-size"));
        assert_eq!(name("--record-k"), Some("record-key-range"));
        assert_eq!(name("--payload"), None, "there are several");
        assert_eq!(name("--nothing"), None);
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line: &str| match parse(line) {
            Err(Stop::Wrong(complaint)) => complaint.message,
            other => panic!("{other:?}"),
        };
        assert_eq!(says("--server x"), "too few arguments");
        assert_eq!(says("stop"), "one of the arguments --server/-s --controller is required");
        assert_eq!(says("-s x wait"), "invalid choice: 'wait' (choose from 'go', 'stop')");
        assert_eq!(
            says("-s x --controller y"),
            "argument --controller: not allowed with argument --server/-s"
        );
        assert_eq!(says("-s x go"), "argument --dir is required");
        assert_eq!(says("-s x go --dir d"), "argument --id/-i is required");
        assert_eq!(says("-s x go --dir"), "argument --dir: expected one argument");
        assert_eq!(says("-s x go --props"), "argument --props: expected 1 argument(s)");
        assert_eq!(says("-s x go y"), "unrecognized arguments: 'y'");
        let parsed = parse("-s x go --dir d -i y").expect("sense");
        let Err(Stop::Wrong(complaint)) = TOOL.number::<i32>(&parsed, "id", "Integer") else {
            panic!("no number")
        };
        assert!(
            complaint.message.starts_with("argument --id/-i: could not convert 'y' to Integer")
        );
        assert!(complaint.text().contains("\n            go [-h] --id"));
    }

    #[test]
    fn our_own_commands_report_errors_in_one_line() {
        let message = "argument --wait: not allowed with argument --execute ".repeat(2);
        let complaint =
            Program { name: "vltava tool", ..TOOL }.complaint(TOOL.help, message.clone());
        assert!(complaint.text().ends_with(&format!("vltava tool: error: {message}\n")));
    }
}
