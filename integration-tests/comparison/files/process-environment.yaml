# Variables from the file, from env files and from `.env`.
#
# before: printf '%s\n' 'V_FILE=file' 'V_BOTH=file' 'V_HASH=#abc' 'V_QUOTED="a b" # comment' "V_SINGLE='\$x'" >app.env
# before: printf '%s\n' TAG=7 V_PASSED=passed >.env
services:
  app:
    image: probe
    env_file: [app.env, {path: missing.env, required: false}]
    environment:
      V_BOTH: yaml
      V_EMPTY: ""
      V_PASSED:
      V_UNSET:
      V_TRUE: true
      V_NUMBER: 8080
      V_TEXT: "${TAG}-${NONE:-default} $$HOME é=\"x\"\nsecond"
      OF_IMAGE: replaced
    command: ["env | grep -E '^(V_|OF_IMAGE|second)' | sort"]
