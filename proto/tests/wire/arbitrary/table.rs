//! Random values for the structs of the table of settings.

use std::fmt::Debug;

use proptest::option;
use proptest::prelude::*;
use swarmlet_core::model::FailureRatio;
use swarmlet_core::model::settings::{Group, Kind, Row, Value};

use super::{duration, one_of, text};

pub(super) fn group<G: Group + Default + Debug + 'static>() -> BoxedStrategy<G> {
    let rows = G::default().rows();
    let given = |row: &Row| option::of(value(row.kind));
    let values: Vec<_> = rows.iter().map(given).collect();
    let filled = move |values: Vec<Option<Value>>| {
        let mut group = G::default();
        for (row, value) in rows.iter().zip(values) {
            group.put(row, value.clone());
            assert_eq!(group.get(row), value);
        }
        group
    };
    values.prop_map(filled).boxed()
}

fn value(kind: Kind) -> BoxedStrategy<Value> {
    match kind {
        Kind::Switch => any::<bool>().prop_map(Value::Switch).boxed(),
        Kind::Count => any::<u32>().prop_map(Value::Count).boxed(),
        Kind::Signed => any::<i32>().prop_map(Value::Signed).boxed(),
        Kind::Bytes => any::<u64>().prop_map(Value::Bytes).boxed(),
        Kind::Duration => duration().prop_map(Value::Duration).boxed(),
        Kind::Ratio => (0..=1_000_000_u32)
            .prop_filter_map("a ratio", FailureRatio::from_millionths)
            .prop_map(Value::Ratio)
            .boxed(),
        Kind::Text => text().prop_map(Value::Text).boxed(),
        Kind::Word(words) => one_of(words.texts).prop_map(Value::Word).boxed(),
    }
}
