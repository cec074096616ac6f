//! What a viewer gets of answers.

use std::collections::BTreeSet;

use proptest::prelude::*;
use prost::Message;
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MapKey, MessageDescriptor, Value,
};
use swarmlet_core::model::{
    Deployment, Network, Node, Service, StoredFile, StoredImage, Task, Volume,
};
use swarmlet_core::state::State;
use swarmlet_proto::rpc::{Effect, RPCS, Rpc, Socket};
use swarmlet_proto::{v1, viewer};

use crate::arbitrary;

fn filtered(name: &str, answer: &impl Message) -> Vec<u8> {
    let rpc = Rpc::at(&format!("/swarmlet.v1.{name}")).unwrap();
    viewer::filter(rpc, &answer.encode_to_vec(), &State::default()).unwrap()
}

/// A message in which each text is the name of its field, between two `|`. Of a `oneof`, it has the field at `choice`.
fn planted(descriptor: &MessageDescriptor, choice: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        if field
            .containing_oneof()
            .is_some_and(|it| it.fields().nth(choice % it.fields().len()).as_ref() != Some(&field))
        {
            continue;
        }
        let text = format!("/|{}.{}|", descriptor.name(), field.name());
        let one = |kind: Kind| match kind {
            Kind::String => Value::String(text.clone()),
            Kind::Bytes => Value::Bytes(text.clone().into()),
            Kind::Message(inner) => Value::Message(planted(&inner, choice)),
            other => Value::default_value(&other),
        };
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => Value::Map(
                [(
                    MapKey::String(text.clone()),
                    one(entry.map_entry_value_field().kind()),
                )]
                .into(),
            ),
            kind if field.is_list() => Value::List(vec![one(kind)]),
            kind => one(kind),
        };
        message.set_field(&field, value);
    }
    message
}

#[test]
fn of_all_texts_of_a_specification_a_viewer_gets_only_names() {
    let files = protox::compile(
        ["swarmlet/v1/model.proto"],
        [concat!(env!("CARGO_MANIFEST_DIR"), "/proto")],
    );
    let pool = DescriptorPool::from_file_descriptor_set(files.unwrap()).unwrap();
    let mut answers = Vec::new();
    for choice in 0..4 {
        let spec: v1::ServiceSpec = planted(
            &pool.get_message_by_name("swarmlet.v1.ServiceSpec").unwrap(),
            choice,
        )
        .transcode_to()
        .unwrap();
        let services = vec![v1::Service {
            spec: Some(spec.clone()),
            previous_spec: Some(spec.clone()),
            ..Default::default()
        }];
        answers.extend(filtered(
            "Control/ListServices",
            &v1::ListServicesResponse {
                version: 1,
                services,
            },
        ));
        answers.extend(filtered(
            "Control/ListTasks",
            &v1::ListTasksResponse {
                specs: Vec::from_iter(spec.task.clone()),
                ..Default::default()
            },
        ));
        let deployment = Some(v1::Deployment {
            services: vec![spec.clone()],
            others: vec![spec],
            ..Default::default()
        });
        let deployments = vec![v1::DeploymentView {
            deployment,
            ..Default::default()
        }];
        answers.extend(filtered(
            "Control/ListDeployments",
            &v1::ListDeploymentsResponse { deployments },
        ));
    }
    let answers = String::from_utf8_lossy(&answers);
    let shown = BTreeSet::from_iter(
        answers
            .split("/|")
            .skip(1)
            .filter_map(|it| it.split('|').next()),
    );
    let expected = "Attachment.network ContainerSpec.image Dependency.service FileReference.id FileReference.name \
        ImageVariant.config ImageVariant.layers OneOff.parent OneOffCommand.image Platform.arch Platform.os \
        PortRoute.basic_auth_id PortRoute.hosts PortRoute.options PortRoute.path PortRoute.trust_proxy \
        PortSpec.accept_proxy PortSpec.address PortTls.names PortTls.secret PortTls.secret_id ServiceSpec.name \
        Sidecar.name Triggers.schedule Triggers.timezone VolumeDriver.name";
    assert_eq!(shown, expected.split(' ').collect());
}

#[test]
fn each_rpc_of_a_viewer_only_reads_and_drops_unknown_fields() {
    // Field 999, with the text "x".
    let unknown = [0xba, 0x3e, 1, b'x'];
    for rpc in RPCS.iter().filter(|rpc| rpc.socket == Socket::Viewer) {
        assert_eq!(rpc.effect, Effect::Reads, "{}", rpc.name);
        assert_eq!(
            viewer::filter(rpc, &unknown, &State::default()),
            Some(Vec::new()),
            "{}",
            rpc.name
        );
        assert_eq!(viewer::filter(rpc, &unknown[..3], &State::default()), None);
    }
}

/// Filters a list, and returns its entries.
macro_rules! listed {
    ($rpc:literal, $answer:ident.$field:ident = $entries:expr) => {{
        let mut answer = v1::$answer::default();
        answer.$field.extend($entries);
        v1::$answer::decode(&filtered($rpc, &answer)[..])
            .unwrap()
            .$field
    }};
}

fn read<W, M: TryFrom<W, Error: std::fmt::Debug>>(entries: impl IntoIterator<Item = W>) -> Vec<M> {
    entries
        .into_iter()
        .map(|it| M::try_from(it).unwrap())
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn clients_can_read_the_rest(parts in arbitrary::parts().boxed()) {
        check_lists(parts);
    }

    #[test]
    fn clients_can_read_histories_and_images(one in arbitrary::deployment::deployment(), image in arbitrary::stored_image::image()) {
        let view = v1::DeploymentView { deployment: Some((&one).into()), ..Default::default() };
        let views = listed!("Control/ListDeployments", ListDeploymentsResponse.deployments = [view]);
        assert_eq!(read::<_, Deployment>(views[0].deployment.clone())[0].user, one.user);
        let entry = v1::ListedImage { image: Some((&image).into()), ..Default::default() };
        let entries = listed!("Images/ListImages", ImageList.images = [entry]);
        assert_eq!(read::<_, StoredImage>(entries[0].image.clone()), [image]);
    }
}

fn check_lists((_, _, nodes, networks, (files, volumes, _), services, tasks): arbitrary::Parts) {
    let views = nodes.iter().map(|it| v1::NodeView {
        node: Some(it.into()),
        ..Default::default()
    });
    let views = listed!("Control/ListNodes", ListNodesResponse.nodes = views);
    let counts = [
        read::<_, Node>(views.into_iter().filter_map(|it| it.node)).len(),
        read::<_, Network>(listed!(
            "Control/ListNetworks",
            ListNetworksResponse.networks = networks.iter().map(v1::Network::from)
        ))
        .len(),
        read::<_, StoredFile>(listed!(
            "Control/ListFiles",
            ListFilesResponse.files = files.iter().map(v1::StoredFile::from)
        ))
        .len(),
        read::<_, Volume>(listed!(
            "Control/ListVolumes",
            ListVolumesResponse.volumes = volumes.iter().map(v1::Volume::from)
        ))
        .len(),
        read::<_, Service>(listed!(
            "Control/ListServices",
            ListServicesResponse.services = services.iter().map(v1::Service::from)
        ))
        .len(),
        read::<_, Task>(listed!(
            "Control/ListTasks",
            ListTasksResponse.tasks = tasks.iter().map(v1::Task::from)
        ))
        .len(),
    ];
    assert_eq!(
        counts,
        [
            nodes.len(),
            networks.len(),
            files.len(),
            volumes.len(),
            services.len(),
            tasks.len()
        ]
    );
}

#[test]
fn a_viewer_can_tell_how_a_volume_is_backed_up_and_whether_it_is_local() {
    use swarmlet_core::model::{BackupMethod, Dump, ServiceSpec};

    let seen = |spec: &ServiceSpec| {
        let services = vec![v1::Service {
            spec: Some(spec.into()),
            ..Default::default()
        }];
        let shown = filtered(
            "Control/ListServices",
            &v1::ListServicesResponse {
                version: 1,
                services,
            },
        );
        assert!(!String::from_utf8_lossy(&shown).contains("hunter2"));
        let mut answer = v1::ListServicesResponse::decode(&shown[..]).unwrap();
        ServiceSpec::try_from(answer.services.remove(0).spec.unwrap()).unwrap()
    };
    let mut spec = swarmlet_core::fixtures::spec("db");
    spec.task.containers[0].mounts = vec![swarmlet_core::fixtures::volume("data")];
    let dump = |command| BackupMethod::Dump(Dump::new(command, None));
    for (mark, expected) in [
        ("files", BackupMethod::Files),
        ("live", BackupMethod::Live),
        ("mariadb", dump("mariadb")),
        ("postgres-continuous", dump("postgres")),
        ("dump:pg_dump hunter2", dump("[hidden]")),
    ] {
        spec.labels
            .insert("swarmlet.backup.data".to_owned(), mark.to_owned());
        assert_eq!(
            Vec::from_iter(seen(&spec).backup_marks()),
            [("data", expected)]
        );
    }
    for (kind, device, is_local) in [
        ("nfs", "hunter2", false),
        ("hunter2", "a:/hunter2", false),
        ("none", "/hunter2", true),
    ] {
        let options = [
            ("type", kind),
            ("device", device),
            ("o", "hunter2"),
            ("hunter2", "1"),
        ];
        let driver = &mut spec.task.containers[0].mounts[0].options.volume.driver;
        driver.options = options
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        assert_eq!(
            seen(&spec).shared_volumes(None).len(),
            usize::from(is_local),
            "{kind}"
        );
    }
}

#[test]
fn a_viewer_learns_that_the_last_backup_is_missing() {
    let answer = |unmounted: &str| {
        let missing = Some(v1::LostSet {
            set_ms: 7,
            unmounted: Some(unmounted.to_owned()),
            ..Default::default()
        });
        let observed = Some(v1::DestinationState {
            missing,
            ..Default::default()
        });
        let schedule = Some(v1::BackupSchedule {
            observed,
            ..Default::default()
        });
        v1::BackupScheduleResponse {
            schedule,
            ..Default::default()
        }
    };
    let shown = filtered("BackupSchedules/InspectBackups", &answer("/hunter2"));
    assert_eq!(
        v1::BackupScheduleResponse::decode(&shown[..]).unwrap(),
        answer("[hidden]")
    );
}
