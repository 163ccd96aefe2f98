//! `String.replaceAll` and `String.replaceFirst`.

use fancy_regex::Captures;

use super::Pattern;

impl Pattern {
    /// Returns `text` with the first match replaced, or all matches if `is_global`. Returns `None`
    /// if matching takes too long, or the replacement is invalid.
    ///
    /// In the replacement, `$1` stands for a group, and a backslash makes the next character text. A number without a
    /// group is text too, as in Kafka's rules for names.
    pub fn replace(&self, text: &str, replacement: &str, is_global: bool) -> Option<String> {
        let mut out = String::with_capacity(text.len());
        let mut copied = 0;
        let mut from = 0;
        while from <= text.len() {
            let Some(captures) = self.part.captures_from_pos(text, from).ok()? else { break };
            let whole = captures.get(0)?;
            out.push_str(&text[copied..whole.start()]);
            self.expand(&captures, replacement, &mut out)?;
            copied = whole.end();
            if !is_global {
                break;
            }

            // Java looks for an empty match right behind another match, but only once at each place.
            let next = text[whole.end()..].chars().next().map_or(1, char::len_utf8);
            from = if whole.start() == whole.end() { whole.end() + next } else { whole.end() };
        }
        out.push_str(&text[copied..]);
        Some(out)
    }

    /// Appends `replacement` to `out`, with the text of the group in place of each `$1`, `$2` and
    /// so on. Returns `None` if a `$` has no digit after it, or a backslash ends the replacement.
    fn expand(
        &self,
        captures: &Captures<'_, str>,
        replacement: &str,
        out: &mut String,
    ) -> Option<()> {
        let group_count = self.groups();
        let mut rest = replacement.chars().peekable();
        while let Some(letter) = rest.next() {
            match letter {
                '\\' => out.push(rest.next()?),
                '$' => {
                    let mut group = rest.next()?.to_digit(10)? as usize;
                    // A reference to a group that does not exist stays as text.
                    if group > group_count {
                        out.push('$');
                        out.push_str(&group.to_string());
                        continue;
                    }

                    // Further digits extend the group number after `$` as long as such a group exists.
                    while let Some(digit) = rest.peek().and_then(|next| next.to_digit(10)) {
                        let longer = group * 10 + digit as usize;
                        if longer > group_count {
                            break;
                        }
                        group = longer;
                        rest.next();
                    }
                    out.push_str(captures.get(group).map_or("", |group| group.as_str()));
                }
                _ => out.push(letter),
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::Pattern;

    #[test]
    fn replacements() {
        for (pattern, text, replacement, all, first) in [
            ("(a)(b)?", "abac", "<$1$2>", "<ab><a>c", "<ab>ac"),
            ("a*", "baac", "-", "-b--c-", "-baac"),
            (".*", "abc", "x", "xx", "x"),
            ("(.)", "é", "$10\\$$2", "é0$$2", "é0$$2"),
            ("^.", "aaa", "", "aa", "aa"),
        ] {
            let pattern = Pattern::new(pattern).expect("it is one");
            assert_eq!(pattern.replace(text, replacement, true).as_deref(), Some(all), "{text}");
            assert_eq!(pattern.replace(text, replacement, false).as_deref(), Some(first), "{text}");
        }
        let pattern = Pattern::new("a").expect("it is one");
        for replacement in ["$", "$x", "\\"] {
            assert_eq!(pattern.replace("a", replacement, true), None, "{replacement}");
        }
    }
}
