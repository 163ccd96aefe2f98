//! Text between programs and people: names that clients have chosen, and words that people have mistyped.

use std::borrow::Cow;
use std::fmt;

use crate::types::Millis;

/// Whether `letter` is invisible, ends a line, or changes how a terminal shows the text after it.
pub fn is_unprintable(letter: char) -> bool {
    // These are the spaces without width, the separators of lines, and the changes of direction.
    let is_layout = matches!(
        letter,
        '\u{200b}' | '\u{2060}' | '\u{feff}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    letter.is_control() || is_layout
}

/// A name that a client chose. It is printed on one line, with its unprintable characters escaped,
/// so that no name can forge a line or pass for another.
#[derive(Clone, Copy, Debug)]
pub struct OnOneLine<'a>(pub &'a str);

impl fmt::Display for OnOneLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.contains(is_unprintable) {
            return f.pad(self.0);
        }

        let mut escaped = String::with_capacity(self.0.len());
        for letter in self.0.chars() {
            if is_unprintable(letter) {
                escaped.extend(letter.escape_default());
            } else {
                escaped.push(letter);
            }
        }
        f.pad(&escaped)
    }
}

/// Escapes the characters that control a terminal, but not line ends and tabs. JSON keeps its meaning.
pub fn for_terminal(text: &str) -> Cow<'_, str> {
    let is_unsafe = |letter: char| is_unprintable(letter) && !matches!(letter, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return text.into();
    }

    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_unsafe(letter) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            escaped.push(letter);
        }
    }
    escaped.into()
}

/// A number with its noun: `1 topic`, `2 topics`.
pub fn counted(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// A list for the log: `[a, b]`.
pub fn in_brackets(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("[{}]", Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", "))
}

/// A span of time in its largest unit: `40 s`, `12 min`.
pub fn span(ms: Millis) -> String {
    match ms.max(0) / 1000 {
        0 => format!("{} ms", ms.max(0)),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The Levenshtein distance between two names: the number of letters to insert, delete or replace.
/// If their lengths differ by more than 3, it is not computed, and 99 stands for "far apart".
pub fn distance(left: &str, right: &str) -> usize {
    if left.len().abs_diff(right.len()) > 3 {
        return 99;
    }
    strsim::levenshtein(left, right)
}

/// Returns ` Did you mean WORD?` with the word of `known` that `typed` most likely stands for, or an
/// empty text if no word is similar. A word that begins or ends with `typed` counts as similar.
pub fn did_you_mean<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let typed = typed.to_lowercase();
    known
        .into_iter()
        .filter_map(|word| Some((rank_suggestion(&typed, &word.to_lowercase())?, word)))
        .min()
        .map(|(_, word)| format!(" Did you mean {word}?"))
        .unwrap_or_default()
}

/// Ranks `word` as a correction of `typed`, the lower the likelier. Returns `None` if they differ
/// too much. Both must be in lower case.
fn rank_suggestion(typed: &str, word: &str) -> Option<usize> {
    let without_dashes = typed.trim_start_matches('-');
    let edits = distance(typed, word);

    let is_part_of_word =
        without_dashes.len() > 3 && (word.starts_with(typed) || word.ends_with(without_dashes));
    if is_part_of_word {
        // Typing a part of a word is likelier than getting three of its letters wrong.
        return Some(edits.min(2));
    }

    let edits_max = (without_dashes.len() / 2).min(3);
    (edits <= edits_max).then_some(edits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(OnOneLine("g\u{1b}[2J\né").to_string(), "g\\u{1b}[2J\\né");
        assert_eq!(format!("{:12}|", OnOneLine("a\u{202e}b")), "a\\u{202e}b  |");
        assert_eq!(for_terminal("g\u{1b}[2J\r\u{9b}é\t\n"), "g\\u001b[2J\\u000d\\u009bé\t\n");
    }

    #[test]
    fn only_a_near_word_is_suggested() {
        let known = ["--list", "--topic", "--bootstrap-server", "--to-latest"];
        for (typed, meant) in [
            ("--lsit", "--list"),
            ("--topics", "--topic"),
            ("--bootstrap", "--bootstrap-server"),
            ("--latest", "--to-latest"),
        ] {
            assert_eq!(did_you_mean(typed, known), format!(" Did you mean {meant}?"));
        }
        assert_eq!(did_you_mean("--all", known), "");
    }
}
