//! The principal of a client in an Envelope (KIP-590), by which a broker forwards a request: the version, an i16, then
//! this message.

use crate::wire::message::message;

message! {
    /// A principal: its type, such as `User`, and its name.
    DefaultPrincipalData (0..=0, flexible 0) {
        r#type: String;
        name: String;
        token_authenticated: bool;
    }
}
