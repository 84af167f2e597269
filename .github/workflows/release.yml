# Builds the files of a release and attaches them to a draft. See RELEASING.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    # With pipefail.
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: The tag matches the version in Cargo.toml
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Packages and tarball
        run: |
          docker build -f mailrook/dist/Containerfile --build-arg DEBFULLNAME --build-arg DEBEMAIL \
            --target packages --output "$RUNNER_TEMP/release" .
          deploy/tarball.sh "$RUNNER_TEMP"/release/mailrook_*.deb
          [ "$ARCHITECTURE" = amd64 ] || rm "$RUNNER_TEMP"/release/*_all.deb
      - name: Image, from the same build
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build -f mailrook/dist/Containerfile --build-arg DEBFULLNAME --build-arg DEBEMAIL \
            -t mailrook -t "mailrook:$version" .
          docker run --rm mailrook --version
          docker save mailrook | gzip >"$RUNNER_TEMP/release/mailrook-$version-image-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: ${{ runner.temp }}/release
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: release
          merge-multiple: true
      - run: helm package deploy/helm/mailrook --destination release
      - run: sha256sum mailrook* >SHA256SUMS
        working-directory: release
      - name: Draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1 ||
            gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Mailrook ${GITHUB_REF_NAME#v}" --notes ""
          gh release upload "$GITHUB_REF_NAME" --clobber release/*
