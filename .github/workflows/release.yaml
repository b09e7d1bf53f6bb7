# Publishes the files of make release for a tag such as v1.2.3, after the tests have passed.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: debian:12 # fixes the versions of tar, gzip, zip and dpkg-deb, on which the checksums depend
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - name: Check that the tag matches internal/buildinfo/VERSION
        run: test "$GITHUB_REF_NAME" = "v$(cat internal/buildinfo/VERSION)"
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          cache: false
      - run: make release VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: bin/release

  test:
    needs: build
    uses: ./.github/workflows/ci.yaml

  # Only this job can write to the repository, and it runs none of the repository's code.
  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - run: >-
          gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --verify-tag
          --prerelease=${{ contains(github.ref_name, '-') }} --title "Trunkline ${GITHUB_REF_NAME#v}"
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_TOKEN: ${{ github.token }}
