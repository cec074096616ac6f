//! The JSON of a notification, and its request. No error of this module contains any part of the URL: some services
//! have the secret in the host name, and many repeat the path in their error pages.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::{Method, Request, Response, Uri};
use serde_json::{Value, json};
use swarmlet_core::findings::{is_outage_kind, is_urgent_kind};
use swarmlet_core::model::{Content, Incident, cut, printable};
use swarmlet_core::notifications::{MAX_LISTED, Message};
use swarmlet_http_client::HttpClient;

/// A follower that forwards a test waits 10 s for the leader, which also records the result.
const DEADLINE: Duration = Duration::from_secs(7);

/// Signed URLs have a few hundred bytes.
const MAX_URL_BYTES: usize = 2048;

/// Discord refuses a text of more than 2,000 characters. The rest is for the header and the counts.
const MAX_LINES_BYTES: usize = 1650;

/// Some versions of ntfy refuse JSON of 16 KiB or more. The rest is for the text.
const MAX_LISTS_BYTES: usize = 12_000;

/// The end of the path of a workflow of Microsoft Teams. It accepts any JSON, but shows only cards.
const WORKFLOW: &str = "/triggers/manual/paths/invoke";

/// Checks the URL of a receiver.
pub(super) fn parse(flag: &str, url: &[u8]) -> Result<Uri, String> {
    let invalid = |expected: &str| format!("invalid URL for {flag}: expected {expected}");
    if url.len() > MAX_URL_BYTES {
        return Err(invalid(&format!("at most {MAX_URL_BYTES} bytes")));
    }
    let usual = || invalid("https://HOST/PATH, http://HOST/PATH or `none`");
    let parsed = Uri::try_from(url).map_err(|_| usual())?;
    let (Some("http" | "https"), Some(authority)) = (parsed.scheme_str(), parsed.authority())
    else {
        return Err(usual());
    };
    if authority.as_str().contains('@') {
        return Err(invalid(
            "no user name or password; put a token into the path or the query",
        ));
    }
    if authority.host().is_empty() || !url.is_ascii() {
        return Err(usual());
    }
    if authority.as_str() != authority.host() && authority.port_u16().unwrap_or(0) == 0 {
        return Err(invalid("a port from 1 to 65535"));
    }
    Ok(parsed)
}

/// The body of a message about incidents.
pub(super) fn body(cluster: &str, message: &Message) -> Value {
    let (mut failed, resolved) = (message.incidents.clone(), &message.resolved);
    failed.sort_by_key(|incident| {
        (
            !is_outage_kind(&incident.kind),
            !is_urgent_kind(&incident.kind),
        )
    });
    let line = |incident: &Incident| match incident.untold {
        0 | 1 => incident.text.clone(),
        count => format!("{} ({count} times, last at {})", incident.text, incident.at),
    };
    let ends = resolved.iter().map(|it| format!("resolved: {}", it.text));
    let lines = failed.iter().map(line).chain(ends);
    let lines = lines.map(|line| cut(escaped(&line), MAX_LINES_BYTES - 1));
    let mut lines = fitting(lines, MAX_LINES_BYTES);
    let all = failed.len() + resolved.len();
    if all > lines.len() {
        lines.push(format!(
            "and {} more: run `swarmlet doctor` and `swarmlet service ls`",
            all - lines.len()
        ));
    }
    if message.lost > 0 {
        lines.push(format!(
            "earlier failures that could not be delivered: {}",
            message.lost
        ));
    }
    let incident = |incident: &Incident| {
        let Incident {
            kind,
            subject,
            text,
            at,
            untold,
            ..
        } = incident;
        let mut listed =
            json!({"kind": kind, "subject": subject, "message": text, "time": at, "count": untold});
        if is_outage_kind(kind) {
            listed["outage"] = json!(true);
        }
        listed
    };
    let mut listed = fitting(failed.iter().chain(resolved).map(incident), MAX_LISTS_BYTES);
    let mut body = envelope(cluster, &lines);
    body["omitted"] = json!(all - listed.len());
    body["resolved"] = json!(listed.split_off(failed.len().min(listed.len())));
    body["incidents"] = json!(listed);
    body["lost"] = json!(message.lost);
    body
}

/// The body of a test message.
pub(super) fn test_body(cluster: &str) -> Value {
    let line = "this is a test; failures will be reported here".to_owned();
    envelope(cluster, &[line])
}

/// The first items that fit into `bytes`, with a separator after each.
fn fitting<T: ToString>(items: impl Iterator<Item = T>, bytes: usize) -> Vec<T> {
    let mut used = 0;
    let fits = |item: &T| {
        used += item.to_string().len() + 1;
        used <= bytes
    };
    items.take(MAX_LISTED).take_while(fits).collect()
}

/// Slack takes `<…>` for links and mentions even without its other markup, and expects entities.
fn escaped(line: &str) -> String {
    let line = printable(line).replace('&', "&amp;");
    line.replace('<', "&lt;").replace('>', "&gt;")
}

/// Chat services read `text`.
fn envelope(cluster: &str, lines: &[String]) -> Value {
    json!({
        "text": format!("swarmlet cluster {}:\n{}", escaped(cluster), lines.join("\n")),
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
        "cluster": cluster,
        "incidents": [],
        "resolved": [],
        "omitted": 0,
        "lost": 0,
    })
}

/// Posts a body once.
pub(super) async fn post(url: &Content, mut body: Value) -> Result<(), String> {
    let url = parse("--notify", &url.0)?;
    if url.path().ends_with(WORKFLOW) {
        let lines = body["text"].as_str().unwrap_or_default().lines();
        let blocks = lines.map(|line| json!({"type": "TextBlock", "text": line, "wrap": true}));
        let card =
            json!({"type": "AdaptiveCard", "version": "1.2", "body": Vec::from_iter(blocks)});
        body["type"] = json!("message");
        body["attachments"] =
            json!([{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}]);
    }
    send(&HttpClient::default(), &url, Some(body)).await
}

/// Sends a ping once. Some versions of Uptime Kuma accept only GET.
pub(super) async fn ping(client: &HttpClient, url: &Content) -> Result<(), String> {
    send(client, &parse("--notify-ping", &url.0)?, None).await
}

/// Redirects are not followed.
async fn send(client: &HttpClient, url: &Uri, body: Option<Value>) -> Result<(), String> {
    let agent = concat!("swarmlet/", env!("CARGO_PKG_VERSION"));
    let request = Request::get(url).header(USER_AGENT, agent);
    let request = match body {
        Some(body) => request
            .method(Method::POST)
            .header(CONTENT_TYPE, "application/json")
            .body(Bytes::from(body.to_string())),
        None => request.body(Bytes::new()),
    };
    let request = request.map_err(|_| "cannot build the request".to_owned())?;
    match client.send(request, DEADLINE).await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(refusal(url, &response)),
        Err(error) => Err(unreachable(url, error.reason())),
    }
}

/// Only an answer such as Slack's `channel_is_archived` is shown.
fn refusal(url: &Uri, response: &Response<Bytes>) -> String {
    let code = String::from_utf8_lossy(response.body());
    let is_code = code.len() <= 60
        && code.contains('_')
        && code
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        && !url.to_string().contains(&*code);
    match is_code {
        true => format!(
            "the receiver responded with HTTP {} ({code})",
            response.status()
        ),
        false => format!("the receiver responded with HTTP {}", response.status()),
    }
}

/// Errors of DNS and of certificates name the host.
fn unreachable(url: &Uri, reason: &str) -> String {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']', '.']);
    let names_host = reason
        .to_ascii_lowercase()
        .contains(&host.to_ascii_lowercase());
    let reason = match names_host {
        true if reason.contains("certificate") => "its certificate is not valid for its name",
        true => "its name cannot be used",
        false => reason,
    };
    format!("cannot reach the receiver: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_urls_are_refused_and_not_repeated() {
        for url in [
            "https://hooks.example.com/a?b=c",
            "http://[::1]:8080",
            "http://a",
        ] {
            parse("--notify", url.as_bytes()).unwrap();
        }
        let long = format!("https://a/{}", "s3cret".repeat(400));
        for url in [
            "",
            "s3cret",
            "ftp://a/s3cret",
            "https:///s3cret",
            "https://:1/s3cret",
            "https://me:s3cret@a/",
            "https://a:99999/s3cret",
            "https://a:0/s3cret",
            "https://a/s3cret b",
            "https://a/s3cret\n",
            &long,
        ] {
            let error = parse("--notify", url.as_bytes()).unwrap_err();
            assert!(
                error.starts_with("invalid URL") && !error.contains("s3cret"),
                "{url}: {error}"
            );
        }
    }

    #[test]
    fn errors_contain_no_part_of_the_url() {
        let url = parse("--notify", b"https://S3cret.example.com/top_secret").unwrap();
        let answer = |body: &'static str| {
            let response = Response::builder().status(404).body(Bytes::from(body));
            refusal(&url, &response.unwrap())
        };
        let plain = "the receiver responded with HTTP 404 Not Found";
        assert_eq!(answer("no_service"), format!("{plain} (no_service)"));
        assert_eq!(answer("Cannot POST /top_secret"), plain);
        assert_eq!(answer("top_secret"), plain);
        let error = unreachable(
            &url,
            "certificate not valid for name \"s3cret.example.com\"",
        );
        assert!(error.ends_with("is not valid for its name"), "{error}");
    }

    #[test]
    fn the_longest_messages_fit_discord_and_ntfy() {
        for letter in ["a", "&", "\"", "\u{1}"] {
            let incident = Incident {
                text: letter.repeat(500),
                subject: "s".repeat(255),
                untold: 9,
                ..Incident::default()
            };
            let (incidents, resolved) = (vec![incident.clone(); 2], vec![incident; 200]);
            let body = body(
                &"c".repeat(128),
                &Message {
                    incidents,
                    resolved,
                    lost: u32::MAX,
                },
            );
            let text = body["text"].as_str().unwrap();
            assert!((1000..=2000).contains(&text.len()), "{text}");
            assert!(body.to_string().len() < 16384);
            let count = |list: &str| body[list].as_array().unwrap().len();
            assert_eq!(count("incidents"), 2);
            assert_eq!(body["omitted"], 200 - count("resolved"));
        }
    }

    #[test]
    fn text_of_users_is_no_markup_and_the_list_is_bounded() {
        let text = "<!channel> *a* & <http://b|c>\nnode d is down";
        let incident = Incident {
            text: text.to_owned(),
            untold: 1,
            ..Incident::default()
        };
        let incidents = vec![incident; MAX_LISTED + 3];
        let body = body(
            "prod",
            &Message {
                incidents,
                resolved: Vec::new(),
                lost: 2,
            },
        );
        let lines: Vec<&str> = body["text"].as_str().unwrap().lines().collect();
        assert_eq!(
            lines[1],
            r"&lt;!channel&gt; *a* &amp; &lt;http://b|c&gt;\nnode d is down"
        );
        assert_eq!(lines.len(), MAX_LISTED + 3);
        assert!(lines[MAX_LISTED + 1].starts_with("and 3 more"));
        assert_eq!(body["mrkdwn"], false);
        assert_eq!(body["incidents"][0]["message"], text);
    }
}
