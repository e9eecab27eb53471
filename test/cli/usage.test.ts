/** @module-tag long */
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { createProgram } from '../../src/cli/program.ts'
import { freePort } from '../support/otp.ts'
import { Home, runCommand, runHere } from './support.ts'

const program = createProgram()
const commands = program.commands.map((command) => command.name())
/** The commands without subcommands, by their full names. */
const leafCommands = program.commands.flatMap((command) =>
  command.commands.length === 0
    ? [command.name()]
    : command.commands.map((inner) => `${command.name()} ${inner.name()}`),
)

describe('every command', () => {
  it('is in the expected command list', () => {
    expect(commands).toEqual([
      'start',
      'epmd',
      'names',
      'ping',
      'nodes',
      'call',
      'rpc',
      'types',
      'send',
      'pub',
      'sub',
      'store',
      'actors',
      'locks',
      'doctor',
      'status',
      'top',
      'serve',
      'demo',
      'completion',
    ])
  })

  it.each(leafCommands)('%s has help with an example, and supports --json', async (name) => {
    const { code, text } = await runHere([...name.split(' '), '--help'])
    expect(code).toBe(0)
    expect(text).toMatch(new RegExp(`^Usage: tsunagi ${name} `))
    expect(text).toMatch(/Example:\n {2}.*tsunagi /)
    expect(text).toContain('--json')
  })
})

describe('tsunagi', () => {
  it('prints its version', async () => {
    expect((await runCommand(['--version'])).output).toEqual([
      JSON.parse(readFileSync(join(import.meta.dirname, '../../package.json'), 'utf8')).version,
    ])
  })

  it.each([
    ['a missing argument', ['ping'], "missing required argument 'node'"],
    ['an unknown command', ['pnig', 'a@127.0.0.1'], "unknown command 'pnig'; did you mean ping?"],
    ['an unknown option', ['names', '--prot', '1'], "unknown option '--prot'; did you mean --port?"],
    ['a port that is none', ['names', '--port', 'epmd'], 'whole number from 1 to 65535'],
    ['a node name that is none', ['ping', 'nonsense'], 'expected a node name such as "b@127.0.0.1"'],
    ['a bad term', ['call', 'a@127.0.0.1', 'x', '{a'], 'a bracket is not closed'],
    ['no module', ['rpc', 'a@127.0.0.1', 'sum'], 'm:f: expected module and function, such as lists:sum'],
    ['arguments that are no list', ['rpc', 'a@127.0.0.1', 'lists:sum', '{1, 2}'], 'expected a list of arguments'],
    ['a bad term to send', ['send', 'a@127.0.0.1', 'x', '[1 2]'], 'is there a comma missing'],
    ['two kinds of names', ['start', '--name', 'a@127.0.0.1', '--sname', 'a'], 'cannot be used with'],
    ['a long name without a long host', ['start', '--name', 'a@b', '--cookie', 'c'], 'a host with a dot or a colon'],
    ['a bad place to listen', ['start', '--listen', 'a:b:99'], 'host:port'],
  ])('exits with 2 and an explanation for %s', async (_title, args, message) => {
    const { code, text } = await runCommand(args)
    expect(text).toContain(message)
    expect(text).not.toMatch(/^ +at /m)
    expect(code).toBe(2)
  })

  it('help COMMAND SUBCOMMAND shows help for the subcommand', async () => {
    expect((await runHere(['help', 'store', 'get'])).text).toMatch(/^Usage: tsunagi store get /)
    expect((await runHere(['help', 'store'])).text).toMatch(/^Usage: tsunagi store /)
    expect((await runHere(['help', 'names'])).text).toMatch(/^Usage: tsunagi names /)
  })

  it.runIf(process.platform === 'linux')('reports in one line that the output cannot be written', async () => {
    const { code, text } = await runCommand([], { within: ['sh', '-c', 'exec "$0" "$@" --version > /dev/full'] })
    expect([code, text]).toEqual([1, 'tsunagi: the output cannot be written: ENOSPC: no space left on device'])
  })

  it.runIf(process.platform === 'linux')("fails if a server's help cannot be written", async () => {
    const { code } = await runCommand([], { within: ['sh', '-c', 'exec "$0" "$@" start --help > /dev/full'] })
    expect(code).toBe(1)
  })

  it('reports errors as JSON with --json, and with a stack trace with DEBUG', async () => {
    const port = await freePort()
    const json = await runCommand(['names', '--port', String(port), '--json'])
    expect(json.code).toBe(1)
    expect(JSON.parse(json.text)).toMatchObject({
      error: { code: 'ERR_EPMD_UNREACHABLE', message: expect.stringContaining(String(port)) },
    })
    const debug = await runCommand(['names', '--port', String(port)], { env: { DEBUG: '1' } })
    expect(debug.text).toMatch(/^ +at /m)
  })

  it('exits with 1 and a suggestion if no EPMD is running', async () => {
    const epmdPort = await freePort()
    const names = await runCommand(['names'], { epmdPort })
    expect(names.code).toBe(1)
    expect(names.text).toContain(`no node answers on 127.0.0.1 (EPMD port ${epmdPort}: ECONNREFUSED)`)
    expect(names.text).toContain('tsunagi epmd')
    const ping = await runCommand(['ping', 'a@127.0.0.1'], { epmdPort })
    expect(ping.code).toBe(1)
    expect(ping.text).toContain(`pang: a@127.0.0.1: no node answers on 127.0.0.1 (EPMD port ${epmdPort}: ECONNREFUSED)`)
    expect(ping.text).toContain('Find out why with: tsunagi doctor a@127.0.0.1')
  })
})

describe('the cookie file', () => {
  it('is created if it does not exist, readable only by its owner, and never replaced', async () => {
    using home = new Home()
    const path = join(home.path, '.erlang.cookie')
    const run = () => runCommand(['ping', 'a@127.0.0.1'], { home })
    expect((await run()).code).toBe(1)
    const cookie = readFileSync(path, 'latin1')
    expect(cookie).toMatch(/^c_[\w-]{52}$/)
    expect(statSync(path).mode & 0o777).toBe(0o400)
    await run()
    expect(readFileSync(path, 'latin1')).toBe(cookie)
  })

  it('is not created if a cookie is given', async () => {
    using home = new Home()
    await runCommand(['ping', 'a@127.0.0.1', '--cookie', 'secret'], { home })
    await runCommand(['ping', 'a@127.0.0.1'], { home, cookie: 'secret' })
    expect(() => statSync(join(home.path, '.erlang.cookie'))).toThrow('ENOENT')
  })
})
