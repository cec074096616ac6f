//! `--network`: a network, and the service's further names in it.

use swarmlet_core::model::{Attachment, Cidr, InvalidCidr, Network};

/// Parses `NAME`, `NAME:ALIAS,ALIAS` or Docker's `name=NAME,alias=ALIAS`.
pub(crate) fn attachment(text: &str) -> Result<Attachment, String> {
    let (network, aliases) = if text.contains('=') {
        long(text)?
    } else {
        let (name, aliases) = text.split_once(':').unwrap_or((text, ""));
        let aliases = aliases.split(',').filter(|alias| !alias.is_empty());
        (name.to_owned(), aliases.map(str::to_owned).collect())
    };
    if network.is_empty() {
        return Err("the network has no name: expected NAME or NAME:ALIAS".to_owned());
    }
    Ok(Attachment { network, aliases })
}

/// Parses the block from which networks get their addresses. The network `default` takes a /16 of it if there is room.
pub(crate) fn address_pool(text: &str) -> Result<Cidr, String> {
    let pool: Cidr = text
        .parse()
        .map_err(|error: InvalidCidr| error.to_string())?;
    if !Network::fits_in(pool) {
        return Err("expected an IPv4 block of /20 or larger, as in 10.208.0.0/12".to_owned());
    }
    Ok(pool)
}

fn long(text: &str) -> Result<(String, Vec<String>), String> {
    let (mut name, mut aliases) = (String::new(), Vec::new());
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("name", value)) => value.clone_into(&mut name),
            Some(("alias", value)) => aliases.push(value.to_owned()),
            _ => {
                return Err(format!(
                    "invalid option {part:?}: expected name=NAME or alias=ALIAS"
                ));
            }
        }
    }
    Ok((name, aliases))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_a_network() {
        let check = |text: &str, network: &str, aliases: &[&str]| {
            let found = attachment(text).unwrap();
            assert_eq!(
                (found.network.as_str(), found.aliases),
                (network, own(aliases))
            );
        };
        check("back", "back", &[]);
        check("back:db", "back", &["db"]);
        check("back:db,database", "back", &["db", "database"]);
        check(
            "name=back,alias=db,alias=database",
            "back",
            &["db", "database"],
        );
        check("host", "host", &[]);
        for text in ["", ":db", "alias=db", "name=back,ip=10.0.0.1"] {
            assert!(attachment(text).is_err(), "{text:?}");
        }
    }

    fn own(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }
}
