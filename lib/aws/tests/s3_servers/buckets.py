"""Prepares the bucket `shop` of a server, and prints the credentials to use: buckets.py moto|seaweedfs URL

With `moto`, it starts the server, too. moto then checks signatures with botocore, and actions against the documented policy.
"""

import json
import logging
import os
import sys
import threading
from pathlib import Path

os.environ.update(no_proxy="*", AWS_EC2_METADATA_DISABLED="true")

import boto3
from moto import settings
from moto.server import ThreadedMotoServer

POLICY = Path(__file__).parents[4] / "docs/aws/backup-policy.json"
kind, url = sys.argv[1:]


def client(service):
    return boto3.client(service, "us-east-1", endpoint_url=url, aws_access_key_id="key", aws_secret_access_key="secret")


if kind == "seaweedfs":
    client("s3").create_bucket(Bucket="shop")
    print("key secret", flush=True)
    sys.exit()

logging.disable()
ThreadedMotoServer("127.0.0.1", int(url.rsplit(":", 1)[1]), verbose=False).start()
client("s3").create_bucket(Bucket="shop")
policy = json.loads(POLICY.read_text())
# moto compares actions only.
for statement in policy["Statement"]:
    statement["Resource"] = "*"
iam = client("iam")
iam.create_user(UserName="backup")
iam.put_user_policy(UserName="backup", PolicyName="backup", PolicyDocument=json.dumps(policy))
key = iam.create_access_key(UserName="backup")["AccessKey"]
settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
print(key["AccessKeyId"], key["SecretAccessKey"], flush=True)
threading.Event().wait()
