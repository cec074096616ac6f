//! The client against the fake of AWS.

use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use swarmlet_aws_fake::{ACCOUNT, FakeAws, Role, Target};
use swarmlet_core::hosts::Order;
use swarmlet_core::model::{AwsSecret, Notice, NoticeKind, Timestamp};
use time::macros::datetime;

use super::*;
use crate::credentials::Source;
use crate::ecr::{Passwords, Registry};

const PURPOSE: Purpose<'_> = Purpose {
    cluster: "prod",
    root: [1; 32],
    csr: b"key",
};

fn start() -> (FakeAws, Client, String) {
    let aws = FakeAws::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let (client, id) = launch(&aws);
    (aws, client, id)
}

fn launch(aws: &FakeAws) -> (Client, String) {
    let id = aws.account().launch(Ipv4Addr::LOCALHOST, 'a');
    (
        Client::new(
            Source::Instance(metadata(aws, &id)),
            None,
            Some(aws.url().to_owned()),
        ),
        id,
    )
}

fn metadata(aws: &FakeAws, id: &str) -> Metadata {
    Metadata::at(&format!("{}/{id}", aws.url()))
}

#[tokio::test]
async fn a_proof_holds_for_one_cluster_and_one_key_even_with_a_wrong_clock() {
    let (aws, joiner, instance) = start();
    let (manager, _) = launch(&aws);
    aws.account().ahead_s = -3600;
    let mut proof = joiner.prove(PURPOSE).await.unwrap();
    let (account, role) = (ACCOUNT.to_owned(), "host".to_owned());
    assert_eq!(
        manager.verify(PURPOSE, &proof).await.unwrap(),
        Caller {
            account,
            role,
            instance
        }
    );
    for other in [
        Purpose {
            cluster: "test",
            ..PURPOSE
        },
        Purpose {
            root: [2; 32],
            ..PURPOSE
        },
        Purpose {
            csr: b"thief",
            ..PURPOSE
        },
    ] {
        assert!(
            manager
                .verify(other, &proof)
                .await
                .unwrap_err()
                .is("SignatureDoesNotMatch"),
            "{other:?}"
        );
    }
    aws.account().ahead_s = 0;
    assert!(
        manager
            .verify(PURPOSE, &proof)
            .await
            .unwrap_err()
            .is("RequestExpired")
    );
    proof.signature.push_str(", SignedHeaders=host");
    assert!(matches!(
        manager.verify(PURPOSE, &proof).await,
        Err(AwsError::Request(_))
    ));
}

#[tokio::test]
async fn passing_failures_are_repeated_and_others_explained() {
    let (aws, client, id) = start();
    aws.account().failures = vec![
        (400, "Throttling"),
        (503, "Unavailable"),
        (403, "ExpiredToken"),
    ];
    assert!(!client.is_terminated(&id).await.unwrap());
    aws.account().token_generation += 1;
    assert!(client.is_terminated("i-forgotten").await.unwrap());
    aws.account().failures = vec![(400, "Throttling"); 5];
    assert!(client.identity().await.unwrap_err().is("Throttling"));
    assert_eq!(aws.account().failures.len(), 1);
    aws.account().denied.insert("ec2:DescribeInstances");
    assert_eq!(
        client.is_terminated(&id).await.unwrap_err().to_string(),
        "the IAM role lacks the permission ec2:DescribeInstances: add it to the role's policy (it's refused)"
    );
}

#[tokio::test]
async fn the_first_cluster_keeps_the_parameter() {
    let (aws, client, _) = start();
    let name: ClusterName = "prod".parse().unwrap();
    let record = |root, port| {
        ClusterRecord::first(
            [root; 32],
            RecordedManager {
                address: (Ipv4Addr::LOCALHOST, port).into(),
                instance: None,
            },
        )
    };
    assert_eq!(client.find_cluster(&name).await.unwrap(), None);
    client.claim_cluster(&name, &record(0xab, 1)).await.unwrap();
    client.claim_cluster(&name, &record(2, 1)).await.unwrap();
    client
        .publish_cluster(&name, &record(2, 1))
        .await
        .unwrap_err();
    client
        .publish_cluster(&name, &record(0xab, 2))
        .await
        .unwrap();
    aws.account().early_reads = 1;
    client
        .publish_cluster(&name, &record(2, 1))
        .await
        .unwrap_err();
    let found = client.find_cluster(&name).await.unwrap().unwrap();
    assert_eq!(
        (found.root().unwrap(), found),
        ([0xab; 32], record(0xab, 2))
    );

    for value in aws.account().parameters.values_mut() {
        *value = value.replace("\"incarnation\":0", "\"incarnation\":1");
    }
    client
        .publish_cluster(&name, &record(0xab, 3))
        .await
        .unwrap_err();
}

#[tokio::test]
async fn all_blocks_of_the_vpc_are_read() {
    let (aws, _, id) = start();
    let blocks = ["10.99.0.0/16", "100.64.0.0/16"].map(|block| block.parse().unwrap());
    assert_eq!(metadata(&aws, &id).vpc_blocks().await.unwrap(), blocks);
}

#[tokio::test]
async fn the_most_serious_notice_in_force_counts() {
    use NoticeKind::{Reboot, Risk, Stop, Termination};
    let (aws, _, id) = start();
    let metadata = metadata(&aws, &id);
    let check = async |path, text: &str, expected| {
        aws.account()
            .instance(&id)
            .metadata
            .insert(path, text.to_owned());
        let notice = metadata
            .notice(datetime!(2027-01-05 09:00 UTC))
            .await
            .unwrap();
        assert_eq!(
            notice.as_ref().map(|notice| notice.kind),
            expected,
            "{text}"
        );
        notice
    };
    let (rebalance, scheduled) = (
        "events/recommendations/rebalance",
        "events/maintenance/scheduled",
    );
    let event = |code, time, state| {
        format!(
            r#"[{{"Code": "{code}", "NotBefore": "5 Jan 2027 {time}:00 GMT", "State": "{state}"}}]"#
        )
    };
    check(rebalance, r#"{"noticeTime": "2027-01-05T08:30:00Z"}"#, None).await;
    check(scheduled, &event("system-reboot", "09:11", "active"), None).await;
    check(
        scheduled,
        &event("system-reboot", "08:00", "completed"),
        None,
    )
    .await;
    check(
        rebalance,
        r#"{"noticeTime": "2027-01-05T08:31:00Z"}"#,
        Some(Risk),
    )
    .await;
    check(
        scheduled,
        &event("system-reboot", "09:10", "active"),
        Some(Reboot),
    )
    .await;
    check(
        scheduled,
        &event("instance-retirement", "09:10", "active"),
        Some(Stop),
    )
    .await;
    check(
        "autoscaling/target-lifecycle-state",
        "Terminated",
        Some(Termination),
    )
    .await;
    let spot = r#"{"action": "terminate", "time": "2027-01-05T09:02:00Z"}"#;
    let notice = check("spot/instance-action", spot, Some(Termination))
        .await
        .unwrap()
        .to_string();
    assert!(
        notice.starts_with("EC2 interrupts the spot instance at 2027-01-05T09:02:00"),
        "{notice}"
    );
}

fn scale_in() -> Notice {
    Notice::new(NoticeKind::Termination, "")
}

#[tokio::test]
async fn a_denied_deregistration_counts_only_if_the_group_does_not_deregister() {
    let (aws, client, id) = start();
    aws.account()
        .denied
        .insert("elasticloadbalancing:DeregisterTargets");
    let spot = Notice {
        deadline: Some(Timestamp(0)),
        ..scale_in()
    };
    for (notice, expected) in [(scale_in(), true), (spot, false)] {
        let departure = Departure::begin(&client, &id, &notice, Instant::now()).await;
        assert_eq!(departure.unwrap().unwrap().has_deregistered(), expected);
    }
}

#[tokio::test]
async fn target_groups_that_are_deleted_or_unknown_hold_up_no_departure() {
    let (aws, client, id) = start();
    aws.account().deleted_target_group = true;
    aws.account()
        .denied
        .insert("elasticloadbalancing:DescribeTargetGroups");
    let begun = Instant::now();
    let departure = Departure::begin(&client, &id, &scale_in(), begun).await;
    let departure = departure.unwrap().unwrap();
    assert!(departure.has_deregistered());
    assert_eq!(aws.account().target(&id), Target::Unused);
    aws.account().scale_in(&id);
    // The balancer may be a Network Load Balancer.
    for (seconds, expected) in [(119, false), (120, true)] {
        let now = begun + Duration::from_secs(seconds);
        assert_eq!(departure.complete(&client, now).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn the_hook_is_completed_only_after_the_load_balancer_has_let_go() {
    for network_balancer in [false, true] {
        let (aws, client, id) = start();
        aws.account().network_balancer = network_balancer;
        aws.account().deregistration_delay = Duration::from_secs(300);
        let begun = Instant::now();
        let departure = Departure::begin(&client, &id, &scale_in(), begun)
            .await
            .unwrap()
            .unwrap();
        let completes = async |seconds| {
            departure
                .complete(&client, begun + Duration::from_secs(seconds))
                .await
                .unwrap()
        };
        assert_eq!(aws.account().target(&id), Target::Draining);
        assert!(!completes(200).await);
        assert_eq!(aws.account().count("CompleteLifecycleAction"), 0);
        aws.account().deregistration_delay = Duration::ZERO;
        assert!(!completes(200).await, "the group does not wait yet");
        aws.account().scale_in(&id);
        assert_eq!(completes(119).await, !network_balancer);
        assert!(completes(120).await);
        assert!(aws.account().instance(&id).completed);
    }
}

#[tokio::test]
async fn a_password_is_shared_and_renewed_before_it_ends() {
    let (aws, client, _) = start();
    let registry = Registry::at("210987654321.dkr.ecr.us-east-2.amazonaws.com").unwrap();
    let passwords = Passwords::default();
    let after = async |minutes: i64| {
        aws.account().ahead_s = minutes * 60;
        aws.account().ecr_password = minutes.to_string();
        client.identity().await.unwrap();
        passwords
            .get(&client, &registry)
            .await
            .unwrap_or_else(|error| error.to_string())
    };
    tokio::join!(after(0), after(0));
    assert_eq!(
        aws.account().count("us-east-2 ecr:GetAuthorizationToken"),
        1
    );
    assert_eq!([after(658).await, after(662).await], ["0", "662"]);
    aws.account().denied.insert("ecr:GetAuthorizationToken");
    assert_eq!(after(662 + 718).await, "662");
    assert!(
        after(662 + 722)
            .await
            .contains("lacks the permission ecr:GetAuthorizationToken")
    );
}

#[test]
fn only_hosts_of_ecr_get_a_password() {
    for (host, expected) in [
        ("dkr.ecr-fips.us-gov-west-1.amazonaws.com:443", true),
        ("dkr.ecr.cn-north-1.amazonaws.com.cn", true),
        ("dkr-ecr.eu-west-1.on.aws", true),
        ("dkr.ecr.eu-west-1.amazonaws.com.example.org", false),
        ("dkr.ecr.s3.amazonaws.com", false),
        ("dkr.ecr.s3-eu-west-1.amazonaws.com", false),
    ] {
        assert_eq!(
            Registry::at(&format!("{ACCOUNT}.{host}")).is_some(),
            expected,
            "{host}"
        );
    }
}

#[tokio::test]
async fn a_deployment_skips_a_manager_whose_agent_is_silent() {
    let (aws, host, silent) = start();
    let (_, terminated) = launch(&aws);
    aws.account().instance(&silent).ssm_silent = true;
    aws.account().instance(&terminated).terminated = true;
    let manager = |id| RecordedManager {
        address: (Ipv4Addr::LOCALHOST, 1).into(),
        instance: Some(id),
    };
    let (name, mut record) = (
        "prod".parse().unwrap(),
        ClusterRecord::first([0; 32], manager(silent)),
    );
    record.managers.push(manager(terminated));
    host.claim_cluster(&name, &record).await.unwrap();
    let source = Source::Container {
        url: format!("{}/ci", aws.url()),
        token: None,
    };
    let ci = Client::new(
        source,
        Some("eu-west-1".to_owned()),
        Some(aws.url().to_owned()),
    );
    assert!(matches!(
        ci.deploy(&name, "web", "web:2").await,
        Err(deploy::DeployError::NoManager(_))
    ));
    assert_eq!(
        ["SendCommand", "CancelCommand"].map(|call| aws.account().count(call)),
        [2, 1]
    );
}

#[tokio::test]
async fn an_instance_that_ec2_does_not_know_yet_is_not_taken_for_lost() {
    let (aws, client, own) = start();
    let manager = RecordedManager {
        address: (Ipv4Addr::LOCALHOST, 1).into(),
        instance: Some("i-new".to_owned()),
    };
    let name = "prod".parse().unwrap();
    let record = ClusterRecord::first([0; 32], manager);
    client.claim_cluster(&name, &record).await.unwrap();
    client.claim_restore(&name, &record, "i-new").await.unwrap();
    for (later_s, is_lost, holder) in [
        (0, false, "i-new"),
        (200, false, "i-new"),
        (400, true, own.as_str()),
    ] {
        aws.account().ahead_s = later_s;
        assert_eq!(client.has_lost_all(&name, &record).await.unwrap(), is_lost);
        assert_eq!(
            client.claim_restore(&name, &record, &own).await.unwrap(),
            holder
        );
    }
}

#[tokio::test]
async fn the_backup_key_is_a_standard_parameter_unless_a_user_has_made_an_advanced_one() {
    let (aws, client, _) = start();
    let name: ClusterName = "prod".parse().unwrap();
    client.store_backup_key(&name, "first").await.unwrap();
    assert!(aws.account().advanced.is_empty());
    aws.account().advanced.insert(name.key_parameter());
    client.store_backup_key(&name, "second").await.unwrap();
    assert_eq!(client.backup_key(&name).await.unwrap().unwrap(), "second");
}

#[tokio::test]
async fn a_role_gives_its_longest_session_or_names_the_missing_trust() {
    let (aws, client, _) = start();
    let arn = |name: &str| format!("arn:aws:iam::{ACCOUNT}:role/{name}");
    for (name, max_session_s, minutes, calls) in [
        ("swarmlet-prod-task-a", 43_200, 359, 2),
        ("swarmlet-prod-task-b", 3600, 59, 5),
    ] {
        aws.account().roles.insert(
            name.to_owned(),
            Role {
                max_session_s,
                ..Role::default()
            },
        );
        for _ in 0..2 {
            assert_eq!(
                client
                    .assume_role(&arn(name), "web.1")
                    .await
                    .unwrap()
                    .lifetime
                    .as_secs()
                    / 60,
                minutes
            );
        }
        assert_eq!(aws.account().count("sts:AssumeRole"), calls);
    }
    aws.account()
        .roles
        .insert("outside-the-policy".to_owned(), Role::default());
    for name in ["outside-the-policy", "swarmlet-prod-task-missing"] {
        let error = client
            .assume_role(&arn(name), "web.1")
            .await
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.contains(&format!(r#"{{"aws:PrincipalArn": "{}"}}"#, arn("host"))),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_secret_is_read_whole_or_by_key_and_no_error_shows_it() {
    let (aws, client, _) = start();
    aws.account()
        .parameters
        .insert("/prod/word".to_owned(), "hunter".to_owned());
    aws.account().secrets.insert(
        "prod/db".to_owned(),
        r#"{"password": "hunter", "port": 5432, "none": ""}"#.to_owned(),
    );
    let db = "/aws/reference/secretsmanager/prod/db";
    let read = async |source, key| client.secret(AwsSecret::parse(source).unwrap(), key).await;
    assert_eq!(read("/prod/word", None).await.unwrap(), b"hunter");
    assert_eq!(read(db, Some("password")).await.unwrap(), b"hunter");
    let far = "arn:aws:secretsmanager:us-east-2:123456789012:secret:prod/db-AbCdEf";
    assert_eq!(read(far, Some("port")).await.unwrap(), b"5432");
    assert_eq!(
        aws.account()
            .count("us-east-2 secretsmanager:GetSecretValue"),
        1
    );
    aws.account().failures = vec![(400, "ThrottlingException"); 4];
    for (source, key, expected) in [
        (db, None, "try again in a minute"),
        (db, Some("pasword"), "no key"),
        (db, Some("none"), "is empty"),
        ("/prod/word", Some("a"), "not a JSON object"),
        ("/prod/other", None, "no such name in eu-west-1"),
        ("/test/word", None, "lacks the permission ssm:GetParameter"),
    ] {
        let error = read(source, key).await.unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_group_is_read_without_the_hosts_that_leave() {
    let (aws, client, own) = start();
    let (_, other) = launch(&aws);
    aws.account().capacity = [1, 2, 4];
    let group = client.host_group(&own).await.unwrap();
    assert!(group.instances.len() == 2 && group.has_hook && !group.is_refreshing);
    for order in [Order::Grow(4), Order::Terminate(other)] {
        client.scale(&group, &order).await.unwrap();
    }
    aws.account().is_refreshing = true;
    let group = client.host_group(&own).await.unwrap();
    assert_eq!(
        (
            [group.min, group.desired, group.max],
            group.instances,
            group.is_refreshing
        ),
        ([1, 3, 4], [own].into(), true)
    );
}
