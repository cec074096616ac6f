//! Looks at a host before anything changes: its facts, and the findings of `swarmlet doctor`.

use swarmlet_core::model::released_texts::is_engine_unavailable;

use super::facts::Facts;
use super::program::{Delivery, Program, delivery};
use crate::output::finding::{Finding, Level};
use crate::remote::{Failure, Session, SshHost};

/// A host that can become or stay a node.
pub(super) struct Inspected<'a> {
    pub(super) host: &'a SshHost,
    pub(super) session: Session,
    pub(super) facts: Facts,
    pub(super) delivery: Delivery,
    /// Whether Docker must be installed or started first.
    pub(super) needs_engine: bool,
}

/// What happens if a new host has no running engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MissingEngine {
    Refuse,
    Install,
}

/// Looks at a host. A host that needs a program gets it as a temporary file, which can already run `doctor`.
///
/// # Errors
/// Everything that prevents the host from becoming a node.
pub(super) async fn inspect<'a>(
    host: &'a SshHost,
    programs: &[Program],
    missing: MissingEngine,
    advertise: Option<&str>,
) -> Result<Inspected<'a>, Vec<Failure>> {
    let one = |failure| vec![failure];
    let mut session = Session::start(host).map_err(one)?;
    let facts = Facts::parse(&session.done("facts").await.map_err(one)?);
    facts.require_started().map_err(one)?;
    let delivery = delivery(&facts, programs).map_err(one)?;
    let sent = match delivery {
        Delivery::Install(number) | Delivery::Upgrade(number) => Some(&programs[number]),
        Delivery::Keep => None,
    };
    if let Some(program) = sent {
        session.send(&program.bytes).await.map_err(one)?;
    }
    let version = session.run("version").await.map_err(one)?;
    if !version.succeeded {
        let loader = sent.and_then(|program| program.loader.as_deref());
        return Err(one(does_not_run(&version.last_message(), loader)));
    }
    // The problems of a member are those of its whole cluster, such as a lost node that a new one is to replace.
    let mut needs_engine = false;
    if facts.member.is_none() {
        let task = format!("doctor{}", flag("advertise-addr", advertise));
        let answer = session.run(&task).await.map_err(one)?;
        let mut problems = problems(&answer.text);
        needs_engine = settle_engine(&mut problems, &answer.text, &facts, missing);
        if !problems.is_empty() {
            return Err(problems);
        }
    }
    Ok(Inspected {
        host,
        session,
        facts,
        delivery,
        needs_engine,
    })
}

/// The words that a task needs for an optional flag.
pub(super) fn flag(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map_or_else(String::new, |value| format!(" --{name} {value}"))
}

/// Removes the problem of a missing engine if `up` solves it, and returns whether it does.
fn settle_engine(
    problems: &mut Vec<Failure>,
    doctor_output: &str,
    facts: &Facts,
    missing: MissingEngine,
) -> bool {
    let absent = Finding::read_all(doctor_output)
        .into_iter()
        .find(|one| one.engine_unavailable || is_engine_unavailable(&one.subject, &one.found))
        .map(failure_of);
    let Some(position) = problems.iter().position(|one| Some(one) == absent.as_ref()) else {
        return false;
    };
    let system = facts.distribution.as_str();
    let has_package =
        matches!(system.split(' ').next(), Some("debian" | "ubuntu")) || system == "amzn 2023";
    let remedy = match (missing, facts.has_dockerd, has_package) {
        (MissingEngine::Install, true, _) | (MissingEngine::Install, _, true) => {
            problems.remove(position);
            return true;
        }
        (MissingEngine::Install, false, false) => format!(
            "install Docker on the host: --docker supports Debian, Ubuntu and Amazon Linux 2023, but not {system:?}"
        ),
        (MissingEngine::Refuse, false, true) => "pass --docker to install it".to_owned(),
        (MissingEngine::Refuse, ..) => return false,
    };
    problems[position] = Failure::new("Docker is not installed", remedy);
    false
}

/// `loader` is that of a dynamically linked program.
fn does_not_run(said: &str, loader: Option<&str>) -> Failure {
    let reason = format!("the swarmlet binary does not run on this host: {said}");
    let remedy = "pass a static binary with --binary, from a release or from `make build` in a clone of the repository";
    match loader {
        Some(loader) => Failure::new(
            format!(
                "{reason} (it is linked dynamically, and needs {loader} and the libraries of the computer that built it)"
            ),
            remedy,
        ),
        None => Failure::new(reason, remedy),
    }
}

/// The problems in the output of `doctor`.
pub(super) fn problems(output: &str) -> Vec<Failure> {
    let findings = Finding::read_all(output);
    if findings.is_empty() {
        let what = format!(
            "`swarmlet doctor` failed: {}",
            crate::advice::last_message(output).unwrap_or_default()
        );
        let remedy = "fix this on the host, then run the same command again";
        return vec![Failure::new(what, remedy)];
    }
    let problems = findings
        .into_iter()
        .filter(|one| one.level == Level::Problem);
    problems.map(failure_of).collect()
}

fn failure_of(finding: Finding) -> Failure {
    Failure::new(
        format!("{}: {}", finding.subject, finding.found),
        finding.remedy,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_problems_prevent_an_installation() {
        let found = [
            Finding::ok("user", "root"),
            Finding::warning("time service", "none found", "enable one"),
            Finding::problem("cluster port", "cannot listen on 0.0.0.0:2377", "stop it"),
        ];
        let lines = found.map(|one| serde_json::to_string(&one).unwrap() + "\n");
        let problems = problems(&lines.concat());
        let expected = Failure::new("cluster port: cannot listen on 0.0.0.0:2377", "stop it");
        assert_eq!(problems, [expected]);
        assert_eq!(super::problems(&lines[..2].concat()), []);
    }

    #[test]
    fn a_missing_engine_is_installed_on_request_where_the_system_has_it() {
        let check = |missing, distribution: &str, fields: &str, expected: Result<bool, &str>| {
            let facts = Facts {
                distribution: distribution.to_owned(),
                has_dockerd: fields.contains("too old"),
                ..Facts::default()
            };
            let output = format!(
                r#"{{"Level":"problem","Subject":"engine","Remedy":"as doctor says",{fields}}}"#
            );
            let mut problems = problems(&output);
            let needs = settle_engine(&mut problems, &output, &facts, missing);
            let found = problems
                .first()
                .map_or(Ok(needs), |one| Err(&one.remedy[..12]));
            assert_eq!(found, expected, "{distribution}");
        };
        let of_0_4 = r#""Found":"the container engine of a is unavailable: no socket""#;
        check(MissingEngine::Install, "debian 13", of_0_4, Ok(true));
        let absent = r#""Found":"other words","EngineUnavailable":true"#;
        check(MissingEngine::Install, "ubuntu 24.04", absent, Ok(true));
        check(MissingEngine::Install, "amzn 2023", absent, Ok(true));
        check(
            MissingEngine::Install,
            "amzn 2",
            absent,
            Err("install Dock"),
        );
        check(
            MissingEngine::Refuse,
            "debian 13",
            absent,
            Err("pass --docke"),
        );
        check(MissingEngine::Refuse, "arch", absent, Err("as doctor sa"));
        let old = r#""Found":"Docker 19.03 is too old""#;
        check(
            MissingEngine::Install,
            "debian 13",
            old,
            Err("as doctor sa"),
        );
    }

    #[test]
    fn a_doctor_that_fails_is_a_problem() {
        let problems = problems("Error: invalid SWARMLET_TASK_PORTS\n\n");
        assert!(
            problems[0].reason.contains("invalid SWARMLET_TASK_PORTS"),
            "{problems:?}"
        );
    }
}
