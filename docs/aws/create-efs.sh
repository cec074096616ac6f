#!/bin/sh
# Creates an encrypted EFS file system with this creation token, unless it exists. Waits until it accepts mount targets.
#
#     ACCOUNT=123456789012 REGION=eu-west-1 TOKEN=swarmlet-prod sh create-efs.sh
set -eu
: "${ACCOUNT:?}" "${REGION:?}" "${TOKEN:?}"
export AWS_REGION="$REGION" AWS_DEFAULT_REGION="$REGION" AWS_DEFAULT_OUTPUT=text AWS_PAGER=''

fail() {
	echo "Error: $*" >&2
	exit 1
}

# Prints a field of the file system, or nothing if the file system does not exist.
describe() {
	aws efs describe-file-systems --creation-token "$TOKEN" --query "FileSystems[].$1"
}

command -v aws >/dev/null || fail "the program aws is missing: install the AWS CLI"
caller=$(aws sts get-caller-identity --query Account)
[ "$caller" = "$ACCOUNT" ] || fail "the AWS CLI uses the account $caller instead of $ACCOUNT: set AWS_PROFILE"

encrypted=$(describe Encrypted)
case $encrypted in
# The default throughput mode grows with the stored data, so a small file system would be slow.
'') aws efs create-file-system --creation-token "$TOKEN" --encrypted --throughput-mode elastic --tags "Key=Name,Value=$TOKEN" ;;
False) fail "the EFS file system with the creation token $TOKEN is not encrypted: copy its files elsewhere, and delete it" ;;
esac

# The AWS CLI has no `wait` for EFS. Ten minutes is also the limit of Terraform's provider.
for _ in $(seq 120); do
	state=$(describe LifeCycleState)
	[ "$state" != available ] || exit 0
	sleep 5
done
fail "after ten minutes, the EFS file system $TOKEN has the state ${state:-deleted}: apply again"
