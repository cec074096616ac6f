//! Translates between `Privileges` and the engine's security options.

use base64::prelude::*;
use serde_json::{Value, json};

use crate::error::{ApiError, Result};
use crate::json::Checked;

/// The parts of an SELinux context, each with the prefix of its option.
const LABELS: [(&str, &str); 4] = [
    ("User", "label=user:"),
    ("Role", "label=role:"),
    ("Type", "label=type:"),
    ("Level", "label=level:"),
];

pub(super) fn decode(json: &Value) -> Result<Vec<String>> {
    let (context, seccomp) = (&json["SELinuxContext"], &json["Seccomp"]);
    let switches = [
        (context["Disable"] == true, "label=disable"),
        (seccomp["Mode"] == "unconfined", "seccomp=unconfined"),
        (
            json["AppArmor"]["Mode"] == "disabled",
            "apparmor=unconfined",
        ),
        (json["NoNewPrivileges"] == true, "no-new-privileges"),
    ];
    let mut options: Vec<_> = switches
        .into_iter()
        .filter(|(is_on, _)| *is_on)
        .map(|(_, option)| option.to_owned())
        .collect();
    let labels = LABELS
        .iter()
        .filter(|(name, _)| !context[name].text().is_empty());
    options.extend(labels.map(|(name, prefix)| format!("{prefix}{}", context[name].text())));
    if seccomp["Mode"] == "custom" || !seccomp["Profile"].is_null() {
        let profile = BASE64_STANDARD
            .decode(seccomp["Profile"].text())
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let profile = profile.filter(|profile| seccomp["Mode"] == "custom" && is_profile(profile));
        let invalid = || {
            ApiError::invalid(
                "invalid Seccomp: expected the mode custom together with a JSON profile in base64",
            )
        };
        options.push(format!("seccomp={}", profile.ok_or_else(invalid)?));
    }
    Ok(options)
}

/// `null` if Docker has none of the options.
pub(super) fn encode(options: &[String]) -> Value {
    let mut json = Value::Null;
    for option in options {
        match option.split_once('=').unwrap_or((option, "true")) {
            ("label", "disable") => json["SELinuxContext"]["Disable"] = json!(true),
            ("seccomp", "unconfined") => json["Seccomp"] = json!({"Mode": "unconfined"}),
            ("seccomp", profile) if is_profile(profile) => {
                json["Seccomp"] =
                    json!({"Mode": "custom", "Profile": BASE64_STANDARD.encode(profile)})
            }
            ("apparmor", "unconfined") => json["AppArmor"] = json!({"Mode": "disabled"}),
            ("no-new-privileges", "true") => json["NoNewPrivileges"] = json!(true),
            _ => {
                if let Some((name, value)) = LABELS
                    .iter()
                    .find_map(|(name, prefix)| Some((name, option.strip_prefix(prefix)?)))
                {
                    json["SELinuxContext"][name] = json!(value);
                }
            }
        }
    }
    json
}

/// Whether Docker cannot express an option, and none of the new ones contradicts it.
pub(super) fn is_own(option: &String, new: &[String]) -> bool {
    let name = option.split('=').next();
    let is_replaced =
        name != Some("label") && new.iter().any(|other| other.split('=').next() == name);
    encode(std::slice::from_ref(option)).is_null() && !is_replaced
}

fn is_profile(text: &str) -> bool {
    text.trim_start().starts_with('{')
}
