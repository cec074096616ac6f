//! Stacks with their deployments, and the addresses of their services.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use swarmlet_compose::NAMESPACE_LABEL;
use swarmlet_core::model::{Deployment, DeploymentState, PortSpec, Service};

use super::overview::service_table;
use super::parts::{View, state, table};
use crate::output::{DeploymentRow, counted};
use crate::top::model::Level;
use crate::top::services;

/// Deployments, each with the changed fields by service.
pub(super) type History = Vec<(Deployment, BTreeMap<String, String>)>;

pub(super) fn stack_of(service: &Service) -> Option<&str> {
    service.spec.labels.get(NAMESPACE_LABEL).map(String::as_str)
}

/// The part of the overview. It is empty if there are no stacks.
pub(super) fn section(view: &View<'_>) -> Markup {
    let lists = &view.data.lists;
    let names = BTreeSet::from_iter(lists.services.iter().filter_map(stack_of));
    let rows = html! {
        @for name in &names {
            @let members = Vec::from_iter(lists.services.iter().filter(|service| stack_of(service) == Some(name)));
            tr {
                th { a href={ "stacks/" (name) } { (name) } }
                @if let Some(latest) = lists.deployments.iter().find(|deployment| deployment.stack == *name) {
                    @let (level, text) = result(latest.state, latest.restores);
                    td { (state(level, &format!("#{} {text}", latest.number))) }
                    td { (view.ago(latest.started_at)) }
                } @else { td { "-" } td { "-" } }
                td { (members.len()) }
                td.wide { @for service in &members { (addresses(service)) } }
            }
        }
    };
    let headers = [
        "Stack",
        "Last deployment",
        "Started",
        "Services",
        "Addresses",
    ];
    html! { @if !names.is_empty() { section #stacks { h2 { "Stacks" } (table(&headers, &rows, "")) } } }
}

/// `history` is an error if the cluster did not send it.
pub(super) fn page(view: &View<'_>, name: &str, history: &anyhow::Result<History>) -> Markup {
    let lists = &view.data.lists;
    let members = Vec::from_iter(
        lists
            .services
            .iter()
            .filter(|service| stack_of(service) == Some(name)),
    );
    let mut lines = services::lines(lists, view.now);
    lines.retain(|line| members.iter().any(|service| service.id == line.id));
    let mut deployments = Vec::from_iter(history.iter().flatten());
    deployments.sort_by_key(|(deployment, _)| std::cmp::Reverse(deployment.number));
    let rows = html! {
        @for (deployment, fields) in deployments {
            @let provenance = &deployment.provenance;
            tr {
                th { "#" (deployment.number) }
                td.wide {
                    @let (level, text) = result(deployment.state, deployment.restores);
                    (state(level, &text))
                    @if let Some(failure) = &deployment.failure { small { (failure.reason) } }
                }
                td.wide {
                    (DeploymentRow::new(deployment, fields, view.now).summary())
                    small { (format!("{:.12}", provenance.commit)) " " (provenance.message.lines().next().unwrap_or_default()) }
                }
                td { (deployment.user) }
                td { (view.ago(deployment.started_at)) }
            }
        }
    };
    let if_empty = match history {
        Ok(_) => "The history begins with the next `swarmlet stack deploy`.".to_owned(),
        Err(error) => format!("Cannot read the deployments: {error:#}"),
    };
    html! {
        section #verdict {
            h1 { (name) }
            p.quiet { "Stack with " (counted(members.len(), "service")) }
            p { @for service in &members { (addresses(service)) } }
        }
        section #services { h2 { "Services" } (service_table(view, &lines)) }
        section #deployments { h2 { "Deployments" } (table(&["Number", "Result", "Changes", "User", "Started"], &rows, &if_empty)) }
    }
}

/// Where clients reach a service. A site with a host name is a link.
pub(super) fn addresses(service: &Service) -> Markup {
    html! {
        @for range in PortSpec::ranges(&service.spec.ports) {
            @for text in address_texts(range.port, &range.published.to_string()) {
                span.address { @if text.starts_with("http") && !text.contains('*') { a href=(text) { (text) } } @else { (text) } } " "
            }
        }
    }
}

fn address_texts(port: &PortSpec, published: &str) -> Vec<String> {
    let options = &port.options;
    if options.names().is_empty() {
        let address = port
            .address
            .map(|address| format!(" on {address}"))
            .unwrap_or_default();
        return vec![
            format!("port {published}{address} {}", options.prefix())
                .trim_end()
                .to_owned(),
        ];
    }
    let (scheme, default_port) = match &options.tls {
        _ if !options.reads_http() => ("tls", ""),
        Some(_) => ("https", "443"),
        None => ("http", "80"),
    };
    let number = if published == default_port {
        String::new()
    } else {
        format!(":{published}")
    };
    let url = |name| format!("{scheme}://{name}{number}{}", options.prefix());
    options.names().iter().map(url).collect()
}

/// A successful rollback must not look as if the latest code runs.
fn result(state: DeploymentState, restores: Option<u32>) -> (Level, String) {
    match (state, restores) {
        (DeploymentState::Succeeded, Some(target)) => {
            (Level::Busy, format!("succeeded as a rollback to #{target}"))
        }
        (DeploymentState::Succeeded, None) => (Level::Good, state.to_string()),
        (DeploymentState::Running, _) => (Level::Busy, state.to_string()),
        (DeploymentState::Failed | DeploymentState::RolledBack, _) => {
            (Level::Bad, state.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values;

    #[test]
    fn a_rollback_is_not_shown_as_an_ordinary_success() {
        let shown = |restores| result(DeploymentState::Succeeded, restores);
        assert_eq!(shown(None), (Level::Good, "succeeded".to_owned()));
        let rollback = "succeeded as a rollback to #1".to_owned();
        assert_eq!(shown(Some(1)), (Level::Busy, rollback));
    }

    #[test]
    fn a_port_with_a_name_has_a_url() {
        let check = |flag: &str, expected: &str| {
            let port = &values::port(flag).unwrap();
            assert_eq!(
                address_texts(port, &port.published.to_string()).join(" "),
                expected
            );
        };
        check(
            "443:80,tls=a.example,b.example",
            "https://a.example https://b.example",
        );
        check(
            "8080:80,host=a.example,path=/api",
            "http://a.example:8080/api",
        );
        check("443:5432,tls=db.example,raw", "tls://db.example:443");
        check("80:80,path=/api", "port 80 /api");
        check("127.0.0.1:5432:5432", "port 5432 on 127.0.0.1");
    }
}
