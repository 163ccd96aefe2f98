//! The errors of requests to a node.

use std::io;

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::codec::{DecodeError, EncodeError};

/// The error of a request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node answered with an error.
    #[error("{}", .0.text())]
    Api(ApiError),
    /// No response in time; the text names the request.
    #[error("{0}")]
    Timeout(String),
    /// The node cannot be reached, or went away.
    #[error("{0}")]
    Disconnected(#[from] io::Error),
    /// The node rejects this side's login, or fails to authenticate itself.
    #[error("{0}")]
    Login(String),
    /// No TLS connection: a certificate or a setting of one side does not suit the other.
    #[error("SSL handshake failed: {0}")]
    Tls(String),
    /// The node speaks no version of the API that we speak, or none that has a field of the request.
    #[error("{0}")]
    Unsupported(String),
    /// A response that cannot be decoded, or a request that cannot be encoded.
    #[error("{0}")]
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

/// Cloned so that every partition of a failed request can carry the request's error.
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

impl From<DecodeError> for ClientError {
    fn from(error: DecodeError) -> Self {
        Self::Protocol(error.to_string())
    }
}

impl From<EncodeError> for ClientError {
    fn from(error: EncodeError) -> Self {
        match error {
            // The node's API version lacks a field of the request. Callers can often retry without that field.
            EncodeError::Field(..) => Self::Unsupported(error.to_string()),
            _ => Self::Protocol(error.to_string()),
        }
    }
}
