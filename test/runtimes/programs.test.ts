/** @module-tag long */
// Runs the manual's programs and the main features on Bun and Deno, alone and in one cluster with Node.js.
import { describe, expect, it } from 'vitest'
import { blocksOf } from '../docs/pages.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'
import { describeNeeding } from '../support/tools.ts'
import { ask, DENO_FLAGS, OTHER_RUNTIMES, Project, type Runtime } from './runtimes.ts'

const WAIT = { timeout: 60_000 }
const LONG = { timeout: 180_000 }
const ALL_RUNTIMES = ['Node.js', ...OTHER_RUNTIMES] as const
const CLI = 'node_modules/tsunagi/dist/cli/main.js'

async function succeeds(program: OsProcess): Promise<string[]> {
  expect(await program.exited, program.output.join('\n')).toEqual({ code: 0, signal: null })
  return program.output
}

async function startFixture(project: Project, runtime: Runtime, options: object): Promise<OsProcess> {
  const program = project.run(runtime, ['node.mjs', JSON.stringify(options)])
  await program.waitForOutput(/^ready$/, WAIT)
  return program
}

function readmeBlock(text: string): string {
  const block = blocksOf('README.md').find((it) => !it.hidden && it.text.includes(text))
  if (block === undefined) throw new Error(`README.md has no block with ${text}`)
  return block.text
}

describe.each(OTHER_RUNTIMES)('on %s', (runtime) => {
  it("the README's first cluster greets, and stops on Ctrl-C", async () => {
    await using project = await Project.open()
    project.copyFilesOf('README.md')
    const programs: OsProcess[] = []
    for (const name of ['a', 'b']) {
      const program = project.run(runtime, ['hello.mjs', name])
      expect(await program.waitForOutput(/^Hello /)).toBe(`Hello ${name}@127.0.0.1, this is a@127.0.0.1`)
      programs.unshift(program)
    }

    for (const program of programs) {
      program.kill('SIGINT')
      expect(await succeeds(program)).toHaveLength(1)
    }
  })

  it("the README's calls, broadcast, store and lock work", async () => {
    await using project = await Project.open()
    const lines = [
      "import { startNode } from 'tsunagi'",
      'const fetchRates = async () => ({ eur: 2 })',
      "const chargeCustomer = async () => console.log('charged')",
      ...['node.expose({ pricing })', 'pubsub.broadcast', 'store.lock'].map(readmeBlock),
      "console.log(await prices.quote('rice').catch((error) => error instanceof UnknownSku))",
      "console.log((await store.get('rates')).eur)",
      'await node.leave()',
    ]
    project.write('tour.ts', lines.join('\n'))

    const output = (await succeeds(project.run(runtime, ['tour.ts']))).join('\n')
    expect(output).toMatch(/^4\.2\n4\.5\n\{\s*sku: .tea.[\s\S]*\ncharged\ntrue\n2$/)
  })

  describeOtp(
    "the README's calls to and from Elixir",
    (release) => {
      it('work in both directions', async () => {
        await using scene = await Scene.open(release)
        await using project = await Project.open(scene.epmdPort)
        const elixir = await scene.elixir({ name: 'ex@127.0.0.1' })
        const call = readmeBlock('Elixir.String').replace(/^(await .*\)) \/\/.*/, 'console.log($1)')
        project.write('hello.mjs', `${readmeBlock('// hello.mjs')}\n${call}`)

        await project.run(runtime, ['hello.mjs', 'a'], { env: { TSUNAGI_COOKIE: scene.cookie } }).waitForOutput(/^TEA$/)
        expect(await elixir.eval(readmeBlock(':erpc.call'))).toBe('"Hello Elixir, this is a@127.0.0.1"')
      })
    },
    { elixir: true },
  )

  it('a directory keeps acknowledged writes through kill -9', LONG, async () => {
    await using project = await Project.open()
    const options = { name: 'disk@127.0.0.1', stores: { directory: 'data' } }
    const first = await startFixture(project, runtime, options)
    expect(await ask(first, 'put', 'order', { sku: 'tea' })).toBeNull()
    first.kill('SIGKILL')
    await first.exited

    expect(await ask(await startFixture(project, runtime, options), 'get', 'order')).toEqual({ sku: 'tea' })
  })

  it('an actor keeps its state when it fails over to Node.js', LONG, async () => {
    await using project = await Project.open()
    const survivor = await startFixture(project, 'Node.js', { cluster: 'shop', name: 'survivor' })
    const host = await startFixture(project, runtime, { cluster: 'shop', name: 'host' })
    for (const program of [survivor, host]) await ask(program, 'ready', 1)
    await ask(host, 'host')
    expect(await ask(survivor, 'increment', 'a')).toEqual({ count: 1, host: 'host@127.0.0.1' })
    await ask(survivor, 'host')
    expect(await ask(host, 'increment', 'a')).toMatchObject({ count: 2 })

    host.kill('SIGKILL')
    await expect.poll(() => ask(survivor, 'peers'), WAIT).toEqual([])
    expect(await ask(survivor, 'increment', 'a')).toEqual({ count: 3, host: 'survivor@127.0.0.1' })
  })

  it('the node of a test run stays apart from a development node', async () => {
    await using project = await Project.open()
    await startFixture(project, 'Node.js', { cluster: 'shop' })
    const lines = [
      "import { startNode } from 'tsunagi'",
      runtime === 'Bun' ? "import { test } from 'bun:test'" : 'const { test } = Deno',
      "test('apart', async () => {",
      "  const node = await startNode({ cluster: 'shop' })",
      "  console.log(await node.ready({ nodes: 1, timeout: 3000 }).then(() => 'joined', (error) => error.code))",
      '  await node.close()',
      '})',
    ]
    project.write('apart.test.mjs', lines.join('\n'))

    const run =
      runtime === 'Bun'
        ? project.command(runtime, ['test', '--timeout=30000', 'apart.test.mjs'])
        : project.command(runtime, ['test', ...DENO_FLAGS, 'apart.test.mjs'], { env: { TSUNAGI_APART: 'true' } })
    expect(await succeeds(run)).toContain('ERR_TIMEOUT')
  })
})

describeNeeding("the production page's program", missingForPostgres, () => {
  it(
    'counts on all three runtimes in one cluster, reports its status, and survives a rolling deploy',
    LONG,
    async () => {
      await using database = await PostgresServer.start({ fsync: 'on' })
      await using project = await Project.open()
      project.copyFilesOf('docs/operate/production.md')
      const env = { TSUNAGI_COOKIE: 'the-cookie-of-this-test', TSUNAGI_STORE: database.url }

      async function start(runtime: Runtime): Promise<{ runtime: Runtime; server: OsProcess; url: string }> {
        const PORT = String(await freePort())
        const url = `http://127.0.0.1:${PORT}`
        const server = project.run(runtime, ['server.mjs'], { env: { ...env, PORT } })
        await server.waitForOutput(/ started$/, WAIT)
        await expect.poll(async () => (await fetch(`${url}/ready`)).status, WAIT).toBe(200)
        return { runtime, server, url }
      }

      const instances = await Promise.all(ALL_RUNTIMES.map(start))
      let visits = 0
      async function visitAll(): Promise<void> {
        for (const { url } of instances) expect(await (await fetch(url)).text()).toBe(`Visit ${++visits}\n`)
      }
      await visitAll()

      for (const runtime of ALL_RUNTIMES) {
        expect((await succeeds(project.run(runtime, [CLI, 'status'], { env }))).join('\n')).toContain('3 nodes')
      }

      for (const [index, { runtime, server }] of instances.entries()) {
        server.kill('SIGTERM')
        expect(await succeeds(server), runtime).toEqual([expect.stringMatching(/ started$/)])
        instances[index] = await start(runtime)
        await visitAll()
      }
    },
  )
})
