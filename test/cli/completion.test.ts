/**
 * @module-tag build
 * @module-tag slow
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { candidates, FILES } from '../../src/cli/completion.ts'
import { createProgram } from '../../src/cli/program.ts'
import { Cluster } from '../support/cluster.ts'
import { describeNeeding, hasTool } from '../support/tools.ts'
import { runHere } from './support.ts'

let cluster: Cluster

beforeAll(async () => {
  cluster = await Cluster.create()
  await cluster.start('haru')
  const natsu = await cluster.start('natsu')
  await natsu.start({ handleCall: () => 1 }, { name: 'counter' })
  natsu.pubsub('MyApp.PubSub').subscribe('room:1')
  natsu.pubsub('MyApp.PubSub').subscribe("it's a room")
  const store = natsu.store({ name: 'prices', functions: { from: [] } })
  await store.define('sum', (a: number, b: number) => a + b)
})
afterAll(() => cluster[Symbol.asyncDispose]())

const values = async (line: string): Promise<readonly string[]> => {
  const found = await candidates(createProgram(), line.split(' '))
  return found.map(({ value }) => value)
}

describe('completion candidates', () => {
  it.each([
    ['p', ['ping', 'pub']],
    ['store ', ['list', 'get', 'put', 'delete', 'keys', 'watch', 'call']],
    ['start --log-level ', ['debug', 'info', 'warn', 'error', 'silent']],
    ['start --log-level w', ['warn']],
    ['start --d', ['--dashboard', '--dashboard-token', '--deadline']],
    ['ping --json --', ['--cookie', '--epmd-port', '--timeout', '--help']],
    ['demo --once s', ['store']],
    ['completion ', ['bash', 'zsh', 'fish']],
    ['top --sort ', ['node', 'state', 'rtt', 'in', 'out', 'queue', 'reconnects']],
    ['start --config ', [FILES]],
    ['start --cookie ', []],
    ['names more and', []],
  ])('%j', async (line, expected) => {
    const found = await values(line)
    expect(found.filter((value) => expected.length === 0 || expected.includes(value) || value === FILES)).toEqual(
      expected,
    )
  })

  it('include the nodes registered with EPMD', async () => {
    const line = `ping --epmd-port ${cluster.epmdPort} h`
    expect(await values(line)).toContain('haru@127.0.0.1')
    expect(await values(line)).not.toContain('natsu@127.0.0.1')
    expect(await values(`call --epmd-port ${cluster.epmdPort} natsu@`)).toContain('natsu@127.0.0.1')
    expect(await values(`start --epmd-port ${cluster.epmdPort} --connect haru@127.0.0.1 na`)).toContain(
      'natsu@127.0.0.1',
    )
  })

  it('include names from the target node', async () => {
    const on = (line: string): Promise<readonly string[]> => {
      const [command, rest = ''] = line.split(' NODE ')
      return values(`${command} natsu@127.0.0.1 --epmd-port ${cluster.epmdPort} --cookie c ${rest}`)
    }
    expect(await on('call NODE coun')).toEqual(['counter'])
    expect(await on('sub NODE MyApp')).toEqual(['MyApp.PubSub'])
    expect(await on('pub NODE MyApp.PubSub room:')).toEqual(['room:1'])
    expect(await on('store get NODE --store ')).toEqual(['prices'])
    expect(await on('store call NODE --store prices ')).toEqual(['sum'])
    expect(await on('store get NODE ')).toEqual([])
    expect(await values('call nobody@127.0.0.1 --epmd-port 1 coun')).toEqual([])
  })

  it('contain no nodes without an EPMD', async () => {
    expect(await values('ping --epmd-port 1 ')).toEqual([])
  })
})

// Process substitution uses /dev/fd, which on Linux is a link into /proc.
const missingForBash = [...(hasTool('bash') ? [] : ['bash']), ...(existsSync('/dev/fd') ? [] : ['/dev/fd'])]

describeNeeding('the bash script', missingForBash, () => {
  let folder: string

  beforeAll(async () => {
    folder = mkdtempSync(join(tmpdir(), 'tsunagi-bash-'))
    writeFileSync(join(folder, 'script.bash'), (await runHere(['completion', 'bash'])).text)
    writeFileSync(join(folder, 'tsunagi.config.mjs'), '')
    const main = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))
    writeFileSync(join(folder, 'tsunagi'), `#!/bin/sh\nexec '${process.execPath}' '${main}' "$@"\n`, { mode: 0o755 })
  })
  afterAll(() => rmSync(folder, { recursive: true, force: true }))

  /** The replacements bash offers for the current word, or for its part after the last @ or :. */
  function complete(line: string): readonly string[] {
    const program = `
      source ./script.bash
      complete -p tsunagi >&2
      COMP_LINE=$1 COMP_POINT=\${#1}
      _tsunagi ./tsunagi
      printf '%s\\n' "\${COMPREPLY[@]}"`
    const { status, stderr, stdout } = spawnSync('bash', ['--norc', '-c', program, 'bash', line], {
      cwd: folder,
      encoding: 'utf8',
      env: { PATH: process.env.PATH, ERL_EPMD_PORT: String(cluster.epmdPort), COMP_WORDBREAKS: ' \t\n"\'><=;|&(:@' },
    })
    expect([status, stderr]).toEqual([0, 'complete -F _tsunagi tsunagi\n'])
    return stdout.trimEnd().split('\n')
  }

  it('completes commands, options, choices, nodes and files', () => {
    expect(complete('tsunagi do')).toEqual(['doctor'])
    expect(complete('tsunagi names --t')).toEqual(['--timeout'])
    expect(complete('tsunagi ping na')).toContain('natsu@127.0.0.1')
    // Bash splits words at @.
    expect(complete('tsunagi ping natsu@12')).toEqual(['127.0.0.1'])
    expect(complete('tsunagi start --config tsunagi.c')).toEqual(['tsunagi.config.mjs'])
  })
})

describe('tsunagi completion', () => {
  it.each(['bash', 'zsh', 'fish'])('%s: prints the script, or a line of JSON that contains it', async (shell) => {
    const { code, text } = await runHere(['completion', shell])
    expect(code).toBe(0)
    expect(text).toContain('tsunagi')
    const json = await runHere(['completion', shell, '--json'])
    expect(JSON.parse(json.text)).toEqual({ shell, script: text })
  })
})
