//! The errors of requests to a node.

use std::fmt;
use std::io;

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::codec::{DecodeError, EncodeError};

/// The error of a request.
#[derive(Debug)]
pub enum ClientError {
    /// The node answered with an error.
    Api(ApiError),
    /// No response in time; the text names the request.
    Timeout(String),
    /// The node cannot be reached, or went away.
    Disconnected(io::Error),
    /// The node rejects this side's login, or fails to authenticate itself.
    Login(String),
    /// No TLS connection: a certificate or a setting of one side does not suit the other.
    Tls(String),
    /// The node speaks no version of the API that we speak, or none that has a field of the request.
    Unsupported(String),
    /// A response that cannot be decoded, or a request that cannot be encoded.
    Protocol(String),
}

impl ClientError {
    /// An API error with a response's error code and message.
    pub fn api(code: i16, message: Option<String>) -> Self {
        let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        Self::Api(ApiError { code, message })
    }

    /// An error unless the response's code is 0.
    pub fn check(code: i16, message: Option<String>) -> Result<(), Self> {
        if code == 0 { Ok(()) } else { Err(Self::api(code, message)) }
    }

    /// The protocol's code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Api(error) => Some(error.code),
            _ => None,
        }
    }

    /// Whether nothing listens at the node's address.
    pub fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Disconnected(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Api(error) => error.code.is_retriable(),
            Self::Disconnected(_) => true,
            Self::Timeout(_)
            | Self::Login(_)
            | Self::Tls(_)
            | Self::Unsupported(_)
            | Self::Protocol(_) => false,
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Api(error) => f.write_str(error.text()),
            Self::Timeout(what)
            | Self::Login(what)
            | Self::Unsupported(what)
            | Self::Protocol(what) => f.write_str(what),
            // Kafka's clients say no more; the cause helps.
            Self::Tls(cause) => write!(f, "SSL handshake failed: {cause}"),
            Self::Disconnected(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ClientError {}

/// The error of a request is also that of each partition in it.
impl Clone for ClientError {
    fn clone(&self) -> Self {
        match self {
            Self::Api(error) => Self::Api(error.clone()),
            Self::Timeout(why) => Self::Timeout(why.clone()),
            Self::Disconnected(error) => io::Error::new(error.kind(), error.to_string()).into(),
            Self::Login(why) => Self::Login(why.clone()),
            Self::Tls(why) => Self::Tls(why.clone()),
            Self::Unsupported(why) => Self::Unsupported(why.clone()),
            Self::Protocol(why) => Self::Protocol(why.clone()),
        }
    }
}

impl From<ClientError> for ErrorCode {
    /// Converts a failed request to another node into the error for this node's client.
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Api(error) => error.code,
            ClientError::Unsupported(_) => Self::UnsupportedVersion,
            ClientError::Login(_) | ClientError::Tls(_) => Self::NetworkException,
            ClientError::Timeout(_) | ClientError::Disconnected(_) | ClientError::Protocol(_) => {
                Self::NetworkException
            }
        }
    }
}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        Self::Disconnected(error)
    }
}

impl From<DecodeError> for ClientError {
    fn from(error: DecodeError) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<EncodeError> for ClientError {
    fn from(error: EncodeError) -> Self {
        match error {
            // The node is too old for the field. Callers can often do without it.
            EncodeError::Field(..) => Self::Unsupported(error.to_string()),
            _ => Self::Protocol(error.to_string()),
        }
    }
}
