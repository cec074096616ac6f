"""Applies the template in docs/aws to moto, which boots no hosts and enforces no policies. `run` starts this file."""

import json
import os
import re
import tempfile
import unittest
import uuid
from pathlib import Path
from typing import Any

from stage import ACCOUNT, REPOSITORY, Failed, Host, Template, aws, aws_cli, launch_data, reset_moto, run, stand_ins, start_moto

BUCKET = f"swarmlet-prod-{ACCOUNT}-eu-west-1"
KEY, ALIAS = "/swarmlet/prod/backup-key", "alias/swarmlet-prod"
RELEASE = "https://example.com/swarmlet"
# Version 0.2.0, and a later commit in which the template is still one file.
EARLIER = ["a314a1f3", "a7883f8e"]


def create_zone(name: str, **options: object) -> str:
    return str(aws("route53").create_hosted_zone(Name=name, CallerReference=str(uuid.uuid4()), **options)["HostedZone"]["Id"])


def record_types(zone: str) -> set[str]:
    return {each["Type"] for each in aws("route53").list_resource_record_sets(HostedZoneId=zone)["ResourceRecordSets"]}


def create_bucket(name: str) -> None:
    aws("s3").create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})


def objects(bucket: str) -> list[str]:
    return [each["Key"] for each in aws("s3").list_objects_v2(Bucket=bucket).get("Contents", [])]


def listeners() -> dict[int, str]:
    (balancer,) = aws("elbv2").describe_load_balancers(Names=["swarmlet-prod"])["LoadBalancers"]
    found = aws("elbv2").describe_listeners(LoadBalancerArn=balancer["LoadBalancerArn"])["Listeners"]
    return {each["Port"]: each["DefaultActions"][0]["Type"] for each in found}


def groups() -> dict[str, Any]:
    found = aws("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]
    return {each["AutoScalingGroupName"]: each for each in found}


def size(group: str) -> tuple[int, int, int]:
    """The minimum, the number of hosts and the maximum."""
    found = groups()[group]
    return found["MinSize"], len(found["Instances"]), found["MaxSize"]


def instances() -> set[str]:
    return {each["InstanceId"] for each in groups()["swarmlet-prod"]["Instances"]}


def resources(role: str, action: str) -> set[str]:
    """The resources on which a role may perform an action."""
    def listed(value: str | list[str]) -> list[str]:
        return [value] if isinstance(value, str) else value

    iam = aws("iam")
    assert not iam.list_attached_role_policies(RoleName=role)["AttachedPolicies"]
    return {
        resource
        for name in iam.list_role_policies(RoleName=role)["PolicyNames"]
        for statement in iam.get_role_policy(RoleName=role, PolicyName=name)["PolicyDocument"]["Statement"]
        if action in listed(statement["Action"])
        for resource in listed(statement["Resource"])
    }


def create_subnets(zones: str) -> tuple[str, list[str]]:
    """A new VPC, and a private subnet for each letter."""
    ec2 = aws("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.1.0.0/16")["Vpc"]["VpcId"]
    return vpc, [
        ec2.create_subnet(VpcId=vpc, CidrBlock=f"10.1.{n}.0/24", AvailabilityZone=f"eu-west-1{zone}")["Subnet"]["SubnetId"]
        for n, zone in enumerate(zones)
    ]


def file_system() -> Any:
    (found,) = aws("efs").describe_file_systems()["FileSystems"]
    return found


def mount_targets() -> Any:
    return aws("efs").describe_mount_targets(FileSystemId=file_system()["FileSystemId"])["MountTargets"]


def join(name: str, bucket: str) -> str:
    return f"swarmlet join --aws {name} --restore-from s3://{bucket}/{name} --backup-to s3://{bucket}/{name}"


class Cases(unittest.TestCase):
    def setUp(self) -> None:
        reset_moto()

    def back_up(self, bucket: str) -> None:
        aws("s3").put_object(Bucket=bucket, Key="prod/backup", Body=b"data")
        aws("ssm").put_parameter(Name=KEY, Type="SecureString", KeyId=ALIAS, Value="sesame")
        self.key = aws("kms").describe_key(KeyId=ALIAS)["KeyMetadata"]["KeyId"]

    def check_backup(self, bucket: str) -> None:
        self.assertIn("prod/backup", objects(bucket))
        self.assertEqual(aws("ssm").get_parameter(Name=KEY, WithDecryption=True)["Parameter"]["Value"], "sesame")
        key = aws("kms").describe_key(KeyId=ALIAS)["KeyMetadata"]
        self.assertEqual((key["KeyId"], key["KeyState"]), (self.key, "Enabled"))

    def check_settled(self, template: Template) -> None:
        with self.subTest("the next plan is empty"):
            self.assertEqual(template.plan(), {}, template.planned)
            self.assertNotIn("Warning", template.planned)

    def test_domain_destroy_and_apply_again(self) -> None:
        zone = create_zone("example.com")
        create_zone("com")
        create_zone("op.example.com")
        vpc = {"VPCRegion": "eu-west-1", "VPCId": aws("ec2").describe_vpcs()["Vpcs"][0]["VpcId"]}
        create_zone("shop.example.com", VPC=vpc, HostedZoneConfig={"PrivateZone": True})
        template = Template(domain="shop.example.com")
        template.run("fmt", "-check")
        program = template.build()
        outputs = template.apply()
        self.assertEqual(outputs["url"], "https://shop.example.com")
        self.assertEqual(outputs["vpc_ranges"], ["172.31.0.0/16"])
        self.assertIn("x-trust-proxy: [172.31.0.0/16]", (REPOSITORY / "docs/guides/aws.md").read_text())
        self.assertEqual(size("swarmlet-prod"), (3, 3, 9))
        self.assertEqual(listeners(), {80: "redirect", 443: "forward"})
        self.assertEqual(record_types(zone), {"NS", "SOA", "A", "CNAME"})
        self.assertTrue(all(aws("s3").get_public_access_block(Bucket=BUCKET)["PublicAccessBlockConfiguration"].values()))
        self.assertEqual(aws("iam").get_policy(PolicyArn=outputs["admin_policy"])["Policy"]["AttachmentCount"], 0)
        self.assertEqual(resources("swarmlet-prod", "s3:PutObject"), {f"arn:aws:s3:::{BUCKET}/prod/*"})
        self.assertIn(f"arn:aws:s3:::{BUCKET}/swarmlet/*", resources("swarmlet-prod", "s3:GetObject"))
        aws("autoscaling").set_desired_capacity(AutoScalingGroupName="swarmlet-prod", DesiredCapacity=5)
        self.check_settled(template)

        (uploaded,) = objects(BUCKET)
        aws("s3").put_object(Bucket=BUCKET, Key=uploaded, Body=b"damaged")
        host = Host("prod")
        self.assertRaisesRegex(Failed, "wrong SHA-256 digest", host.boot)
        self.assertEqual(host.calls(), [])

        template.build(content=b"next version")
        template.apply()
        self.assertEqual(groups()["swarmlet-prod"]["DesiredCapacity"], 5)
        self.assertEqual(Host("prod").boot(), [
            "dnf install --assumeyes docker", "systemctl enable --now docker", "swarmlet install",
            "ln -sf /usr/local/bin/swarmlet /usr/sbin/swarmlet", join("prod", BUCKET),
        ])

        self.back_up(BUCKET)
        program.unlink()
        template.destroy()
        self.assertEqual((groups(), objects(BUCKET)), ({}, ["prod/backup"]))
        self.check_backup(BUCKET)
        self.assertEqual(record_types(zone), {"NS", "SOA"})
        # moto refuses to create a record that the zone has had before.
        aws("route53").delete_hosted_zone(Id=zone)
        create_zone("example.com")
        template.build()
        self.assertEqual(template.apply(), outputs | {"host_security_group": launch_data("prod")["SecurityGroupIds"][0]})
        self.check_backup(BUCKET)
        self.assertEqual(Host("prod").boot()[-1], join("prod", BUCKET))

    def test_second_cluster_with_all_options(self) -> None:
        first = Template(release=RELEASE)
        first.apply()
        self.assertEqual(listeners(), {80: "forward"})
        self.assertEqual(Host("prod", flags="").boot(), ["install.sh --docker", "swarmlet join --aws prod"])
        self.assertEqual(Host("prod", flags="--restore-from URL").boot()[-1],
                         f"swarmlet join --aws prod --restore-from s3://{BUCKET}/prod")

        _, subnets = create_subnets("abab")
        secret, key = f"arn:aws:secretsmanager:eu-west-1:{ACCOUNT}:secret:rds!db-1", f"arn:aws:kms:eu-west-1:{ACCOUNT}:key/1"
        second = Template(
            name="prod-eu", deploy_document=False, instance_type="t4g.small", min_size=1, max_size=2, log_days=30,
            subnets=subnets[:2], backup_bucket="my-prod-data", secret_arns=[secret], secret_key_arns=[key],
        )
        second.build("aarch64", "small")
        self.assertRaisesRegex(Failed, "assigns no public addresses", second.plan)
        second.variables["host_subnets"] = subnets[2:]
        self.assertEqual(second.apply()["vpc_ranges"], ["10.1.0.0/16"])
        self.check_settled(second)
        name = "swarmlet-prod-eu"
        self.assertEqual(size(name), (1, 1, 2))
        self.assertCountEqual(groups()[name]["VPCZoneIdentifier"].split(","), subnets[2:])
        image = aws("ssm").get_parameter(Name="/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-6.12-arm64")
        self.assertEqual(launch_data("prod-eu")["ImageId"], image["Parameter"]["Value"])
        self.assertEqual(resources(name, "s3:PutObject"), {"arn:aws:s3:::my-prod-data/prod-eu/*"})
        self.assertEqual(resources(name, "sts:AssumeRole"), {f"arn:aws:iam::{ACCOUNT}:role/{name}-task-*"})
        self.assertEqual(resources(name, "logs:PutLogEvents"), {"arn:aws:logs:*:*:log-group:/swarmlet/prod-eu:*"})
        self.assertIn(secret, resources(name, "secretsmanager:GetSecretValue"))
        self.assertIn(key, resources(name, "kms:Decrypt"))
        for policy in first.directory.glob("*-policy.json"):
            self.assertNotRegex(policy.read_text(), r"prod-?\*", "this pattern includes the other cluster")
        host = Host("prod-eu")
        self.assertEqual(host.boot()[-1], join("prod-eu", "my-prod-data"))
        options = json.loads((host.root / "daemon.json").read_text())["log-opts"]
        self.assertEqual((options["awslogs-group"], options["mode"]), ("/swarmlet/prod-eu", "non-blocking"))
        second.destroy()
        self.check_settled(first)

        first.variables.update(domain="example.com", dns_zone_id=create_zone("example.com").split("/")[-1])
        first.apply()
        self.assertEqual(listeners(), {80: "redirect", 443: "forward"})
        first.variables["domain"] = ""
        first.apply()
        self.assertEqual(listeners(), {80: "forward"})

    def test_efs_changes_no_host_and_is_never_deleted(self) -> None:
        template = Template(release=RELEASE, zones=["a", "b"])
        before, started = template.apply(), instances()
        self.assertEqual(aws("efs").describe_file_systems()["FileSystems"], [])

        added = ["terraform_data.efs[0]", "aws_security_group.efs[0]", *(f'aws_efs_mount_target.zone["eu-west-1{z}"]' for z in "ab")]
        template.variables["efs"] = True
        self.assertEqual(template.plan(), dict.fromkeys(added, ["create"]) | {"data.aws_efs_file_system.shared[0]": ["read"]})
        outputs = template.apply()
        self.check_settled(template)
        created = file_system()["FileSystemId"]
        self.assertEqual((file_system()["Encrypted"], file_system()["ThroughputMode"]), (True, "elastic"))
        page = (REPOSITORY / "docs/reference/aws-template.md").read_text()
        self.assertIn(f"```yaml\n{outputs['efs_volume'].replace(created, 'fs-0123456789abcdef0')}```", page)
        self.assertEqual(len(mount_targets()), 2)
        for target in mount_targets():
            ids = aws("efs").describe_mount_target_security_groups(MountTargetId=target["MountTargetId"])["SecurityGroups"]
            (group,) = aws("ec2").describe_security_groups(GroupIds=ids)["SecurityGroups"]
            (rule,) = group["IpPermissions"]
            self.assertEqual((rule["IpProtocol"], rule["FromPort"], rule["ToPort"], rule["IpRanges"]), ("tcp", 2049, 2049, []))
            self.assertEqual([each["GroupId"] for each in rule["UserIdGroupPairs"]], [outputs["host_security_group"]])

        template.variables["efs"] = False
        self.assertEqual(template.apply(), before)
        self.assertEqual((file_system()["FileSystemId"], mount_targets()), (created, []))
        template.variables["efs"] = True
        self.assertEqual((template.apply(), instances()), (outputs, started))
        template.destroy()
        self.assertEqual((file_system()["FileSystemId"], mount_targets()), (created, []))

    def test_efs_with_several_subnets_in_a_zone(self) -> None:
        vpc, subnets = create_subnets("abcbcb")
        template = Template(release=RELEASE, efs=True, subnets=subnets[:2], host_subnets=subnets[2:5])
        self.assertRaisesRegex(Failed, "turn on DNS resolution and DNS hostnames", template.plan)
        aws("ec2").modify_vpc_attribute(VpcId=vpc, EnableDnsHostnames={"Value": True})

        plain = aws("efs").create_file_system(CreationToken="swarmlet-prod", Encrypted=False)
        self.assertRaisesRegex(Failed, "is not encrypted", template.apply)
        self.assertEqual(groups(), {})
        aws("efs").delete_file_system(FileSystemId=plain["FileSystemId"])
        template.apply()
        self.assertCountEqual([each["SubnetId"] for each in mount_targets()], subnets[2:4])
        template.variables["host_subnets"] = subnets[2:]
        self.assertEqual(template.plan(), {"aws_autoscaling_group.hosts": ["update"]})

    def test_a_failed_apply_costs_no_host(self) -> None:
        template = Template(release=RELEASE)
        with stand_ins(aws=aws_cli({"get-service-quota": "echo 5.0"})):
            error = "may run 5 vCPUs in eu-west-1, but 3 hosts of the type t3.small need 6: .* --desired-value 20`"
            self.assertRaisesRegex(Failed, error, template.apply)
        self.assertEqual(size("swarmlet-prod"), (0, 0, 0))
        hooks = aws("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName="swarmlet-prod")["LifecycleHooks"]
        self.assertCountEqual([each["LifecycleHookName"] for each in hooks], ["swarmlet-join", "swarmlet"])

        late = {"describe-auto-scaling-groups": "echo 2", "describe-scaling-activities": "echo Authentication Failure"}
        with stand_ins(aws=aws_cli(late | {"get-service-quota": "echo 6.0"}), sleep=""):
            error = "WARNING: .* need 20.* after an hour, 2 of 3 hosts have joined; the last failed launch: Authentication Failure"
            self.assertRaisesRegex(Failed, error, template.apply)
        started = instances()
        self.assertEqual(len(started), 3)
        self.assertEqual(template.plan(), {"terraform_data.start_hosts": ["delete", "create"]})

        with stand_ins(aws=aws_cli(late | {"get-service-quota": "echo 32.0"})):
            template.interrupt_apply_at("2 of 3 hosts have joined")
        self.assertEqual(template.plan(), {"terraform_data.start_hosts": ["delete", "create"]})
        template.variables["max_size"] = 4
        template.apply()
        self.assertEqual((instances(), size("swarmlet-prod")), (started, (3, 3, 4)))

    def test_mistakes_fail_the_plan(self) -> None:
        template = Template()
        for variables, error in [
            ({}, "Cannot read the program .* run `make build`"),
            ({"program": str(template.build("aarch64"))}, "is not a program for linux-amd64, which t3.small needs"),
            ({"program": "main.tf", "release": RELEASE}, "Both program and release"),
            ({"release": RELEASE, "domain": "example.org"}, "0 public zones for example.org"),
            ({"name": "prod-task-web"}, "overlap"),
        ]:
            with self.subTest(error):
                template.variables = dict(variables)
                self.assertRaisesRegex(Failed, error, template.plan)

    @unittest.skipIf("aws-5." in os.environ["PROVIDERS"], "the earlier templates need version 6 of the provider")
    def test_upgrade(self) -> None:
        for commit in EARLIER:
            for bucket in ["my-backups", ""]:
                with self.subTest(commit=commit, bucket=bucket):
                    reset_moto()
                    self.check_upgrade(commit, bucket)

    def check_upgrade(self, commit: str, bucket: str) -> None:
        template = Template(commit, release=RELEASE, backup_bucket=bucket, zones=["a", "b"])
        template.apply()
        if bucket:
            create_bucket(bucket)
            self.back_up(bucket)
        started = instances()
        template.check_out()
        deleted = {address: actions for address, actions in template.plan().items() if "delete" in actions}
        self.assertEqual(deleted, {"aws_iam_role_policy_attachment.ssm_agent": ["delete"]}, template.planned)
        template.apply()
        self.check_settled(template)
        self.assertEqual((instances(), size("swarmlet-prod")), (started, (3, 3, 9)))
        self.assertEqual(Host("prod").boot()[-1], join("prod", bucket or BUCKET))
        if bucket:
            template.destroy()
            self.check_backup(bucket)

    def test_commands_of_the_cli_page(self) -> None:
        directory = REPOSITORY / "docs/aws"
        page = (REPOSITORY / "docs/reference/aws-cli.md").read_text()
        (commands,) = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
        run("sh", "-ec", commands, cwd=directory)
        self.assertEqual(list(groups()), ["swarmlet-prod"])
        self.assertEqual(resources("swarmlet-prod", "s3:PutObject"), {f"arn:aws:s3:::{BUCKET}/prod/*"})
        self.back_up(BUCKET)

        def create_storage(account: str) -> None:
            run("env", f"ACCOUNT={account}", "REGION=eu-west-1", "NAME=prod", "sh", directory / "create-storage.sh")

        self.assertRaisesRegex(Failed, "set AWS_PROFILE", create_storage, "111111111111")
        aws("kms").schedule_key_deletion(KeyId=self.key)
        self.assertRaisesRegex(Failed, "has the state PendingDeletion", create_storage, ACCOUNT)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home, start_moto(Path(home)) as moto:
        try:
            unittest.main()
        finally:
            moto.kill()
