//! A fake of AWS for tests: the metadata service of each instance, and the calls that swarmlet makes.
//!
//! It has what moto lacks: notices, targets that take time, lifecycle hooks, throttling and another clock. It checks
//! signatures with its own code, and actions and resources against the policies in docs/aws. It must not know the client.
//!
//! Start reading at [`Account`], which tests change directly.

#![expect(clippy::unwrap_used, reason = "a panic here is a failed test")]

mod account;
mod api;
mod bucket;
mod gate;
mod group;
mod metadata;
mod policy;
mod s3;
mod sts;

use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post, put};
use tokio::sync::oneshot;

pub use account::{ACCOUNT, Account, Instance, Invocation, REGION, Target};
pub use bucket::{Bucket, Fault};
pub use sts::Role;

type Shared = Arc<Mutex<Account>>;

/// Serves until it is dropped.
pub struct FakeAws {
    account: Shared,
    url: String,
    _end: oneshot::Sender<()>,
}

impl FakeAws {
    /// Serves an empty account on a separate thread.
    #[must_use]
    pub fn start(listener: TcpListener) -> Self {
        let (account, url) = (
            Shared::default(),
            format!("http://{}", listener.local_addr().unwrap()),
        );
        let router = Router::new()
            .route("/", post(gate::call))
            .route("/ci", get(metadata::ci_credentials))
            .route("/{instance}/latest/api/token", put(metadata::token))
            .route("/{instance}/latest/meta-data/{*path}", get(metadata::read))
            .fallback(s3::call)
            .layer(DefaultBodyLimit::disable())
            .with_state(account.clone());
        let (end, ended) = oneshot::channel();
        listener.set_nonblocking(true).unwrap();
        let serve = async {
            tokio::select! {
                served = axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), router) => served.unwrap(),
                _ = ended => {}
            }
        };
        std::thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(serve)
        });
        Self {
            account,
            url,
            _end: end,
        }
    }

    /// The endpoint of all APIs. `URL/INSTANCE` is the metadata service of an instance, and `URL/ci` has the credentials
    /// of a CI job. S3 also accepts the permanent key `AKIA` with the secret `secret/AKIA`. The keys `AKIAADMIN` and
    /// `AKIACI` have the policies for administrators and for CI.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// No request is answered while the guard exists.
    pub fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap()
    }
}
