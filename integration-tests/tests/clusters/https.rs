//! HTTPS as a user sets it up: ports 443 and 80, a Compose file, and curl. The authority is Pebble, the test server of
//! Let's Encrypt.

mod bypass;

use std::path::Path;
use std::{fs, thread};

use anyhow::{Result, ensure};
use serde_json::json;
use swarmlet_integration_tests::{Host, Image, wait_until};

use crate::cluster::{Cluster, SOON};

const NAME: &str = "shop.example.com";

/// Like most frameworks, this application redirects to HTTPS unless a proxy says that the client has used it.
const FILE: &str = r#"
services:
  web:
    image: servers
    command: ["nginx", "-c", "/etc/site.conf"]
    tmpfs: ["/run", "/var/lib/nginx"]
    configs: [{source: server, target: /etc/site.conf}]
    ports: [{published: 443, target: 8080, x-tls: shop.example.com}, "8080:8080"]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
configs:
  server:
    content: |
      daemon off; user root; error_log stderr; events {}
      http { access_log off; server {
        listen 8080;
        if ($$http_x_forwarded_proto != https) { return 301 https://$$host$$request_uri; }
        return 200 "$$http_x_forwarded_host for $$http_x_forwarded_for\n";
      } }
"#;

#[test]
fn an_application_is_updated_and_its_certificate_renewed_without_a_failed_request() -> Result<()> {
    let cluster = Cluster::with_image(&Image::servers()?)?;
    cluster.make_swarm(1)?;
    let directory = cluster.hosts[0].namespace().directory().join("https");
    fs::create_dir_all(&directory)?;
    let authority = start_authority(&cluster, &directory)?;
    cluster.swarmlet(&authority.choice())?;
    let root = &authority.root;
    let file = directory.join("compose.yaml").display().to_string();
    fs::write(&file, FILE)?;
    let deployed = cluster.hosts[0].swarmlet(&["stack", "deploy", "-c", &file, "shop"])?;
    ensure!(
        deployed
            .stderr
            .contains("responds at https://shop.example.com"),
        "{deployed:?}"
    );

    let curl = |host: &Host, words: &str| {
        let line = format!(
            "-sS --fail --fail-early --max-time 10 --cacert {root} --connect-to ::{}: {words}",
            host.address()
        );
        let words: Vec<_> = line.split(' ').collect();
        cluster.hosts.client().run("curl", &words)?.success()
    };
    for host in cluster.hosts.iter() {
        // The balancer redirects on port 80, and the application itself on port 8080.
        for port in [80, 8080] {
            let words = format!(
                "-L --max-redirs 1 -H X-Forwarded-For:forged -w %{{url_effective}} http://{NAME}:{port}/a?b"
            );
            let page = wait_until(SOON, "a page", || curl(host, &words).map(Some))?;
            ensure!(
                page.starts_with(&format!("{NAME} for ")) && !page.contains("forged"),
                "{page}"
            );
            ensure!(page.ends_with(&format!("https://{NAME}/a?b")), "{page}");
        }
    }

    let first = served_certificate(&cluster, &cluster.hosts[0], root)?;
    thread::scope(|scope| {
        let changes = scope.spawn(|| {
            cluster.swarmlet(&["service", "update", "--force", "shop_web"])?;
            cluster.swarmlet(&["certificate", "renew", NAME])?;
            cluster.swarmlet(&["lb", "restart"])
        });
        // Each call keeps one connection. Requests with a body are those that no proxy may repeat.
        let versions = ["--http2", "--http1.1"].into_iter().cycle().take(1000);
        for version in versions.take_while(|_| !changes.is_finished()) {
            let pages = curl(
                &cluster.hosts[0],
                &format!("{version} -d order https://{NAME}/[1-200]"),
            )?;
            ensure!(pages.lines().count() == 200, "{pages}");
        }
        changes.join().unwrap().map(drop)
    })?;
    for host in cluster.hosts.iter() {
        wait_until(SOON, "the renewed certificate", || {
            Ok((served_certificate(&cluster, host, root)? != first).then_some(()))
        })?;
    }
    Ok(())
}

/// The serial number of the valid certificate that a host presents.
fn served_certificate(cluster: &Cluster, host: &Host, root: &str) -> Result<String> {
    let script = format!(
        "set -o pipefail; openssl s_client -connect {}:443 -servername {NAME} -CAfile {root} -verify_hostname {NAME} \
         -verify_return_error </dev/null | openssl x509 -noout -serial",
        host.address()
    );
    cluster
        .hosts
        .client()
        .run("bash", &["-c", &script])?
        .success()
}

/// A running Pebble.
pub(crate) struct Authority {
    /// The file with the root of the certificates that it issues.
    pub(crate) root: String,
    /// The file with the certificate of its own server.
    certificate: String,
    url: String,
}

impl Authority {
    /// The arguments that make a cluster use this authority.
    pub(crate) fn choice(&self) -> [&str; 5] {
        [
            "certificate",
            "authority",
            "--roots",
            &self.certificate,
            &self.url,
        ]
    }
}

/// Starts Pebble on the first host, with a name server that leads every name to the last host.
pub(crate) fn start_authority(cluster: &Cluster, directory: &Path) -> Result<Authority> {
    let host = &cluster.hosts[0];
    // Any manager may be the leader, which places the orders.
    let ip = host.address();
    let [certificate, key, settings, root] = ["server.pem", "key.pem", "pebble.json", "root.pem"]
        .map(|name| directory.join(name).display().to_string());
    let openssl = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout {key} \
         -out {certificate} -addext subjectAltName=IP:127.0.0.1,IP:{ip} -addext basicConstraints=CA:FALSE"
    );
    host.run("sh", &["-c", &openssl])?.success()?;
    let pebble = json!({
        "listenAddress": format!("{ip}:14000"), "managementListenAddress": "127.0.0.1:15000",
        "certificate": certificate, "privateKey": key, "httpPort": 80, "tlsPort": 443,
    });
    fs::write(&settings, json!({"pebble": pebble}).to_string())?;
    let address = format!("-defaultIPv4={}", cluster.hosts[2].address());
    let only_names = [
        &address,
        "-defaultIPv6=",
        "-http01=",
        "-https01=",
        "-tlsalpn01=",
    ];
    host.spawn("names", "pebble-challtestsrv", &only_names)?;
    // Like Let's Encrypt, Pebble takes some seconds to validate a name.
    let words = [
        "PEBBLE_VA_SLEEPTIME=5",
        "pebble",
        "-strict",
        "-config",
        &settings,
        "-dnsserver=127.0.0.1:8053",
    ];
    host.spawn("pebble", "env", &words)?;
    wait_until(SOON, "the authority", || {
        let words = [
            "-fsS",
            "--cacert",
            &certificate,
            "-o",
            &root,
            "https://127.0.0.1:15000/roots/0",
        ];
        host.run("curl", &words)?.success().map(Some)
    })?;
    let url = format!("https://{ip}:14000/dir");
    Ok(Authority {
        root,
        certificate,
        url,
    })
}
