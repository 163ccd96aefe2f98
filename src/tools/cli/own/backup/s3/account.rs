//! The keys and the address of a store, from the variables and the files in `~/.aws` that other tools of S3 read.
//!
//! It starts no program and asks no service for keys, so roles and single sign-on must be exported first.

use std::collections::BTreeMap;
use std::io::ErrorKind;

/// Looks up a variable of the environment.
pub(in crate::cli::own::backup) type Variables = Box<dyn Fn(&str) -> Option<String>>;

/// The secrets by which requests are signed.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Keys {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

/// See the module.
pub(super) struct Account {
    pub(super) keys: Keys,
    pub(super) region: String,
    /// The address of a store that is not Amazon's.
    pub(super) endpoint: Option<String>,
    /// A file with trusted authorities.
    pub(super) authorities: Option<String>,
    /// Whether the bucket's name goes into the host, which some stores demand, and not into the path.
    pub(super) is_virtual: bool,
}

type Profile = BTreeMap<String, String>;

impl Account {
    pub(super) fn read(variables: &Variables) -> Result<Self, String> {
        let variable = |name: &str| variables(name).filter(|value| !value.is_empty());
        let (id, name) = (variable("AWS_ACCESS_KEY_ID"), variable("AWS_PROFILE"));
        // The default profile may be for another store than the keys in the variables.
        let profile = match (&id, &name) {
            (Some(_), None) => Profile::new(),
            _ => profile(name.as_deref().unwrap_or("default"), &variable)?,
        };
        let setting = |names: &[&str], key: &str| {
            names.iter().find_map(|name| variable(name)).or_else(|| profile.get(key).cloned())
        };
        let keys = match id {
            Some(id) => Keys {
                id,
                secret: variable("AWS_SECRET_ACCESS_KEY")
                    .ok_or("the environment variable AWS_SECRET_ACCESS_KEY is needed for s3://")?,
                token: variable("AWS_SESSION_TOKEN"),
            },
            None => keys_of(&profile).ok_or_else(|| {
                format!(
                    "s3:// needs the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or keys in \
                     the profile {} of ~/.aws/credentials. For a role or single sign-on, `aws configure \
                     export-credentials --format env` prints them",
                    name.as_deref().unwrap_or("default")
                )
            })?,
        };
        let region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        Ok(Self {
            keys,
            region: region.unwrap_or_else(|| "us-east-1".to_owned()),
            endpoint: setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url"),
            authorities: setting(&["AWS_CA_BUNDLE"], "ca_bundle"),
            is_virtual: profile.get("s3.addressing_style").is_some_and(|style| style == "virtual"),
        })
    }
}

fn keys_of(profile: &Profile) -> Option<Keys> {
    // The keys of such a profile are only those by which its role is assumed.
    if profile.contains_key("role_arn") {
        return None;
    }
    Some(Keys {
        id: profile.get("aws_access_key_id")?.clone(),
        secret: profile.get("aws_secret_access_key")?.clone(),
        token: profile.get("aws_session_token").cloned(),
    })
}

/// The settings of a profile in both files. Those among the credentials win.
fn profile(name: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Profile, String> {
    let mut profile = Profile::new();
    for (named, file) in
        [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
    {
        let path = variable(named).or_else(|| Some(format!("{}/.aws/{file}", variable("HOME")?)));
        let Some(path) = path else { continue };
        match std::fs::read_to_string(&path) {
            Ok(text) => add_section(&mut profile, &text, name),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{path} cannot be read: {error}")),
        }
    }
    Ok(profile)
}

/// Adds the lines of `[NAME]` or `[profile NAME]`. An indented line below `s3 =` gets the key `s3.KEY`.
fn add_section(profile: &mut Profile, text: &str, name: &str) {
    let (mut is_inside, mut group) = (false, None);
    for line in text.trim_start_matches('\u{feff}').lines() {
        let bare = line.trim();
        if let Some((section, _)) = bare.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = section.strip_prefix("profile ").unwrap_or(section).trim() == name;
            group = None;
        } else if is_inside
            && !bare.starts_with(['#', ';'])
            && let Some((key, value)) = bare.split_once('=')
        {
            let (key, value) = (key.trim().to_ascii_lowercase(), value.trim().to_owned());
            match &group {
                Some(group) if line.starts_with([' ', '\t']) => {
                    profile.insert(format!("{group}.{key}"), value);
                }
                _ if value.is_empty() => group = Some(key),
                _ => {
                    group = None;
                    profile.insert(key, value);
                }
            }
        }
    }
}
