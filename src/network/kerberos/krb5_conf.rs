//! `krb5.conf`: the realms, their KDCs, and the realms of hosts.

use std::path::Path;
use std::{env, fs};

use super::Lookup;
use super::crypto::Encryption;
use vltava_config::java_switch;
use vltava_config::user_file;
use vltava_protocol::encoding;
use vltava_protocol::types::Millis;

/// The deepest nesting of includes. Anything deeper is taken for a cycle.
const INCLUDES_MAX: usize = 8;

/// The content of `krb5.conf`: each value with its section and its names, such as `realms`, `EXAMPLE.COM`, `kdc`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Krb5Conf {
    values: Vec<(Vec<String>, String)>,
}

impl Krb5Conf {
    /// Loads the Kerberos configuration from the files that `java.security.krb5.conf` or `KRB5_CONFIG`
    /// name, or else from the system's file, which need not exist.
    pub(super) fn load(settings: Lookup<'_>) -> Result<Self, String> {
        let property = |name: &str| settings(name).or_else(|| java_switch(name));
        let configured_path = property("java.security.krb5.conf");
        let mut conf = Self::default();

        // As in Java, the properties `java.security.krb5.realm` and `.kdc` override the file, which
        // is then optional. They are added before the file is read, because the first value of a
        // name wins.
        let realm_override =
            property("java.security.krb5.realm").zip(property("java.security.krb5.kdc"));
        if let Some((realm, kdcs)) = &realm_override {
            conf.add(&["libdefaults", "default_realm"], realm);
            for kdc in kdcs.split(':') {
                conf.add(&["realms", realm, "kdc"], kdc);
            }
        }

        let read = match configured_path {
            Some(path) => {
                let include_depth = 0;
                conf.read(Path::new(&path), include_depth)
            }
            None => conf.read_list(&env::var("KRB5_CONFIG").unwrap_or_default()),
        };
        match read {
            Err(error) if realm_override.is_some() => {
                tracing::warn!(
                    "{error}; using java.security.krb5.realm and java.security.krb5.kdc instead"
                );
            }
            other => other?,
        }
        Ok(conf)
    }

    /// Reads the colon-separated files of `KRB5_CONFIG`, skipping missing ones as MIT's library does. Java ignores that
    /// variable, so the system's `krb5.conf` is used if none of the files exists.
    fn read_list(&mut self, list: &str) -> Result<(), String> {
        let mut paths: Vec<_> =
            list.split(':').map(Path::new).filter(|path| path.exists()).collect();
        let system = Path::new("/etc/krb5.conf");
        if paths.is_empty() && system.exists() {
            paths.push(system);
        }

        for path in paths {
            if path.is_dir() {
                self.read_folder(path, 0)?;
            } else {
                self.read(path, 0)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, names: &[&str], value: &str) {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        self.values.push((names, value.to_owned()));
    }

    /// Reads a file and those that it includes. `depth` is the number of includes that led to it.
    fn read(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let failed = |cause: &str| format!("cannot read {}: {cause}", path.display());
        if depth > INCLUDES_MAX {
            return Err(failed("files include each other"));
        }
        let bytes = user_file::read(path).map_err(|error| failed(&error.to_string()))?;
        let text = encoding::decode_lossy(&bytes).map_err(|error| failed(&error.to_string()))?;
        self.parse(&text, &mut |conf, directive, path| match directive {
            "include" => conf.read(path, depth + 1),
            _ => conf.read_folder(path, depth + 1),
        })
        .map_err(|cause| failed(&cause))
    }

    /// Reads the files of a folder that look like configuration, skipping editor backups.
    fn read_folder(&mut self, path: &Path, depth: usize) -> Result<(), String> {
        let Ok(files) = fs::read_dir(path) else { return Ok(()) };
        let mut paths: Vec<_> = files.flatten().map(|file| file.path()).collect();
        paths.sort();
        for path in paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_plain =
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
            let is_configuration = (!name.starts_with('.') && name.ends_with(".conf")) || is_plain;
            if is_configuration && path.is_file() {
                self.read(&path, depth)?;
            }
        }
        Ok(())
    }

    /// Adds the values in the text of a file, which has `[sections]` with lines of `name = value` and
    /// nested blocks of `name = { … }`. `include` gets the directives that name other files.
    fn parse(
        &mut self,
        text: &str,
        include: &mut dyn FnMut(&mut Self, &str, &Path) -> Result<(), String>,
    ) -> Result<(), String> {
        // The current section, and the names of the blocks that are open within it.
        let mut open_names: Vec<String> = Vec::new();
        let mut lines = text
            .lines()
            .map(str::trim)
            .enumerate()
            .filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']))
            .peekable();

        while let Some((number, line)) = lines.next() {
            let syntax_error = || format!("line {} is wrong", number + 1);
            if let Some((directive @ ("include" | "includedir"), path)) =
                line.split_once(char::is_whitespace)
            {
                include(self, directive, Path::new(path.trim()))?;
            } else if let Some(section) = line.strip_prefix('[') {
                let (section, _) = section.split_once(']').ok_or_else(syntax_error)?;
                open_names = vec![section.trim().to_lowercase()];
            } else if open_names.is_empty() {
                // Lines before the first section are skipped, as in Java and MIT's library.
            } else if line.starts_with('}') {
                // Only the section is open, so there is no block to close.
                if open_names.len() < 2 {
                    return Err(syntax_error());
                }
                open_names.pop();
            } else if let Some((name, value)) = line.split_once('=') {
                // A star forbids later files to add values. It can be ignored, because the first value wins anyway.
                open_names.push(name.trim().trim_end_matches('*').to_owned());
                let value = value.trim();
                // The brace that opens a block may stand on the next line.
                let opens_block = is_opening_brace(value)
                    || (value.is_empty()
                        && lines.next_if(|(_, next)| is_opening_brace(next)).is_some());
                if !opens_block {
                    self.values.push((open_names.clone(), unquoted(value).to_owned()));
                    open_names.pop();
                }
            } else if !line.starts_with("module ") {
                // A `module` directive, which loads a plug-in, is ignored. Any other line is an error.
                return Err(syntax_error());
            }
        }
        Ok(())
    }

    /// All values with these names, in their order.
    fn values_at<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.values.iter().filter(move |(path, _)| path == names).map(|(_, value)| value.as_str())
    }

    /// The words of all values with these names, up to a comment.
    fn words(&self, names: &[&str]) -> Vec<String> {
        self.values_at(names)
            .filter_map(|value| value.split(['#', ';']).next())
            .flat_map(|value| value.split([',', ' ', '\t']))
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        self.values.iter().find(|(path, _)| path == names).map(|(_, value)| value.as_str())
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

    /// The encryption types that a request for a service's ticket names; all if the file names no supported one.
    pub(super) fn session_encryptions(&self) -> Vec<Encryption> {
        let lists = ["default_tgs_enctypes", "permitted_enctypes"];
        let words = lists.map(|list| self.words(&["libdefaults", list]));

        // A word adds its types, or removes them if it begins with `-`.
        let mut chosen = Vec::new();
        for word in words.into_iter().find(|words| !words.is_empty()).unwrap_or_default() {
            let name = word.trim_start_matches(['+', '-']).to_ascii_lowercase();
            for encryption in
                Encryption::ALL.into_iter().filter(|supported| supported.is_named(&name))
            {
                if word.starts_with('-') {
                    chosen.retain(|earlier| *earlier != encryption);
                } else if !chosen.contains(&encryption) {
                    chosen.push(encryption);
                }
            }
        }
        if chosen.is_empty() { Encryption::ALL.into() } else { chosen }
    }

    /// The addresses of a realm's KDCs.
    pub(super) fn kdcs(&self, realm: &str) -> Vec<String> {
        self.words(&["realms", realm, "kdc"])
    }

    /// Whether host names are canonicalized through DNS.
    pub(super) fn completes_hosts(&self) -> bool {
        let value = self.first(&["libdefaults", "dns_canonicalize_hostname"]).unwrap_or_default();
        !["false", "no"].iter().any(|off| off.eq_ignore_ascii_case(value))
    }

    /// The intermediate realms on the trust path between two realms: from `capaths`, or else from the hierarchy of
    /// their names.
    pub(super) fn realms_between(&self, from: &str, to: &str) -> Vec<String> {
        let mut configured = self.words(&["capaths", from, to]);
        if !configured.is_empty() {
            // In `capaths`, a dot says that the two realms trust each other directly.
            configured.retain(|realm| realm != ".");
            return configured;
        }

        // The path goes up from `from` to the nearest ancestor of both, and down to `to`. The
        // ancestors of `A.B.C` are `B.C` and `C`, in that order, so the common ones are at the ends
        // of the lists.
        let mut up = ancestors(from);
        let mut down = ancestors(to);
        let mut common = None;
        while !up.is_empty() && up.last() == down.last() {
            common = up.pop();
            down.pop();
        }

        // The lists lack the two realms themselves. So if one realm is an ancestor of the other,
        // `common` is that realm's parent, which the path does not reach.
        if up.last().is_some_and(|top| top == to) || down.last().is_some_and(|top| top == from) {
            common = None;
        }

        up.into_iter()
            .chain(common)
            .chain(down.into_iter().rev())
            .filter(|realm| realm != from && realm != to)
            .collect()
    }

    /// The realm of a host, by its name or by the domains that it is in.
    pub(super) fn realm_of(&self, host: &str) -> Option<&str> {
        // The domain of `a.b.c` is `.b.c` or `b.c`, and then `.c` or `c`.
        let domains = host.match_indices('.').flat_map(|(dot, _)| [&host[dot..], &host[dot + 1..]]);
        std::iter::once(host).chain(domains).find_map(|name| {
            let (_, realm) = self.values.iter().find(|(path, _)| {
                path.len() == 2 && path[0] == "domain_realm" && path[1].eq_ignore_ascii_case(name)
            })?;
            Some(realm.as_str())
        })
    }

    pub(super) fn default_keytab(&self) -> Option<&str> {
        self.first(&["libdefaults", "default_keytab_name"])
    }
}

/// Whether `text` is only a `{`, perhaps with a comment after it.
fn is_opening_brace(text: &str) -> bool {
    text.split('#').next().map(str::trim) == Some("{")
}

/// Strips a pair of double or single quotes from `value`.
fn unquoted(value: &str) -> &str {
    ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
        .unwrap_or(value)
}

/// Returns the realms above `realm`, the nearest first: `B.C` and `C` for `A.B.C`.
fn ancestors(realm: &str) -> Vec<String> {
    realm.match_indices('.').map(|(dot, _)| realm[dot + 1..].to_owned()).collect()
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
        assert_eq!(
            conf.values_at(&["realms", "A.B", "kdc"]).collect::<Vec<_>>(),
            ["one:88", "two"]
        );
        for wrong in ["[realms]\n }", "[realms", "[realms]\nwhat"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn files_as_administrators_write_them() {
        let conf = parse(
            "Managed by the directory\n[LibDefaults]\ndefault_realm = 'A.B'\ndns_canonicalize_hostname = No\n\
            [realms]\nA.B =\n{\nkdc = one:88, two three # the old one\n}\n\
            [domain_realm]\nb.test = B\n.a.b.test = A.B\n[capaths]\nA.B = {\nX = Y\nX = Z\nC.B = .\n}",
        )
        .expect("it is right");
        assert_eq!((conf.default_realm(), conf.completes_hosts()), (Some("A.B"), false));
        assert_eq!(conf.kdcs("A.B"), ["one:88", "two", "three"]);
        let realms = ["x.b.test", "x.a.b.test", "xb.test"].map(|host| conf.realm_of(host));
        assert_eq!(realms, [Some("B"), Some("A.B"), None]);
        for (from, to, between) in [
            ("A.B", "X", &["Y", "Z"][..]),
            ("A.B", "C.B", &[]),
            ("D.A.B.C", "E.F.B.C", &["A.B.C", "B.C", "F.B.C"]),
            ("D.A.B.C", "B.C", &["A.B.C"]),
            ("B.C", "A.B.C", &[]),
        ] {
            assert_eq!(conf.realms_between(from, to), between, "{from} {to}");
        }
    }

    #[test]
    fn a_list_of_files_is_read_in_its_order() {
        let folder = tempfile::tempdir().expect("there is room");
        let path = |name: &str| folder.path().join(name).display().to_string();
        fs::write(path("one"), b"# f\xfcr alle\n[libdefaults]\ndefault_realm = A")
            .expect("there is room");
        fs::write(path("two"), "[libdefaults]\ndefault_realm = B\nclockskew = 7")
            .expect("there is room");
        let mut conf = Krb5Conf::default();
        conf.read_list(&["one", "missing", "two"].map(path).join(":")).expect("they are right");
        assert_eq!((conf.default_realm(), conf.clock_skew_ms()), (Some("A"), 7000));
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
