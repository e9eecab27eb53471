/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { Authority } from '../support/certificates.ts'
import { freePort, startErl } from '../support/otp.ts'
import { bareEnvironment, describeOtp } from '../support/releases.ts'
import { describeTools } from '../support/tools.ts'
import { Home, launch, newPlace, outcome, runCommand } from './support.ts'

describe('tsunagi start', () => {
  it('prints its addresses and the source of the cookie, never the cookie itself, and exits on SIGINT', async () => {
    const place = await newPlace('hush')
    await using start = launch(['start', '--name', 'a@127.0.0.1'], place)
    await start.waitForOutput(/^cookie +from TSUNAGI_COOKIE$/)
    const text = start.output.join('\n')
    expect(text).toMatch(/^node +a@127\.0\.0\.1 \(hidden\)$/m)
    expect(text).toMatch(/^listens +127\.0\.0\.1 port \d+$/m)
    expect(text).toMatch(new RegExp(`^EPMD +served by this process on port ${place.epmdPort}$`, 'm'))
    expect(text).not.toContain('hush')
    const ping = await runCommand(['ping', 'a@127.0.0.1', '--cookie', 'hush'], place)
    expect(ping.text).toContain('pong')
    start.kill('SIGINT')
    expect(await start.exited).toEqual({ code: 0, signal: null })
  })

  it('prints what other machines can reach, how it finds nodes, and what is not encrypted', async () => {
    using authority = new Authority()
    authority.write('a', {})
    const at = (name: string): string => authority.at(name)
    const config = at('tsunagi.config.json')
    const tls = { certFile: at('a.crt'), keyFile: at('a.key'), caFile: at('ca.crt') }
    const topologies = { lan: { strategy: { gossip: { port: await freePort() } } } }
    writeFileSync(config, JSON.stringify({ name: 'a@127.0.0.1', listen: { host: '0.0.0.0' }, tls, topologies }))
    const args = [
      'start',
      '--config',
      config,
      '--dashboard',
      '0.0.0.0:0',
      '--no-epmd',
      '--dashboard-token',
      'x'.repeat(20),
    ]
    await using start = launch(args, { cookie: 'secret' })
    await start.waitForOutput(/^config/)
    const text = start.output.join('\n')
    expect(text).toMatch(/^listens +0\.0\.0\.0 port \d+, TLS$/m)
    expect(text).toMatch(/^dashboard +http:\S+ \(0\.0\.0\.0 port \d+, no TLS\)$/m)
    expect(text).toMatch(/^topologies +lan \(gossip\)$/m)
    expect(text).toMatch(/^tsunagi: the dashboard listens on 0\.0\.0\.0 .* without TLS/m)
    expect(text).toMatch(/^tsunagi: listens on 0\.0\.0\.0 port \d+ with a cookie that can be guessed/m)
  })

  it('joins nodes with the same --cluster, without needing a name or cookie', async () => {
    using home = new Home()
    const place = { epmdPort: await freePort(), home }
    await using first = launch(['start', '--cluster', 'shop'], place)
    await first.waitForOutput(/^node /)
    await using other = launch(['start', '--cluster', 'bank'], place)
    await other.waitForOutput(/^node /)
    await using second = launch(['start', '--cluster', 'shop'], place)
    await Promise.all([first.waitForOutput(/^\+ /), second.waitForOutput(/^\+ /)])
    expect(other.output.filter((line) => line.startsWith('+'))).toEqual([])
  })

  it('stays connected to the --connect nodes, and prints connections and disconnections as JSON', async () => {
    const place = await newPlace()
    const peers = 'b@127.0.0.1,c@127.0.0.1'
    const args = ['start', '--name', 'a@127.0.0.1', '--visible', '--json', '--connect', peers, '--cookie', 'secret']
    await using a = launch(args, place)
    expect(JSON.parse(await a.waitForOutput(/started/))).toMatchObject({
      event: 'started',
      name: 'a@127.0.0.1',
      nodeType: 'visible',
      epmd: { port: place.epmdPort, served: true },
      cookie: 'option',
    })
    for (const round of [1, 2]) {
      const from = a.output.length
      await using b = launch(['start', '--name', 'b@127.0.0.1'], place)
      expect(JSON.parse(await a.waitForOutput(/nodeup/, { from })), `round ${round}`).toMatchObject({
        node: 'b@127.0.0.1',
        nodeType: 'hidden',
      })
      b.kill('SIGTERM')
      expect((await b.exited).code).toBe(0)
      await a.waitForOutput(/nodedown/, { from })
    }
  })

  it('works without EPMD', async () => {
    const port = await freePort()
    const own = ['--no-epmd', '--listen', `127.0.0.1:${port}`]
    await using a = launch(['start', '--name', 'a@127.0.0.1', ...own], { cookie: 'secret' })
    await a.waitForOutput(/^EPMD +none$/)
    const peer = `a@127.0.0.1:${port}`
    await using b = launch(['start', '--name', 'b@127.0.0.1', '--no-epmd', '--connect', peer], { cookie: 'secret' })
    await b.waitForOutput(/^\+ a@127\.0\.0\.1 \(hidden\)$/)
    expect(await a.waitForOutput(/^\+ /)).toBe('+ b@127.0.0.1 (hidden)')
  })

  it('reports that a name is taken, with a solution', async () => {
    const place = await newPlace()
    await using first = launch(['start', '--name', 'a@127.0.0.1'], place)
    await first.waitForOutput(/^cookie/)
    const second = await runCommand(['start', '--name', 'a@127.0.0.1'], place)
    expect(second.code).toBe(1)
    expect(second.text).toContain('Choose another --name')
  })

  it('logs as JSON at the requested level', async () => {
    const place = await newPlace()
    const args = ['start', '--name', 'a@127.0.0.1', '--connect', 'b@127.0.0.1', '--log-level', 'warn']
    await using start = launch(args, place)
    const line = await start.waitForOutput(/^\{.*ERR_CONNECT/)
    expect(JSON.parse(line)).toMatchObject({ level: 40, node: 'b@127.0.0.1', code: 'ERR_CONNECT_NOT_REGISTERED' })
  })
})

describe('tsunagi start --dashboard', () => {
  const args = (...more: string[]) => ['start', '--name', 'a@127.0.0.1', ...more]

  it('prints its URL, and accepts the token from the environment', async () => {
    const token = 'ein-langes-geheimnis'
    const env = { TSUNAGI_DASHBOARD_TOKEN: token }
    await using start = launch(args('--dashboard', '--json'), { ...(await newPlace()), env })
    const { dashboard } = JSON.parse(await start.waitForOutput(/started/))
    expect(dashboard).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/$/)
    expect((await fetch(`${dashboard}api/overview`)).status).toBe(401)
    const seen = await fetch(`${dashboard}api/overview`, { headers: { authorization: `Bearer ${token}` } })
    expect(await seen.json()).toMatchObject({ self: 'a@127.0.0.1' })
    expect(start.output.join()).not.toContain(token)
  })

  it('accepts a port, and reports if it is taken', async () => {
    const [place, port] = [await newPlace(), String(await freePort())]
    await using start = launch(args('--dashboard', port), place)
    const link = await start.waitForOutput(new RegExp(`^dashboard +http://127\\.0\\.0\\.1:${port}/\\?token=\\w{32}$`))
    const overview = `http://127.0.0.1:${port}/api/overview`
    expect((await fetch(overview)).status).toBe(401)
    expect((await fetch(overview, { headers: { authorization: `Bearer ${link.slice(-32)}` } })).status).toBe(200)
    const second = await runCommand(['start', '--name', 'b@127.0.0.1', '--dashboard', port], place)
    expect(second.text).toContain('the dashboard cannot listen')
    expect(second.text).toContain('Choose another port, or 0')
    expect(second.code).toBe(1)
  })

  it('requires a token to listen for other machines', async () => {
    const { code, text } = await runCommand(args('--dashboard', '0.0.0.0:0'))
    expect(text).toMatch(/^tsunagi: dashboard\.(host|token): expected/)
    expect(code).toBe(2)
  })
})

describe('tsunagi start on SIGTERM', () => {
  it('completes in-flight calls', async () => {
    const place = await newPlace()
    const args = ['start', '--name', 'r@127.0.0.1', '--deadline', '60000', '--repl']
    await using start = launch(args, place)
    // Keeps the pipe open.
    start.writeLine("const asked = new Promise((go) => process.once('SIGTERM', () => setTimeout(go, 200, 'answered')))")
    start.writeLine("const work = () => (console.log('began'), asked)")
    start.writeLine("node.expose('m', { work })")
    start.writeLine("console.log('exposed')")
    await start.waitForOutput(/^exposed$/)
    await using call = launch(['rpc', 'r@127.0.0.1', 'm:work', '--timeout', '60000'], place)
    await start.waitForOutput(/^began$/)
    start.kill('SIGTERM')
    expect((await outcome(call)).text).toContain('answered')
    expect(await start.exited).toEqual({ code: 0, signal: null })
  })
})

describe('tsunagi start --repl', () => {
  it('evaluates piped input line by line, with await and all globals', async () => {
    const place = await newPlace()
    await using repl = launch(['start', '--name', 'r@127.0.0.1', '--repl'], place)
    for (const line of [
      'node.name',
      'let tell',
      'const heard = new Promise((resolve) => { tell = resolve })',
      "const got = (m) => { console.log('got', m); tell('heard') }",
      "const pid = spawn(async (self) => { for await (const m of self) got(m) }, { name: 'sink' })",
      "await node.start({ handleCall: (request) => tuple(atom('ok'), request) }, { name: 'server' }), 'started'",
      'async function ask(what) {',
      "  return call('server', what)",
      '}',
      "await ask(parse('{a, 1.0}'))",
      "send('sink', [1, 2])",
      'await heard',
      'await ping(node.name)',
    ]) {
      repl.writeLine(line)
    }
    const { code, output } = await outcome(repl)
    expect(output.filter((line) => !line.startsWith('got'))).toEqual([
      "'r@127.0.0.1'",
      "'started'",
      '{ok,{a,1.0}}',
      'true',
      "'heard'",
      "'pong'",
    ])
    expect(output).toContain('got [ 1, 2 ]')
    expect(code).toBe(0)
  })

  it('evaluates all lines and exits with 1 if one threw', async () => {
    const place = await newPlace()
    await using repl = launch(['start', '--name', 'r@127.0.0.1', '--repl'], place)
    repl.writeLine("await Promise.reject(new Error('no luck'))")
    repl.writeLine('1 + 1')
    const { code, text, output } = await outcome(repl)
    expect(text).toContain('no luck')
    expect(output.at(-1)).toBe('2')
    expect(code).toBe(1)
  })
})

describeTools('tsunagi epmd', ['epmd'], () => {
  it('serves names that real epmd -names lists', async () => {
    const place = await newPlace()
    await using epmd = launch(['epmd', '--port', String(place.epmdPort)])
    await epmd.waitForOutput(/^listening on 127\.0\.0\.1/)
    await using a = launch(['start', '--name', 'a@127.0.0.1'], place)
    await a.waitForOutput(/^EPMD +port/)
    await epmd.waitForOutput(/^\+ a$/)
    const listed = execFileSync('epmd', ['-port', String(place.epmdPort), '-names'], {
      env: bareEnvironment(undefined),
      encoding: 'utf8',
    })
    expect(listed).toMatch(new RegExp(`running on port ${place.epmdPort} with data:\\s+name a at port \\d+`))
    a.kill('SIGINT')
    await epmd.waitForOutput(/^- a$/)
    epmd.kill('SIGINT')
    expect((await epmd.exited).code).toBe(0)
  })

  it('exits with 0 after a real epmd -kill, and with 1 if the port is taken', async () => {
    const port = String(await freePort())
    await using epmd = launch(['epmd', '--port', port])
    await epmd.waitForOutput(/^listening/)
    const second = await runCommand(['epmd', '--port', port])
    expect(second.code).toBe(1)
    expect(second.text).toContain(`cannot listen on port ${port}`)
    execFileSync('epmd', ['-port', port, '-kill'], { env: bareEnvironment(undefined), stdio: 'ignore' })
    expect((await epmd.exited).code).toBe(0)
  })
})

describeOtp('tsunagi start', (release) => {
  it('serves the EPMD that a real node registers with, and connects to the node', async () => {
    const place = await newPlace()
    await using start = launch(['start', '--name', 'a@127.0.0.1'], place)
    await start.waitForOutput(/^EPMD +served/)
    await using erl = await startErl({ release, name: 'e@127.0.0.1', epmdPort: place.epmdPort })
    expect(await erl.eval("net_adm:ping('a@127.0.0.1')")).toBe('pong')
    await start.waitForOutput(/^\+ e@127\.0\.0\.1 \(visible\)$/)
    const names = await runCommand(['names'], place)
    expect(names.output.map((line) => line.split(' ')[0])).toEqual(['a', 'e'])
  })
})
