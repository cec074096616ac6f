//! Random requests. `make fuzz` runs more cases.

use axum::body::Body;
use axum::extract::Request;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::spec::tests::{every_field, native, pointers, read, write};
use crate::{Api, endpoints};

const KEY: &str =
    "Name|name|Spec|Labels|label|Data|Driver|IPAM|Config|Target|Global|Role|ListenAddr|type|.{0,3}";

const PATH: &str = "(/v1\\.[0-9]{0,2})?/(services|tasks|nodes|secrets|configs|networks|swarm|events|info)\
                    (/(a|create|init|join|update|prune|%ff|%2f|))?(/(update|logs))?";

const QUERY: &str =
    "((since|until|tail|version|stdout|follow|rollback)=-?[0-9]{0,21}(\\.[0-9]{0,12})?&){0,3}";

fn value() -> impl Strategy<Value = Value> {
    let edges = json!([
        null,
        true,
        false,
        0,
        1,
        -1,
        0.5,
        65_536,
        u32::MAX,
        i64::MAX,
        u64::MAX,
        1e300,
        "",
        "/",
        "overlay"
    ]);
    let leaf = prop_oneof![
        select(edges.as_array().unwrap().clone()),
        "[a-z =:]{1,6}|.{0,9}".prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::from),
            btree_map(KEY, inner, 0..3).prop_map(Value::from_iter)
        ]
    })
}

fn network() -> Value {
    json!({
        "Name": "back", "Labels": {"a": "b"}, "Internal": true, "Driver": "overlay", "EnableIPv4": true,
        "Options": {"mtu": "1"}, "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.1.0.0/24"}]},
    })
}

/// A complete object with a few other values.
fn mutated(complete: fn() -> Value) -> impl Strategy<Value = Value> {
    vec(
        (
            select(pointers(&complete())),
            prop_oneof![Just(Value::Null), value()],
        ),
        1..4,
    )
    .prop_map(move |changes| {
        let mut json = complete();
        for (pointer, value) in changes {
            if let Some(place) = json.pointer_mut(&pointer) {
                *place = value;
            }
        }
        json
    })
}

proptest! {
    #[test]
    fn what_is_accepted_survives_a_round_trip(json in mutated(every_field), minor in 24..52_u32) {
        let (complete, _) = write(None, &every_field(), 51).unwrap();
        let written = [None, Some(&complete)].into_iter().flat_map(|current| write(current, &json, minor));
        for (spec, _) in written.filter(|(spec, _)| spec.validate().is_ok()) {
            for spec in [native(&spec), spec] {
                let (again, _) = write(Some(&spec), &read(&spec), minor).unwrap();
                prop_assert_eq!(native(&again), native(&spec));
                prop_assert_eq!(read(&again), read(&spec));
            }
        }
    }

    #[test]
    fn a_network_is_read_as_it_was_given_or_refused(json in mutated(network)) {
        match endpoints::networks::spec(&json, &mut Vec::new()) {
            Ok(spec) => {
                let subnet = json["IPAM"]["Config"][0]["Subnet"].as_str().filter(|text| !text.is_empty());
                prop_assert_eq!(spec.subnet.is_some(), subnet.is_some());
                prop_assert_eq!(spec.internal, json["Internal"] == true);
            }
            Err(error) => prop_assert_eq!(error.status, hyper::StatusCode::BAD_REQUEST),
        }
    }

    #[test]
    fn without_cluster_and_engine_every_request_gets_json(
        (method, path, query) in ("GET|POST|DELETE", PATH, QUERY),
        filters in prop_oneof![Just(json!({})), value()],
        body in prop_oneof![value().prop_map(|json| json.to_string().into_bytes()), vec(any::<u8>(), 0..20)],
    ) {
        let filters = String::from_iter(form_urlencoded::byte_serialize(filters.to_string().as_bytes()));
        let request = Request::builder().method(&*method).uri(format!("{path}?{query}filters={filters}"));
        let request = request.header("content-type", "application/json").body(Body::from(body)).unwrap();
        let api = Api::new(Default::default(), String::new(), ([0; 4], 2377).into(), Default::default);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let response = runtime.block_on(endpoints::answer(&api, request));
        prop_assert_eq!(&response.headers()["content-type"], "application/json");
    }
}
