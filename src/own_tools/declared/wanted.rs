//! Reads the YAML files of `vltava plan` and `apply`, and checks all that needs no cluster.
//!
//! Each declared thing becomes an [`Item`]. The files may name an *owner*, so that several sets of
//! files can manage one cluster. A *reference*, `${env:NAME}` or `${file:PATH}`, stands for a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_saphyr::Spanned;

use super::model::{Item, Items, Rule, Topic};
use super::references::{self, Reference};
use super::{Settings, format};
use crate::kubernetes::disks;
use vltava_config::{keys, parse_value, topic_rules};
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::amounts::{convert_setting, parse_size};
use vltava_protocol::mirrors::link::{Filter, Link, PREFIX, is_secret};
use vltava_protocol::{captures, tenants};
use vltava_security::vocabulary::CLUSTER_NAME;

const FILE_BYTES_MAX: u64 = 64 << 20;
/// The deepest nesting of folders. It ends the search in a loop of symbolic links.
const FOLDERS_DEEP_MAX: usize = 8;
/// The kinds of names that a quota can have.
const ENTITIES: [&str; 3] = ["user", "client-id", "ip"];

/// The value of an item that only exists or not, such as an ACL, or whose value is a secret.
const NO_VALUE: String = String::new();

/// The error has the line number of a mistake, and its description.
type Checked = Result<(), (u64, String)>;

/// Whether a command needs the value of each secret.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Secrets {
    #[default]
    Required,
    /// A plan can be made without secrets, so a reference without a value is no mistake.
    Optional,
}

/// All that the files declare.
#[derive(Default)]
pub(super) struct Wanted {
    pub(super) owner: String,
    pub(super) topics: BTreeMap<String, Topic>,
    /// The items other than topics.
    pub(super) items: Items,
    /// The values that a cluster never shows.
    pub(super) secrets: Items,
    /// The `secrets` whose references have no value, and so stand in the value's place.
    pub(super) unresolved: BTreeSet<Item>,
    /// The file and the line of each item and topic.
    pub(super) places: BTreeMap<Item, String>,
    /// The users and other entries that the files name: see [`Item::entry`].
    pub(super) entries: BTreeSet<String>,
    /// The settings other than `secrets` that have references, as they are written, by their entry.
    pub(super) written: BTreeMap<String, Settings>,
    /// The references in these settings, by their entry.
    references: BTreeMap<String, Vec<Reference>>,
    /// The file that is being read, for the `places` of its items.
    current_file: String,
    need_of_secrets: Secrets,
}

impl Wanted {
    /// Reads the files and folders at `paths`.
    pub(super) fn read(paths: &[String], need_of_secrets: Secrets) -> Result<Self, String> {
        let mut files = Vec::new();
        for path in paths {
            let depth = 0;
            find_files(Path::new(path), depth, &mut files)
                .map_err(|error| format!("{path}: {error}"))?;
        }
        if files.is_empty() {
            return Err("name a file, or a folder with files that end in .yaml".to_owned());
        }

        let mut wanted = Self { need_of_secrets, ..Self::default() };
        let mut owners = BTreeSet::new();
        for path in files {
            owners.extend(wanted.add_file(&path)?);
        }
        wanted.owner = only_owner(owners)?;
        Ok(wanted)
    }

    /// Adds what the YAML documents in the file at `path` declare. Returns the owners that they name.
    fn add_file(&mut self, path: &Path) -> Result<Vec<String>, String> {
        let name = path.display().to_string();
        let documents = format::parse(&name, &read(path)?)?;
        if documents.is_empty() {
            return Err(format!("{name} is empty: write {{}} to declare nothing"));
        }

        self.current_file.clone_from(&name);
        let mut owners = Vec::new();
        for mut document in documents {
            if document.owner.as_deref() == Some("") {
                return Err(format!("{name}: owner is empty: give it a name"));
            }
            owners.extend(document.owner.take());
            self.add_document(document).map_err(|(line, why)| format!("{name}:{line}: {why}"))?;
        }
        Ok(owners)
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

    /// The settings of a capture as the files declare it, with its secrets.
    pub(super) fn capture(&self, name: &str) -> Settings {
        let settings =
            self.items.iter().chain(&self.secrets).filter_map(|(item, value)| match item {
                Item::CaptureSetting(capture, key) if capture == name => {
                    Some((key.clone(), value.clone()))
                }
                _ => None,
            });
        settings.collect()
    }

    /// The declared links, each with the pattern of the source's topics that it mirrors by itself.
    pub(super) fn links_with_topic_filters(&self) -> Vec<(Filter, Link)> {
        let mut links = Vec::new();
        for item in self.items.keys() {
            if let Item::Link(name) = item {
                let link = self.link(name);
                links.push((link.filter("topics"), link));
            }
        }
        links
    }

    /// Whether the files give `user` a password, and do not only name its mechanisms.
    pub(super) fn sets_password_of(&self, user: &str) -> bool {
        Item::passwords_of(user).iter().any(|item| self.secrets.contains_key(item))
    }

    /// An error message about `item`, which begins with its file and line.
    pub(super) fn error_about(&self, item: &Item, why: impl std::fmt::Display) -> String {
        let place = self.places.get(item).map(|place| format!("{place}: ")).unwrap_or_default();
        format!("{place}{item}: {}", self.without_values(item, &why.to_string()))
    }

    /// A `message` about `item`, with the references of its entry in the place of their values.
    fn without_values(&self, item: &Item, message: &str) -> String {
        references::hide(message, self.references.get(&item.entry()).map_or(&[][..], Vec::as_slice))
    }

    /// The value of the setting `key` of `item`, which the files have as `text`. Notes its references.
    fn resolve_setting(&mut self, item: &Item, key: &str, text: String) -> Result<String, String> {
        let (value, references) = references::resolve(&text)?;
        if !references.is_empty() {
            self.written.entry(item.entry()).or_default().insert(key.to_owned(), text);
            self.references.entry(item.entry()).or_default().extend(references);
        }
        Ok(value)
    }

    /// Adds an item that is declared at `line` of the current file. Only an ACL may be declared twice.
    fn add(&mut self, item: Item, line: u64, value: String) -> Checked {
        let earlier = self.places.insert(item.clone(), format!("{}:{line}", self.current_file));
        if let Some(earlier) = earlier
            && !matches!(item, Item::Acl(_))
        {
            return Err((line, format!("{item} stands at {earlier} too")));
        }

        self.entries.insert(item.entry());
        if !matches!(item, Item::Topic(_)) {
            self.items.insert(item, value);
        }
        Ok(())
    }

    fn add_secret(&mut self, item: Item, line: u64, text: String) -> Checked {
        let secret = match references::resolve(&text) {
            Ok((secret, _)) => secret,
            Err(why) if self.need_of_secrets == Secrets::Required => return Err((line, why)),
            Err(_) => {
                self.unresolved.insert(item.clone());
                text
            }
        };
        self.secrets.insert(item.clone(), secret);
        self.add(item, line, NO_VALUE)
    }

    fn add_topic(&mut self, name: String, line: u64, topic: format::Topic) -> Checked {
        let format::Topic { partitions, replicas, config } = topic;
        if partitions.is_some_and(|count| count < 1) || replicas.is_some_and(|count| count < 1) {
            return Err((line, format!("topic {name} needs at least 1 partition and 1 replica")));
        }

        let item = Item::Topic(name.clone());
        let mut settings = Settings::new();
        for (key, line, value) in config {
            let text =
                self.resolve_setting(&item, &key, value.text(&key)).map_err(|why| (line, why))?;
            let text = convert_setting(&key, text);
            // An unknown name is left to the cluster, which may be of another release or vendor.
            if let Some(known) = keys::find(keys::TOPIC, &key) {
                parse_value(&key, known.kind, known.validator, &text)
                    .map_err(|why| (line, self.without_values(&item, &why)))?;
            }
            settings.insert(key, text);
        }
        self.topics.insert(name, Topic { partitions, replicas, config: settings });
        self.add(item, line, NO_VALUE)
    }

    /// Adds everything that one YAML document declares. Stops at the first mistake, whose line number
    /// is in the error.
    fn add_document(&mut self, document: format::File) -> Checked {
        for (name, line, topic) in document.topics {
            self.add_topic(name, line, topic)?;
        }
        for (name, line, principal) in document.principals {
            self.add_principal(&name, line, principal)?;
        }
        for quota in document.quotas {
            self.add_listed_quota(line_of(&quota), quota.value)?;
        }
        for (name, line, text) in document.rules {
            self.add_topic_rule(&name, line, &text)?;
        }
        for (prefix, line, tenant) in document.tenants {
            self.add_tenant(&prefix, line, &tenant)?;
        }
        for (name, line, user) in document.users {
            self.add_user(&name, line, user)?;
        }
        for (name, line, link) in document.links {
            self.add_link(&name, line, link)?;
        }
        for (name, line, capture) in document.captures {
            self.add_capture(&name, line, capture)?;
        }
        Ok(())
    }

    /// Adds the ACLs of a principal such as `Group:auditors`.
    fn add_principal(&mut self, name: &str, line: u64, principal: format::Principal) -> Checked {
        if !name.contains(':') {
            return Err((line, format!("the principal {name} lacks its kind, as in Group:{name}")));
        }
        self.add_acls(name, principal.acls)
    }

    /// Adds an element of the list `quotas`. Its `fields` are both the names that it applies to, and
    /// its values.
    fn add_listed_quota(&mut self, line: u64, fields: Settings) -> Checked {
        let (entity, values): (Settings, Settings) =
            fields.into_iter().partition(|(key, _)| ENTITIES.contains(&key.as_str()));
        if entity.is_empty() || values.is_empty() {
            return Err((
                line,
                format!("a quota needs a value, and one of {}", ENTITIES.join(", ")),
            ));
        }
        for (key, text) in values {
            self.add_quota(&entity, key, line, &text)?;
        }
        Ok(())
    }

    /// Adds a rule that topics must meet. Like a tenant's limit, it is a setting of all brokers, and so
    /// an [`Item::Limit`].
    fn add_topic_rule(&mut self, name: &str, line: u64, text: &str) -> Checked {
        let key = format!("{}{name}", topic_rules::PREFIX);
        let is_for_one_broker = false;
        topic_rules::validate(&key, text, is_for_one_broker).map_err(|why| (line, why))?;
        self.add(Item::Limit(key), line, text.trim().to_owned())
    }

    /// Adds the limits on the disk space and the partitions of the topics whose names begin with `prefix`.
    fn add_tenant(&mut self, prefix: &str, line: u64, tenant: &format::Tenant) -> Checked {
        if let Some(size) = &tenant.disk {
            let key = format!("{}{prefix}", tenants::DISK);
            // Beyond the units of the commands, a size may be any quantity of Kubernetes.
            let bytes = match parse_size(size) {
                Some(bytes) => u128::from(bytes.unsigned_abs()),
                None => disks::bytes(size).map_err(|failure| (line, failure.why))?,
            };
            self.add(Item::Limit(key), line, bytes.to_string())?;
        }
        if let Some(count) = tenant.partitions {
            self.add(
                Item::Limit(format!("{}{prefix}", tenants::PARTITIONS)),
                line,
                count.to_string(),
            )?;
        }
        Ok(())
    }

    /// Adds a user's SCRAM credentials, quotas and ACLs. A password must be a reference, so that
    /// the files hold no secret.
    fn add_user(&mut self, name: &str, line: u64, mut user: format::User) -> Checked {
        // A user with a password gets SCRAM-SHA-512 by default. `password_secret` names a Secret of
        // Kubernetes that only the Helm chart can read. Here it only says that the user has a password.
        if user.mechanisms.is_empty() && (user.password.is_some() || user.password_secret.is_some())
        {
            user.mechanisms.push(Mechanism::Sha512.name().to_owned());
        }

        for mechanism in user.mechanisms {
            Mechanism::from_name(&mechanism)
                .ok_or((line, "mechanisms are SCRAM-SHA-256 and SCRAM-SHA-512".to_owned()))?;
            let item = Item::Password(name.to_owned(), mechanism);
            match &user.password {
                Some(password) if password.value.starts_with("${") => {
                    self.add_secret(item, line_of(password), password.value.clone())?
                }
                Some(password) => {
                    return Err((
                        line_of(password),
                        "a password is ${env:NAME} or ${file:PATH}".to_owned(),
                    ));
                }
                // Without a password, the files only declare that the credential exists.
                None => self.add(item, line, NO_VALUE)?,
            }
        }

        let entity = Settings::from([("user".to_owned(), name.to_owned())]);
        for (key, line, text) in user.quotas {
            self.add_quota(&entity, key, line, &text)?;
        }
        self.add_acls(&format!("User:{name}"), user.acls)
    }

    fn add_quota(&mut self, entity: &Settings, key: String, line: u64, text: &str) -> Checked {
        let text = convert_setting(&key, text.to_owned());
        let value: f64 =
            text.trim().parse().map_err(|_| (line, format!("{key} must be a number")))?;
        self.add(Item::Quota(entity.clone(), key), line, value.to_string())
    }

    /// Adds an item for each operation of each of the `acls` of `principal`.
    fn add_acls(&mut self, principal: &str, acls: Vec<Spanned<format::Acl>>) -> Checked {
        // The files name this principal even if it has no ACLs. A plan needs to know that: it removes
        // a named principal's former ACLs freely, but those of any other only with `--prune`.
        self.entries.insert(principal.to_owned());
        for acl in acls {
            let line = line_of(&acl);
            for rule in rules_of(&acl.value).map_err(|why| (line, why))? {
                let binding = rule.acl(principal.to_owned()).map_err(|why| (line, why))?;
                self.add(Item::Acl(binding), line, NO_VALUE)?;
            }
        }
        Ok(())
    }

    fn add_capture(&mut self, name: &str, line: u64, capture: format::Capture) -> Checked {
        self.add(Item::Capture(name.to_owned()), line, NO_VALUE)?;
        for (key, line, value) in capture.config {
            let text = value.text(&key);
            let item = Item::CaptureSetting(name.to_owned(), key.clone());
            if captures::is_secret(&key) {
                self.add_secret(item, line, text)?;
            } else {
                let text = self.resolve_setting(&item, &key, text).map_err(|why| (line, why))?;
                self.add(item, line, text)?;
            }
        }
        Ok(())
    }

    fn add_link(&mut self, name: &str, line: u64, link: format::Link) -> Checked {
        self.add(Item::Link(name.to_owned()), line, NO_VALUE)?;
        for (key, line, value) in link.config {
            let text = value.text(&key);
            let item = Item::LinkSetting(name.to_owned(), key.clone());
            if is_secret(&key) {
                self.add_secret(item, line, text)?
            } else {
                let text = self.resolve_setting(&item, &key, text).map_err(|why| (line, why))?;
                self.add(item, line, convert_setting(&key, text))?
            }
        }

        let written = self.written.get(&Item::Link(name.to_owned()).entry());
        if written.is_some_and(|written| written.contains_key(PREFIX)) {
            let why = format!(
                "{PREFIX} cannot have a reference, because topics' names would show its value"
            );
            return Err((line, why));
        }

        let declared = self.link(name);
        for name_at_source in link.topics {
            let item = Item::Mirror(name.to_owned(), declared.name_here(&name_at_source.value));
            self.add(item, line_of(&name_at_source), name_at_source.value)?;
        }
        Ok(())
    }
}

/// The owner of a set of files, of which all documents that name an owner must name the same.
fn only_owner(owners: BTreeSet<String>) -> Result<String, String> {
    match Vec::from_iter(owners).as_slice() {
        [] => Ok("default".to_owned()),
        [owner] => Ok(owner.clone()),
        [first, second, ..] => {
            Err(format!("the files have two owners, {first} and {second}: apply each alone"))
        }
    }
}

/// The line of the file in which `value` stands.
fn line_of<T>(value: &Spanned<T>) -> u64 {
    value.referenced.line()
}

/// Expands an ACL of the files into one rule for each of its operations, with the defaults filled in.
fn rules_of(acl: &format::Acl) -> Result<Vec<Rule>, String> {
    if acl.operations.is_empty() {
        return Err("an ACL needs operations, such as [Read, Describe]".to_owned());
    }
    let name = resource_name(acl)?;
    let pattern = or_default("pattern", acl.pattern.as_deref(), "literal")?;
    let permission = or_default("permission", acl.permission.as_deref(), "allow")?;
    let host = or_default("host", acl.host.as_deref(), "*")?;

    let rules = acl.operations.iter().map(|operation| Rule {
        resource: acl.resource.clone(),
        name: name.to_owned(),
        pattern: pattern.to_owned(),
        operation: operation.clone(),
        permission: permission.to_owned(),
        host: host.to_owned(),
    });
    Ok(rules.collect())
}

/// The name of an ACL's resource. The cluster has one fixed name, which the files may leave out.
fn resource_name(acl: &format::Acl) -> Result<&str, String> {
    let is_cluster = acl.resource.eq_ignore_ascii_case("cluster");
    match acl.name.as_deref() {
        None | Some(CLUSTER_NAME) if is_cluster => Ok(CLUSTER_NAME),
        None | Some("") => Err("an ACL needs a name, unless it is for the cluster".to_owned()),
        Some(name) if is_cluster => {
            Err(format!("an ACL for the cluster cannot have the name '{name}': leave it out"))
        }
        Some(name) => Ok(name),
    }
}

/// The value of an ACL's `field`, or `default` if the field is left out. An empty value is refused,
/// because the default could grant more than the author has meant.
fn or_default<'a>(
    field: &str,
    given: Option<&'a str>,
    default: &'a str,
) -> Result<&'a str, String> {
    match given {
        None => Ok(default),
        Some("") => Err(format!(
            "the {field} of an ACL is empty: give it a value, or leave it out for '{default}'"
        )),
        Some(value) => Ok(value),
    }
}

/// Adds to `files` the file at `path`, or all YAML files below it if it is a folder. Names that begin
/// with a dot are skipped, because editors and Kubernetes keep their own files under such names.
/// `depth` is the number of folders between `path` and what the user has named.
fn find_files(path: &Path, depth: usize, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if !path.is_dir() {
        let is_yaml = path.extension().is_some_and(|extension| {
            extension.eq_ignore_ascii_case("yaml") || extension.eq_ignore_ascii_case("yml")
        });
        // A file that the user has named counts whatever its extension is.
        if depth == 0 || is_yaml {
            files.push(path.to_owned());
        }
        return Ok(());
    }
    if depth > FOLDERS_DEEP_MAX {
        return Err(std::io::Error::other("its folders are nested too deeply"));
    }

    // Sort the names, so that the files are read in the same order everywhere.
    let mut names = BTreeSet::new();
    for entry in path.read_dir()? {
        names.insert(entry?.file_name());
    }
    for name in names.iter().filter(|name| !name.as_encoded_bytes().starts_with(b".")) {
        find_files(&path.join(name), depth + 1, files)?;
    }
    Ok(())
}

/// Reads a file of limited size.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    vltava_tools::user_file::read_up_to(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{} cannot be read: {error}", path.display()))
}
