//! A configured trust store judges generated chains of certificates as Java does. `CHAIN_SEEDS` sets their number.
//!
//! The known differences are left out: the limits of the trusted certificate itself, and the key usage of a client's.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, SanType, date_time_ymd,
};
use vltava_network::tls::testing::trusted_client;
use vltava_protocol::clock::Clock;
use vltava_protocol::der::{self, SEQUENCE};
use vltava_protocol::random::Random;

const HOSTS: [&str; 5] = ["a.test", "x.a.test", "X.A.test", "xa.test", "b.test"];
/// Two policies, and the one that stands for any.
const POLICIES: [&[u8]; 3] = [&[6, 3, 42, 3, 1], &[6, 3, 42, 3, 2], &[6, 4, 0x55, 0x1d, 32, 0]];

struct Dice(Random);

impl Dice {
    fn below(&mut self, end: u8) -> u8 {
        self.0.below(end.into()) as u8
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        self.0.choose(all).clone()
    }

    fn company(&mut self) -> DistinguishedName {
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, self.pick(&["Test", "Test", "TEST", "Other"]));
        name
    }

    fn subtrees(&mut self) -> Vec<GeneralSubtree> {
        let count = self.below(3);
        let subtree = |_| match self.below(4) {
            0 => GeneralSubtree::DnsName(self.pick(&HOSTS).to_owned()),
            1 => GeneralSubtree::Rfc822Name(
                self.pick(&["a.test", ".a.test", "ann@b.test"]).to_owned(),
            ),
            2 => {
                GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, self.below(2), 0, 0], 16))
            }
            _ => GeneralSubtree::DirectoryName(self.company()),
        };
        (0..count).map(subtree).collect()
    }

    /// Gives a certificate below the trusted one some of the properties that decide about a path.
    fn vary(&mut self, own: &mut CertificateParams, is_client: bool) {
        let list = |parts: &[&[u8]]| der::element(SEQUENCE, parts);
        let mut extend = |number: u64, content: Vec<u8>| {
            let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, number], content);
            extension.set_criticality(true);
            own.custom_extensions.push(extension);
        };
        if self.below(4) > 0 {
            extend(32, list(&[&list(&[self.pick(&POLICIES)])]));
        }
        let limits = [
            (33, list(&[&list(&POLICIES[..2])])),
            (36, list(&[&[0x80, 1, self.below(4)], &[0x81, 1, self.below(3)]])),
            (54, vec![2, 1, self.below(2)]),
        ];
        for (number, content) in limits {
            if !is_client && self.below(4) == 0 {
                extend(number, content);
            }
        }
        match self.below(50) {
            0 => extend(99, list(&[])),
            1 => own.not_after = date_time_ymd(2001, 1, 1),
            2 => own.not_before = date_time_ymd(3001, 1, 1),
            3 => own.is_ca = IsCa::ExplicitNoCa,
            4 => own.key_usages = vec![KeyUsagePurpose::DigitalSignature],
            5..8 => own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            8..16 => own.is_ca = IsCa::Ca(BasicConstraints::Constrained(self.below(2))),
            _ => {}
        }
        if is_client {
            own.subject_alt_names = vec![
                SanType::DnsName(self.pick(&HOSTS).try_into().expect("ASCII")),
                SanType::Rfc822Name(
                    format!("ann@{}", self.pick(&HOSTS)).try_into().expect("ASCII"),
                ),
                SanType::IpAddress([10, self.below(2), 0, 1].into()),
            ];
            own.subject_alt_names.truncate(usize::from(1 + self.below(3)));
        } else if self.below(3) == 0 {
            let permitted_subtrees = self.subtrees();
            let excluded_subtrees = self.subtrees();
            own.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees });
        }
    }
}

fn chain(seed: u64) -> Vec<u8> {
    let mut dice = Dice(Random::new(seed));
    let mut chain = Vec::new();
    let mut issuer = None;
    let last = dice.pick(&[1, 2, 2, 3, 3, 4]);
    for depth in 0..=last {
        let mut own = CertificateParams::default();
        let key = KeyPair::generate().expect("a key");
        own.distinguished_name = dice.company();
        own.distinguished_name.push(DnType::CommonName, format!("number {depth}"));
        if depth < last {
            own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let signed = match &issuer {
            Some(issuer) => {
                dice.vary(&mut own, depth == last);
                own.signed_by(&key, issuer)
            }
            None => own.self_signed(&key),
        };
        chain.insert(0, signed.expect("it can be signed").der().to_vec());
        issuer = Some(Issuer::new(own, key));
    }
    chain.concat()
}

#[test]
fn generated_chains_are_judged_as_in_java() {
    let count = std::env::var("CHAIN_SEEDS").map_or(200, |text| text.parse().expect("a number"));
    let chains: Vec<_> = (0..count).map(chain).collect();
    let lines: Vec<_> = chains.iter().map(|chain| STANDARD.encode(chain)).collect();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, lines.join("\n")).expect("there is room");
    let Ok(java) = Command::new("java").arg("tests/it/Chains.java").arg(file.path()).output()
    else {
        return assert!(std::env::var_os("CI").is_none(), "this test needs a JDK");
    };
    let verdicts = String::from_utf8_lossy(&java.stdout);
    assert_eq!(verdicts.lines().count(), chains.len(), "{}", String::from_utf8_lossy(&java.stderr));
    let now_s = (Clock::System.now() / 1_000) as u32;
    let mut differences = Vec::new();
    let mut trusted = 0;
    for (seed, theirs) in verdicts.lines().enumerate() {
        let ours = trusted_client(&chains[seed], now_s).map(drop);
        trusted += u64::from(ours.is_ok());
        if theirs != "undecided" && ours.is_ok() != (theirs == "trusted") {
            differences
                .push(format!("seed {seed}: {ours:?}, but in Java: {theirs}\n{}", lines[seed]));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!((count / 5..count * 4 / 5).contains(&trusted), "{trusted} of {count} are trusted");
}
