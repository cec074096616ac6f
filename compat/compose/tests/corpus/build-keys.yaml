# Every key. A later file adds to the short form, and the cluster gets no secret of a build.
services:
  base: {build: ./base}
  a:
    build:
      context: ./a
      dockerfile: docker/Dockerfile
      args: [ONE=1, OUTSIDE, UNSET]
      labels: {team: shop}
      target: release
      network: host
      no_cache: true
      no_cache_filter: [assets]
      pull: true
      platforms: [linux/amd64, linux/arm/v7]
      shm_size: 1g
      extra_hosts: ["mirror=10.0.0.9"]
      ulimits: {nofile: 4096}
      cache_from: [shop/a:cache]
      cache_to: [type=inline]
      tags: [shop/a:1]
      ssh: [default, deploy=~/key]
      secrets: [token, {source: rc, target: npmrc}]
      additional_contexts: {base: "service:base", assets: ../assets, go: "docker-image://golang"}
      privileged: true
      provenance: true
secrets:
  token: {environment: OUTSIDE}
  rc: {file: .npmrc}
