//! `krb5.conf`: the realms, their KDCs, and the realms of hosts.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use super::Lookup;
use crate::config::java_switch;
use crate::types::Millis;

/// Files that include each other any deeper do so in a circle.
const INCLUDES_MAX: usize = 8;

/// The content of `krb5.conf`: each value with its section and its names, such as `realms`, `EXAMPLE.COM`, `kdc`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Krb5Conf {
    values: Vec<(Vec<String>, String)>,
}

impl Krb5Conf {
    /// Reads the file that the settings or the environment name, or the system's. There need not be one.
    pub(super) fn load(settings: Lookup<'_>) -> Result<Self, String> {
        let switch = |name: &str| settings(name).or_else(|| java_switch(name));
        let named = switch("java.security.krb5.conf").map(PathBuf::from);
        let named = named.or_else(|| env::var_os("KRB5_CONFIG").map(PathBuf::from));
        let mut conf = Self::default();
        // As in Java, these two stand for the whole file.
        if let (Some(realm), Some(kdcs)) =
            (switch("java.security.krb5.realm"), switch("java.security.krb5.kdc"))
        {
            conf.add(&["libdefaults", "default_realm"], &realm);
            kdcs.split(':').for_each(|kdc| conf.add(&["realms", &realm, "kdc"], kdc));
            return Ok(conf);
        }
        let path = named.clone().unwrap_or_else(|| PathBuf::from("/etc/krb5.conf"));
        if named.is_some() || path.exists() {
            conf.read(&path, 0)?;
        }
        Ok(conf)
    }

    fn add(&mut self, names: &[&str], value: &str) {
        self.values.push((names.iter().map(|name| (*name).to_owned()).collect(), value.to_owned()));
    }

    fn read(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let failed = |cause: &str| format!("cannot read {}: {cause}", path.display());
        if depth > INCLUDES_MAX {
            return Err(failed("files include each other"));
        }
        let text = fs::read_to_string(path).map_err(|error| failed(&error.to_string()))?;
        self.parse(&text, &mut |conf, directive, path| match directive {
            "include" => conf.read(path, depth + 1),
            _ => conf.read_folder(path, depth + 1),
        })
        .map_err(|cause| if cause.starts_with("cannot read") { cause } else { failed(&cause) })
    }

    /// Reads the files of a folder that look like configuration, not the copies of editors.
    fn read_folder(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let Ok(files) = fs::read_dir(path) else { return Ok(()) };
        let mut paths: Vec<_> = files.flatten().map(|file| file.path()).collect();
        paths.sort();
        for path in paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_plain = |name: &str| {
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            };
            let is_configuration =
                !name.starts_with('.') && name.ends_with(".conf") || is_plain(&name);
            if is_configuration && path.is_file() {
                self.read(&path, depth)?;
            }
        }
        Ok(())
    }

    /// Reads the text of a file. `include` gets the directives that name other files.
    fn parse(
        &mut self,
        text: &str,
        include: &mut dyn FnMut(&mut Self, &str, &Path) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut names: Vec<String> = Vec::new();
        for (number, line) in text.lines().enumerate() {
            let line = line.trim();
            let wrong = || format!("line {} is wrong", number + 1);
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            if let Some((directive @ ("include" | "includedir"), path)) =
                line.split_once(char::is_whitespace)
            {
                include(self, directive, Path::new(path.trim()))?;
            } else if let Some(section) = line.strip_prefix('[') {
                let (section, _) = section.split_once(']').ok_or_else(wrong)?;
                names = vec![section.trim().to_owned()];
            } else if line.starts_with('}') {
                if names.len() < 2 {
                    return Err(wrong());
                }
                names.pop();
            } else if let Some((name, value)) = line.split_once('=') {
                // A star forbids later files to add values. There is nothing to forbid: the first value counts.
                names.push(name.trim().trim_end_matches('*').to_owned());
                let value = value.trim();
                if value != "{" {
                    let bare = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
                    self.values.push((names.clone(), bare.unwrap_or(value).to_owned()));
                    names.pop();
                }
            } else if !line.starts_with("module ") {
                return Err(wrong());
            }
        }
        Ok(())
    }

    fn all<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.values.iter().filter(move |(found, _)| found == names).map(|(_, value)| value.as_str())
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        self.values.iter().find(|(found, _)| found == names).map(|(_, value)| value.as_str())
    }

    pub(super) fn default_realm(&self) -> Option<&str> {
        self.first(&["libdefaults", "default_realm"])
    }

    /// How far clocks may be apart.
    pub(super) fn clock_skew_ms(&self) -> Millis {
        const DEFAULT: Millis = 300;
        let seconds =
            self.first(&["libdefaults", "clockskew"]).and_then(|seconds| seconds.parse().ok());
        seconds.filter(|seconds| (1..=86_400).contains(seconds)).unwrap_or(DEFAULT) * 1000
    }

    /// The addresses of a realm's KDCs.
    pub(super) fn kdcs(&self, realm: &str) -> Vec<String> {
        self.all(&["realms", realm, "kdc"]).map(str::to_owned).collect()
    }

    /// The realm of a host, by its name or by the domains that it is in.
    pub(super) fn realm_of(&self, host: &str) -> Option<&str> {
        // The domain of `a.b.c` is `.b.c`, and then `.c`.
        let domains = host.match_indices('.').map(|(at, _)| &host[at..]);
        std::iter::once(host).chain(domains).find_map(|name| {
            let is_it = |(found, _): &&(Vec<String>, String)| {
                found.len() == 2
                    && found[0] == "domain_realm"
                    && found[1].eq_ignore_ascii_case(name)
            };
            self.values.iter().find(is_it).map(|(_, realm)| realm.as_str())
        })
    }

    pub(super) fn default_keytab(&self) -> Option<&str> {
        self.first(&["libdefaults", "default_keytab_name"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Krb5Conf, String> {
        let mut conf = Krb5Conf::default();
        conf.parse(text, &mut |_, _, _| Ok(()))?;
        Ok(conf)
    }

    #[test]
    fn values_have_sections_and_names() {
        let conf = parse(
            "# a comment\n[libdefaults]\n  default_realm = A.B\n  clockskew = 60\n default_realm = C\n\
            [realms]\n A.B = {\n  kdc = one:88\n  ; another\n  kdc = \"two\"\n }\n C = {\n  kdc = three\n }\n",
        )
        .expect("it is right");
        assert_eq!(conf.default_realm(), Some("A.B"));
        assert_eq!(conf.clock_skew_ms(), 60_000);
        assert_eq!(conf.all(&["realms", "A.B", "kdc"]).collect::<Vec<_>>(), ["one:88", "two"]);
        for wrong in ["[realms]\n }", "[realms", "what"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn files_include_others() {
        let folder = tempfile::tempdir().expect("there is room");
        let path = |name: &str| folder.path().join(name);
        let write = |name: &str, text: String| fs::write(path(name), text).expect("there is room");
        write(
            "krb5.conf",
            format!("includedir {0}\ninclude {0}/own", folder.path().join("d").display())
                .replace("/d/own", "/own"),
        );
        fs::create_dir(path("d")).expect("there is room");
        write("d/realm.conf", "[libdefaults]\ndefault_realm = A".to_owned());
        write("d/realm.conf~", "[libdefaults]\ndefault_realm = B".to_owned());
        write("own", "[libdefaults]\nclockskew = 7".to_owned());
        let name = path("krb5.conf").display().to_string();
        let settings = |key: &str| (key == "java.security.krb5.conf").then(|| name.clone());
        let conf = Krb5Conf::load(&settings).expect("the files are right");
        assert_eq!((conf.default_realm(), conf.clock_skew_ms()), (Some("A"), 7000));
        write("own", format!("include {}", path("own").display()));
        assert!(Krb5Conf::load(&settings).expect_err("a circle").contains("include each other"));
    }
}
