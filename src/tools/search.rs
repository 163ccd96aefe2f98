//! Reads the conditions of a search from a command line, for the console consumer and `replay`.

use crate::argparse::Parsed;
use crate::options::Given;
use crate::profiles::Line;
use crate::time::{MOMENTS, parse_moment};
use vltava_operations::search::{Conditions, Named};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::list_entries;

/// The options that make the console consumer search.
pub const OPTIONS: [&str; 6] = ["key", "find", "field", "key-field", "header", "partitions"];

impl Given {
    /// The conditions that the options name.
    pub fn conditions(&self) -> Result<Conditions, String> {
        read(self)
    }
}

impl Parsed {
    /// The conditions that the options name.
    pub fn conditions(&self) -> Result<Conditions, String> {
        read(self)
    }
}

fn read(line: &impl Line) -> Result<Conditions, String> {
    let all = |name| line.get(name).unwrap_or_default();
    let named = |name| Vec::from_iter(all(name).into_iter().map(Named::from));
    // A record has only one key and one time, so the user cannot mean that both values must hold.
    let single = |name| match all(name)[..] {
        [] => Ok(None),
        [value] => Ok(Some(value)),
        _ => Err(format!("--{name} is given twice.")),
    };
    let now = Clock::System.now();
    let moment = |name| {
        let invalid = |text| format!("--{name} takes {MOMENTS}, not '{text}'.");
        single(name)?.map(|text| parse_moment(text, now).ok_or_else(|| invalid(text))).transpose()
    };

    let mut conditions = Conditions {
        since: moment("since")?,
        until: moment("until")?,
        key: single("key")?.map(str::to_owned),
        texts: all("find").into_iter().map(str::to_owned).collect(),
        fields: named("field"),
        key_fields: named("key-field"),
        headers: named("header"),
        ignore_case: line.get("ignore-case").is_some(),
        ..Conditions::default()
    };
    for list in all("partitions") {
        let invalid = || format!("--partitions takes numbers such as 0,2, not '{list}'.");
        let numbers: Result<Vec<_>, _> = list_entries(list).map(str::parse::<i32>).collect();
        let numbers = numbers.ok().filter(|numbers| !numbers.is_empty()).ok_or_else(invalid)?;
        conditions.partitions.extend(numbers);
    }

    let Conditions { since, until, fields, key_fields, headers, .. } = &conditions;
    if since.zip(*until).is_some_and(|(since, until)| since >= until) {
        return Err("--since must be earlier than --until.".to_owned());
    }
    if conditions.ignore_case && fields.len() + key_fields.len() + headers.len() == 0 {
        return Err("--ignore-case needs --field, --key-field or --header.".to_owned());
    }
    Ok(conditions)
}
