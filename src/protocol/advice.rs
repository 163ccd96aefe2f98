//! The commands and the SQL that messages advise people to run. They are built from their arguments, so that pasted
//! advice acts on exactly the names that it is about. Each is one line. Nothing here runs them.

use std::fmt::{self, Write as _};

use crate::text::is_unprintable;

/// The words that PostgreSQL does not take for a name unless they are quoted.
const RESERVED: &str = "all analyse analyze and any array as asc asymmetric authorization binary both case cast \
    check collate collation column concurrently constraint create cross current_catalog current_date current_role \
    current_schema current_time current_timestamp current_user default deferrable desc distinct do else end except \
    false fetch for foreign freeze from full grant group having ilike in initially inner intersect into is isnull \
    join lateral leading left like limit localtime localtimestamp natural not notnull null offset on only or order \
    outer overlaps placing primary references returning right select session_user similar some symmetric \
    system_user table tablesample then to trailing true union unique user using variadic verbose when where window \
    with";

/// A command line. It is printed as a shell reads it back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    start: &'static str,
    words: Vec<Word>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Word {
    /// Options, as they are printed.
    Options(String),
    /// An argument that belongs to no option, not yet quoted.
    Operand(String),
}

impl Command {
    /// A command that begins with these fixed words, such as `vltava why group`.
    pub const fn new(start: &'static str) -> Self {
        Self { start, words: Vec::new() }
    }

    /// Adds fixed options, such as `--repair`.
    pub fn flag(mut self, words: &'static str) -> Self {
        self.words.push(Word::Options(words.to_owned()));
        self
    }

    /// Adds an option, such as `--topic`, with its value.
    pub fn option(mut self, name: &str, value: impl fmt::Display) -> Self {
        let value = value.to_string();
        // A word of its own that begins with a dash would be read as the next option.
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.words.push(Word::Options(format!("{name}{separator}{}", quoted(&value))));
        self
    }

    /// Adds an argument that belongs to no option.
    pub fn operand(mut self, value: impl fmt::Display) -> Self {
        self.words.push(Word::Operand(value.to_string()));
        self
    }

    /// Adds the options and the operands of `other`.
    pub fn and(mut self, other: &Self) -> Self {
        self.words.extend_from_slice(&other.words);
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // An operand that begins with a dash needs `--` before it, which no option can follow.
        let needs_end = self
            .words
            .iter()
            .any(|word| matches!(word, Word::Operand(value) if value.starts_with('-')));

        let mut line = vec![self.start.to_owned()];
        let mut after_end = Vec::new();
        for word in &self.words {
            match word {
                Word::Options(text) => line.push(text.clone()),
                Word::Operand(value) if needs_end => after_end.push(quoted(value)),
                Word::Operand(value) => line.push(quoted(value)),
            }
        }
        if needs_end {
            line.push("--".to_owned());
        }
        line.extend(after_end);
        f.write_str(line.join(" ").trim_start())
    }
}

impl From<Command> for String {
    fn from(command: Command) -> Self {
        command.to_string()
    }
}

/// Quotes one word for a shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:/@=,".contains(letter);
    // zsh replaces `=NAME` by the path of a program.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if !text.contains(is_unprintable) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }

    // Only this form has escapes. Those in octal have a fixed length, so a digit may follow them.
    let mut word = "$'".to_owned();
    for letter in text.chars() {
        if letter == '\n' {
            word.push_str(r"\n");
        } else if is_unprintable(letter) || matches!(letter, '\'' | '\\') {
            for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(word, "\\{byte:03o}");
            }
        } else {
            word.push(letter);
        }
    }
    word + "'"
}

/// An argument of a statement for PostgreSQL. It is printed as PostgreSQL reads it back.
#[derive(Clone, Copy, Debug)]
pub enum Sql<'a> {
    /// The name of a role, a schema, a publication or a column.
    Name(&'a str),
    /// The schema and the name of a table.
    Table(&'a str, &'a str),
    /// A string, such as the name of a slot in the call of a function.
    Text(&'a str),
}

impl fmt::Display for Sql<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Name(name) if is_plain_name(name) => f.write_str(name),
            Self::Name(name) => write_in_quotes(f, name, '"'),
            Self::Table(schema, name) => write!(f, "{}.{}", Self::Name(schema), Self::Name(name)),
            Self::Text(text) => write_in_quotes(f, text, '\''),
        }
    }
}

fn is_plain_name(name: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_lowercase() || letter == '_';
    name.starts_with(is_letter)
        && name.chars().all(|letter| is_letter(letter) || letter.is_ascii_digit())
        && !RESERVED.split(' ').any(|word| word == name)
}

/// Writes a name or a string of SQL between two of `quote`.
fn write_in_quotes(f: &mut fmt::Formatter<'_>, text: &str, quote: char) -> fmt::Result {
    let has_escapes = text.contains(is_unprintable);
    write!(f, "{}{quote}", if has_escapes { "U&" } else { "" })?;
    for letter in text.chars() {
        if letter == quote {
            write!(f, "{quote}{quote}")?;
        } else if has_escapes && (is_unprintable(letter) || letter == '\\') {
            write!(f, "\\{:04X}", u32::from(letter))?;
        } else {
            f.write_char(letter)?;
        }
    }
    f.write_char(quote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_keeps_each_argument_whole() {
        let repair = Command::new("vltava captures").option("--capture", "-a b").flag("--repair");
        assert_eq!(
            repair.option("--tables", "public.orders$archive").to_string(),
            "vltava captures --capture='-a b' --repair --tables 'public.orders$archive'"
        );

        let lag = |group| Command::new("why lag").operand(group).option("--seconds", 5).to_string();
        assert_eq!(lag("billing"), "why lag billing --seconds 5");
        assert_eq!(lag("-billing"), "why lag --seconds 5 -- -billing");
        assert_eq!(lag("it's\n\t1"), r"why lag $'it\047s\n\0111' --seconds 5");
    }

    #[test]
    fn sql_is_quoted_where_it_must_be() {
        assert_eq!(Sql::Table("public", "orders_2").to_string(), "public.orders_2");
        assert_eq!(Sql::Table("Shop", "order").to_string(), r#""Shop"."order""#);
        assert_eq!(Sql::Name("a\"\\\n").to_string(), r#"U&"a""\005C\000A""#);
        assert_eq!(Sql::Text("it's").to_string(), "'it''s'");
    }
}
