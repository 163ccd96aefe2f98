//! Tests of formatting on in-memory files: the files written, and the requests refused.

use super::*;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::files::{Durability, replace};

const ID: &str = "AAAAAAAAAAAAAAAAAAAAAg";

fn config(extra: &str) -> Config {
    let text = "process.roles=broker,controller\nnode.id=7\ncontroller.listener.names=CONTROLLER\n\
                listeners=PLAINTEXT://127.0.0.1:10,CONTROLLER://:9\nlog.dirs=/d/a,/d/b\n"
        .to_owned()
        + extra;
    Config::from_map(text.lines().filter_map(|line| line.split_once('='))).unwrap()
}

fn dynamic() -> Config {
    config("controller.quorum.bootstrap.servers=127.0.0.1:9")
}

fn fixed() -> Config {
    config("controller.quorum.voters=7@127.0.0.1:9")
}

fn run(request: &Request, files: &MemoryFiles) -> Result<String, String> {
    let mut out = Vec::new();
    request.run(files, &mut out).map_err(|failure| failure.to_string())?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn a_static_quorum_is_formatted() {
    let files = MemoryFiles::new();
    let mut request = Request::new(&fixed(), ID, 5);
    request.scram = vec!["SCRAM-SHA-512=[name=alice,password=secret,iterations=8192]".into()];
    let out = run(&request, &files).unwrap();
    assert!(out.contains("name='alice', mechanism=2, iterations=8192)"), "{out}");
    assert!(
        out.contains("Formatting metadata directory /d/a with metadata.version 4.4-IV2.\n"),
        "{out}"
    );
    assert!(
        out.contains("Formatting data directory /d/b with metadata.version 4.4-IV2.\n"),
        "{out}"
    );
    let mut ids = BTreeSet::new();
    for directory in ["/d/a", "/d/b"].map(Path::new) {
        let properties = MetaProperties::read(&files, directory).unwrap().unwrap();
        assert_eq!((properties.cluster_id.as_deref(), properties.node_id), (Some(ID), Some(7)));
        ids.insert(properties.directory_id);
    }
    assert_eq!(ids.len(), 2);
    let records = bootstrap::read(&files, Path::new("/d/a")).unwrap();
    assert!(matches!(records.last(), Some(MetadataRecord::UserScramCredential(_))));
    assert!(files.read(Path::new("/d/b/__cluster_metadata-0")).is_err());

    assert!(
        run(&request, &files).unwrap_err().starts_with("Log directory /d/a is already formatted.")
    );
    request.ignore_formatted = true;
    assert_eq!(
        run(&request, &files).unwrap(),
        "All of the log directories are already formatted.\n"
    );
    request.cluster_id = "other".into();
    assert!(
        run(&request, &files)
            .unwrap_err()
            .ends_with("Expected other, but read AAAAAAAAAAAAAAAAAAAAAg")
    );
    request.cluster_id = ID.into();
    request.node_id = 8;
    assert!(run(&request, &files).unwrap_err().contains("meta.properties belongs to node 7"));
}

#[test]
fn the_directory_of_the_metadata_comes_first() {
    let config = config("controller.quorum.voters=7@127.0.0.1:9\nmetadata.log.dir=/d/b");
    let out = run(&Request::new(&config, ID, 5), &MemoryFiles::new()).unwrap();
    let metadata = out.find("metadata directory /d/b");
    let data = out.find("data directory /d/a");
    assert!(metadata.is_some() && metadata < data, "{out}");
}

#[test]
fn a_broken_disk_keeps_no_other_from_being_formatted() {
    let files = MemoryFiles::new();
    let request = Request::new(&fixed(), ID, 5);
    let spoil = |directory: &str| {
        let directory = Path::new(directory);
        files.create_dir(directory).unwrap();
        replace(&files, &directory.join("meta.properties"), b"?", Durability::All).unwrap();
    };
    spoil("/d/b");
    let out = run(&request, &files).unwrap();
    assert!(out.contains("/d/b cannot be read, and is skipped.\n"), "{out}");
    assert!(out.ends_with("Formatting metadata directory /d/a with metadata.version 4.4-IV2.\n"));
    spoil("/d/a");
    assert_eq!(run(&request, &files).unwrap_err(), "No available log directories to format.");
}

#[test]
fn a_dynamic_quorum_is_formatted() {
    let files = MemoryFiles::new();
    let mut request = Request::new(&dynamic(), ID, 5);
    request.initial_voters = Some(standalone(&dynamic()).unwrap());
    let out = run(&request, &files).unwrap();
    assert!(out.contains("Formatting dynamic metadata voter directory /d/a with"), "{out}");
    let log = Path::new("/d/a/__cluster_metadata-0");
    let bytes = snapshot::read(&files, log, SnapshotId::BOOTSTRAP).unwrap();
    let (image, contents) = snapshot::image(&bytes, SnapshotId::BOOTSTRAP).unwrap();
    assert_eq!(image.features.metadata_version(), MetadataVersion::LATEST);
    assert_eq!((contents.kraft_version, contents.last_contained_log_timestamp), (1, 5));
    let voter = &contents.voters.unwrap().voters[0];
    let properties = MetaProperties::read(&files, Path::new("/d/a")).unwrap().unwrap();
    assert_eq!(Some(voter.voter_directory_id), properties.directory_id);
    assert_eq!((&*voter.endpoints[0].host, voter.endpoints[0].port), ("localhost", 9));
}

#[test]
fn initial_voters_are_read() {
    let text = "8@i:1:AAAAAAAAAAAAAAAAAAAABw,7@[::1]:9:AAAAAAAAAAAAAAAAAAAABg,";
    let voters = parse_voters(text).unwrap();
    assert_eq!(
        voters.iter().map(|voter| (voter.id, &*voter.host, voter.port)).collect::<Vec<_>>(),
        [(7, "::1", 9), (8, "i", 1)]
    );
    let files = MemoryFiles::new();
    let mut request = Request::new(&dynamic(), ID, 5);
    request.initial_voters = Some(parse_voters("8@i:1:AAAAAAAAAAAAAAAAAAAABw").unwrap());
    assert!(run(&request, &files).unwrap().contains("Formatting dynamic metadata directory /d/a"));
    for (text, complaint) in [
        ("", "No voters given."),
        ("x", "No @ found"),
        ("x@h:1:a", "node id is not a number"),
        ("7@h", "No colon following hostname"),
        ("7@h:1", "No colon following port"),
        ("7@h:1:x", "directory id is not valid"),
        ("7@h:x:y", "port is not a number"),
        ("7@h:99999:y", "Invalid port 99999"),
        ("7@[::1:9:x", "lacks its closing bracket"),
        ("7@h:1:AAAAAAAAAAAAAAAAAAAABw,7@i:1:AAAAAAAAAAAAAAAAAAAABw", "more than once"),
    ] {
        let found = parse_voters(text).unwrap_err().to_string();
        assert!(found.contains(complaint), "{text}: {found}");
    }
}

#[test]
fn levels_are_checked() {
    let files = MemoryFiles::new();
    for (name, level, complaint) in [
        (
            "no.such",
            1,
            "Unsupported feature: no.such. Supported features are: eligible.leader.replicas.version, group",
        ),
        ("group.version", 3, "No feature:group.version with feature level 3"),
        ("streams.version", 2, "No feature:streams.version with feature level 2"),
        ("metadata.version", 34, "metadata.version 4.5-IV0 is not yet stable."),
        ("metadata.version", 99, "no level 99, only 7 to 34."),
        ("kraft.version", 1, "kraft.version=1 means a dynamic quorum"),
    ] {
        let mut request = Request::new(&fixed(), ID, 5);
        request.feature_levels.insert(name.into(), level);
        let found = run(&request, &files).unwrap_err();
        assert!(found.contains(complaint), "{name}: {found}");
    }
    let mut request = Request::new(&fixed(), ID, 5);
    request.release_version = MetadataVersion::from_name("3.9");
    request.feature_levels.insert("eligible.leader.replicas.version".into(), 1);
    assert!(run(&request, &files).unwrap_err().contains("needs metadata.version=23"));
}

#[test]
fn credentials_are_checked() {
    for (argument, complaint) in [
        ("SCRAM-SHA-256", "--add-scram takes MECHANISM=[...]"),
        ("SCRAM-MD5=[]", "The add-scram mechanism SCRAM-MD5 is not supported."),
        ("SCRAM-SHA-256=x", "Expected configuration string to start with ["),
        ("SCRAM-SHA-256=[name=a", "Expected configuration string to end with ]"),
        ("SCRAM-SHA-256=[password=a]", "You must supply 'name' to add-scram"),
        ("SCRAM-SHA-256=[name=a]", "--add-scram needs 'password' or 'saltedpassword'"),
        ("SCRAM-SHA-256=[name=a,password=]", "Empty key"),
        (
            "SCRAM-SHA-256=[name=a,password=b,iterations=10]",
            "SCRAM_SHA_256 needs at least 4096 iterations",
        ),
        (
            "SCRAM-SHA-512=[name=a,password=b,iterations=99999]",
            "SCRAM_SHA_512 takes at most 16384 iterations",
        ),
        ("SCRAM-SHA-256=[name=a,password=b,iterations=x]", "Failed to parse iterations count: x"),
        (
            "SCRAM-SHA-256=[name=a,saltedpassword=YCE=]",
            "--add-scram needs the 'salt' of a 'saltedpassword'",
        ),
        (
            "SCRAM-SHA-256=[name=a,salt=N3E=,password=b,bogus=1]",
            "Unknown SCRAM configurations: bogus",
        ),
        (
            "SCRAM-SHA-256=[name=a,salt=!,password=b]",
            "Failed to decode given salt: it is not base64",
        ),
    ] {
        let found = scram::record(argument).unwrap_err().to_string();
        assert!(found.contains(complaint), "{argument}: {found}");
    }
    let record = scram::record("SCRAM-SHA-256=[name=a,salt=N3E=,saltedpassword=YCE=]").unwrap();
    let MetadataRecord::UserScramCredential(credential) = &record else { panic!("a credential") };
    // The values of Kafka's own tool.
    let signed = |bytes: &[u8]| bytes.iter().map(|byte| byte.cast_signed()).collect::<Vec<_>>();
    assert_eq!(signed(&credential.salt), [55, 113]);
    assert_eq!(signed(&credential.stored_key[..8]), [-24, -19, 126, 121, -88, -128, 49, 106]);
    assert_eq!(signed(&credential.server_key[..8]), [-51, -17, 17, 77, -127, 62, -36, 106]);
    let text = bootstrap_text(&[record], MetadataVersion::LATEST);
    assert!(
        text.contains("Record(name='a', mechanism=1, iterations=4096)"),
        "it has a key: {text}"
    );
}

#[test]
fn a_new_node_is_formatted_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let text =
        format!("log.dirs={}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9", path.display());
    let config = config(&text);
    let id = format_if_new(&config, None, 5).unwrap();
    let snapshots = snapshot::list(&Disk, &path.join("__cluster_metadata-0")).unwrap();
    assert_eq!(snapshots, [SnapshotId::BOOTSTRAP]);
    assert_eq!(format_if_new(&config, None, 6).unwrap(), id);
    assert_eq!(format_if_new(&config, Some(&id), 6).unwrap(), id);
    assert!(format_if_new(&config, Some("other"), 6).is_err());
}

#[test]
fn data_that_kafka_keeps_under_a_misread_name_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let config = |path: &Path| {
        let path = path.display();
        config(&format!("log.dirs={path}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9"))
    };
    let wanted = dir.path().join("größe");
    let kafkas = dir.path().join("grÃ¶Ã\u{9f}e");
    format_if_new(&config(&kafkas), None, 5).unwrap();
    let refused = format_if_new(&config(&wanted), None, 5).expect_err("not formatted").to_string();
    for part in ["grÃ¶Ã\u{fffd}e", "rename", "gr\\u00c3\\u00b6\\u00c3\\u009fe"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    assert!(!wanted.join("meta.properties").exists());
    // Renames the directory as the advice says.
    std::fs::rename(&kafkas, &wanted).unwrap();
    format_if_new(&config(&wanted), None, 6).unwrap();
}
