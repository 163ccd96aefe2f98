//! Prints a syntax tree as the text that Confluent's registry stores. Blanks matter: ids are found by its hash.
//!
//! The output differs where `protoc` refuses Confluent's text: a default of bytes has quotes, NUL is escaped, a very
//! large number has a point, and a normalised enum of proto3 begins with 0.

use std::sync::Arc;

use super::cursor::is_word_byte;
use super::tree::{
    Argument, Enum, Extend, Field, File, Literal, Message, NUMBER_MAX, Range, Reserved, Service,
    Setting,
};

/// `format=ignore_extensions` leaves out extensions, their ranges, and custom options other than Confluent's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extensions {
    Keep,
    Ignore,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    Valid,
    /// Prints a text that `protoc` accepts, in which each enum also begins with its constant 0.
    ZeroFirst,
    /// Exactly the text that Confluent's registry prints.
    Former,
}

pub(super) fn file(file: &File, extensions: Extensions) -> String {
    print_file(file, extensions, Spelling::Valid)
}

/// Prints a normalized file, whose enum constants are sorted.
pub(super) fn normalized(file: &File) -> String {
    print_file(
        file,
        Extensions::Keep,
        if file.is_proto3() { Spelling::ZeroFirst } else { Spelling::Valid },
    )
}

/// Prints the file exactly as Confluent's registry does, even where `protoc` would refuse the text.
pub(super) fn former(file: &File) -> String {
    print_file(file, Extensions::Keep, Spelling::Former)
}

/// Prints a whole file, with its parts in the order in which Confluent's registry prints them.
/// `section` prints a line break and then a list of items, at the given level of indentation.
/// `options_to_print` leaves out custom options other than Confluent's if `extensions` is `Ignore`.
fn print_file(file: &File, extensions: Extensions, spelling: Spelling) -> String {
    let mut printer = Printer { out: String::new(), depth: 0, extensions, spelling };
    if let Some(syntax) = file.syntax {
        printer.put(&format!("syntax = \"{}\";\n", syntax.name()));
    }
    if !file.package.is_empty() {
        printer.put(&format!("package {};\n", file.package));
    }

    let imports = file
        .imports
        .iter()
        .map(|path| ("", path))
        .chain(file.public_imports.iter().map(|path| ("public ", path)));
    printer.section(0, imports, |printer, (kind, path)| {
        printer.put(&format!("import {kind}{};\n", quoted(path)));
    });

    printer.section(0, printer.options_to_print(&file.options), Printer::option);
    printer.types(0, &file.messages, &file.enums);
    if extensions == Extensions::Keep {
        printer.section(0, &file.extends, Printer::extend);
    }
    printer.section(0, &file.services, Printer::service);
    printer.out
}

struct Printer {
    out: String,
    depth: usize,
    extensions: Extensions,
    spelling: Spelling,
}

impl Printer {
    /// Appends a piece of a line, or its end. Empty lines are indented like all others.
    fn put(&mut self, piece: &str) {
        if self.out.ends_with('\n') {
            self.out.extend(std::iter::repeat_n("  ", self.depth));
        }
        self.out.push_str(piece);
    }

    fn indented(&mut self, levels: usize, print: impl FnOnce(&mut Self)) {
        self.depth += levels;
        print(self);
        self.depth -= levels;
    }

    /// Prints a line break and then the items, indented by `levels`. Prints nothing if there are no
    /// items.
    fn section<T>(
        &mut self,
        levels: usize,
        items: impl IntoIterator<Item = T>,
        print: impl Fn(&mut Self, T),
    ) {
        for (index, item) in items.into_iter().enumerate() {
            if index == 0 {
                self.put("\n");
            }
            self.indented(levels, |printer| print(printer, item));
        }
    }

    /// Prints the items on lines of their own, with commas, between an opening and a closing bracket.
    fn lines<T>(&mut self, signs: [&str; 2], items: &[T], print: impl Fn(&mut Self, &T)) {
        self.put(signs[0]);
        self.put("\n");
        self.indented(1, |printer| {
            for (index, item) in items.iter().enumerate() {
                print(printer, item);
                printer.put(if index + 1 < items.len() { ",\n" } else { "\n" });
            }
        });
        self.put(signs[1]);
    }

    /// As [`Self::lines`] in brackets, but a single item stays in its line.
    fn brackets<T>(&mut self, items: &[T], print: impl Fn(&mut Self, &T)) {
        if let [item] = items {
            self.put("[");
            print(self, item);
            self.put("]");
        } else {
            self.lines(["[", "]"], items, print);
        }
    }

    fn types(&mut self, levels: usize, messages: &[Arc<Message>], enums: &[Arc<Enum>]) {
        if !messages.is_empty() || !enums.is_empty() {
            self.put("\n");
        }
        self.indented(levels, |printer| {
            for message in messages {
                printer.put(&format!("message {}", message.name));
                printer.body(message);
            }
            for declared in enums {
                printer.enumeration(declared);
            }
        });
    }

    /// Prints the braces of a message or a group with their content. Plain fields come before the
    /// oneofs, and groups after them, as in Confluent's registry. `section(1, …)` prints a line
    /// break and then the items one level deeper, or nothing if there are none.
    fn body(&mut self, message: &Message) {
        let fields_outside_oneofs = |is_group: bool| {
            let fields = message.fields.iter().filter(|field| field.oneof.is_none());
            fields.filter(move |field| field.group().is_some() == is_group)
        };
        self.put(" {");
        self.section(1, &message.reserved, |printer, reserved| printer.reserved(reserved));
        self.section(1, self.options_to_print(&message.options), Self::option);
        self.section(1, fields_outside_oneofs(false), Self::field);

        let oneofs = message
            .oneofs
            .iter()
            .zip(message.oneof_members())
            .filter(|(_, members)| !members.is_empty());
        self.section(1, oneofs, |printer, (oneof, members)| {
            let (groups, fields): (Vec<&Field>, Vec<&Field>) =
                members.into_iter().partition(|field| field.group().is_some());
            printer.put(&format!("oneof {} {{", oneof.name));
            printer.section(1, printer.options_to_print(&oneof.options), Self::option);
            printer.section(1, fields, Self::field);
            printer.section(1, groups, Self::field);
            printer.put("}\n");
        });

        self.section(1, fields_outside_oneofs(true), Self::field);
        if self.extensions == Extensions::Keep {
            self.section(1, &message.extension_ranges, |printer, statement| {
                let ranges: Vec<String> = statement.ranges.iter().copied().map(range).collect();
                printer.put(&format!("extensions {}", ranges.join(", ")));
                printer.options_in_brackets(&statement.options);
                printer.put(";\n");
            });
            self.section(1, &message.extends, Self::extend);
        }
        self.types(1, &message.messages, &message.enums);
        self.put("}\n");
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.put(&format!("{} ", label.name()));
        }
        match field.group() {
            Some(body) => self.put(&format!("group {} = {}", body.name, field.number)),
            None => self.put(&format!("{} {} = {}", field.kind.text(), field.name, field.number)),
        }
        self.options_in_brackets(&field.options);
        match field.group() {
            Some(body) => self.body(body),
            None => self.put(";\n"),
        }
    }

    fn reserved(&mut self, entries: &[Reserved]) {
        let entries: Vec<String> = entries
            .iter()
            .map(|entry| match entry {
                Reserved::Numbers(numbers) => range(*numbers),
                Reserved::Name(name) => quoted(name),
            })
            .collect();
        self.put(&format!("reserved {};\n", entries.join(", ")));
    }

    fn extend(&mut self, extend: &Extend) {
        self.put(&format!("extend {} {{", extend.target));
        self.section(1, &extend.fields, Self::field);
        self.put("}\n");
    }

    /// Prints an enum: its reserved numbers and names, its options, and its constants.
    fn enumeration(&mut self, declared: &Enum) {
        let Enum { name, options, reserved, constants } = declared;
        let mut constants: Vec<_> = constants.iter().collect();
        if self.spelling == Spelling::ZeroFirst {
            // Normalizing sorts by number, but `protoc` demands that a proto3 enum begins with 0.
            // The sort is stable, so it only moves the constants with the number 0 to the front.
            constants.sort_by_key(|constant| constant.number != 0);
        }

        self.put(&format!("enum {name} {{"));
        if !options.is_empty() || !reserved.is_empty() || !constants.is_empty() {
            self.put("\n");
        }
        self.indented(1, |printer| {
            for entries in reserved {
                printer.reserved(entries);
            }
            for setting in printer.options_to_print(options) {
                printer.option(setting);
            }
            for constant in constants {
                printer.put(&format!("{} = {}", constant.name, constant.number));
                printer.options_in_brackets(&constant.options);
                printer.put(";\n");
            }
        });
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        let argument = |Argument { message, is_stream }: &Argument| {
            format!("({}{message})", if *is_stream { "stream " } else { "" })
        };
        self.put(&format!("service {} {{", service.name));
        self.section(1, self.options_to_print(&service.options), Self::option);
        self.section(1, &service.methods, |printer, method| {
            let request = argument(&method.request);
            let response = argument(&method.response);
            printer.put(&format!("rpc {} {request} returns {response}", method.name));
            let options = printer.options_to_print(&method.options);
            if !options.is_empty() {
                printer.put(" {");
                printer.section(1, options, Self::option);
                printer.put("}");
            }
            printer.put(";\n");
        });
        self.put("}\n");
    }

    /// The options that are printed: all, or with `Extensions::Ignore` all but foreign custom
    /// options.
    fn options_to_print<'a>(&self, options: &'a [Setting]) -> Vec<&'a Setting> {
        let is_custom =
            |setting: &Setting| setting.is_extension && !setting.name.starts_with("confluent.");
        let keeps_all = self.extensions == Extensions::Keep;
        options.iter().filter(|setting| keeps_all || !is_custom(setting)).collect()
    }

    fn option(&mut self, setting: &Setting) {
        self.put("option ");
        self.setting(setting);
        self.put(";\n");
    }

    fn options_in_brackets(&mut self, options: &[Setting]) {
        let options = self.options_to_print(options);
        if !options.is_empty() {
            self.put(" ");
            self.brackets(&options, |printer, setting| printer.setting(setting));
        }
    }

    fn setting(&mut self, setting: &Setting) {
        if setting.is_extension {
            self.put(&format!("({})", setting.name));
        } else {
            self.put(&setting.name);
        }
        for part in &setting.path {
            self.put(&format!(".{part}"));
        }
        self.put(" = ");
        match &setting.value {
            Literal::List(elements) => self.brackets(elements, Self::literal),
            value => self.literal(value),
        }
    }

    /// Prints the value of an option. `Spelling::Former` prints it exactly as Confluent's registry
    /// does, even where `protoc` would refuse the result.
    fn literal(&mut self, value: &Literal) {
        match value {
            // `protoc` refuses an integer of more than 64 bits, but takes it as a float.
            Literal::Word(word) if self.spelling != Spelling::Former && is_beyond_64_bits(word) => {
                self.put(&format!("{word}.0"));
            }
            Literal::Word(word) => self.put(word),
            Literal::Text(text) if self.spelling == Spelling::Former => self.put(&quoted(text)),
            Literal::Text(text) => self.put(&quoted(text).replace('\0', "\\000")),
            // Confluent's registry prints a `bytes` default without quotes, which parses again only if it is a word.
            Literal::Bytes(bytes)
                if self.spelling == Spelling::Former
                    && !bytes.is_empty()
                    && bytes.iter().copied().all(is_word_byte) =>
            {
                self.put(&escaped_bytes(bytes));
            }
            Literal::Bytes(bytes) => self.put(&format!("\"{}\"", escaped_bytes(bytes))),
            Literal::List(elements) => self.lines(["[", "]"], elements, Self::literal),
            Literal::Map(entries) => self.lines(["{", "}"], entries, |printer, (key, value)| {
                printer.put(&format!("{key}: "));
                printer.literal(value);
            }),
        }
    }
}

fn range(Range { first, last }: Range) -> String {
    match last {
        None => first.to_string(),
        // Prints `max`, which is a higher number for enums and message sets than for fields.
        Some(last) if last == NUMBER_MAX || last >= i32::MAX - 1 => format!("{first} to max"),
        Some(last) => format!("{first} to {last}"),
    }
}

/// Whether a word is a whole number that `protoc` takes only as a floating-point number.
fn is_beyond_64_bits(word: &str) -> bool {
    let is_octal = word.trim_start_matches('-').starts_with('0');
    !is_octal
        && word.parse::<i128>().is_ok()
        && word.parse::<u64>().is_err()
        && word.parse::<i64>().is_err()
}

fn quoted(text: &str) -> String {
    let mut result = String::from('"');
    for letter in text.chars() {
        match letter {
            '\x07'..='\r' => result.extend(['\\', char::from(b"abtnvfr"[letter as usize - 7])]),
            '\\' | '\'' | '"' => result.extend(['\\', letter]),
            _ => result.push(letter),
        }
    }
    result + "\""
}

/// Bytes with the escapes of C, as texts and descriptors have the default of a field.
pub(super) fn escaped_bytes(bytes: &[u8]) -> String {
    bytes
        .iter()
        .map(|byte| match byte {
            b'\\' | b'\'' | b'"' => format!("\\{}", char::from(*byte)),
            b' '..=b'~' => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        })
        .collect()
}
