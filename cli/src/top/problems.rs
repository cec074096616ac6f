//! What needs attention: the findings of `doctor`, and the latest deployment of each stack.

use swarmlet_core::model::{Deployment, DeploymentState};
use swarmlet_proto::v1::FindingLevel;

use super::feed::Lists;
use super::model::Level;

#[derive(Debug)]
pub(crate) struct Problem {
    /// [`Level::Busy`] for a deployment that still runs.
    pub(crate) level: Level,
    /// Whether clients of a service get no useful answer now.
    pub(crate) is_outage: bool,
    /// Whether it leaves all nodes and services running, like a volume without backups.
    pub(crate) is_warning: bool,
    pub(crate) text: String,
    /// It may be empty.
    pub(crate) remedy: String,
    /// The service whose condition says the same.
    pub(crate) service: Option<String>,
}

/// The most important one is first.
pub(crate) fn all(lists: &Lists) -> Vec<Problem> {
    let findings = |level| {
        lists
            .findings
            .iter()
            .filter(move |it| it.level() == level)
            .map(move |it| Problem {
                level: Level::Bad,
                is_outage: it.is_outage,
                is_warning: level == FindingLevel::Warning
                    && !it.is_outage
                    && !["services", "nodes"].contains(&it.check.as_str()),
                text: it.text.clone(),
                remedy: it.remedy.clone(),
                service: (it.check == "services")
                    .then(|| {
                        it.text
                            .split(':')
                            .next()?
                            .rsplit(' ')
                            .next()
                            .map(str::to_owned)
                    })
                    .flatten(),
            })
    };
    let stacks = lists.deployments.iter().filter_map(|one| {
        let text = format!(
            "stack {}: deployment {} {}",
            one.stack, one.number, one.state
        );
        let (level, text, remedy) = match (&one.failure, one.state) {
            (Some(failure), _) if is_restored_since(lists, one, &failure.service) => return None,
            (Some(failure), _) => (
                Level::Bad,
                format!("{text}: {}", failure.reason),
                format!(
                    "read `swarmlet stack logs {}`, then deploy a corrected version",
                    one.stack
                ),
            ),
            (None, DeploymentState::Running) => (Level::Busy, text, String::new()),
            (None, _) => return None,
        };
        Some(Problem {
            level,
            is_outage: false,
            is_warning: false,
            text,
            remedy,
            service: None,
        })
    });
    let mut all = Vec::from_iter(
        findings(FindingLevel::Problem)
            .chain(stacks)
            .chain(findings(FindingLevel::Warning)),
    );
    all.sort_by_key(|problem| (!problem.is_outage, problem.level));
    all
}

/// Whether a restore has outdated the failure of a service, with its advice. The service's condition has the current one.
fn is_restored_since(lists: &Lists, deployment: &Deployment, name: &str) -> bool {
    let services = lists.services.iter();
    let named = services.filter(|service| service.spec.name == name);
    let mut restores = named.flat_map(|service| &service.restored_volumes);
    restores.any(|restore| Some(restore.at) > deployment.ended_at)
}
