/**
 * @module-tag build
 * @module-tag long
 */
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { startNodeProcess } from '../../../support/child.ts'
import { freePort } from '../../../support/otp.ts'

const isKnown = (flag: string): boolean => process.allowedNodeEnvironmentFlags.has(flag)
const MODEL = isKnown('--permission') ? ['--permission', '--allow-net'].filter(isKnown) : ['--experimental-permission']
const READ_ONLY = [...MODEL, '--allow-fs-read=*', '--allow-worker']
const WRITABLE = [...READ_ONLY, '--allow-fs-write=*']

function createDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-permission-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  return directory
}

/** Writes to a store in a new process. Returns `saved`, or the error's code and message. */
async function save(directory: string, flags: readonly string[]): Promise<string | undefined> {
  const program = `const { startNode } = await import('${new URL('../../../../dist/index.js', import.meta.url)}')
    const node = await startNode({ name: 'a@127.0.0.1', cookie: 'secret' })
    try {
      const store = node.store({ directory: ${JSON.stringify(directory)} })
      await store.ready()
      await store.put('order', 1)
      console.log('result: saved')
    } catch ({ code, message }) {
      console.log('result:', code, message)
    }
    await node.close()`
  const env = { ERL_EPMD_PORT: String(await freePort()), TMPDIR: createDirectory() }
  await using child = startNodeProcess([...flags, '--input-type=module', '-e', program], { env })
  await child.exited
  return /^result: (.*)/m.exec(child.output.join('\n'))?.[1]
}

describe('under the permission model, a store with a directory', () => {
  // Node.js 24 allows the asynchronous flushes that Node.js 26 denies.
  it('saves a write, or names the remedy', async () => {
    expect(await save(createDirectory(), WRITABLE)).toMatch(/^saved$|^ERR_STORE_DISK .*without --permission/)
  })

  it('names the remedy if it cannot repair its log', async () => {
    const directory = createDirectory()
    await save(directory, [])
    const log = readdirSync(directory, { recursive: true, encoding: 'utf8' }).find((path) => path.endsWith('.log'))
    writeFileSync(join(directory, log as string), Buffer.alloc(64, 1), { flag: 'r+' })

    expect(await save(directory, WRITABLE)).toMatch(/^ERR_ACCESS_DENIED .*without --permission/)
    // The repair works now, but a damaged copy has no vote.
    expect(await save(directory, [])).toContain('tsunagi store recover')
  })

  it('does not suggest that remedy if a flag is missing', async () => {
    const result = await save(createDirectory(), READ_ONLY)
    expect(result).toMatch(/^ERR_ACCESS_DENIED /)
    expect(result).not.toContain('without --permission')
  })
})
