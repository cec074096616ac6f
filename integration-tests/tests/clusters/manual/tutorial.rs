//! The tutorial from its first command to its last, and the stacks of `docs/examples`.

use std::fs;

use anyhow::{Context, Result};
use swarmlet_integration_tests::Image;

use super::reader::Reader;
use super::{ROOT, example};
use crate::{
    cluster::Cluster,
    postgres_ha::database::{DEBIAN, tag_base_image},
};

const TUTORIAL: &str = include_str!("../../../../docs/tutorial.md");
const EXAMPLES: &str = include_str!("../../../../docs/examples/README.md");

const UP: &str = "```sh\nswarmlet up ubuntu@10.0.0.1 ubuntu@10.0.0.2 ubuntu@10.0.0.3\n```";

/// Images of Docker Hub, as Dockerfiles for Debian's packages. `pip` has nothing to do, because the library is there.
const STAND_INS: [(&str, &str); 3] = [
    (
        "python:3.13-slim",
        "FROM python\nRUN echo '#!/bin/sh' >/usr/bin/pip && busybox chmod +x /usr/bin/pip",
    ),
    (
        "postgres:17",
        "FROM programs\nCOPY start-postgres /\nENV PGDATA=/var/lib/postgresql/data\nSTOPSIGNAL SIGINT\nCMD [\"/start-postgres\"]",
    ),
    (
        "nginx:1.29",
        "FROM programs\nCOPY nginx.conf /\nCMD [\"nginx\", \"-c\", \"/nginx.conf\"]",
    ),
];

const NGINX: &str = "daemon off; user root; pid /tmp/nginx.pid; error_log stderr; events {}
http { access_log off; server { listen 80; root /usr/share/nginx/html; } }";

#[test]
fn the_tutorial_works() -> Result<()> {
    let cluster = hosts_with_images()?;
    let mut reader = Reader::new(&cluster)?;
    reader.enter("shop", None)?;
    for section in TUTORIAL
        .split("\n## ")
        .filter(|section| section.contains("\n```"))
    {
        let heading = section.lines().next().unwrap_or_default();
        if heading.ends_with("Lose a host") {
            // Any host may have got the volume, but the page names the third.
            let line = "swarmlet volume ls | grep -q host3 || swarmlet volume move shop_data host3";
            reader.type_in(line)?.success()?;
        }
        reader.follow(&example::steps(section)).context(heading)?;
    }
    reader.remove()
}

#[test]
fn the_example_stacks_work() -> Result<()> {
    let cluster = hosts_with_images()?;
    cluster.hosts[0].import(&Image::debian_with_patroni(DEBIAN)?)?;
    tag_base_image(&cluster.hosts[0], DEBIAN)?;
    let mut reader = Reader::new(&cluster)?;
    reader.follow(&example::steps(&format!("\n{UP}")))?;
    let mut deployed = Vec::new();
    for section in EXAMPLES.split("\n## ").skip(1) {
        let name = section.lines().next().unwrap_or_default();
        reader.enter(name, Some(&format!("docs/examples/{name}")))?;
        reader.follow(&example::steps(section)).context(name)?;
        deployed.push(name);
    }
    for entry in fs::read_dir(format!("{ROOT}/docs/examples"))? {
        let path = entry?.path();
        let is_deployed = deployed.iter().any(|name| path.ends_with(name));
        assert!(is_deployed || path.is_file(), "{path:?} has no section");
    }
    reader.type_in("swarmlet down --yes")?.success()?;
    reader.remove()
}

fn hosts_with_images() -> Result<Cluster> {
    let cluster = Cluster::with_programs()?;
    // A small base, because the cluster stores all layers of a built image.
    cluster.hosts[0].import(&Image::python()?)?;
    let context = cluster.hosts.directory().join("stand-ins");
    fs::create_dir_all(&context)?;
    let entrypoint =
        format!("{ROOT}/integration-tests/tests/clusters/recovery/image/start-postgres");
    fs::copy(entrypoint, context.join("start-postgres"))?;
    fs::write(context.join("nginx.conf"), NGINX)?;
    for (name, dockerfile) in STAND_INS {
        fs::write(context.join("Dockerfile"), dockerfile)?;
        // The engine of the first host stands for that of the reader's computer.
        let engines = if name.starts_with("python") { 1 } else { 3 };
        for host in cluster.hosts.iter().take(engines) {
            host.docker(&["build", "--tag", name, &context.to_string_lossy()])?
                .success()?;
        }
    }
    Ok(cluster)
}
