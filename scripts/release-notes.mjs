// Prints this version's changelog section as release notes. Fails if any file specifies a different version.
// Usage: node scripts/release-notes.mjs [TAG]. Without a tag, or for a prerelease, the section may still be marked as
// unreleased.
import { readFileSync } from 'node:fs'

const read = (path) => readFileSync(new URL(`../${path}`, import.meta.url), 'utf8')
const [, , tag] = process.argv
const { version } = JSON.parse(read('package.json'))

const [, elixir] = /^ +version: "(.+)",$/m.exec(read('elixir/mix.exs')) ?? []
if (elixir !== version) throw new Error(`package.json has version ${version}, and elixir/mix.exs has ${elixir}`)
if (tag !== undefined && tag !== `v${version}`) throw new Error(`the tag is ${tag}, and the version ${version}`)

const sections = new Map(
  read('CHANGELOG.md')
    .split(/^## /m)
    .map((section) => [/^\[(.+?)\]/.exec(section)?.[1], section.slice(section.indexOf('\n')).trim()]),
)
const isFinal = tag !== undefined && !version.includes('-')
const notes = sections.get(version) ?? (isFinal ? undefined : sections.get('Unreleased'))
if (!notes) throw new Error(`CHANGELOG.md has no section [${version}]`)

// Release notes appear on a separate page, where relative links would break.
const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: repository } = process.env
const files = repository === undefined ? '' : `${server}/${repository}/blob/v${version}/`
console.log(notes.replaceAll(/\]\((?![a-z]+:|#)/g, `](${files}`))
