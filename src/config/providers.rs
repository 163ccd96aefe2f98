//! `${file:PATH:KEY}`, `${dir:DIRECTORY:FILE}` and `${env:NAME}` in values: secrets kept out of the file (KIP-297).
//!
//! Unlike in Kafka, which resolves nothing until `config.providers` is set, all three always work. Once it is set, only
//! the providers named there work, within their `allowed.paths` and `allowlist.pattern`. Resolved values are never
//! logged.
//!
//! Strimzi's providers of Secrets and ConfigMaps work where `config.providers` names them, with the path
//! `NAMESPACE/NAME`. The program supplies the function that asks Kubernetes.
//!
//! `${vault:PATH:KEY}` reads a secret of Vault, by another function of the program. It works whatever
//! `config.providers` lists, because the chart and Strimzi own that list. DescribeConfigs hides such a setting.
//!
//! References are resolved when the node starts. Only a secret that another service refuses is read again.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::OnceLock;
use std::{fmt, fs};

use regex::{Captures, Regex};

use crate::keys::{self, Kind};
use crate::properties::parse_properties;
use crate::value::parse_list;
use crate::vault;

/// Reads the values of an object of Kubernetes. Its arguments are the variables, the resource (`secrets` or
/// `configmaps`), and the path of a reference.
pub type ReadObject = fn(&BTreeMap<String, String>, &str, &str) -> Result<Values, String>;
type Values = BTreeMap<String, Vec<u8>>;

/// Reads the values of a secret of Vault. Its arguments are the settings and the path of a reference.
pub type ReadSecret = fn(&Settings, &str) -> Result<Settings, String>;
type Settings = BTreeMap<String, String>;

/// Lists the settings with a value from Vault. It is a setting itself, so that every copy of the settings has it.
pub(crate) const FROM_VAULT: &str = "config.providers.from.vault";

static READ_OBJECT: OnceLock<ReadObject> = OnceLock::new();
static READ_SECRET: OnceLock<ReadSecret> = OnceLock::new();

/// Sets the function by which this process reads secrets of Vault.
pub fn read_secrets_with(read: ReadSecret) {
    READ_SECRET.get_or_init(|| read);
}

/// The names of the settings with a value from Vault.
pub(crate) fn from_vault(settings: &Settings) -> Vec<String> {
    settings.get(FROM_VAULT).map(|list| parse_list(list)).unwrap_or_default()
}

/// Returns `message` with each value that has come from Vault replaced by `[hidden]`.
pub(crate) fn without_secrets(settings: &Settings, mut message: String) -> String {
    for name in from_vault(settings) {
        let value = settings.get(&name).map_or("", |value| value.trim());
        // A message may quote one element of a list. Shorter texts would match in its own words.
        for part in std::iter::once(value.to_owned()).chain(parse_list(value)) {
            if part.len() > 3 {
                message = message.replace(&part, "[hidden]");
            }
        }
    }
    message
}

/// Sets the function by which this process reads Secrets and ConfigMaps. This crate opens no socket itself.
pub fn read_objects_with(read: ReadObject) {
    READ_OBJECT.get_or_init(|| read);
}

/// Replaces every reference in the values. Errors name the reference; the returned lines are warnings.
pub fn resolve(
    settings: &mut BTreeMap<String, String>,
    variables: &BTreeMap<String, String>,
) -> Result<Vec<String>, String> {
    resolve_some(settings, variables, true).map_err(|broken| broken.to_string())
}

/// A reference that cannot be resolved.
#[derive(Debug)]
pub struct BrokenReference {
    /// The setting that has it.
    pub setting: String,
    /// The kind of its provider, if that is known: `env`, `file`, `dir`, `vault`, `secrets` or `configmaps`.
    pub provider: Option<&'static str>,
    /// Its last part, such as the name of a variable.
    pub key: String,
    /// The reference, and the reason.
    pub why: String,
}

impl fmt::Display for BrokenReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.setting, self.why)
    }
}

/// Replaces the references such as `${file:PATH:KEY}` in all `settings`, and returns warnings about
/// files with secrets that everyone may read. Unless `asks_vault` is set, references to Vault stay as
/// they are.
pub(crate) fn resolve_some(
    settings: &mut Settings,
    variables: &BTreeMap<String, String>,
    asks_vault: bool,
) -> Result<Vec<String>, BrokenReference> {
    // `${PROVIDER:KEY}` or `${PROVIDER:PATH:KEY}`.
    let reference =
        Regex::new(r"\$\{([^}:]*):(?:([^}]*):)?([^}:]*)\}").expect("the pattern is a constant");
    // `kubernetes_cache` and `secrets` cache what Kubernetes and Vault have answered, so that each is asked
    // only once for a path. `secrets` is `None` if Vault is not to be asked.
    let mut providers = Providers {
        settings: settings.clone(),
        variables,
        kubernetes_cache: BTreeMap::new(),
        world_readable_files: Vec::new(),
        secrets: asks_vault.then(BTreeMap::new),
        from_vault: Vec::new(),
    };

    let mut warnings = Vec::new();
    // Resolve the settings `vault.*` first. They have the login to Vault, which may itself be a
    // reference to a file or a variable.
    let mut in_order: Vec<_> = settings.iter_mut().collect();
    in_order.sort_by_key(|(name, _)| !name.starts_with(vault::PREFIX));
    for (name, value) in in_order {
        // The settings of providers cannot use a provider themselves.
        if !value.contains("${") || name.starts_with("config.providers") {
            continue;
        }
        *value = providers.replace_references(&reference, name, value)?;
        if name.starts_with(vault::PREFIX) {
            // Later references to Vault need the resolved login.
            providers.settings.insert(name.clone(), value.clone());
        }

        // `world_readable_files` has the files that were read for this setting and that everyone may read.
        // Warn only if the setting is a password, or is unknown and so may be one. A rack or an
        // address is no secret.
        let is_secret = matches!(keys::broker_kind(name), None | Some(Kind::Password));
        for file in std::mem::take(&mut providers.world_readable_files) {
            let warning =
                format!("{file} holds secrets and everyone may read it: run chmod o-r on it");
            if is_secret && !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }

    // Record the names of the settings that came from Vault, in an extra setting, so that
    // DescribeConfigs hides their values.
    if !providers.from_vault.is_empty() {
        settings.insert(FROM_VAULT.to_owned(), providers.from_vault.join(","));
    }
    Ok(warnings)
}

/// Whether topics or groups take their default from this setting.
fn is_inherited(name: &str) -> bool {
    let mut synonyms = keys::TOPIC.iter().flat_map(|key| keys::topic_synonyms(key.name));
    synonyms.any(|synonym| synonym.name == name)
        || keys::GROUP.iter().any(|key| keys::group_synonym(key.name) == Some(name))
}

struct Providers<'a> {
    /// The settings that configure the providers. Only those for Vault have their references replaced.
    settings: BTreeMap<String, String>,
    variables: &'a BTreeMap<String, String>,
    /// The objects of Kubernetes by resource and path. Each is read once, so that a key and its certificate match.
    kubernetes_cache: BTreeMap<(&'static str, String), Values>,
    /// The files of the current setting that everyone may read.
    world_readable_files: Vec<String>,
    /// The secrets of Vault by their paths, each read once; none if Vault is not to be asked.
    secrets: Option<BTreeMap<String, Settings>>,
    /// The settings that have got a value from Vault.
    from_vault: Vec<String>,
}

impl Providers<'_> {
    /// Returns `value`, of the setting `name`, with each match of `reference` replaced. The error is
    /// about the first reference that cannot be resolved.
    fn replace_references(
        &mut self,
        reference: &Regex,
        name: &str,
        value: &str,
    ) -> Result<String, BrokenReference> {
        // `replace_all` cannot fail, so the first error is kept aside.
        let mut problem = None;
        let resolved = reference.replace_all(value, |captures: &Captures<'_>| {
            let [whole, provider, path, key] =
                [0, 1, 2, 3].map(|group| captures.get(group).map_or("", |part| part.as_str()));
            match self.resolve_reference(name, provider, path, key) {
                Ok(Some(text)) => text,
                // The reference stays as it is written.
                Ok(None) => whole.to_string(),
                Err(why) => {
                    problem.get_or_insert(BrokenReference {
                        setting: name.to_owned(),
                        provider: self.kind(provider).unwrap_or_default(),
                        key: key.to_owned(),
                        why: format!("{whole}: {why}"),
                    });
                    String::new()
                }
            }
        });
        match problem {
            Some(problem) => Err(problem),
            None => Ok(resolved.into_owned()),
        }
    }

    /// Resolves the reference `${provider:path:key}` in the setting `name`. Returns `None` if the
    /// reference is to stay as text: there is no such provider, or it is Vault and Vault is not to
    /// be asked.
    fn resolve_reference(
        &mut self,
        name: &str,
        provider: &str,
        path: &str,
        key: &str,
    ) -> Result<Option<String>, String> {
        let Some(kind) = self.kind(provider)? else { return Ok(None) };
        match kind {
            "env" => self.variable(provider, key).map(Some),
            "vault" => self.read_from_vault(name, path, key),
            "secrets" | "configmaps" => {
                self.read_from_kubernetes(provider, kind, path, key).map(Some)
            }
            "dir" => {
                let file = Path::new(path).join(key);
                // A key may not be a path, which could leave the allowed directory.
                if key.contains('/') || key == ".." {
                    return Err("the key must be a file in the directory".to_string());
                }
                self.read(provider, &file)
                    .map(|bytes| Some(String::from_utf8_lossy(&bytes).trim_end().to_string()))
            }
            // The kind `file`: a properties file.
            _ => {
                let bytes = self.read(provider, Path::new(path))?;
                // The last of equal names wins.
                parse_properties(&bytes)?
                    .into_iter()
                    .rev()
                    .find(|(name, _)| name == key)
                    .map(|(_, value)| Some(value))
                    .ok_or_else(|| format!("there is no {key} in that file"))
            }
        }
    }

    /// Returns the kind of a provider: by its name, or by its class if `config.providers` names it.
    /// Returns `None` if there is no such provider, and an error if its class is not supported.
    fn kind(&self, provider: &str) -> Result<Option<&'static str>, String> {
        let listed =
            self.settings.get("config.providers").map(|list| parse_list(list)).unwrap_or_default();
        let class = self.settings.get(&format!("config.providers.{provider}.class"));
        let is_listed = listed.iter().any(|name| name == provider);
        // `vault` is built in, unless the operator has given that name to a class.
        if provider == "vault" && (class.is_none() || !is_listed) {
            return Ok(Some("vault"));
        }
        // Without a list, Kafka's three providers work under fixed names.
        if listed.is_empty() {
            return Ok(["file", "dir", "env"].into_iter().find(|kind| *kind == provider));
        }
        if !is_listed {
            return Ok(None);
        }

        let class = class.map(String::as_str).unwrap_or_default();
        match class.rsplit('.').next().unwrap_or_default() {
            "FileConfigProvider" => Ok(Some("file")),
            "DirectoryConfigProvider" => Ok(Some("dir")),
            "EnvVarConfigProvider" => Ok(Some("env")),
            "KubernetesSecretConfigProvider" => Ok(Some("secrets")),
            "KubernetesConfigMapConfigProvider" => Ok(Some("configmaps")),
            // Refuse an unknown provider class, or the unresolved reference would be used as the value.
            _ => Err(format!(
                "config.providers.{provider}.class={class} is not supported: only FileConfigProvider, \
                 DirectoryConfigProvider, EnvVarConfigProvider and Strimzi's for Secrets and ConfigMaps are. \
                 Vault needs no class, only the settings vault.*"
            )),
        }
    }

    /// Resolves `${vault:PATH:KEY}` in the setting `name`. Returns `None` if Vault is not to be asked.
    fn read_from_vault(
        &mut self,
        name: &str,
        path: &str,
        key: &str,
    ) -> Result<Option<String>, String> {
        if name.starts_with(vault::PREFIX) {
            return Err("the settings for Vault cannot come from Vault".to_owned());
        }
        let Some(secrets) = &mut self.secrets else { return Ok(None) };
        if path.is_empty() || key.is_empty() {
            return Err("the reference must be ${vault:PATH:KEY}".to_owned());
        }
        // A default for topics or groups is shown to every client that describes one of them.
        if is_inherited(name) {
            return Err(
                "clients see this setting as a default, so it cannot be a secret".to_owned()
            );
        }

        // Each path is read once. This crate does no networking, so the program has installed a
        // function for that in `READ_SECRET`.
        let values = match secrets.entry(path.to_owned()) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(slot) => {
                let read = READ_SECRET.get().ok_or("this program cannot ask Vault")?;
                slot.insert(read(&self.settings, path)?)
            }
        };
        let value = values.get(key).ok_or_else(|| format!("that secret of Vault has no {key}"))?;
        // Note the setting, so that DescribeConfigs hides its value.
        self.from_vault.push(name.to_owned());
        Ok(Some(value.clone()))
    }

    /// Resolves a reference to a Secret or a ConfigMap of Kubernetes, as `resource` says. `path` is
    /// its `NAMESPACE/NAME`. Returns the values whose keys match the glob `pattern`, joined in the
    /// order of the keys.
    fn read_from_kubernetes(
        &mut self,
        provider: &str,
        resource: &'static str,
        path: &str,
        pattern: &str,
    ) -> Result<String, String> {
        if path.is_empty() {
            return Err("the reference must end with NAMESPACE/NAME:KEY".to_owned());
        }
        let separator =
            self.parameter(provider, "separator").map_or("\n", String::as_str).to_owned();

        // Each object is read once, by the function that the program has installed in
        // `READ_OBJECT`.
        let values = match self.kubernetes_cache.entry((resource, path.to_owned())) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(slot) => {
                let read = READ_OBJECT.get().ok_or("this program cannot ask Kubernetes")?;
                slot.insert(read(self.variables, resource, path)?)
            }
        };

        let glob = glob(pattern)?;
        let matches: Vec<_> = values
            .iter()
            .filter(|(key, _)| glob.is_match(key))
            .map(|(_, bytes)| String::from_utf8_lossy(bytes))
            .collect();
        // No match is an error and not an empty value: with an empty trust store setting, the node
        // would trust the public authorities instead.
        if matches.is_empty() {
            return Err(format!("{path} has no key {pattern}"));
        }
        Ok(matches.join(&separator))
    }

    fn parameter(&self, provider: &str, name: &str) -> Option<&String> {
        self.settings.get(&format!("config.providers.{provider}.param.{name}"))
    }

    fn variable(&self, provider: &str, name: &str) -> Result<String, String> {
        if let Some(pattern) = self.parameter(provider, "allowlist.pattern") {
            let pattern =
                Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())?;
            if !pattern.is_match(name) {
                return Err(
                    "the variable does not match the provider's allowlist.pattern".to_string()
                );
            }
        }
        self.variables.get(name).cloned().ok_or_else(|| "there is no such variable".to_string())
    }

    /// Reads a file that must lie within the provider's `allowed.paths`, also after following links.
    /// Notes whether everyone may read it.
    fn read(&mut self, provider: &str, file: &Path) -> Result<Vec<u8>, String> {
        let real = fs::canonicalize(file).map_err(|error| error.to_string())?;
        if let Some(allowed) = self.parameter(provider, "allowed.paths") {
            let inside =
                |root: &String| fs::canonicalize(root).is_ok_and(|root| real.starts_with(root));
            if !parse_list(allowed).iter().any(inside) {
                return Err("the file lies outside the provider's allowed.paths".to_string());
            }
        }

        let mode = fs::metadata(&real).map_err(|error| error.to_string())?.permissions().mode();
        if mode & 0o004 != 0 {
            self.world_readable_files.push(file.display().to_string());
        }
        crate::user_file::read(&real).map_err(|error| error.to_string())
    }
}

/// A pattern of keys with `*`, `?` and `[a-z]`.
fn glob(pattern: &str) -> Result<Regex, String> {
    let translated = regex::escape(pattern)
        .replace(r"\*", ".*")
        .replace(r"\?", ".")
        .replace(r"\[!", "[^")
        .replace(r"\[", "[")
        .replace(r"\]", "]")
        .replace(r"\-", "-");
    Regex::new(&format!("^{translated}$")).map_err(|_| "the key is not a valid pattern".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(settings: &[(&str, &str)]) -> Result<String, String> {
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
        };
        let mut settings = map(settings);
        resolve(&mut settings, &map(&[("SECRET", "from-env"), ("OTHER", "o")]))?;
        Ok(settings.remove("x").unwrap_or_default())
    }

    #[test]
    fn files_directories_and_variables() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path().display().to_string();
        fs::write(folder.path().join("secrets"), "keystore.password=s3cret\nb=2\n")
            .expect("written");
        fs::write(folder.path().join("token"), "t0ken\n").expect("written");
        for (value, expected) in [
            (format!("${{file:{at}/secrets:keystore.password}}"), "s3cret"),
            (format!("<${{dir:{at}:token}}-${{env:SECRET}}>"), "<t0ken-from-env>"),
            ("${other:a:b} $x {y}".to_string(), "${other:a:b} $x {y}"),
        ] {
            assert_eq!(resolved(&[("x", &value)]).as_deref(), Ok(expected), "{value}");
        }
        for value in [
            format!("${{file:{at}/secrets:c}}"),
            format!("${{file:{at}/none:c}}"),
            "${env:NONE}".to_string(),
        ] {
            let error = resolved(&[("x", &value)]).expect_err("refused");
            assert!(error.starts_with(&format!("x: {value}: ")), "{error}");
        }
        let value = format!("${{dir:{at}/sub:../token}}");
        assert!(resolved(&[("x", &value)]).is_err());
    }

    #[test]
    fn keys_of_a_secret_are_matched_and_joined() {
        read_objects_with(|_, resource, path| {
            let value = |key: &str| (key.to_owned(), format!("{resource} {path} {key}").into());
            Ok(["b.crt", "a-1.crt", "a.key"].map(value).into())
        });
        let class = ("config.providers.s.class", "io.strimzi.kafka.KubernetesSecretConfigProvider");
        let with = |value| resolved(&[("config.providers", "s"), class, ("x", value)]);
        assert_eq!(with("${s:n/p:*.crt}").as_deref(), Ok("secrets n/p a-1.crt\nsecrets n/p b.crt"));
        assert_eq!(with("${s:p:a-[0-9].???}").as_deref(), Ok("secrets p a-1.crt"));
        assert!(with("${s:n/p:a.crt}").is_err_and(|why| why.ends_with("n/p has no key a.crt")));
    }

    #[test]
    fn an_open_file_is_reported_only_if_it_has_a_secret() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("f");
        fs::write(&file, "a").expect("written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).expect("it is ours");
        for (name, warnings) in [("broker.rack", 0), ("ssl.key.password", 1)] {
            let reference = format!("${{dir:{}:f}}", folder.path().display());
            let found = resolve(&mut [(name.to_owned(), reference)].into(), &BTreeMap::new());
            assert_eq!(found.map(|all| all.len()), Ok(warnings), "{name}");
        }
    }

    #[test]
    fn only_named_providers_apply_and_they_keep_to_their_allowlists() {
        let env = [
            ("config.providers", "e"),
            (
                "config.providers.e.class",
                "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
            ),
            ("config.providers.e.param.allowlist.pattern", "S.*"),
        ];
        let with = |value: &'static str| resolved(&[&env[..], &[("x", value)]].concat());
        assert_eq!(with("${e:SECRET}").as_deref(), Ok("from-env"));
        assert_eq!(with("${env:SECRET}").as_deref(), Ok("${env:SECRET}"));
        assert!(with("${e:OTHER}").is_err());
    }
}
