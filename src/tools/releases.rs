//! Releases and their feature levels, as `features` and `storage` print them.

use vltava_metadata::features::{FEATURES, FeatureLevel, METADATA_VERSION, MetadataVersion};

/// The metadata version of the release named in `text`, which must not be newer than `last`.
pub fn release(text: &str, last: MetadataVersion) -> Result<MetadataVersion, String> {
    MetadataVersion::from_name(text).filter(|version| *version <= last).ok_or_else(|| {
        let names: Vec<_> = MetadataVersion::all(last).map(MetadataVersion::name).collect();
        let names = names.join(", ");
        format!("Unknown metadata.version '{text}'. Supported metadata.version are: {names}")
    })
}

/// The feature levels of a new cluster at a release: the given one, or the latest.
pub fn version_mapping(asked: Option<&str>) -> Result<String, String> {
    let version = match asked {
        Some(text) => release(text, MetadataVersion::LATEST_TESTING)?,
        None => MetadataVersion::LATEST,
    };
    let name = asked.unwrap_or(version.name());
    let mut lines = vec![format!("{METADATA_VERSION}={} ({name})", version.level())];
    lines.extend(
        FEATURES.iter().map(|feature| format!("{}={}", feature.name, feature.default(version))),
    );
    Ok(lines.join("\n"))
}

/// Lists the features that level `level` of the feature `name` requires, as the tools print them.
pub fn requirements(name: &str, level: i16, known: &FeatureLevel) -> String {
    if known.dependencies.is_empty() {
        return format!("{name}={level} has no dependencies.");
    }
    let mut lines = vec![format!("{name}={level} requires:")];
    for &(needs, least) in known.dependencies {
        let version = match MetadataVersion::from_level(least) {
            Some(version) if needs == METADATA_VERSION => format!(" ({version})"),
            _ => String::new(),
        };
        lines.push(format!("    {needs}={least}{version}"));
    }
    lines.join("\n")
}
