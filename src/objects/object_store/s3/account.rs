//! The environment variables and the files in `~/.aws` that other S3 tools read.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use vltava_config::user_file;
use vltava_protocol::encoding;

/// Looks up a variable of the environment.
pub type Variables = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

type Profile = BTreeMap<String, String>;

/// The environment variables, and a snapshot of the chosen AWS profile.
pub(super) struct Account {
    variables: Variables,
    profile: Profile,
}

impl Account {
    /// Reads the variables and the AWS profile. `has_keys` says that the settings have keys of their own.
    pub(super) fn read(variables: &Variables, has_keys: bool) -> Result<Self, String> {
        let mut account = Self { variables: variables.clone(), profile: Profile::new() };
        let has_keys = has_keys || account.variable("AWS_ACCESS_KEY_ID").is_some();
        // Skip the default profile if access keys are given: it may belong to another store.
        if !has_keys || account.variable("AWS_PROFILE").is_some() {
            account.profile = profile(&account.profile_name(), &|name| account.variable(name))?;
        }
        Ok(account)
    }

    pub(super) fn profile_name(&self) -> String {
        self.variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned())
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        (self.variables)(name).filter(|value| !value.is_empty())
    }

    /// The first of these variables that is set, or else the profile's `key`.
    pub(super) fn setting(&self, names: &[&str], key: &str) -> Option<String> {
        names.iter().find_map(|name| self.variable(name)).or_else(|| self.profile.get(key).cloned())
    }
}

/// The address of one of Amazon's services.
pub(super) fn amazon(service: &str, region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://{service}.{region}.{domain}")
}

/// Reads the settings of the AWS profile `name`, merged from the config and credentials files. The
/// latter wins. `variable` looks up the environment. A missing file is no error.
fn profile(name: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Profile, String> {
    let mut profile = Profile::new();
    // A pod that gets its keys from a role needs no profile. Its `HOME` may be another user's, so
    // an unreadable file there must not be an error. These variables show that there is such a
    // role.
    let roles = [
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    ];
    let has_role = roles.into_iter().any(|name| variable(name).is_some());
    let is_optional = has_role && variable("AWS_PROFILE").is_none();

    for (file_variable, file) in
        [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
    {
        let path =
            variable(file_variable).or_else(|| Some(format!("{}/.aws/{file}", variable("HOME")?)));
        let Some(path) = path else { continue };
        match user_file::read(&path).map(|bytes| encoding::decode(&bytes)) {
            Ok(Some(text)) => add_section(&mut profile, &text, name),
            Ok(None) => return Err(format!("{path}: {}", encoding::NotText)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The file at the default path need not be readable for a pod that has a role.
            Err(_) if is_optional && variable(file_variable).is_none() => {}
            Err(error) => return Err(format!("{path} cannot be read: {error}")),
        }
    }
    Ok(profile)
}

/// Adds to `profile` the settings in the section `[NAME]` or `[profile NAME]` of the file `text`.
///
/// Settings may be nested: an indented line below `s3 =` gets the key `s3.KEY`.
fn add_section(profile: &mut Profile, text: &str, name: &str) {
    let mut is_in_section = false;
    // The key without a value below which the current lines are nested, if any.
    let mut parent_key = None;
    for line in text.lines() {
        let trimmed = line.trim();
        if let Some((section, _)) = trimmed.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        {
            is_in_section = section.strip_prefix("profile ").unwrap_or(section).trim() == name;
            parent_key = None;
        } else if is_in_section
            && !trimmed.starts_with(['#', ';'])
            && let Some((key, value)) = trimmed.split_once('=')
        {
            let key = key.trim().to_ascii_lowercase();
            let value = value.trim().to_owned();
            match &parent_key {
                Some(parent_key) if line.starts_with([' ', '\t']) => {
                    profile.insert(format!("{parent_key}.{key}"), value);
                }
                _ if value.is_empty() => parent_key = Some(key),
                _ => {
                    parent_key = None;
                    profile.insert(key, value);
                }
            }
        }
    }
}
