"""Stands in for the `aws` program: boto3 calls the fake, and a TCP connection is the tunnel. KEYS is read by sshd."""

import os
import sys

import boto3
from botocore.exceptions import BotoCoreError, ClientError

service, command, *words = sys.argv[1:]
flags = dict(zip(words[::2], words[1::2], strict=True))
try:
    client = boto3.client(service)
    if command == "get-parameter":
        assert (flags["--query"], flags["--output"]) == ("Parameter.Value", "text")
        print(client.get_parameter(Name=flags["--name"])["Parameter"]["Value"])
    elif command == "send-ssh-public-key":
        key, user = flags["--ssh-public-key"], flags["--instance-os-user"]
        print(client.send_ssh_public_key(InstanceId=flags["--instance-id"], InstanceOSUser=user, SSHPublicKey=key))
        with open(os.environ["KEYS"], "a") as keys:
            print(key, file=keys)
    else:
        assert command == "start-session"
        name, port = flags["--parameters"].split("=")
        session = client.start_session(Target=flags["--target"], DocumentName=flags["--document-name"], Parameters={name: [port]})
        if os.environ.get("NO_PLUGIN"):
            sys.exit("\nSessionManagerPlugin is not found. Please refer to SessionManager Documentation")
        print("\nStarting session with SessionId: admin-1", flush=True)
        os.execvp("busybox", ["busybox", "nc", session["StreamUrl"], port])
except (BotoCoreError, ClientError) as error:
    sys.exit(f"\n{error}")
