//! The regular expressions of one schema. Each is compiled when it is first used, within a budget of memory.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use fancy_regex::{Assertion, Error, Expr, ParseError, Regex, RegexBuilder};

use crate::mismatch::short;

/// The size limits to try in order. A pattern is charged for the first one at which it compiles.
const SIZES: [usize; 3] = [32 << 10, 512 << 10, 8 << 20];
const ALL_SIZES_MAX: usize = 32 << 20;
/// The budget charged for a wide character class under `(?i)`: it is small, but compiling may visit all of Unicode.
const FOLD_COST: usize = 256 << 10;
const BACKTRACKS_MAX: usize = 20_000;
/// The length limit of a pattern, whose classes take memory before its compiled size is known.
const SOURCE_BYTES_MAX: usize = 10_000;

pub(super) type PatternId = usize;

#[derive(Debug, Default)]
pub(super) struct Patterns {
    /// Each pattern's source, and its compiled form once it was used; `None` if it cannot be
    /// compiled.
    entries: Vec<(String, OnceLock<Option<Box<Compiled>>>)>,
    ids: HashMap<String, PatternId>,
    spent: AtomicUsize,
}

#[derive(Debug)]
struct Compiled {
    regex: Regex,
    /// The work charged for each match.
    work_per_match: usize,
    /// The work charged for every 64 bytes of text, at least.
    work_per_64_bytes: usize,
    /// The number of automaton states. At worst all are visited for each byte, and 64 such visits count as 1.
    states: usize,
    /// Whether matching the pattern may rescan the text from each position.
    rereads: bool,
}

impl Compiled {
    /// The worst-case work of matching this pattern against a text of this length.
    fn work_for(&self, bytes: usize) -> usize {
        let passes = if self.rereads { bytes } else { 1 };
        let rate = self.work_per_64_bytes.max(self.states.saturating_mul(passes));
        self.work_per_match + bytes.saturating_mul(rate) / 64
    }
}

impl Patterns {
    pub(super) fn add(&mut self, source: &str) -> PatternId {
        *self.ids.entry(source.to_owned()).or_insert_with(|| {
            self.entries.push((source.to_owned(), OnceLock::new()));
            self.entries.len() - 1
        })
    }

    pub(super) fn source(&self, id: PatternId) -> &str {
        &self.entries[id].0
    }

    /// The memory limit for the compiled patterns of this schema.
    pub(super) fn budget(&self) -> usize {
        if self.entries.is_empty() { 0 } else { ALL_SIZES_MAX }
    }

    /// The part of the budget that compiled patterns have taken.
    pub(super) fn spent(&self) -> usize {
        self.spent.load(Ordering::Relaxed)
    }

    /// Whether the pattern is found in the text. `spend` is asked first, and may forbid the work.
    pub(super) fn finds(
        &self,
        id: PatternId,
        text: &str,
        spend: impl FnOnce(usize) -> bool,
    ) -> Result<bool, String> {
        let (source, compiled) = &self.entries[id];
        let failed = |reason| format!("the pattern {} {reason}", short(source));
        let compiled = compiled
            .get_or_init(|| self.compile(source))
            .as_ref()
            .ok_or_else(|| failed("is too large, or has a syntax that is not supported"))?;

        if spend(compiled.work_for(text.len()))
            && let Ok(is_match) = compiled.regex.is_match(text)
        {
            return Ok(is_match);
        }
        Err(failed("takes too long"))
    }

    /// Compiles a pattern under the smallest of the memory limits in `SIZES` that suffices, and
    /// charges the schema's budget for each attempt. The result also has an estimate of what a
    /// match costs. Returns `None` if the pattern is too large or not supported.
    fn compile(&self, source: &str) -> Option<Box<Compiled>> {
        if source.len() > SOURCE_BYTES_MAX {
            return None;
        }
        let source = translate(source);

        // A pattern with look-around or back references is split into several automata, and matched
        // by backtracking. `backtracking_automata` estimates their number, and is `None` for any
        // other pattern.
        let tree = Expr::parse_tree(&source).ok()?;
        let backtracking_automata = backtracking_parts(&tree.expr);
        // Compiling a class that ignores case may visit all of Unicode, and so costs extra.
        let case_folding_cost = wide_folds(&tree.expr).saturating_mul(FOLD_COST);
        // The cost of a match grows with the number of states, and is quadratic in the text's
        // length if a look-around may scan the text again from each position (`rereads`).
        let states = states(&tree.expr);
        let rereads = backtracking_automata.is_some() && !looks_once(&tree.expr);

        // The memory that a pattern needs is not known beforehand, so try each limit in turn, and
        // stop paying for attempts once the schema's budget is used up.
        SIZES.into_iter().find_map(|size_limit| {
            let cost = size_limit
                .saturating_mul(backtracking_automata.unwrap_or(1))
                .saturating_add(case_folding_cost);
            let pay =
                |spent: usize| spent.checked_add(cost).filter(|total| *total <= ALL_SIZES_MAX);
            self.spent.fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay).ok()?;

            let mut builder = RegexBuilder::new(&source);
            builder.backtrack_limit(BACKTRACKS_MAX).delegate_size_limit(size_limit);
            let regex = builder.delegate_dfa_size_limit(size_limit).build().ok()?;

            // What a match will cost, by the size of the automaton. Backtracking costs far more.
            let size_factor = size_limit / SIZES[0];
            let (work_per_match, work_per_64_bytes) = if backtracking_automata.is_some() {
                (300, 512 * size_factor)
            } else {
                (1, 4 * size_factor)
            };
            Some(Box::new(Compiled { regex, work_per_match, work_per_64_bytes, states, rereads }))
        })
    }
}

/// The number of parts of an expression, if it needs more than an automaton: look-around, or a back reference.
fn backtracking_parts(root: &Expr) -> Option<usize> {
    let mut to_visit = vec![root];
    let mut count = 0;
    let mut is_plain = true;
    while let Some(expr) = to_visit.pop() {
        match expr {
            Expr::Empty | Expr::Literal { .. } | Expr::Assertion(_) => {}
            Expr::Any { .. } | Expr::Delegate { .. } => count += 1,
            Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) | Expr::Repeat { .. } => {}
            // A subroutine is copied wherever it is called, and JSON Schema has none.
            Expr::SubroutineCall(_) => return Some(usize::MAX),
            _ => is_plain = false,
        }
        to_visit.extend(expr.children_iter());
    }
    (!is_plain).then_some(count + 1)
}

/// The number of parts of an expression, with its counted repetitions written out.
fn states(root: &Expr) -> usize {
    let mut to_visit = vec![(root, 1_usize)];
    let mut count = 0_usize;
    while let Some((expr, times)) = to_visit.pop() {
        count = count.saturating_add(times);
        let copies = match expr {
            Expr::Repeat { lo, hi, .. } if *hi == usize::MAX => (*lo).max(1),
            Expr::Repeat { hi, .. } => *hi,
            _ => 1,
        };
        for child in expr.children_iter() {
            to_visit.push((child, times.saturating_mul(copies)));
        }
    }
    count
}

/// Whether all look-arounds of an expression directly follow its `^`, as in `^(?=.*a)(?!b).+`, so each runs only once.
fn looks_once(root: &Expr) -> bool {
    let Expr::Concat(parts) = root else { return false };
    let [Expr::Assertion(Assertion::StartText), rest @ ..] = parts.as_slice() else { return false };
    let looks = rest.iter().take_while(|part| matches!(part, Expr::LookAround(..))).count();
    let inner = rest[..looks].iter().flat_map(|look| look.children_iter());
    inner.chain(&rest[looks..]).all(|piece| backtracking_parts(piece).is_none())
}

/// The number of parts of classes that ignore case and may reach beyond ASCII: escapes, inner classes, other letters.
fn wide_folds(root: &Expr) -> usize {
    let mut to_visit = vec![root];
    let mut count = 0;
    while let Some(expr) = to_visit.pop() {
        if let Expr::Delegate { inner, casei: true } = expr {
            let members = inner.strip_prefix('[').unwrap_or(inner.as_str());
            count += members.matches(|c: char| c == '\\' || c == '[' || !c.is_ascii()).count();
        }
        to_visit.extend(expr.children_iter());
    }
    count
}

/// Refuses only the mistakes that every dialect refuses. Java knows escapes that are unknown here.
pub(super) fn check_syntax(source: &str) -> Result<(), String> {
    match Expr::parse_tree(&translate(source)) {
        Err(Error::ParseError(
            _,
            error @ (ParseError::GeneralParseError(_)
            | ParseError::UnclosedOpenParen
            | ParseError::InvalidClass
            | ParseError::TrailingBackslash
            | ParseError::RecursionExceeded),
        )) => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Translates a pattern from JSON Schema's dialect to that of `fancy_regex`. In JSON Schema `\d`
/// and `\w` are ASCII, an escaped sign is that sign, and a class has no classes or operators in it.
fn translate(source: &str) -> String {
    let mut out = String::new();
    let mut in_class = false;
    let mut characters = source.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some(letter @ ('d' | 'D' | 'w' | 'W' | 's' | 'S')) => {
                    out.push_str(match letter {
                        'd' => "[0-9]",
                        'D' => "[^0-9]",
                        'w' => "[0-9A-Za-z_]",
                        'W' => "[^0-9A-Za-z_]",
                        's' => "\\s",
                        _ => "\\S",
                    });
                    // After such an escape a dash is itself, and begins no range.
                    if in_class && characters.next_if_eq(&'-').is_some() {
                        out.push_str("\\-");
                    }
                }
                Some(letter) if letter.is_ascii_alphanumeric() => out.extend(['\\', letter]),
                // Write the sign by its code, as `\x{2e}`, which has no special meaning.
                Some(sign) => out.push_str(&format!("\\x{{{:x}}}", u32::from(sign))),
                None => out.push('\\'),
            },
            // Within a class, `fancy_regex` would read these as a nested class or as operators.
            '[' | '&' | '~' if in_class => {
                out.push_str(&format!("\\x{{{:x}}}", u32::from(character)))
            }
            '[' | ']' => {
                in_class = character == '[';
                out.push(character);
            }
            _ => out.push(character),
        }
    }
    out
}
