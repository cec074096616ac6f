//! The guide on previews, with the commands of its workflow for GitHub. The reader's computer stands in for the runner.

use anyhow::{Context, Result, ensure};

use super::{A_DOCKERFILE, example::Step, reader::Reader, steps_of};
use crate::cluster::Cluster;

const GUIDE: &str = "docs/guides/previews.md";

/// The runner has nothing but what the workflow installs.
const RUNNERS_SSH: &str = r#"printf 'IdentitiesOnly yes\nIdentityFile %s\nUserKnownHostsFile %s\n' \
    ~/.ssh/id_ed25519 ~/.ssh/known_hosts >config"#;

struct Workflow<'a> {
    reader: &'a Reader<'a>,
    text: String,
    engine: String,
}

impl Workflow<'_> {
    /// Runs a line with the variables and secrets of the workflow, and returns both outputs.
    fn run(&self, line: &str) -> Result<String> {
        let hosts = self
            .text
            .split_once("SWARMLET_HOST: ")
            .context("no hosts")?;
        let hosts = hosts
            .1
            .lines()
            .next()
            .unwrap()
            .replace("10.0.0.", "10.99.0.");
        let variables = format!(
            r#"export SWARMLET_HOST={hosts} PR=42 KEY="$(cat deploy-key)" KNOWN_HOSTS="$(cat deploy-hosts)""#
        );
        let script = format!(
            "exec 2>&1; {variables} DOCKER_HOST=unix://{}\n{line}",
            self.engine
        );
        let printed = self.reader.type_in(&script)?.success()?;
        eprintln!("runner$ {line}\n{printed}");
        Ok(printed)
    }

    fn step(&self, name: &str) -> Result<String> {
        let (_, step) = self
            .text
            .split_once(&format!("- name: {name}\n"))
            .context("no such step")?;
        let step = step.split("      - ").next().unwrap();
        let (_, script) = step.split_once("run: ").context("the step runs nothing")?;
        self.run(script.trim_start_matches('|'))
    }

    /// The image of a service, with its digest.
    fn image(&self, service: &str) -> Result<String> {
        let format = "'{{.Spec.TaskTemplate.ContainerSpec.Image}}'";
        self.run(&format!(
            "swarmlet service inspect --format {format} {service}"
        ))
    }
}

#[test]
fn the_workflow_deploys_production_and_previews() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    let reader = Reader::new(&cluster)?;
    let up = "swarmlet up ubuntu@10.99.0.1 ubuntu@10.99.0.2 ubuntu@10.99.0.3";
    reader
        .type_in(&format!("{up}; {A_DOCKERFILE}"))?
        .success()?;
    let mut steps = steps_of(&format!("{GUIDE}#try-a-preview"))?;
    steps.push(steps_of("docs/guides/access.md#add-a-viewer")?.remove(0));
    steps.extend(steps_of(&format!("{GUIDE}#give-the-workflow-a-key"))?);
    reader.follow(&steps)?;

    let Step::Write { text, .. } = steps_of(&format!("{GUIDE}#add-the-workflow"))?.remove(0) else {
        panic!("the section begins with a command");
    };
    let workflow = Workflow {
        reader: &reader,
        text,
        engine: cluster.hosts[0].engine().socket().display().to_string(),
    };
    workflow.step("Install the key")?;
    workflow.run(RUNNERS_SSH)?;
    ensure!(
        workflow
            .step("Deploy production")?
            .contains("responds at http://shop.example.com")
    );
    let production = workflow.image("shop_web")?;

    for change in ["one", "two"] {
        workflow.run(&format!("echo '# {change}' >>compose.yaml"))?;
        let printed = workflow.step("Deploy the preview")?;
        ensure!(printed.contains("responds at http://pr-42.preview.example.com"));
    }
    workflow.run("curl -fsS -H 'Host: pr-42.preview.example.com' http://10.99.0.3/")?;
    // A deployment without a build shows which code has production's tag.
    let printed = workflow.run("SITE=shop.example.com swarmlet stack deploy -p shop --no-build")?;
    ensure!(printed.contains("image shop:prod is not built"));
    ensure!(workflow.image("shop_web")? == production);

    ensure!(
        workflow
            .step("Remove the preview")?
            .contains("Volume   pr-42_data  removed from")
    );
    ensure!(!workflow.step("Remove the preview")?.contains("pr-42_"));
    let lists = "for kind in service network volume image; do swarmlet $kind ls; done";
    ensure!(!workflow.run(lists)?.contains("pr-4"));
    workflow.step("Deploy production")?;
    ensure!(workflow.image("shop_web")? != production);
    reader.remove()
}
