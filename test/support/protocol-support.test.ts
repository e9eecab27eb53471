import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import * as op from '../../src/erlang/link/control.ts'
import { DFLAG } from '../../src/erlang/link/flags.ts'
import * as tags from '../../src/erlang/term/tags.ts'
import { isTestOf } from './test-titles.ts'

const top = new URL('../../', import.meta.url)
const read = (path: string) => readFileSync(new URL(path, top), 'utf8')

/** A flag, tag or message of a protocol. */
interface Row {
  /** Identifiers and message forms are in backticks. */
  readonly name: string
  /** The number on the wire, or the bit of a capability flag. */
  readonly number?: number
  /** Each is a path below `test/`, a colon and a test title. */
  readonly tests: readonly string[]
}

const coverage: Readonly<Record<string, readonly Row[]>> = JSON.parse(
  read('test/support/fixtures/protocol-coverage.json'),
)

function rows(section: string): readonly Row[] {
  const found = coverage[section]
  if (found === undefined) throw new Error(`there is no section ${section}`)
  return found
}

/** The names and numbers of a section. */
const numbered = (section: string) => rows(section).map(({ name, number }) => [name.replaceAll('`', ''), number])

/** The distinct labels of a section's messages: `{label, …}` or `label`. */
const labels = (section: string) => [
  ...new Set(rows(section).flatMap(({ name }) => /^`\{?(?:tsunagi_mesh, 1, )?(\w+)/.exec(name)?.[1] ?? [])),
]

const exported = (constants: Readonly<Record<string, unknown>>) =>
  Object.entries(constants).filter((entry): entry is [string, number] => typeof entry[1] === 'number')

/** Every atom that a file creates by name, except `others`. */
function atomsOf(path: string, ...others: readonly string[]): string[] {
  const made = Array.from(read(path).matchAll(/\batom\('([^']+)'\)/g), ([, name]) => name as string)
  return [...new Set(made)].filter((name) => !others.includes(name))
}

/** The kinds of messages that a file describes. */
function kindsIn(path: string): string[] {
  const forms = Array.from(read(path).matchAll(/^(?:export )?const \w+s = tagged\({(.*?)^}\)/gms))
  return forms.flatMap(([text]) => Array.from(text.matchAll(/^ {2}(\w+): /gm), ([, name]) => name as string))
}

describe('the protocol coverage table', () => {
  it('has a row for every capability flag with its bit, and no other', () => {
    const bits = Object.entries(DFLAG).map(([name, flag]) => [name, flag.toString(2).length - 1])
    expect(numbered('Capability flags')).toEqual(bits)
  })

  it('has a row for every operation of control messages, and no other', () => {
    const operations = exported(op).sort(([, a], [, b]) => a - b)
    expect(numbered('Control messages')).toEqual(operations)
  })

  it('has a row for every tag of frames and terms, and no other', () => {
    const { DIST_HEADER, FIRST_FRAGMENT, NEXT_FRAGMENT, PASS_THROUGH, ...ofTerms } = tags
    const frames = rows('Frames').flatMap(({ name }) => /(\d+)`/.exec(name)?.[1] ?? [])
    expect(frames.map(Number)).toEqual([PASS_THROUGH, DIST_HEADER, FIRST_FRAGMENT, NEXT_FRAGMENT])
    expect(numbered('Terms')).toEqual(exported(ofTerms).sort(([, a], [, b]) => a - b))
  })

  it('has a row for every EPMD message, and no other', () => {
    const wire = read('src/erlang/epmd/wire.ts')
    const named = new Map(
      Array.from(wire.matchAll(/^(?:const| \* +) ([A-Z0-9_]+)(?: =)? +(\d+)\b/gm), ([, name, number]) => [
        name,
        Number(number),
      ]),
    )
    const requests = Array.from(/const requestTags = {(.*)}/.exec(wire)?.[1]?.matchAll(/: (\d+)/g) ?? [], ([, tag]) =>
      Number(tag),
    )
    expect(requests.length).toBeGreaterThan(5)
    expect([...named.values()]).toEqual(expect.arrayContaining(requests))
    expect(numbered('EPMD').sort()).toEqual([...named].sort())
  })

  it.each<[section: string, path: string, others: string[]]>([
    [
      'Requests to net_kernel',
      'net-kernel.ts',
      ['yes', 'ignored', 'EXIT', 'notsup', 'error', 'not_supported', 'pg', 'monitor_scope'],
    ],
    [
      'Requests to rex',
      'rpc/rex.ts',
      ['rex', '$gen_cast', 'badrpc', 'badarg', 'system_limit', 'features_reply', 'erpc', 'nonexisting_name'],
    ],
    ['Messages of pg', 'pg/peer-scope.ts', ['$gen_cast']],
    ['Monitors of pg groups', 'pg/scope-server.ts', ['group', 'join', 'DOWN', 'shutdown']],
    ['Messages of Phoenix.PubSub', '../../pubsub/embedded/messages.ts', []],
  ])('has a row under %s for everything in %s, and no other', (section, path, others) => {
    expect(labels(section).sort()).toEqual(atomsOf(`src/erlang/kernel/${path}`, ...others).sort())
  })

  it('has a row for every message between Tsunagi nodes, and no other', () => {
    expect(labels('Between Tsunagi nodes').sort()).toEqual(kindsIn('src/erlang/kernel/mesh/messages.ts').sort())
  })

  it('has a row for every message of global, and for every request to global_name_server, and no other', () => {
    const kinds = kindsIn('src/erlang/kernel/global/messages.ts')
    const [, plain = ''] =
      /^ {2}#handleAtomRequest(.*?)^ {2}}/ms.exec(read('src/erlang/kernel/global/name-server.ts')) ?? []
    const bare = Array.from(plain.matchAll(/case '(\w+)'/g), ([, name]) => name as string)
    expect([kinds.length, bare.length]).toEqual([16, 8])
    const all = [...labels('Messages of global'), ...labels('Requests to global_name_server')]
    expect(all.sort()).toEqual([...kinds, ...bare].sort())
  })

  it.each(Object.keys(coverage))('names an existing test for each row of %s', (section) => {
    const table = rows(section)
    expect(table.length).toBeGreaterThan(2)
    for (const { name, tests } of table) {
      expect(tests, name).not.toEqual([])
      for (const proof of tests) {
        const [, file, title] = /^([\w/-]+\.test\.ts): (.+)$/.exec(proof) ?? []
        if (file === undefined || title === undefined) throw new Error(`${name} has no proof: ${proof}`)
        expect(isTestOf(`test/${file}`, title), `${name}: ${file} has no test "${title}"`).toBe(true)
      }
    }
  })
})
