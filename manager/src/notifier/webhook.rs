//! The JSON of a notification, and its request. No error of this module contains any part of the URL: some services
//! have the secret in the host name, and many repeat the path in their error pages.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::{Request, Response, Uri};
use serde_json::{Value, json};
use swarmlet_core::model::{Content, Incident, printable};
use swarmlet_core::notifications::{MAX_LISTED, Message};
use swarmlet_http_client::HttpClient;

/// A follower that forwards a test waits 10 s for the leader, which also records the result.
const DEADLINE: Duration = Duration::from_secs(7);

/// Signed URLs have a few hundred bytes.
const MAX_URL_BYTES: usize = 2048;

/// Checks the URL of a receiver.
pub(super) fn parse(url: &[u8]) -> Result<Uri, String> {
    let invalid = |expected: &str| format!("invalid URL for --notify: expected {expected}");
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
    let listed = || message.incidents.iter().take(MAX_LISTED);
    let line = |incident: &Incident| match incident.untold {
        0 | 1 => incident.text.clone(),
        count => format!("{} ({count} times, last at {})", incident.text, incident.at),
    };
    let mut lines: Vec<String> = listed().map(line).collect();
    let omitted = message.incidents.len() - lines.len();
    if omitted > 0 {
        lines.push(format!(
            "and {omitted} more: run `swarmlet doctor` and `swarmlet service ls`"
        ));
    }
    if message.lost > 0 {
        lines.push(format!(
            "earlier failures that could not be delivered: {}",
            message.lost
        ));
    }
    let incident = |it: &Incident| json!({"kind": it.kind, "subject": it.subject, "message": it.text, "time": it.at, "count": it.untold});
    let mut body = envelope(cluster, &lines, listed().map(incident).collect());
    body["omitted"] = json!(omitted);
    body["lost"] = json!(message.lost);
    body
}

/// The body of a test message.
pub(super) fn test_body(cluster: &str) -> Value {
    let line = "this is a test; failures will be reported here".to_owned();
    envelope(cluster, &[line], Vec::new())
}

/// Slack reads `text`. It takes `<…>` for links and mentions even without its other markup, and expects entities.
fn envelope(cluster: &str, lines: &[String], incidents: Vec<Value>) -> Value {
    let header = format!("swarmlet cluster {cluster}:");
    let lines: Vec<_> = [&header]
        .into_iter()
        .chain(lines)
        .map(|line| printable(line))
        .collect();
    let text = lines.join("\n").replace('&', "&amp;");
    json!({
        "text": text.replace('<', "&lt;").replace('>', "&gt;"),
        "mrkdwn": false,
        "unfurl_links": false,
        "unfurl_media": false,
        "cluster": cluster,
        "incidents": incidents,
        "omitted": 0,
        "lost": 0,
    })
}

/// Posts a body once. Redirects are not followed.
pub(super) async fn post(url: &Content, body: Value) -> Result<(), String> {
    let url = parse(&url.0)?;
    let request = Request::post(&url)
        .header(CONTENT_TYPE, "application/json")
        .header(USER_AGENT, concat!("swarmlet/", env!("CARGO_PKG_VERSION")))
        .body(Bytes::from(body.to_string()))
        .map_err(|_| "cannot build the request".to_owned())?;
    match HttpClient::default().send(request, DEADLINE).await {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(refusal(&url, &response)),
        Err(error) => Err(unreachable(&url, error.reason())),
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
        true => format!("the receiver answered HTTP {} ({code})", response.status()),
        false => format!("the receiver answered HTTP {}", response.status()),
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
            parse(url.as_bytes()).unwrap();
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
            let error = parse(url.as_bytes()).unwrap_err();
            assert!(
                error.starts_with("invalid URL") && !error.contains("s3cret"),
                "{url}: {error}"
            );
        }
    }

    #[test]
    fn errors_contain_no_part_of_the_url() {
        let url = parse(b"https://S3cret.example.com/top_secret").unwrap();
        let answer = |body: &'static str| {
            let response = Response::builder().status(404).body(Bytes::from(body));
            refusal(&url, &response.unwrap())
        };
        let plain = "the receiver answered HTTP 404 Not Found";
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
    fn text_of_users_is_no_markup_and_the_list_is_bounded() {
        let text = "<!channel> *a* & <http://b|c>\nnode d is down";
        let incident = Incident {
            text: text.to_owned(),
            untold: 1,
            ..Incident::default()
        };
        let incidents = vec![incident; MAX_LISTED + 3];
        let body = body("prod", &Message { incidents, lost: 2 });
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
