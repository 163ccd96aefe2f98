//! From Kerberos principals to the names of users: `sasl.kerberos.principal.to.local.rules`, as Kafka's
//! `KerberosShortNamer` reads and applies them.

use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::principal::Principal;
use vltava_protocol::java::Pattern;

#[derive(Debug)]
pub(super) struct ShortNamer {
    default_realm: String,
    rules: Vec<Rule>,
}

#[derive(Debug)]
struct Rule {
    text: String,
    /// The rule's transformation. None for `DEFAULT`, which maps a default-realm principal to its first part.
    change: Option<Change>,
}

/// A rule of the form `RULE:[parts:format](condition)s/from/to/g/L`.
#[derive(Debug)]
struct Change {
    parts: usize,
    format: String,
    condition: Option<Pattern>,
    substitution: Option<Substitution>,
    case: Option<Case>,
}

#[derive(Debug)]
struct Substitution {
    from: Pattern,
    to: String,
    is_repeated: bool,
}

impl Substitution {
    /// Applies the substitution. None where Java throws: when the replacement is used and refers to a group that does
    /// not exist.
    fn apply(&self, text: &str) -> Option<String> {
        let replaced = self.from.replace(text, &self.to, self.is_repeated)?;
        if self.refers_to_missing_group() && replaced != text { None } else { Some(replaced) }
    }

    /// Whether the replacement has a `$1` or the like for which the pattern has no group.
    fn refers_to_missing_group(&self) -> bool {
        self.to.match_indices('$').any(|(dollar, _)| {
            let backslashes =
                self.to[..dollar].bytes().rev().take_while(|byte| *byte == b'\\').count();
            let is_escaped = backslashes % 2 == 1;
            let group = self.to[dollar + 1..].chars().next().and_then(|digit| digit.to_digit(10));
            !is_escaped && group.is_some_and(|group| group as usize > self.from.groups())
        })
    }
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Lower,
    Upper,
}

impl ShortNamer {
    /// Reads the rules, which commas separate.
    pub(super) fn parse(default_realm: &str, rules: &str) -> Result<Self, String> {
        // A blank setting has no rules, but an empty rule in a list is an error.
        let rules = rules
            .split(',')
            .map(str::trim)
            .filter(|rule| !rule.is_empty() || !rules.trim().is_empty())
            .map(Rule::parse)
            .collect::<Result<_, _>>()?;
        Ok(Self { default_realm: default_realm.to_owned(), rules })
    }

    /// Maps `principal` to a user name by the first rule that applies.
    pub(super) fn name(&self, principal: &Principal) -> Result<String, String> {
        let has_separator =
            principal.parts.iter().chain([&principal.realm]).any(|part| part.contains(['/', '@']));
        if principal.parts.len() > 2 || has_separator {
            return Err(format!("Malformed Kerberos name: {principal}"));
        }

        for rule in &self.rules {
            if let Some(name) = rule.apply(principal, &self.default_realm)? {
                return Ok(name);
            }
        }

        let rules: Vec<_> = self.rules.iter().map(|rule| rule.text.as_str()).collect();
        Err(format!("No rules apply to {principal}, rules [{}]", rules.join(", ")))
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, String> {
        static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
            let pattern = r"^(?:(DEFAULT)|RULE:\[([0-9]*):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?(L|U)?)";
            Regex::new(pattern).expect("the pattern is a constant")
        });
        let captures = PATTERN.captures(text).ok_or_else(|| format!("Invalid rule: {text}"))?;
        let rest = &text[captures[0].len()..];
        if !rest.is_empty() {
            return Err(format!("Invalid rule: `{text}`, unmatched substring: `{rest}`"));
        }
        let change =
            if captures.get(1).is_some() { None } else { Some(Change::read(text, &captures)?) };
        Ok(Self { text: text.to_owned(), change })
    }

    /// Returns the user's name, or `None` if the rule does not apply to `principal`.
    fn apply(&self, principal: &Principal, default_realm: &str) -> Result<Option<String>, String> {
        let Some(change) = &self.change else {
            // The rule `DEFAULT`: a principal of the default realm gets its first component as its name.
            let is_local = principal.realm == default_realm;
            return Ok(is_local.then(|| principal.parts[0].clone()));
        };

        // The rule has the form `RULE:[parts:format](condition)s/pattern/replacement/`. It applies
        // only to principals with `parts` components: `kafka/host@REALM` has two.
        if change.parts != principal.parts.len() {
            return Ok(None);
        }

        // `base` is `format` with the realm for `$0` and the components for `$1`, `$2` and so on.
        // The condition must match `base`, and the substitution turns `base` into the name.
        let base = change.fill_in(principal)?;
        let too_slow = || format!("the rule {} takes too long for {principal}", self.text);
        if let Some(condition) = &change.condition
            && !condition.matches(&base).ok_or_else(too_slow)?
        {
            return Ok(None);
        }

        let name = match &change.substitution {
            Some(substitution) => substitution.apply(&base),
            None => Some(base),
        };
        let name = name.ok_or_else(|| format!("the rule {} fails for {principal}", self.text))?;
        if name.contains(['/', '@']) {
            return Err(format!("Non-simple name {name} after auth_to_local rule {}", self.text));
        }
        Ok(Some(match change.case {
            Some(Case::Lower) => name.to_lowercase(),
            Some(Case::Upper) => name.to_uppercase(),
            None => name,
        }))
    }
}

impl Change {
    /// Builds the rule `text` from the groups of its match in [`Rule::parse`].
    fn read(text: &str, captures: &Captures<'_>) -> Result<Self, String> {
        let [condition, from, to, repeat, case] =
            [4, 5, 6, 7, 8].map(|number| captures.get(number).map(|group| group.as_str()));
        let wrong = || format!("Invalid rule: {text}");

        let substitution = match (from, to) {
            (Some(from), Some(to)) => Some(Substitution {
                from: Pattern::new(from).ok_or_else(wrong)?,
                to: to.to_owned(),
                is_repeated: repeat.is_some(),
            }),
            _ => None,
        };

        let parts = captures[2].parse().map_err(|_| wrong())?;
        let format = captures[3].to_owned();
        let condition = condition.map(|text| Pattern::new(text).ok_or_else(wrong)).transpose()?;
        let case = case.map(|letter| if letter == "L" { Case::Lower } else { Case::Upper });
        Ok(Self { parts, format, condition, substitution, case })
    }

    /// Replaces `$0` by the realm and `$1`, `$2` by the parts of the principal.
    fn fill_in(&self, principal: &Principal) -> Result<String, String> {
        let mut pieces = self.format.split('$');
        let mut out = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
            let (number, rest) = piece.split_at(digits);
            let parameter = match number.parse::<usize>() {
                Ok(0) => Some(&principal.realm),
                Ok(number) => principal.parts.get(number - 1),
                Err(_) => None,
            };
            let Some(parameter) = parameter else {
                return Err(format!("bad format of a Kerberos rule: {}", self.format));
            };
            out.push_str(parameter);
            out.push_str(rest);
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: &str = "No rules apply";

    /// The expected results come from Kafka's class, with the default realm R.
    #[test]
    fn rules_apply_as_in_kafka() {
        let principals = ["alice@R", "alice@OTHER", "kafka/host.a@R", "Bob@R"];
        for (rules, expected) in [
            ("DEFAULT", ["alice", NONE, "kafka", "Bob"]),
            ("RULE:[1:$1]", ["alice", "alice", NONE, "Bob"]),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*//,DEFAULT", ["alice", "alice", "kafka", "Bob"]),
            ("RULE:[2:$1;$2](kafka;.*)s/;.*//", [NONE, NONE, "kafka", NONE]),
            ("RULE:[1:$1]/L", ["alice", "alice", NONE, "bob"]),
            ("RULE:[1:$1]/U", ["ALICE", "ALICE", NONE, "BOB"]),
            ("RULE:[1:$1](b.*)", [NONE, NONE, NONE, NONE]),
            ("RULE:[1:$1@$0]", ["Non-simple name", "Non-simple name", NONE, "Non-simple name"]),
            ("RULE:[1:$1]s/(.)(.*)/$2-$1/", ["lice-a", "lice-a", NONE, "ob-B"]),
            ("RULE:[1:$1]s/[a-c]/x/g/L", ["xlixe", "xlixe", NONE, "box"]),
            ("RULE:[2:$3]", [NONE, NONE, "bad format", NONE]),
            ("RULE:[1:$]", ["bad format", "bad format", NONE, "bad format"]),
            (r"RULE:[1:$1]s/o/\//", ["alice", "alice", NONE, "the rule"]),
            ("RULE:[0:x]", [NONE, NONE, NONE, NONE]),
            ("RULE:[1:$1]s/a/$3/", ["the rule", "the rule", NONE, "Bob"]),
            ("RULE:[1:$1]L", ["alice", "alice", NONE, "bob"]),
            ("RULE:[1:u$1.$0$0x]", ["ualice.RRx", "ualice.OTHEROTHERx", NONE, "uBob.RRx"]),
            ("DEFAULT ,RULE:[1:$1]", ["alice", "alice", "kafka", "Bob"]),
            ("", [NONE, NONE, NONE, NONE]),
        ] {
            let names = ShortNamer::parse("R", rules).expect(rules);
            for (principal, expected) in principals.into_iter().zip(expected) {
                let name = names.name(&Principal::parse(principal, None).expect("it is right"));
                match name {
                    Ok(name) => assert_eq!(name, expected, "{rules}"),
                    Err(error) => assert!(error.starts_with(expected), "{rules}: {error}"),
                }
            }
        }
    }

    #[test]
    fn wrong_rules_are_refused() {
        for rules in [
            "RULE:[:$1]",
            "DEFAULT/L",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]s/a/b/gg",
            "RULE:[1:$1](",
            "RULE:[1:$1]((a)",
            "default",
            "RULE:[1:$1]s/(/x/",
            "DEFAULT,,DEFAULT",
        ] {
            assert!(ShortNamer::parse("R", rules).is_err(), "{rules}");
        }
    }

    #[test]
    fn names_that_could_be_taken_for_others_are_refused() {
        let names = ShortNamer::parse("R", "DEFAULT").expect("it is right");
        for parts in [&["a/b"][..], &["a@R"], &["a", "b", "c"]] {
            let parts = parts.iter().map(|part| (*part).to_owned()).collect();
            let error =
                names.name(&Principal { parts, realm: "R".to_owned() }).expect_err("it is odd");
            assert!(error.starts_with("Malformed Kerberos name"), "{error}");
        }
    }
}
