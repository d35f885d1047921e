# Pushes the image of a release when its draft is published. It runs no code of the repository or of its dependencies.
#
# To turn it on, set the variable IMAGE_REPOSITORY, such as registry.example.com/quorate/etcd, and the secret IMAGE_CREDENTIALS as
# USER:PASSWORD.
name: Image

on:
  release:
    types: [published]

permissions:
  contents: read
  attestations: read

jobs:
  push:
    if: vars.IMAGE_REPOSITORY != ''
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      # The files of a draft can be replaced, so their provenance is verified first.
      - name: Push the image
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          CREDENTIALS: ${{ secrets.IMAGE_CREDENTIALS }}
        run: |
          image=quorate-${GITHUB_REF_NAME#v}-image
          for file in "$image.tar" "$image.tags"; do
            gh release download "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --pattern "$file"
            gh attestation verify "$file" --repo "$GITHUB_REPOSITORY" --source-ref "refs/tags/$GITHUB_REF_NAME" \
              --signer-workflow "$GITHUB_REPOSITORY/.github/workflows/release.yml"
          done
          skopeo login --username "${CREDENTIALS%%:*}" --password-stdin "${IMAGE_REPOSITORY%%/*}" <<<"${CREDENTIALS#*:}"
          while read -r tag; do
            skopeo copy --all --preserve-digests "oci-archive:$image.tar" "docker://$IMAGE_REPOSITORY:$tag"
          done <"$image.tags"
