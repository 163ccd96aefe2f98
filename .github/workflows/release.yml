# Makes the files of a release for a pushed tag, and attaches them to a draft. A maintainer publishes the draft when
# `.ci/run --all` and `scripts/test-long` have passed on that commit.
#
# The repository's variables MAINTAINER, IMAGE and GO_MODULE are optional. The head of scripts/release explains them.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  build:
    runs-on: ubuntu-24.04
    # The program is built twice, and each build takes about an hour of CPU time.
    timeout-minutes: 300
    container:
      # scripts/release needs Debian and, for mmdebstrap, root. The version of Rust is that of check.yml.
      image: rust:1.95.0-bookworm
      # mmdebstrap mounts /proc and /sys in the image that it makes. --init collects the nodes that have ended.
      options: --cap-add SYS_ADMIN --security-opt apparmor=unconfined --init
      # The nodes of bench/train write to /tmp. On the container's overlay file system they might not send
      # from the page cache, and the compiler would take that code for unimportant.
      volumes:
        - /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check that the tag names the version in Cargo.toml
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
      # The folder belongs to the runner's user, so git would refuse to tell root its commit.
      - run: git config --global --add safe.directory "$PWD"
      - name: Install what scripts/release needs
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends default-jdk-headless maven mmdebstrap python3-venv
          rustup component add llvm-tools
      # Debian's Go is too old for the load generator.
      - uses: actions/setup-go@v5
        with:
          go-version-file: bench/load/go.mod
          cache: false
      - run: scripts/release target/release-files
        env:
          MAINTAINER: ${{ vars.MAINTAINER }}
          IMAGE: ${{ vars.IMAGE }}
          GO_MODULE: ${{ vars.GO_MODULE }}
      # This keeps the folder as it was made, which is what `scripts/drill release` takes.
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/release-files
          if-no-files-found: error
          compression-level: 0

  # A job of its own, so that the token which may write never meets the build and the libraries that it runs.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: release
      # A release of GitHub has no folders. So each folder, such as the Maven repository, becomes an archive, and
      # SHA256SUMS is written again to list exactly the files that are attached.
      - name: Pack the folders
        working-directory: release
        run: |
          sha256sum --check --quiet SHA256SUMS
          rm SHA256SUMS
          shopt -s nullglob
          for folder in */; do
            tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --remove-files \
              --file "vltava-${folder%/}-${GITHUB_REF_NAME#v}.tar.gz" "$folder"
          done
          sha256sum -- * >../SHA256SUMS
          mv ../SHA256SUMS .
      - name: Sign the checksums
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          [ -n "$KEY" ] || exit 0
          (umask 077 && printenv KEY >"$RUNNER_TEMP/key")
          ssh-keygen -q -Y sign -n vltava-release -f "$RUNNER_TEMP/key" release/SHA256SUMS
      - name: Attach the files to a draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --title "Vltava ${GITHUB_REF_NAME#v}" \
            --notes "docs/start/install.md describes these files. Read docs/run/upgrading.md before an upgrade."
