/**
 * @module-tag slow
 * @module-tag build
 */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Worker } from 'node:worker_threads'
import { describe, expect, it, onTestFinished } from 'vitest'
import { encodeExitNotice } from '../../../src/erlang/link/setup.ts'
import { Authority } from '../../support/certificates.ts'
import { startNodeProcess } from '../../support/child.ts'
import { Cluster } from '../../support/cluster.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { freePort } from '../../support/otp.ts'
import { hasProc } from '../../support/system.ts'
import { describeTools } from '../../support/tools.ts'

const PROGRAM = fileURLToPath(new URL('./ending-node.mjs', import.meta.url))
const WAIT = { timeout: 30_000 }

function createRoot(): string {
  const root = mkdtempSync(join(tmpdir(), 'tsunagi-end-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  return root
}

async function ask(child: OsProcess, command: string): Promise<string> {
  const from = child.output.length
  child.writeLine(command)
  return (await child.waitForOutput(/^> /, { ...WAIT, from })).slice(2)
}

/** Starts two voters that cannot see each other's process, and returns the one with this role first. */
async function startPair(
  role: 'loader' | 'follower',
  options = {},
  env = {},
  host = '127.0.0.1',
): Promise<[ending: OsProcess, staying: OsProcess]> {
  const [root, port] = [createRoot(), await freePort()]
  const start = async (alive: string, ...connectTo: string[]) => {
    const settings = JSON.stringify({ ...options, connectTo })
    const child = startNodeProcess([PROGRAM, `${alive}@${host}`, String(port), join(root, alive), settings], { env })
    onTestFinished(() => child[Symbol.asyncDispose]())
    await child.waitForOutput(/^ready/, WAIT)
    return child
  }
  const [a, b] = [await start('a'), await start('b', `a@${host}`)]
  expect([await ask(b, 'put before 30000'), await ask(b, 'loader')]).toEqual(['before', `a@${host}`])
  return role === 'loader' ? [a, b] : [b, a]
}

describe.each(['loader', 'follower'] as const)('if the %s of two voters', (role) => {
  it.each([
    ['exit', 3],
    ['throw', 1],
    ['exit-in-listener', 3],
  ])('ends by `%s`, the other continues', async (command, code) => {
    const [ending, staying] = await startPair(role)
    ending.writeLine(command)
    expect(await ending.exited).toEqual({ code, signal: null })
    expect(await ask(staying, 'put after 20000')).toBe('after,before')
  })

  async function exitAfterSending(options: object): Promise<void> {
    const [ending, staying] = await startPair(role, options)
    ending.writeLine('send-and-exit')
    expect(await ending.exited).toEqual({ code: 3, signal: null })
    expect(await ask(staying, 'put after 20000')).toBe('after,before')
  }

  it('exits just after it has sent over an encrypted link, the other continues', () =>
    exitAfterSending({ plaintext: 'never' }))

  describeTools('with the `tls` option', ['openssl'], () => {
    it('exits just after it has sent, the other continues', async () => {
      using authority = new Authority()
      await exitAfterSending({ tls: { ...authority.issue(), ca: authority.ca } })
    })
  })

  it.each(['SIGTERM', 'SIGINT'] as const)(
    'gets %s, it gives up its vote, and then dies of that signal',
    async (signal) => {
      const [ending, staying] = await startPair(role)
      ending.kill(signal)
      expect(await ending.exited).toEqual({ code: null, signal })
      expect(await ask(staying, 'put after 20000')).toBe('after,before')
    },
  )
})

it('a voter with a SIGTERM handler of its own gives up its vote, keeps working, and sees the signal once', async () => {
  const [ending, staying] = await startPair('loader')
  await ask(ending, 'handle')
  ending.kill('SIGTERM')
  await expect.poll(() => ask(ending, 'loader'), WAIT).toBe('b@127.0.0.1')
  expect(await ask(ending, 'put during 20000')).toBe('before,during')
  expect(ending.output.filter((line) => line === 'got SIGTERM')).toHaveLength(1)

  ending.kill('SIGKILL')
  await ending.exited
  expect(await ask(staying, 'put after 20000')).toBe('after,before,during')
})

it('if a voter exits with unread data while the other is busy, the other continues', async () => {
  const [ending, staying] = await startPair('follower')
  const [mayExit, hasExited] = [join(createRoot(), 'exit'), join(createRoot(), 'exited')]
  ending.writeLine(`block-and-exit ${mayExit}`)
  await ending.waitForOutput(/^blocked/, WAIT)
  staying.writeLine(`send-while-blocked ${hasExited}`)
  await staying.waitForOutput(/^blocked/, WAIT)
  writeFileSync(mayExit, '')
  await ending.exited
  writeFileSync(hasExited, '')
  await staying.waitForOutput(/^> /, WAIT)
  expect(await ask(staying, 'put after 20000')).toBe('after,before')
})

it('an exit does not load the agents in NODE_OPTIONS again', async () => {
  const agent = join(createRoot(), 'agent.cjs')
  writeFileSync(agent, "if (require('node:worker_threads').workerData?.notices) throw new Error('loaded again')")
  const env = { NODE_OPTIONS: `--require ${JSON.stringify(agent)}` }
  const [ending, staying] = await startPair('follower', { plaintext: 'never' }, env)
  ending.writeLine('send-and-exit')
  await ending.exited
  expect(await ask(staying, 'put after 20000')).toBe('after,before')
})

describeTools('with a blocked thread pool', ['mkfifo'], () => {
  it('an exit reaches a voter that has a host name', async () => {
    const pipe = join(createRoot(), 'pipe')
    execFileSync('mkfifo', [pipe])
    const [ending, staying] = await startPair('follower', { plaintext: 'never' }, {}, 'localhost')
    await ask(ending, `block-pool ${pipe}`)
    ending.writeLine('send-and-exit')
    await ending.exited
    expect(await ask(staying, 'put after 20000')).toBe('after,before')
  })
})

it('a frozen voter does not keep the other from exiting, and continues when it resumes', async () => {
  const [ending, staying] = await startPair('follower', { plaintext: 'never' })
  staying.kill('SIGSTOP')
  ending.writeLine('send-and-exit')
  const exit = await ending.exited.finally(() => staying.kill('SIGCONT'))
  expect(exit).toEqual({ code: 3, signal: null })
  expect(await ask(staying, 'put after 20000')).toBe('after,before')
})

it('if one of two voters is killed without proof, the other accepts no write, even after a false exit notice', async () => {
  const [ending, staying] = await startPair('follower')
  ending.kill('SIGKILL')
  await ending.exited
  const socket = connect(Number(await ask(staying, 'port')), '127.0.0.1').resume()
  socket.write(encodeExitNotice(new Uint8Array(16), 2))
  await once(socket, 'close')
  expect(await ask(staying, 'put after 3000')).toMatch(/^ERR_/)
})

it.for(['exits', 'is terminated'])(
  'if the other voter is a worker thread that %s, a node continues',
  async (end, { skip }) => {
    skip(end === 'is terminated' && !hasProc, 'only /proc shows whether a thread has exited')
    const root = createRoot()
    await using cluster = await Cluster.create()
    const a = await cluster.start('a')
    const store = a.store({ directory: join(root, 'a'), sync: false })
    await store.put('before', 1, WAIT)

    const node = { name: 'b@127.0.0.1', cookie: cluster.cookie, epmd: { port: cluster.epmdPort }, connectTo: a.name }
    const workerData = { node, store: { directory: join(root, 'b'), sync: false } }
    const worker = new Worker(new URL('./ending-worker.mjs', import.meta.url), { workerData, execArgv: [] })
    onTestFinished(async () => void (await worker.terminate()))
    await once(worker, 'message')

    if (end === 'exits') worker.postMessage('exit')
    else void worker.terminate()
    await once(worker, 'exit')
    await store.put('after', 1, { timeout: 20_000 })
    expect([...store.keys()]).toEqual(['before', 'after'])
  },
)
