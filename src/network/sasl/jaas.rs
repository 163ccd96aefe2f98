//! Reads JAAS configuration as Java does: the text of `sasl.jaas.config` by Kafka's rules, and JAAS files by those of
//! Java's `ConfigFile`.
//!
//! The text is full of passwords. An error names only what cannot be a part of one: the name of a known option, or the
//! first login module and its flag, which stand before every password.
//!
//! `${NAME}` in a JAAS file is replaced by the Java system property `-DNAME=…`, which must be set.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::{
    KERBEROS_MODULE, LISTENER, Lookup, Mechanism, OAUTHBEARER_MODULE, PLAIN_MODULE, SCRAM_MODULE,
};
use vltava_config::user_file;
use vltava_config::{JAAS_FILE, java_switch};
use vltava_protocol::encoding;

/// The supported login modules.
const MODULES: [&str; 4] = [PLAIN_MODULE, SCRAM_MODULE, OAUTHBEARER_MODULE, KERBEROS_MODULE];

pub(super) struct Module {
    /// The name of the login module's Java class.
    pub(super) class: String,
    /// The login module's options. Some are passwords.
    pub(super) options: BTreeMap<String, String>,
}

/// The options whose names an error may show. `user_NAME` is one, too.
const OPTIONS: [&str; 14] = [
    "username",
    "password",
    "tokenauth",
    "serviceName",
    "principal",
    "keyTab",
    "useKeyTab",
    "storeKey",
    "useTicketCache",
    "ticketCache",
    "renewTGT",
    "clientId",
    "clientSecret",
    "scope",
];

/// The side that a section of a JAAS file configures.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Side {
    /// A node: its listeners, and its own connections to those of others.
    Server,
    Client,
}

/// The options of the login module `class`.
pub(super) fn options_of<'a>(
    modules: &'a [Module],
    class: &str,
    mechanism: Mechanism,
) -> Result<&'a BTreeMap<String, String>, String> {
    let module = modules.iter().find(|module| module.class == class);
    module.map(|module| &module.options).ok_or_else(|| {
        format!("The JAAS configuration for {} needs the module {class}", mechanism.name())
    })
}

/// The login modules of `mechanism`: those of `sasl.jaas.config`, or of a section of the JAAS file.
pub(super) fn load(
    mechanism: Mechanism,
    settings: Lookup<'_>,
    side: Side,
) -> Result<Vec<Module>, String> {
    let modules = match settings(mechanism, "sasl.jaas.config") {
        Some(text) => {
            let modules = parse(&text)?;
            let count = modules.len();
            if count != 1 {
                return Err(format!("sasl.jaas.config takes one login module, and has {count}"));
            }
            modules
        }
        None => load_file(mechanism, settings, side)?,
    };

    match modules.iter().position(|module| !MODULES.contains(&&*module.class)) {
        // The error omits the module's name: with a stray quote, a password can be parsed as a module name.
        Some(index) => {
            Err(format!("No LoginModule found for number {} of {}", index + 1, mechanism.name()))
        }
        None => Ok(modules),
    }
}

/// The single login module in `modules`; an error unless there is exactly one.
pub(super) fn only(modules: Vec<Module>) -> Result<Module, String> {
    <[Module; 1]>::try_from(modules).map(|[module]| module).map_err(|modules| {
        format!(
            "The mechanism needs exactly one JAAS login module, but {} are configured",
            modules.len()
        )
    })
}

/// Reads the login modules of `side` from the JAAS file. For a server, the section of its listener
/// takes precedence over the general one.
fn load_file(
    mechanism: Mechanism,
    settings: Lookup<'_>,
    side: Side,
) -> Result<Vec<Module>, String> {
    let general_section = if side == Side::Server { "KafkaServer" } else { "KafkaClient" };
    let mut section_names = Vec::new();
    if let Some(listener) = settings(mechanism, LISTENER)
        && side == Side::Server
    {
        section_names.push(format!("{listener}.{general_section}"));
    }
    section_names.push(general_section.to_owned());

    let path = settings(mechanism, JAAS_FILE).map(|named| path_of(&named));
    if let Some(path) = &path {
        let read = user_file::read(path)
            .map_err(|error| format!("cannot read the JAAS file {path}: {error}"))?;
        let text = encoding::decode_lossy(&read)
            .map_err(|error| format!("the JAAS file {path}: {error}"))?;
        let section = parse_file(&text, &section_names)
            .map_err(|error| format!("the JAAS file {path}: {error}"))?;
        if let Some(mut modules) = section {
            // Replace `${NAME}` by Java's system properties.
            for value in modules.iter_mut().flat_map(|module| module.options.values_mut()) {
                // The text of a placeholder is no secret, so it must never serve as a password.
                *value = expanded(value, &property).ok_or_else(|| {
                    format!("the JAAS file {path} has a ${{NAME}} that no -DNAME=VALUE defines")
                })?;
            }
            return Ok(modules);
        }
    }

    let section_names: Vec<String> =
        section_names.iter().rev().map(|name| format!("'{name}'")).collect();
    Err(format!(
        "There is no JAAS entry {}, and '{JAAS_FILE}' is {}. Set sasl.jaas.config for {}",
        section_names.join(" or "),
        path.as_deref().unwrap_or("not set"),
        mechanism.name(),
    ))
}

/// The path in the system property that names the JAAS file. It may be a `file:` URL, and may start with `=`.
fn path_of(named: &str) -> String {
    let named = named.strip_prefix('=').unwrap_or(named);
    let named = expanded(named, &property).unwrap_or_else(|| named.to_owned());
    match named.strip_prefix("file:") {
        Some(rest) => rest.strip_prefix("//localhost").unwrap_or(rest).replace("%20", " "),
        None => named,
    }
}

/// A Java system property: one given with `-D`, or a built-in one that names a folder.
fn property(name: &str) -> Option<String> {
    java_switch(name).or_else(|| match name {
        "/" | "file.separator" => Some("/".to_owned()),
        "user.home" => std::env::var("HOME").ok(),
        "user.dir" => Some(std::env::current_dir().ok()?.display().to_string()),
        _ => None,
    })
}

/// The text with the value of each property in the place of `${NAME}`; `None` if one is not set.
fn expanded(text: &str, property: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let mut pieces = text.split("${");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // As in Java, `${{` and a `${` that is never closed are ordinary characters.
        result += &match piece.split_once('}') {
            Some((name, rest)) if !name.starts_with('{') => property(name)? + rest,
            _ => format!("${{{piece}"),
        };
    }
    Some(result)
}

#[derive(Clone, PartialEq, Debug)]
enum Token {
    /// A word, or a quoted text. The tokens of Java that carry a string.
    Text(String),
    Number,
    Sign(char),
}

impl Token {
    fn text(self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

/// Java's `StreamTokenizer`, set up as for JAAS.
struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
    /// JAAS files have `*` in words, and `sasl.jaas.config` has not.
    has_stars: bool,
}

impl<'a> Tokens<'a> {
    fn new(text: &'a str, has_stars: bool) -> Self {
        Self { rest: text.chars().peekable(), has_stars }
    }

    fn is_letter(&self, c: char) -> bool {
        c.is_ascii_alphabetic()
            || matches!(c, '_' | '$' | '-')
            || c >= '\u{a0}'
            || (c == '*' && self.has_stars)
    }

    fn skip_line(&mut self) {
        while self.rest.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {}
    }

    /// Skips the comment whose `/` has been read. A `/` alone begins a comment, too.
    fn skip_comment(&mut self) {
        if self.rest.next() != Some('*') {
            return self.skip_line();
        }
        let mut before = ' ';
        for c in self.rest.by_ref() {
            if before == '*' && c == '/' {
                return;
            }
            before = c;
        }
    }

    /// Reads a number, which has no text in Java's tokenizer. A lone `-` is a symbol.
    fn number(&mut self, first: char) -> Token {
        if first == '-' && !self.rest.peek().is_some_and(|c| c.is_ascii_digit() || *c == '.') {
            return Token::Sign('-');
        }
        let mut has_point = first == '.';
        while let Some(c) = self.rest.next_if(|c| c.is_ascii_digit() || (*c == '.' && !has_point)) {
            has_point |= c == '.';
        }
        Token::Number
    }

    /// The text up to `quote` or to the end of the line.
    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(c) = self.rest.next_if(|c| !matches!(c, '\n' | '\r')) {
            if c == quote {
                break;
            }
            text.extend(if c == '\\' { self.escaped() } else { Some(c) });
        }
        text
    }

    /// Reads the rest of an escape sequence after its backslash.
    fn escaped(&mut self) -> Option<char> {
        let first = self.rest.next()?;
        let Some(mut code) = first.to_digit(8) else {
            return Some(match first {
                'a' => '\u{7}',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                other => other,
            });
        };

        // Up to \377: a third digit belongs to the code only after 0 to 3.
        for _ in 0..if first <= '3' { 2 } else { 1 } {
            let Some(digit) = self.rest.peek().and_then(|c| c.to_digit(8)) else { break };
            self.rest.next();
            code = code * 8 + digit;
        }
        char::from_u32(code)
    }

    /// Reads the rest of the word that begins with `first`.
    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        while let Some(c) = self.rest.peek().copied() {
            if !(self.is_letter(c) || c.is_ascii_digit() || c == '.') {
                break;
            }
            word.push(c);
            self.rest.next();
        }
        word
    }
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            let first = self.rest.find(|c| *c > ' ')?;
            return Some(match first {
                '0'..='9' | '.' | '-' => self.number(first),
                '"' | '\'' => Token::Text(self.quoted(first)),
                '/' => {
                    self.skip_comment();
                    continue;
                }
                _ if self.is_letter(first) => Token::Text(self.word(first)),
                sign => Token::Sign(sign),
            });
        }
    }
}

fn is_flag(text: &str) -> bool {
    ["required", "requisite", "sufficient", "optional"]
        .iter()
        .any(|flag| flag.eq_ignore_ascii_case(text))
}

/// How an error names the option `key`, the `number`th of its module.
fn shown(key: Option<&str>, number: usize) -> String {
    match key {
        Some(key) if OPTIONS.contains(&key) || is_user(key) => format!("key '{key}'"),
        _ => format!("option {number}"),
    }
}

/// Whether `key` has the form `user_NAME`. With a stray quote, any part of a password may be parsed as a key.
fn is_user(key: &str) -> bool {
    key.strip_prefix("user_").is_some_and(|name| {
        !name.is_empty()
            && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'))
    })
}

/// The login modules of a `sasl.jaas.config`.
pub(super) fn parse(text: &str) -> Result<Vec<Module>, String> {
    let mut tokens = Tokens::new(text, false);
    let mut modules = Vec::new();
    while let Some(first) = tokens.next() {
        modules.push(module(first, &mut tokens, modules.is_empty())?);
    }
    if modules.is_empty() {
        Err("Login module not specified in JAAS config".to_owned())
    } else {
        Ok(modules)
    }
}

/// Parses the rest of a login module after its `class`: `FLAG key=value … ;`.
///
/// An error quotes the flag only if the module `is_first`. Later, a stray quote may have put a part
/// of a password in its place.
fn module(class: Token, tokens: &mut Tokens<'_>, is_first: bool) -> Result<Module, String> {
    let flag =
        tokens.next().ok_or("A JAAS login module lacks its control flag, such as required")?;
    let flag = flag
        .text()
        .ok_or("The control flag of a JAAS login module must be a word, such as required")?;
    if !is_flag(&flag) {
        let flag = if is_first { format!(" '{flag}'") } else { String::new() };
        return Err(format!("A JAAS login module has an unknown control flag{flag}"));
    }

    let mut options = BTreeMap::new();
    // Options are numbered, so that an error can point to one without quoting it.
    for number in 1.. {
        let key = match tokens.next() {
            None => return Err("A JAAS entry lacks its closing semicolon".to_owned()),
            Some(Token::Sign(';')) => break,
            Some(token) => token.text(),
        };
        let is_assigned = tokens.next() == Some(Token::Sign('='));
        let value = tokens.next().and_then(Token::text);
        match (&key, value) {
            (Some(key), Some(value)) if is_assigned => {
                options.insert(key.clone(), value);
            }
            _ => {
                let key = shown(key.as_deref(), number);
                return Err(format!(
                    "Value not specified for {key} in JAAS config. Quote a value unless it is a word of letters"
                ));
            }
        }
    }

    let class = class.text().ok_or("Login module not specified in JAAS config")?;
    Ok(Module { class, options })
}

/// The login modules of the first section in `names` that a JAAS file has. As in Java, an empty section counts as
/// missing.
pub(super) fn parse_file(text: &str, names: &[String]) -> Result<Option<Vec<Module>>, String> {
    let mut tokens = Tokens::new(text, true);
    let mut sections = BTreeMap::new();
    while let Some(name) = tokens.next() {
        let name = name.text().ok_or("expected the name of a section")?;
        let modules = section(&mut tokens)?;
        if sections.insert(name, modules).is_some() {
            return Err("two sections have the same name".to_owned());
        }
    }

    for name in names {
        if let Some(modules) = sections.remove(name)
            && !modules.is_empty()
        {
            return Ok(Some(modules));
        }
    }
    Ok(None)
}

/// Parses the rest of a section after its name: `{ MODULES };`.
fn section(tokens: &mut Tokens<'_>) -> Result<Vec<Module>, String> {
    if tokens.next() != Some(Token::Sign('{')) {
        return Err("expected '{' after the name of a section".to_owned());
    }
    let mut modules = Vec::new();
    loop {
        match tokens.next() {
            Some(Token::Sign('}')) => break,
            Some(class) => modules.push(module(class, tokens, false)?),
            None => return Err("expected '}' at the end of a section".to_owned()),
        }
    }
    match tokens.next() {
        Some(Token::Sign(';')) => Ok(modules),
        _ => Err("expected ';' after the '}' of a section".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `text` as the options of one login module.
    fn options(text: &str) -> Result<Vec<(String, String)>, String> {
        let modules = parse(&format!("a.b.Module required {text}"))?;
        Ok(modules.into_iter().flat_map(|module| module.options).collect())
    }

    #[test]
    fn options_are_read_as_by_kafka() {
        for (text, expected) in [
            (";", &[][..]),
            ("x=\"1\";", &[("x", "1")]),
            ("x=a.b-c$d_e9;", &[("x", "a.b-c$d_e9")]),
            ("x='a\"b';", &[("x", "a\"b")]),
            ("x=\"a'b\" ; ", &[("x", "a'b")]),
            ("x=\"a;b=c\";", &[("x", "a;b=c")]),
            ("x=\"a\\\"b\\\\c\\n\\t\\101\\q\\477\\0\";", &[("x", "a\"b\\c\n\tAq'7\0")]),
            ("x=\"\\8\\18\\1234\";", &[("x", "8\u{1}8S4")]),
            ("x=\"a\" y=b;", &[("x", "a"), ("y", "b")]),
            ("x=\"a\"y=\"b\";", &[("x", "a"), ("y", "b")]),
            ("x=a // c\n;", &[("x", "a")]),
            ("x=a/*c*/y=b;", &[("x", "a"), ("y", "b")]),
            ("x=é;", &[("x", "é")]),
            ("x=\"€😀\";", &[("x", "€😀")]),
            ("x=\"\";", &[("x", "")]),
            ("\"x y\"=a;", &[("x y", "a")]),
            ("x=a x=b;", &[("x", "b")]),
            ("\n\t x = a ;", &[("x", "a")]),
            ("x=a; c.D sufficient y=b;", &[("x", "a"), ("y", "b")]),
        ] {
            let expected: Vec<_> = expected
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect();
            assert_eq!(options(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn syntax_errors_match_kafkas() {
        let unfinished = "A JAAS entry lacks its closing semicolon";
        for (text, expected) in [
            ("", unfinished),
            ("x=a", unfinished),
            ("x=\"a", unfinished),
            ("x=\"a\\", unfinished),
            ("x=a/b;", unfinished),
            ("password=1;", "Value not specified for key 'password' in JAAS config"),
            ("password=-a;", "Value not specified for key 'password' in JAAS config"),
            ("user_bob;", "Value not specified for key 'user_bob' in JAAS config"),
            ("username=a password=;", "Value not specified for key 'password' in JAAS config"),
            ("=a;", "Value not specified for option 1 in JAAS config"),
            ("x=a,y=b;", "Value not specified for option 2 in JAAS config"),
            ("x=a@b;", "Value not specified for option 2 in JAAS config"),
            ("x=a;;", "A JAAS login module lacks its control flag, such as required"),
        ] {
            let error = options(text).expect_err(text);
            assert!(error.starts_with(expected), "{text}: {error}");
        }
        for (text, expected) in [
            (" ", "Login module not specified in JAAS config"),
            ("a.b.Module", "A JAAS login module lacks its control flag, such as required"),
            ("a.b.Module wrong;", "A JAAS login module has an unknown control flag 'wrong'"),
            (
                "KafkaServer { };",
                "The control flag of a JAAS login module must be a word, such as required",
            ),
            ("1 required;", "Login module not specified in JAAS config"),
        ] {
            assert_eq!(parse(text).err().as_deref(), Some(expected), "{text}");
        }
        assert!(parse("a.B REQUIRED; \"c d\" \"optional\";").is_ok());
    }

    #[test]
    fn errors_show_no_passwords() {
        // Each text has a missing or stray quote, which leaves the secret unquoted.
        for text in [
            "password=\"a\"secret\";",
            "password=\"a\nsecret\";",
            "password=a secret;",
            "password=\"a\";secret secret;",
            "password=\"a\"; secret x;",
            "password=\"a\" user_\"secret\";",
            "password=\"a\" \"user_!secret\";",
        ] {
            let error = options(text).expect_err(text);
            assert!(!error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn java_properties_are_expanded_in_values() {
        let property = |name: &str| (name == "secret").then(|| "word".to_owned());
        let text = expanded("a${secret}$b${{other}}${secret}${", &property);
        assert_eq!(text.as_deref(), Some("aword$b${{other}}word${"));
        assert_eq!(expanded("${other}", &property), None);
    }

    #[test]
    fn files_have_sections() {
        let text = "/* users */ KafkaServer {\n a.B required user_x=\"1\";\n c.D optional;\n};\nother.KafkaServer { };";
        let find = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            parse_file(text, &names).map(|modules| modules.map(|modules| modules.len()))
        };
        assert_eq!(find(&["sasl.KafkaServer", "KafkaServer"]), Ok(Some(2)));
        assert_eq!(find(&["other.KafkaServer", "KafkaServer"]), Ok(Some(2)));
        assert_eq!(find(&["KafkaClient"]), Ok(None));
        for text in
            ["A", "A {", "A { a.B required; }", "A { a.B required };", "{ };", "A { }; A { };"]
        {
            assert!(parse_file(text, &[]).is_err(), "{text}");
        }
    }
}
