name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: write # creates the release
      id-token: write # signs the provenance
      attestations: write # stores it
    env:
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The tests build the previous release.
          fetch-depth: 0
      - run: make check-tag
      - run: make prepare-github release-prerequisites
      - run: make release ADDRESS="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$TAG"
      - run: make previous-package
        env:
          GH_TOKEN: ${{ github.token }}
      - run: make test-release
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: target/dist/SHA256SUMS
      - run: make publish
        env:
          GH_TOKEN: ${{ github.token }}
