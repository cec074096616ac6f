//! What two relays say to each other on a link.
//!
//! ```text
//! dialler                                acceptor
//!    | ------------- handshake ------------- |
//!    | <---------------- 1 byte ------------ |   the link works
//!    | -- request -------------------------> |   connects to the container
//!    | <-------------------------- answer -- |
//!    | == frames ==================== frames |   until both directions have ended
//!    | -- next request --------------------> |
//! ```
//!
//! A link carries one connection at a time. Several at once would share one order of bytes, so
//! that a slow one delays the others. Datagrams use a separate link for the same reason. Each is
//! a request that is followed by the datagram and gets no answer.

use std::net::{Ipv4Addr, SocketAddrV4};

use swarmlet_lb::choice::Failure;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::judge::End;

/// The first byte of the acceptor. Without it the dialler would learn only with its first
/// request that the other side has refused its certificate.
pub(crate) const GREETING: u8 = 1;

/// The length of the cluster's ids.
const ID_LEN: usize = 25;
const END_LEN: usize = 4 + 2 + ID_LEN;
const REQUEST_LEN: usize = 1 + 8 + 2 * END_LEN;

/// What a dialler wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A connection that carries frames.
    Connect,
    /// A datagram for the task. Its length (u16) and its bytes follow.
    Datagram,
    /// Only to know whether the task accepts connections. The link can be used again after the
    /// answer.
    Probe,
    /// A connection of the dialler's balancer to a published port. The destination has the task and its
    /// port on the acceptor's host; the other fields of both ends are empty.
    Published,
    /// The same for a published UDP port. After the answer, the link is a [`tunnel`](crate::tunnel) until it is closed.
    Tunnel,
    /// Like `Connect`, through the address of a service with a primary. The acceptor's table must name that primary too.
    PrimaryConnect,
    /// Like `Datagram`, with the condition of `PrimaryConnect`.
    PrimaryDatagram,
}

/// Asks the acceptor to connect to one of its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// The version of the dialler's table.
    pub(crate) version: u64,
    pub(crate) source: End,
    pub(crate) destination: End,
}

/// The acceptor's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The container has accepted the connection; frames follow in both directions.
    Connected,
    /// No process listens on the port.
    Refused,
    /// The container does not answer.
    Unanswered,
    /// The acceptor's table does not allow the connection.
    Denied,
    /// The acceptor cannot connect, for instance because it has no descriptors left.
    NoRoom,
}

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error("the link has failed")]
    Io(#[from] std::io::Error),
    #[error("the other relay sent an unknown {0}")]
    Unknown(&'static str),
    #[error("the id {0} is too long for a request")]
    LongId(String),
    #[error("a datagram with {0} bytes is too long")]
    LongDatagram(usize),
}

impl Request {
    pub(crate) async fn write(
        &self,
        link: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), WireError> {
        link.write_all(&self.encode()?).await?;
        link.flush().await?;
        Ok(())
    }

    pub(crate) async fn read(link: &mut (impl AsyncRead + Unpin)) -> Result<Self, WireError> {
        let mut bytes = [0; REQUEST_LEN];
        link.read_exact(&mut bytes).await?;
        Self::decode(&bytes)
    }

    /// The bytes of this request with its datagram.
    pub(crate) fn with_datagram(&self, datagram: &[u8]) -> Result<Vec<u8>, WireError> {
        let len = datagram.len();
        let len = u16::try_from(len).map_err(|_| WireError::LongDatagram(len))?;
        let mut bytes = self.encode()?;
        bytes.extend(len.to_be_bytes());
        bytes.extend(datagram);
        Ok(bytes)
    }

    /// Reads the datagram that follows this request into a buffer with room for any. Returns its
    /// length.
    pub(crate) async fn read_datagram(
        link: &mut (impl AsyncRead + Unpin),
        buffer: &mut [u8],
    ) -> Result<usize, WireError> {
        let len = usize::from(link.read_u16().await?);
        let datagram = buffer.get_mut(..len);
        let datagram = datagram.ok_or(WireError::LongDatagram(len))?;
        link.read_exact(datagram).await?;
        Ok(len)
    }

    fn encode(&self) -> Result<Vec<u8>, WireError> {
        let mut bytes = Vec::with_capacity(REQUEST_LEN);
        bytes.push(match self.kind {
            Kind::Connect => 1,
            Kind::Datagram => 2,
            Kind::Probe => 3,
            Kind::Published => 4,
            Kind::Tunnel => 5,
            Kind::PrimaryConnect => 6,
            Kind::PrimaryDatagram => 7,
        });
        bytes.extend(self.version.to_be_bytes());
        for end in [&self.source, &self.destination] {
            let padding = ID_LEN
                .checked_sub(end.task.len())
                .ok_or_else(|| WireError::LongId(end.task.clone()))?;
            bytes.extend(end.address.ip().octets());
            bytes.extend(end.address.port().to_be_bytes());
            bytes.extend(end.task.as_bytes());
            bytes.extend(std::iter::repeat_n(0, padding));
        }
        Ok(bytes)
    }

    fn decode(bytes: &[u8; REQUEST_LEN]) -> Result<Self, WireError> {
        let (&kind, rest) = bytes.split_first().ok_or(WireError::Unknown("request"))?;
        let kind = match kind {
            1 => Kind::Connect,
            2 => Kind::Datagram,
            3 => Kind::Probe,
            4 => Kind::Published,
            5 => Kind::Tunnel,
            6 => Kind::PrimaryConnect,
            7 => Kind::PrimaryDatagram,
            _ => return Err(WireError::Unknown("kind of request")),
        };
        let (version, ends) = rest
            .split_first_chunk()
            .ok_or(WireError::Unknown("request"))?;
        let (source, destination) = ends.split_at(END_LEN);
        Ok(Self {
            kind,
            version: u64::from_be_bytes(*version),
            source: decode_end(source)?,
            destination: decode_end(destination)?,
        })
    }
}

fn decode_end(bytes: &[u8]) -> Result<End, WireError> {
    let [a, b, c, d, high, low, id @ ..] = bytes else {
        return Err(WireError::Unknown("address"));
    };
    let len = id.iter().position(|&byte| byte == 0).unwrap_or(id.len());
    let id = std::str::from_utf8(&id[..len]).map_err(|_| WireError::Unknown("id"))?;
    Ok(End {
        address: SocketAddrV4::new(
            Ipv4Addr::new(*a, *b, *c, *d),
            u16::from_be_bytes([*high, *low]),
        ),
        task: id.to_owned(),
    })
}

impl From<Failure> for Answer {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused => Self::Refused,
            Failure::Unanswered => Self::Unanswered,
            Failure::Local => Self::NoRoom,
        }
    }
}

impl Answer {
    /// What the answer says about the task.
    pub(crate) fn result(self) -> Result<(), Failure> {
        match self {
            Self::Connected => Ok(()),
            Self::Refused => Err(Failure::Refused),
            Self::Unanswered => Err(Failure::Unanswered),
            Self::Denied | Self::NoRoom => Err(Failure::Local),
        }
    }

    pub(crate) async fn write(self, link: &mut (impl AsyncWrite + Unpin)) -> Result<(), WireError> {
        link.write_all(&[self as u8]).await?;
        link.flush().await?;
        Ok(())
    }

    pub(crate) async fn read(link: &mut (impl AsyncRead + Unpin)) -> Result<Self, WireError> {
        let all = [
            Self::Connected,
            Self::Refused,
            Self::Unanswered,
            Self::Denied,
            Self::NoRoom,
        ];
        let byte = link.read_u8().await?;
        all.into_iter()
            .find(|answer| *answer as u8 == byte)
            .ok_or(WireError::Unknown("answer"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request() -> impl Strategy<Value = Request> {
        let end = |ip: u32, port, task: String| End {
            address: SocketAddrV4::new(ip.into(), port),
            task,
        };
        let kinds = [
            Kind::Connect,
            Kind::Datagram,
            Kind::Probe,
            Kind::Published,
            Kind::Tunnel,
            Kind::PrimaryConnect,
            Kind::PrimaryDatagram,
        ];
        (
            (prop::sample::select(kinds.to_vec()), any::<u64>()),
            any::<[(u32, u16); 2]>(),
            "[a-z0-9]{0,25}",
            "[a-z0-9]{25}",
        )
            .prop_map(
                move |((kind, version), [from, to], source, destination)| Request {
                    kind,
                    version,
                    source: end(from.0, from.1, source),
                    destination: end(to.0, to.1, destination),
                },
            )
    }

    proptest! {
        #[test]
        fn requests_arrive_as_sent(request in request()) {
            let bytes = request.encode().unwrap().try_into().unwrap();
            prop_assert_eq!(Request::decode(&bytes).unwrap(), request);
        }

        #[test]
        fn any_bytes_are_a_request_or_an_error(bytes in any::<[u8; REQUEST_LEN]>(), kind in 0..9_u8) {
            let mut bytes = bytes;
            bytes[0] = kind;
            if let Ok(request) = Request::decode(&bytes) {
                prop_assert!(request.encode().is_ok());
            }
        }
    }

    #[tokio::test]
    async fn datagrams_follow_their_request() {
        let end = End {
            address: SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1),
            task: "task".to_owned(),
        };
        let request = Request {
            kind: Kind::Datagram,
            version: 1,
            source: end.clone(),
            destination: end,
        };
        let sent = [&b"hello"[..], b"", &[7; u16::MAX as usize]];
        let all = sent.map(|datagram| request.with_datagram(datagram).unwrap());
        let all = all.concat();
        let (mut link, mut buffer) = (&all[..], vec![0; u16::MAX.into()]);
        for datagram in sent {
            assert_eq!(Request::read(&mut link).await.unwrap(), request);
            let len = Request::read_datagram(&mut link, &mut buffer).await;
            assert_eq!(buffer[..len.unwrap()], *datagram);
        }
        assert!(request.with_datagram(&[0; 1 << 16]).is_err());
    }

    #[test]
    fn long_ids_are_an_error() {
        let end = End {
            address: SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1),
            task: "x".repeat(26),
        };
        let request = Request {
            kind: Kind::Connect,
            version: 1,
            source: end.clone(),
            destination: end,
        };
        assert!(matches!(request.encode(), Err(WireError::LongId(_))));
    }
}
