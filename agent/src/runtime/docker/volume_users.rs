//! Finds the containers that have a volume mounted.

use std::collections::HashMap;

use bollard::query_parameters::ListContainersOptionsBuilder;

use super::{CALL_DEADLINE, DockerRuntime};
use crate::runtime::RuntimeError;

impl DockerRuntime {
    pub(super) async fn running_with(&self, volume: &str) -> Result<Vec<String>, RuntimeError> {
        let filters = HashMap::from([("volume", vec![volume])]);
        let options = ListContainersOptionsBuilder::new().filters(&filters);
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_containers(Some(options.build()));
        let users = self.call(CALL_DEADLINE, call).await?.value()?;
        let names = users.into_iter().map(|user| {
            let name = user.names.into_iter().flatten().next().or(user.id);
            name.unwrap_or_default().trim_start_matches('/').to_owned()
        });
        Ok(names.collect())
    }
}
