#!/bin/sh
# Creates what must outlive the cluster, unless it exists: the KMS key of the backup key, and a private bucket.
#
#     ACCOUNT=123456789012 REGION=eu-west-1 NAME=prod [BUCKET=example-backups] sh create-storage.sh
set -eu
: "${ACCOUNT:?}" "${REGION:?}" "${NAME:?}"
export AWS_REGION="$REGION" AWS_DEFAULT_REGION="$REGION" AWS_DEFAULT_OUTPUT=text AWS_PAGER=''

fail() {
	echo "Error: $*" >&2
	exit 1
}

# is_missing CODE ARGUMENT...: whether a call fails with this code. Any other error ends the script.
is_missing() {
	code=$1
	shift
	error=$(aws "$@" 2>&1) && return 1
	case $error in
	*"($code)"*) ;;
	*) fail "aws $*: $error" ;;
	esac
}

command -v aws >/dev/null || fail "the program aws is missing: install the AWS CLI"
caller=$(aws sts get-caller-identity --query Account)
[ "$caller" = "$ACCOUNT" ] || fail "the AWS CLI uses the account $caller instead of $ACCOUNT: set AWS_PROFILE"

alias=alias/swarmlet-$NAME
if is_missing NotFoundException kms describe-key --key-id "$alias"; then
	key=$(aws kms create-key --description "Encrypts the parameter /swarmlet/$NAME/backup-key" --query KeyMetadata.KeyId)
	aws kms create-alias --alias-name "$alias" --target-key-id "$key"
else
	state=$(aws kms describe-key --key-id "$alias" --query KeyMetadata.KeyState)
	[ "$state" = Enabled ] || fail "the KMS key $alias has the state $state: enable it, or delete the alias to get a new key"
fi

[ -n "${BUCKET:-}" ] || exit 0
# Names of buckets are global, so another account may have this one.
set -- --bucket "$BUCKET" --expected-bucket-owner "$ACCOUNT"
if is_missing 404 s3api head-bucket "$@"; then
	if [ "$REGION" = us-east-1 ]; then
		aws s3api create-bucket --bucket "$BUCKET"
	else
		aws s3api create-bucket --bucket "$BUCKET" --create-bucket-configuration "LocationConstraint=$REGION"
	fi
	aws s3api wait bucket-exists "$@"
	aws s3api put-public-access-block "$@" --public-access-block-configuration \
		BlockPublicAcls=true,IgnorePublicAcls=true,BlockPublicPolicy=true,RestrictPublicBuckets=true
	aws s3api put-bucket-lifecycle-configuration "$@" --lifecycle-configuration '{"Rules": [{"ID": "unfinished-uploads",
		"Status": "Enabled", "Filter": {"Prefix": ""}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 7}}]}'
fi
