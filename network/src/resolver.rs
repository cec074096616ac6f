//! Answers the DNS queries of this host's containers.

mod host;
mod upstream;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use self::upstream::Upstream;
use crate::index::Index;
use crate::names::{Meaning, look_up};
use crate::tables::Tables;

/// For how many seconds a container may remember an answer. The addresses of services stay the same,
/// those of tasks do not.
const TTL: u32 = 5;
/// Maximum length of our answers by UDP, if the client permits it. Longer ones would be split.
const MAX_DATAGRAM: u16 = 1232;
/// How long a connection may be open without a query.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a query has arrived. Other name servers are asked in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// Answers the queries of containers.
#[derive(Debug)]
pub(crate) struct Resolver {
    tables: Tables,
    upstream: Upstream,
}

/// What happens to a query.
#[derive(Debug)]
enum Reply {
    Here(Message),
    /// The host's name servers must answer. The message is for the case that they do not.
    Elsewhere(Message),
}

impl Resolver {
    pub(crate) fn new(tables: Tables) -> Self {
        Self {
            tables,
            upstream: Upstream::default(),
        }
    }

    /// Answers a query of the container with the address `asker`. Returns `None` if the message is
    /// no query.
    pub(crate) async fn answer(
        &self,
        asker: Ipv4Addr,
        query: &[u8],
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let message = Message::from_vec(query).ok()?;
        let index = self.tables.current();
        let answer = match reply(&index, asker, &message)? {
            Reply::Here(answer) => answer,
            // The relay would reach its host at a loopback address. After the failure, the container asks there itself.
            Reply::Elsewhere(failure)
                if index.name_servers_of(asker).iter().any(IpAddr::is_loopback) =>
            {
                failure
            }
            Reply::Elsewhere(failure) => {
                let own = index.name_servers_of(asker);
                let name = message.queries.first()?.name();
                match self.upstream.ask(query, name, transport, own).await {
                    Some(answer) => return Some(answer),
                    None => failure,
                }
            }
        };
        let max = match transport {
            Transport::Udp => message.max_payload().min(MAX_DATAGRAM),
            Transport::Tcp => u16::MAX,
        };
        encode(&answer, max)
    }

    /// Answers the queries of a connection, one after the other.
    pub(crate) async fn serve(&self, mut client: TcpStream, asker: Ipv4Addr) -> io::Result<()> {
        loop {
            let query = async {
                let len = client.read_u16().await?;
                let mut query = vec![0; len.into()];
                client.read_exact(&mut query).await?;
                Ok::<_, io::Error>(query)
            };
            let query = timeout(IDLE_TIMEOUT, query).await??;
            let Some(answer) = self.answer(asker, &query, Transport::Tcp).await else {
                return Ok(());
            };
            write(&mut client, &answer).await?;
        }
    }
}

/// Writes a message as DNS over TCP does: behind its length.
async fn write(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let len = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(2 + message.len());
    bytes.extend(len.to_be_bytes());
    bytes.extend(message);
    timeout(IDLE_TIMEOUT, stream.write_all(&bytes)).await?
}

/// What a query gets. `None` if the message is no query: an answer to an answer could be answered
/// again.
fn reply(index: &Index, asker: Ipv4Addr, query: &Message) -> Option<Reply> {
    if query.metadata.message_type != MessageType::Query {
        return None;
    }
    let mut answer = Message::response(query.metadata.id, query.metadata.op_code);
    answer.metadata = Metadata::response_from_request(&query.metadata);
    answer.metadata.recursion_available = true;
    answer.queries.clone_from(&query.queries);
    answer.edns = query.edns.as_ref().map(|_| {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_DATAGRAM);
        edns
    });
    let question = match &query.queries[..] {
        _ if query.metadata.op_code != OpCode::Query => Err(ResponseCode::NotImp),
        [question] => Ok(question),
        _ => Err(ResponseCode::FormErr),
    };
    let question = match question {
        Ok(question) => question,
        Err(code) => {
            answer.metadata.response_code = code;
            return Some(Reply::Here(answer));
        }
    };
    match look_up(index, asker, question.name()) {
        Meaning::Elsewhere => {
            answer.metadata.response_code = ResponseCode::ServFail;
            return Some(Reply::Elsewhere(answer));
        }
        Meaning::Unknown => answer.metadata.response_code = ResponseCode::NXDomain,
        Meaning::Addresses(groups) => {
            // Clients choose random identifiers, so each task of a group comes first equally often.
            let addresses = groups.into_iter().flat_map(|mut group| {
                let turn = usize::from(query.metadata.id) % group.len().max(1);
                group.rotate_left(turn);
                group
            });
            let data = addresses.map(|address| RData::A(A(address)));
            answer.answers = records(question, RecordType::A, data);
        }
        Meaning::Reverse(name) => {
            let name = Name::from_str_relaxed(name + ".").map(|name| RData::PTR(PTR(name)));
            answer.answers = records(question, RecordType::PTR, name.into_iter());
        }
    }
    Some(Reply::Here(answer))
}

/// The records, if the question asks for this type. A question for another type, such as AAAA, gets
/// an answer without records: with any error, some C libraries ignore the IPv4 addresses as well.
fn records(
    question: &Query,
    available: RecordType,
    data: impl Iterator<Item = RData>,
) -> Vec<Record> {
    let is_type = [available, RecordType::ANY].contains(&question.query_type());
    let is_class = [DNSClass::IN, DNSClass::ANY].contains(&question.query_class());
    if !is_type || !is_class {
        return Vec::new();
    }
    let record = |data| Record::from_rdata(question.name().clone(), TTL, data);
    data.map(record).collect()
}

/// Writes as many records as fit. If some do not, the message says so.
fn encode(message: &Message, max: u16) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(max);
    match message.emit(&mut encoder) {
        Ok(()) => {
            // The encoder leaves the beginning of a record that did not fit.
            encoder.trim();
            Some(bytes)
        }
        Err(error) => {
            tracing::warn!(%error, "cannot write an answer to a container");
            None
        }
    }
}

#[cfg(test)]
mod tests;
