"""Asks STS twice a second who it is, with one client."""

import time

import boto3

session = boto3.Session()
sts = session.client("sts")
for _ in range(2000):
    print(sts.get_caller_identity()["Arn"], session.get_credentials().access_key, flush=True)
    time.sleep(0.5)
