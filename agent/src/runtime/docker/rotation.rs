//! Limits the logs of containers for which neither the service nor the engine sets a limit.
//!
//! The engine's default driver, `json-file`, writes one file that grows until the disk is full. Options in the request
//! would win over the engine's own, and its API does not list these: they may come from a file or from flags. Only a
//! container shows them. So the first container after a start of the engine is created as requested and inspected. If
//! its log has no limit, it is created again, before it has ever run. Other containers wait for this result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::{ContainerCreateBody, HostConfigLogConfig};
use bollard::query_parameters::InspectContainerOptions;
use tokio::time::timeout;

use super::{CALL_DEADLINE, DockerRuntime};
use crate::runtime::RuntimeError;

/// The only driver that writes to the disk without a limit.
const JSON_FILE: &str = "json-file";

/// The option that turns rotation on. The values are those of Kubernetes.
const SIZE: (&str, &str) = ("max-size", "10m");
const FILES: (&str, &str) = ("max-file", "5");

/// How long a container waits for the inspection of the first one. A creation normally takes less than a second, but
/// minutes if the engine fills a volume.
const PATIENCE: Duration = Duration::from_secs(2);

/// Whether the engine leaves logs unlimited, by the name of the requested driver. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Unlimited {
    known: Arc<Mutex<BTreeMap<String, bool>>>,
    /// Held while a container is created to find this out.
    trial: Arc<tokio::sync::Mutex<()>>,
}

impl Unlimited {
    /// The engine may have started again, with other options.
    pub(super) fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, bool>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DockerRuntime {
    /// Creates a container whose log has a limit. `create` sends a request, and returns the container's identifier.
    pub(super) async fn create_rotated<F>(
        &self,
        body: ContainerCreateBody,
        create: impl Fn(ContainerCreateBody) -> F,
    ) -> Result<String, RuntimeError>
    where
        F: Future<Output = Result<String, RuntimeError>>,
    {
        let host = body.host_config.as_ref();
        let asked = host.and_then(|host| host.log_config.clone());
        let asked = asked.unwrap_or_default();
        let driver = asked.typ.clone().unwrap_or_default();
        if has_size(&asked) || !["", JSON_FILE].contains(&driver.as_str()) {
            return create(body).await;
        }
        let known = || self.unlimited_logs.lock().get(&driver).copied();
        let trial = match known() {
            Some(_) => None,
            None => timeout(PATIENCE, self.unlimited_logs.trial.lock())
                .await
                .ok(),
        };
        let known = known();
        let trial = trial.filter(|_| known.is_none());
        match known {
            Some(false) => return create(body).await,
            Some(true) => {}
            None => {
                let id = create(body.clone()).await?;
                let is_unlimited = self.has_unlimited_log(&id).await?;
                self.unlimited_logs.lock().insert(driver, is_unlimited);
                drop(trial);
                if !is_unlimited {
                    return Ok(id);
                }
                self.remove_id(&id).await?;
            }
        }
        create(rotated(body)).await
    }

    async fn has_unlimited_log(&self, id: &str) -> Result<bool, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_container(id, None::<InspectContainerOptions>);
        let found = self.call(CALL_DEADLINE, call).await?.value()?;
        let log = found.host_config.and_then(|host| host.log_config);
        Ok(log.is_some_and(|log| log.typ.as_deref() == Some(JSON_FILE) && !has_size(&log)))
    }
}

fn has_size(log: &HostConfigLogConfig) -> bool {
    let options = log.config.as_ref();
    options.is_some_and(|options| options.contains_key(SIZE.0))
}

fn rotated(mut body: ContainerCreateBody) -> ContainerCreateBody {
    let host = body.host_config.get_or_insert_default();
    let log = host.log_config.get_or_insert_default();
    let options = log.config.get_or_insert_default();
    for (name, value) in [SIZE, FILES] {
        let option = options.entry(name.to_owned());
        option.or_insert_with(|| value.to_owned());
    }
    body
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::runtime::docker::fake_engine::{self, http};

    /// Starts two containers with the service's setting, and one more after a restart of the engine. Returns the
    /// options of each request, such as `max-file=5 max-size=10m`.
    async fn requests(service: Value, engine: Value) -> Vec<String> {
        let found = json!({"HostConfig": {"LogConfig": engine}}).to_string();
        let (runtime, _, _directory) = fake_engine::runtime(move |_| http(("200 OK", &found)));
        let body = json!({"HostConfig": {"LogConfig": service}});
        let sent = Mutex::new(Vec::new());
        let create = |body: ContainerCreateBody| {
            let log = body.host_config.unwrap().log_config.unwrap_or_default();
            let options: BTreeMap<_, _> = log.config.into_iter().flatten().collect();
            let options = options.iter().map(|(key, value)| format!("{key}={value}"));
            let options = options.collect::<Vec<_>>().join(" ");
            sent.lock().unwrap().push(options);
            std::future::ready(Ok("5e1f".to_owned()))
        };
        for number in 0..3 {
            if number == 2 {
                runtime.unlimited_logs.forget();
            }
            let body = serde_json::from_value(body.clone()).unwrap();
            runtime.create_rotated(body, &create).await.unwrap();
        }
        sent.into_inner().unwrap()
    }

    #[tokio::test]
    async fn a_log_without_a_limit_gets_one() {
        let plain = json!({"Type": "json-file", "Config": {}});
        let limits = "max-file=5 max-size=10m";
        let sent = requests(Value::Null, plain.clone()).await;
        assert_eq!(sent, ["", limits, limits, "", limits]);
        let own = json!({"Type": "json-file", "Config": {"max-file": "2", "tag": "a"}});
        let sent = requests(own, plain).await;
        assert_eq!(sent[2], "max-file=2 max-size=10m tag=a");
    }

    /// The engine copies the files of an image into a new volume.
    #[tokio::test(start_paused = true)]
    async fn a_slow_first_container_delays_others_only_briefly() {
        let runtime = DockerRuntime::new(None).unwrap();
        let begun = tokio::time::Instant::now();
        let body = ContainerCreateBody::default;
        let refusal = || RuntimeError::Refused("reached the engine".to_owned());
        tokio::select! {
            biased;
            _ = runtime.create_rotated(body(), |_| std::future::pending()) => unreachable!(),
            second = runtime.create_rotated(body(), |_| std::future::ready(Err(refusal()))) => {
                assert_eq!((second, begun.elapsed()), (Err(refusal()), PATIENCE));
            }
        }
    }

    #[tokio::test]
    async fn settings_of_the_engine_and_of_the_service_stay() {
        let limited = json!({"Type": "json-file", "Config": {"max-size": "1g"}});
        let (plain, journal) = (json!({"Type": "json-file"}), json!({"Type": "journald"}));
        assert_eq!(requests(Value::Null, limited.clone()).await, [""; 3]);
        assert_eq!(requests(Value::Null, journal.clone()).await, [""; 3]);
        assert_eq!(requests(limited, plain.clone()).await, ["max-size=1g"; 3]);
        assert_eq!(requests(journal, plain).await, [""; 3]);
    }
}
