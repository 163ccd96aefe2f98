//! Reads the files, and checks all that needs no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;
use serde_saphyr::Spanned;

use super::model::{Item, Items, Rule, Topic};
use super::{Settings, format};
use crate::kubernetes::disks;
use vltava_config::{keys, parse_value, topic_rules};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::mirrors::link::{Link, is_secret};
use vltava_protocol::{encoding, tenants};

const FILE_BYTES_MAX: u64 = 64 << 20;
const FOLDERS_DEEP_MAX: usize = 8;
/// The kinds of names that a quota can have.
const ENTITIES: [&str; 3] = ["user", "client-id", "ip"];

/// A mistake, with its line.
type Checked = Result<(), (u64, String)>;

/// All that the files declare.
#[derive(Default)]
pub(super) struct Wanted {
    pub(super) owner: String,
    pub(super) topics: BTreeMap<String, Topic>,
    /// All but the topics.
    pub(super) items: Items,
    /// The values that a cluster never shows. A plan has only their references.
    pub(super) secrets: Items,
    /// The file and the line of each item and topic.
    pub(super) places: BTreeMap<Item, String>,
    /// The users and other entries that the files name: see [`Item::entry`].
    pub(super) entries: BTreeSet<String>,
    path: String,
    needs_secrets: bool,
}

impl Wanted {
    pub(super) fn read(paths: &[String], needs_secrets: bool) -> Result<Self, String> {
        let mut wanted = Self { needs_secrets, ..Self::default() };
        let mut files = Vec::new();
        let mut owners = BTreeSet::new();
        paths.iter().try_for_each(|path| {
            find(Path::new(path), 0, &mut files).map_err(|it| format!("{path}: {it}"))
        })?;
        if files.is_empty() {
            return Err("name a file, or a folder with files that end in .yaml".to_owned());
        }
        for path in files {
            wanted.path = path.display().to_string();
            let documents = format::parse(&wanted.path, &read(&path)?)?;
            if documents.is_empty() {
                return Err(format!("{} is empty: write {{}} to declare nothing", wanted.path));
            }
            for mut file in documents {
                owners.extend(file.owner.take());
                wanted
                    .add_file(file)
                    .map_err(|(line, why)| format!("{}:{line}: {why}", wanted.path))?;
            }
        }
        wanted.owner = owners.pop_first().unwrap_or_else(|| "default".to_owned());
        match owners.first() {
            Some(other) => Err(format!(
                "the files have two owners, {} and {other}: apply each alone",
                wanted.owner
            )),
            None => Ok(wanted),
        }
    }

    /// A link as the files declare it, with its secrets.
    pub(super) fn link(&self, name: &str) -> Link {
        let settings =
            self.items.iter().chain(&self.secrets).filter_map(|(item, value)| match item {
                Item::LinkSetting(link, key) if link == name => Some((key.clone(), value.clone())),
                _ => None,
            });
        Link { name: name.to_owned(), settings: settings.collect() }
    }

    /// A message about an item, with its place in the files.
    pub(super) fn about(&self, item: &Item, why: impl std::fmt::Display) -> String {
        let place = self.places.get(item).map(|place| format!("{place}: ")).unwrap_or_default();
        format!("{place}{item}: {why}")
    }

    fn add(&mut self, item: Item, line: u64, value: String) -> Checked {
        let earlier = self.places.insert(item.clone(), format!("{}:{line}", self.path));
        if let Some(earlier) = earlier
            && !matches!(item, Item::Acl(_))
        {
            return Err((line, format!("{item} stands at {earlier} too")));
        }
        // An editor may have put these in the place of blanks and quotes. In an ACL nothing else would show it.
        if let Some(odd) =
            item.to_string().chars().find(|it| "\u{a0}\u{200b}\u{feff}“”‘’".contains(*it))
        {
            return Err((line, format!("{item} has the character {}", odd.escape_default())));
        }
        self.entries.insert(item.entry());
        self.items.extend((!matches!(item, Item::Topic(_))).then_some((item, value)));
        Ok(())
    }

    fn add_secret(&mut self, item: Item, line: u64, text: String) -> Checked {
        let secret =
            if self.needs_secrets { resolved(&text).map_err(|why| (line, why))? } else { text };
        self.secrets.insert(item.clone(), secret);
        self.add(item, line, String::new())
    }

    fn add_topic(&mut self, name: String, line: u64, topic: format::Topic) -> Checked {
        let format::Topic { partitions, replicas, config } = topic;
        let config = config.0.into_iter().map(|(key, line, value)| {
            let text =
                text_of(&value).and_then(|text| resolved(&text)).map_err(|why| (line, why))?;
            // The cluster judges the names: it may be of another release or vendor.
            if let Some(known) = keys::find(keys::TOPIC, &key) {
                parse_value(&key, known.kind, known.validator, &text).map_err(|why| (line, why))?;
            }
            Ok((key, text))
        });
        if partitions.is_some_and(|it| it < 1) || replicas.is_some_and(|it| it < 1) {
            return Err((line, format!("topic {name} needs at least 1 partition and 1 replica")));
        }
        self.topics.insert(
            name.clone(),
            Topic { partitions, replicas, config: config.collect::<Result<_, _>>()? },
        );
        self.add(Item::Topic(name), line, String::new())
    }

    fn add_file(&mut self, file: format::File) -> Checked {
        for (name, line, topic) in file.topics.0 {
            self.add_topic(name, line, topic)?;
        }
        for (name, line, principal) in file.principals.0 {
            if !name.contains(':') {
                return Err((
                    line,
                    format!("the principal {name} lacks its kind, as in Group:{name}"),
                ));
            }
            self.add_acls(&name, principal.acls)?;
        }
        for Spanned { value, referenced, .. } in file.quotas {
            let (of, values): (Settings, Settings) =
                value.into_iter().partition(|it| ENTITIES.contains(&&*it.0));
            if of.is_empty() || values.is_empty() {
                return Err((
                    referenced.line(),
                    format!("a quota needs a value, and one of {}", ENTITIES.join(", ")),
                ));
            }
            values
                .into_iter()
                .try_for_each(|(key, text)| self.add_quota(&of, (key, referenced.line(), text)))?;
        }
        for (name, line, text) in file.rules.0 {
            let key = format!("{}{name}", topic_rules::PREFIX);
            topic_rules::validate(&key, &text, false).map_err(|why| (line, why))?;
            self.add(Item::Limit(key), line, text.trim().to_owned())?;
        }
        for (prefix, line, tenant) in file.tenants.0 {
            let disk = tenant
                .disk
                .as_deref()
                .map(disks::bytes)
                .transpose()
                .map_err(|it| (line, it.why))?;
            for (start, limit) in
                [(tenants::DISK, disk), (tenants::PARTITIONS, tenant.partitions.map(u128::from))]
            {
                limit.iter().try_for_each(|it| {
                    self.add(Item::Limit(format!("{start}{prefix}")), line, it.to_string())
                })?;
            }
        }
        file.users
            .0
            .into_iter()
            .try_for_each(|(name, line, user)| self.add_user(&name, line, user))?;
        file.links.0.into_iter().try_for_each(|(name, line, link)| self.add_link(&name, line, link))
    }

    fn add_user(&mut self, name: &str, line: u64, mut user: format::User) -> Checked {
        if name.starts_with("User:") {
            return Err((line, format!("write the user {name} without User:")));
        }
        if user.mechanisms.is_empty() && (user.password.is_some() || user.password_secret.is_some())
        {
            user.mechanisms.push(Mechanism::Sha512.name().to_owned());
        }
        for mechanism in user.mechanisms {
            Mechanism::from_name(&mechanism)
                .ok_or((line, "mechanisms are SCRAM-SHA-256 and SCRAM-SHA-512".to_owned()))?;
            let item = Item::Password(name.to_owned(), mechanism);
            match &user.password {
                Some(it) if it.value.starts_with("${") => {
                    self.add_secret(item, it.referenced.line(), it.value.clone())?
                }
                Some(it) => {
                    return Err((
                        it.referenced.line(),
                        "a password is ${env:NAME} or ${file:PATH}".to_owned(),
                    ));
                }
                None => self.add(item, line, String::new())?,
            }
        }
        let of = Settings::from([("user".to_owned(), name.to_owned())]);
        user.quotas.0.into_iter().try_for_each(|quota| self.add_quota(&of, quota))?;
        self.add_acls(&format!("User:{name}"), user.acls)
    }

    fn add_quota(&mut self, of: &Settings, (key, line, text): (String, u64, String)) -> Checked {
        let value: f64 =
            text.trim().parse().map_err(|_| (line, format!("{key} must be a number")))?;
        self.add(Item::Quota(of.clone(), key), line, value.to_string())
    }

    fn add_acls(&mut self, principal: &str, all: Vec<Spanned<format::Acl>>) -> Checked {
        self.entries.insert(principal.to_owned());
        for Spanned { value: acl, referenced, .. } in all {
            let line = referenced.line();
            let or = |given: &Option<String>, usual: &str| given.clone().unwrap_or(usual.into());
            let is_cluster = acl.resource.eq_ignore_ascii_case("cluster");
            let name = or(&acl.name, if is_cluster { "kafka-cluster" } else { "" });
            if name.is_empty()
                || acl.operations.is_empty()
                || (is_cluster && name != "kafka-cluster")
            {
                return Err((
                    line,
                    "an ACL needs operations, and a name unless it is for the cluster".to_owned(),
                ));
            }
            for operation in acl.operations {
                let pattern = or(&acl.pattern, "literal");
                let permission = or(&acl.permission, "allow");
                let resource = acl.resource.clone();
                let name = name.clone();
                let host = or(&acl.host, "*");
                let acl = Rule { resource, name, pattern, operation, permission, host }
                    .acl(principal.to_owned());
                self.add(Item::Acl(acl.map_err(|why| (line, why))?), line, String::new())?;
            }
        }
        Ok(())
    }

    fn add_link(&mut self, name: &str, line: u64, link: format::Link) -> Checked {
        self.add(Item::Link(name.to_owned()), line, String::new())?;
        for (key, line, value) in link.config.0 {
            let text = text_of(&value).map_err(|why| (line, why))?;
            let item = Item::LinkSetting(name.to_owned(), key.clone());
            if is_secret(&key) {
                self.add_secret(item, line, text)?
            } else {
                self.add(item, line, resolved(&text).map_err(|why| (line, why))?)?
            }
        }
        let whole = self.link(name);
        link.topics.into_iter().try_for_each(|Spanned { value, referenced, .. }| {
            self.add(
                Item::Mirror(name.to_owned(), whole.name_here(&value)),
                referenced.line(),
                value,
            )
        })
    }
}

/// Adds a file, or the files of YAML in a folder. Editors and Kubernetes put their own under names with a dot.
fn find(path: &Path, depth: usize, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if !path.is_dir() {
        let is_yaml = path
            .extension()
            .is_some_and(|it| it.eq_ignore_ascii_case("yaml") || it.eq_ignore_ascii_case("yml"));
        files.extend((depth == 0 || is_yaml).then(|| path.to_owned()));
        return Ok(());
    }
    if depth > FOLDERS_DEEP_MAX {
        return Err(std::io::Error::other("its folders are nested too deeply"));
    }
    let names: BTreeSet<_> =
        path.read_dir()?.map(|it| it.map(|it| it.file_name())).collect::<Result<_, _>>()?;
    let mut shown = names.iter().filter(|name| !name.as_encoded_bytes().starts_with(b"."));
    shown.try_for_each(|name| find(&path.join(name), depth + 1, files))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    use std::io::Read;
    let mut bytes = Vec::new();
    match std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
    {
        Ok(size) if size as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(format!("{} has more than {FILE_BYTES_MAX} bytes", path.display())),
        Err(error) => Err(format!("{} cannot be read: {error}", path.display())),
    }
}

/// A setting's value as Kafka takes it: a list has commas.
fn text_of(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.trim_end_matches('\n').to_owned()),
        Value::Array(all) => Ok(all.iter().map(text_of).collect::<Result<Vec<_>, _>>()?.join(",")),
        // Helm prints a large number as 8.64e+07.
        Value::Number(it) if it.is_f64() => Ok(it.as_f64().unwrap_or_default().to_string()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Null | Value::Object(_) => {
            Err("a setting has one name with dots, and a value or a list".to_owned())
        }
    }
}

/// A text with the values of `${env:NAME}` and `${file:PATH}`. The error shows nothing else of it.
fn resolved(mut text: &str) -> Result<String, String> {
    let mut whole = String::new();
    while let Some((before, rest)) = text.split_once("${") {
        let (reference, after) = rest.split_once('}').ok_or("a reference lacks its }")?;
        let value = match reference.split_once(':') {
            Some(("env", name)) => std::env::var(name).ok(),
            Some(("file", path)) => encoding::decode(&read(Path::new(path))?),
            _ => return Err("a reference is ${env:NAME} or ${file:PATH}".to_owned()),
        };
        let value = value
            .as_deref()
            .map(|it| it.trim_end_matches(['\r', '\n']))
            .filter(|it| !it.is_empty());
        whole += before;
        whole += value.ok_or_else(|| format!("${{{reference}}} has no value"))?;
        text = after;
    }
    Ok(whole + text)
}
