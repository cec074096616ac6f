"""Serves an account of moto that is set up as docs/reference/aws-cli.md says: account.py OWN_ADDRESS HOST_ADDRESS...

moto's metadata service knows only one instance, so this script answers for it. Its own address gets the role of CI.
"""

import json
import logging
import os
import re
import sys
import threading
from pathlib import Path

os.environ.update(no_proxy="*", MOTO_EC2_LOAD_DEFAULT_AMIS="false")

import boto3
from botocore.exceptions import ClientError
from moto import settings
from moto.server import DomainDispatcherApplication, create_backend_app
from werkzeug import Request, Response
from werkzeug.serving import make_server
from werkzeug.test import Client

DOCS = Path(__file__).parents[4] / "docs/aws"
REGION, ZONE, GROUP = "eu-west-1", "eu-west-1a", "swarmlet-prod"
own, *hosts = sys.argv[1:]
moto = DomainDispatcherApplication(create_backend_app)
metadata = {}


@Request.application
def serve(request):
    if request.path == "/":
        body = request.get_data()
        try:
            response = Client(moto).post("/", base_url=request.host_url, headers=list(request.headers), data=body)
        except NotImplementedError:
            response = Response("<None/>") if b"DescribeInstanceRefreshes" in body else Response(status=500)
        print(request.headers.get("X-Amz-Target") or request.form.get("Action"), response.status_code, flush=True)
        return response
    values = metadata[request.remote_addr]
    if request.path == "/terminate":
        values["autoscaling/target-lifecycle-state"] = "Terminated"
        return Response()
    value = "token" if request.method == "PUT" else values.get(request.path.removeprefix("/latest/meta-data/"))
    return Response(value, 404 if value is None else 200)


def client(service, AccessKeyId="setup", SecretAccessKey="setup", Token=None):
    return boto3.client(service, REGION, endpoint_url=f"http://{own}:5000", aws_access_key_id=AccessKeyId,
                        aws_secret_access_key=SecretAccessKey, aws_session_token=Token)


def create_role(name, *others):
    policy, *others = (json.loads((DOCS / f"{one}-policy.json").read_text()) for one in (name, *others))
    policy["Statement"] += [statement for other in others for statement in other["Statement"]]
    # moto compares actions only, and refuses statements with resources. Unlike AWS, it wants a permission for STS.
    actions = [statement["Action"] for statement in policy["Statement"]] + ["sts:GetCallerIdentity"]
    policy["Statement"] = [{"Effect": "Allow", "Action": action, "Resource": "*"} for action in actions]
    iam = client("iam")
    arn = iam.create_role(RoleName=name, AssumeRolePolicyDocument="{}")["Role"]["Arn"]
    iam.put_role_policy(RoleName=name, PolicyName=name, PolicyDocument=json.dumps(policy))
    return arn


def give_role(address, role, session):
    given = client("sts").assume_role(RoleArn=role, RoleSessionName=session)["Credentials"]
    keys = {"AccessKeyId": given["AccessKeyId"], "SecretAccessKey": given["SecretAccessKey"], "Token": given["SessionToken"]}
    metadata[address] = {
        "instance-id": session, "local-ipv4": address, "placement/region": REGION, "placement/availability-zone": ZONE,
        "iam/security-credentials/": "role", "iam/security-credentials/role": json.dumps(keys),
    }
    return keys


def create_group():
    ec2, scaling, role = client("ec2"), client("autoscaling"), create_role("host", "manager")
    vpc = ec2.create_vpc(CidrBlock="10.98.0.0/16")["Vpc"]["VpcId"]
    targets = client("elbv2").create_target_group(Name=GROUP, Protocol="HTTP", Port=80, VpcId=vpc)["TargetGroups"][0]
    scaling.create_launch_configuration(LaunchConfigurationName=GROUP, ImageId="ami-1", InstanceType="t3.small")
    scaling.create_auto_scaling_group(AutoScalingGroupName=GROUP, LaunchConfigurationName=GROUP, MinSize=0, MaxSize=3,
                                      AvailabilityZones=[ZONE], HealthCheckType="EC2",
                                      TargetGroupARNs=[targets["TargetGroupArn"]])
    scaling.put_lifecycle_hook(AutoScalingGroupName=GROUP, LifecycleHookName="swarmlet",
                               LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING")
    for address in hosts:
        launched = ec2.run_instances(ImageId="ami-1", MinCount=1, MaxCount=1, PrivateIpAddress=address,
                                     MetadataOptions={"HttpTokens": "required", "HttpPutResponseHopLimit": 2})
        instance = launched["Instances"][0]["InstanceId"]
        scaling.attach_instances(AutoScalingGroupName=GROUP, InstanceIds=[instance])
        give_role(address, role, instance)


def create_document():
    text = (DOCS / "deploy-document.json").read_text()
    client("ssm").create_document(Name="swarmlet-deploy", DocumentType="Command", Content=text)
    # moto does not apply the patterns.
    service, image = (one["allowedPattern"] for one in json.loads(text)["parameters"].values())
    assert re.search(service, "shop_web") and re.search(image, "1.dkr.ecr.eu-west-1.amazonaws.com/a/b:v1@sha256:" + "0" * 64)
    for attack in ["a'; id; '", "a b", "$(id)", "a\nid", "--privileged", "/bin/sh", "{{ssm:/secret}}", ""]:
        assert not re.search(service, attack) and not re.search(image, attack), attack


def is_refused(call):
    try:
        call()
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"] == 403


logging.disable()
threading.Thread(target=make_server(own, 5000, serve, threaded=True).serve_forever).start()
create_group()
create_document()
client("ssm").put_parameter(Name="/prod/db", Type="SecureString", Value='{"password": "first"}')
client("secretsmanager").create_secret(Name="prod/db", SecretBinary=b"second")
ci = give_role(own, create_role("ci"), "job")
settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
assert is_refused(client("iam", **ci).list_roles)
assert is_refused(client("sts", **ci | {"SecretAccessKey": "wrong"}).get_caller_identity)
print("ready", flush=True)
