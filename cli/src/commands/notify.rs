//! `cluster update --notify`, `--notify-ping` and `--notify-test`. No output contains the URL.

use std::io::{Read, stdin};

use anyhow::{Context, Result};
use swarmlet_proto::v1;

use crate::client::{Client, call, repeat};
use crate::output::print;

/// More than the managers accept.
const MAX_INPUT_BYTES: u64 = 8192;

/// Sets the URL, or turns notifications off.
///
/// # Errors
/// An error for the user.
pub(super) async fn set(given: &str, client: &Client) -> Result<()> {
    let request = request(given)?;
    let status =
        repeat(async || call(client.notifications().set_notify_url(request.clone())).await).await?;
    Ok(print(match status.is_on {
        true => "Notifications are on.\n",
        false => "Notifications are off.\n",
    })?)
}

/// Sets the URL of pings, or turns them off.
///
/// # Errors
/// The URL is invalid, or its receiver does not accept a ping.
pub(super) async fn set_ping(given: &str, client: &Client) -> Result<()> {
    let request = request(given)?;
    repeat(async || call(client.notifications().set_ping_url(request.clone())).await).await?;
    Ok(print(match request.url {
        Some(_) => "The receiver accepted a ping. The leader sends one every minute.\n",
        None => "Pings are off.\n",
    })?)
}

/// Lets the leader post a test message.
///
/// # Errors
/// The receiver did not accept it.
pub(super) async fn test(client: &Client) -> Result<()> {
    call(client.notifications().test_notifier(v1::NotifierRequest {})).await?;
    Ok(print("The receiver accepted the test message.\n")?)
}

fn request(given: &str) -> Result<v1::SetNotifyUrlRequest> {
    let url = match given {
        "none" => None,
        "-" => {
            let mut text = String::new();
            let read = stdin().take(MAX_INPUT_BYTES).read_to_string(&mut text);
            read.context("cannot read the URL from standard input")?;
            Some(text.trim().to_owned())
        }
        url => Some(url.to_owned()),
    };
    let url = url.map(|url| v1::FileContent {
        data: url.into_bytes(),
    });
    Ok(v1::SetNotifyUrlRequest { url })
}
