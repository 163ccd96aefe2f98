//! `ssl.principal.mapping.rules`: short names of users, made from the names in their certificates.
//!
//! Rules are separated by commas, and the first match wins. `DEFAULT` keeps the whole name. `RULE:PATTERN/REPLACEMENT/`
//! applies if the regular expression matches the whole name; a trailing `L` or `U` converts to lower or upper case.
//! Within a rule, commas are literal, and a backslash escapes a slash.

use std::fmt;

use vltava_protocol::java::Pattern;

/// The principal mapping rules of a listener.
pub(super) struct Rules(Vec<Rule>);

enum Rule {
    Default,
    Replace { pattern: Box<Pattern>, expression: String, replacement: String, letters: Letters },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Letters {
    AsTheyAre,
    Small,
    Capital,
}

impl Rules {
    /// Parses the value of `ssl.principal.mapping.rules`. The errors have Kafka's texts.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            // A `RULE:` is split into its pattern, its replacement, and all that follows them.
            let parsed = rest.strip_prefix("RULE:").and_then(|rule| {
                let (expression, rule) = until_slash(rule)?;
                let (replacement, rule) = until_slash(rule)?;
                Some((expression, replacement, rule))
            });

            // Pattern and replacement may contain commas, so look for the comma that ends the rule
            // only after them.
            let parsed_bytes = parsed.map_or(0, |(_, _, behind)| rest.len() - behind.len());
            let end =
                rest[parsed_bytes..].find(',').map_or(rest.len(), |comma| parsed_bytes + comma);
            let rule = rest[..end].trim_end();
            rest = rest.get(end + 1..).unwrap_or_default().trim_start();

            match parsed {
                Some((expression, replacement, _)) => {
                    // What follows the second slash: `L`, `U` or nothing.
                    let case_flag = &rule[parsed_bytes..];
                    rules.push(Self::replacing_rule(rule, expression, replacement, case_flag)?);
                }
                None if rule == "DEFAULT" => rules.push(Rule::Default),
                None if rule.is_empty() => {}
                None => {
                    // Kafka's error quotes the rule, and the part of it that could not be parsed.
                    return Err(invalid_rule(rule, rule.strip_prefix("DEFAULT").unwrap_or(rule)));
                }
            }
        }
        Ok(Self(rules))
    }

    /// Builds the rule with the text `rule` from its parts. `suffix` is what follows the second slash:
    /// `L`, `U` or nothing.
    fn replacing_rule(
        rule: &str,
        expression: &str,
        replacement: &str,
        suffix: &str,
    ) -> Result<Rule, String> {
        let (letters, unmatched) = match suffix {
            suffix if suffix.starts_with('L') => (Letters::Small, &suffix[1..]),
            suffix if suffix.starts_with('U') => (Letters::Capital, &suffix[1..]),
            suffix => (Letters::AsTheyAre, suffix),
        };
        if !unmatched.is_empty() {
            return Err(invalid_rule(rule, unmatched));
        }

        let pattern = Pattern::new(expression)
            .map(Box::new)
            .ok_or_else(|| format!("`{expression}` is not a regular expression"))?;
        let expression = expression.to_owned();
        let replacement = replacement.to_owned();
        Ok(Rule::Replace { pattern, expression, replacement, letters })
    }

    /// Returns the user's name for the distinguished name of a certificate, by the first rule that
    /// applies. The rule `DEFAULT` always applies, and keeps the name as it is.
    pub(super) fn apply(&self, name: &str) -> Result<String, String> {
        for rule in &self.0 {
            let Rule::Replace { pattern, replacement, letters, .. } = rule else {
                return Ok(name.to_owned());
            };
            let is_match = pattern
                .matches(name)
                .ok_or_else(|| format!("the rule {rule} takes too long for {name}"))?;
            if !is_match {
                continue;
            }

            let is_global = true;
            let user = pattern
                .replace(name, replacement, is_global)
                .ok_or_else(|| format!("the rule {rule} cannot be applied to {name}"))?;
            return Ok(match letters {
                Letters::AsTheyAre => user,
                Letters::Small => user.to_lowercase(),
                Letters::Capital => user.to_uppercase(),
            });
        }

        let rules: Vec<String> = self.0.iter().map(Rule::to_string).collect();
        Err(format!("No rules apply to {name}, rules [{}]", rules.join(", ")))
    }
}

fn invalid_rule(rule: &str, unmatched: &str) -> String {
    format!("Invalid rule: `{rule}`, unmatched substring: `{unmatched}`")
}

/// The text before the next slash that has no backslash before it, and the text behind it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, letter) in text.char_indices() {
        match letter {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '/' => return Some((&text[..index], &text[index + 1..])),
            _ => {}
        }
    }
    None
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Replace { expression, replacement, letters, .. } = self else {
            return f.write_str("DEFAULT");
        };
        let letters = match letters {
            Letters::AsTheyAre => "",
            Letters::Small => "/L",
            Letters::Capital => "/U",
        };
        write!(f, "RULE:{expression}/{replacement}{letters}")
    }
}

#[cfg(test)]
mod tests {
    use super::Rules;

    #[test]
    fn names() {
        let rules = "RULE:^CN=([^,]+),OU=Machines,.*$/machine-$1/, RULE:^CN=([A-Za-z]+) ([A-Za-z]+),OU=People.*$/$2.$1/L ,\
                     RULE:^cn=(.*?), ou=(.*?)$/$1@$2/U,RULE:^OU=a\\/b$/slash\\/$1/,DEFAULT";
        let rules = Rules::read(rules).expect("the rules are valid");
        for (name, user) in [
            ("CN=K1,OU=Machines,O=Guide,C=CZ", "machine-K1"),
            ("CN=Anna Mala,OU=People,O=Guide", "mala.anna"),
            ("cn=x, ou=y", "X@Y"),
            ("OU=a/b", "slash/$1"),
            ("CN=Visitor,OU=Guests", "CN=Visitor,OU=Guests"),
        ] {
            assert_eq!(rules.apply(name).as_deref(), Ok(user));
        }
    }

    #[test]
    fn no_rule_applies() {
        let rules = Rules::read("RULE:^CN=(a.*),.*$/$1/L,RULE:b/c/").expect("the rules are valid");
        let error = "No rules apply to CN=x, rules [RULE:^CN=(a.*),.*$/$1/L, RULE:b/c]";
        assert_eq!(rules.apply("CN=x"), Err(error.to_owned()));
    }

    #[test]
    fn invalid_rules_are_refused() {
        for rules in [
            "DEFAULTS",
            "RULE:a/b",
            "RULE:a/b/X",
            "RULE:a/b/LU",
            "default",
            "x",
            "DEFAULT;DEFAULT",
            "RULE:(/b/",
        ] {
            assert!(Rules::read(rules).is_err(), "{rules}");
        }
        for rules in ["", ",", "DEFAULT,", "RULE:a/b/, ,DEFAULT"] {
            assert!(Rules::read(rules).is_ok(), "{rules}");
        }
    }
}
