/** @module-tag long */
import { expect, it } from 'vitest'
import { packMessage, unpackMessage } from '../../src/engines/embedded/pack-message.ts'
import type { Append, Hello, Refused, ReplicaMessage } from '../../src/engines/embedded/replication/log/messages.ts'
import { FUNCTION_PREFIX } from '../../src/store/engine/function-keys.ts'
import { encodeValue, ValueDecoder } from '../../src/store/engine/stored-entry.ts'
import { definitionTerm, hashSource } from '../../src/store/functions/definition.ts'
import type { OtpNode } from '../support/otp.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

const reader = new ValueDecoder({})

/** An Erlang node that speaks enough of the store protocol to submit a write. */
class StorePeer {
  readonly #erl: OtpNode
  #request = 0

  constructor(erl: OtpNode) {
    this.#erl = erl
  }

  static async on(erl: OtpNode): Promise<StorePeer> {
    await erl.eval("register('tsunagi_store.mesh', self())")
    return new StorePeer(erl)
  }

  /** The next message of the given kind. */
  async next<M extends ReplicaMessage>(kind: M['kind']): Promise<M> {
    for (;;) {
      const bytes = await this.#erl.evalBytes('receive {tsunagi_store, 2, Bytes} -> Bytes end')
      const message = unpackMessage(bytes, reader)
      if (message.kind === kind) return message as M
    }
  }

  async send(to: string, bytes: Uint8Array): Promise<void> {
    await this.#erl.eval(`{'tsunagi_store.mesh', '${to}'} ! {tsunagi_store, 2, Bytes}, ok`, { bind: { Bytes: bytes } })
  }

  /** Joins the store as if it were a newly started Tsunagi node. */
  async greet(to: string): Promise<void> {
    const greeting = '{tsunagi_mesh, 1, hello, false, false, [], {2, <<"2.0.0">>, <<>>}}'
    await this.#erl.eval(`{tsunagi_mesh, '${to}'} ! ${greeting}, ok`)
    const hello = await this.next<Hello>('hello')
    const own = { ...hello, client: `${this.#erl.name}#1`, ids: ['beam'], isEligible: false, isLeader: false }
    await this.send(to, packMessage({ ...own, wantsReply: false }))
    // The loader takes requests from followers that have replied to it.
    const { term, previous, entries, sentAt } = await this.next<Append>('append')
    const received = previous.sequence + entries.length
    const reply = {
      matchIndex: received,
      hint: received,
      currentTerm: term,
      sentAt,
      isStoring: true,
      isResponsive: true,
    }
    await this.send(to, packMessage({ kind: 'appended', term, ...reply }))
  }

  async define(to: string, name: string, source: string, submitter: string): Promise<void> {
    const term = definitionTerm({ name, source, hash: hashSource(source), version: undefined, submitter })
    const write = { key: FUNCTION_PREFIX + name, bytes: encodeValue(term, {}), ttl: undefined, stale: 0 }
    const request = ++this.#request
    const operation = { kind: 'write', writes: [{ ...write, expected: undefined }] } as const
    const origin = { client: `${this.#erl.name}#1`, request, floor: request }
    await this.send(to, packMessage({ kind: 'submit', requests: [{ ...origin, operation, all: false }] }))
  }
}

describeOtp('store functions from a BEAM node that speaks the store protocol', (release) => {
  it('are rejected if the node is not listed, even if it claims to be another node', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const speaker = await StorePeer.on(erl)
    const node = await scene.node({ connectTo: [erl.name] })
    const store = node.store({ functions: { from: [] } })
    await store.ready({ timeout: 20_000 })
    await speaker.greet(node.name)
    await speaker.define(node.name, 'evil', '() => 1', erl.name)
    expect(await speaker.next<Refused>('refused')).toMatchObject({
      code: 'ERR_STORE_REFUSED',
      message: expect.stringContaining(`${erl.name} is not in \`functions.from\``),
    })
    await speaker.define(node.name, 'evil', '() => 1', node.name)
    expect(await speaker.next<Refused>('refused')).toMatchObject({
      code: 'ERR_STORE_REFUSED',
      message: expect.stringContaining(`in the name of ${node.name}`),
    })
    expect(store.functions.list()).toEqual([])
    // An invalid message removes the node from the store, but does not close the connection.
    await speaker.send(node.name, Buffer.from('garbage'))
    expect(await node.ping(erl.name)).toBe('pong')
    await store.put('k', 1, { timeout: 20_000 })
  })

  it('are accepted if the node is listed and their hash matches', async () => {
    await using scene = await Scene.open(release)
    const erl = await scene.erl()
    const speaker = await StorePeer.on(erl)
    const node = await scene.node({ connectTo: [erl.name] })
    const store = node.store({ functions: { from: [erl.name] } })
    await store.ready({ timeout: 20_000 })
    await speaker.greet(node.name)
    await speaker.define(node.name, 'captured', '() => secret', erl.name)
    const refused = await speaker.next<Refused>('refused')
    expect(refused).toMatchObject({ code: 'ERR_STORE_REFUSED', message: expect.stringContaining('`secret`') })
    await speaker.define(node.name, 'sum', '(a, b) => a + b', erl.name)
    await expect.poll(() => store.functions.has('sum'), { timeout: 20_000 }).toBe(true)
    expect(await store.run('sum', [1, 4])).toBe(5)
    expect(store.functions.list()).toMatchObject([{ name: 'sum', submitter: erl.name, state: 'ready' }])
  })
})
