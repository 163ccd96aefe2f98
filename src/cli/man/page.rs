//! A manual page in the language of `man` (roff). Knows no commands.

use std::fmt::Write as _;

/// The distance of tab stops in a terminal.
const TAB: usize = 8;

/// A page under construction.
#[derive(Debug)]
pub(super) struct Page {
    file: String,
    text: String,
}

impl Page {
    /// A page with its name and a line about it, by which `apropos` finds it.
    pub(super) fn new(name: &str, section: u8, summary: &str) -> Self {
        let version = env!("CARGO_PKG_VERSION");
        let mut page = Self { file: format!("{name}.{section}"), text: String::new() };
        let title = name.to_uppercase();
        page.line(&format!(".TH {title} {section} \"\" \"Vltava {version}\" \"Vltava\""));
        page.section("NAME");
        page.line(&format!("{} \\- {}", escape(name), escape(summary)));
        page
    }

    /// The file name of the manual page.
    pub(super) fn file(&self) -> &str {
        &self.file
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn section(&mut self, title: &str) {
        self.line(&format!(".SH {title}"));
    }

    pub(super) fn subsection(&mut self, title: &str) {
        self.line(&format!(".SS {}", escape(title)));
    }

    /// Adds a paragraph, which `man` wraps.
    pub(super) fn paragraph(&mut self, text: &str) {
        self.begin_paragraph();
        self.line(&escape(text));
    }

    /// Adds a term with its description below it.
    pub(super) fn entry(&mut self, term: &str, text: &str) {
        self.line(".TP");
        self.line(&format!("\\fB{}\\fR", escape(term)));
        self.line(&escape(text));
    }

    /// Adds preformatted lines.
    pub(super) fn verbatim(&mut self, text: &str) {
        self.begin_paragraph();
        self.line(".nf");
        for line in text.trim_end().lines() {
            self.line(&escape(expand(line).trim_end()));
        }
        self.line(".fi");
    }

    fn begin_paragraph(&mut self) {
        // A section heading already begins a paragraph.
        if !self.text.lines().next_back().is_some_and(|line| line.starts_with(".S")) {
            self.line(".PP");
        }
    }

    fn line(&mut self, line: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{line}");
    }
}

/// Expands tabs to spaces: the tab stops of `man` differ from a terminal's.
fn expand(line: &str) -> String {
    let mut expanded = String::with_capacity(line.len());
    let mut column = 0;
    for letter in line.chars() {
        let width = if letter == '\t' { TAB - column % TAB } else { 1 };
        match letter {
            '\t' => expanded.extend(std::iter::repeat_n(' ', width)),
            letter => expanded.push(letter),
        }
        column += width;
    }
    expanded
}

/// Escapes text for roff. Dashes and quotes stay the ASCII ones that can be typed.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    if text.starts_with(['.', '\'']) {
        escaped.push_str("\\&");
    }
    for letter in text.chars() {
        match letter {
            '\\' => escaped.push_str("\\e"),
            '-' => escaped.push_str("\\-"),
            '\'' => escaped.push_str("\\(aq"),
            '`' => escaped.push_str("\\(ga"),
            '^' => escaped.push_str("\\(ha"),
            '~' => escaped.push_str("\\(ti"),
            letter => escaped.push(letter),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_rendered_as_roff() {
        let mut page = Page::new("a-b", 1, "does b");
        page.section("OPTIONS");
        page.entry("--c", "It isn't \\n.");
        page.verbatim("a\tb \n\n.d\n\n");
        assert_eq!(page.file(), "a-b.1");
        let (head, body) = page.text().split_once('\n').expect("lines");
        assert!(head.starts_with(".TH A-B 1 \"\" \"Vltava "), "{head}");
        let expected = ".SH NAME\na\\-b \\- does b\n.SH OPTIONS\n.TP\n\\fB\\-\\-c\\fR\nIt isn\\(aqt \\en.\n.PP\n.nf\n\
                        a       b\n\n\\&.d\n.fi\n";
        assert_eq!(body, expected);
    }
}
