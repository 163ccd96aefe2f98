//! The parser of our own commands, and of the tools whose command lines Kafka reads with argparse4j.
//!
//! Long options may be abbreviated, short ones joined, and `--` ends them. A tool runs *under Kafka's names* if it
//! was started as one of Kafka's scripts, such as `kafka-features.sh`. Then the options of a command must
//! stand before its sub-command. A *profile* is a stored file that names a cluster and a login.

use std::collections::BTreeMap;

use crate::help::{Help, Opt, Program, Takes};
use crate::{convention, guesses, profiles};
use vltava_protocol::java;
use vltava_protocol::text::did_you_mean;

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

impl profiles::Line for Parsed {
    fn get(&self, name: &str) -> Option<Vec<&str>> {
        Some(self.options.get(name)?.iter().map(String::as_str).collect())
    }

    fn add(&mut self, name: &'static str, value: String) {
        self.options.entry(name).or_default().push(value);
    }
}

/// The reason why a tool exits before it does its work.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// `--help` was given: print this on standard output.
    Help(String),
    /// The command line is invalid.
    Wrong(Complaint),
}

impl Stop {
    /// Prints the help or the error. Returns the exit code: 0 after the help, else `misread`.
    pub fn report(self, misread: i32) -> i32 {
        match self {
            Self::Help(text) => {
                crate::say(&text);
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
    /// The line that leads to the help; empty if the message has the remedy.
    hint: String,
    /// The description of the error.
    pub message: String,
}

impl Complaint {
    /// The lines to print.
    pub fn text(&self) -> String {
        format!("{}: error: {}\n{}", self.program, self.message, self.hint)
    }
}

impl Help<'_> {
    /// Returns the error `message` with a hint at this command's help. Without a message, returns
    /// the help itself.
    fn stop(&self, message: Option<String>) -> Stop {
        let program = self.parent.unwrap_or(self.program).name;
        match message {
            Some(message) => {
                let hint = format!("'{} --help' has examples.\n", self.name());
                Stop::Wrong(Complaint { program, hint, message })
            }
            None => Stop::Help(self.to_string()),
        }
    }
}

impl Program {
    /// Parses a command line without the program's name, fills in the cluster from a profile, and checks
    /// that the required options are there. The error is also the way in which `--help` is returned.
    pub fn parse(&self, args: &[String]) -> Result<Parsed, Stop> {
        let mut parser = Parser {
            program: self,
            parent: None,
            latest_option: None,
            has_options_ended: false,
            args: args.iter(),
            parsed: Parsed::default(),
        };
        // This stops at the first word that is no option, if the program has sub-commands.
        let word = parser.run().map_err(|why| self.help().stop(why))?;

        if !self.commands.is_empty() {
            let names = Vec::from_iter(self.verbs());
            let choose = format!("Choose one of {}.", names.join(", "));
            let word =
                word.ok_or_else(|| self.wrong(format!("The command is missing. {choose}")))?;
            let Some(help) = self.command(&word) else {
                let meant = did_you_mean(&word, names);
                return Err(self.wrong(format!("There is no command '{word}'.{meant} {choose}")));
            };

            // Parse the rest of the line as the sub-command's. With a `parent`, the options of the
            // command itself are accepted there too.
            parser.parsed.command = help.program.name;
            parser.program = help.program;
            parser.parent = if convention::is_kafkas() { None } else { Some(self) };
            parser.latest_option = None;
            parser.run().map_err(|why| help.stop(why))?;
            self.apply_profile(help.program, &mut parser.parsed)?;
            parser.check().map_err(|why| help.stop(why))?;

            // The command has its own required options, which are checked below.
            parser.program = self;
        }

        self.apply_profile(self, &mut parser.parsed)?;
        parser.check().map_err(|why| self.help().stop(why))?;
        Ok(parser.parsed)
    }

    /// Fills in the cluster from a profile, if `part` takes the address of a cluster. `part` is this
    /// command or its sub-command.
    fn apply_profile(&self, part: &Self, parsed: &mut Parsed) -> Result<(), Stop> {
        let argument = parsed.arguments.first().cloned();
        let verb = argument.as_deref().unwrap_or(parsed.command);
        profiles::complete(part, verb, parsed).map(drop).map_err(|message| {
            Stop::Wrong(Complaint { program: self.name, hint: String::new(), message })
        })
    }

    fn command(&self, name: &str) -> Option<Help<'_>> {
        self.helps().find(|help| help.parent.is_some() && help.program.name == name)
    }

    /// The option whose long name begins with `start`; none if that could be several.
    fn abbreviated(&self, start: &str) -> Option<&'static Opt> {
        let mut candidates: Vec<_> = self
            .all_options()
            .filter(|option| option.flags().any(|flag| flag.starts_with(start)))
            .collect();
        if candidates.len() > 1 {
            // A newer option must not make an abbreviation ambiguous that scripts already use.
            candidates.retain(|option| !option.is_newer);
        }
        if candidates.len() == 1 { candidates.pop() } else { None }
    }

    /// An error that the tool itself found in its options.
    pub fn wrong(&self, message: impl Into<String>) -> Stop {
        self.help().stop(Some(message.into()))
    }

    /// The value of an option as a number.
    pub fn number<N: std::str::FromStr>(
        &self,
        parsed: &Parsed,
        name: &str,
    ) -> Result<Option<N>, Stop> {
        let Some(text) = parsed.value(name) else { return Ok(None) };
        java::parse_integer(text).map(Some).ok_or_else(|| {
            let help = self.command(parsed.command).unwrap_or(self.help());
            let title = help.program.option(name).map_or(name.to_owned(), Opt::title);
            help.stop(Some(format!("{title} needs a whole number in its range, not '{text}'.")))
        })
    }
}

/// The state of parsing one command line.
struct Parser<'a> {
    program: &'a Program,
    /// The command whose options may also follow its sub-command `program`.
    parent: Option<&'a Program>,
    /// The name of the latest option, which the error about a stray word mentions.
    latest_option: Option<&'static str>,
    /// Whether `--` has been read, after which a word that begins with a dash is an argument too.
    has_options_ended: bool,
    args: std::slice::Iter<'a, String>,
    parsed: Parsed,
}

/// A parse result. The error is a message, or none if `--help` was given.
type ParseResult<T> = Result<T, Option<String>>;

impl Parser<'_> {
    /// Reads all arguments. It stops at a sub-command, and returns it.
    fn run(&mut self) -> ParseResult<Option<String>> {
        while let Some(arg) = self.args.next() {
            if arg == "--" && !self.has_options_ended {
                self.has_options_ended = true;
            } else if self.has_options_ended || !is_option(arg) {
                if !self.program.commands.is_empty() {
                    return Ok(Some(arg.clone()));
                }
                self.operand(arg)?;
            } else if let Some(json) = guesses::json(self.program, arg, &mut self.args) {
                self.add_option(json, None)?;
            } else if let Some(option) = self.guessed(arg) {
                self.add_option(option, arg.split_once('=').map(|(_, value)| value))?;
            } else if let Some(long) = arg.strip_prefix("--") {
                self.long(long)?;
            } else {
                self.short(arg)?;
            }
        }
        Ok(None)
    }

    /// Takes a word that is no option: as a positional argument, or else as the name of an action.
    fn operand(&mut self, word: &str) -> ParseResult<()> {
        if !self.program.operands.is_empty() {
            self.parsed.arguments.push(word.to_owned());
            return Ok(());
        }
        match guesses::action(self.program, word, |name| self.parsed.has(name)) {
            Some(action) => self.add_option(action, None),
            None => Err(Some(format!("{}.", guesses::stray(word, self.latest_option)))),
        }
    }

    /// Returns the option that `arg` probably means, if the command itself does not know that
    /// spelling. Nothing is guessed under Kafka's names.
    fn guessed(&self, arg: &str) -> Option<&'static Opt> {
        if convention::is_kafkas() {
            return None;
        }
        let flag = arg.split('=').next()?;
        if self.program.flag(flag).or_else(|| self.program.abbreviated(flag)).is_some() {
            return None;
        }

        let guess = [self.program].into_iter().chain(self.parent).find_map(|program| {
            // With one dash, `-bootstrap-server` would be `-b ootstrap-server`.
            let long = program.flag(flag).or_else(|| program.flag(&format!("-{flag}")));
            long.or_else(|| guesses::letter(program, flag))
        });
        guess.filter(|option| option.name() != "help")
    }

    /// Checks that required options were given. As in argparse4j, the last one declared is reported first.
    fn check(&self) -> ParseResult<()> {
        if profiles::lacks_cluster(self.program, &self.parsed) {
            return Err(Some(profiles::NO_CLUSTER.to_owned()));
        }

        let mut missing = self.program.requirements();
        missing.retain(|choices| !choices.iter().any(|option| self.parsed.has(option.name())));
        if let Some(alone) = missing.iter().rfind(|choices| choices.len() == 1) {
            return Err(Some(format!("argument {} is required", alone[0].title())));
        }
        let Some(group) = missing.first() else { return Ok(()) };
        let titles: Vec<_> = group.iter().map(|option| option.title()).collect();
        Err(Some(format!("one of the arguments {} is required", titles.join(" "))))
    }

    /// Parses `--name` or `--name=value`. `long` lacks the dashes.
    fn long(&mut self, long: &str) -> ParseResult<()> {
        let (name, value) = match long.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (long, None),
        };
        let name = format!("--{name}");
        let abbreviated = self.program.abbreviated(&name);
        match self.program.flag(&name).or(abbreviated) {
            Some(option) if option.name() == "help" => Err(None),
            Some(option) => self.add_option(option, value),
            None => Err(Some(self.program.unknown_option(&name))),
        }
    }

    /// Parses joined short options. The first that takes a value gets the rest of the word.
    fn short(&mut self, arg: &str) -> ParseResult<()> {
        let letters = arg.trim_start_matches('-');
        for (index, letter) in letters.char_indices() {
            let Some(option) = self.program.flag(&format!("-{letter}")) else {
                let mut why = self.program.unknown_option(arg);
                if !self.program.operands.is_empty() {
                    why += " If it is a name, give it last, after --.";
                }
                return Err(Some(why));
            };
            match option.takes() {
                _ if option.name() == "help" => return Err(None),
                Takes::Nothing => self.add_option(option, None)?,
                _ => {
                    let rest =
                        letters.get(index + letter.len_utf8()..).filter(|rest| !rest.is_empty());
                    return self.add_option(
                        option,
                        rest.map(|rest| rest.strip_prefix('=').unwrap_or(rest)),
                    );
                }
            }
        }
        Ok(())
    }

    /// Records that `option` was given. `value` is what was attached to it, as in `--name=value`;
    /// without that, an option that takes values gets them from the following arguments.
    ///
    /// An error is `Some` message, because `None` is how this parser reports `--help`.
    fn add_option(&mut self, option: &Opt, value: Option<&str>) -> ParseResult<()> {
        // The options of one group exclude each other.
        let programs = [self.program].into_iter().chain(self.parent);
        let conflicting = programs.flat_map(Program::all_options).find(|other| {
            other.group.is_some()
                && other.group == option.group
                && other.name() != option.name()
                && self.parsed.has(other.name())
        });
        if let Some(other) = conflicting {
            let this = option.title();
            let other = other.title();
            return Err(Some(format!("argument {this}: not allowed with argument {other}")));
        }

        // Remember the option for the error about a stray word after it.
        self.latest_option = Some(option.name());
        let values = self.parsed.options.entry(option.name()).or_default();

        match (option.takes(), value) {
            (Takes::Nothing, value) => guesses::check_switch(option, value)?,
            (_, Some(value)) => values.push(value.to_owned()),
            (Takes::One | Takes::Perhaps, None) => match next_value(&mut self.args) {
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

        // Convert units and add default ports. Of several values, only the last is converted.
        if let Some(last) = values.pop() {
            values.push(guesses::value(option, last));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::commands::measuring::PRODUCER_PERF_TEST;
    use crate::help::opt;

    const GO: Program = Program::new("go", "").options(&[(
        "",
        &[
            opt("--id -i ID", "").required(),
            opt("--dir DIR", "").required(),
            opt("--dry-run", ""),
            opt("--props A=B...", ""),
        ],
    )]);
    const TOOL: Program = Program::new("vltava tool", "")
        .options(&[(
            "",
            &[
                opt("--config FILE", ""),
                opt("--server -s HOST", "").one_of("address"),
                opt("--controller HOST", "").one_of("address"),
            ],
        )])
        .commands(&[GO, Program::new("stop", "Stops.")]);

    fn parse(line: &str) -> Result<Parsed, Stop> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        TOOL.parse(&args)
    }

    #[test]
    fn the_declaration_defines_the_options() {
        let parsed =
            parse("-s x --conf=y go -i -5 --dir d --props a=b c=d --dry-run").expect("sense");
        assert_eq!(
            (parsed.command, parsed.value("server"), parsed.value("config")),
            ("go", Some("x"), Some("y"))
        );
        assert_eq!(TOOL.number(&parsed, "id"), Ok(Some(-5)));
        assert_eq!(parsed.values("props"), ["a=b", "c=d"]);
        assert!(parsed.has("dry-run"));
        assert!(
            matches!(parse("-s x stop --help"), Err(Stop::Help(text)) if text.starts_with("Stops."))
        );
    }

    #[test]
    fn two_dashes_end_the_options() {
        let args = ["-b", "h:1", "--seconds", "2m", "group", "--", "-billing", "--json", "--"];
        let parsed = crate::help::commands::cluster::WHY.parse(&args.map(str::to_owned));
        let parsed = parsed.expect("sense");
        assert_eq!(parsed.arguments, ["group", "-billing", "--json", "--"]);
        assert_eq!((parsed.has("json"), parsed.value("seconds")), (false, Some("120")));
    }

    #[test]
    fn new_options_do_not_break_abbreviations() {
        let name = |start| PRODUCER_PERF_TEST.abbreviated(start).map(Opt::name);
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
        assert_eq!(says("--server x"), "The command is missing. Choose one of go, stop.");
        assert_eq!(says("stop"), "one of the arguments --server/-s --controller is required");
        assert_eq!(says("-s x wait"), "There is no command 'wait'. Choose one of go, stop.");
        assert_eq!(
            says("-s x --controller y"),
            "argument --controller: not allowed with argument --server/-s"
        );
        assert_eq!(says("-s x go"), "argument --dir is required");
        assert_eq!(says("-s x go --dir d"), "argument --id/-i is required");
        assert_eq!(says("-s x go --dir"), "argument --dir: expected one argument");
        assert_eq!(says("-s x go --props"), "argument --props: expected 1 argument(s)");
        assert_eq!(says("-s x go y"), "'y' follows no option.");
        let parsed = parse("-s x go --dir d -i y").expect("sense");
        let Err(Stop::Wrong(complaint)) = TOOL.number::<i32>(&parsed, "id") else {
            panic!("no number")
        };
        assert_eq!(complaint.message, "--id/-i needs a whole number in its range, not 'y'.");
        assert!(complaint.text().ends_with(" go --help' has examples.\n"));
    }

    #[test]
    fn errors_are_reported_in_one_line() {
        let message = "argument --wait: not allowed with argument --execute ".repeat(2);
        let Stop::Wrong(complaint) = TOOL.wrong(&message) else { panic!("no error") };
        assert!(complaint.text().starts_with(&format!("vltava tool: error: {message}\n")));
    }
}
