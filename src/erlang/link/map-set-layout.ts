// Up to Elixir 1.14, a `MapSet` has the field `version: 2`, and from 1.15 on it does not. Both layouts work everywhere,
// but a set is `==` only to sets with the same one. The encoder writes the newer layout, and records where.
//
// The handshake does not reveal the Elixir version. So the first message with a set waits while the peer is asked, and
// all later messages wait behind it, to keep their order. A link that carries no sets never asks.
import { queueMicrotask } from '../../base/timers.ts'
import * as tag from '../term/tags.ts'
import type { FragmentScheduler, FramedMessage, Source, Target } from './fragments.ts'

const VERSION_PAIR = Buffer.from([tag.SMALL_ATOM_UTF8, 7, ...Buffer.from('version'), tag.SMALL_INTEGER, 2])

/** Asks whether the peer's sets have a version. It must send its request synchronously. */
export type MapSetProbe = () => Promise<boolean>

/** `sets`: where the pairs of each set's struct begin, in order, counted back from the end of the frame. */
type Outgoing = readonly [from: Source, to: Target, message: FramedMessage, sets: readonly number[]]

/** Passes messages to the scheduler, with their sets in the peer's layout. */
export class MapSetLayout {
  /** The size of the messages queued until the peer answers. */
  heldBytes = 0
  readonly #fragments: FragmentScheduler
  readonly #probe: MapSetProbe | undefined
  #layout: 'unknown' | 'plain' | 'versioned'
  #held: Outgoing[] | undefined

  /** @param probe undefined if the peer cannot be running Elixir 1.14 */
  constructor(fragments: FragmentScheduler, probe: MapSetProbe | undefined) {
    this.#fragments = fragments
    this.#probe = probe
    this.#layout = probe === undefined ? 'plain' : 'unknown'
  }

  /** Whether sets can be sent as they were encoded. */
  get isPlain(): boolean {
    return this.#layout === 'plain'
  }

  /** Whether messages are waiting. The peer has not seen their atoms, so no other message may use the atom cache. */
  get isHolding(): boolean {
    return this.heldBytes > 0
  }

  add(...outgoing: Outgoing): void {
    const [from, to, message, sets] = outgoing
    if (sets.length > 0 && this.#layout === 'unknown' && !this.isHolding) {
      this.#held = []
      // Messages that were queued during the dial are sent before the node knows the link.
      queueMicrotask(() => this.#ask())
    }

    if (this.#held !== undefined) {
      this.#held.push(outgoing)
      this.heldBytes += message.frame.length
    } else if (sets.length > 0 && this.#layout === 'versioned') {
      this.#fragments.add(from, to, { ...message, frame: withVersions(message.frame, sets) })
    } else {
      this.#fragments.add(from, to, message)
    }
  }

  /** Settles the layout, and sends the messages that were waiting. */
  release(isVersioned = false): void {
    const held = this.#held ?? []
    this.#layout = isVersioned ? 'versioned' : 'plain'
    this.#held = undefined
    this.heldBytes = 0
    for (const outgoing of held) this.add(...outgoing)
  }

  #ask(): void {
    const held = this.#held
    if (held === undefined) return

    // The request itself bypasses the queue. It fails on a node without Elixir.
    this.#held = undefined
    void this.#probe?.()
      .catch(() => false)
      .then((isVersioned) => this.release(isVersioned))
    this.#held = held
  }
}

/** Copies a frame, and inserts the pair after the size of each set's MAP_EXT. */
function withVersions(frame: Buffer, sets: readonly number[]): Buffer {
  const result = Buffer.allocUnsafe(frame.length + sets.length * VERSION_PAIR.length)
  let read = 0
  let written = 0
  for (const fromEnd of sets) {
    written += frame.copy(result, written, read, frame.length - fromEnd)
    read = frame.length - fromEnd
    result.writeUInt32BE(frame.readUInt32BE(read - 4) + 1, written - 4)
    written += VERSION_PAIR.copy(result, written)
  }

  frame.copy(result, written, read)
  result.writeUInt32BE(result.length - 4)
  return result
}
