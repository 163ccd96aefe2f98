//! Regular expressions in RE2's syntax, with which clients select topics and transactional ids. They match whole texts,
//! in linear time, and their compiled size is limited.
//!
//! Linear time is not enough: an NFA that is in thousands of states at once takes milliseconds for each name. A lazy
//! DFA needs one step for each byte, whatever the expression. It keeps its states, so the limit of its memory is also a
//! limit for the time that all texts together can take.
//!
//! Kafka uses RE2/J: `syntax` translates its syntax to that of the `regex` crate.

mod syntax;

use parking_lot::Mutex;
use regex::RegexBuilder;
use regex_automata::hybrid::dfa::{Cache, Config, DFA};
use regex_automata::nfa::thompson;
use regex_automata::{Anchored, Input};

/// The maximum size of a compiled expression. Kafka has no such limit.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// The size limit of an expression's DFA. An expression of 1,300 long names, the most that compile, needs it all.
const AUTOMATON_BYTES_MAX: usize = 8 << 20;

/// The error for an expression that exceeds a limit.
const TOO_LARGE: &str = "expression is too large";

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    automaton: DFA,
    /// The states of the DFA that were built so far.
    cache: Mutex<Cache>,
}

impl Pattern {
    /// Whether the whole text matches.
    ///
    /// # Errors
    /// The DFA has exceeded its limit: the expression is too large for these texts.
    pub fn is_match(&self, text: &str) -> Result<bool, &'static str> {
        let whole = Input::new(text).anchored(Anchored::Yes).earliest(true);
        let found = self.automaton.try_search_fwd(&mut self.cache.lock(), &whole);
        found.map(|end| end.is_some()).map_err(|_| TOO_LARGE)
    }
}

/// Compiles an expression.
///
/// # Errors
/// RE2/J's message for an invalid expression, or that it is too large.
pub fn compile(expression: &str) -> Result<Pattern, &'static str> {
    let translated = syntax::translate(expression)?;

    // Compile it alone first: an unbalanced parenthesis must not match the group around the expression.
    RegexBuilder::new(&translated)
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|error| describe(&error))?;

    let config = Config::new()
        .cache_capacity(AUTOMATON_BYTES_MAX)
        // Never clear a full cache: building the states again would take as much time again.
        .minimum_cache_clear_count(Some(0))
        // `\B` needs this. With it, texts that are not ASCII are an error.
        .unicode_word_boundary(true);
    let automaton = DFA::builder()
        .thompson(thompson::Config::new().nfa_size_limit(Some(COMPILED_BYTES_MAX)))
        .configure(config)
        .build(&format!("^(?:{translated})$"))
        .map_err(|_| TOO_LARGE)?;
    let cache = Mutex::new(automaton.create_cache());
    Ok(Pattern { automaton, cache })
}

/// RE2/J's message for an error that the `regex` crate finds in a translated expression.
fn describe(error: &regex::Error) -> &'static str {
    const KNOWN: [(&str, &str); 4] = [
        ("repetition operator missing expression", "missing argument to repetition operator"),
        ("unclosed group", "missing closing )"),
        ("unopened group", "unexpected )"),
        ("Unicode property", "invalid character class range"),
    ];
    let text = error.to_string();
    KNOWN.iter().find(|(from_regex, _)| text.contains(from_regex)).map_or(TOO_LARGE, |(_, re2)| re2)
}

#[cfg(test)]
mod tests {
    use super::{TOO_LARGE, compile};

    #[test]
    fn whole_texts_match() {
        for (pattern, text, matches) in [
            ("tx-.*", "tx-1", true),
            ("tx", "tx-1", false),
            ("a|b", "ab", false),
            (r"t\d+", "t12", true),
            (r"t\d", "t٣", false),
            (r"[\d.]+", "1.2", true),
            (r"[\D]+", "ab", true),
            (r"[^\s\w]", "a", false),
            (r"\Qa.b\E.", "a.bc", true),
            (r"\Qa.b\E.", "axbc", false),
            ("(?i)TX", "tx", true),
            (r"\101\0?", "A", true),
            ("[a[b]", "[", true),
            ("[]a]+", "]a", true),
            ("[a&&b~~c]+", "&~", true),
            ("[[:alpha:]]+", "ab", true),
            (r"a\b.b", "a-b", true),
            (r"\p{L}+-\p{L}+", "größe-ß", true),
            (r"\w{1,249}", "a_1", true),
            ("a{,2}b{01}{", "a{,2}b{01}{", true),
            ("a{0}b{2,}?", "bbb", true),
            ("(?P<first>a)(?<2nd>b)(?ii-s:C)(?)", "abc", true),
            (r"[\p{Greek}\-a-c-]+", "α-b", true),
            (r"\x{41}\x42\.\_", "AB._", true),
            (r"\P{^L}\pN", "a1", true),
        ] {
            let compiled = compile(pattern).expect(pattern);
            assert_eq!(compiled.is_match(text), Ok(matches), "{pattern} and {text}");
        }
    }

    #[test]
    fn invalid_or_too_large_expressions_are_refused() {
        for (pattern, why) in [
            ("(", "missing closing )"),
            ("a)(b", "unexpected )"),
            ("[", "missing closing ]"),
            ("*", "missing argument to repetition operator"),
            (r"a\", "trailing backslash at end of expression"),
            (r"\1", "invalid escape sequence"),
            (r"\8", "invalid escape sequence"),
            (r"(?!a)", "invalid or unsupported Perl syntax"),
            ("((a{1000}){1000}){1000}", "expression is too large"),
            ("a{1001}", "invalid repeat count"),
            ("a{2,1}", "invalid repeat count"),
            ("(?x)a b", "invalid or unsupported Perl syntax"),
            ("(?R)a", "invalid or unsupported Perl syntax"),
            ("(?i-)a", "invalid or unsupported Perl syntax"),
            ("(?=a)", "invalid or unsupported Perl syntax"),
            ("a**", "invalid nested repetition operator"),
            ("a*+", "invalid nested repetition operator"),
            ("a{2}{3}", "invalid nested repetition operator"),
            (r"\u{41}", "invalid escape sequence"),
            (r"\u0041", "invalid escape sequence"),
            (r"\x4", "invalid escape sequence"),
            (r"\Z", "invalid escape sequence"),
            (r"[\b]", "invalid escape sequence"),
            (r"\p{Letter}", "invalid character class range"),
            (r"\p{greek}", "invalid character class range"),
            ("[b-a]", "invalid character class range"),
            ("[[:name:]]", "invalid character class range"),
            ("(?P<a>b)(?P<a>c)", "duplicate capture group name"),
            ("(?P<a-b>c)", "invalid named capture"),
        ] {
            assert_eq!(compile(pattern).err(), Some(why), "{pattern}");
        }
    }
    /// `count` texts of `len` characters out of `alphabet`, without a pattern that repeats.
    fn texts(count: usize, len: usize, alphabet: &[u8]) -> Vec<String> {
        let mut state = 1_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(alphabet[(state >> 33) as usize % alphabet.len()])
        };
        (0..count).map(|_| (0..len).map(|_| next()).collect()).collect()
    }

    #[test]
    fn a_long_list_of_names_stays_within_the_limits() {
        let names = texts(500, 25, b"abcdefghijklmnopqrstuvwxyz0123456789-_");
        let compiled = compile(&names.join("|")).expect("it is small enough");
        for name in &names {
            assert_eq!(compiled.is_match(name), Ok(true), "{name}");
            assert_eq!(compiled.is_match(&name[1..]), Ok(false), "{name}");
        }
    }

    #[test]
    fn a_match_with_thousands_of_states_at_once_is_given_up() {
        let parts: Vec<_> = (200..240).map(|back| format!("[ab]*a[ab]{{{back}}}c")).collect();
        let compiled = compile(&parts.join("|")).expect("it is small enough");
        let names = texts(10_000, 249, b"ab");
        let given_up = names.iter().position(|name| compiled.is_match(name).is_err());
        assert!(given_up.is_some_and(|after| after < 40), "{given_up:?}");
        assert_eq!(compiled.is_match(&names[9_999]), Err(TOO_LARGE));
    }
}
