/** @module-tag slow */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { describe, expect, it, vi } from 'vitest'
import { variables } from '../../src/config/environment.ts'
import { ConfigError, loadConfig } from '../../src/config/index.ts'
import { startNode } from '../../src/start/tsunagi.ts'
import { freePort } from '../support/otp.ts'
import { UNKNOWN_HOST } from '../support/unknown-host.ts'
import { Folder } from './folder.ts'

const none = { env: {} }
const typescript = (process.features as { typescript?: unknown }).typescript !== undefined

/** The error that `loadConfig` throws. */
async function refused(work: Promise<unknown>): Promise<ConfigError> {
  const error = await work.then(
    () => undefined,
    (thrown: unknown) => thrown,
  )
  expect(error).toBeInstanceOf(ConfigError)
  expect(error).toMatchObject({ code: 'ERR_CONFIG' })
  return error as ConfigError
}

describe('loadConfig', () => {
  it('reads a number in TSUNAGI_LISTEN as a port', async () => {
    using folder = new Folder()
    const { options } = await loadConfig({ cwd: folder.path, env: { TSUNAGI_LISTEN: '5001' } })
    expect(options.listen).toEqual({ port: 5001 })
  })

  it('adds name checks to an option file without repeating its paths', async () => {
    using folder = new Folder()
    const file = folder.write('a.json', '{ "tls": { "requireName": true } }')
    const { options } = await loadConfig({ file, sslDistOptfile: folder.write('dist.conf', '[].'), ...none })
    expect(await (options.tls as () => unknown)()).toMatchObject({ requireName: true })
  })

  it('does not quote an API key next to a syntax error', async () => {
    using folder = new Folder()
    const file = folder.write('sys.config', '[{app,[{api_key,"hunter2"} {a,1}]}].')
    expect(inspect(await refused(loadConfig({ file, ...none })))).not.toContain('hunter2')
  })

  it('does not quote the line of a syntax error', async () => {
    using folder = new Folder()
    folder.write('inner.cjs', "module.exports = { cookie: 'hunter2' ) }")
    const file = folder.write('a.cjs', "module.exports = require('./inner.cjs')")
    expect(inspect(await refused(loadConfig({ file, ...none })))).not.toContain('hunter2')
  })

  it('returns no options when there is no file and no variable', async () => {
    using folder = new Folder()
    expect(await loadConfig({ cwd: folder.path, ...none })).toEqual({ options: {}, file: undefined, ignored: [] })
  })

  it('reads the default export of a module, or its result if it is a function', async () => {
    using folder = new Folder({
      'a.mjs': "export default { name: 'a@127.0.0.1', connectTo: ['b@127.0.0.1'] }",
      'b.mjs': "export default async () => ({ sname: 'b' })",
      'c.cjs': "module.exports = { sname: 'c' }",
      'compiled.cjs': "Object.defineProperty(exports, '__esModule', { value: true }); exports.default = { sname: 'd' }",
    })
    const load = async (file: string) => (await loadConfig({ cwd: folder.path, file, ...none })).options
    expect(await load('a.mjs')).toEqual({ name: 'a@127.0.0.1', connectTo: ['b@127.0.0.1'] })
    expect(await load('b.mjs')).toEqual({ sname: 'b' })
    expect(await load('c.cjs')).toEqual({ sname: 'c' })
    expect(await load('compiled.cjs')).toEqual({ sname: 'd' })
  })

  it('looks for the default files in the working directory, or reads the file in TSUNAGI_CONFIG', async () => {
    using folder = new Folder({ 'tsunagi.config.json': '{ "sname": "j" }', 'other.json': '{ "sname": "o" }' })
    const cwd = folder.path
    const usual = await loadConfig({ cwd, ...none })
    expect(usual).toEqual({ options: { sname: 'j' }, file: join(cwd, 'tsunagi.config.json'), ignored: [] })
    folder.write('tsunagi.config.mjs', "export default { sname: 'm' }")
    expect((await loadConfig({ cwd, ...none })).options).toEqual({ sname: 'm' })
    expect((await loadConfig({ cwd, env: { TSUNAGI_CONFIG: 'other.json' } })).options).toEqual({ sname: 'o' })
    const given = { cwd, file: 'tsunagi.config.json', env: { TSUNAGI_CONFIG: 'other.json' } }
    expect((await loadConfig(given)).options).toEqual({ sname: 'j' })
  })

  it('creates the strategies that JSON files name', async () => {
    using folder = new Folder()
    const cwd = folder.path
    const topologies = {
      local: { strategy: 'localEpmd' },
      seeds: { strategy: { staticNodes: ['b@127.0.0.1'] }, interval: 30_000 },
    }
    const file = folder.write('tsunagi.config.json', JSON.stringify({ name: 'a@127.0.0.1', topologies }))
    const { options } = await loadConfig({ cwd, ...none })
    expect(options.topologies).toMatchObject({
      local: { strategy: { name: 'localEpmd' } },
      seeds: { strategy: { name: 'staticNodes' }, interval: 30_000 },
    })
    await using node = await startNode({ ...options, cookie: 'c', epmd: { port: await freePort() } })
    expect(node.topology('seeds').nodes).toBeTypeOf('function')
    folder.write('tsunagi.config.json', JSON.stringify({ topologies: { t: { strategy: 'gosip' } } }))
    const wrong = await refused(loadConfig({ cwd, ...none }))
    expect(wrong).toMatchObject({ source: file, option: 'topologies.t.strategy', value: 'gosip' })
    expect(wrong.message).toContain(`${file}: topologies.t.strategy: unknown strategy "gosip"; expected one of`)
    folder.write('tsunagi.config.json', JSON.stringify({ topologies: { t: { strategy: { staticNodes: ['b'] } } } }))
    const place = 'topologies.t.strategy.staticNodes'
    const bad = await refused(loadConfig({ cwd, ...none }))
    expect(bad).toMatchObject({ option: place })
    expect(bad.message).toContain(`${file}: ${place}: nodes[0]: expected a node name`)
    folder.write(
      'tsunagi.config.json',
      JSON.stringify({ topologies: { t: { strategy: { name: 'dns', query: 'x' } } } }),
    )
    expect((await refused(loadConfig({ cwd, ...none }))).message).toContain(
      'expected the name of a strategy, or an object such as { "dns": { … } }',
    )
  })

  it('accepts instances of strategy classes with any fields', async () => {
    using folder = new Folder({
      'x.mjs': `class Registry { name = 'registry'; url; discover() { return [] } }
        export default { topologies: { t: { strategy: new Registry() } } }`,
    })
    const { options } = await loadConfig({ cwd: folder.path, file: 'x.mjs', ...none })
    expect(options.topologies).toMatchObject({ t: { strategy: { name: 'registry' } } })
  })

  it('names the file, the option and the invalid value, except for secrets', async () => {
    using folder = new Folder()
    const load = (json: string) => loadConfig({ file: folder.write('x.json', json), ...none })
    const file = join(folder.path, 'x.json')
    const wrong = await refused(load('{ "netTickTime": "1m" }'))
    expect(wrong).toMatchObject({ source: file, option: 'netTickTime', value: '1m' })
    expect(wrong.message).toMatch(/x\.json: netTickTime: expected milliseconds .*, got "1m"$/)
    expect((await refused(load('{ "nam": "a@b.c" }'))).message).toContain('did you mean name?')
    const secret = await refused(load('{ "cookie": "hush\\n" }'))
    expect(secret).toMatchObject({ option: 'cookie', value: undefined })
    expect(secret.message).not.toContain('hush')
    for (const strategy of ['"gossip": "hush"', '"gossip": ["hush"]', '"postgres": "postgres://app:hush@db/x"']) {
      const error = await refused(load(`{ "topologies": { "t": { "strategy": { ${strategy} } } } }`))
      expect(inspect(error, { depth: 10 })).not.toContain('hush')
      expect(error.message).toMatch(/topologies\.t\.strategy\.\w+: options: expected an object such as/)
    }
    expect((await refused(load('[1]'))).message).toContain('expected an object of node options')
  })

  it.each([
    ['{\n  "cookie": hush\n}', "Unexpected token 'h'"],
    ['{\n  "cookie": "hush",\n}', /^.*\(line 3, column 1\)$/],
    ['{ "cookie": "hush" "hush" }', /\(line 1, column 20\)$/],
    ['{ "cookie": "hush"', /\(line 1, column 19\)$/],
    ['{ "cookie": "hu\nsh" }', /\(line 1, column 16\)$/],
    ["{ 'cookie': 'hush' }", /\(line 1, column 3\)$/],
    ['', 'Unexpected end of JSON input'],
    ['hush', "Unexpected token 'h'"],
  ])('describes a JSON error without quoting the file: %j', async (json, says) => {
    using folder = new Folder({ 'x.json': json })
    const wrong = await refused(loadConfig({ cwd: folder.path, file: 'x.json', ...none }))
    expect(wrong.message.split('x.json: ')[1]).toMatch(says)
    expect(inspect(wrong, { depth: 10 })).not.toContain('hush')
  })

  it('reads JSON with a byte order mark, and rejects encodings other than UTF-8', async () => {
    using folder = new Folder()
    const file = folder.write('x.json', '\ufeff{ "sname": "büro" }')
    expect((await loadConfig({ file, ...none })).options).toEqual({ sname: 'büro' })
    for (const encoding of ['latin1', 'utf16le'] as const) {
      folder.write('x.json', Buffer.from('{ "sname": "büro" }', encoding))
      expect((await refused(loadConfig({ file, ...none }))).message).toBe(
        `${file}: it is not encoded as UTF-8: save it as UTF-8`,
      )
    }
  })

  it('recognizes uppercase file extensions', async () => {
    using folder = new Folder({ 'A.JSON': '{ "sname": "a" }', 'SYS.CONFIG': '[{kernel, [{net_ticktime, 30}]}].' })
    const load = async (file: string) => (await loadConfig({ cwd: folder.path, file, ...none })).options
    expect(await load('A.JSON')).toEqual({ sname: 'a' })
    expect(await load('SYS.CONFIG')).toMatchObject({ netTickTime: 30_000 })
  })

  it('explains errors in modules', async () => {
    using folder = new Folder({
      'syntax.mjs': 'export default {',
      'throws.mjs': "throw new Error('no luck')",
      'nothing.mjs': 'export const name = 1',
      'x.yaml': 'name: a',
    })
    const load = (file: string) => refused(loadConfig({ cwd: folder.path, file, ...none }))
    expect((await load('syntax.mjs')).source).toBe(join(folder.path, 'syntax.mjs'))
    expect((await load('throws.mjs')).message).toContain('throws.mjs: no luck')
    expect((await load('nothing.mjs')).message).toContain('expected a default export')
    expect((await load('x.yaml')).message).toContain('expected a file with the extension .js')
    expect((await load('gone.mjs')).message).toContain('gone.mjs: file not found')
  })

  it(`${typescript ? 'reads TypeScript' : 'reports that this version of Node.js cannot read TypeScript'}`, async () => {
    using folder = new Folder({ 'tsunagi.config.ts': "const name: string = 'a@127.0.0.1'\nexport default { name }" })
    const loaded = loadConfig({ cwd: folder.path, ...none })
    if (typescript) expect((await loaded).options).toEqual({ name: 'a@127.0.0.1' })
    else expect((await refused(loaded)).message).toMatch(/tsunagi\.config\.ts: Node\.js .* cannot read TypeScript/)
  })

  it('accepts boolean variables in any letter case', async () => {
    using folder = new Folder()
    const { options } = await loadConfig({
      cwd: folder.path,
      env: { TSUNAGI_VISIBLE: 'True', TSUNAGI_LISTEN: 'FALSE' },
    })
    expect(options).toEqual({ visible: true, listen: false })
  })

  it('prefers environment variables to the file', async () => {
    using folder = new Folder({
      'tsunagi.config.json': '{ "sname": "j", "cookie": "file", "visible": false, "netTickTime": 1000 }',
    })
    const env = {
      TSUNAGI_NAME: 'e@127.0.0.1',
      TSUNAGI_SNAME: '',
      TSUNAGI_COOKIE: 'env',
      TSUNAGI_CONNECT_TO: 'a@127.0.0.1, b@127.0.0.1:9100',
      TSUNAGI_VISIBLE: 'true',
      TSUNAGI_LISTEN: '[::1]:9000',
    }
    const { options } = await loadConfig({ cwd: folder.path, env })
    expect(options).toEqual({
      name: 'e@127.0.0.1',
      cookie: 'env',
      connectTo: ['a@127.0.0.1', 'b@127.0.0.1:9100'],
      visible: true,
      listen: { host: '::1', port: 9000 },
      netTickTime: 1000,
    })
    expect((await loadConfig({ cwd: folder.path, env: { TSUNAGI_LISTEN: 'false' } })).options.listen).toBe(false)
  })

  it('takes ports from TSUNAGI_PORTS and the host from the file, unless TSUNAGI_LISTEN has them', async () => {
    using folder = new Folder({ 'tsunagi.config.json': '{ "listen": { "host": "10.0.0.5", "port": "9100-9105" } }' })
    const listen = async (env: Readonly<Record<string, string>>) =>
      (await loadConfig({ cwd: folder.path, env })).options.listen
    const TSUNAGI_PORTS = '4370-4379'
    expect(await listen({})).toEqual({ host: '10.0.0.5', port: '9100-9105' })
    expect(await listen({ TSUNAGI_PORTS })).toEqual({ host: '10.0.0.5', port: '4370-4379' })
    expect(await listen({ TSUNAGI_PORTS, TSUNAGI_LISTEN: '10.0.0.6' })).toEqual({ host: '10.0.0.6', port: '4370-4379' })
    expect(await listen({ TSUNAGI_PORTS, TSUNAGI_LISTEN: ':5000-5009' })).toEqual({ port: '5000-5009' })
    expect(await listen({ TSUNAGI_PORTS, TSUNAGI_LISTEN: 'false' })).toBe(false)
    folder.write('tsunagi.config.json', '{ "listen": false }')
    expect(await listen({ TSUNAGI_PORTS })).toBe(false)
  })

  it.each([
    ['TSUNAGI_NAME', 'nohost', '"nohost"'],
    ['TSUNAGI_VISIBLE', 'maybe', 'expected true or false, got "maybe"'],
    ['TSUNAGI_LISTEN', 'a:b', 'got "a:b"'],
    ['TSUNAGI_LISTEN', ':9200-9100', 'listen.port: expected a port'],
    ['TSUNAGI_PORTS', '9100:9105', 'got "9100:9105"'],
    ['TSUNAGI_CONNECT_TO', 'a@h,b', '"b"'],
  ])('names the variable %s if its value is invalid', async (name, value, text) => {
    using folder = new Folder()
    const wrong = await refused(loadConfig({ cwd: folder.path, env: { [name]: value } }))
    expect(wrong).toMatchObject({ source: name })
    expect(wrong.message).toContain(text)
  })

  it('blames TSUNAGI_PORTS, not the variable or file being validated', async () => {
    using folder = new Folder({ 'tsunagi.config.json': '{ "name": "a@127.0.0.1" }' })
    vi.stubEnv('TSUNAGI_PORTS', 'many')
    try {
      const env = { TSUNAGI_NAME: 'b@127.0.0.1', TSUNAGI_PORTS: 'many' }
      expect(await refused(loadConfig({ cwd: folder.path, env }))).toMatchObject({ source: 'TSUNAGI_PORTS' })
    } finally {
      vi.unstubAllEnvs()
    }
  })

  it('rejects a long name together with a short one, and unknown options', async () => {
    using folder = new Folder()
    const env = { TSUNAGI_NAME: 'a@127.0.0.1', TSUNAGI_SNAME: 'a' }
    expect(await refused(loadConfig({ cwd: folder.path, env }))).toMatchObject({ source: 'TSUNAGI_SNAME' })
    await expect(loadConfig({ fil: 'x' } as never)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'fil' })
  })
})

describe('docs/reference/configuration.md', () => {
  it('lists exactly the supported variables', () => {
    const page = readFileSync(new URL('../../docs/reference/configuration.md', import.meta.url), 'utf8')
    const listed = Array.from(page.matchAll(/^\| `(TSUNAGI_\w+)` \|/gm), ([, name]) => name)
    expect(listed.sort()).toEqual(
      ['TSUNAGI_CONFIG', 'TSUNAGI_DASHBOARD_TOKEN', 'TSUNAGI_SSL_DIST_OPTFILE', ...Object.keys(variables)].sort(),
    )
  })
})

describe('the host in a node name', () => {
  it('must resolve to this machine', async () => {
    const epmd = { port: await freePort() }
    const start = (name: string) => startNode({ name, cookie: 'c', epmd })
    await expect(start(`a@${UNKNOWN_HOST}`)).rejects.toMatchObject({
      code: 'ERR_LISTEN',
      message: expect.stringContaining(`${UNKNOWN_HOST}, has no address`),
    })
    // An address range reserved for documentation (RFC 5737).
    await expect(start('a@192.0.2.1')).rejects.toMatchObject({
      code: 'ERR_LISTEN',
      message: expect.stringContaining('does not have that address'),
    })
  })
})
