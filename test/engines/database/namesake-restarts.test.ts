/**
 * A process is killed, and its successor has the same name.
 *
 * @module-tag long
 * @module-tag build
 */
import { spawnSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { Worker } from 'node:worker_threads'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { startNode } from '../../../src/index.ts'
import { startNodeProcess } from '../../support/child.ts'
import type { OsProcess } from '../../support/os-process.ts'
import { describeServer, POSTGRES, REDIS } from './servers.ts'

const PROGRAM = fileURLToPath(new URL('fixtures/namesake.mjs', import.meta.url))
const CONTAINER = ['--map-root-user', '--pid', '--mount-proc', '--kill-child']
const missingForContainers = spawnSync('unshare', [...CONTAINER, 'true']).status === 0 ? [] : ['PID namespaces']
/** The default timeout of an actor call, which is half of the program's lease. */
const WITHIN_LEASE_MS = 15_000
const REFUSED = { count: expect.stringContaining('also named app@127.0.0.1'), isLeader: false, keys: [2, 2] }

async function add(process: OsProcess, timeout: number): Promise<unknown> {
  const from = process.output.length
  process.writeLine(`${timeout}`)
  const line = await process.waitForOutput(/^result /, { from, timeout: 90_000 })
  return JSON.parse(line.slice('result'.length))
}

async function kill(process: OsProcess): Promise<void> {
  process.kill('SIGKILL')
  await process.waitUntil(() => process.exit, 'to exit')
}

async function addInThread(argv: string[], timeout: number): Promise<{ worker: Worker; result?: unknown }> {
  const worker = new Worker(PROGRAM, { argv, execArgv: [], stdin: true, stdout: true, stderr: true })
  onTestFinished(async () => void (await worker.terminate()))
  worker.stdin?.write(`${timeout}\n`)
  for await (const line of createInterface(worker.stdout)) {
    if (line.startsWith('result ')) return { worker, result: JSON.parse(line.slice('result'.length)) }
  }
  return { worker }
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a service with a 30-second lease on one machine', (server) => {
    test('ends the sessions of its dead predecessor, with its locks and ephemeral keys, without waiting for the lease', async () => {
      const args = [PROGRAM, server().url, randomUUID()]
      await using first = startNodeProcess(args)
      expect(await add(first, WITHIN_LEASE_MS)).toMatchObject({ count: 1, isLeader: true })
      await kill(first)

      await using second = startNodeProcess(args)
      expect(await add(second, WITHIN_LEASE_MS)).toEqual({ count: 2, isLeader: true, keys: [1, 1] })
    })

    test.runIf(process.platform === 'linux')('takes over from a worker thread only once that has exited', async () => {
      const args = [server().url, randomUUID()]
      const first = await addInThread(args, WITHIN_LEASE_MS)
      const second = await addInThread(args, 2000)
      expect(second.result).toEqual(REFUSED)

      await second.worker.terminate()
      await first.worker.terminate()
      expect((await addInThread(args, WITHIN_LEASE_MS)).result).toEqual({ count: 2, isLeader: true, keys: [1, 1] })
    })

    test('takes over from a node that this process closed during an outage', async () => {
      const options = { name: randomUUID(), lease: 30_000 }
      const start = () =>
        startNode({
          name: 'app@127.0.0.1',
          cookie: 'c',
          epmd: false,
          listen: false,
          logger: silentLogger,
          stores: server().url,
        })
      await using first = await start()
      // Only a ready store has recorded its process.
      await first.store(options).ready()
      await first.store(options).lock('job')
      await server().stop()
      await first.close()
      await server().resume()

      await using second = await start()
      await expect(second.store(options).lock('job', { timeout: 10_000 })).resolves.toBeDefined()
    })

    test('takes nothing from a frozen namesake', async () => {
      const args = [PROGRAM, server().url, randomUUID()]
      await using first = startNodeProcess(args)
      await add(first, WITHIN_LEASE_MS)
      first.kill('SIGSTOP')

      await using second = startNodeProcess(args)
      const result = await add(second, 2000)
      first.kill('SIGCONT')
      expect(result).toEqual(REFUSED)
      expect(await add(first, WITHIN_LEASE_MS)).toMatchObject({ count: 2, isLeader: true })
    })
  })

  const withContainers = { ...kind, missing: [...kind.missing, ...missingForContainers] }
  describeServer(withContainers, 'a container with a 30-second lease', (server) => {
    const options = { within: ['unshare', ...CONTAINER] }

    test('cannot tell a dead namesake from a live one, and waits for its lease', async () => {
      const args = [PROGRAM, server().url, randomUUID()]
      await using first = startNodeProcess(args, options)
      expect(await add(first, WITHIN_LEASE_MS)).toMatchObject({ count: 1, isLeader: true })

      await using second = startNodeProcess(args, options)
      expect(await add(second, 2000)).toEqual(REFUSED)
      await kill(first)
      expect(await add(second, 2000)).toEqual(REFUSED)
      expect(await add(second, 60_000)).toMatchObject({ count: 2, isLeader: true })
    })

    test('takes nothing from a live namesake if /proc hides the boot ID', async () => {
      const hidden = { within: [...options.within, 'sh', '-c', 'mount -t tmpfs none /proc/sys && exec "$@"', 'sh'] }
      const args = [PROGRAM, server().url, randomUUID()]
      await using first = startNodeProcess(args, hidden)
      await add(first, WITHIN_LEASE_MS)

      await using second = startNodeProcess(args, hidden)
      expect(await add(second, 2000)).toEqual(REFUSED)
    })

    // It waits for the lease too, unless Linux reuses the number of the old PID namespace, which proves that one gone.
    test('continues after a restart', async () => {
      const args = [PROGRAM, server().url, randomUUID()]
      await using first = startNodeProcess(args, options)
      await add(first, WITHIN_LEASE_MS)
      await kill(first)

      await using second = startNodeProcess(args, options)
      expect(await add(second, 60_000)).toMatchObject({ count: 2, isLeader: true })
    })
  })
}
