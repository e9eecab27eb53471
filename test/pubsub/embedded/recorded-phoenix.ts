import * as op from '../../../src/erlang/link/control.ts'
import { encode } from '../../../src/erlang/term/encode.ts'
import {
  type Atom,
  atom,
  decode,
  type ImproperList,
  isTuple,
  Pid,
  type Term,
  type Tuple,
  tuple,
} from '../../../src/erlang/term/index.ts'
import type { LocalNode } from '../../../src/node/local-node.ts'
import { frame, RawPeer } from '../../support/raw-peer.ts'
import { PASS_THROUGH, PLAIN, plainSignals, type RawSignal, sendPlain } from '../../support/raw-signals.ts'
import { bytesOf, type Recording } from '../recordings.ts'

const SCOPE = atom('Elixir.Phoenix.PubSub')

/** A peer that sends what a real Phoenix.PubSub `App.PubSub` has sent, byte for byte. */
export class RecordedPhoenix implements AsyncDisposable {
  readonly #peer: RawPeer
  readonly #recording: Recording

  private constructor(peer: RawPeer, recording: Recording) {
    this.#peer = peer
    this.#recording = recording
  }

  /** Connects to a node that has a pub/sub, or will open one. */
  static async connect(node: LocalNode, recording: Recording): Promise<RecordedPhoenix> {
    const { nodeAtom, creation } = scopeOf(recording)
    return new RecordedPhoenix(await RawPeer.connect(node, { name: nodeAtom.name, creation, flags: PLAIN }), recording)
  }

  get name(): string {
    return this.#peer.name
  }

  /** Answers the pg scope of the node, once it asks. */
  async meet(): Promise<void> {
    const { payload } = await this.hears(({ control, payload }) => control[3] === SCOPE && isTuple(payload))
    const scope = (payload as Tuple)[1] as Pid
    for (const name of ['pg-sync', 'pg-discover']) this.#write(tuple(op.SEND, atom(''), scope), name)
  }

  /** `ready()` sends the scope a system message, whose reply cannot be recorded because it repeats a reference. */
  async answerPing(): Promise<void> {
    const { payload } = await this.hears(({ payload }) => isTuple(payload) && payload[0] === atom('system'))
    const [, tag] = (payload as Tuple)[1] as [Pid, ImproperList]
    const reply = tuple(tag, tuple(atom('ok'), atom('no_statistics')))
    sendPlain(this.#peer, tuple(op.ALIAS_SEND, scopeOf(this.#recording), tag.tail), reply)
  }

  /** Replays a recorded message unchanged. */
  async says(name: string): Promise<void> {
    const { to, byName } = this.#recording.messages[name] as Recording['messages'][string]
    const member = await this.#memberOf(atom(to))
    const scope = scopeOf(this.#recording)
    this.#write(byName ? tuple(op.REG_SEND, scope, atom(''), atom(to)) : tuple(op.SEND, atom(''), member), name)
  }

  /** The first past or future signal that `is` accepts. */
  async hears(is: (signal: RawSignal) => boolean): Promise<RawSignal> {
    return await this.#peer.receive((frames) => plainSignals(frames).find(is))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#peer[Symbol.asyncDispose]()
  }

  #write(control: Tuple, name: string): void {
    this.#peer.write(frame(Uint8Array.of(PASS_THROUGH), encode(control), bytesOf(this.#recording, name)))
  }

  /** The node's process in a group, once the node has announced it. */
  async #memberOf(group: Atom): Promise<Pid> {
    const found = (payload: Term): Term => {
      if (!isTuple(payload)) return undefined
      const [kind, , name, pid] = payload
      if (kind === atom('join')) return name === group ? pid : undefined
      const synced = payload[1]
      if (kind !== atom('$gen_cast') || !isTuple(synced)) return undefined
      return (synced[2] as [Atom, Pid[]][]).find(([name]) => name === group)?.[1][0]
    }
    return (await this.#peer.receive((frames) =>
      plainSignals(frames)
        .map(({ payload }) => found(payload))
        .find((pid) => pid instanceof Pid),
    )) as Pid
  }
}

function scopeOf(recording: Recording): Pid {
  return (decode(bytesOf(recording, 'pg-discover')) as Tuple)[1] as Pid
}
