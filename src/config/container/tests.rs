//! Environments of containers, as Compose files have them, and the settings that follow.
//!
//! A case begins with `#`, its image and a title. Then come variables, files (`@PATH=TEXT`, `\n` is a line end) and
//! the outcome: `> key=value` is a setting, `> -key` one that is not there, `! text` a part of the error.
//! `> WARNING=text` is a part of a warning, and `> TOOLS=key=value` a setting of the tools.

use super::*;
use crate::Config;

const CASES: &str = include_str!("cases.txt");

#[derive(Default)]
struct Case {
    title: String,
    variables: Map,
    files: Map,
    expected: Vec<String>,
    error: Option<String>,
}

fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in CASES.lines().filter(|line| !line.is_empty()) {
        let pair = |text: &str| {
            let (name, value) =
                text.split_once('=').unwrap_or_else(|| panic!("a bad line: {text}"));
            (name.to_owned(), value.replace("\\n", "\n"))
        };
        if let Some(title) = line.strip_prefix("# ") {
            cases.push(Case { title: title.to_owned(), ..Case::default() });
            continue;
        }
        let case = cases.last_mut().expect("a case begins with its title");
        match line.split_at(1) {
            ("@", file) => case.files.extend([pair(file)]),
            (">", setting) => case.expected.push(setting.trim().to_owned()),
            ("!", error) => case.error = Some(error.trim().to_owned()),
            _ => case.variables.extend([pair(line)]),
        }
    }
    cases
}

fn image_of(title: &str) -> Image {
    let name = title.split([':', ' ']).next().unwrap_or_default();
    Image::from_name(name).unwrap_or_else(|| panic!("{title}: no such image"))
}

fn run(case: &Case) -> Result<Start, String> {
    let read = |path: &str| case.files.get(path).map(|text| text.clone().into_bytes());
    start(image_of(&case.title), &case.variables, &read, "random")
}

#[test]
fn each_environment_gives_the_same_settings_as_in_its_image() {
    let cases = cases();
    assert!(cases.len() > 25, "the cases are not read");
    for case in &cases {
        let title = &case.title;
        let started = match (run(case), &case.error) {
            (Err(why), Some(error)) => {
                assert!(why.contains(error.as_str()), "{title}: {why}");
                continue;
            }
            (Err(why), None) => panic!("{title}: {why}"),
            (Ok(_), Some(error)) => panic!("{title} should fail: {error}"),
            (Ok(started), None) => started,
        };
        for line in &case.expected {
            match (line.strip_prefix('-'), line.split_once('=')) {
                (Some(key), _) => assert!(!started.settings.contains_key(key), "{title}: {key}"),
                (None, Some(("CLUSTER_ID", id))) => {
                    let found = started.cluster_id.as_ref().or(started.new_cluster_id.as_ref());
                    assert_eq!(found.map(String::as_str), Some(id), "{title}");
                }
                (None, Some(("USER", user))) => {
                    assert!(started.users.iter().any(|it| it == user), "{title}: {user}")
                }
                (None, Some(("WARNING", text))) => {
                    assert!(started.warnings.iter().any(|it| it.contains(text)), "{title}: {text}")
                }
                (None, Some(("TOOLS", line))) => {
                    let tools = started.tools.as_ref().map(properties).unwrap_or_default();
                    assert!(tools.lines().any(|it| it == line), "{title}: {tools}");
                }
                (None, Some((key, value))) => {
                    let found = started.settings.get(key).map(String::as_str);
                    assert_eq!(found, Some(value), "{title}: {key}");
                }
                (None, None) => panic!("{title}: a bad line: {line}"),
            }
        }
        // The resulting settings must be a valid configuration.
        let config = Config::from_map(started.settings.clone());
        config.unwrap_or_else(|error| panic!("{title}: {error}"));
    }
}

#[test]
fn an_image_is_known_by_its_variables() {
    let of = |name: &str| Image::guess(&Map::from([(name.to_owned(), String::new())]));
    assert_eq!(of("KAFKA_NODE_ID"), Image::Apache);
    assert_eq!(of("KAFKA_CFG_NODE_ID"), Image::Bitnami);
}

#[test]
fn levels_of_the_log_have_kafkas_names() {
    let variables = [
        ("KAFKA_LOG4J_ROOT_LOGLEVEL", "warn"),
        ("KAFKA_LOG4J_LOGGERS", "kafka.controller=INFO, kafka.log.LogManager=debug,x"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let expected =
        [("root", "WARN"), ("kafka.controller", "INFO"), ("kafka.log.LogManager", "DEBUG")]
            .map(|(name, level)| (name.to_owned(), level.to_owned()));
    assert_eq!(loggers(&variables), expected);
}

#[test]
fn the_written_file_has_the_same_settings() {
    let settings: Map = [
        ("ssl.keystore.key", "-----BEGIN\nabc\n-----END"),
        ("a", " begins with a space"),
        ("b", r#"x required password="a\\b";"#),
        ("c", ""),
        ("d", "prag-südost #1!"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let read = parse_properties(properties(&settings).as_bytes()).expect("properties");
    assert_eq!(read.into_iter().collect::<Map>(), settings);
}
