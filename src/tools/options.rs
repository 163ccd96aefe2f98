//! The parser of the tools whose command lines Kafka reads with joptsimple.
//!
//! Options may begin with one dash or two, cannot be abbreviated, and take `=value` as well as `value`.
//! A *stray* is a word that belongs to no option. `convention::is_kafkas` says that the tool was started
//! as one of Kafka's scripts, and must then behave exactly like it.

use crate::help::{Program, Takes};
use crate::tool::Properties;
use crate::{convention, guesses, output, profiles};
use vltava_protocol::java;

pub use crate::exception::Exception;

/// The reason why a tool exits before it does its work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Print this message about the command line on stderr, and fail.
    Usage(String),
    /// Print this error in a profile on stderr, and fail.
    Profile(String),
    /// Print the help.
    Help,
    /// The command line is empty: print the help, and fail.
    Empty,
    /// Print the version.
    Version,
    /// Report this exception.
    Throw(Exception),
}

impl From<Exception> for Stop {
    fn from(exception: Exception) -> Self {
        Self::Throw(exception)
    }
}

/// The parser of one tool.
pub struct Usage {
    pub(crate) program: &'static Program,
}

impl Usage {
    /// The parser for the options that `program` declares.
    pub const fn new(program: &'static Program) -> Self {
        Self { program }
    }

    /// As [`Usage::parse`], but an empty command line prints the help too.
    pub fn parse_some(&self, args: &[String]) -> Result<Given, Stop> {
        match args {
            [] => Err(Stop::Empty),
            args => self.parse(args),
        }
    }

    /// Parses a command line. `--help` and `--version` are errors that say what to print.
    pub fn parse(&self, args: &[String]) -> Result<Given, Stop> {
        let mut given = self.read(args)?;
        if given.has("help") {
            return Err(Stop::Help);
        }
        if given.has("version") {
            return Err(Stop::Version);
        }
        if given.has("json") {
            convention::choose_ours();
        }

        given.is_readdressed = given.has("profile") && given.has("bootstrap-server");
        given.registry = profiles::complete(self.program, "", &mut given).map_err(Stop::Profile)?;
        // The one action that needs no cluster.
        if profiles::lacks_cluster(self.program, &given) && !given.has("validate-regex") {
            return Err(Stop::Profile(profiles::NO_CLUSTER.to_owned()));
        }
        Ok(given)
    }

    /// Collects the options of a command line, and then deals with the words that belong to none.
    fn read(&self, args: &[String]) -> Result<Given, Stop> {
        let mut given = Given::default();
        let mut args = args.iter();
        let mut strays = Vec::new();
        while let Some(arg) = args.next() {
            // A stray is kept with the option before it, for the message about it.
            let previous_option = given.options.last().map(|(name, _)| *name);
            // `--` ends the options. The words after it are ignored in one of Kafka's scripts, and
            // otherwise count as strays.
            if arg == "--" {
                if !convention::is_kafkas() {
                    for word in args {
                        strays.push((word.as_str(), previous_option));
                    }
                }
                break;
            }

            // `-o json` and similar spellings mean `--json`.
            if let Some(json) = guesses::json(self.program, arg, &mut args) {
                given.options.push((json.name(), None));
                continue;
            }
            let Some(option) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
                strays.push((arg.as_str(), previous_option));
                continue;
            };

            let (name, value) = match option.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (option, None),
            };
            // The name is that of a long option, a declared letter, or a letter that is guessed.
            let letter = format!("-{name}");
            let option = self
                .program
                .option(name)
                .or_else(|| self.program.flag(&letter))
                .or_else(|| guesses::letter(self.program, &letter));
            let Some(option) = option else {
                return Err(Stop::Usage(self.program.unknown_option(arg)));
            };

            let value = match option.takes() {
                Takes::Nothing => {
                    guesses::check_switch(option, value.as_deref()).map_err(Stop::Usage)?;
                    None
                }
                Takes::One | Takes::Many => Some(
                    value
                        .or_else(|| args.next().cloned())
                        .ok_or_else(|| Stop::Usage(format!("--{name} needs a value.")))?,
                ),
                Takes::Perhaps => {
                    // The value is optional: the next argument is taken unless it looks like an
                    // option. A negative number is a value.
                    let is_next_a_value = args
                        .as_slice()
                        .first()
                        .is_some_and(|next| !next.starts_with('-') || next.parse::<i64>().is_ok());
                    if value.is_none() && is_next_a_value { args.next().cloned() } else { value }
                }
            };
            // Convert units, and add default ports.
            let converted = value.map(|text| guesses::value(option, text));
            given.options.push((option.name(), converted));
        }

        if !given.has("help") {
            self.interpret_strays(&strays, &mut given).map_err(Stop::Usage)?;
        }
        Ok(given)
    }

    /// Takes an action and its subject, as in `topics describe orders`, from the words that no
    /// option has taken. Each of `words` comes with the option that stood before it.
    ///
    /// Kafka ignores such words. Here the remaining words are ignored, with a warning, only where
    /// that cannot change what the command acts on.
    fn interpret_strays(
        &self,
        mut words: &[(&str, Option<&str>)],
        given: &mut Given,
    ) -> Result<(), String> {
        let has_dash = words.iter().any(|(word, _)| word.starts_with(['–', '—', '−']));
        if has_dash && !convention::is_kafkas() {
            return Err(
                "An option begins with a typographic dash: type -- in its place.".to_owned()
            );
        }

        let action = match words.first() {
            Some((word, _)) => guesses::action(self.program, word, |name| given.has(name)),
            None => None,
        };
        if let Some(action) = action {
            given.options.push((action.name(), None));
            words = &words[1..];
        }

        // A single word that is left may be the topic or group to act on.
        if let [(word, _)] = words
            && let Some(name) = guesses::subject(self.program, word, |name| given.has(name))
        {
            given.options.push((name, Some((*word).to_owned())));
            return Ok(());
        }

        for (word, after) in words {
            let stray = guesses::stray(word, *after);
            if profiles::may_name_cluster(self.program, given, word) {
                return Err(format!(
                    "{stray}. If it is the cluster, put -b or --profile before it."
                ));
            }
            // Kafka's tools accept no action as a plain word. So no script for them has such a line,
            // and its strays can be refused instead of ignored.
            if action.is_some() {
                return Err(format!("{stray}."));
            }
            output::remark(&format!("{stray}, and is ignored. A value with spaces needs quotes."));
        }
        Ok(())
    }
}

/// A command line: options in order, with their arguments.
#[derive(Clone, Debug, Default)]
pub struct Given {
    options: Vec<(&'static str, Option<String>)>,
    /// The profile's properties for the registry; none without a profile.
    pub(crate) registry: Option<Properties>,
    /// Whether the line has replaced the brokers of its profile.
    pub(crate) is_readdressed: bool,
}

impl profiles::Line for Given {
    fn get(&self, name: &str) -> Option<Vec<&str>> {
        self.has(name).then(|| self.values(name))
    }

    fn add(&mut self, name: &'static str, value: String) {
        self.options.push((name, Some(value)));
    }
}

impl Given {
    /// Whether the command line has this option, which is named without its dashes.
    pub fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(given, _)| *given == name)
    }

    /// The value of an option. It is an error if the option was given twice.
    pub fn value(&self, name: &str) -> Result<Option<&str>, Exception> {
        let values = self.values(name);
        if values.len() > 1 {
            return Err(Exception::plain(format!("--{name} is given twice.")));
        }
        Ok(values.first().copied())
    }

    /// Every value of an option, in order.
    pub fn values(&self, name: &str) -> Vec<&str> {
        let with_name = self.options.iter().filter(|(given, _)| *given == name);
        with_name.filter_map(|(_, value)| value.as_deref()).collect()
    }

    /// The given options among `names`, in the order of the command line, with their values.
    pub fn in_order(&self, names: &[&str]) -> impl Iterator<Item = (&str, Option<&str>)> {
        let named = self.options.iter().filter(move |(given, _)| names.contains(given));
        named.map(|(given, value)| (*given, value.as_deref()))
    }

    /// The value of an option as a number.
    pub fn number<N: std::str::FromStr>(&self, name: &str) -> Result<Option<N>, Exception> {
        let Some(text) = self.value(name)? else { return Ok(None) };
        java::parse_integer(text).map(Some).ok_or_else(|| {
            Exception::plain(format!("--{name} needs a whole number, not '{text}'."))
        })
    }

    /// The only one of `actions` that was given. `listed` is how the tool's error lists them.
    pub fn action<'a>(&self, actions: &[&'a str], listed: &str) -> Result<&'a str, Stop> {
        let mut given = actions.iter().filter(|action| self.has(action));
        match (given.next(), given.next()) {
            (Some(action), None) => Ok(action),
            _ => Err(Stop::Usage(format!("Command must include exactly one action: {listed}"))),
        }
    }

    /// Fails for the first of `names` that was not given.
    pub fn require(&self, names: &[&str]) -> Result<(), Stop> {
        match names.iter().find(|name| !self.has(name)) {
            Some(missing) => Err(Stop::Usage(format!("--{missing} is missing."))),
            None => Ok(()),
        }
    }

    /// Fails unless exactly one of two options was given.
    pub fn require_either(&self, [first, second]: [&str; 2]) -> Result<(), Stop> {
        if self.has(first) != self.has(second) {
            return Ok(());
        }
        let why = format!("Give either --{first} or --{second}");
        Err(Stop::Usage(why))
    }

    /// Fails if a deprecated option was given together with its replacement. The pairs are the old option and the new.
    pub fn replaced(&self, pairs: &[(&str, &str)]) -> Result<(), Stop> {
        match pairs.iter().find(|(old, new)| self.has(old) && self.has(new)) {
            Some((old, new)) => Err(Stop::Usage(format!(
                "Options --{new} and --{old} cannot be specified together."
            ))),
            None => Ok(()),
        }
    }

    /// Fails if two of `names` were given.
    pub fn exclude_each_other(&self, names: &[&str]) -> Result<(), Stop> {
        names.iter().try_for_each(|name| {
            let others: Vec<_> = names.iter().copied().filter(|other| other != name).collect();
            self.exclude(name, &others)
        })
    }

    /// Fails for the first of `others` that was given together with `name`.
    pub fn exclude(&self, name: &str, others: &[&str]) -> Result<(), Stop> {
        match others.iter().find(|other| self.has(name) && self.has(other)) {
            Some(other) => Err(Stop::Usage(format!("--{name} cannot be used with --{other}."))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::opt;

    const USAGE: Usage = Usage::new(&Program::new("vltava tool", "").options(&[(
        "",
        &[
            opt("--must WORD", "").required(),
            opt("--count N", ""),
            opt("--flag", ""),
            opt("--text TEXT", ""),
            opt("--perhaps [TEXT]", ""),
        ],
    )]));

    fn parse(line: &str) -> Result<Given, Stop> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        USAGE.parse(&args)
    }

    #[test]
    fn the_declaration_defines_the_options() {
        let given =
            parse("--flag --count 3 --text -x --perhaps --count=4").expect("it can be read");
        assert!(given.has("flag") && given.has("perhaps") && !given.has("help"));
        assert_eq!(given.values("count"), ["3", "4"]);
        assert_eq!(given.value("text"), Ok(Some("-x")));
        assert_eq!(given.value("perhaps"), Ok(None));
        assert!(given.value("count").is_err());
        assert_eq!(parse("--must be").expect("it can be read").value("must"), Ok(Some("be")));
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line: &str| match parse(line) {
            Err(Stop::Throw(exception)) => exception.to_string(),
            Err(Stop::Usage(text)) => text,
            other => panic!("{other:?}"),
        };
        assert_eq!(says("--falg"), "There is no option --falg. Did you mean --flag?");
        assert_eq!(says("--count"), "--count needs a value.");
        assert_eq!(parse("--flag --help").err(), Some(Stop::Help));
        assert_eq!(parse("--count ٣").expect("it can be read").number("count"), Ok(Some(3)));
        let given = parse("--count three --flag").expect("it can be read");
        let exception = given.number::<i32>("count").expect_err("it is no number");
        assert_eq!(exception.message, "--count needs a whole number, not 'three'.");
        assert_eq!(
            given.require(&["flag", "perhaps"]),
            Err(Stop::Usage("--perhaps is missing.".to_owned()))
        );
        assert_eq!(
            given.exclude("count", &["perhaps", "flag"]),
            Err(Stop::Usage("--count cannot be used with --flag.".to_owned()))
        );
    }
}
