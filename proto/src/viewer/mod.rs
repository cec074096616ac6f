//! Reduces an answer to the fields that `allowed.txt` lists.
//!
//! It works on the encoded message. One list therefore covers a specification wherever it appears, and a field that a
//! newer manager adds is left out.

#[rustfmt::skip]
mod table;

use std::cell::OnceCell;

use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use swarmlet_core::model::TaskId;
use swarmlet_core::state::State;
use swarmlet_core::viewer::{self, HIDDEN, Names};

use crate::rpc::Rpc;
use crate::v1;

/// The viewer's part of one message of an answer. `None` if the message is invalid, or is not in the list.
#[must_use]
pub fn filter(rpc: &Rpc, message: &[u8], state: &State) -> Option<Vec<u8>> {
    let (_, position) = table::ANSWERS.iter().find(|(name, _)| *name == rpc.name)?;
    let shown = Filter {
        state,
        names: OnceCell::new(),
    }
    .message(table::MESSAGES[*position], message)?;
    match rpc.name {
        "Control/ListTasks" => mark_outdated(&shown, state),
        _ => Some(shown),
    }
}

/// Clients find old tasks by comparing specifications, which may differ only in hidden fields.
fn mark_outdated(message: &[u8], state: &State) -> Option<Vec<u8>> {
    let mut answer = v1::ListTasksResponse::decode(message).ok()?;
    for listed in &answer.tasks {
        let task = TaskId::parse(&listed.id)
            .ok()
            .and_then(|id| state.task(&id));
        if task.is_some_and(|task| {
            state
                .service(&task.service)
                .is_some_and(|it| it.is_outdated(task))
        }) && let Some(spec) = answer
            .specs
            .get_mut((listed.shared_spec as usize).wrapping_sub(1))
        {
            spec.force_update = u64::MAX;
        }
    }
    Some(answer.encode_to_vec())
}

/// See `allowed.txt`.
#[derive(Debug, Clone, Copy)]
enum Rule {
    Shown,
    Hidden,
    Prose,
    Name,
    Labels,
    Driver,
    Details,
    /// A map whose keys are shown.
    Values(&'static Rule),
    /// A position in the table.
    Message(usize),
}

/// An entry of a map of texts.
#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

struct Filter<'a> {
    state: &'a State,
    /// Lines of logs do not need them.
    names: OnceCell<Names<'a>>,
}

impl Filter<'_> {
    fn message(&self, rules: &[(u32, Rule)], mut rest: &[u8]) -> Option<Vec<u8>> {
        let mut shown = Vec::new();
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            let before = rest;
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
            let mut value = &before[..before.len() - rest.len()];
            match rules.iter().find(|(allowed, _)| *allowed == number) {
                Some((_, Rule::Shown)) => {
                    encode_key(number, wire_type, &mut shown);
                    shown.extend_from_slice(value);
                }
                Some((_, rule)) if wire_type == WireType::LengthDelimited => {
                    decode_varint(&mut value).ok()?;
                    if let Some(value) = self.value(*rule, value) {
                        encode_key(number, wire_type, &mut shown);
                        encode_varint(value.len() as u64, &mut shown);
                        shown.extend(value);
                    }
                }
                _ => {}
            }
        }
        Some(shown)
    }

    /// `None` leaves the field out.
    fn value(&self, rule: Rule, value: &[u8]) -> Option<Vec<u8>> {
        Some(match rule {
            Rule::Shown => value.to_vec(),
            Rule::Name if !value.contains(&b'/') => value.to_vec(),
            Rule::Name | Rule::Hidden => HIDDEN.into(),
            Rule::Prose => {
                let names = self.names.get_or_init(|| Names::of(self.state));
                names.prose(&String::from_utf8_lossy(value)).into()
            }
            Rule::Labels => {
                let Entry { key, value } = Entry::decode(value).ok()?;
                let value = viewer::label(&key, &value)?.to_owned();
                Entry { key, value }.encode_to_vec()
            }
            Rule::Driver => {
                let Entry { key, value } = Entry::decode(value).ok()?;
                let value = viewer::driver_option(&key, &value)?.to_owned();
                Entry { key, value }.encode_to_vec()
            }
            Rule::Details if viewer::is_plain_detail(&Entry::decode(value).ok()?.key) => {
                value.to_vec()
            }
            Rule::Details => self.value(Rule::Values(&Rule::Prose), value)?,
            Rule::Values(rule) => self.message(&[(1, Rule::Shown), (2, *rule)], value)?,
            Rule::Message(position) => self.message(table::MESSAGES[position], value)?,
        })
    }
}
