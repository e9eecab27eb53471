/** @module-tag long */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { Folder } from '../config/folder.ts'
import { startNodeProcess } from '../support/child.ts'
import type { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { describeNeeding } from '../support/tools.ts'
import { blocksOf, top } from './pages.ts'

const PAGE = 'docs/operate/production.md'
const WAIT = { timeout: 60_000 }

interface Instance {
  readonly process: OsProcess
  readonly url: string
}

async function stop({ process }: Instance): Promise<void> {
  process.kill('SIGTERM')
  expect(await process.exited).toEqual({ code: 0, signal: null })
  expect(process.output).toEqual([expect.stringMatching(/ started$/)])
}

/** Creates a project with the page's program, and adds `setup` where the program tells readers to put theirs. */
function createProject(setup = ''): Folder {
  const project = new Folder()
  mkdirSync(join(project.path, 'node_modules'))
  symlinkSync(top, join(project.path, 'node_modules/tsunagi'))
  for (const { file, text } of blocksOf(PAGE)) {
    if (file !== undefined) writeFileSync(join(project.path, file), text.replace(/\/\/ Await .*/, setup))
  }
  return project
}

async function environmentFor(project: Folder, storeUrl: string): Promise<Record<string, string>> {
  return {
    ERL_EPMD_PORT: String(await freePort()),
    PORT: '0',
    TMPDIR: project.path,
    TSUNAGI_COOKIE: 'the-cookie-of-this-test',
    TSUNAGI_STORE: storeUrl,
  }
}

describe(`${PAGE}, while the database is down`, () => {
  async function start(project: Folder): Promise<OsProcess> {
    const env = await environmentFor(project, `postgres://shop@127.0.0.1:${await freePort()}/shop`)
    return startNodeProcess(['server.mjs'], { cwd: project.path, env })
  }

  it('exits with 0 if SIGTERM interrupts the setup', WAIT, async () => {
    using project = createProject(`
      const { Actor } = await import('tsunagi')
      console.log('hosting actors')
      await node.hostActors({ Room: class extends Actor {} })`)
    await using server = await start(project)
    await server.waitForOutput(/hosting actors/, WAIT)
    server.kill('SIGTERM')
    expect(await server.exited).toEqual({ code: 0, signal: null })
  })

  it('exits with 1 if the setup fails', WAIT, async () => {
    using project = createProject(`throw new Error('no templates')`)
    await using server = await start(project)
    expect(await server.exited).toEqual({ code: 1, signal: null })
    expect(server.output).toContain('Error: no templates')
  })
})

describeNeeding(PAGE, missingForPostgres, () => {
  it('keeps counting through both kinds of rolling deploy and a full restart, without a warning', {
    timeout: 240_000,
  }, async () => {
    await using database = await PostgresServer.start({ fsync: 'on' })
    using project = createProject()
    const env = await environmentFor(project, database.url)

    async function start(): Promise<Instance> {
      const PORT = String(await freePort())
      const url = `http://127.0.0.1:${PORT}`
      const process = startNodeProcess(['server.mjs'], { cwd: project.path, env: { ...env, PORT } })
      onTestFinished(() => process[Symbol.asyncDispose]())
      await process.waitForOutput(/ started$/, WAIT)
      expect((await fetch(`${url}/alive`)).status).toBe(200)
      await expect.poll(async () => (await fetch(`${url}/ready`)).status, WAIT).toBe(200)
      return { process, url }
    }

    let visits = 0
    async function visit(instances: readonly Instance[]): Promise<void> {
      for (const { url } of instances) expect(await (await fetch(url)).text()).toBe(`Visit ${++visits}\n`)
    }

    const instances = await Promise.all([start(), start(), start()])
    await visit(instances)
    await using status = startNodeProcess([join(top, 'dist/cli/main.js'), 'status'], { env })
    await status.waitForOutput(/3 nodes/, WAIT)
    expect((await status.exited).code).toBe(0)

    for (const [index, old] of instances.entries()) {
      instances[index] = await start()
      await Promise.all([stop(old), visit(instances)])
    }

    for (const [index, old] of instances.entries()) {
      await Promise.all([stop(old), visit(instances.filter((other) => other !== old))])
      instances[index] = await start()
    }

    await Promise.all(instances.map(stop))
    const restarted = await start()
    await visit([restarted])
    await stop(restarted)
  })
})
