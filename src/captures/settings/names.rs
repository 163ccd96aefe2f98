//! Chooses tables and columns by their names, and makes names that Kafka and Avro accept. Pure.

use super::given::Given;
use vltava_protocol::java::Pattern;

/// Regular expressions as Debezium reads them: each must match a whole name, in any case. Here a
/// dot also matches a line break, so that `.*` leaves no name out.
#[derive(Default)]
pub(crate) struct Patterns(Vec<Expression>);

pub(crate) struct Expression {
    /// As the user has written it.
    pub(crate) text: String,
    pattern: Pattern,
}

/// The names that a pair of settings such as `table.include.list` and `table.exclude.list` lets pass.
pub(crate) struct Filter {
    pub(crate) included: Option<Patterns>,
    pub(crate) excluded: Option<Patterns>,
}

impl Expression {
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.pattern.matches(name) == Some(true)
    }
}

impl Patterns {
    /// Reads a list with commas. A comma within an expression is written `\,`.
    pub(crate) fn parse(list: &str) -> Option<Self> {
        // No setting has a zero byte, so that can stand in for the comma meanwhile.
        let list = list.replace("\\,", "\0");
        let expressions = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        let parse_one = |expression: &str| {
            let text = expression.replace('\0', ",");
            Some(Expression { pattern: Pattern::new(&format!("(?is){text}"))?, text })
        };
        expressions.map(parse_one).collect::<Option<_>>().map(Self)
    }

    pub(crate) fn expressions(&self) -> &[Expression] {
        &self.0
    }

    /// The index of the first expression that matches `name`.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|expression| expression.matches(name))
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.position(name).is_some()
    }

    /// Like [`Self::matches`], for expressions that hide something. One that is too costly to decide
    /// counts as a match.
    pub(crate) fn may_match(&self, name: &str) -> bool {
        self.0.iter().any(|expression| expression.pattern.matches(name) != Some(false))
    }
}

impl Filter {
    /// Reads the two settings for this `kind` of names, such as `table`.
    pub(super) fn read(given: &mut Given, kind: &str) -> Self {
        let included = given.patterns(&format!("{kind}.include.list"));
        let excluded = given.patterns(&format!("{kind}.exclude.list"));
        if included.is_some() && excluded.is_some() {
            given.refuse(
                &format!("{kind}.exclude.list"),
                format!("cannot go with {kind}.include.list"),
            );
        }
        Self { included, excluded }
    }

    pub(crate) fn passes(&self, name: &str) -> bool {
        let is_included = self.included.as_ref().is_none_or(|patterns| patterns.matches(name));
        is_included && !self.excludes(name)
    }

    pub(crate) fn excludes(&self, name: &str) -> bool {
        self.excluded.as_ref().is_some_and(|patterns| patterns.may_match(name))
    }
}

/// Replaces each character of `name` that is no letter or digit of ASCII, and not in `others`.
pub(crate) fn with_underscores(name: &str, others: &str) -> String {
    let mut plain = String::new();
    for letter in name.chars() {
        if letter.is_ascii_alphanumeric() || others.contains(letter) {
            plain.push(letter);
        } else {
            // Java counts some characters twice.
            plain.push_str(&"_".repeat(letter.len_utf16()));
        }
    }
    plain
}

/// Makes a valid name of a field of Avro.
pub(crate) fn avro_name(name: &str) -> String {
    let plain = with_underscores(name, "");
    if plain.starts_with(|letter: char| !letter.is_ascii_digit()) {
        plain
    } else {
        format!("_{plain}")
    }
}

/// Makes a valid name of a record of Avro, whose parts are separated by dots.
pub(crate) fn avro_full_name(name: &str) -> String {
    Vec::from_iter(name.split('.').map(avro_name)).join(".")
}
