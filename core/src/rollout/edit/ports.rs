//! Edits of the published ports.

use super::{EditError, Result};
use crate::model::PortSpec;

/// Removes published ports, then adds others. An already published port keeps its position and
/// gets the new options.
pub(super) fn edit(ports: &mut Vec<PortSpec>, removed: &[PortSpec], added: &[PortSpec]) -> Result {
    let mut before = ports.clone();
    for port in removed {
        if let Err(error) = remove_port(ports, port) {
            // A refused edit removes nothing, so the error must list the ports that earlier removals have taken.
            return Err(remove_port(&mut before, port).err().unwrap_or(error));
        }
    }
    for port in added {
        // If no published port is given, any existing one matches.
        let known = ports.iter_mut().find(|known| {
            let same_number = port.published == 0 || known.published == port.published;
            let same_mode = port.published != 0 || known.mode == port.mode;
            same_number
                && same_mode
                && (known.target, known.protocol) == (port.target, port.protocol)
                && !known.options.is_other_route(&port.options)
        });
        match known {
            Some(known) => {
                *known = PortSpec {
                    published: known.published,
                    ..port.clone()
                };
            }
            None => ports.push(port.clone()),
        }
    }
    Ok(())
}

/// Removes a port in the format of `service ls`, `8080:80`, or by one of the two numbers. In
/// Docker a single number is the container's port.
fn remove_port(ports: &mut Vec<PortSpec>, wanted: &PortSpec) -> Result {
    let by = |number: fn(&PortSpec) -> u16| -> Vec<PortSpec> {
        let same =
            |port: &&PortSpec| port.protocol == wanted.protocol && number(port) == wanted.target;
        ports.iter().filter(same).cloned().collect()
    };
    let mut found = by(|port| port.target);
    if wanted.published != 0 {
        found.retain(|port| port.published == wanted.published);
    } else {
        let published = by(|port| port.published);
        if found.is_empty() {
            found = published;
        } else if let Some(other) = published.iter().find(|port| !found.contains(port)) {
            return Err(EditError::AmbiguousPort {
                number: wanted.target,
                one: shown(&found[0]),
                other: shown(other),
            });
        }
    }
    if found.is_empty() {
        let known: Vec<String> = PortSpec::ranges(ports)
            .map(|range| format!("{range}{}", range.port.options.route_text()))
            .collect();
        let known = match known.as_slice() {
            [] => "no port".to_owned(),
            known => known.join(", "),
        };
        let port = shown(wanted);
        return Err(EditError::NotPublished { port, known });
    }
    let route = wanted.options.route.as_ref();
    if route.is_some_and(|route| !route.path.is_empty()) {
        found = with_path(&found, wanted)?;
    }
    if !wanted.options.names().is_empty() {
        return remove_names(ports, &found, wanted);
    }
    // A path without a name is also a route, which the routes of names must outlive.
    if route.is_some() && found.iter().any(|port| port.options.names().is_empty()) {
        found.retain(|port| port.options.names().is_empty());
    }
    ports.retain(|port| !found.contains(port));
    Ok(())
}

/// The ports in `found` that have the path of `wanted`.
fn with_path(found: &[PortSpec], wanted: &PortSpec) -> Result<Vec<PortSpec>> {
    let mut kept = found.to_vec();
    kept.retain(|port| {
        port.options.can_share() && port.options.prefix() == wanted.options.prefix()
    });
    if kept.is_empty() {
        let known: Vec<String> = found.iter().map(shown).collect();
        let (port, known) = (shown(wanted), known.join(", "));
        return Err(EditError::NotPublished { port, known });
    }
    Ok(kept)
}

/// Removes the names of `wanted` from the ports in `found`. A port ends with its last name.
fn remove_names(ports: &mut Vec<PortSpec>, found: &[PortSpec], wanted: &PortSpec) -> Result {
    let known: Vec<String> = found.iter().flat_map(names).collect();
    let removed = names(wanted);
    if let Some(name) = removed.iter().find(|name| !known.contains(name)) {
        let port = numbers(&found[0]);
        let key = |port: &PortSpec| port.options.tls.as_ref().map_or("host", |_| "tls");
        return Err(EditError::NotPublished {
            known: match known.as_slice() {
                [] if wanted.options.tls.is_some() => format!("{port} without TLS"),
                [] => format!("{port} without host names"),
                known => format!("{port},{}={}", key(&found[0]), known.join(",")),
            },
            port: format!("{port},{}={name}", key(wanted)),
        });
    }
    ports.retain_mut(|port| {
        if !found.contains(port) || port.options.names().is_empty() {
            return true;
        }
        let own = match (&mut port.options.tls, &mut port.options.route) {
            (Some(tls), _) => &mut tls.names,
            (None, Some(route)) => &mut route.hosts,
            (None, None) => return true,
        };
        own.retain(|name| !removed.contains(name));
        !own.is_empty()
    });
    Ok(())
}

fn names(port: &PortSpec) -> Vec<String> {
    port.options.normal_names()
}

/// A port in the format of `--publish`.
fn shown(port: &PortSpec) -> String {
    numbers(port) + &port.options.route_text()
}

fn numbers(port: &PortSpec) -> String {
    let published = match port.published {
        0 => String::new(),
        published => format!("{published}:"),
    };
    format!("{published}{}/{}", port.target, port.protocol)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{PortOptions, PortRoute, PortTls};
    use crate::testing::ingress;

    fn https(names: &str) -> PortSpec {
        let tls = PortTls {
            names: names.split(',').map(str::to_owned).collect(),
            ..PortTls::default()
        };
        PortSpec {
            options: PortOptions {
                tls: Some(tls),
                ..PortOptions::default()
            },
            ..ingress(443, 80)
        }
    }

    fn plain(hosts: &[&str], path: &str) -> PortSpec {
        let mut port = ingress(80, 80);
        port.options.route = Some(PortRoute {
            hosts: hosts.iter().map(ToString::to_string).collect(),
            path: path.to_owned(),
            ..PortRoute::default()
        });
        port
    }

    #[test]
    fn an_edit_of_one_route_keeps_the_others() {
        let mut ports = vec![ingress(80, 80)];
        let all = [
            plain(&["a", "b"], ""),
            plain(&["a"], "/x"),
            plain(&[], "/x"),
        ];
        for _ in 0..2 {
            edit(&mut ports, &[], &all).unwrap();
            assert_eq!(ports, all);
        }
        edit(&mut ports, &[plain(&[], "/x/")], &[]).unwrap();
        assert_eq!(ports, all[..2]);
        edit(&mut ports, &[plain(&["a"], "/")], &[]).unwrap();
        assert_eq!(ports, [plain(&["b"], ""), plain(&["a"], "/x")]);
        let error = edit(&mut ports, &[plain(&[], "/y")], &[]).unwrap_err();
        assert!(error.to_string().contains(",host=a,path=/x"), "{error}");
        // Without its last name, a route would get all hosts.
        edit(&mut ports, &[plain(&["b"], "")], &[]).unwrap();
        assert_eq!(ports, [plain(&["a"], "/x")]);
    }

    #[test]
    fn a_refused_removal_lists_all_ports_that_stay() {
        let mut ports = Vec::from_iter((0..3).map(|step| ingress(9000 + step, 80 + step)));
        let removed = Vec::from_iter((9001..9005).map(|number| ingress(0, number)));
        assert_eq!(
            edit(&mut ports, &removed, &[]).unwrap_err().to_string(),
            "port 9003/tcp is not published: the service publishes 9000-9002:80-82/tcp"
        );
    }

    #[test]
    fn an_edit_of_one_server_name_keeps_the_others() {
        let mut ports = vec![https("a")];
        edit(&mut ports, &[], &[https("b"), https("a,c")]).unwrap();
        assert_eq!(ports, [https("a,c"), https("b")]);
        edit(&mut ports, &[https("A,b")], &[]).unwrap();
        assert_eq!(ports, [https("c")]);
        let error = edit(&mut ports, &[https("a")], &[]).unwrap_err();
        assert!(error.to_string().contains("443:80/tcp,tls=c"), "{error}");
        edit(&mut ports, &[ingress(443, 80)], &[]).unwrap();
        assert_eq!(ports, []);
    }
}
