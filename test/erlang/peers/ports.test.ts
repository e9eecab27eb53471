/** @module-tag slow */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { ports } from '../../../src/base/options.ts'
import type { ListenOptions } from '../../../src/erlang/peers/node-options.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import { freePort } from '../../support/otp.ts'
import { hasProc } from '../../support/system.ts'
import { LogBook } from '../process/network.ts'

/** Finds a run of consecutive free ports and returns the first. */
async function freePorts(count: number): Promise<number> {
  let first = await freePort()
  for (let last = first; last < first + count - 1; ) {
    const next = await freePort()
    if (next !== last + 1) first = next
    last = next
  }
  return first
}

describe('listen ports', () => {
  const nodes: TsunagiNode[] = []
  let epmdPort = 0

  beforeEach(async () => {
    vi.stubEnv('TSUNAGI_PORTS', '')
    epmdPort = await freePort()
  })
  afterEach(async () => {
    await Promise.all(nodes.splice(0).map((node) => node.close()))
    vi.unstubAllEnvs()
  })

  /** Starts a node and returns its port. */
  async function start(listen?: ListenOptions): Promise<number | undefined> {
    const name = `n${nodes.length}@127.0.0.1`
    const more = listen === undefined ? {} : { listen }
    const node = await startNode({ name, cookie: 'c', epmd: { port: epmdPort }, logger: new LogBook(), ...more })
    nodes.push(node)
    return node.listening?.port
  }

  it('use the same format in options and environment variables', () => {
    for (const text of ['4370-4379', ' 4370-4379 ', '"4370-4379"']) expect(ports(text, 'o')).toEqual([4370, 4379])
    expect(ports([4370, 4379], 'o')).toEqual([4370, 4379])
    for (const one of [4370, '4370']) expect(ports(one, 'o')).toEqual([4370, 4370])
    for (const wrong of ['4379-4370', '4370-', '-4370', '4370:4379', '1-70000', 'any', '0-5', '']) {
      expect(() => ports(wrong, 'TSUNAGI_PORTS')).toThrow(/^TSUNAGI_PORTS: expected a port/)
    }
  })

  it('default to TSUNAGI_PORTS, and each node takes the first free port', async () => {
    const first = await freePorts(2)
    vi.stubEnv('TSUNAGI_PORTS', `${first}-${first + 1}`)
    expect([await start(), await start()]).toEqual([first, first + 1])
    expect(await start({ port: 0 })).not.toBe(first)
    const other = await freePort()
    expect(await start({ port: `${other}` })).toBe(other)
    await nodes[0]?.close()
    expect(await start()).toBe(first)
  })

  it('can include the EPMD port', async () => {
    epmdPort = await freePorts(2)
    expect(await start({ port: [epmdPort, epmdPort + 1] })).toBe(epmdPort + 1)
  })

  it('are listed in the error when none is free, along with their owners and a fix', async () => {
    const first = await freePorts(2)
    const range = { port: [first, first + 1] } as const
    await start(range)
    await start(range)
    const by = hasProc ? `process ${process.pid}` : 'other programs'
    await expect(start(range)).rejects.toMatchObject({
      code: 'ERR_LISTEN',
      message: expect.stringMatching(
        `all ports from ${first} to ${first + 1} are in use by ${by}.*: allow a wider range`,
      ),
    })
    await expect(start({ port: first })).rejects.toMatchObject({
      code: 'ERR_LISTEN',
      message: expect.stringMatching(
        `port ${first}: it is in use by ${by}.*: allow a range, such as ${first}-${first + 9}`,
      ),
    })
  })
})
