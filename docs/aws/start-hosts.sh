#!/bin/sh
# Sets the limits of the group's size, and waits until MIN hosts have joined the cluster. You can repeat it.
#
#     ACCOUNT=123456789012 REGION=eu-west-1 GROUP=swarmlet-prod MIN=3 MAX=9 TYPE=t3.small VCPUS=2 sh start-hosts.sh
set -eu
: "${ACCOUNT:?}" "${REGION:?}" "${GROUP:?}" "${MIN:?}" "${MAX:?}" "${TYPE:?}" "${VCPUS:?}"
export AWS_REGION="$REGION" AWS_DEFAULT_REGION="$REGION" AWS_DEFAULT_OUTPUT=text AWS_PAGER=''

fail() {
	echo "Error: $*" >&2
	exit 1
}

# The quota of On-Demand instances of the standard families. Other instances of the account count against it, too.
check_quota() {
	echo "$TYPE" | grep -Eq '^([acdhimrtz]|im|is)[0-9]' || return 0
	set -- --service-code ec2 --quota-code L-1216C47A
	if ! quota=$(aws service-quotas get-service-quota "$@" --query Quota.Value); then
		echo "WARNING: cannot read the quota of vCPUs: $MIN hosts need $((MIN * VCPUS))" >&2
		return 0
	fi
	quota=${quota%.*}
	# A host is replaced by starting another one first.
	wanted=$(((MAX + 1) * VCPUS))
	allowed="the account may run $quota vCPUs in $REGION"
	request="run \`aws service-quotas request-service-quota-increase $* --desired-value $wanted\`"
	[ "$quota" -ge $((MIN * VCPUS)) ] ||
		fail "$allowed, but $MIN hosts of the type $TYPE need $((MIN * VCPUS)): $request, and apply again when AWS has granted it"
	[ "$quota" -ge "$wanted" ] || echo "WARNING: $allowed, but $MAX hosts and a replacement need $wanted: $request" >&2
}

command -v aws >/dev/null || fail "the program aws is missing: install the AWS CLI"
caller=$(aws sts get-caller-identity --query Account)
[ "$caller" = "$ACCOUNT" ] || fail "the AWS CLI uses the account $caller instead of $ACCOUNT: set AWS_PROFILE"
check_quota
aws autoscaling update-auto-scaling-group --auto-scaling-group-name "$GROUP" --min-size "$MIN" --max-size "$MAX"

# A host that restores the cluster may need the whole hour of its launch hook.
reported=
for _ in $(seq 180); do
	joined=$(aws autoscaling describe-auto-scaling-groups --auto-scaling-group-names "$GROUP" --no-paginate \
		--query "length(AutoScalingGroups[0].Instances[?LifecycleState=='InService'])")
	[ "$joined" -lt "$MIN" ] || exit 0
	# The group repeats a failed launch. In a new account, the first ones fail until the role of Auto Scaling works.
	failure=$(aws autoscaling describe-scaling-activities --auto-scaling-group-name "$GROUP" --no-paginate \
		--query "Activities[?StatusCode=='Failed'] | [:1].StatusMessage") || failure=
	progress="$joined of $MIN hosts have joined${failure:+; the last failed launch: $failure}"
	[ "$progress" = "$reported" ] || echo "$progress"
	reported=$progress
	sleep 20
done
fail "after an hour, $progress: read /var/log/cloud-init-output.log on a host, and apply again"
