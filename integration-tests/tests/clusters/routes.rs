//! Routes by name and path with real peers: curl, nginx, and the WebSocket and gRPC libraries of Python.

use std::path::Path;
use std::{fs, thread};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, wait_until};

use crate::cluster::{Cluster, SOON, check_refused, json_lines, text};

const INSTALLED: &str = "/var/cache/swarmlet-tests/routes/installed";
const PYTHON: &str = "/var/cache/swarmlet-tests/routes/bin/python";

/// The name `shop.test` has three services with TLS. `plain.test` shares port 80 with its redirect.
const FILE: &str = r#"
x-nginx: &nginx
  image: programs
  command: ["nginx", "-c", "/etc/site.conf"]
  tmpfs: ["/run", "/var/lib/nginx"]
  deploy: {replicas: 2, update_config: {monitor: 1s}}
services:
  web:
    <<: *nginx
    configs: [{source: web, target: /etc/site.conf}]
    ports:
      - {published: 443, target: 8080, x-tls: &tls {names: shop.test, cert: site}}
      - {published: 80, target: 8080, x-host: plain.test, x-trust-proxy: 0.0.0.0/0}
  api:
    <<: *nginx
    configs: [{source: api, target: /etc/site.conf}]
    ports:
      - {published: 443, target: 8080, x-tls: *tls, x-path: /api}
      - {published: 443, target: 8080, x-tls: *tls, x-path: /old, x-strip-path: true}
  peers:
    image: programs
    command: ["/var/cache/swarmlet-tests/routes/bin/python", "/peers.py", "serve"]
    volumes: ["/var/cache/swarmlet-tests/routes:/var/cache/swarmlet-tests/routes:ro"]
    configs: [{source: peers, target: /peers.py}]
    ports:
      - {published: 443, target: 9000, x-tls: {names: grpc.test, cert: site}}
      - {published: 80, target: 9000, x-host: grpc.test}
      - {published: 443, target: 9001, x-tls: *tls, x-path: /chat}
      - {published: 80, target: 9001, x-host: plain.test, x-path: /chat}
configs:
  web: {file: ./web.conf}
  api: {file: ./api.conf}
  peers: {file: ./peers.py}
secrets:
  site: {file: ./site.pem}
"#;

/// A client outside of the cluster that reaches every name at one host.
struct Client<'a> {
    cluster: &'a Cluster,
    host: &'a Host,
    directory: &'a Path,
}

#[test]
fn real_peers_pass_through_routes_by_name_and_path() -> Result<()> {
    ensure!(
        Path::new(INSTALLED).exists(),
        "grpcio and websockets are missing: run integration-tests/install-prerequisites long"
    );
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let directory = cluster.hosts[0].namespace().directory().join("routes");
    write_files(&cluster.hosts[0], &directory)?;
    let file = directory.join("compose.yaml").display().to_string();
    cluster.swarmlet(&["stack", "deploy", "-c", &file, "shop"])?;

    let listed = json_lines(&cluster.swarmlet(&["route", "ls", "--format", "json"])?)?;
    let of_api = listed.iter().filter(|it| text(it, "Service") == "shop_api");
    let paths: Vec<String> = of_api.map(|it| text(it, "Path")).collect();
    ensure!(listed.len() == 8 && paths == ["/api", "/old"], "{listed:?}");
    for (port, expected) in [
        (
            "80:80,host=plain.test,path=/chat/",
            "already published by service shop_peers",
        ),
        ("80:80", "to share it, publish it in both services"),
    ] {
        let rival = format!("service create --name rival --no-resolve-image -p {port} programs");
        let refused = cluster.hosts[0].swarmlet(&rival.split(' ').collect::<Vec<_>>())?;
        check_refused(&refused, 1, expected);
    }

    let client = |host| Client {
        cluster: &cluster,
        host,
        directory: &directory,
    };
    for host in cluster.hosts.iter() {
        let client = client(host);
        client.check_pages()?;
        client.check_websockets()?;
        client.check_grpc()?;
    }

    let client = client(&cluster.hosts[0]);
    thread::scope(|scope| {
        let update =
            scope.spawn(|| cluster.swarmlet(&["service", "update", "--force", "shop_api"]));
        // Each call has one connection for both services. No proxy may repeat a request with a body.
        let versions = ["--http2", "--http1.1"].into_iter().cycle().take(1000);
        for version in versions.take_while(|_| !update.is_finished()) {
            let urls = "https://shop.test/[1-100]/../{api,x} https://shop.test/old/[1-20]";
            let pages = client.curl(&format!("{version} --path-as-is -d order {urls}"))?;
            let count = |start: &str| pages.lines().filter(|it| it.starts_with(start)).count();
            ensure!((count("api "), count("web ")) == (120, 100), "{pages}");
        }
        update.join().unwrap().map(drop)
    })?;
    let metrics = client.curl("http://shop.test:2378/metrics")?;
    let counted = "service=\"shop_api\",name=\"shop.test\",path=\"/old\",class=\"2xx\"} ";
    let count = metrics.lines().find_map(|line| line.split_once(counted));
    ensure!(count.is_some_and(|(_, count)| count != "0"), "{metrics}");
    Ok(())
}

fn write_files(host: &Host, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    fs::write(directory.join("compose.yaml"), FILE)?;
    fs::write(directory.join("peers.py"), include_str!("routes/peers.py"))?;
    let cookies = "add_header Set-Cookie a=b;\n".repeat(120);
    for name in ["web", "api"] {
        let settings = format!(
            "daemon off; user root; error_log stderr; events {{}}
            http {{ access_log off; server {{ listen 8080; {cookies}
            return 200 \"{name} $request_uri $http_x_forwarded_proto $http_x_forwarded_for\\n\"; }} }}\n"
        );
        fs::write(directory.join(format!("{name}.conf")), settings)?;
    }
    let openssl = "cd \"$0\" && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test \
        -keyout key.pem -out root.pem -addext subjectAltName=DNS:shop.test,DNS:grpc.test \
        -addext basicConstraints=CA:FALSE && cat root.pem key.pem >site.pem";
    let directory = directory.display().to_string();
    host.run("sh", &["-c", openssl, &directory])?.success()?;
    Ok(())
}

impl Client<'_> {
    fn run(&self, program: &str, line: &str) -> Result<String> {
        let words: Vec<&str> = line.split(' ').collect();
        self.cluster.hosts.client().run(program, &words)?.success()
    }

    fn root(&self) -> String {
        self.directory.join("root.pem").display().to_string()
    }

    fn curl(&self, words: &str) -> Result<String> {
        let (root, address) = (self.root(), self.host.address());
        let options = "-sS --fail --fail-early --max-time 10";
        let line = format!("{options} --cacert {root} --connect-to ::{address}: {words}");
        self.run("curl", &line)
    }

    fn check_pages(&self) -> Result<()> {
        let forged = "-H X-Forwarded-For:192.0.2.1 -H X-Forwarded-Proto:https";
        for (words, expected) in [
            ("https://shop.test/apix", "web /apix https "),
            ("https://shop.test/api/a%2Fb", "api /api/a%2Fb https "),
            ("https://shop.test/x/%2e%2e/api", "api /api https "),
            ("https://shop.test/old/a?b", "api /a?b https "),
            ("--http1.1 https://shop.test/?\"a\"", "web /?%22a%22 https "),
            ("-L http://shop.test/api", "api /api https "),
            ("http://plain.test/api", "web /api https 192.0.2.1, "),
        ] {
            let words = format!("--path-as-is {forged} {words}");
            let page = wait_until(SOON, &words, || self.curl(&words).map(Some))?;
            let is_trusted = words.contains("plain.test");
            ensure!(page.starts_with(expected), "{words}: {page}");
            ensure!(page.contains("192.0.2.1") == is_trusted, "{words}: {page}");
        }
        let head = self.curl("--http1.1 --head https://shop.test/")?;
        ensure!(head.matches("Set-Cookie: a=b").count() == 120, "{head}");
        Ok(())
    }

    fn check_websockets(&self) -> Result<()> {
        let script = self.directory.join("peers.py").display().to_string();
        let (root, address) = (self.root(), self.host.address());
        for (url, port) in [("wss://shop.test/chat", 443), ("ws://plain.test/chat", 80)] {
            let line = format!("{script} talk {url} {address} {port} {root}");
            let said = wait_until(SOON, url, || self.run(PYTHON, &line).map(Some))?;
            ensure!(said.trim() == "/chat True True", "{url}: {said}");
        }
        Ok(())
    }

    fn check_grpc(&self) -> Result<()> {
        let script = self.directory.join("peers.py").display().to_string();
        let (root, address) = (self.root(), self.host.address());
        for target in [format!("{address}:443 {root}"), format!("{address}:80")] {
            let line = format!("{script} call grpc.test {target}");
            let said = wait_until(SOON, "a gRPC call", || self.run(PYTHON, &line).map(Some))?;
            ensure!(said == "SERVING\nNOT_FOUND\n", "{target}: {said}");
        }
        Ok(())
    }
}
