//! The values by which groups may list a user: `ldap.group.member.attribute` and its pattern. Pure.

use regex::Regex;

/// The attribute with the members of a group.
pub(super) struct Members {
    pub(super) attribute: String,
    /// The pattern, with the fixed texts before and after the user's name.
    pattern: Option<(Regex, String, String)>,
}

/// The only text that a part of a pattern is meant to match. A dot stands for itself, as in a domain's name.
fn literal(part: &str) -> Option<String> {
    let mut letters = part.chars();
    let mut text = String::new();
    while let Some(letter) = letters.next() {
        text.push(match letter {
            '\\' => letters.next().filter(|next| !next.is_alphanumeric())?,
            _ if "()[]{}*+?|^$".contains(letter) => return None,
            _ => letter,
        });
    }
    Some(text)
}

/// Splits a pattern around its group. The directory can only be searched for whole values.
fn split(pattern: &str) -> Option<(Regex, String, String)> {
    let (before, rest) = pattern.trim_start_matches('^').trim_end_matches('$').split_once('(')?;
    let whole =
        Regex::new(&format!("^(?:{pattern})$")).ok().filter(|regex| regex.captures_len() == 2)?;
    Some((whole, literal(before)?, literal(rest.split_once(')')?.1)?))
}

impl Members {
    pub(super) fn new(attribute: String, pattern: Option<&str>) -> Result<Self, String> {
        let members = Self { attribute, pattern: pattern.and_then(split) };
        // A link to an entry is found without the pattern.
        if pattern.is_some() && members.pattern.is_none() && !members.has_links() {
            return Err("ldap.group.member.attribute.pattern must be a fixed text around one group, such as \
                        uid=(.*),ou=users,dc=example,dc=com: otherwise a user's groups cannot be searched for"
                .to_owned());
        }
        Ok(members)
    }

    /// Whether the attribute lists members by the distinguished names of their entries.
    fn has_links(&self) -> bool {
        ["member", "uniqueMember"].iter().any(|name| self.attribute.eq_ignore_ascii_case(name))
    }

    /// The values for the user `name`, besides the distinguished name of its entry.
    pub(super) fn values(&self, name: &str) -> Vec<String> {
        let mut values = Vec::new();
        // A name must not pass for the distinguished name of somebody else.
        if !self.has_links() && !name.contains('=') {
            values.push(name.to_owned());
        }
        if let Some((whole, before, after)) = &self.pattern {
            let value = format!("{before}{name}{after}");
            if whole.is_match(&value) {
                values.push(value);
            }
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_followed_or_needless_or_refused() {
        let values = |attribute: &str, pattern| {
            Members::new(attribute.to_owned(), Some(pattern))
                .ok()
                .map(|it| it.values("ann").join(" "))
        };
        assert_eq!(
            values("memberUid", r"^cn=([^,]*),o=a\.b$").as_deref(),
            Some("ann cn=ann,o=a.b")
        );
        assert_eq!(values("member", "CN=([^,]*),.*").as_deref(), Some(""));
        for pattern in ["CN=([^,]*),.*", "(?i)cn=(.*)", "cn=(a)(b)", "cn=.*", r"(.*)\d"] {
            assert_eq!(values("memberUid", pattern), None, "{pattern}");
        }
    }
}
