//! Translates RE2/J's syntax to that of the `regex` crate. Anything that RE2/J refuses is refused with its message.
//!
//! Unbalanced parentheses and operators without an operand are left to the `regex` crate, which agrees with RE2/J.
//!
//! | in RE2/J | translated to |
//! |---|---|
//! | `\Q…\E` | each character by itself |
//! | `\d \s \w \b` | classes of ASCII alone |
//! | `\0`, `\12`, `\123` | the character of that octal number; `\1` alone is an error |
//! | `{` that begins no repetition | the character |
//! | classes | one without nesting and operators |
//! | `(?P<name>…)`, `(?<name>…)` | a group without a name: nothing refers to it |

const BAD_CLASS: &str = "invalid character class range";
const BAD_ESCAPE: &str = "invalid escape sequence";
const BAD_FLAGS: &str = "invalid or unsupported Perl syntax";
const BAD_GROUP_NAME: &str = "invalid named capture";
const BAD_REPETITION: &str = "invalid nested repetition operator";
const BAD_REPETITION_COUNT: &str = "invalid repeat count";
const MISSING_BRACKET: &str = "missing closing ]";
const TRAILING_BACKSLASH: &str = "trailing backslash at end of expression";
const TWICE_NAMED: &str = "duplicate capture group name";

const REPETITIONS_MAX: u32 = 1000;
const FLAGS: &str = "imsU";
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];
/// The Unicode general categories: each first letter, with the second letters that may follow it.
const CATEGORIES: [(char, &str); 7] = [
    ('C', "cfos"),
    ('L', "lmotu"),
    ('M', "cen"),
    ('N', "dlo"),
    ('P', "cdefios"),
    ('S', "ckmo"),
    ('Z', "lps"),
];

/// Translates `expression` to the syntax of the `regex` crate. The error is RE2/J's message.
///
/// The translator consumes `rest`, the text that is left, and appends the translation to `out`.
pub(super) fn translate(expression: &str) -> Result<String, &'static str> {
    let mut translator = Translator { rest: expression, out: String::new(), names: Vec::new() };
    // RE2/J refuses a repetition that follows another one, as in `a**`. So each arm below yields
    // whether it has translated a repetition.
    let mut after_repetition = false;
    while let Some(next) = translator.rest.chars().next() {
        after_repetition = match next {
            '*' | '+' | '?' => {
                translator.take(1);
                translator.repeat(&next.to_string(), after_repetition)?;
                true
            }
            '{' => {
                match translator.take_counted_repetition()? {
                    Some(count) => translator.repeat(&count, after_repetition)?,
                    None => translator.literal('{'),
                }
                // RE2/J counts a brace as a repetition even where it is a character.
                true
            }
            _ => {
                translator.element(next)?;
                false
            }
        };
    }
    Ok(translator.out)
}

/// Consumes an expression from its front, and appends the translation to `out`.
struct Translator<'a> {
    /// The part of the expression that is not translated yet.
    rest: &'a str,
    out: String,
    /// The names of groups so far.
    names: Vec<&'a str>,
}

impl<'a> Translator<'a> {
    /// Takes the next `bytes` off the expression.
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn take_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.take(next.len_utf8());
        Some(next)
    }

    /// Takes `prefix` off the expression if it comes next. Returns whether it did.
    fn take_prefix(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    /// Translates a character that stands for itself.
    fn literal(&mut self, letter: char) {
        self.take(letter.len_utf8());
        self.push(letter);
    }

    /// Writes `letter` as an escape sequence, so that it cannot be taken for an operator.
    fn push(&mut self, letter: char) {
        self.out.push_str(&format!("\\x{{{:x}}}", u32::from(letter)));
    }

    /// Writes a repetition `operator`, with the `?` that makes it lazy if one comes next.
    fn repeat(&mut self, operator: &str, after_repetition: bool) -> Result<(), &'static str> {
        self.out.push_str(operator);
        if self.take_prefix("?") {
            self.out.push('?');
        }
        if after_repetition { Err(BAD_REPETITION) } else { Ok(()) }
    }

    /// Takes `{2}`, `{2,}` or `{2,3}`. Returns `None` if the brace begins something else.
    fn take_counted_repetition(&mut self) -> Result<Option<String>, &'static str> {
        let Some((inner, _)) = self.rest[1..].split_once('}') else { return Ok(None) };
        let (min, max) = inner.split_once(',').unwrap_or((inner, inner));
        let is_number = |text: &str| {
            text.bytes().all(|byte| byte.is_ascii_digit())
                && (text == "0" || !text.starts_with('0'))
        };
        if min.is_empty() || !is_number(min) || !is_number(max) {
            return Ok(None);
        }

        let number = |text: &str| text.parse().unwrap_or(u32::MAX);
        let least = number(min);
        let most = if max.is_empty() { number(min) } else { number(max) };
        if least > most || most > REPETITIONS_MAX {
            return Err(BAD_REPETITION_COUNT);
        }
        Ok(Some(self.take(inner.len() + 2).to_owned()))
    }

    /// Translates an element that starts with `next` and is not a repetition.
    fn element(&mut self, next: char) -> Result<(), &'static str> {
        match next {
            '\\' => self.escape(),
            '[' => self.class(),
            '(' if self.rest.starts_with("(?") => self.group(),
            '(' | ')' | '|' | '^' | '$' | '.' => {
                self.take(1);
                self.out.push(next);
                Ok(())
            }
            letter => {
                self.literal(letter);
                Ok(())
            }
        }
    }

    /// Translates what begins with `(?`: the start of a named group, or flags.
    fn group(&mut self) -> Result<(), &'static str> {
        if self.take_prefix("(?P<") || self.take_prefix("(?<") {
            self.group_name()
        } else {
            self.flags()
        }
    }

    /// Checks the `name>` of a named group, and begins a group without a name in its place.
    fn group_name(&mut self) -> Result<(), &'static str> {
        let (name, rest) = self.rest.split_once('>').ok_or(BAD_GROUP_NAME)?;
        let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if name.is_empty() || !is_word {
            return Err(BAD_GROUP_NAME);
        }
        if self.names.contains(&name) {
            return Err(TWICE_NAMED);
        }

        self.names.push(name);
        self.rest = rest;
        self.out.push('(');
        Ok(())
    }

    /// Translates flags such as `(?i-s)`, or the start of a group with flags such as `(?i:`.
    fn flags(&mut self) -> Result<(), &'static str> {
        let end = self.rest.find([':', ')']).ok_or(BAD_FLAGS)?;
        let flags = self.take(end + 1);
        let inner = &flags[2..end];
        let close = &flags[end..];
        let (on, off) = inner.split_once('-').unwrap_or((inner, ""));
        let are_known = on.chars().chain(off.chars()).all(|flag| FLAGS.contains(flag));
        if !are_known || inner.ends_with('-') {
            return Err(BAD_FLAGS);
        }

        // The `regex` crate accepts each flag only once, and no empty list of flags.
        let on: String = FLAGS.chars().filter(|f| on.contains(*f) && !off.contains(*f)).collect();
        let off: String = FLAGS.chars().filter(|f| off.contains(*f)).collect();
        let dash = if off.is_empty() { "" } else { "-" };
        self.out.push_str(&match inner {
            "" if close == ")" => "(?:)".to_owned(),
            _ => format!("(?{on}{dash}{off}{close}"),
        });
        Ok(())
    }

    /// Translates what begins with a backslash, outside of a class.
    fn escape(&mut self) -> Result<(), &'static str> {
        if self.take_prefix("\\Q") {
            let (quoted, rest) = self.rest.split_once("\\E").unwrap_or((self.rest, ""));
            for letter in quoted.chars() {
                self.push(letter);
            }
            self.rest = rest;
            return Ok(());
        }

        // Assertions. RE2/J's word boundary knows only ASCII.
        for (escape, translated) in
            [("\\A", "\\A"), ("\\b", "(?-u:\\b)"), ("\\B", "\\B"), ("\\z", "\\z")]
        {
            if self.take_prefix(escape) {
                self.out.push_str(translated);
                return Ok(());
            }
        }

        // What is left is a class such as `\d`, or a single character such as `\n` or `\x41`.
        let was_class = self.escaped_class()?;
        if !was_class {
            let letter = self.escaped_letter()?;
            self.push(letter);
        }
        Ok(())
    }

    /// Translates a class such as `\d`, `\pL` or `\p{Greek}`. Returns `false`, and consumes nothing,
    /// if something else comes next.
    fn escaped_class(&mut self) -> Result<bool, &'static str> {
        const PERL: [(&str, &str); 6] = [
            ("\\d", "[0-9]"),
            ("\\s", "[\\t\\n\\f\\r ]"),
            ("\\w", "[0-9A-Za-z_]"),
            ("\\D", "[^0-9]"),
            ("\\S", "[^\\t\\n\\f\\r ]"),
            ("\\W", "[^0-9A-Za-z_]"),
        ];
        // `take_prefix` consumes the escape that matches.
        if let Some((_, class)) = PERL.iter().find(|(escape, _)| self.take_prefix(escape)) {
            self.out.push_str(class);
            return Ok(true);
        }

        let mut is_negated = self.rest.starts_with("\\P");
        if !is_negated && !self.rest.starts_with("\\p") {
            return Ok(false);
        }
        self.take(2);

        // The name of a Unicode property is one letter, or stands in braces. A `^` negates it.
        let mut name = match self.take_char().ok_or(BAD_CLASS)? {
            '{' => {
                let (name, rest) = self.rest.split_once('}').ok_or(BAD_CLASS)?;
                self.rest = rest;
                name.to_owned()
            }
            letter => letter.to_string(),
        };
        if let Some(inverted) = name.strip_prefix('^') {
            is_negated = !is_negated;
            name = inverted.to_owned();
        }

        // A general category is a capital with an optional second letter, such as `L` or `Lu`.
        // `CATEGORIES` has each capital with the letters that may follow it. A longer name is a
        // script.
        let is_category = CATEGORIES.iter().any(|(letter, others)| {
            let second = name.strip_prefix(*letter);
            second.is_some_and(|rest| rest.is_empty() || (rest.len() == 1 && others.contains(rest)))
        });
        let is_script =
            name.len() > 2 && name.starts_with(|letter: char| letter.is_ascii_uppercase());

        let property = match name.as_str() {
            "Any" => name,
            _ if is_category => name,
            _ if is_script => format!("Script={name}"),
            _ => return Err(BAD_CLASS),
        };
        self.out.push_str(&format!("\\{}{{{property}}}", if is_negated { 'P' } else { 'p' }));
        Ok(true)
    }

    /// Consumes an escape sequence, and returns the character that it stands for.
    fn escaped_letter(&mut self) -> Result<char, &'static str> {
        self.take(1);
        let letter = self.take_char().ok_or(TRAILING_BACKSLASH)?;
        let number = match letter {
            'a' => 7,
            'f' => 12,
            'n' => 10,
            'r' => 13,
            't' => 9,
            'v' => 11,
            '0'..='7' => self.take_octal(letter)?,
            'x' => self.take_hexadecimal()?,
            other if other.is_ascii() && !other.is_ascii_alphanumeric() => u32::from(other),
            _ => return Err(BAD_ESCAPE),
        };
        char::from_u32(number).ok_or(BAD_ESCAPE)
    }

    /// Takes the rest of an octal escape that begins with the digit `first`, and returns its value.
    fn take_octal(&mut self, first: char) -> Result<u32, &'static str> {
        let more = self.rest.bytes().take(2).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        // A single non-zero digit would be a back-reference, which RE2 does not support.
        if more == 0 && first != '0' {
            return Err(BAD_ESCAPE);
        }
        let digits = format!("{first}{}", self.take(more));
        u32::from_str_radix(&digits, 8).map_err(|_| BAD_ESCAPE)
    }

    /// Takes the digits after `\x`, which are two or stand in braces, and returns their value.
    fn take_hexadecimal(&mut self) -> Result<u32, &'static str> {
        let digits = if self.take_prefix("{") {
            let (digits, rest) = self.rest.split_once('}').ok_or(BAD_ESCAPE)?;
            self.rest = rest;
            digits
        } else if self.rest.is_char_boundary(2) && self.rest.len() > 1 {
            self.take(2)
        } else {
            return Err(BAD_ESCAPE);
        };

        // `from_str_radix` alone would accept a leading `+`.
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(BAD_ESCAPE);
        }
        u32::from_str_radix(digits, 16).map_err(|_| BAD_ESCAPE)
    }

    /// Translates a class in brackets, such as `[^a-z\d]`. `push` writes each character by its
    /// code, so that the `regex` crate cannot take it for one of its own operators within classes.
    fn class(&mut self) -> Result<(), &'static str> {
        self.take(1);
        self.out.push('[');
        if self.take_prefix("^") {
            self.out.push('^');
        }

        let mut is_first = true;
        loop {
            if self.rest.is_empty() {
                return Err(MISSING_BRACKET);
            }
            // A `]` at the start of the class is a literal.
            if !is_first && self.take_prefix("]") {
                self.out.push(']');
                return Ok(());
            }
            is_first = false;

            // Each of these translates a class such as `[:alpha:]` or `\d`, if one comes next.
            if self.posix_class()? || self.escaped_class()? {
                continue;
            }

            // A single character, or a range. A `-` at the end of the class is a literal.
            let first = self.class_letter()?;
            self.push(first);
            if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
                self.take(1);
                let last = self.class_letter()?;
                if last < first {
                    return Err(BAD_CLASS);
                }
                self.out.push('-');
                self.push(last);
            }
        }
    }

    /// Translates a class such as `[:alpha:]`. Returns `false`, and consumes nothing, if something
    /// else comes next.
    fn posix_class(&mut self) -> Result<bool, &'static str> {
        let Some(end) = self.rest.strip_prefix("[:").and_then(|rest| rest.find(":]")) else {
            return Ok(false);
        };
        let class = self.take(end + 4);
        let name = &class[2..end + 2];
        if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err(BAD_CLASS);
        }
        self.out.push_str(class);
        Ok(true)
    }

    /// Consumes one character within a class, which may be escaped.
    fn class_letter(&mut self) -> Result<char, &'static str> {
        if self.rest.starts_with('\\') {
            return self.escaped_letter();
        }
        self.take_char().ok_or(MISSING_BRACKET)
    }
}
