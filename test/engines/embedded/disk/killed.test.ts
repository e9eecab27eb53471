/** @module-tag long */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { Folder } from '../../../config/folder.ts'
import { startNodeProcess } from '../../../support/child.ts'
import type { OsProcess } from '../../../support/os-process.ts'
import { Stage } from '../stage.ts'

const WRITER = fileURLToPath(new URL('./writer.ts', import.meta.url))
const names = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
const ROUNDS = 6
const TIMEOUT_MS = 60_000

it('no acknowledged write is lost when processes are killed while they write', {
  timeout: 300_000,
}, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-killed-'))
  await using stage = new Stage()
  const own = stage.open(await stage.node('a'), { members: names, directory: join(directory, 'a') })
  const port = String(await stage.epmd())
  const start = (name: string): OsProcess => {
    const home = join(directory, name)
    return startNodeProcess(['--import', 'tsx', WRITER, name, stage.cookie, port, home, 'members', ...names])
  }
  const acknowledged = new Set<string>()
  const writers = new Map<string, OsProcess>()
  try {
    for (const name of names.slice(1)) writers.set(name, start(name))
    for (let round = 0; round < ROUNDS; round++) {
      for (const [name, writer] of writers) {
        await writer.waitUntil(
          () => writer.output.length > 200 || undefined,
          `to write, in round ${round} (${name})`,
          TIMEOUT_MS,
        )
      }
      // Every third round kills both, so that there is no majority until one restarts.
      const victims = round % 3 === 2 ? names.slice(1) : [names[1 + (round % 2)] as string]
      for (const name of victims) {
        const writer = writers.get(name) as OsProcess
        writer.kill('SIGKILL')
        await writer.exited
        for (const line of writer.output) acknowledged.add(line)
        writers.set(name, start(name))
      }
    }
    for (const writer of writers.values())
      await writer.waitUntil(() => writer.output.length > 0 || undefined, 'to write', TIMEOUT_MS)
    await own.engine.submit({ kind: 'put', key: 'last', value: 1 }, { timeout: TIMEOUT_MS })
    expect(acknowledged.size).toBeGreaterThan(1000)
    const lost = [...acknowledged].filter((key) => own.engine.read(key) === undefined)
    expect(lost).toEqual([])
  } finally {
    for (const writer of writers.values()) await writer[Symbol.asyncDispose]()
    await own.engine.close()
    rmSync(directory, { recursive: true })
  }
})

it('no acknowledged write is lost when processes with the same directory are killed, however many return', {
  timeout: 300_000,
}, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-killed-'))
  const acknowledged = new Set<string>()
  try {
    for (const count of [3, 1, 2, 3]) {
      await using stage = new Stage()
      const port = String(await stage.epmd())
      const writers = names.slice(0, count).map((name) => {
        const others = ['open', ...names.slice(0, count)]
        return startNodeProcess(['--import', 'tsx', WRITER, name, stage.cookie, port, directory, ...others])
      })
      for (const writer of writers)
        await writer.waitUntil(() => writer.output.length > 200 || undefined, 'to write', TIMEOUT_MS)
      for (const writer of writers) writer.kill('SIGKILL')
      for (const writer of writers) await writer.exited
      for (const writer of writers) for (const line of writer.output) acknowledged.add(line)
    }
    await using stage = new Stage()
    const { engine } = stage.open(await stage.node('a'), { directory })
    await engine.ready({ timeout: TIMEOUT_MS })
    expect(acknowledged.size).toBeGreaterThan(1000)
    expect([...acknowledged].filter((key) => engine.read(key) === undefined)).toEqual([])
  } finally {
    rmSync(directory, { recursive: true })
  }
})

it.each([0, 1, 2])(
  'process %i of three keeps writing after the others in its directory are killed',
  {
    timeout: 300_000,
  },
  async (index) => {
    using directory = new Folder()
    await using stage = new Stage()
    const port = String(await stage.epmd())
    const all = names.map((name) =>
      startNodeProcess(['--import', 'tsx', WRITER, name, stage.cookie, port, directory.path, 'open', ...names]),
    )
    onTestFinished(async () => void (await Promise.all(all.map((writer) => writer[Symbol.asyncDispose]()))))
    const writesMore = (writer: OsProcess): Promise<unknown> => {
      const count = writer.output.length + 500
      return writer.waitUntil(() => writer.output.length > count || undefined, 'to write', TIMEOUT_MS)
    }
    for (const writer of all) await writesMore(writer)

    const survivor = all[index] as OsProcess
    const victims = all.filter((writer) => writer !== survivor)
    for (const writer of victims) writer.kill('SIGKILL')
    for (const writer of victims) await writer.exited
    await writesMore(survivor)
    survivor.kill('SIGKILL')
    await survivor.exited

    const { engine } = stage.open(await stage.node('a'), { directory: directory.path })
    await engine.ready({ timeout: TIMEOUT_MS })
    const acknowledged = all.flatMap(({ output }) => output)
    expect(acknowledged.filter((key) => engine.read(key) === undefined)).toEqual([])
  },
)
