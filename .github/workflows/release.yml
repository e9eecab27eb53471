name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/ci.yml

  npm:
    name: npm
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      # npm's trusted publishing exchanges this identity for a short-lived token, and adds provenance.
      id-token: write
    env:
      # A version such as 0.6.0-rc.1 must not become npm's `latest`.
      IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 24
          package-manager-cache: false
          registry-url: https://registry.npmjs.org
      - run: node scripts/release-notes.mjs "$GITHUB_REF_NAME" > "$RUNNER_TEMP/notes.md"
      - run: npm ci
      - run: npm pkg set "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
      - run: npm publish --access public --tag ${{ env.IS_PRERELEASE == 'true' && 'next' || 'latest' }}
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$IS_PRERELEASE" --notes-file "$RUNNER_TEMP/notes.md"
        env:
          GH_TOKEN: ${{ github.token }}

  hex:
    name: Hex
    needs: npm
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    env:
      # Only this environment depends on ExDoc.
      MIX_ENV: docs
    steps:
      - uses: actions/checkout@v7
      - uses: erlef/setup-beam@v1
        with:
          otp-version: '28'
          elixir-version: '1.19'
      - run: cp LICENSE elixir/
      - run: mix deps.get && mix docs --warnings-as-errors
        working-directory: elixir
      # This publishes the package to Hex, and its documentation to HexDocs.
      - run: mix hex.publish --yes
        working-directory: elixir
        env:
          HEX_API_KEY: ${{ secrets.HEX_API_KEY }}
