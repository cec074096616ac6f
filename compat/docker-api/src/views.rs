//! The objects of the cluster as Docker's `inspect` shows them, for the templates of the command line.

use serde_json::{Value, json};
use swarmlet_core::model::{Network, Node, Service, StoredFile, Task};

use crate::endpoints::{files, networks, nodes, services, tasks};
use crate::spec;

/// An object in Docker's form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// As the API returns it, without empty fields.
    pub json: Value,
    /// The fields that `json` may lack, each with its zero value. A list has one item.
    pub fields: Value,
}

/// A specification has a value that Docker's form cannot hold.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidView(String);

impl View {
    /// # Errors
    /// [`InvalidView`]
    pub fn of_service(service: &Service, networks: &[Network]) -> Result<Self, InvalidView> {
        let invalid = |error: crate::error::ApiError| InvalidView(error.message);
        let mut json = services::shown("", service, networks).map_err(invalid)?;
        spec::insert_defaults(&mut json["Spec"], &service.spec).map_err(invalid)?;
        let spec = spec::fields();
        let fields = json!({
            "Endpoint": {"Spec": spec["EndpointSpec"], "Ports": spec["EndpointSpec"]["Ports"], "VirtualIPs": []},
            "UpdateStatus": {"CompletedAt": null}, "JobStatus": null, "ServiceStatus": null, "PreviousSpec": spec, "Spec": spec,
        });
        Ok(Self { json, fields })
    }

    /// # Errors
    /// [`InvalidView`]
    pub fn of_task(
        task: &Task,
        services: &[Service],
        networks: &[Network],
    ) -> Result<Self, InvalidView> {
        let json = tasks::inspected(task, services, networks);
        let fields = json!({
            "Slot": 0, "NodeID": "", "NetworksAttachments": [], "Spec": spec::fields()["TaskTemplate"],
            "Status": {"Message": "", "Err": "", "ContainerStatus": null, "PortStatus": {"Ports": []}},
        });
        Ok(Self {
            json: json.map_err(|error| InvalidView(error.message))?,
            fields,
        })
    }

    /// The node comes with its status as a manager.
    #[must_use]
    pub fn of_node(node: &(Node, String)) -> Self {
        let fields = json!({
            "ManagerStatus": {"Leader": false}, "Spec": {"Name": "", "Labels": {}},
            "Description": {"Resources": {"GenericResources": []}, "Engine": {"Plugins": []}},
        });
        Self {
            json: nodes::shown(node, &json!({})),
            fields,
        }
    }

    /// A network of the cluster.
    #[must_use]
    pub fn of_network(network: &Network) -> Self {
        let fields = json!({"IPAM": {"Config": [{"Gateway": "", "IPRange": ""}]}, "Peers": []});
        Self {
            json: networks::shown(network),
            fields,
        }
    }

    /// A secret or a config.
    #[must_use]
    pub fn of_file(file: &StoredFile) -> Self {
        Self {
            json: files::shown(file),
            fields: json!({"Spec": {"Data": [], "Driver": null, "Templating": null}}),
        }
    }
}
