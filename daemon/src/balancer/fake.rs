//! Control sockets for tests. Their balancers are processes that only sleep.

use std::io;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use swarmlet_lb::table::{Endpoint, EndpointState, Listener, Table};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::network::Generation;

/// A balancer that does not answer until [`Fake::answer`] is called.
pub(super) struct Fake {
    pub(super) control: PathBuf,
    process: Child,
    listener: Arc<UnixListener>,
    requests: Arc<Mutex<Vec<String>>>,
    answering: Option<JoinHandle<()>>,
}

impl Fake {
    pub(super) fn new(directory: &TempDir, name: &str) -> Self {
        let control = directory.path().join(name);
        Self {
            process: Command::new("sleep").arg("600").spawn().unwrap(),
            listener: Arc::new(UnixListener::bind(&control).unwrap()),
            control,
            requests: Arc::default(),
            answering: None,
        }
    }

    /// Answers from now on. It does not understand tables, like a balancer of an earlier release.
    pub(super) fn answer(&mut self) {
        let (listener, requests) = (self.listener.clone(), self.requests.clone());
        let pid = self.process.id();
        self.answering = Some(tokio::spawn(async move {
            // Ends the conversations together with this task.
            let mut conversations = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                conversations.spawn(converse(stream, pid, requests.clone()));
            }
        }));
    }

    pub(super) fn generation(&self) -> Generation {
        Generation {
            pid: self.process.id(),
            control: self.control.clone(),
        }
    }

    /// The names of all requests so far.
    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    pub(super) fn is_running(&mut self) -> bool {
        self.process.try_wait().unwrap().is_none()
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        if let Some(answering) = self.answering.take() {
            answering.abort();
        }
        // It may have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn converse(
    mut stream: UnixStream,
    pid: u32,
    requests: Arc<Mutex<Vec<String>>>,
) -> io::Result<()> {
    receive(&mut stream).await?;
    send(&mut stream, &json!({ "hello": { "protocol": 1 } })).await?;
    loop {
        let call = receive(&mut stream).await?;
        let request = &call["request"];
        let name = match request
            .as_object()
            .and_then(|request| request.keys().next())
        {
            Some(name) => name.clone(),
            None => request.as_str().unwrap_or_default().to_owned(),
        };
        let reply = match name.as_str() {
            "status" => json!({ "status": {
                "table_version": 1, "pid": pid, "started_at_ms": 0, "shutting_down": false,
                "listeners": [], "removed": [],
            }}),
            "summary" => {
                json!({ "summary": { "table_version": 1, "port_errors": [], "leaving": [] }})
            }
            "subscribe" => json!("subscribed"),
            "retire" => json!("shutting_down"),
            _ => Value::Null,
        };
        requests.lock().unwrap().push(name);
        if reply.is_null() {
            let fault = json!({ "fault": { "message": "unknown variant" }});
            return send(&mut stream, &fault).await;
        }
        let reply = json!({ "reply": { "id": call["id"], "reply": reply }});
        send(&mut stream, &reply).await?;
    }
}

async fn receive(stream: &mut UnixStream) -> io::Result<Value> {
    let length = stream.read_u32().await?;
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await?;
    Ok(serde_json::from_slice(&frame)?)
}

async fn send(stream: &mut UnixStream, frame: &Value) -> io::Result<()> {
    let frame = frame.to_string();
    stream
        .write_u32(u32::try_from(frame.len()).unwrap())
        .await?;
    stream.write_all(frame.as_bytes()).await
}

/// A port with these endpoints: `a` is ready, `-a` is draining.
pub(super) fn table(version: u64, endpoints: &str) -> Table {
    let endpoint = |text: &str| Endpoint {
        id: text.trim_start_matches('-').to_owned(),
        address: ([10, 0, 0, 1], 80).into(),
        weight: 1,
        local: false,
        proxy_protocol: None,
        state: match text.starts_with('-') {
            true => EndpointState::Draining,
            false => EndpointState::Ready,
        },
        host: None,
        is_private: false,
        version: 0,
    };
    let listener = Listener {
        listen: 80.into(),
        service: "ng".to_owned(),
        policy: Default::default(),
        prefer_local: false,
        outlier_detection: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        accept_proxy: Vec::new(),
        endpoints: endpoints.split_whitespace().map(endpoint).collect(),
        tls: None,
        route: None,
    };
    Table {
        version,
        listeners: vec![listener],
        ..Table::default()
    }
}
