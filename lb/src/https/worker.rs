//! One thread for HTTPS.
//!
//! Each thread has its own runtime and its own connections to endpoints. In a runtime with
//! several threads, each request would wake tasks on other cores.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::Notify,
};
use tokio_util::sync::CancellationToken;

use super::{Https, client::Client, lock, pool::Pool};
use crate::{recent::Buffers, shared::Shared, tcp_info::TcpInfoReader};

/// Time for reset connections to release their memory, before more are chosen.
const SHED_PAUSE: Duration = Duration::from_millis(10);

/// The state that the clients of one thread share.
pub(super) struct Worker {
    pub(super) shared: Arc<Shared>,
    pub(super) runtime: Handle,
    pub(super) pool: Pool,
    pub(super) recent: Arc<Buffers>,
    pub(super) parting: CancellationToken,
    pub(super) tcp_info: Mutex<TcpInfoReader>,
    /// Notified when the memory budget is exceeded.
    pub(super) over_budget: Notify,
    /// By [`Client::id`].
    clients: Mutex<HashMap<usize, Weak<Client>>>,
}

impl Worker {
    pub(super) fn start(https: &Https, number: usize) -> io::Result<Arc<Self>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let parting = https.parting.child_token();
        let worker = Arc::new(Self {
            shared: Arc::clone(&https.shared),
            runtime: runtime.handle().clone(),
            pool: Pool::new(
                Arc::clone(&https.shared),
                &parting,
                Arc::clone(&https.starvation),
            ),
            parting,
            tcp_info: Mutex::default(),
            recent: https.shared.recent.for_thread(),
            over_budget: Notify::new(),
            clients: Mutex::default(),
        });
        https.starvation.add_worker(&worker);
        let (own, ended) = (Arc::clone(&worker), https.ended.clone());
        let running = https.shared.tasks.token();
        let thread = std::thread::Builder::new().name(format!("https-{number}"));
        thread.spawn(move || {
            let duties = async { tokio::join!(own.pool.expire(), own.shed()) };
            runtime.block_on(ended.run_until_cancelled(duties));
            // Resets the remaining connections.
            drop(runtime);
            drop(running);
        })?;
        Ok(worker)
    }

    pub(super) fn load(&self) -> usize {
        lock(&self.clients).len()
    }

    pub(super) fn add(&self, client: &Arc<Client>) {
        lock(&self.clients).insert(client.id(), Arc::downgrade(client));
    }

    pub(super) fn remove(&self, client: &Client) {
        lock(&self.clients).remove(&client.id());
        self.pool.logins.close_all_of(client);
    }

    /// Resets the clients that hold the most bytes whenever the budget is exceeded.
    async fn shed(&self) {
        loop {
            self.over_budget.notified().await;
            let budget = &self.shared.budget;
            let mut excess = budget.held().saturating_sub(budget.limit());
            let mut clients: Vec<_> = lock(&self.clients)
                .values()
                .filter_map(Weak::upgrade)
                .collect();
            clients.retain(|client| client.held() > 0);
            clients.sort_unstable_by_key(|client| client.held());
            let holders = clients.len();
            while excess > 0
                && let Some(client) = clients.pop()
            {
                excess = excess.saturating_sub(client.held());
                client.shed.notify_one();
            }
            if clients.len() < holders {
                let connections = holders - clients.len();
                tracing::warn!(
                    connections,
                    "buffers exceed the memory limit: reset the connections that used the most"
                );
            }
            drop(clients);
            tokio::time::sleep(SHED_PAUSE).await;
        }
    }
}
