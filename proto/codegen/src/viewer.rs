//! Turns the names of `proto/src/viewer/allowed.txt` into field numbers.

use std::collections::BTreeMap;
use std::fmt::Write;

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

/// The text of `viewer/table.rs`.
pub(crate) fn table(allowed: &str, pool: &DescriptorPool) -> String {
    let lines = allowed
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let (messages, texts): (Vec<_>, Vec<_>) = lines
        .map(|line| {
            let mut words = line.split(' ');
            let message = pool
                .get_message_by_name(&format!("swarmlet.v1.{}", words.next().unwrap()))
                .expect(line);
            let texts: BTreeMap<_, _> = words
                .map(|word| word.split_once(':').unwrap_or((word, "shown")))
                .collect();
            assert!(
                texts
                    .keys()
                    .all(|name| message.get_field_by_name(name).is_some()),
                "{line}"
            );
            (message, texts)
        })
        .unzip();
    let mut text = "//! Generated from allowed.txt by `make generate`. Do not edit.\n\nuse super::Rule::{self, *};\n\n\
        /// The allowed fields of each message, by their numbers.\npub(super) static MESSAGES: &[&[(u32, Rule)]] = &[\n".to_owned();
    for (message, texts) in messages.iter().zip(texts) {
        let fields = message.fields().filter_map(|field| {
            let rule = rule(&field, texts.get(field.name()).copied(), &messages)?;
            Some(format!("({}, {rule})", field.number()))
        });
        writeln!(
            text,
            "    &[{}], // {}",
            Vec::from_iter(fields).join(", "),
            message.name()
        )
        .unwrap();
    }
    text.push_str("];\n\n/// The message with which an RPC answers.\npub(super) static ANSWERS: &[(&str, usize)] = &[\n");
    for service in pool.services() {
        for method in service.methods() {
            if let Some(position) = messages.iter().position(|it| *it == method.output()) {
                writeln!(
                    text,
                    "    (\"{}/{}\", {position}),",
                    service.name(),
                    method.name()
                )
                .unwrap();
            }
        }
    }
    text + "];\n"
}

fn rule(
    field: &FieldDescriptor,
    listed: Option<&str>,
    messages: &[MessageDescriptor],
) -> Option<String> {
    let variant = listed.map(|word| word[..1].to_uppercase() + &word[1..]);
    match field.kind() {
        Kind::Message(entry) if field.is_map() => match listed? {
            "labels" | "driver" | "details" => variant,
            _ => Some(format!(
                "Values(&{})",
                rule(&entry.map_entry_value_field(), listed, messages)?
            )),
        },
        Kind::Message(inner) => Some(format!(
            "Message({})",
            messages.iter().position(|it| *it == inner)?
        )),
        Kind::String | Kind::Bytes | Kind::Fixed32 | Kind::Fixed64 => variant,
        _ => Some("Shown".to_owned()),
    }
}
