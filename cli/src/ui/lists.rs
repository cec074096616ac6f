//! The pages of a host and of events.

use maud::{Markup, html};
use swarmlet_proto::v1::ReadHistoryResponse;

use super::chart;
use super::parts::{View, state};
use crate::output::usage::{cores, memory};
use crate::top::feed::Host;
use crate::top::hosts;

/// `swarmlet events` has the earlier ones.
const EVENTS: usize = 300;
const EVENTS_OF_HOST: usize = 15;

pub(super) fn host(view: &View<'_>, host: &Host, history: &ReadHistoryResponse) -> Markup {
    let ((text, level), id, about) = (
        hosts::state(host, view.now),
        &host.node.id,
        &host.node.description,
    );
    html! {
        section #verdict {
            h1 { (about.hostname) }
            p { (state(level, &text)) }
            p.quiet {
                (about.address) " · " (cores(about.resources.nano_cpus)) " cores · " (memory(about.resources.memory_bytes))
                " · swarmlet " (about.program_version)
            }
        }
        (chart::section(view, history, "all programs on this host"))
        section #tasks { h2 { "Tasks" } (view.tasks(|it| it.node.as_ref() == Some(id))) }
        section { h2 { "Events" } (view.events(EVENTS_OF_HOST, |it| it.id == id.as_str() || it.node_id == id.as_str())) }
    }
}

pub(super) fn events(view: &View<'_>) -> Markup {
    html! { h1 { "Events" } (view.events(EVENTS, |_| true)) }
}
