//! Looks at a host before anything changes: its facts, and the findings of `swarmlet doctor`.

use serde::Deserialize;

use super::facts::Facts;
use super::program::{Delivery, Program, delivery};
use crate::remote::{Failure, Session, SshHost};

/// A host that can become or stay a node.
pub(super) struct Inspected<'a> {
    pub(super) host: &'a SshHost,
    pub(super) session: Session,
    pub(super) facts: Facts,
    pub(super) delivery: Delivery,
}

/// A finding of `swarmlet doctor --format json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    level: String,
    subject: String,
    found: String,
    remedy: String,
}

/// Looks at a host. A host that needs a program gets it as a temporary file, which can already run `doctor`.
///
/// # Errors
/// Everything that prevents the host from becoming a node.
pub(super) async fn inspect<'a>(
    host: &'a SshHost,
    programs: &[Program],
) -> Result<Inspected<'a>, Vec<Failure>> {
    let one = |failure| vec![failure];
    let mut session = Session::start(host).map_err(one)?;
    let facts = Facts::parse(&session.done("facts").await.map_err(one)?);
    if facts.is_starting {
        let what = "the swarmlet daemon of the host is starting";
        return Err(one(Failure::new(what, "try again in a moment")));
    }
    let delivery = delivery(&facts, programs).map_err(one)?;
    if let Delivery::Install(number) | Delivery::Upgrade(number) = delivery {
        session.send(&programs[number].bytes).await.map_err(one)?;
    }
    // The problems of a member are those of its whole cluster, such as a lost node that a new one is to replace.
    if facts.member.is_none() {
        let answer = session.run("doctor").await.map_err(one)?;
        let problems = problems(&answer.text);
        if !problems.is_empty() {
            return Err(problems);
        }
    }
    Ok(Inspected {
        host,
        session,
        facts,
        delivery,
    })
}

/// The problems in the output of `doctor`.
fn problems(output: &str) -> Vec<Failure> {
    let findings = output.lines().map(serde_json::from_str::<Finding>);
    let findings: Vec<Finding> = findings.filter_map(Result::ok).collect();
    if findings.is_empty() {
        let what = format!("the program does not run: {}", output.trim());
        return vec![Failure::new(what, "give another program with --binary")];
    }
    let problems = findings.into_iter().filter(|one| one.level == "problem");
    problems
        .map(|one| Failure::new(format!("{}: {}", one.subject, one.found), one.remedy))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::doctor::Finding as Found;

    #[test]
    fn only_problems_prevent_an_installation() {
        let found = [
            Found::ok("user", "root"),
            Found::warning("time service", "none found", "enable one"),
            Found::problem("cluster port", "cannot listen on 0.0.0.0:2377", "stop it"),
        ];
        let lines = found.map(|one| serde_json::to_string(&one).unwrap() + "\n");
        let problems = problems(&lines.concat());
        let expected = Failure::new("cluster port: cannot listen on 0.0.0.0:2377", "stop it");
        assert_eq!(problems, [expected]);
        assert_eq!(super::problems(&lines[..2].concat()), []);
    }

    #[test]
    fn a_program_that_does_not_run_is_a_problem() {
        let problems = problems("sh: 1: /usr/local/bin/swarmlet.up-x: Exec format error\n\n");
        assert!(
            problems[0].reason.contains("Exec format error"),
            "{problems:?}"
        );
    }
}
