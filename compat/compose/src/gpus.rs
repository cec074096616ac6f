//! GPUs and similar devices: `gpus`, and `devices` of `deploy.resources.reservations`.

use swarmlet_core::model::DeviceRequest;

use crate::item::Item;
use crate::service::Draft;

const KEYS: [&str; 5] = ["driver", "count", "device_ids", "capabilities", "options"];

/// Reads `all` or a list of requests.
pub(crate) fn read(field: &Item<'_>, draft: &mut Draft<'_>) {
    let requests = &mut draft.container.engine.gpus;
    if field.is_list() {
        requests.extend(field.items().iter().map(request));
    } else if field.text() == Some("all") {
        requests.push(DeviceRequest::default());
    } else {
        field.error("invalid value: expected all, or a list of devices");
    }
}

fn request(item: &Item<'_>) -> DeviceRequest {
    let mut request = DeviceRequest::default();
    for field in item.entries() {
        match field.name {
            "driver" => request.driver = field.text().unwrap_or_default().to_owned(),
            "count" if field.text() == Some("all") => request.count = None,
            "count" => request.count = field.number(),
            "device_ids" => request.device_ids = field.texts(),
            "capabilities" => request.capabilities = field.texts(),
            "options" => request.options = field.map(),
            _ => field.unknown(&KEYS),
        }
    }
    request
}
