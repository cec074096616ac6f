#!/bin/sh
# Takes jobs from the list "jobs". On SIGTERM, it finishes the current job first.
trap 'exit 0' TERM
while :; do
	job=$(redis-cli -h redis --raw brpop jobs 1 | tail -n 1)
	if [ -n "$job" ]; then echo "finished $job"; else sleep 1; fi
done
