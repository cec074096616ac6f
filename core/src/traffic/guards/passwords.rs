//! The secret of `basic-auth`: lines `USER:PASSWORD`.

use crate::model::{Content, FileSpec, InvalidSpec};

/// Balancers search the list for each request.
const MAX_USERS: usize = 1_000;
/// How the hashes of `htpasswd` begin. Such a hash would itself become the password.
const HASHES: [&str; 8] = [
    "$apr1$", "$1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "{SHA}",
];

/// The lines of a secret, without comments and empty lines.
///
/// # Errors
/// The flaw, without any part of the content.
pub fn passwords(content: &Content) -> Result<Vec<&str>, String> {
    let text = str::from_utf8(&content.0)
        .ok()
        .filter(|text| !text.contains('\0'));
    let text = text
        .ok_or("it is not UTF-8")?
        .trim_start_matches('\u{feff}');
    let mut pairs = Vec::new();
    for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
        let line = line.trim();
        match line.split_once(':') {
            _ if line.is_empty() || line.starts_with('#') => {}
            None | Some(("", _) | (_, "")) => {
                return Err(format!("line {number} is missing a user or a password"));
            }
            Some((_, password)) if HASHES.iter().any(|it| password.starts_with(it)) => {
                return Err(format!("line {number} has a hash instead of the password"));
            }
            Some(_) => pairs.push(line),
        }
    }
    match pairs.len() {
        1..=MAX_USERS => Ok(pairs),
        count => Err(format!("it has {count} users, not 1 to {MAX_USERS}")),
    }
}

/// Refuses a secret with which no client could pass.
///
/// # Errors
/// As [`passwords`].
pub fn check_passwords(secret: &FileSpec) -> Result<(), InvalidSpec> {
    passwords(&secret.content).map(drop).map_err(|flaw| InvalidSpec(format!("secret {} cannot be used for basic-auth: {flaw}: write one line USER:PASSWORD for each user", secret.name)))
}
