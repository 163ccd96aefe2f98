//! Regular expressions of `java.util.regex`, look-around and back-references included.
//!
//! `fancy-regex` matches them, and nearly shares their syntax. Translated are:
//!
//! | in Java | translated to |
//! |---|---|
//! | `\Q…\E` | each character by itself, within classes too |
//! | `\d \s \w` | classes of ASCII alone |
//! | `\h`, `\v` | white space within lines, and between lines |
//! | `\p{Alpha}`, `\p{javaLowerCase}`, `\p{IsLatin}` | their names in Unicode, or classes of ASCII |
//! | `\012`, `\cA` | the character |
//! | `[:`, `~` in a class | characters |

use std::ops::Range;

use fancy_regex::{Regex, RegexBuilder};

/// The backtracking limit for matching one text: a few milliseconds. Java has no such limit.
const BACKTRACKS_MAX: usize = 100_000;

const HORIZONTAL_SPACE: &str = r" \t\xA0\u{1680}\u{180E}\u{2000}-\u{200A}\u{202F}\u{205F}\u{3000}";
const VERTICAL_SPACE: &str = r"\n\x0B\f\r\x85\u{2028}\u{2029}";

/// The classes of ASCII that Java names, and their names in brackets.
const POSIX_CLASSES: [(&str, &str); 13] = [
    ("Lower", "lower"),
    ("Upper", "upper"),
    ("ASCII", "ascii"),
    ("Alpha", "alpha"),
    ("Digit", "digit"),
    ("Alnum", "alnum"),
    ("Punct", "punct"),
    ("Graph", "graph"),
    ("Print", "print"),
    ("Blank", "blank"),
    ("Cntrl", "cntrl"),
    ("XDigit", "xdigit"),
    ("Space", "space"),
];

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    /// The expression anchored at both ends, to match a whole text.
    whole: Regex,
    /// Finds the expression anywhere in a text.
    pub(super) part: Regex,
}

impl Pattern {
    /// Compiles an expression. Returns `None` if it is invalid.
    pub fn new(expression: &str) -> Option<Self> {
        let translated = translate(expression)?;
        let compile =
            |text: &str| RegexBuilder::new(text).backtrack_limit(BACKTRACKS_MAX).build().ok();
        // Compile it alone first: a lone bracket must not be closed by the group around the expression.
        let part = compile(&translated)?;
        let whole = compile(&format!("^(?:{translated})$"))?;
        Some(Self { whole, part })
    }

    /// How many groups the expression has.
    pub fn groups(&self) -> usize {
        self.part.captures_len() - 1
    }

    /// Whether the whole text matches; none if the backtracking limit is exceeded.
    pub fn matches(&self, text: &str) -> Option<bool> {
        self.whole.is_match(text).ok()
    }

    /// The ranges of all matches in a text; none if the backtracking limit is exceeded.
    pub fn find_all(&self, text: &str) -> Option<Vec<Range<usize>>> {
        self.part.find_iter(text).map(|found| found.ok().map(|found| found.range())).collect()
    }
}

/// Translates `expression` from Java's syntax to that of `fancy-regex`. Returns `None` if it has an
/// invalid escape sequence.
fn translate(expression: &str) -> Option<String> {
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    // How many character classes are open: in Java, a class may contain further classes.
    let mut open_classes = 0_usize;

    while let Some(next) = rest.chars().next() {
        if next == '\\' {
            rest = translate_escape(&rest[1..], &mut out)?;
            continue;
        }

        rest = &rest[next.len_utf8()..];
        match next {
            '[' => {
                open_classes += 1;
                out.push('[');
                if let Some(behind) = rest.strip_prefix('^') {
                    out.push('^');
                    rest = behind;
                }
                // A `]` at the start of a character class is a literal.
                if let Some(behind) = rest.strip_prefix(']') {
                    out.push_str("\\]");
                    rest = behind;
                }
            }
            ']' => {
                open_classes = open_classes.saturating_sub(1);
                out.push(']');
            }
            // In a class of `fancy-regex` these can be operators, so they are written by their codes.
            ':' | '~' if open_classes > 0 => out.push_str(&format!("\\x{:02X}", u32::from(next))),
            other => out.push(other),
        }
    }
    Some(out)
}

/// Appends the translation of the escape sequence at the start of `rest`, which follows a backslash, to
/// `out`. Returns the remaining text, or `None` if the escape is invalid.
fn translate_escape<'a>(rest: &'a str, out: &mut String) -> Option<&'a str> {
    // `\Q…\E` quotes its text. Without the `\E`, it quotes all the rest.
    if let Some(quoted) = rest.strip_prefix('Q') {
        let (literal, behind) = quoted.split_once("\\E").unwrap_or((quoted, ""));
        for letter in literal.chars() {
            push_literal(out, letter);
        }
        return Some(behind);
    }

    let letter = rest.chars().next()?;
    let behind = &rest[letter.len_utf8()..];
    match letter {
        // In Java these classes match only ASCII, whereas in `fancy-regex` they would match
        // Unicode.
        'd' => out.push_str("[0-9]"),
        'D' => out.push_str("[^0-9]"),
        'w' => out.push_str("[0-9A-Za-z_]"),
        'W' => out.push_str("[^0-9A-Za-z_]"),
        's' => out.push_str(r"[ \t\n\x0B\f\r]"),
        'S' => out.push_str(r"[^ \t\n\x0B\f\r]"),
        'h' => out.push_str(&format!("[{HORIZONTAL_SPACE}]")),
        'H' => out.push_str(&format!("[^{HORIZONTAL_SPACE}]")),
        'v' => out.push_str(&format!("[{VERTICAL_SPACE}]")),
        'V' => out.push_str(&format!("[^{VERTICAL_SPACE}]")),
        'p' | 'P' => {
            let is_negated = letter == 'P';
            return translate_property(is_negated, behind, out);
        }
        'c' => {
            // A control character: `\cA` is 1, by flipping the bit 64 of the letter.
            let control = behind.chars().next().filter(char::is_ascii)?;
            push_literal(out, char::from_u32(u32::from(control) ^ 64)?);
            return Some(&behind[1..]);
        }
        '0' => {
            // An octal escape has at most three digits, and is at most `\0377`.
            let digits_max = if behind.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
            let count = behind
                .bytes()
                .take(digits_max)
                .take_while(|byte| matches!(byte, b'0'..=b'7'))
                .count();
            let (digits, behind) = behind.split_at(count);
            push_literal(out, char::from_u32(u32::from_str_radix(digits, 8).ok()?)?);
            return Some(behind);
        }
        // These escapes mean the same in Java and in `fancy-regex`.
        'A'
        | 'B'
        | 'G'
        | 'R'
        | 'Z'
        | 'a'
        | 'b'
        | 'e'
        | 'f'
        | 'k'
        | 'n'
        | 'r'
        | 't'
        | 'u'
        | 'x'
        | 'z'
        | '1'..='9' => {
            out.push('\\');
            out.push(letter);
        }
        // Java refuses a backslash before any other letter. Before another character it only
        // quotes.
        other if other.is_ascii_alphabetic() => return None,
        other => push_literal(out, other),
    }
    Some(behind)
}

/// Translates the name after `\p` or `\P`, with which `rest` begins. Returns the remaining text.
fn translate_property<'a>(is_negated: bool, rest: &'a str, out: &mut String) -> Option<&'a str> {
    let (name, behind) = match rest.strip_prefix('{') {
        Some(inner) => inner.split_once('}')?,
        None => rest.split_at_checked(1)?,
    };

    if let Some((_, class)) = POSIX_CLASSES.iter().find(|(java, _)| *java == name) {
        let not = if is_negated { "^" } else { "" };
        out.push_str(&format!("[[:{not}{class}:]]"));
        return Some(behind);
    }

    let name = match name {
        "javaLowerCase" => "Lowercase",
        "javaUpperCase" => "Uppercase",
        "javaWhitespace" => "White_Space",
        name => name.strip_prefix("Is").unwrap_or(name),
    };
    out.push_str(&format!("\\{}{{{name}}}", if is_negated { 'P' } else { 'p' }));
    Some(behind)
}

/// Writes a character that stands for itself.
fn push_literal(out: &mut String, letter: char) {
    out.push_str(&format!("\\x{{{:X}}}", u32::from(letter)));
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn whole_texts_match() {
        for (expression, text, matches) in [
            ("orders", "orders-eu", false),
            ("a|b", "ab", false),
            ("(?!_).*", "orders", true),
            ("(?!_).*", "__consumer_offsets", false),
            (".*(?<!-dlq)", "orders-dlq", false),
            (".*(?<!-dlq)", "orders", true),
            (r"(\w+)-\1", "a-a", true),
            (r"(?<part>\w+)-\k<part>", "a-b", false),
            (r"\Qa.b\E.*", "a.b-1", true),
            (r"\Qa.b\E.*", "axb-1", false),
            (r"[\Q.-\E]+", ".-", true),
            (r"a\h*b", "a \tb", true),
            (r"a\h*b", "afb", false),
            (r"[^\h\v]+", "ab", true),
            (r"\d+", "٣", false),
            (r"\p{Lower}\p{Alnum}*\P{Digit}", "aB1c", true),
            (r"\p{javaUpperCase}\p{IsLatin}\pL", "Äbc", true),
            (r"[a-z&&[^bc]]+", "ad", true),
            (r"[a-z&&[^bc]]+", "ab", false),
            (r"[]a]+", "]a", true),
            (r"[[:a]]", ":", true),
            (r"a*+a", "aaa", false),
            (r"\x41\u0042\x{43}\0104\<", "ABCD<", true),
            ("(?i)ORDERS", "orders", true),
        ] {
            let pattern = Pattern::new(expression).expect(expression);
            assert_eq!(pattern.matches(text), Some(matches), "{expression} and {text}");
        }
    }

    #[test]
    fn invalid_expressions_are_refused() {
        for expression in ["(", "a)(b", "[", "*", r"a\", r"\y", r"(a)\2", r"\p{Nothing}", r"\08"] {
            assert!(Pattern::new(expression).is_none(), "{expression}");
        }
    }

    #[test]
    fn matching_ends_in_time() {
        let pattern = Pattern::new(r"(?=(a+)+b)\1.*").expect("it is an expression");
        assert_eq!(pattern.matches(&"a".repeat(249)), None);
    }
}
