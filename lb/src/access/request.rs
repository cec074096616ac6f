//! The record of one HTTP request.

use std::{net::SocketAddr, time::SystemTime};

use serde::{Serialize, Serializer};

use super::{
    Format,
    text::{timestamp, word},
};
use crate::table::ListenAddress;

/// Limits each text from a client, and so the memory of the queue.
const MAX_TEXT: usize = 512;

/// The fields are in output order. Their names differ from those that add up over connections, so
/// that sums over a log count no byte twice.
#[derive(Debug, Serialize)]
pub(crate) struct RequestRecord {
    #[serde(serialize_with = "as_timestamp")]
    time: SystemTime,
    #[serde(flatten)]
    listen: ListenAddress,
    pub(crate) service: String,
    client: SocketAddr,
    /// What the endpoint got, if the client is a trusted proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarded_for: Option<String>,
    method: String,
    host: String,
    /// Without the query, which often has tokens.
    path: String,
    pub(crate) status: u16,
    pub(crate) endpoint: Option<String>,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) latency_ms: u64,
    pub(crate) body_bytes: u64,
    pub(crate) failed: bool,
}

impl RequestRecord {
    pub(crate) fn new(listen: ListenAddress, client: SocketAddr, method: &str, path: &str) -> Self {
        Self {
            time: SystemTime::now(),
            listen,
            service: String::new(),
            client,
            forwarded_for: None,
            method: cut(method.as_bytes()),
            host: String::new(),
            path: cut(path.as_bytes()),
            status: 0,
            endpoint: None,
            address: None,
            latency_ms: 0,
            body_bytes: 0,
            failed: false,
        }
    }

    pub(crate) fn note_host(&mut self, host: &str) {
        self.host = cut(host.as_bytes());
    }

    /// Keeps the end of a long list: a client can forge only its beginning.
    pub(crate) fn note_forwarded_for(&mut self, list: &[u8]) {
        self.forwarded_for = Some(cut(&list[list.len().saturating_sub(MAX_TEXT)..]));
    }

    pub(super) fn line(&self, format: Format) -> String {
        if matches!(format, Format::Json) {
            // Serialization cannot fail: all fields are plain values.
            return serde_json::to_string(self).unwrap_or_default() + "\n";
        }
        let dash = || "-".to_owned();
        let listen = self.listen.ip.map(|ip| format!(" listen_address={ip}"));
        let forwarded = self.forwarded_for.as_deref();
        let forwarded = forwarded.map(|list| format!(" forwarded_for={}", word(list)));
        format!(
            "{} port={}{} service={} client={}{} method={} host={} path={} status={} endpoint={} \
             address={} latency_ms={} body_bytes={} failed={}\n",
            timestamp(self.time),
            self.listen.port,
            listen.unwrap_or_default(),
            word(&self.service),
            self.client,
            forwarded.unwrap_or_default(),
            word(&self.method),
            word(&self.host),
            word(&self.path),
            self.status,
            self.endpoint.as_deref().map_or_else(dash, word),
            self.address.map_or_else(dash, |one| one.to_string()),
            self.latency_ms,
            self.body_bytes,
            self.failed,
        )
    }
}

fn cut(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(MAX_TEXT)]).into_owned()
}

fn as_timestamp<S: Serializer>(time: &SystemTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&timestamp(*time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_add_fields_or_fill_the_queue() {
        let client = "203.0.113.9:4711".parse().unwrap();
        let mut record = RequestRecord::new(80.into(), client, "GET", "/a\"status=200");
        (record.time, record.status) = (SystemTime::UNIX_EPOCH, 404);
        record.note_host("a.test");
        assert_eq!(
            record.line(Format::Line),
            "1970-01-01T00:00:00Z port=80 service=\"\" client=203.0.113.9:4711 method=GET host=a.test \
             path=\"/a\\\"status=200\" status=404 endpoint=- address=- latency_ms=0 body_bytes=0 failed=false\n"
        );
        record.note_host(&"a".repeat(60_000));
        let json: serde_json::Value = serde_json::from_str(&record.line(Format::Json)).unwrap();
        assert_eq!(json["host"].as_str().unwrap().len(), MAX_TEXT);
        assert_eq!(json["status"], 404);
    }
}
