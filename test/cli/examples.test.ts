/** @module-tag long */
import { readFileSync } from 'node:fs'
import { cp, mkdir, mkdtemp, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { io, type Socket } from 'socket.io-client'
import { describe, expect, it } from 'vitest'
import { describeServer } from '../engines/database/servers.ts'
import { startNodeProcess } from '../support/child.ts'
import { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { bareEnvironment, commandOf, describeOtp, libraryFolder, type Release } from '../support/releases.ts'
import { createDatabase, STORE_SERVERS } from '../support/store-server.ts'
import { describeSkipped, hasTool } from '../support/tools.ts'
import { Home, runCommand } from './support.ts'

const example = (name: string) => fileURLToPath(new URL(`../../examples/${name}`, import.meta.url))
const start = (name: string, args: readonly string[], epmdPort: number, env: Record<string, string> = {}) =>
  startNodeProcess([example(name), ...args], {
    env: { ERL_EPMD_PORT: String(epmdPort), TSUNAGI_COOKIE: 'hello', ...env },
  })

/** An example that has its own package.json, set up to use this checkout's packages as if they were installed. */
async function installed(name: string) {
  const path = await mkdtemp(join(tmpdir(), 'example-'))
  const top = fileURLToPath(new URL('../..', import.meta.url))
  await cp(example(name), join(path, name), { recursive: true, filter: (file) => !file.includes('node_modules') })
  await symlink(join(top, 'node_modules'), join(path, 'node_modules'))
  await mkdir(join(path, name, 'node_modules'))
  await symlink(top, join(path, name, 'node_modules/tsunagi'))
  return { path: join(path, name), [Symbol.asyncDispose]: () => rm(path, { recursive: true }) }
}

/** Starts three processes of the shop. */
async function startShop(path: string, storeUrl: string, browser: { cookie: string }) {
  const ports = await Promise.all([freePort(), freePort(), freePort()])
  const urls = ports.map((port) => `http://localhost:${port}`) as [string, string, string]
  const env = { ERL_EPMD_PORT: String(await freePort()), TSUNAGI_STORE: storeUrl }
  const run = startNodeProcess(['--import', 'tsx', 'start.ts', ...ports.map(String)], { cwd: path, env })

  /** Resolves with the id of the process that serves a URL. */
  const served = async (url: string, from = 0): Promise<number> =>
    Number((await run.waitForOutput(new RegExp(`^${url} is served`), { from, timeout: 60_000 })).split(' ').at(-1))

  const request = async (url: string, body?: string): Promise<Response> => {
    const form = body === undefined ? {} : { method: 'POST', body: new URLSearchParams(body) }
    const response = await fetch(url, { headers: { cookie: browser.cookie }, redirect: 'manual', ...form })
    browser.cookie = response.headers.get('set-cookie')?.split(';')[0] ?? browser.cookie
    return response
  }

  const connect = async (url: string): Promise<Socket> => {
    const client = io(url, { transports: ['websocket'] })
    void run.exited.then(() => client.close())
    await new Promise((resolve) => client.once('connect', () => resolve(undefined)))
    return client
  }

  /** Kills the workers and their parent, which is stopped first so that it cannot replace them. */
  const crash = async (workers: readonly number[]): Promise<void> => {
    run.kill('SIGSTOP')
    for (const pid of workers) process.kill(pid, 'SIGKILL')
    await run[Symbol.asyncDispose]()
  }

  return { run, urls, served, request, connect, crash, [Symbol.asyncDispose]: () => run[Symbol.asyncDispose]() }
}

/** @param storeUrl the value of `TSUNAGI_STORE`, given the example's folder */
function testShop(storeUrl: (path: string) => Promise<string> | string): void {
  it('keeps sessions, orders, prices and limits when a process is killed', { timeout: 180_000 }, async () => {
    await using folder = await installed('shop')
    const [url, browser] = [await storeUrl(folder.path), { cookie: '' }]
    await using shop = await startShop(folder.path, url, browser)
    const { run, urls, served, request, connect } = shop
    const [first, ...others] = await Promise.all(urls.map((url) => served(url)))
    const sold = (client: Socket) =>
      new Promise((resolve) => client.on('sold', (text) => text.startsWith('Order') && resolve(text)))

    await request(`${urls[0]}/cart`, 'item=tea')
    await request(`${urls[1]}/cart`, 'item=cake')
    const from = run.output.length
    process.kill(first as number, 'SIGKILL')
    const replacement = await served(urls[0], from)
    expect(await (await request(urls[0])).text()).toContain('2 in the cart')

    const heard = Promise.all((await Promise.all(urls.map(connect))).map(sold))
    await request(`${urls[2]}/order`, '')
    expect(await heard).toEqual(new Array(3).fill('Order 1: tea, cake'))
    expect(run.output.filter((line) => line.includes('fetches the prices'))).toHaveLength(1)

    const answers: number[] = []
    for (let order = 2; order <= 11; order++) answers.push((await request(`${urls[order % 3]}/order`, '')).status)
    expect(answers).toEqual([...new Array(9).fill(302), 429])
    expect(run.output.filter((line) => line.includes('cannot share'))).toEqual([])
    if (url === '') return

    // Everything except memory also survives a crash of all processes.
    await request(`${urls[1]}/cart`, 'item=tea')
    await shop.crash([replacement, ...others])

    await using restarted = await startShop(folder.path, url, browser)
    const workers = await Promise.all(restarted.urls.map((url) => restarted.served(url)))
    expect(await (await request(restarted.urls[0])).text()).toContain('1 in the cart')
    // A graceful shutdown would still be writing to the folder while it is removed.
    await restarted.crash(workers)
  })
}

describe('the shop in memory', () => testShop(() => ''))
describe('the shop in a directory', () => testShop((path) => `file:${join(path, 'data')}`))
for (const kind of Object.values(STORE_SERVERS)) {
  describeServer(kind, 'the shop', (server) => testShop(() => createDatabase(server())))
}

describe('the examples', () => {
  it('two-nodes: finds, calls and loses its peer', async () => {
    await using run = start('two-nodes.mjs', [], await freePort())
    expect(await run.exited).toEqual({ code: 0, signal: null })
    // The warning on stderr can appear anywhere between the lines.
    expect(run.output.filter((line) => !line.startsWith('tsunagi: '))).toEqual([
      'b@127.0.0.1 is connected to a@127.0.0.1',
      'you said hello',
      'a@127.0.0.1 is gone: connection_closed',
    ])
  })

  it('supervised-server: crashes, is restarted, and continues with its saved state', async () => {
    await using run = start('supervised-server.mjs', [], await freePort())
    expect(await run.exited).toEqual({ code: 0, signal: null })
    // The caller's error can appear at any time during the restart.
    expect(run.output).toContain('ERR_CALL_EXIT')
    expect(run.output.filter((line) => line !== 'ERR_CALL_EXIT')).toEqual([
      'counter: starts at 0',
      'counted to 4',
      'counter: ends with 1 unsaved',
      'process PID (counter) crashed with Error: what? (while handling the call <<"nonsense">>)',
      'supervisor shop: child counter (PID) exited: Error: what?; restarting it (1 of 3 restarts allowed in 5 s)',
      'counter: starts at 3',
      '2 children run',
      'counted to 4',
      'clock: closed',
      'counter: ends with 1 unsaved (clean shutdown)',
    ])
  })

  it('counter: counts calls from the command, while watch prints the changes', async () => {
    const epmdPort = await freePort()
    await using counter = start('counter.mjs', [], epmdPort)
    await counter.waitForOutput(/counts/)
    await using watch = start('watch.mjs', ['counter@127.0.0.1'], epmdPort)
    await watch.waitForOutput(/^\+ counter@127\.0\.0\.1 \(hidden\)$/)
    const call = await runCommand(['call', 'counter@127.0.0.1', 'counter', '{add, 2}', '--cookie', 'hello'], {
      epmdPort,
    })
    expect(call.text).toBe('{ok,2}')
    counter.kill('SIGINT')
    expect((await counter.exited).code).toBe(0)
    await watch.waitForOutput(/^- counter@127\.0\.0\.1/)
    watch.kill('SIGTERM')
    expect((await watch.exited).code).toBe(0)
  })

  it('cluster-observer: prints nodes that join and leave, including unknown ones', async () => {
    const epmdPort = await freePort()
    await using observer = start('cluster-observer.mjs', ['ts@127.0.0.1'], epmdPort)
    await observer.waitForOutput(/observes/)
    await using pingPong = start('ping-pong.mjs', [], epmdPort)
    await observer.waitForOutput(/^--- Node up: ts@127\.0\.0\.1$/)
    await using second = startNodeProcess([example('cluster-observer.mjs'), 'ts@127.0.0.1'], {
      env: { ERL_EPMD_PORT: String(epmdPort), TSUNAGI_COOKIE: 'hello', OBSERVER: 'second@127.0.0.1' },
    })
    await observer.waitForOutput(/^--- Node up: second@127\.0\.0\.1$/)
    await second.waitForOutput(/^--- Node up: observer@127\.0\.0\.1$/)
    pingPong.kill('SIGTERM')
    expect((await pingPong.exited).code).toBe(0)
    await observer.waitForOutput(/^--- Node down: ts@127\.0\.0\.1$/)
    second.kill('SIGINT')
    expect((await second.exited).code).toBe(0)
    await observer.waitForOutput(/^--- Node down: second@127\.0\.0\.1$/)
  })

  it('scheduler: misses no run even if its process is killed twice', async () => {
    await using run = start('scheduler/start.mjs', [], await freePort())
    await run.waitForOutput(/^3\d runs, 0 missed$/, { timeout: 60_000 })
    expect((await run.exited).code).toBe(0)
    expect(run.output.filter((line) => line.endsWith(' is killed'))).toHaveLength(2)
    const nodes = new Set(run.output.flatMap((line) => /^(\w+@127\.0\.0\.1): run/.exec(line)?.[1] ?? []))
    expect(nodes.size).toBeGreaterThan(1)
  })

  it('work-queue: completes all jobs even if a worker is killed', async () => {
    await using run = start('work-queue/start.mjs', [], await freePort())
    await run.waitForOutput(/^queue: job \d+ is lost with two@127\.0\.0\.1 \(ERR_NOCONNECTION\)$/)
    await run.waitForOutput(/^queue: 100 jobs done, 1 of them given to somebody else after a loss$/)
    expect((await run.exited).code).toBe(0)
  })

  it('cached-api: three nodes send one request, and a later node sends none', async () => {
    await using run = start('cached-api.mjs', [], await freePort())
    expect((await run.exited).code).toBe(0)
    expect(run.output.filter((line) => !line.startsWith('tsunagi: '))).toEqual([
      '300 answers on three nodes, the API was asked once',
      "from memory, without a wait: { path: '/rates', euro: 1.0842 }",
      "a node that came later: { path: '/rates', euro: 1.0842 }",
      'the API was asked once in all',
    ])
  })
})

function withDisplayInElixir(): void {
  it('temperature-sensors: one command shows the values of two sensors', { timeout: 120_000 }, async () => {
    await using run = start('temperature-sensors/start.mjs', [], await freePort(), { ERL_LIBS: libraryFolder })
    for (const place of ['kitchen', 'garden']) {
      await run.waitForOutput(new RegExp(`^display: \\+ ${place}@127\\.0\\.0\\.1$`))
      await run.waitForOutput(new RegExp(`^display: ${place} \\d+\\.\\d °C$`))
      if (hasTool('elixir')) await run.waitForOutput(new RegExp(`^Elixir: ${place} \\d+\\.\\d °C$`))
    }
    if (!hasTool('elixir')) await run.waitForOutput(/^\(without Elixir/)
    run.kill('SIGINT')
    expect((await run.exited).code).toBe(0)
  })
}

if (hasTool('elixir')) describeOtp('the examples', withDisplayInElixir, { library: 'phoenix_pubsub' })
else describe('the examples', withDisplayInElixir)

function overPostgres(): void {
  it('postgres-discovery: two nodes find each other in the database', async () => {
    await using database = await PostgresServer.start()
    const epmdPort = await freePort()
    await using one = start('postgres-discovery.mjs', [database.url, 'one'], epmdPort)
    await using two = start('postgres-discovery.mjs', [database.url, 'two'], epmdPort)
    await one.waitForOutput(/^\+ two@127\.0\.0\.1$/)
    await two.waitForOutput(/^\+ one@127\.0\.0\.1$/)
    two.kill('SIGTERM')
    expect((await two.exited).code).toBe(0)
    await one.waitForOutput(/^- two@127\.0\.0\.1/)
    one.kill('SIGINT')
    expect((await one.exited).code).toBe(0)
  })
}

if (missingForPostgres.length === 0) describe('the examples', overPostgres)
else describeSkipped('the examples', missingForPostgres, overPostgres)

/** Runs the text of an Elixir script, because a release with a separate root directory cannot read the file. */
function startElixir(release: Release, texts: readonly string[], epmdPort: number, home: Home): OsProcess {
  const evaluated = texts.flatMap((text) => ['-e', text])
  const args = ['--erl', '-start_epmd false', '--name', 'ex@127.0.0.1', '--cookie', 'hello', ...evaluated]
  return new OsProcess(...commandOf(release, 'elixir', args), {
    env: {
      ...bareEnvironment(release),
      ERL_LIBS: libraryFolder,
      ERL_EPMD_PORT: String(epmdPort),
      HOME: release.root === undefined ? home.path : '/tmp',
    },
  })
}

describeOtp(
  'the examples',
  (release) => {
    async function runElixir(script: string, epmdPort: number): Promise<readonly string[]> {
      using home = new Home()
      const text = readFileSync(example(script), 'utf8')
      // The notebook shows the value of each cell.
      const cells = Array.from(text.matchAll(/```elixir\n([\s\S]*?)```/g), ([, cell]) => `IO.inspect((\n${cell}))`)
      await using elixir = startElixir(release, [cells.length === 0 ? text : cells.join('\n')], epmdPort, home)
      expect((await elixir.exited).code, elixir.output.join('\n')).toBe(0)
      return elixir.output
    }

    it('counter: Elixir calls Node.js and is called by it', async () => {
      const epmdPort = await freePort()
      await using counter = start('counter.mjs', [], epmdPort)
      await counter.waitForOutput(/counts/)
      expect(await runElixir('counter.exs', epmdPort)).toEqual([
        'counter says: {:ok, 2}',
        'counter says: 2',
        'Node.js called Greeter',
      ])
      await counter.waitForOutput(/Elixir says hello, Node\.js/)
    })

    it('livebook: the cells of the notebook call the counter', async () => {
      const epmdPort = await freePort()
      await using counter = start('counter.mjs', [], epmdPort)
      await counter.waitForOutput(/counts/)
      expect(await runElixir('livebook.livemd', epmdPort)).toEqual(['true', '{:ok, 2}', '0', '"still running"'])
    })

    it('ping-pong: Elixir pings Node.js and is pinged by it', async () => {
      const epmdPort = await freePort()
      await using pingPong = start('ping-pong.mjs', [], epmdPort)
      await pingPong.waitForOutput(/plays/)
      expect(await runElixir('ping-pong.exs', epmdPort)).toEqual(['Node.js says: :pong', 'Node.js pinged back'])
      await pingPong.waitForOutput(/^ex@127\.0\.0\.1 says pong$/)
    })
  },
  { elixir: true },
)

describeOtp(
  'the examples',
  (release) => {
    it('phoenix-channel-bridge: receives the broadcasts of a channel, and replies to its browsers', async () => {
      const epmdPort = await freePort()
      // Elixir needs an EPMD.
      await using display = start('temperature-sensors/display.mjs', [], epmdPort)
      await display.waitForOutput(/waits/)
      using home = new Home()
      const application = `
      {:ok, _} = Application.ensure_all_started(:phoenix_pubsub)
      {:ok, _} = Supervisor.start_link([{Phoenix.PubSub, name: MyApp.PubSub}], strategy: :one_for_one)
      :ok = Browser.join(MyApp.PubSub, "room:lobby")
      say = fn -> Phoenix.Channel.Server.broadcast(MyApp.PubSub, "room:lobby", "new_msg", %{body: "what a day"}) end
      workers = fn -> :pg.get_members(Phoenix.PubSub, MyApp.PubSub.Adapter) end
      Stream.repeatedly(workers) |> Enum.find(&(length(&1) == 2))
      :ok = say.()
      IO.puts(Browser.text())
      IO.puts(Browser.text())
      System.halt(0)`
      const channels = new URL('../interop/fixtures/pubsub/channels.ex', import.meta.url)
      const texts = [readFileSync(channels, 'utf8'), application]
      await using elixir = startElixir(release, texts, epmdPort, home)
      await using bridge = start('phoenix-channel-bridge.mjs', ['ex@127.0.0.1'], epmdPort)
      await bridge.waitForOutput(/^bridge: new_msg \{"body":"what a day"\}$/, { timeout: 60_000 })
      expect((await elixir.exited).code, elixir.output.join('\n')).toBe(0)
      expect(elixir.output).toEqual([
        '[null,null,"room:lobby","new_msg",{"body":"what a day"}]',
        '[null,null,"room:lobby","counted",{"words":3}]',
      ])
      bridge.kill('SIGINT')
      expect((await bridge.exited).code).toBe(0)
    })

    it('temperature-sensors: Elixir shows the values of Node.js sensors', async () => {
      const epmdPort = await freePort()
      await using display = start('temperature-sensors/display.mjs', [], epmdPort)
      await display.waitForOutput(/waits/)
      using home = new Home()
      const texts = [readFileSync(example('temperature-sensors/display.exs'), 'utf8')]
      await using elixir = startElixir(release, texts, epmdPort, home)
      await display.waitForOutput(/^display: \+ ex@127\.0\.0\.1$/)
      await using sensor = start('temperature-sensors/sensor.mjs', ['attic'], epmdPort)
      await elixir.waitForOutput(/^Elixir: attic \d+\.\d °C$/)
      await display.waitForOutput(/^display: attic \d+\.\d °C$/)
      sensor.kill('SIGINT')
      expect((await sensor.exited).code).toBe(0)
      await display.waitForOutput(/^display: - attic@127\.0\.0\.1$/)
      display.kill('SIGINT')
      expect((await display.exited).code).toBe(0)
    })
  },
  { library: 'phoenix_pubsub' },
)
