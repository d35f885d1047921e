# Calls .ci/release for a tag, and attaches its files to a draft of the release.
#
# To publish the image, too, set the variable IMAGE_REPOSITORY, such as registry.example.com/quorate/etcd, and the secret
# IMAGE_CREDENTIALS as USER:PASSWORD.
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
      image: rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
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
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            target/release-files
            target/dist/image/tags
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository or of its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - name: Attach the files
        env:
          GH_TOKEN: ${{ github.token }}
        working-directory: release-files
        run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md." -- *
      - name: Push the image
        if: env.IMAGE_REPOSITORY != ''
        env:
          CREDENTIALS: ${{ secrets.IMAGE_CREDENTIALS }}
        run: |
          skopeo login --username "${CREDENTIALS%%:*}" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"${CREDENTIALS#*:}"
          while read -r tag; do
            skopeo copy --all "oci-archive:release-files/quorate-${GITHUB_REF_NAME#v}-image.tar" "docker://$IMAGE_REPOSITORY:$tag"
          done <dist/image/tags
