//! The keys of `server.properties` for listeners, connections and requests.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const NETWORK: &[Key] = keys! {
    "advertised.listeners": List = null, FullList, High, ReadOnly,
        "Addresses that clients and other nodes are told to use, as NAME://host:port. Unset means listeners.";
    "background.threads": Int = "10", AtLeast(1), High, ClusterWide,
        "Threads for background tasks.";
    "client.quota.callback.class": Class = null, Any, Low, ReadOnly,
        "Plug-in that decides which quota holds for a client.";
    "connection.failed.authentication.delay.ms": Int = "100", AtLeast(0), Low, ReadOnly,
        "How long a connection stays open after a failed login, to slow down guessing.";
    "connections.max.idle.ms": Long = "600000", Any, Medium, ReadOnly,
        "A connection that is silent for this long is closed.";
    "early.start.listeners": List = null, List, High, ReadOnly,
        "Listeners that accept requests before the node's security data is loaded.";
    "fetch.max.bytes": Int = "57671680", AtLeast(1_024), Medium, ReadOnly,
        "Most bytes in an answer to a fetch, except that one batch is always sent.";
    "fetch.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly,
        "Number of requests between purges of the fetch purgatory.";
    "inter.broker.listener.name": String = null, Any, Medium, ReadOnly,
        "Listener that brokers use among themselves.";
    "listener.security.protocol.map": String = "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT", Any, Low, PerBroker,
        "Security protocol of each listener, as NAME:PROTOCOL entries.";
    "listeners": List = "PLAINTEXT://:9092", FullList, High, PerBroker,
        "Addresses to listen on, as NAME://host:port. An empty host is every address; port 0 lets the system choose.";
    "max.connection.creation.rate": Int = "2147483647", AtLeast(0), Medium, ClusterWide,
        "Most new connections per second.";
    "max.connections": Int = "2147483647", AtLeast(0), Medium, ClusterWide,
        "Most connections at a time.";
    "max.connections.per.ip": Int = "2147483647", AtLeast(0), Medium, ClusterWide,
        "Most connections from one address.";
    "max.connections.per.ip.overrides": String = "", Any, Medium, ClusterWide,
        "Other limits for some addresses, as host:limit entries.";
    "max.incremental.fetch.session.cache.slots": Int = "1000", AtLeast(0), Medium, ReadOnly,
        "Most fetch sessions that are remembered.";
    "max.request.partition.size.limit": Int = "2000", AtLeast(1), Medium, ReadOnly,
        "Most partitions in an answer that describes topics page by page.";
    "num.io.threads": Int = "8", AtLeast(1), High, ClusterWide,
        "Threads that work on requests.";
    "num.network.threads": Int = "3", AtLeast(1), High, ClusterWide,
        "Threads of each listener that read requests and write answers.";
    "queued.max.request.bytes": Long = "-1", Any, Medium, ReadOnly,
        "Bytes of waiting requests at which reading stops. -1: a sixteenth of the memory, from 32 MiB to 1 GiB.";
    "queued.max.requests": Int = "500", AtLeast(1), High, ReadOnly,
        "Waiting requests at which reading stops.";
    "quota.window.num": Int = "11", AtLeast(1), Low, ReadOnly,
        "Samples kept for client quotas.";
    "quota.window.size.seconds": Int = "1", AtLeast(1), Low, ReadOnly,
        "Length of each sample for client quotas.";
    "request.timeout.ms": Int = "30000", Any, High, ReadOnly,
        "How long a node waits for another's answer.";
    "socket.connection.setup.timeout.max.ms": Long = "30000", Any, Medium, ReadOnly,
        "Longest wait for a connection to another node, after failures.";
    "socket.connection.setup.timeout.ms": Long = "10000", Any, Medium, ReadOnly,
        "Initial timeout for connecting to another node.";
    "socket.listen.backlog.size": Int = "50", AtLeast(1), Medium, ReadOnly,
        "Connections that may wait to be accepted.";
    "socket.receive.buffer.bytes": Int = "102400", Any, High, ReadOnly,
        "Receive buffer of connections. -1 is the system's choice.";
    "socket.request.max.bytes": Int = "104857600", AtLeast(1), High, ReadOnly,
        "Largest request.";
    "socket.send.buffer.bytes": Int = "102400", Any, High, ReadOnly,
        "Send buffer of connections. -1 is the system's choice.";
};
