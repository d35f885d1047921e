# Calls .ci/release for a tag, signs the provenance of its files, and attaches them to a draft of the release. image.yml pushes the
# image once that draft is published.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # buildah and the checks of the packages make namespaces and roots of their own.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v5
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl
          rustup component add llvm-tools
          dpkg --add-architecture arm64
          apt-get update --quiet
          apt-get install --yes --quiet --no-install-recommends gcc-aarch64-linux-gnu musl-dev musl-dev:arm64 ca-certificates tzdata \
            buildah lintian mmdebstrap qemu-user-static
      - name: Build and check
        run: bash .ci/release "$GITHUB_REF_NAME" --check
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/release-files
          if-no-files-found: error

  # Only this job may write and sign, and it runs no code of the repository or of its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release-files
      - name: Check the files, and read the image's digest
        id: image
        # Unlike the default shell, this one notices a failure in a pipe.
        shell: bash
        working-directory: release-files
        run: |
          sha256sum --check SHA256SUMS
          digest=$(skopeo inspect --raw "oci-archive:quorate-${GITHUB_REF_NAME#v}-image.tar" | sha256sum)
          echo "digest=sha256:${digest%% *}" >>"$GITHUB_OUTPUT"
      - name: Sign the provenance of the files
        uses: actions/attest@v4
        with:
          subject-path: release-files/*
      # A registry knows the image by the digest of its index, and not by that of the archive.
      - name: Sign the provenance of the image
        uses: actions/attest@v4
        with:
          subject-name: ${{ env.IMAGE_REPOSITORY || 'quorate' }}
          subject-digest: ${{ steps.image.outputs.digest }}
      - name: Attach the files
        env:
          GH_TOKEN: ${{ github.token }}
        working-directory: release-files
        run: |
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --prerelease=${{ contains(github.ref_name, '-') }} \
            --verify-tag --notes "See CHANGELOG.md." -- *
