//! The results of `doctor`, and how they are printed.

use std::process::ExitCode;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use swarmlet_core::findings::{self, FindingLevel};
use swarmlet_core::model::NodeId;

use crate::args::Format;
use crate::output::{columns, counted, print};

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// No problem.
    Ok,
    /// Works now, but will fail in the case described.
    Warning,
    /// Does not work.
    Problem,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Finding {
    /// The host, if the finding was fetched from one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    /// Severity of the finding.
    pub(crate) level: Level,
    /// What was checked.
    pub(crate) subject: String,
    /// The result.
    pub(crate) found: String,
    /// The remedy; empty if there is no problem.
    pub(crate) remedy: String,
    /// Whether it is about another node or the whole cluster, so that other hosts find it as well.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) elsewhere: bool,
    /// Whether clients of a service get no useful answer now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) outage: bool,
    /// Whether no engine answers on the host. `up --docker` then installs or starts one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) engine_unavailable: bool,
    /// Whether the host's Auto Scaling group terminates drained hosts. `reboot` then refuses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) terminates_drained: Option<bool>,
}

impl Finding {
    pub(crate) fn ok(subject: &'static str, found: impl Into<String>) -> Self {
        Self::new(Level::Ok, subject, found, "")
    }

    pub(crate) fn warning(
        subject: &'static str,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::new(Level::Warning, subject, found, remedy)
    }

    pub(crate) fn problem(
        subject: &'static str,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::new(Level::Problem, subject, found, remedy)
    }

    /// A finding of the leader, as the node `own` prints it.
    pub(crate) fn of_cluster(found: findings::Finding, own: Option<&NodeId>) -> Option<Self> {
        Some(Self {
            host: None,
            level: match found.level {
                FindingLevel::Unclear => return None,
                FindingLevel::Ok => Level::Ok,
                FindingLevel::Warning => Level::Warning,
                FindingLevel::Problem => Level::Problem,
            },
            elsewhere: found.node.is_none_or(|node| own != Some(&node)),
            outage: found.is_outage,
            engine_unavailable: false,
            terminates_drained: None,
            subject: found.check,
            found: found.text,
            remedy: found.remedy,
        })
    }

    /// Marks a finding that is not about the host that has found it.
    pub(crate) fn elsewhere(self) -> Self {
        Self {
            elsewhere: true,
            ..self
        }
    }

    /// The findings in the output of `doctor --format json`. Other lines are messages.
    pub(crate) fn read_all(output: &str) -> Vec<Self> {
        let lines = output.lines().map(serde_json::from_str);
        lines.filter_map(Result::ok).collect()
    }

    /// A problem keeps its name, because it is more than trouble of a service.
    fn label(&self) -> &'static str {
        match self.level {
            Level::Warning if self.outage => "outage",
            level => level.name(),
        }
    }

    fn new(
        level: Level,
        subject: &'static str,
        found: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            host: None,
            elsewhere: false,
            outage: false,
            engine_unavailable: false,
            terminates_drained: None,
            level,
            subject: subject.to_owned(),
            found: found.into(),
            remedy: remedy.into(),
        }
    }
}

/// Prints the findings. The exit code is 1 if something does not work.
///
/// # Errors
/// The output cannot be written.
pub(crate) fn report(findings: &[Finding], format: Format) -> Result<ExitCode> {
    match format {
        Format::Json => {
            for finding in outages_first(findings) {
                print(&(serde_json::to_string(finding)? + "\n"))?;
            }
        }
        Format::Table => print(&table(findings))?,
    }
    let broken = findings
        .iter()
        .any(|found| found.level == Level::Problem || found.outage);
    Ok(if broken {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// One line for each finding, with the remedy below it.
pub(crate) fn table(findings: &[Finding]) -> String {
    // The first column is only for findings of other hosts.
    let first = usize::from(findings.iter().all(|found| found.host.is_none()));
    let mut rows = Vec::new();
    let mut add = |cells: [&str; 4]| rows.push(cells.map(str::to_owned)[first..].to_vec());
    for finding in outages_first(findings) {
        let host = finding.host.as_deref().unwrap_or_default();
        add([host, finding.label(), &finding.subject, &finding.found]);
        if !finding.remedy.is_empty() {
            add(["", "", "", &format!("-> {}", finding.remedy)]);
        }
    }
    let count = |label| {
        findings
            .iter()
            .filter(|found| found.label() == label)
            .count()
    };
    let outages = match count("outage") {
        0 => String::new(),
        outages => counted(outages, "outage") + ", ",
    };
    format!(
        "{}\n{outages}{}, {}\n",
        columns(&["HOST", "", "CHECK", "FOUND"][first..], &rows),
        counted(count("problem"), "problem"),
        counted(count("warning"), "warning")
    )
}

/// Moves the outages before the first finding that has not passed.
fn outages_first(findings: &[Finding]) -> Vec<&Finding> {
    let mut all = Vec::from_iter(findings);
    let passed = all
        .iter()
        .take_while(|found| found.level == Level::Ok)
        .count();
    all[passed..].sort_by_key(|found| !found.outage);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedies_stand_below_what_they_are_for() {
        let findings = [
            Finding::ok("disk", "10 GiB free"),
            Finding::problem("clock", "5 s behind", "set it"),
        ];
        assert_eq!(
            table(&findings),
            "          CHECK   FOUND\n\
             ok        disk    10 GiB free\n\
             problem   clock   5 s behind\n                  \
             -> set it\n\n1 problem, 0 warnings\n"
        );
    }

    #[test]
    fn an_outage_stands_above_warnings() {
        let findings = [
            Finding::ok("disk", "free"),
            Finding::warning("backups", "none", ""),
            Finding {
                outage: true,
                ..Finding::warning("web", "failing", "")
            },
        ];
        assert_eq!(
            table(&findings),
            "          CHECK     FOUND\n\
             ok        disk      free\n\
             outage    web       failing\n\
             warning   backups   none\n\n1 outage, 0 problems, 1 warning\n"
        );
    }
}
