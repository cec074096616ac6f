//! Names that stay the same when an import is repeated, and that differ between unrelated imports.

use ring::digest::{SHA256, digest};

use crate::document::as_key;

/// The names of all objects of a stack repeat its name, and have at most 63 characters.
const MAX_STACK_CHARS: usize = 24;

const HASH_CHARS: usize = 8;

/// The name of a stack for services that had none.
pub(crate) struct StackName {
    pub(crate) name: String,
    /// How to keep a stack to which version 0.4.0 gave another name.
    pub(crate) note: Option<String>,
}

impl StackName {
    /// The name gets a hash unless it equals both `service` and `family`. Staging and production often differ only in
    /// the end of a name, or have services of one name in two clusters of ECS.
    pub(crate) fn new(service: &str, family: Option<&str>) -> Self {
        let family = family.unwrap_or(service);
        let plain = beginning(service, MAX_STACK_CHARS);
        if plain == service && plain == family {
            return Self {
                name: plain,
                note: None,
            };
        }
        let start = beginning(service, MAX_STACK_CHARS - HASH_CHARS - 1);
        let name = format!("{start}-{}", short_hash(&[service, family]));
        let note = Some(format!(
            "the stack is named {name}, because other imports could also get the name {plain}, which version 0.4.0 \
             chose. If you have deployed these same services as {plain}, write \"name: {plain}\" in the file to keep \
             that stack"
        ));
        Self { name, note }
    }
}

/// Hexadecimal digits for a name. Deployed stacks and volumes depend on them, so they must never change.
pub(crate) fn short_hash(parts: &[&str]) -> String {
    let hash = digest(&SHA256, parts.join("\0").as_bytes());
    let bytes = hash.as_ref().iter().take(HASH_CHARS / 2);
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

fn beginning(name: &str, length: usize) -> String {
    format!("{:.length$}", as_key(name))
        .trim_end_matches(['-', '_', '.'])
        .to_ascii_lowercase()
        .replace('.', "-")
}
