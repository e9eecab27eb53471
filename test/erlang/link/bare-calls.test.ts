import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { ImproperList } from '../../../src/erlang/term/index.ts'
import { atom, type Term, type TsunagiNode, tuple } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'

describe('a GenServer call between current nodes', () => {
  let cluster: Cluster
  let a: TsunagiNode
  let b: TsunagiNode
  const server = { name: 'server', node: 'b@127.0.0.1' }

  beforeAll(async () => {
    cluster = await Cluster.create()
    a = await cluster.start('a')
    b = await cluster.start('b')
    await b.start({ handleCall: (request) => request }, { name: server.name })
    // The reply follows the peer's list of features.
    await a.call(server, 'connect')
  })

  afterAll(() => cluster[Symbol.asyncDispose]())

  it('sends the pid and the reference only once in each direction', async () => {
    const traffic = () => a.links().map((link) => link.bytesOut + link.bytesIn)[0] as number
    const sizes: number[] = []
    for (let i = 0; i < 5; i++) {
      const before = traffic()
      await a.call(server, 1)
      sizes.push(traffic() - before)
    }
    // With both envelopes, the round trip takes about 180 bytes.
    expect(Math.min(...sizes)).toBeLessThan(100)
  })

  it('reaches a plain process in its OTP envelope, and accepts a tagged reply', async () => {
    const pid = b.spawn(async (self) => {
      const [label, [, tag], request] = (await self.receive()) as unknown as [Term, [Term, ImproperList], Term]
      self.send(tag.tail as never, tuple(tag, [label, tag.elements, request]))
    })
    expect(await a.call(pid, 'hi')).toEqual([atom('$gen_call'), [atom('alias')], 'hi'])
  })

  it('returns the tagged reply to a process that built the request by hand', async () => {
    const [reply, tag] = await new Promise<Term[]>((resolve) => {
      a.spawn(async (self) => {
        const tag = new ImproperList([atom('alias')], self.alias())
        self.send(server, tuple(atom('$gen_call'), tuple(self.pid, tag), 'hi'))
        resolve([await self.receive(), tag])
      })
    })
    expect(reply).toEqual(tuple(tag, 'hi'))
  })

  it('reports the path within the request, even if the request is a list', async () => {
    await expect(a.call(server, [0, 1, [Symbol('s')]])).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '[2][0]' })
  })

  it('fails when the server exits, with the stack of the caller', async () => {
    const pid = b.spawn((self) => self.receive())
    async function checkOut(): Promise<void> {
      await a.call(pid, 'hi')
    }
    await expect(checkOut()).rejects.toMatchObject({
      code: 'ERR_CALL_EXIT',
      stack: expect.stringContaining('checkOut'),
    })
  })
})
