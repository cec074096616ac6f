//! `swarmlet ui`: a read-only web page on this computer, from the data of [`top`](crate::top).
//!
//! ```text
//! daemon ─ lists, every 2 s ─▶ feed ─▶ pages ─ HTML ─▶ page.js, which changes only what differs
//!    └───────── the log of a service ─▶ logs ─ one line of JSON each ─┘
//! ```
//!
//! Pages are pure functions of the data and the time. `maud` escapes every value, and the script adds log lines as text.
//!
//! # Who can read it
//!
//! - It listens on 127.0.0.1. A random token keeps out other users of this computer.
//! - The token is the first part of every path. A cookie would also be sent to every other port of 127.0.0.1, such as
//!   those of `swarmlet forward`.
//! - A request with a foreign `Host` is refused, because any web site can point its name to 127.0.0.1.

mod chart;
mod feed;
mod lists;
mod logs;
mod overview;
mod parts;
mod requests;
mod service;
mod stacks;
mod volumes;

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use futures_util::future::OptionFuture;
use maud::html;
use ring::digest::{SHA256, digest};
use swarmlet_proto::v1::read_history_request::Subject;
use tokio::net::TcpListener;

use self::feed::{Feed, in_time};
use self::parts::View;
use self::requests::Selection;
use crate::args::UiArgs;
use crate::commands::backup_schedule;
use crate::output::print;
use crate::remote::Target;

const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'self'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

/// The failed requests that their page and the page of a service show. `swarmlet route logs` has more.
const REQUESTS: usize = 100;
const REQUESTS_OF_SERVICE: usize = 10;

struct Site {
    token: String,
    feed: Arc<Feed>,
}

/// Serves the page until the process is ended.
///
/// # Errors
/// As [`start`].
pub(crate) async fn run(args: &UiArgs, target: &Target) -> Result<()> {
    print(&format!(
        "{}\n",
        start(args.port.unwrap_or(0), target).await?
    ))?;
    eprintln!("Open this address in a browser on this computer. Press Ctrl-C to stop.");
    std::future::pending().await
}

/// Serves the page in the background, and returns its address.
///
/// # Errors
/// The port is in use, or the cluster cannot be read.
pub(crate) async fn start(port: u16, target: &Target) -> Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(|error| {
            anyhow::anyhow!(
                "cannot listen on 127.0.0.1:{port} ({}): choose another port, or leave out --port",
                error.kind()
            )
        })?;
    let random = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new())
        .ok()
        .context("the system has no random numbers")?;
    let token = format!("{:032x}", u128::from_be_bytes(random.expose()));
    let address = format!("http://{}/{token}/", listener.local_addr()?);
    let site = Site {
        token,
        feed: Feed::start(target).await?,
    };
    // The page says when it waits.
    crate::waiting::be_quiet();
    let router = Router::new().fallback(answer).with_state(Arc::new(site));
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(address)
}

async fn answer(State(site): State<Arc<Site>>, request: Request) -> Response {
    let (head, _) = request.into_parts();
    let host = head
        .headers
        .get(header::HOST)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default();
    let mut path = head.uri.path().split('/').filter(|part| !part.is_empty());
    // The time of a comparison of digests says nothing about the token.
    let [given, token] =
        [path.next().unwrap_or_default(), &site.token].map(|it| digest(&SHA256, it.as_bytes()));
    // A tunnel of SSH may change the port.
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok())
        .map_or(host, |(name, _)| name);
    let response =
        if !["127.0.0.1", "localhost"].contains(&name) || given.as_ref() != token.as_ref() {
            (
                StatusCode::FORBIDDEN,
                "Open the address that `swarmlet ui` has printed. It changes with each start.\n",
            )
                .into_response()
        } else if ![Method::GET, Method::HEAD].contains(&head.method) {
            (StatusCode::METHOD_NOT_ALLOWED, "This page is read-only.\n").into_response()
        } else {
            site.get(&Vec::from_iter(path), head.uri.query().unwrap_or_default())
                .await
        };
    (HEADERS, response).into_response()
}

impl Site {
    async fn get(&self, path: &[&str], query: &str) -> Response {
        let file = |kind: &'static str, text: &'static str| {
            ([(header::CONTENT_TYPE, kind)], text).into_response()
        };
        match path {
            ["page.css"] => file("text/css", include_str!("page.css")),
            ["page.js"] => file("text/javascript", include_str!("page.js")),
            ["icon.svg"] => file("image/svg+xml", include_str!("icon.svg")),
            ["logs", service] => logs::stream(&self.feed.latest().0.client, service).await,
            _ => self.page(path, query).await,
        }
    }

    async fn page(&self, path: &[&str], query: &str) -> Response {
        let (data, trouble) = self.feed.latest();
        let view = View {
            data: &data,
            trouble,
            path: path.join("/"),
            range: chart::range(query),
            now: swarmlet_proto::clock::now(),
        };
        let history = |subject| data.history(subject, view.range.1);
        let read = |selection, service, count| {
            in_time(requests::read(&data.client, selection, service, count))
        };
        let (services, nodes) = (&data.lists.services, &data.lists.nodes);
        let (title, content) = match path {
            [] => ("Overview", overview::page(&view, &history(None).await)),
            ["requests"] => {
                let failed = read(Selection::Failed, "", REQUESTS).await;
                let list = requests::list(&view, Selection::Failed, &failed);
                ("Failed requests", html! { h1 { "Failed requests" } (list) })
            }
            ["volumes"] => {
                let schedule = in_time(backup_schedule::inspect(&data.client)).await;
                let stacks = in_time(data.client.stacks())
                    .await
                    .map(|(stacks, _)| stacks);
                (
                    "Volumes",
                    volumes::page(&view, &schedule, stacks.unwrap_or_default()),
                )
            }
            ["events"] => ("Events", lists::events(&view)),
            ["services", name]
                if let Some(service) = services.iter().find(|it| it.spec.name == *name) =>
            {
                let has_requests = service
                    .spec
                    .ports
                    .iter()
                    .any(|port| port.options.reads_http());
                let own = |selection| {
                    OptionFuture::from(
                        has_requests.then(|| read(selection, name, REQUESTS_OF_SERVICE)),
                    )
                };
                let (history, failed, slow) = tokio::join!(
                    history(Some(Subject::ServiceName((*name).to_owned()))),
                    own(Selection::Failed),
                    own(Selection::Slow),
                );
                (
                    *name,
                    service::page(&view, service, &history, failed.as_ref(), slow.as_ref()),
                )
            }
            ["stacks", name]
                if services
                    .iter()
                    .any(|service| stacks::stack_of(service) == Some(name)) =>
            {
                let deployments = in_time(data.client.deployments(Some(name))).await;
                (*name, stacks::page(&view, name, &deployments))
            }
            ["hosts", id]
                if let Some(host) = nodes.iter().find(|it| it.node.id.as_str() == *id) =>
            {
                (
                    host.node.description.hostname.as_str(),
                    lists::host(
                        &view,
                        host,
                        &history(Some(Subject::NodeId((*id).to_owned()))).await,
                    ),
                )
            }
            _ => {
                let content = html! { h1 { "Not found" } p { "It may have been removed. " a href="./" { "Go to the overview." } } };
                return (
                    StatusCode::NOT_FOUND,
                    Html(view.document(&self.token, "Not found", &content)),
                )
                    .into_response();
            }
        };
        Html(view.document(&self.token, title, &content)).into_response()
    }
}
