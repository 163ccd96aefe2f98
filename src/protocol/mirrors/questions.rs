//! What a switch and a link ask the brokers of Vltava, as JSON in a tagged field of DescribeConfigs. Values only.
//!
//! Each question is a type, and [`TypedQuestion`] names the type of its answer, which is in [`super::answers`]. Most
//! questions only read. `Import`, `Sync`, `Registry` and `Offer` make the broker act.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::answers::{
    AdmitsAnswer, BrokersAnswer, BucketAnswer, Done, EndsAnswer, Login, LoginsAnswer,
    MirroredAnswer, OriginsAnswer, PeersAnswer, ProbeAnswer, Producer, SchemasAnswer, ShardsAnswer,
    SideAnswer, TopicsAnswer,
};
use super::link_sync::Part;
use super::switch::{Stage, SwitchId};
use crate::json::Private;

/// Any question to one broker, in the form in which it is sent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Question {
    Side,
    Brokers,
    Peers,
    Logins,
    Admits(AdmitsQuestion),
    Ends(EndsQuestion),
    Export(ExportQuestion),
    Import(ImportQuestion),
    Sync(SyncQuestion),
    Registry(RegistryQuestion),
    Origins(OriginsQuestion),
    Mirrored(MirroredQuestion),
    Schemas,
    Topics(TopicsQuestion),
    Offer(OfferQuestion),
    Probe(ProbeQuestion),
    Bucket,
}

/// Ties a question to its answer, so that the asker and the broker cannot disagree about it.
pub trait TypedQuestion {
    /// What the broker answers.
    type Answer: Private;

    /// Returns the form in which the question is sent.
    fn to_question(&self) -> Question;
}

/// Asks for the cluster's switches, topics and fences.
pub struct SideQuestion;

/// Asks for the addresses of the cluster's brokers, and for what an operator should know about its switches.
pub struct BrokersQuestion;

/// Asks which cluster each link reaches.
pub struct PeersQuestion;

/// Asks how the broker's clients have logged in.
pub struct LoginsQuestion;

/// Asks whether these logins would work at the broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AdmitsQuestion(pub BTreeSet<Login>);

/// Asks how far the partitions of this switch are, of those that the broker leads.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndsQuestion(pub SwitchId);

/// Asks the broker's transaction coordinators for their transactional ids, which this switch moves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportQuestion(pub SwitchId);

/// Has the broker's transaction coordinators store their share of these transactional ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImportQuestion(pub SwitchId, pub Vec<Producer>);

/// Runs a round of the sync of the link with this name. The flag marks the last round before a switch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SyncQuestion(pub String, pub bool);

/// Gives the schema registry the mode that belongs to this stage of a switch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegistryQuestion(pub SwitchId, pub Stage);

/// Asks where the items come from that this part of a sync has copied into the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OriginsQuestion(pub Part);

/// Asks which topics are mirrored from the cluster with this id.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirroredQuestion(pub String);

/// Asks for all that the asker may read in the schema registry.
pub struct SchemasQuestion;

/// Asks which topics the user of the link with this name sees at its source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicsQuestion(pub String);

/// Hands the connection to a link, for its requests to one broker of the source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OfferQuestion {
    /// The link's name.
    pub link: String,
    /// The advertised address of the broker that sends the offer.
    pub address: String,
}

/// Asks whether the source of the link with this name answers now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeQuestion(pub String);

/// Asks where the cluster keeps the segments of its tiered topics.
pub struct BucketQuestion;

impl TypedQuestion for SideQuestion {
    type Answer = SideAnswer;

    fn to_question(&self) -> Question {
        Question::Side
    }
}

impl TypedQuestion for BrokersQuestion {
    type Answer = BrokersAnswer;

    fn to_question(&self) -> Question {
        Question::Brokers
    }
}

impl TypedQuestion for PeersQuestion {
    type Answer = PeersAnswer;

    fn to_question(&self) -> Question {
        Question::Peers
    }
}

impl TypedQuestion for LoginsQuestion {
    type Answer = LoginsAnswer;

    fn to_question(&self) -> Question {
        Question::Logins
    }
}

impl TypedQuestion for AdmitsQuestion {
    type Answer = AdmitsAnswer;

    fn to_question(&self) -> Question {
        Question::Admits(self.clone())
    }
}

impl TypedQuestion for EndsQuestion {
    type Answer = EndsAnswer;

    fn to_question(&self) -> Question {
        Question::Ends(self.clone())
    }
}

impl TypedQuestion for ExportQuestion {
    type Answer = ShardsAnswer;

    fn to_question(&self) -> Question {
        Question::Export(self.clone())
    }
}

impl TypedQuestion for ImportQuestion {
    type Answer = ShardsAnswer;

    fn to_question(&self) -> Question {
        Question::Import(self.clone())
    }
}

impl TypedQuestion for SyncQuestion {
    type Answer = Done;

    fn to_question(&self) -> Question {
        Question::Sync(self.clone())
    }
}

impl TypedQuestion for RegistryQuestion {
    type Answer = Done;

    fn to_question(&self) -> Question {
        Question::Registry(self.clone())
    }
}

impl TypedQuestion for OriginsQuestion {
    type Answer = OriginsAnswer;

    fn to_question(&self) -> Question {
        Question::Origins(self.clone())
    }
}

impl TypedQuestion for MirroredQuestion {
    type Answer = MirroredAnswer;

    fn to_question(&self) -> Question {
        Question::Mirrored(self.clone())
    }
}

impl TypedQuestion for SchemasQuestion {
    type Answer = SchemasAnswer;

    fn to_question(&self) -> Question {
        Question::Schemas
    }
}

impl TypedQuestion for TopicsQuestion {
    type Answer = TopicsAnswer;

    fn to_question(&self) -> Question {
        Question::Topics(self.clone())
    }
}

impl TypedQuestion for OfferQuestion {
    type Answer = Done;

    fn to_question(&self) -> Question {
        Question::Offer(self.clone())
    }
}

impl TypedQuestion for ProbeQuestion {
    type Answer = ProbeAnswer;

    fn to_question(&self) -> Question {
        Question::Probe(self.clone())
    }
}

impl TypedQuestion for BucketQuestion {
    type Answer = BucketAnswer;

    fn to_question(&self) -> Question {
        Question::Bucket
    }
}

/// A short name for a copied item, which is the same in all clusters and releases.
pub fn fingerprint(item: &[u8]) -> String {
    format!("{:016x}", twox_hash::XxHash64::oneshot(0, item))
}
