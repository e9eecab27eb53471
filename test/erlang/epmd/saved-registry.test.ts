import { once } from 'node:events'
import { chownSync, existsSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { listNames, lookup } from '../../../src/erlang/epmd/client.ts'
import { registryFile } from '../../../src/erlang/epmd/saved-registry.ts'
import { EpmdServer } from '../../../src/erlang/epmd/server.ts'
import { encodeMark } from '../../../src/erlang/epmd/wire.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { freePort } from '../../support/otp.ts'
import { alive, entry } from './wire-peer.ts'

const extra = encodeMark({ host: '127.0.0.1', data: Buffer.from('shop') })

/** A series of EPMDs on one port, and nodes that do not re-register automatically. */
async function machine() {
  const port = await freePort()
  const clock = new FakeClock()
  let server: EpmdServer | undefined
  const restart = async (meanwhile = () => {}) => {
    await server?.close()
    meanwhile()
    server = new EpmdServer({ port, address: [], inherit: true, clock })
    await server.listen()
  }
  onTestFinished(async () => {
    await server?.close()
    rmSync(registryFile(port), { force: true, recursive: true })
  })
  // A killed process of another test may have left a file for this port.
  await restart(() => rmSync(registryFile(port), { force: true }))

  return {
    port,
    clock,
    restart,
    file: registryFile(port),
    names: async () => (await listNames({ port })).map(({ name }) => name).sort(),
    async startNode(name: string, more = {}) {
      const listener = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
      await once(listener, 'listening')
      onTestFinished(() => void listener.close())
      const own = { port: (listener.address() as { port: number }).port, extra, ...more }
      const { socket } = await alive(port, entry(name, own))
      return {
        port: own.port,
        stop: () => new Promise((resolve) => listener.close(resolve)),
        unregister: () => Promise.all([once(server as EpmdServer, 'unregister'), socket.destroy()]),
      }
    },
  }
}

test('each new EPMD lists the running nodes of its predecessors before they register again', async () => {
  const { port, startNode, restart, names } = await machine()
  const a = await startNode('a')
  await restart()
  await startNode('b')
  await restart()

  expect(await names()).toEqual(['a', 'b'])
  const found = await lookup('a', { port })
  expect([found?.port, Buffer.from(found?.extra ?? [])]).toEqual([a.port, Buffer.from(extra)])
})

test('a node is not listed once its port has closed, whether before or after the restart', async () => {
  const { startNode, restart, names } = await machine()
  const [a, b] = [await startNode('a'), await startNode('b')]
  await a.stop()
  await restart()
  expect(await names()).toEqual(['b'])

  await b.stop()
  expect(await names()).toEqual([])
})

test('a registration replaces an inherited node with the same name or the same address', async () => {
  const { port, startNode, restart, names } = await machine()
  await startNode('a')
  const b = await startNode('b')
  await restart()

  const newA = await startNode('a')
  await startNode('c', { port: b.port })
  expect(await names()).toEqual(['a', 'c'])
  expect(await lookup('a', { port })).toMatchObject({ port: newA.port })

  await newA.unregister()
  expect(await names()).toEqual(['c'])
})

test('a node that does not register again is dropped after a minute', async () => {
  const { startNode, restart, names, clock } = await machine()
  await startNode('a')
  await restart()
  expect(await names()).toEqual(['a'])

  await clock.advance(60_000)
  expect(await names()).toEqual([])
})

test('a node whose host is not an address of this machine is dropped', async () => {
  const { startNode, restart, names } = await machine()
  // Connecting to the unspecified address would reach the node on loopback.
  await startNode('a', { extra: encodeMark({ host: '0.0.0.0', data: new Uint8Array() }) })
  await restart()

  expect(await names()).toEqual([])
})

test('only Tsunagi nodes are saved, and the file is removed with the last one', async () => {
  const { startNode, file } = await machine()
  await startNode('erlang', { extra: new Uint8Array() })
  expect(existsSync(file)).toBe(false)

  const a = await startNode('a')
  expect(existsSync(file)).toBe(true)
  await a.unregister()
  expect(existsSync(file)).toBe(false)
})

const tamperings = {
  'is damaged': (file: string) => writeFileSync(file, 'AAV4\n\u0000not base64\n'),
  'is a directory': (file: string) => {
    rmSync(file)
    mkdirSync(file)
  },
  // Windows has no O_NOFOLLOW, but its temporary directory is private.
  ...(process.platform !== 'win32' && {
    'is a symbolic link': (file: string) => {
      renameSync(file, `${file}.target`)
      onTestFinished(() => rmSync(`${file}.target`))
      symlinkSync(`${file}.target`, file)
    },
  }),
  // Only root can give a file away.
  ...(process.getuid?.() === 0 && { 'belongs to another user': (file: string) => chownSync(file, 1, 1) }),
}

test.each(Object.entries(tamperings))('the EPMD works without the file if that %s', async (_, tamper) => {
  const { startNode, restart, names, file } = await machine()
  await startNode('a')
  await restart(() => tamper(file))

  await startNode('b')
  expect(await names()).toEqual(['b'])
})
